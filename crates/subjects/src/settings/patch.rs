//! The settings that an admin can change while a cluster runs.
//!
//! A new setting is a variant of [`Setting`], and an appended field of [`Policy`]. The other records in [`Patched`] date
//! from the first release.

use certus_pki::{Feature, KeyType, Lifetime, PublicUrl};

use super::Settings;
use crate::cluster::ClusterState;
use crate::format::Persist;
use crate::limits::{ARCHIVE_AFTER_MIN, RECOVER_WITHIN_MAX};

/// A setting with its value. A change of the settings is a list of these.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Setting {
    /// See [`Settings::leaf_lifetime`].
    LeafLifetime(Lifetime) = 1,
    /// See [`Settings::issuer_lifetime`].
    IssuerLifetime(Lifetime) = 2,
    /// The lifetime of operators' certificates; `None` for the default.
    OperatorLifetime(Option<Lifetime>) = 3,
    /// The key type of new intermediate CAs.
    KeyType(KeyType) = 4,
    /// True if the common name of a node is `worker/web-1`, false if it is `web-1`.
    RoleInSubject(bool) = 5,
    /// The base URL of the CRLs in new certificates.
    PublicUrl(Option<PublicUrl>) = 6,
    /// See [`Policy::recover_within`].
    RecoverWithin(Lifetime) = 7,
    /// See [`Policy::forget_after`].
    ForgetAfter(Option<Lifetime>) = 8,
    /// See [`Policy::archive_after`].
    ArchiveAfter(Option<Lifetime>) = 9,
}

impl Setting {
    /// Returns the feature without which the log cannot record this value. A new setting has the feature of its release.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Setting::RoleInSubject(false) | Setting::ArchiveAfter(_) => Some(Feature::SafeDefaults),
            Setting::LeafLifetime(_)
            | Setting::IssuerLifetime(_)
            | Setting::OperatorLifetime(_)
            | Setting::KeyType(_)
            | Setting::RoleInSubject(true)
            | Setting::PublicUrl(_)
            | Setting::RecoverWithin(_)
            | Setting::ForgetAfter(_) => None,
        }
    }

    /// Returns the name and the value, as the audit log shows them.
    pub fn fact(&self) -> (&'static str, String) {
        fn or(value: &Option<impl ToString>, none: &str) -> String {
            value.as_ref().map_or_else(|| none.to_owned(), ToString::to_string)
        }
        match self {
            Setting::LeafLifetime(lifetime) => ("leaf lifetime", lifetime.to_string()),
            Setting::IssuerLifetime(lifetime) => ("issuer lifetime", lifetime.to_string()),
            Setting::OperatorLifetime(lifetime) => ("operator lifetime", or(lifetime, "default")),
            Setting::KeyType(key_type) => ("key type", key_type.to_string()),
            Setting::RoleInSubject(has_role) => ("form", if *has_role { "role/id" } else { "id" }.to_owned()),
            Setting::PublicUrl(url) => ("url", or(url, "none")),
            Setting::RecoverWithin(within) => ("recover within", within.to_string()),
            Setting::ForgetAfter(after) => ("forget after", or(after, "never")),
            Setting::ArchiveAfter(after) => ("archive after", or(after, "never")),
        }
    }
}

/// The settings that are not stored in another row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x23, appended(archive_after))]
pub struct Policy {
    /// The period after its expiry in which a worker's certificate can still be renewed.
    pub recover_within: Lifetime,
    /// The time from a worker's expiry until the worker is removed from the cluster; `None` if an operator
    /// does that.
    pub forget_after: Option<Lifetime>,
    /// The age at which audit records and the records of expired certificates move to the archive; `None` if they stay.
    pub archive_after: Option<Lifetime>,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            recover_within: certus_pki::defaults::RECOVER_WITHIN,
            forget_after: None,
            archive_after: None,
        }
    }
}

impl Policy {
    /// Returns the settings for the audit log. List an appended one only if it is set: replay must give the same records (I2).
    pub(crate) fn settings(self) -> Vec<Setting> {
        let Policy { recover_within, forget_after, archive_after } = self;
        let first = [Setting::RecoverWithin(recover_within), Setting::ForgetAfter(forget_after)];
        first.into_iter().chain(archive_after.map(Some).map(Setting::ArchiveAfter)).collect()
    }

    /// Returns a setting that is out of bounds: its name, the allowed values, and its value.
    pub(crate) fn out_of_bounds(&self) -> Option<(&'static str, String, Lifetime)> {
        let within = self.recover_within;
        if within > RECOVER_WITHIN_MAX {
            return Some(("time to renew after expiry", format!("at most {RECOVER_WITHIN_MAX}"), within));
        }
        if let Some(after) = self.archive_after.filter(|after| *after < ARCHIVE_AFTER_MIN) {
            return Some(("time until records are archived", format!("at least {ARCHIVE_AFTER_MIN}"), after));
        }
        // A node that may still renew must not be deleted.
        let after = self.forget_after.filter(|after| *after < within)?;
        Some(("time until removal", format!("{within} or longer, the time to renew after expiry"), after))
    }
}

/// The records that a list of settings changes, with their other fields as they are now.
#[derive(Default)]
pub struct Patched {
    pub issuance: Option<Issuance>,
    pub role_in_subject: Option<bool>,
    pub policy: Option<Policy>,
    pub public_url: Option<Option<PublicUrl>>,
}

/// The lifetimes and the key type, which are checked against each other.
#[derive(Clone, Copy)]
pub struct Issuance {
    pub settings: Settings,
    pub operator_lifetime: Option<Lifetime>,
    pub key_type: Option<KeyType>,
}

impl Patched {
    pub fn of(cluster: &ClusterState, policy: Policy, patch: Vec<Setting>) -> Patched {
        let operator_lifetime = cluster.life_cycle.as_ref().and_then(|state| state.operator_lifetime);
        let issuance =
            Issuance { settings: cluster.settings, operator_lifetime, key_type: cluster.key_type() };
        let mut new = Patched::default();
        for setting in patch {
            match setting {
                Setting::LeafLifetime(value) => {
                    new.issuance.get_or_insert(issuance).settings.leaf_lifetime = value
                }
                Setting::IssuerLifetime(value) => {
                    new.issuance.get_or_insert(issuance).settings.issuer_lifetime = value
                }
                Setting::OperatorLifetime(value) => {
                    new.issuance.get_or_insert(issuance).operator_lifetime = value
                }
                Setting::KeyType(value) => new.issuance.get_or_insert(issuance).key_type = Some(value),
                Setting::RoleInSubject(value) => new.role_in_subject = Some(value),
                Setting::PublicUrl(value) => new.public_url = Some(value),
                Setting::RecoverWithin(value) => new.policy.get_or_insert(policy).recover_within = value,
                Setting::ForgetAfter(value) => new.policy.get_or_insert(policy).forget_after = value,
                Setting::ArchiveAfter(value) => new.policy.get_or_insert(policy).archive_after = value,
            }
        }
        // The call `SetPolicy` repeats the policy to change the URL.
        new.policy.take_if(|same| *same == policy && new.public_url.is_some());
        new
    }
}
