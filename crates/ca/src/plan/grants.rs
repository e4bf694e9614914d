//! Protects operators: no operator replaces another with a higher grant, and one admin always remains.

use certus_pki::{Grant, Role, SpiffeId};

use super::{Abort, initialised_cluster, separate_refusal};
use crate::command::CreateToken;
use crate::read;
use crate::record::{NodeRecord, NodeState};
use crate::refusal::{Refusal, RuleRefusal};
use crate::store::{StoreError, View};
use crate::tables::nodes::NODES;

/// Decides whether `create` may be proposed. Only an admin admits operators and managers. Refuses a token that replaces
/// an operator with a higher grant than the token's creator, or that replaces the last admin with a lower grant.
///
/// [`plan_join`](crate::plan_join) checks this again, because grants may change before the token is used. The log
/// itself accepts such tokens: an older version has created some (I2).
pub fn plan_token(view: &dyn View, create: &CreateToken) -> Result<Result<(), Refusal>, StoreError> {
    let planned = initialised_cluster(view).and_then(|cluster| {
        require_grant(view, &create.by, read::grant_to_admit(create.role))?;
        let Some(id) = create.id.clone().filter(|_| create.replace) else { return Ok(()) };
        match read::node(view, &SpiffeId { cluster: cluster.name, role: create.role, id })? {
            Some(holder) => check_replaced(view, &holder, create.grant, &create.by),
            None => Ok(()),
        }
    });
    separate_refusal(planned)
}

/// Refuses to replace `holder` by a node with `grant`, if the token's creator has a lower grant than `holder`. A
/// manager may replace anybody.
pub(crate) fn check_replaced(
    view: &dyn View,
    holder: &NodeRecord,
    grant: Grant,
    creator: &SpiffeId,
) -> Result<(), Abort> {
    if holder.state != NodeState::Active || holder.grant == Grant::None {
        return Ok(());
    }
    let has = read::journal::acting_grant(view, creator)?;
    if has < holder.grant {
        let why = format!(
            "{} has the permission level {}, and this operator has {has}",
            holder.identity, holder.grant
        );
        return Err(Refusal::NotPermitted { by: creator.clone(), why }.into());
    }
    if grant < holder.grant { check_not_last(view, holder) } else { Ok(()) }
}

/// Refuses `by` if it has less than the grant `needed` now.
pub(crate) fn require_grant(view: &dyn View, by: &SpiffeId, needed: Grant) -> Result<(), Abort> {
    let has = read::grant_of(view, by)?;
    if has >= needed {
        return check_confirmed(view, by, needed);
    }
    let why = format!("the permission level {needed} is required, and this operator has {has}");
    Err(Refusal::NotPermitted { by: by.clone(), why }.into())
}

/// Refuses `by`, who has the grant `needed` on record, if that must be confirmed since a restore.
pub(crate) fn check_confirmed(view: &dyn View, by: &SpiffeId, needed: Grant) -> Result<(), Abort> {
    if needed == Grant::Admin && read::journal::acting_grant(view, by)? < needed {
        return Err(Refusal::from(RuleRefusal::Unconfirmed { admin: by.clone() }).into());
    }
    Ok(())
}

/// Refuses to revoke the last manager or the last admin: the cluster could not be repaired without one. An admin
/// whom a rule has admitted ends with its certificate, so it is no substitute for one who stays. Nor is one who is unconfirmed since a restore.
pub(crate) fn check_not_last(view: &dyn View, node: &NodeRecord) -> Result<(), Abort> {
    let what = match (node.identity.role, node.grant) {
        (Role::Manager, _) => "manager",
        (_, Grant::Admin) => "admin",
        _ => return Ok(()),
    };
    let alike = |other: &NodeRecord| match what {
        "manager" => other.identity.role == Role::Manager,
        _ => other.grant == Grant::Admin,
    };
    let is_by_rule = |node: &NodeRecord| read::admission(view, &node.identity).map(|one| one.is_some());
    let is_held = |node: &NodeRecord| read::journal::is_unconfirmed(view, node);
    for other in NODES.span().values(view) {
        let other = other?;
        if other.identity != node.identity
            && other.state == NodeState::Active
            && alike(&other)
            && (!is_by_rule(&other)? || is_by_rule(node)?)
            && (!is_held(&other)? || is_held(node)?)
        {
            return Ok(());
        }
    }
    Err(Refusal::LastNode { node: node.identity.clone(), what: what.to_owned() }.into())
}
