//! Commands of operators: revoking nodes and certificates, and sending directives to nodes.

use certus_pki::{CertId, Change, Directive, Feature, Grant, Reason, Role, SpiffeId};

use super::{
    FORGOTTEN, Holder, NODES, NodeRecord, NodeState, REVOKED_PODS, active_node, cert, check_not_last,
    end_record, last_cert_of, live_certs, node, node_holder, require_grant, revoke_and_block,
};
use crate::audit::{Event, LifeCycleEvent};
use crate::blocks::{self, BlockTarget};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal, Reply};
use crate::format::Persist;
use crate::journal::{self, confirm_admin};
use crate::rules::{self, block_deleted};
use crate::tokens::{self, AnyToken};
use crate::{apps, roots};

/// The object of a revocation.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Target {
    /// A node with all its certificates.
    Node(SpiffeId) = 1,
    /// One certificate.
    Cert(CertId) = 2,
}

pub fn revoke_target(
    change_set: &mut ChangeSet<'_>,
    target: &Target,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    match target {
        Target::Node(node) => revoke_node(change_set, node, reason, by),
        Target::Cert(cert) => revoke_cert(change_set, cert, reason, by),
    }
}

/// Revokes a node and its certificates in one revision, so that no watcher sees a partial revocation.
fn revoke_node(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    let record = match active_node(change_set, node) {
        Err(Abort::Refused(why)) if replay::has(change_set.view, Feature::Withdrawals)? => {
            return block_inactive(change_set, node, reason, by, *why);
        }
        // An operator whose login has expired can be blocked too.
        Err(Abort::Refused(why))
            if node.role == Role::Client && matches!(*why, Refusal::UnknownNode { .. }) =>
        {
            let record = block_deleted(change_set, node, reason)?;
            // The operator's grant is no longer in the database, so require an admin.
            require_grant(change_set.view, by, Grant::Admin)?;
            record
        }
        record => record?,
    };
    check_not_last(change_set.view, &record)?;
    let certs = revoke_and_block(change_set, &record, reason)?;
    // Before the command `Forget` existed, managers deleted a node by revoking it.
    if by.role == Role::Manager
        && !replay::has_life_cycle(&change_set.cluster)
        && replay::has(change_set.view, Feature::ClusterPolicy)?
    {
        change_set.mark(FORGOTTEN.at(node));
    }
    change_set.audit_by(by, Event::NodeRevoked { node: node.clone(), reason });
    Ok(Reply::Revoked { node: node.clone(), certs, revision: change_set.next_revision() })
}

/// Blocks a revoked or deleted node; `why` says which. An id that never existed is refused as a typing error.
fn block_inactive(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    reason: Reason,
    by: &SpiffeId,
    why: Refusal,
) -> Result<Reply, Abort> {
    // A restore may have lost the removal of an existing block, and the certificates issued since.
    let has_unrecorded = !journal::receipts(change_set.view, Some(node), change_set.at)?.is_empty();
    // A planned removal leaves the join token usable.
    let has_token =
        !tokens::exposed_tokens(change_set, super::node(change_set.view, node)?.as_slice(), reason)?
            .is_empty();
    if let Some(known) = blocks::final_for(change_set, node)?.filter(|_| !has_unrecorded && !has_token)
        && !blocks::adds_compromise(change_set, &known, reason)?
    {
        return Err(Refusal::AlreadyRevoked {
            what: node.to_string(),
            since: known.at,
            reason: known.reason,
        }
        .into());
    }
    if last_cert_of(change_set.view, node)?.is_none() && !journal::has_receipts(change_set.view, node)? {
        return Err(why.into());
    }
    let certs = blocks::set_block(change_set, &BlockTarget::Id(node.clone()), None, reason, "", by)?;
    change_set.audit_by(by, Event::NodeRevoked { node: node.clone(), reason });
    Ok(Reply::Revoked { node: node.clone(), certs, revision: change_set.next_epoch().revision })
}

/// Revokes one certificate. Where necessary, `plan_withdrawal` in `ca` chooses to revoke the whole node instead.
fn revoke_cert(
    change_set: &mut ChangeSet<'_>,
    cert: &CertId,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    let unknown = || Refusal::UnknownCertificate { cert: *cert };
    let Some(record) = super::cert(change_set.view, cert)? else {
        let revoked = match roots::revoke_adopted_cert(change_set, cert, reason, by)? {
            None => apps::revoke_by_operator(change_set, cert, reason, by)?,
            revoked => revoked,
        };
        return revoked.ok_or_else(|| unknown().into());
    };
    if let Some((since, reason)) = record.revoked {
        let what = format!("certificate {} of {}", cert.serial, record.node);
        return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
    }
    let newest_of = node(change_set.view, &record.node)?.filter(|node| node.newest == *cert);
    // An attacker with an older key may have requested application certificates too. The real worker gets new ones.
    if newest_of.is_some() || reason == Reason::KeyCompromise {
        apps::revoke_dependents(change_set, &record.node, reason)?;
    }
    if let Some(node) = newest_of {
        check_not_last(change_set.view, &node)?;
        // An operator loses all access when the newest certificate is revoked.
        tokens::close_above(change_set, &node.identity, Grant::None)?;
    }
    let certs = vec![change_set.revoke(&record, reason)];
    apps::revoke_stolen_keys(change_set, &[record.key_hash], reason, &[])?;
    change_set.audit_revocation(by, (*cert, reason), Some(record.node.clone()), Vec::new())?;
    Ok(Reply::Revoked { node: record.node, certs, revision: change_set.next_revision() })
}

pub fn direct(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    directive: Directive,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    active_node(change_set, node)?;
    if directive == Directive::Removed {
        // This directive is sent only together with a revocation.
        return Err(Refusal::out_of_bounds("directive", "renew now", "removed").into());
    }
    change_set.change(Change::Direct { node: node.clone(), directive });
    change_set.audit_by(by, Event::Directed { node: node.clone(), directive });
    Ok(Reply::Directed { revision: change_set.next_revision() })
}

/// Stops a worker's previous certificate from renewing. Not audited, because the renewal is in the audit log.
pub fn confirm_renewal(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    cert: &CertId,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    // The worker may have renewed again.
    if let Some(record) = super::node(change_set.view, node)?.filter(|record| record.newest == *cert) {
        change_set.put(NODES.at(node), &NodeRecord { previous: None, ..record });
    }
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Deletes a node by policy. Checks the deadline again: the node may have renewed since the leader's check.
pub fn forget(change_set: &mut ChangeSet<'_>, node: &SpiffeId, by: &SpiffeId) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let holder =
        node_holder(change_set.view, node)?.ok_or_else(|| Refusal::UnknownNode { node: node.clone() })?;
    let is_due = holder.forgotten_from(change_set.view)?.is_some_and(|from| from < change_set.at);
    let (Holder::Node(_, record), true) = (&holder, is_due) else {
        return Err(Refusal::out_of_bounds("node to delete", "a node that is due for deletion", node).into());
    };
    match (record.state, cert(change_set.view, &record.newest)?) {
        (NodeState::Revoked { .. }, Some(newest)) => {
            change_set.delete(REVOKED_PODS.at((newest.not_after, node)))
        }
        _ => {
            // Only a joining manager has live certificates here.
            for cert in live_certs(change_set.view, node, change_set.at)? {
                change_set.revoke(&cert, Reason::CessationOfOperation);
            }
            end_record(change_set, record, Reason::CessationOfOperation)?;
        }
    }
    // Join rules enrol many nodes that never return, and a returning node needs no record.
    match rules::admission(change_set.view, node)? {
        Some(_) => {
            rules::delete_admission(change_set, record)?;
            change_set.delete(NODES.at(node));
            rules::delete_expired_tokens(change_set)?;
        }
        None => change_set.mark(FORGOTTEN.at(node)),
    }
    Ok(())
}

/// Sets the grant of a client. The last admin keeps its grant. After a restore, this also confirms an admin.
pub fn set_grant(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    grant: Grant,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let record = active_node(change_set, node)?;
    if node.role != Role::Client {
        return Err(
            Refusal::out_of_bounds("permission level", format!("none for a {}", node.role), grant).into()
        );
    }
    let is_confirmed = confirm_admin(change_set, &NodeRecord { grant, ..record.clone() })?;
    if is_confirmed && record.grant == grant {
        change_set.audit_by(by, Event::LifeCycle(LifeCycleEvent::AdminConfirmed { node: node.clone() }));
        return Ok(Reply::PolicyChanged);
    }
    if rules::admission(change_set.view, node)?.is_some() {
        let allowed = "the level set by its join rule, which `certus admit add --replace` changes";
        return Err(Refusal::out_of_bounds("permission level", allowed, grant).into());
    }
    if grant < Grant::Admin {
        check_not_last(change_set.view, &record)?;
    }
    change_set.put(NODES.at(node), &NodeRecord { grant, ..record });
    tokens::close_above(change_set, node, grant)?;
    // The operator could otherwise join with such a token, and regain the previous grant.
    if grant < record.grant && change_set.has_safe_defaults()? {
        let gives_more =
            |token: &_| matches!(token, AnyToken::Node(own) if own.names(node) && own.grant > grant);
        tokens::close_matching(change_set, gives_more)?;
    }
    change_set.audit_by(by, Event::GrantChanged { node: node.clone(), grant });
    Ok(Reply::PolicyChanged)
}
