//! Takes rights away: revokes nodes and certificates, closes tokens, suspends accounts, ends issuers.
//!
//! Every event is made of these steps, so each kind of holder and credential is handled in one place.

mod exposed_tokens;
mod issuers;

use certus_pki::alt_name::is_for;
use certus_pki::{
    CertId, Change, Directive, Feature, Grant, Reason, Revocation, Role, San, Sha256, SpiffeId,
};

use super::{ChangeSet, withdrawal_rows};
use crate::plan::Abort;
use crate::read::{self, AnyToken, Credential, Holder, HolderKind, Permit, replay};
use crate::record::{
    Admission, AdmissionRule, Block, BlockTarget, CertOrigin, NodeRecord, NodeState, Receipt, RuleRecord,
    ServiceAccount, ServiceCert, ServiceToken, Since, TokenRecord, WorkloadRule,
};
use crate::tables::Slash;
use crate::tables::apps::{REVOKED_SERVICE_KEYS, SERVICE_CERTS, SUSPENDED_ACCOUNTS, WORKLOAD_RULES};
use crate::tables::cluster::LAST_BACKUP;
use crate::tables::journal::RECEIPTS;
use crate::tables::nodes::{DUE, NODES, REVOKED_PODS};
use crate::tables::rules::{ADMISSIONS, ADMITTED_UNTIL};

pub(super) use self::exposed_tokens::{account_token, exposed_tokens, join_tokens};
pub(super) use self::issuers::{
    issuer, issuers, recover_issuer_certs, remember_issuer_cert, unshare_keys_for_nodes,
};

/// Revokes a node with all its certificates, notifies it, and blocks it.
pub(super) fn node(
    change_set: &mut ChangeSet<'_>,
    record: &NodeRecord,
    reason: Reason,
) -> Result<Vec<CertId>, Abort> {
    nodes(change_set, std::slice::from_ref(record), reason)
}

/// Revokes nodes, blocks them, and closes their join tokens. A person loses her other ids too.
pub(super) fn nodes(
    change_set: &mut ChangeSet<'_>,
    records: &[NodeRecord],
    reason: Reason,
) -> Result<Vec<CertId>, Abort> {
    let mut certs = revoke_nodes(change_set, records, reason)?;
    join_tokens(change_set, records, reason)?;
    for record in records {
        // This is how timers clear away pods that have ended. A StatefulSet uses the id again.
        let has_ended = reason == Reason::CessationOfOperation
            && Holder::of_node(change_set.view, record.clone())?.kind() == HolderKind::Pod
            && read::cert(change_set.view, &record.newest)?
                .is_some_and(|newest| newest.not_after < change_set.at);
        if let Some(block) =
            withdrawal_rows::block_for_id(change_set, &record.identity, reason)?.filter(|_| !has_ended)
        {
            certs.extend(blocked(change_set, &block)?);
        }
    }
    Ok(certs)
}

/// Revokes nodes with all their certificates, and notifies them. Closes the tokens that name them, and those that the
/// operators among them created.
pub(super) fn revoke_nodes(
    change_set: &mut ChangeSet<'_>,
    records: &[NodeRecord],
    reason: Reason,
) -> Result<Vec<CertId>, Abort> {
    let mut certs = Vec::new();
    let mut keys = Vec::new();
    for record in records {
        for cert in read::live_certs(change_set.view, &record.identity, change_set.at)? {
            certs.push(change_set.revoke(&cert, reason));
            keys.push(cert.key_hash);
        }
        certs.extend(unrecorded(change_set, Some(&record.identity), reason, |receipt| {
            receipt.origin.is_own()
        })?);
        end_record(change_set, record, reason)?;
        change_set.revoked_nodes.insert(record.identity.clone());
        change_set.change(Change::Direct { node: record.identity.clone(), directive: Directive::Removed });
        if replay::has_life_cycle(&change_set.cluster)
            && Holder::of_node(change_set.view, record.clone())?.kind() == HolderKind::Pod
            && let Some(newest) = read::cert(change_set.view, &record.newest)?
        {
            change_set.mark(REVOKED_PODS.at((newest.not_after, &record.identity)));
        }
    }
    if replay::has_life_cycle(&change_set.cluster) && !records.is_empty() {
        let revoked: std::collections::BTreeSet<&SpiffeId> =
            records.iter().map(|record| &record.identity).collect();
        tokens(change_set, |token| {
            token.named().is_some_and(|named| revoked.contains(&named))
                || (token.by().role != Role::Manager && revoked.contains(token.by()))
        })?;
        stolen_keys(change_set, &keys, reason, &[])?;
    }
    Ok(certs)
}

/// Writes a block, and revokes the nodes that it covers. They need no blocks of their own.
pub(super) fn blocked(change_set: &mut ChangeSet<'_>, block: &Block) -> Result<Vec<CertId>, Abort> {
    withdrawal_rows::put_block(change_set, block);
    let mut covered = read::covered_nodes(change_set.view, block)?;
    covered.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    let mut certs = revoke_nodes(change_set, &covered, block.reason)?;
    certs.extend(unrecorded_workers(change_set, block.reason, |receipt| {
        match (&block.target, &receipt.origin) {
            (BlockTarget::Id(id), _) => receipt.node == *id,
            (BlockTarget::Subject(subject), CertOrigin::Rule(admission)) => admission.subject == *subject,
            (BlockTarget::Address(_), CertOrigin::Rule(admission)) => {
                block.subjects.contains(&admission.subject)
            }
            _ => false,
        }
    })?);
    for node in covered.iter().filter(|node| BlockTarget::Id(node.identity.clone()) != block.target) {
        release(change_set, node)?;
    }
    Ok(certs)
}

/// Revokes nodes for a reason that is not their own. Those that a rule has admitted may come back by a rule.
pub(super) fn nodes_without_blame(
    change_set: &mut ChangeSet<'_>,
    records: &[NodeRecord],
) -> Result<(), Abort> {
    let reason = Reason::PrivilegeWithdrawn;
    revoke_nodes(change_set, records, reason)?;
    for record in records {
        if !release(change_set, record)?
            && let Some(block) = withdrawal_rows::block_for_id(change_set, &record.identity, reason)?
        {
            withdrawal_rows::put_block(change_set, &block);
        }
    }
    Ok(())
}

/// Lets rules admit a revoked node again, and its record expire. Returns false if no rule has admitted it.
pub(super) fn release(change_set: &mut ChangeSet<'_>, record: &NodeRecord) -> Result<bool, Abort> {
    let admission = read::admission(change_set.view, &record.identity)?;
    let Some((admission, newest)) = admission.zip(read::cert(change_set.view, &record.newest)?) else {
        return Ok(false);
    };
    change_set.put(ADMISSIONS.at(&record.identity), &Admission { is_released: true, ..admission });
    change_set.mark(ADMITTED_UNTIL.at((newest.not_after, &record.identity)));
    Ok(true)
}

/// Deletes the rows which say that a rule has admitted a node.
pub(super) fn origin(change_set: &mut ChangeSet<'_>, record: &NodeRecord) -> Result<(), Abort> {
    if read::admission(change_set.view, &record.identity)?.is_some() {
        change_set.delete(ADMISSIONS.at(&record.identity));
        if let Some(newest) = read::cert(change_set.view, &record.newest)? {
            change_set.delete(ADMITTED_UNTIL.at((newest.not_after, &record.identity)));
        }
    }
    Ok(())
}

/// Suspends the admission rules that match.
pub(super) fn admission_rules(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&RuleRecord) -> bool,
) -> Result<(), Abort> {
    for record in read::admission_rules(change_set.view)?.into_iter().filter(matches) {
        withdrawal_rows::suspend(change_set, Credential::Admission(AdmissionRule::id_of(&record.rule.name)));
        change_set
            .put_rule(&RuleRecord { suspended_at: record.suspended_at.or(Some(change_set.at)), ..record });
    }
    Ok(())
}

/// Records that a node no longer belongs to the cluster, and revokes what it requested for others.
pub(super) fn end_record(
    change_set: &mut ChangeSet<'_>,
    record: &NodeRecord,
    reason: Reason,
) -> Result<(), Abort> {
    if let Some(newest) = read::cert(change_set.view, &record.newest)? {
        change_set.delete(DUE.at((newest.renew_by, &record.identity)));
        if read::admission(change_set.view, &record.identity)?.is_some() {
            change_set.delete(ADMITTED_UNTIL.at((newest.not_after, &record.identity)));
        }
    }
    let state = NodeState::Revoked { at: change_set.at, reason };
    change_set.put(NODES.at(&record.identity), &NodeRecord { state, ..record.clone() });
    dependents(change_set, &record.identity, reason)
}

/// Revokes the certificates that a worker requested for programs and workloads.
pub(super) fn dependents(
    change_set: &mut ChangeSet<'_>,
    worker: &SpiffeId,
    reason: Reason,
) -> Result<(), Abort> {
    for cert in read::dependents(change_set.view, worker, change_set.at)? {
        service_cert(change_set, cert, reason);
    }
    unrecorded(change_set, Some(worker), reason, |receipt| !receipt.origin.is_own()).map(drop)
}

/// Revokes the lost certificates of the workers that have a matching receipt, with those of their programs.
pub(super) fn unrecorded_workers(
    change_set: &mut ChangeSet<'_>,
    reason: Reason,
    matches: impl Fn(&Receipt) -> bool,
) -> Result<Vec<CertId>, Abort> {
    let all = read::journal::receipts(change_set.view, None, change_set.at)?;
    let workers: std::collections::BTreeSet<SpiffeId> =
        all.into_iter().filter(matches).map(|receipt| receipt.node).collect();
    if workers.is_empty() {
        Ok(Vec::new())
    } else {
        unrecorded(change_set, None, reason, |receipt| workers.contains(&receipt.node))
    }
}

/// Revokes the matching certificates that a restore has lost, and of which one worker or any has returned a receipt.
pub(super) fn unrecorded(
    change_set: &mut ChangeSet<'_>,
    worker: Option<&SpiffeId>,
    reason: Reason,
    matches: impl Fn(&Receipt) -> bool,
) -> Result<Vec<CertId>, Abort> {
    let mut certs = Vec::new();
    for receipt in
        read::journal::receipts(change_set.view, worker, change_set.at)?.into_iter().filter(matches)
    {
        let Receipt { node, cert, not_after, .. } = receipt;
        if change_set.revoked_dependents.insert(cert) {
            change_set.put_revocation(Revocation { cert, at: change_set.at, reason, not_after });
            change_set.delete(RECEIPTS.at((Slash(&node), cert)));
            certs.push(cert);
        }
    }
    Ok(certs)
}

/// Revokes the certificates of a worker's programs that have a name outside `names`, the worker's names from now on.
pub(super) fn lost_names(
    change_set: &mut ChangeSet<'_>,
    worker: &NodeRecord,
    names: &[San],
) -> Result<(), Abort> {
    if worker.sans == names || !replay::has(change_set.view, Feature::GrantedNames)? {
        return Ok(());
    }
    for cert in read::dependents(change_set.view, &worker.identity, change_set.at)? {
        if !cert.names.iter().all(|name| is_for(names, name)) {
            service_cert(change_set, cert, Reason::PrivilegeWithdrawn);
        }
    }
    let has_lost = |receipt: &Receipt| matches!(&receipt.origin, CertOrigin::Program(own) if !own.iter().all(|name| is_for(names, name)));
    unrecorded(change_set, Some(&worker.identity), Reason::PrivilegeWithdrawn, has_lost).map(drop)
}

/// Revokes the nodes of role manager that are not members, apart from `except`. They could register without a
/// token.
pub(super) fn joining_managers(
    change_set: &mut ChangeSet<'_>,
    except: Option<&SpiffeId>,
) -> Result<(), Abort> {
    let mut joining = read::joining_managers(change_set.view)?;
    joining.retain(|node| Some(&node.identity) != except);
    nodes(change_set, &joining, Reason::PrivilegeWithdrawn).map(drop)
}

/// Revokes a certificate whose holder is not a node.
pub(super) fn service_cert(change_set: &mut ChangeSet<'_>, record: ServiceCert, reason: Reason) {
    let cert = record.cert;
    // One command can reach a worker's certificate for a program both by the worker and by its key.
    if record.holder.parent().is_some() && !change_set.revoked_dependents.insert(cert) {
        return;
    }
    let at = change_set.at;
    let not_after = record.not_after;
    if reason == Reason::KeyCompromise {
        change_set.put(REVOKED_SERVICE_KEYS.at(record.key_hash), &cert);
    }
    change_set.put(SERVICE_CERTS.at(cert), &ServiceCert { revoked: Some((at, reason)), ..record });
    change_set.put_revocation(Revocation { cert, at, reason, not_after });
}

/// Revokes all service certificates for `keys` if `reason` is `keyCompromise`. Those in `revoked` are revoked
/// already.
pub(super) fn stolen_keys(
    change_set: &mut ChangeSet<'_>,
    keys: &[Sha256],
    reason: Reason,
    revoked: &[CertId],
) -> Result<(), Abort> {
    if reason != Reason::KeyCompromise || keys.is_empty() || !replay::has_life_cycle(&change_set.cluster) {
        return Ok(());
    }
    let keys: std::collections::BTreeSet<&Sha256> = keys.iter().collect();
    let revoked: std::collections::BTreeSet<&CertId> = revoked.iter().collect();
    for cert in read::live_service_certs(change_set.view, change_set.at)? {
        if keys.contains(&cert.key_hash) && !revoked.contains(&cert.cert) {
            service_cert(change_set, cert, reason);
        }
    }
    Ok(())
}

/// Closes the open tokens of both kinds that match, and returns their number. The nodes and accounts that they admitted
/// stay.
pub(super) fn tokens(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&AnyToken) -> bool,
) -> Result<u64, Abort> {
    let mut open = read::open_tokens(change_set.view, change_set.at)?;
    open.retain(matches);
    let count = open.len() as u64;
    open.into_iter().for_each(|open| token(change_set, open));
    Ok(count)
}

/// Closes an open token.
pub(super) fn token(change_set: &mut ChangeSet<'_>, token: AnyToken) {
    match token {
        AnyToken::Node(token) => {
            change_set.put_token(&TokenRecord { revoked_at: Some(change_set.at), ..token })
        }
        // A revocation would end its accounts.
        AnyToken::Service(token) => {
            change_set.index_token(token.expires_at, &token.token, false);
            change_set.put_service_token(&ServiceToken { expires_at: change_set.at, ..token });
        }
    }
}

/// Closes the tokens that `operator` could not create with `grant`.
pub(super) fn tokens_above(
    change_set: &mut ChangeSet<'_>,
    operator: &SpiffeId,
    grant: Grant,
) -> Result<(), Abort> {
    if !replay::has_life_cycle(&change_set.cluster) || operator.role != Role::Client {
        return Ok(());
    }
    for open in
        read::open_tokens(change_set.view, change_set.at)?.into_iter().filter(|open| open.by() == operator)
    {
        let terms = read::terms(change_set.view, &open.id())?.unwrap_or_default();
        if open.needed_grant_with(&terms, &change_set.cluster) > grant {
            token(change_set, open);
        }
    }
    Ok(())
}

/// Suspends the accounts that match.
pub(super) fn accounts(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&ServiceAccount) -> bool,
) -> Result<(), Abort> {
    for account in read::accounts(change_set.view)?.into_iter().filter(matches) {
        let credential = Credential::Account(account.id);
        let permit = read::permits(change_set.view, credential, change_set.at)?;
        if permit != Permit::Ended {
            withdrawal_rows::suspend(change_set, credential);
        }
        if permit == Permit::Open {
            change_set.put(SUSPENDED_ACCOUNTS.at(&account.id), &Since { at: change_set.at });
        }
    }
    Ok(())
}

/// Suspends the rules for workloads that match.
pub(super) fn rules(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&WorkloadRule) -> bool,
) -> Result<(), Abort> {
    for rule in read::workload_rules(change_set.view, None)?.into_iter().filter(matches) {
        withdrawal_rows::suspend(change_set, Credential::Rule(rule.id()));
        let suspended_at = rule.suspended_at.or(Some(change_set.at));
        change_set.put(WORKLOAD_RULES.at(rule.id()), &WorkloadRule { suspended_at, ..rule });
    }
    Ok(())
}

/// Notes that no backup so far can be used: it has keys that a thief has too.
pub(super) fn backups(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    if replay::has(change_set.view, Feature::Journal)? {
        change_set.delete(LAST_BACKUP);
    }
    Ok(())
}
