//! Reapplies lost restrictions of rules, accounts and tokens, and revokes what these have issued since the restore.

use certus_pki::{Grant, NodeId, SpiffeId, TokenId, UnixTime};
use certus_subjects::apps::{self, ACCOUNTS, AccountId, RuleId, ServiceAccount, ServiceCert, ServiceHolder};
use certus_subjects::decision::{Abort, ChangeSet};
use certus_subjects::journal::{self, Allowance, CertOrigin, JournalEntry, Remainder};
use certus_subjects::nodes;
use certus_subjects::rules::{self, AdmissionRule};
use certus_subjects::suspensions::{self, Credential, Permit};
use certus_subjects::tokens::{self, AnyToken, ServiceToken, TokenName, TokenRecord, narrow};

use super::{REASON, RuleHistory, active, rule_history, undo_changes};

/// Suspends a credential for each of its incidents that the database lacks as open. Returns false if there is none.
fn suspend(
    change_set: &mut ChangeSet<'_>,
    credential: Credential,
    left: &Remainder,
    withdraw: impl Fn(&mut ChangeSet<'_>) -> Result<(), Abort>,
) -> Result<bool, Abort> {
    let open = suspensions::open_incidents(change_set.view, credential)?;
    let mut lost = suspensions::recover_incidents(change_set, &left.incidents)?;
    lost.retain(|number| !open.contains(number));
    for number in &lost {
        change_set.incident = Some(*number);
        withdraw(change_set)?;
    }
    Ok(!lost.is_empty())
}

/// Removes a join rule whose change or removal was lost, unless an admin has repeated the change: the journal entry has only
/// the hash of the rule's text. Returns false if the restore lost no change of the rule.
pub(super) fn recover_admission_rule(
    change_set: &mut ChangeSet<'_>,
    entry: &JournalEntry,
    name: &NodeId,
    left: Option<&Remainder>,
    lost_at: UnixTime,
) -> Result<bool, Abort> {
    let view = change_set.view;
    let RuleHistory { caught_up_at, admitted_before: mut suspects, admitted_after } =
        rule_history(view, name, left.and_then(|left| left.content), lost_at)?;
    let is_suspended = left.is_some_and(|left| !left.incidents.is_empty());
    if is_suspended {
        suspects.extend(admitted_after);
    } else if caught_up_at.is_some_and(|at| at <= lost_at) {
        return Ok(false);
    }
    for operator in undo_changes(change_set, &suspects, Grant::None, lost_at..=change_set.at)? {
        let record = active(change_set, &operator)?;
        nodes::revoke_without_blame(change_set, record.as_slice())?;
    }
    if rules::admission_rule(view, name)?.is_some() {
        match left.filter(|_| caught_up_at.is_some()) {
            None => rules::delete_rule(change_set, name)?,
            Some(left) => {
                suspend(change_set, Credential::Admission(AdmissionRule::id_of(name)), left, |change_set| {
                    rules::suspend_admission_rules(change_set, |other| other.rule.name == *name)
                })?;
            }
        }
    }
    // The audit log lacks the joins that a second restore has lost.
    end_admitted_since(change_set, name, lost_at, |node, signed_at| {
        is_suspended || caught_up_at.is_none_or(|at| signed_at < at) || suspects.contains(node)
    })?;
    journal::revoke_workers_by_receipt(change_set, REASON, |receipt| {
        journal::is_by_revived_rule(receipt, entry)
    })?;
    Ok(true)
}

/// Revokes the chosen nodes that have received a certificate through the rule `name` since `lost_at`.
fn end_admitted_since(
    change_set: &mut ChangeSet<'_>,
    name: &NodeId,
    lost_at: UnixTime,
    is_chosen: impl Fn(&SpiffeId, UnixTime) -> bool,
) -> Result<(), Abort> {
    let mut since = Vec::new();
    for node in rules::nodes_of(change_set, name)? {
        let signed_at = nodes::cert(change_set.view, &node.newest)?.as_ref().map(journal::signed_at);
        if signed_at.is_some_and(|at| lost_at <= at && is_chosen(&node.identity, at)) {
            since.push(node);
        }
    }
    since.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    nodes::revoke_without_blame(change_set, &since)
}

/// Returns true if an operator has allowed the workload again since the restore, unaware of this journal entry.
pub(super) fn recover_workload_rule(
    change_set: &mut ChangeSet<'_>,
    entry: &JournalEntry,
    workload: &NodeId,
    nodes: &str,
    left: Option<&Remainder>,
    lost_at: UnixTime,
) -> Result<bool, Abort> {
    let id = RuleId::of(workload, nodes);
    let rules = apps::workload_rules(change_set.view, Some(workload))?;
    let Some(rule) = rules.into_iter().find(|rule| rule.id() == id) else { return Ok(false) };
    if rule.allowed_at > lost_at {
        return Ok(left.is_none_or(|left| !left.incidents.is_empty()));
    }
    let Some(left) = left else {
        return apps::remove_workload_rules(change_set, workload, &[rule.nodes]).map(|()| false);
    };
    if suspend(change_set, Credential::Rule(id), left, |change_set| {
        apps::suspend_workload_rules(change_set, |other| other.id() == id)
    })? {
        revoke_since(
            change_set,
            lost_at,
            |cert| matches!(&cert.holder, ServiceHolder::Workload { node, workload: own } if own == workload && rule.matches(&node.id)),
        )?;
        journal::revoke_by_receipt(change_set, None, REASON, |receipt| {
            receipt.origin == CertOrigin::Workload(workload.clone())
                && rule.matches(&receipt.node.id)
                && entry.epoch.generation < receipt.generation
        })?;
    }
    Ok(false)
}

/// Deactivates an account that has replaced its key, because the database has only the previous key.
pub(super) fn recover_account(
    change_set: &mut ChangeSet<'_>,
    id: &AccountId,
    left: Option<&Remainder>,
    lost_at: UnixTime,
) -> Result<(), Abort> {
    let credential = Credential::Account(*id);
    let is_ended = suspensions::permits(change_set.view, credential, change_set.at)? == Permit::Ended;
    let Some(record) = apps::service_account(change_set.view, id)?.filter(|_| !is_ended) else {
        return Ok(());
    };
    match left.filter(|left| left.content == Some(record.public_key.hash())) {
        None => {
            let ended = ServiceAccount { deactivated_at: Some(change_set.at), ..record };
            change_set.put(ACCOUNTS.at(id), &ended);
        }
        Some(left) => {
            if !suspend(change_set, credential, left, |change_set| {
                apps::suspend_accounts(change_set, |other| other.id == *id)
            })? {
                return Ok(());
            }
        }
    }
    revoke_since(
        change_set,
        lost_at,
        |cert| matches!(&cert.holder, ServiceHolder::Account { account, .. } if account == id),
    )
}

pub(super) fn recover_token(
    change_set: &mut ChangeSet<'_>,
    id: &TokenId,
    is_revoked: bool,
    gives: &Allowance,
    lost_at: UnixTime,
) -> Result<(), Abort> {
    let Some(mut token) = AnyToken::read(change_set.view, id)? else { return Ok(()) };
    let revoked_at = Some(change_set.at);
    match &mut token {
        AnyToken::Node(own) if is_revoked && own.revoked_at.is_none() => {
            *own = TokenRecord { revoked_at, ..own.clone() };
            change_set.put_token(own);
        }
        AnyToken::Service(own) if is_revoked && own.revoked_at.is_none() => {
            *own = ServiceToken { revoked_at, ..own.clone() };
            change_set.put_service_token(own);
        }
        AnyToken::Node(_) | AnyToken::Service(_) => {}
    }
    let is_for_services = matches!(token, AnyToken::Service(_));
    let own = tokens::allowance(change_set.view, token.clone())?;
    let left = narrow(change_set, token, own, std::slice::from_ref(gives))?;
    let permitted = TokenName::join(&left.names, &left.ranges);
    if !is_for_services {
        return Ok(());
    }
    revoke_since(change_set, lost_at, |cert| {
        matches!(&cert.holder, ServiceHolder::Account { account, .. } if account.token == *id)
            && (is_revoked
                || !cert.names.iter().all(|name| permitted.iter().any(|allowed| allowed.permits(name))))
    })
}

/// Revokes the matching application certificates that were issued at `since` or later.
fn revoke_since(
    change_set: &mut ChangeSet<'_>,
    since: UnixTime,
    matches: impl Fn(&ServiceCert) -> bool,
) -> Result<(), Abort> {
    // No such certificate is issued before the restore is approved.
    if journal::last_restore(change_set.view)?
        .is_some_and(|restore| restore.is_pending && restore.at == since)
    {
        return Ok(());
    }
    for cert in apps::live_service_certs(change_set.view, change_set.at)? {
        if cert.issued_at >= since && matches(&cert) {
            apps::revoke_cert(change_set, cert, REASON);
        }
    }
    Ok(())
}
