//! Reads the settings.

use certus_pki::{Feature, Lifetime, Role};

use super::{POLICY, Policy, WEBHOOK, Webhook};
use crate::cluster::replay;
use crate::store::{StoreError, View};

/// Returns the webhook for alarms, if one is set.
pub fn webhook(view: &dyn View) -> Result<Option<Webhook>, StoreError> {
    WEBHOOK.get(view)
}

/// Returns the cluster's policy.
pub fn policy(view: &dyn View) -> Result<Policy, StoreError> {
    Ok(POLICY.get(view)?.unwrap_or_default())
}

/// Returns how long after its expiry a certificate of this role can still be renewed; `None` without a limit.
pub fn recovery_window(view: &dyn View, role: Role) -> Result<Option<Lifetime>, StoreError> {
    Ok(match role {
        // All managers may have been off at once, and nobody else could renew them.
        Role::Manager => None,
        Role::Worker if replay::has(view, Feature::ClusterPolicy)? => Some(policy(view)?.recover_within),
        Role::Worker | Role::Client => Some(Lifetime::from_secs(0)),
    })
}
