//! Expands an operator's revocation or block into the commands that carry it out in full.
//!
//! Managers expand a command before they propose it, so every version decides the logged commands alike (I2).

use certus_pki::defaults::BACKDATE;
use certus_pki::{CertId, Certificate, Grant, Reason, Role, SpiffeId};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::cluster::{self, replay};
use certus_subjects::decision::separate_refusal;
use certus_subjects::nodes::{self, Target, require_grant};
use certus_subjects::rules;
use certus_subjects::store::{StoreError, View};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::restore::unrecorded;

/// Returns the commands that carry out the revocation or block `typed` in full. Any other command is returned unchanged.
///
/// Revoking a node's newest certificate, or a compromised one, revokes the node: its other certificates could renew otherwise.
/// If an admin reports an operator's key as compromised, what the attacker has created with that key is revoked too.
pub fn plan_withdrawal(view: &dyn View, typed: Command) -> Result<Vec<Command>, StoreError> {
    let report = |node, by: &SpiffeId| LifeCycleCommand::ReportOperator { node, by: by.clone() }.into();
    Ok(match &typed {
        Command::Revoke { target: Target::Cert(cert), reason, by } => match node_for(view, cert, *reason)? {
            Some(node) => {
                let target = Target::Node(node);
                plan_withdrawal(view, Command::Revoke { target, reason: *reason, by: by.clone() })?
            }
            None => vec![typed],
        },
        Command::LifeCycle(LifeCycleCommand::RevokeChain { chain, reason, by }) => {
            let block = |node| {
                let (target, message) = (BlockTarget::Id(node), String::new());
                LifeCycleCommand::Block { target, reason: *reason, message, by: by.clone() }.into()
            };
            let rest = node_for_unrecorded(view, chain, by)?.map(|node| plan_withdrawal(view, block(node)));
            [vec![typed.clone()], rest.transpose()?.unwrap_or_default()].concat()
        }
        Command::Revoke { target: Target::Node(node), reason: Reason::KeyCompromise, by }
            if may_report(view, node, by)? =>
        {
            vec![report(node.clone(), by)]
        }
        Command::LifeCycle(LifeCycleCommand::Block { target, reason: Reason::KeyCompromise, by, .. }) => {
            let reports = stolen_operators(view, target, by)?.into_iter().map(|node| report(node, by));
            [typed.clone()].into_iter().chain(reports).collect()
        }
        Command::LifeCycle(LifeCycleCommand::BlockAddress {
            address,
            reason: Reason::KeyCompromise,
            by,
            ..
        }) => {
            let stolen = stolen_operators(view, &BlockTarget::address(address), by)?;
            [typed.clone()].into_iter().chain(stolen.into_iter().map(|node| report(node, by))).collect()
        }
        _ => vec![typed],
    })
}

/// Returns the node to revoke with `cert`; `None` if the revocation applies to that certificate alone.
fn node_for(view: &dyn View, cert: &CertId, reason: Reason) -> Result<Option<SpiffeId>, StoreError> {
    let Some(record) = nodes::cert(view, cert)? else { return Ok(None) };
    let is_stolen = reason == Reason::KeyCompromise;
    let is_meant = match nodes::node(view, &record.node)? {
        Some(node) => {
            // A replacement has revoked the certificates of the id's previous owner. The new owner must not be revoked.
            let is_own = node.admitted_at <= record.issued_at
                || (record.revoked.is_none() && node.admitted_at <= record.not_after);
            node.newest == *cert || (is_stolen && is_own)
        }
        // A node that a join rule has enrolled is deleted when it expires, and could join again.
        None => is_stolen || nodes::last_cert_of(view, &record.node)? == Some(*cert),
    };
    Ok(is_meant.then_some(record.node))
}

/// Returns the node to block with a certificate that a restore has lost. Such a certificate is newer than the recorded ones.
fn node_for_unrecorded(
    view: &dyn View,
    chain: &[Vec<u8>],
    by: &SpiffeId,
) -> Result<Option<SpiffeId>, StoreError> {
    let Some(leaf) = chain.first().and_then(|der| Certificate::from_der(der).ok()) else { return Ok(None) };
    let issued_at = leaf.not_before.plus(BACKDATE);
    let node = separate_refusal(unrecorded(view, issued_at, chain))?.ok().and_then(|found| found.node);
    // The grant of such an operator is not in the database, so only an admin may block the operator.
    let is_admin = separate_refusal(require_grant(view, by, Grant::Admin))?.is_ok();
    let may_block = |node: &SpiffeId| node.role == Role::Worker || (node.role == Role::Client && is_admin);
    let Some(node) = node.filter(may_block) else { return Ok(None) };
    let is_replaced = nodes::node(view, &node)?.is_some_and(|record| record.admitted_at > issued_at);
    let is_blocked = blocks::block(view, &BlockTarget::Id(node.clone()))?.is_some();
    Ok((!is_replaced && !is_blocked).then_some(node))
}

/// Returns the operators that a block of `target` covers, and whose compromise `by` may report.
fn stolen_operators(
    view: &dyn View,
    target: &BlockTarget,
    by: &SpiffeId,
) -> Result<Vec<SpiffeId>, StoreError> {
    let named = match target {
        BlockTarget::Id(node) => vec![node.clone()],
        BlockTarget::Address(address) => blocks::clients_with_address(view, address)?,
        BlockTarget::Subject(subject) => {
            let admitted = rules::admitted(view)?.into_iter();
            admitted
                .filter(|(_, admission)| admission.subject == *subject)
                .map(|(node, _)| node.identity)
                .collect()
        }
    };
    let mut stolen = Vec::new();
    for node in named {
        if may_report(view, &node, by)? {
            stolen.push(node);
        }
    }
    Ok(stolen)
}

/// Returns true if `node` is or was an operator, and `by` is another operator with the grant `admin`.
fn may_report(view: &dyn View, node: &SpiffeId, by: &SpiffeId) -> Result<bool, StoreError> {
    Ok(node.role == Role::Client
        && node != by
        && cluster::cluster_state(view)?.as_ref().is_some_and(replay::has_life_cycle)
        && (nodes::node(view, node)?.is_some() || rules::last_admission(view, node)?.is_some())
        && separate_refusal(require_grant(view, by, Grant::Admin))?.is_ok())
}
