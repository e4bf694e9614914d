//! Checks permissions. No operator replaces another with a higher grant, and one admin always remains.

use certus_pki::{Grant, Role, SpiffeId};

use super::{NODES, NodeRecord, NodeState, grant_of, node};
use crate::decision::{Abort, ChangeSet, Refusal, RuleRefusal};
use crate::store::View;
use crate::{journal, rules};

impl ChangeSet<'_> {
    /// Checks that the requesting identity is active. A command that was proposed before its sender was
    /// revoked is refused (I10).
    pub fn require_active(&self, by: &SpiffeId) -> Result<NodeRecord, Abort> {
        let refuse = |why: &str| Refusal::NotPermitted { by: by.clone(), why: why.to_owned() };
        let record = node(self.view, by)?.ok_or_else(|| refuse("it is not a node of the cluster"))?;
        match record.state {
            NodeState::Active => Ok(record),
            NodeState::Revoked { .. } => Err(refuse("it was revoked").into()),
        }
    }

    /// Checks that a manager sends the command.
    pub fn require_manager(&self, by: &SpiffeId) -> Result<(), Abort> {
        if self.require_active(by)?.identity.role == Role::Manager {
            return Ok(());
        }
        let why = "only managers may do this".to_owned();
        Err(Refusal::NotPermitted { by: by.clone(), why }.into())
    }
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
    let has = journal::acting_grant(view, creator)?;
    if has < holder.grant {
        let why = format!(
            "{} has the permission level {}, and this operator has {has}",
            holder.identity, holder.grant
        );
        return Err(Refusal::NotPermitted { by: creator.clone(), why }.into());
    }
    if grant < holder.grant { check_not_last(view, holder) } else { Ok(()) }
}

/// Refuses `by` if its current grant is below `needed`.
pub fn require_grant(view: &dyn View, by: &SpiffeId, needed: Grant) -> Result<(), Abort> {
    let has = grant_of(view, by)?;
    if has >= needed {
        return check_confirmed(view, by, needed);
    }
    let why = format!("the permission level {needed} is required, and this operator has {has}");
    Err(Refusal::NotPermitted { by: by.clone(), why }.into())
}

/// Refuses `by` if its recorded grant `needed` still awaits confirmation after a restore.
pub(crate) fn check_confirmed(view: &dyn View, by: &SpiffeId, needed: Grant) -> Result<(), Abort> {
    if needed == Grant::Admin && journal::acting_grant(view, by)? < needed {
        return Err(Refusal::from(RuleRefusal::Unconfirmed { admin: by.clone() }).into());
    }
    Ok(())
}

/// Refuses to revoke the last manager or the last admin: the cluster could not be repaired without one. An admin enrolled by
/// a join rule expires with its certificate, so is no substitute. Nor is an admin who is unconfirmed after a restore.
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
    let is_by_rule = |node: &NodeRecord| rules::admission(view, &node.identity).map(|found| found.is_some());
    let is_held = |node: &NodeRecord| journal::is_unconfirmed(view, node);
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

pub(crate) fn active_node(change_set: &ChangeSet<'_>, node: &SpiffeId) -> Result<NodeRecord, Abort> {
    let unknown = || Refusal::UnknownNode { node: node.clone() };
    let record = super::node(change_set.view, node)?.ok_or_else(unknown)?;
    match record.state {
        NodeState::Active => Ok(record),
        NodeState::Revoked { at: since, reason } => {
            Err(Refusal::AlreadyRevoked { what: node.to_string(), since, reason }.into())
        }
    }
}
