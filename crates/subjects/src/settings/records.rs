//! The records of the settings: certificate lifetimes, and the webhook.

use certus_pki::defaults::{ISSUER_OVER_LEAF, LEAF_LIFETIME};
use certus_pki::{LeafPlan, Lifetime, PublicKey, Role, San, SpiffeId, UnixTime, Validity};

use crate::format::Persist;

/// The lifetimes of a cluster's certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
pub struct Settings {
    /// The lifetime of managers' and workers' certificates.
    pub leaf_lifetime: Lifetime,
    /// The lifetime of issuers.
    pub issuer_lifetime: Lifetime,
}

impl Settings {
    /// Returns the lifetime of a certificate for `role`.
    ///
    /// A client belongs to a person who may be away for weeks, so it does not have to renew as often as a
    /// daemon: its certificate has the default lifetime, limited by that of the issuer.
    pub fn lifetime_of(&self, role: Role) -> Lifetime {
        match role {
            Role::Manager | Role::Worker => self.leaf_lifetime,
            Role::Client => {
                let third = Lifetime::from_secs(self.issuer_lifetime.secs() / ISSUER_OVER_LEAF);
                LEAF_LIFETIME.min(third).max(self.leaf_lifetime)
            }
        }
    }

    /// Plans a certificate for `identity` at `at`, for `Genesis` as well as for joins and renewals.
    pub fn plan(&self, identity: SpiffeId, public_key: PublicKey, sans: Vec<San>, at: UnixTime) -> LeafPlan {
        let validity = Validity::starting(at, self.lifetime_of(identity.role));
        LeafPlan { identity, public_key, sans, validity }
    }
}

/// The webhook that gets the cluster's alarms.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x58, events(set_at))]
pub struct Webhook {
    /// The webhook's URL and signing key, sealed with the cluster key.
    pub sealed: Vec<u8>,
    pub set_at: UnixTime,
    /// The admin who set the webhook.
    pub by: SpiffeId,
}
