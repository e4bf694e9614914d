//! Responds to a compromised manager.

use std::collections::BTreeSet;

use certus_pki::{CertId, Change, Grant, IssuerRef, KeptTrust, Reason, Role, Sha256, SpiffeId};
use certus_subjects::audit::Event;
use certus_subjects::cluster::replay;
use certus_subjects::decision::{Abort, ChangeSet, Refusal, Reply};
use certus_subjects::issuers::{
    self, ABANDONED_ISSUERS, IssuerPurpose, IssuerState, IssuerView, UNRECORDED_DISTRUSTED, parse_certificate,
};
use certus_subjects::limits::PAGE_MAX;
use certus_subjects::managers::{self, COMPROMISES, Compromise, distrust, end_membership, revoke_manager};
use certus_subjects::nodes::{self, NODES, NodeRecord, NodeState, require_grant};
use certus_subjects::{apps, blocks, journal, roots, rules, suspensions, tokens};

use super::manager_compromised;
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;

/// Distrusts an imported CA if `command` reports a compromise that lets the attacker forge certificates below that CA. That is
/// so if the managers have the CA's key, or if the CA has signed the compromised root and cannot revoke it.
pub(crate) fn distrust_if_exposed(change_set: &mut ChangeSet<'_>, command: &Command) -> Result<(), Abort> {
    let is_of_root = match command {
        Command::RemoveManager { compromised: true, .. }
        | Command::LifeCycle(LifeCycleCommand::ReportCompromise { .. }) => false,
        Command::RotateRoot(rotate) if rotate.cross.is_none() => true,
        _ => return Ok(()),
    };
    let Some(adopted) = roots::adopted_ca(change_set.view)? else { return Ok(()) };
    let root = parse_certificate("root", &adopted.root_der)?;
    let issuers = roots::adopted_issuers(change_set.view)?;
    let chains = roots::root_rotation(change_set.view)?
        .map(|rotation| rotation.trusted.intermediates)
        .unwrap_or_default();
    // Workers deliver the imported root only if the cluster publishes its CRL.
    let vouches = is_of_root && !issuers.is_empty() && chains.iter().any(|ca| ca.verify_signed_by(&root));
    if vouches || issuers.iter().any(|issuer| !issuer.key_sealed.is_empty()) {
        let root = roots::delete_adopted(change_set)?.key_hash();
        change_set.audit(command.requester().cloned(), Event::AdoptedCaDistrusted { root: Some(root) }, None);
    }
    Ok(())
}

/// Completes the removal of a compromised manager. Also reports a manager that was removed as planned, or lost in a restore.
pub(crate) fn report_manager(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    salt: Sha256,
    cert: &CertId,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let record = nodes::node(change_set.view, node)?;
    if record.is_none() && journal::last_restore(change_set.view)?.is_none() {
        return Err(Refusal::UnknownNode { node: node.clone() }.into());
    }
    if node.role != Role::Manager || record.as_ref().is_some_and(|record| record.state == NodeState::Active) {
        return Err(Refusal::out_of_bounds("compromised manager", "a removed one", node).into());
    }
    let compromise = match managers::compromise(change_set.view, node)? {
        Some(Compromise { at: since, is_complete: true, .. }) => {
            let what = node.to_string();
            let reason = Reason::KeyCompromise;
            return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
        }
        Some(begun) => begun,
        None => contain_compromise(change_set, node, by)?,
    };
    distrust_lost(change_set)?;
    // The block's journal entry repeats the report after another restore.
    if record.is_none()
        && let Some(block) = blocks::block_for_id(change_set, node, Reason::KeyCompromise)?
    {
        blocks::put_block(change_set, &block);
    }
    let reporter = change_set.require_active(by)?;
    let own = nodes::live_certs(change_set.view, by, change_set.at)?;
    for other in own.iter().filter(|other| other.cert != *cert && other.issued_at <= compromise.at) {
        change_set.revoke(other, Reason::PrivilegeWithdrawn);
        // After two forged renewals, the reporter's own certificate could no longer renew.
        if other.cert == reporter.newest && own.iter().any(|known| known.cert == *cert) {
            change_set.put(NODES.at(by), &NodeRecord { newest: *cert, previous: None, ..reporter.clone() });
        }
    }
    change_set.put(COMPROMISES.at(node), &Compromise { is_complete: true, ..compromise });
    change_set.change_life_cycle(|state| state.salts.push(salt));
    Ok(())
}

/// Distrusts issuers, including unrecorded ones. The issuer that authenticates a manager is distrusted only by a removal.
/// Returns true if one of the issuers is not in the database.
pub(crate) fn distrust_issuers(
    change_set: &mut ChangeSet<'_>,
    distrusted: &[IssuerRef],
) -> Result<bool, Abort> {
    let kept = KeptTrust::default().with_distrusted(distrusted.to_vec());
    let kept = journal::unconfirmed(change_set.view, change_set.at, &kept)?;
    // Nodes report only the issuers that sign node certificates. An attacker with such a key has all keys of that manager,
    // and the shared keys.
    let is_named =
        |issuer: &IssuerView| kept.distrusted.iter().any(|named| named.key_hash == issuer.key_hash);
    let issuers = issuers::all_issuers(change_set.view, change_set.at)?;
    let mut members = BTreeSet::new();
    // A manager that has abandoned an issuer continues with its later keys.
    let mut moved = BTreeSet::new();
    for issuer in issuers
        .iter()
        .filter(|issuer| is_named(issuer) && !issuer.was_shared && issuer.state != IssuerState::Signing)
    {
        if !ABANDONED_ISSUERS.at(issuer.key_hash).exists(change_set.view)? {
            members.extend(issuer.member);
        } else if issuer.purpose == IssuerPurpose::Nodes {
            moved.extend(issuer.member);
        }
    }
    let ended = issuers::distrust_matching(change_set, |issuer| {
        let is_of = |members: &BTreeSet<u64>| issuer.member.is_some_and(|member| members.contains(&member));
        let is_exposed = issuer.is_shared && !kept.distrusted.is_empty();
        is_named(issuer)
            || is_exposed
            || is_of(&members)
            || (is_of(&moved) && issuer.state != IssuerState::Signing)
    })?;
    let unrecorded =
        Vec::from_iter(kept.distrusted.iter().filter(|issuer| !ended.contains(&issuer.key_hash)));
    for &issuer in &unrecorded {
        change_set.put(UNRECORDED_DISTRUSTED.at(issuer.key_hash), issuer);
        change_set.change(Change::IssuerRemoved(issuer.key_hash));
    }
    Ok(!unrecorded.is_empty())
}

/// Distrusts the issuers that a restore has lost and that may belong to a compromised manager. Nodes would otherwise accept
/// them until they expire. Returns true if such an issuer was not distrusted yet.
pub(crate) fn distrust_lost(change_set: &mut ChangeSet<'_>) -> Result<bool, Abort> {
    let lost = issuers::lost_without_manager(&change_set.after(), change_set.at)?;
    Ok(!lost.is_empty() && distrust_issuers(change_set, &lost)?)
}

/// Removes a manager whose keys may have leaked, and distrusts its issuers in the same revision.
pub(crate) fn remove_compromised(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    let certs = revoke_manager(change_set, node, Reason::KeyCompromise, by)?;
    if replay::has_life_cycle(&change_set.cluster) {
        let compromise = contain_compromise(change_set, node, by)?;
        change_set.put(COMPROMISES.at(node), &compromise);
    } else if let Some(manager) = managers::manager(change_set.view, node)? {
        distrust(change_set, &manager.issuers)?;
        issuers::distrust_service_issuers(change_set, node, change_set.at)?;
    }
    end_membership(change_set, node, certs, true, by)
}

/// Distrusts the issuers whose keys the compromised manager `node` had, and revokes or suspends the credentials that it may
/// have created. The manager could write in any name, so only the reporter `by` remains an operator. Workers are not
/// revoked, because that would stop all traffic.
fn contain_compromise(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    by: &SpiffeId,
) -> Result<Compromise, Abort> {
    suspensions::open_incident(change_set, node)?;
    journal::disown_backups(change_set)?;
    let has_numbers = !managers::all_managers(change_set.view)?.is_empty();
    issuers::distrust_matching(change_set, |issuer| {
        issuer.is_shared || issuer.manager.as_ref().map_or(has_numbers, |owner| owner == node)
    })?;
    let mut operators = nodes::active_of_role(change_set.view, Role::Client)?;
    // 0.1.0 spared clients without a grant.
    let revokes_all = change_set.has_safe_defaults()?;
    operators.retain(|operator| (revokes_all || operator.grant != Grant::None) && operator.identity != *by);
    nodes::revoke_without_blame(change_set, &operators)?;
    nodes::revoke_joining_managers(change_set, Some(node))?;
    let tokens = tokens::close_matching(change_set, |_| true)?;
    apps::suspend_accounts(change_set, |_| true)?;
    apps::suspend_workload_rules(change_set, |_| true)?;
    rules::suspend_admission_rules(change_set, |_| true)?;
    certus_subjects::access::end_grants(change_set, |_| true)?;
    let compromise = Compromise {
        at: change_set.at,
        is_complete: false,
        tokens: u32::try_from(tokens).unwrap_or(u32::MAX),
        operators: operators.into_iter().take(PAGE_MAX).map(|operator| operator.identity).collect(),
    };
    manager_compromised(change_set, node, &compromise)?;
    Ok(compromise)
}
