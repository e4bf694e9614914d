//! The records of access grants.

use certus_pki::{AccessRule, AccessTarget, Allow, Lifetime, SpiffeId, UnixTime};

use crate::format::Persist;

/// Temporary access to a service, or to an account on its workers.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct AccessGrant {
    pub to: AccessTarget,
    pub from: Allow,
    /// The first second in which it admits nobody.
    pub until: UnixTime,
    pub reason: String,
    pub by: SpiffeId,
    pub at: UnixTime,
}

impl AccessGrant {
    /// Returns the rule that workers enforce for it.
    pub fn rule(&self) -> AccessRule {
        AccessRule { from: self.from.clone(), until: Some(self.until) }
    }
}

/// The grants of one target. Those that have ended stay until the next change of any grant.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x7d)]
pub struct ServiceGrants {
    pub grants: Vec<AccessGrant>,
}

/// An admin's request for a grant.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct NewGrant {
    pub to: AccessTarget,
    pub from: Allow,
    pub lifetime: Lifetime,
    pub reason: String,
}

impl NewGrant {
    /// Returns the grant that begins at `at`.
    pub fn starting(&self, at: UnixTime, by: &SpiffeId) -> AccessGrant {
        let NewGrant { to, from, lifetime, reason } = self.clone();
        AccessGrant { to, from, until: at.plus(lifetime), reason, by: by.clone(), at }
    }
}
