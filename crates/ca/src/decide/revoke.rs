//! Commands of operators: revoking nodes and certificates, and sending directives to nodes.

use certus_pki::{CertId, Change, Directive, Feature, Grant, Reason, Role, SpiffeId};

use super::{ChangeSet, adopt, block, service, withdraw};
use crate::command::{Reply, Target};
use crate::plan::{Abort, check_not_last};
use crate::read::{self, replay};
use crate::record::{BlockTarget, Event, NodeRecord, NodeState};
use crate::refusal::Refusal;
use crate::tables::nodes::FORGOTTEN;

pub(super) fn revoke(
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

/// Revokes everything in one revision, so that no watcher sees a part of it.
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
        // A person whose login has ended can be blocked too.
        Err(Abort::Refused(why))
            if node.role == Role::Client && matches!(*why, Refusal::UnknownNode { .. }) =>
        {
            let record = super::life_cycle::rules::block_deleted(change_set, node, reason)?;
            // Its grant is no longer on record.
            crate::plan::require_grant(change_set.view, by, Grant::Admin)?;
            record
        }
        record => record?,
    };
    check_not_last(change_set.view, &record)?;
    let certs = withdraw::node(change_set, &record, reason)?;
    // Before the command `Forget`, managers forgot a node by revoking it.
    if by.role == Role::Manager
        && !replay::has_life_cycle(&change_set.cluster)
        && replay::has(change_set.view, Feature::ClusterPolicy)?
    {
        change_set.mark(FORGOTTEN.at(node));
    }
    change_set.audit(Some(by.clone()), Event::NodeRevoked { node: node.clone(), reason }, None);
    Ok(Reply::Revoked { node: node.clone(), certs, revision: change_set.next_revision() })
}

/// Blocks a node that is revoked, forgotten or deleted. `why` says which. An id that never was is a typing error.
fn block_inactive(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    reason: Reason,
    by: &SpiffeId,
    why: Refusal,
) -> Result<Reply, Abort> {
    // A restore may have lost the end of that block, and the certificates since.
    let has_unrecorded = !read::journal::receipts(change_set.view, Some(node), change_set.at)?.is_empty();
    // A planned removal has left the token open.
    let has_token =
        !withdraw::exposed_tokens(change_set, read::node(change_set.view, node)?.as_slice(), reason)?
            .is_empty();
    if let Some(known) = block::final_for(change_set, node)?.filter(|_| !has_unrecorded && !has_token)
        && !block::adds_compromise(change_set, &known, reason)?
    {
        return Err(Refusal::AlreadyRevoked {
            what: node.to_string(),
            since: known.at,
            reason: known.reason,
        }
        .into());
    }
    if read::last_cert_of(change_set.view, node)?.is_none()
        && !read::journal::has_receipts(change_set.view, node)?
    {
        return Err(why.into());
    }
    let certs = block::set(change_set, &BlockTarget::Id(node.clone()), None, reason, "", by)?;
    change_set.audit(Some(by.clone()), Event::NodeRevoked { node: node.clone(), reason }, None);
    Ok(Reply::Revoked { node: node.clone(), certs, revision: change_set.next_epoch().revision })
}

/// Revokes one certificate. [`crate::plan_withdrawal`] chooses its node instead where that is needed.
fn revoke_cert(
    change_set: &mut ChangeSet<'_>,
    cert: &CertId,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    let unknown = || Refusal::UnknownCertificate { cert: *cert };
    let Some(record) = read::cert(change_set.view, cert)? else {
        let revoked = match adopt::revoke(change_set, cert, reason, by)? {
            None => service::revoke(change_set, cert, reason, by)?,
            revoked => revoked,
        };
        return revoked.ok_or_else(|| unknown().into());
    };
    if let Some((since, reason)) = record.revoked {
        let what = format!("certificate {} of {}", cert.serial, record.node);
        return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
    }
    let newest_of = read::node(change_set.view, &record.node)?.filter(|node| node.newest == *cert);
    // The thief of an older key may have requested certificates too. The worker itself gets new ones.
    if newest_of.is_some() || reason == Reason::KeyCompromise {
        withdraw::dependents(change_set, &record.node, reason)?;
    }
    if let Some(node) = newest_of {
        check_not_last(change_set.view, &node)?;
        // An operator loses all access when the newest certificate is revoked.
        withdraw::tokens_above(change_set, &node.identity, Grant::None)?;
    }
    let certs = vec![change_set.revoke(&record, reason)];
    withdraw::stolen_keys(change_set, &[record.key_hash], reason, &[])?;
    change_set.audit(Some(by.clone()), Event::CertRevoked { cert: *cert, reason }, None);
    Ok(Reply::Revoked { node: record.node, certs, revision: change_set.next_revision() })
}

pub(super) fn direct(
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
    change_set.audit(Some(by.clone()), Event::Directed { node: node.clone(), directive }, None);
    Ok(Reply::Directed { revision: change_set.next_revision() })
}

pub(super) fn active_node(change_set: &ChangeSet<'_>, node: &SpiffeId) -> Result<NodeRecord, Abort> {
    let unknown = || Refusal::UnknownNode { node: node.clone() };
    let record = read::node(change_set.view, node)?.ok_or_else(unknown)?;
    match record.state {
        NodeState::Active => Ok(record),
        NodeState::Revoked { at: since, reason } => {
            Err(Refusal::AlreadyRevoked { what: node.to_string(), since, reason }.into())
        }
    }
}
