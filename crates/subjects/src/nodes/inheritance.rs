//! Reads what a replacement token inherits from the node that it replaces.

use certus_pki::{Grant, GroupName, Role, San, SpiffeId, UnixTime};

use super::{NodeState, node};
use crate::rules::admission;
use crate::store::{StoreError, View};
use crate::tokens::{CreateToken, Terms, terms_and_names};
use crate::{cluster, journal, roots};

/// The SANs, terms and grant that pass from a node to its replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inheritance {
    /// The SANs that the node would get at its next renewal.
    pub sans: Vec<San>,
    pub terms: Terms,
    /// The operator's grant, if it would have lasted. A revocation, the expiry of a login by a join rule, and a restore each
    /// remove a grant, so an admin must give it again.
    pub grant: Option<Grant>,
}

/// Returns what `create` inherits from the node that it replaces. Never more than the token's creator could give explicitly.
pub fn inheritance(view: &dyn View, at: UnixTime, create: &CreateToken) -> Result<Inheritance, StoreError> {
    let (Some(id), Some(cluster)) =
        (create.id.clone().filter(|_| create.replace), cluster::cluster_state(view)?)
    else {
        return Ok(Inheritance::default());
    };
    let identity = SpiffeId { cluster: cluster.name.clone(), role: create.role, id };
    let Some(former) = node(view, &identity)? else { return Ok(Inheritance::default()) };
    let (mut terms, mut sans) = terms_and_names(view, former.admitted_by, &former.sans)?;
    if create.role != Role::Manager && !sans.is_empty() {
        let limits = roots::name_limits(view, at)?;
        sans.retain(|name| limits.check(name).is_ok());
    }
    // Like her permission level, a person's groups end with her revocation.
    if create.role == Role::Client && former.state != NodeState::Active {
        sans.retain(|name| !matches!(name, San::Dns(name) if name.ends_with(GroupName::DOMAIN)));
    }
    let may_give = journal::acting_grant(view, &create.by)?;
    if may_give < Grant::Admin {
        terms.leaf_lifetime =
            terms.leaf_lifetime.filter(|lifetime| *lifetime <= cluster.lifetime_of(create.role));
    }
    let is_lasting = create.role == Role::Client
        && former.state == NodeState::Active
        && admission(view, &identity)?.is_none()
        && !journal::is_unconfirmed(view, &former)?;
    // The default level would be more than she had.
    let is_lowest = create.role == Role::Client && former.grant == Grant::None;
    Ok(Inheritance { sans, terms, grant: (is_lasting || is_lowest).then(|| former.grant.min(may_give)) })
}
