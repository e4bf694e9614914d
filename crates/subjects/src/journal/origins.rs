//! Finds the blocks, revocations and removals that missed a certificate because a restore had lost that certificate.

use std::collections::BTreeMap;

use certus_pki::alt_name::is_for;
use certus_pki::{Reason, Role, San, SpiffeId, TokenId, UnixTime};

use super::{
    CertOrigin, JournalEntry, REVOKED_HOLDERS, Receipt, Restore, RevokedHolders, Withdrawal, about,
    last_restore, receipts, restores, row, signed_at,
};
use crate::apps::{WorkloadRule, dependents, workload_rules};
use crate::audit::{Event, LifeCycleEvent};
use crate::blocks::{BlockTarget, blocks_on_subject};
use crate::cluster;
use crate::history::{Enrolment, History, PastChange, Topic};
use crate::nodes::{self, IssueReason, NodeRecord, NodeState, active_of_role};
use crate::rules::admission;
use crate::store::{StoreError, View};
use crate::tokens::{self, TOKENS, TokenRecord};

/// Returns the post-restore revocation of the nodes that enrolled with a join token.
pub fn revoked_holders(view: &dyn View, token: &TokenId) -> Result<Option<RevokedHolders>, StoreError> {
    REVOKED_HOLDERS.at(token).get(view)
}

/// Returns the first restore that may have lost a use of `token`.
pub fn first_lost_use(view: &dyn View, token: &TokenRecord) -> Result<Option<Restore>, StoreError> {
    // The restore itself has revoked the token.
    let was_open =
        |at| token.used < token.uses && at < token.expires_at && token.revoked_at.is_none_or(|end| at <= end);
    Ok(restores(view)?.into_iter().find(|restore| {
        token.created_at <= restore.at && (restore.data_at < token.created_at || was_open(restore.data_at))
    }))
}

/// Returns true if `token` could take the id `node` from the node that has it in the backup of `restore`.
fn could_take(
    view: &dyn View,
    token: &TokenRecord,
    node: &SpiffeId,
    restore: &Restore,
) -> Result<bool, StoreError> {
    let ended = about(view, &Withdrawal::Keys { node: node.clone() }.subject())?;
    Ok(token.replace || ended.iter().any(|entry| (restore.data_at..=restore.at).contains(&entry.at)))
}

/// Returns the identities whose certificates admins have recorded since `since`, each with the time.
pub fn recorded_since(view: &dyn View, since: UnixTime) -> Result<Vec<(String, UnixTime)>, StoreError> {
    let changes = History::of(view)?.changes(Topic::RecordedChain)?.into_iter();
    let recorded = changes.filter_map(|PastChange { at, event, .. }| match event {
        Event::LifeCycle(LifeCycleEvent::ChainRecorded { subject, .. }) if since <= at => Some((subject, at)),
        _ => None,
    });
    Ok(recorded.collect())
}

/// Returns true if the record of `node` began with a certificate that was signed after `at`.
pub(crate) fn was_recorded_with_later(
    view: &dyn View,
    node: &NodeRecord,
    at: UnixTime,
    now: UnixTime,
) -> Result<bool, StoreError> {
    let mut certs = nodes::live_certs(view, &node.identity, now)?;
    certs.retain(|cert| cert.how == IssueReason::Joined);
    Ok(certs.iter().any(|cert| cert.issued_at == node.admitted_at)
        && certs.iter().all(|cert| at < signed_at(cert)))
}

/// Returns the active nodes that an admin recorded without a receipt, and whose lost enrolment may have used `token`.
pub fn possible_holders(view: &dyn View, token: &TokenRecord) -> Result<Vec<NodeRecord>, StoreError> {
    let mut found = Vec::new();
    let Some(restore) = first_lost_use(view, token)? else { return Ok(found) };
    let recorded = recorded_since(view, restore.at)?;
    for node in active_of_role(view, token.role)? {
        let (id, is_operator) = (node.identity.to_string(), token.role == Role::Client);
        let is_new = |at| at == node.admitted_at && (is_operator || node.admitted_by.is_none());
        let may_be_taken = is_operator && could_take(view, token, &node.identity, &restore)?;
        let is_replaced = |at| at >= node.admitted_at && may_be_taken;
        if token.admits(&node.identity)
            && recorded.iter().any(|(subject, at)| *subject == id && (is_new(*at) || is_replaced(*at)))
            && admission(view, &node.identity)?.is_none()
        {
            found.push(node);
        }
    }
    Ok(found)
}

/// Returns a join token whose nodes were revoked, and which may have given `node` a lost certificate at `issued_at`.
pub fn possible_revoked_token(
    view: &dyn View,
    node: &SpiffeId,
    issued_at: UnixTime,
) -> Result<Option<TokenId>, StoreError> {
    let is_taken = nodes::node(view, node)?.is_some_and(|record| record.state == NodeState::Active);
    for row in REVOKED_HOLDERS.span().rows(view) {
        let (row, revoked) = row?;
        if let Some(token) = TOKENS.raw(row.suffix()).get(view)?
            && token.admits(node)
            && (token.created_at..=revoked.at).contains(&issued_at)
            && let Some(restore) = first_lost_use(view, &token)?
            && (!is_taken || could_take(view, &token, node, &restore)?)
        {
            return Ok(Some(token.token));
        }
    }
    Ok(None)
}

/// Returns true if the recorded certificate is revoked, and a receipt shows a later enrolment by another token or a rule.
pub(crate) fn has_lost_successor(
    view: &dyn View,
    worker: &NodeRecord,
    now: UnixTime,
) -> Result<bool, StoreError> {
    let is_of_successor = |receipt: &Receipt| match &receipt.origin {
        CertOrigin::Token { token, .. } => {
            token.as_ref().map(|(record, _)| record.token) != worker.admitted_by
        }
        CertOrigin::Rule(_) => true,
        CertOrigin::Program(_) | CertOrigin::Workload(_) => false,
    };
    Ok(nodes::revocation(view, &worker.newest)?.is_some()
        && receipts(view, Some(&worker.identity), now)?.iter().any(is_of_successor))
}

/// Returns when and why the keys of `node` were revoked or replaced after `issued_at`, if neither its record nor a block
/// shows that. The id may have joined again, but its earlier certificates stay invalid.
pub fn past_withdrawal(
    view: &dyn View,
    node: &SpiffeId,
    issued_at: UnixTime,
) -> Result<Option<(UnixTime, Reason)>, StoreError> {
    let mut ended = about(view, &Withdrawal::Keys { node: node.clone() }.subject())?;
    ended.retain(|entry| issued_at < entry.at);
    if ended.is_empty() {
        return Ok(None);
    }
    let generation = cluster::cluster_state(view)?.map_or(0, |cluster| cluster.epoch.generation);
    if let Some(entry) = ended.iter().find(|entry| entry.epoch.generation != generation) {
        return Ok(Some((entry.at, Reason::Superseded)));
    }
    // An entry may also concern only one recorded certificate. In this generation, the history distinguishes the two cases.
    let (history, mut found) = (History::of(view)?, BTreeMap::new());
    for change in history.changes(Topic::BlockEnd(Some(&BlockTarget::Id(node.clone()))))? {
        if let Event::LifeCycle(LifeCycleEvent::BlockEnded { block }) = change.event {
            found.insert(change.number, (block.at, block.reason));
        }
    }
    let joins =
        history.tenures(node)?.into_iter().filter(|tenure| matches!(tenure.enrolment, Enrolment::Token(_)));
    found.extend(joins.map(|join| (join.number, (join.enrolled_at, Reason::Superseded))));
    Ok(found.into_values().find(|(at, _)| issued_at < *at))
}

/// Returns the reason to revoke a worker's certificate if its subject was blocked, or its rule or token revoked, after the
/// issuance. The same applies if its rule was withdrawn earlier, but a restore had hidden that from the issuing managers.
pub fn withdrawn_origin(view: &dyn View, receipt: &Receipt) -> Result<Option<Reason>, StoreError> {
    let admission = match &receipt.origin {
        CertOrigin::Rule(admission) => admission,
        CertOrigin::Token { token: Some((own, _)), .. } => {
            return Ok(revoked_holders(view, &own.token)?.map(|holders| holders.reason));
        }
        _ => return Ok(None),
    };
    let blocks = blocks_on_subject(view, &admission.subject, false)?;
    if let Some(block) = blocks.iter().find(|block| receipt.issued_at <= block.at) {
        return Ok(Some(block.reason));
    }
    let Some(rule) = &admission.rule else { return Ok(None) };
    let changes = about(view, &Withdrawal::AdmissionRule { name: rule.clone(), left: None }.subject())?;
    let mut is_revoked = false;
    for entry in changes.iter().filter(|entry| is_by_revived_rule(receipt, entry)) {
        is_revoked |= was_lost_for(view, receipt, entry)?;
    }
    // The journal does not say whether a removal had `--revoke`.
    if changes.iter().any(|entry| receipt.issued_at <= entry.at) {
        is_revoked |= History::of(view)?.changes(Topic::Rule(rule))?.iter().any(|change| {
            receipt.issued_at < change.at
                && matches!(change.event, Event::LifeCycle(LifeCycleEvent::RuleRemoved { revoke: true, .. }))
        });
    }
    Ok(is_revoked.then_some(Reason::PrivilegeWithdrawn))
}

/// Returns true if a certificate's workload or SAN was removed, either by managers that did not know the certificate, or
/// unknown to the managers that issued it. `token` is the join token of the certificate's worker.
pub fn is_dependent_withdrawn(
    view: &dyn View,
    receipt: &Receipt,
    token: Option<TokenId>,
) -> Result<bool, StoreError> {
    let mut entries = Vec::new();
    match (&receipt.origin, token) {
        (CertOrigin::Workload(workload), _) => {
            let rules = workload_rules(view, Some(workload))?;
            let has_lasted =
                |rule: &WorkloadRule| rule.suspended_at.is_none() && rule.allowed_at <= receipt.issued_at;
            if !rules.iter().any(|rule| rule.matches(&receipt.node.id) && has_lasted(rule)) {
                // The journal is indexed by the rule's pattern: the id, or a prefix of it with `*`.
                let id = receipt.node.id.as_str();
                for nodes in (0..=id.len()).map(|end| format!("{}*", &id[..end])).chain([id.to_owned()]) {
                    let rule = Withdrawal::WorkloadRule { workload: workload.clone(), nodes, left: None };
                    entries.extend(about(view, &rule.subject())?);
                }
            }
        }
        (CertOrigin::Program(_), Some(token)) => {
            entries = about(view, &Withdrawal::subject_of_token(&token))?
        }
        _ => {}
    }
    for entry in entries {
        let is_later = receipt.generation < entry.epoch.generation;
        let (revokes, refuses) = match (&entry.withdrawal, &receipt.origin) {
            (Withdrawal::WorkloadRule { left: None, .. }, _) => (true, true),
            // A rule without incidents was removed and allowed again. A suspension revokes nothing, but refuses requests.
            (Withdrawal::WorkloadRule { left: Some(left), .. }, _) => {
                (left.incidents.is_empty(), !left.incidents.is_empty())
            }
            (Withdrawal::Token { token, gives, .. }, CertOrigin::Program(names)) => {
                let lacks_name = !has_all(&gives.names, names);
                // A token also lacks SANs whose addition was lost. Only the history distinguishes them from removed SANs.
                let row = row(view, &entry.withdrawal.subject(), entry.epoch.generation)?;
                let is_audit_lost = row.is_some_and(|row| row.returned_by.is_some());
                (
                    lacks_name && is_audit_lost || is_later && was_removed(view, token, names, receipt)?,
                    lacks_name,
                )
            }
            _ => (false, false),
        };
        if revokes && is_later || refuses && was_lost_for(view, receipt, &entry)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_all(given: &[San], names: &[San]) -> bool {
    names.iter().all(|name| is_for(given, name))
}

/// Returns true if a command has removed one of the SANs `own` from the token `id` since the certificate was issued.
fn was_removed(view: &dyn View, id: &TokenId, own: &[San], receipt: &Receipt) -> Result<bool, StoreError> {
    let mut before = nodes::node(view, &receipt.node)?.map(|worker| worker.sans).unwrap_or_default();
    let mut found = false;
    for change in History::of(view)?.changes(Topic::Terms(id))? {
        if let Event::LifeCycle(LifeCycleEvent::TermsChanged { names, .. }) = change.event {
            found |= receipt.issued_at < change.at
                && own.iter().any(|name| is_for(&before, name) && !is_for(&names, name));
            before = names;
        }
    }
    Ok(found)
}

/// Returns the receipts for application certificates with the SAN `name`, or for the workload `workload/NAME`.
pub fn receipts_called(view: &dyn View, name: &str, now: UnixTime) -> Result<Vec<Receipt>, StoreError> {
    let mut all = receipts(view, None, now)?;
    all.retain(|receipt| match &receipt.origin {
        CertOrigin::Program(names) => name.parse().is_ok_and(|name| names.contains(&name)),
        CertOrigin::Workload(own) => name.strip_prefix("workload/") == Some(own.as_str()),
        CertOrigin::Token { .. } | CertOrigin::Rule(_) => false,
    });
    Ok(all)
}

/// Returns the SANs that `token` lost in a restore, but that its workers have and valid application certificates need.
pub fn lost_names(view: &dyn View, token: &TokenId, now: UnixTime) -> Result<Vec<San>, StoreError> {
    let mut lost = Vec::new();
    let (Some(given), Some(_)) = (tokens::token(view, token)?, last_restore(view)?) else {
        return Ok(lost);
    };
    for worker in active_of_role(view, Role::Worker)? {
        if worker.admitted_by != Some(*token) || has_all(&given.sans, &worker.sans) {
            continue;
        }
        let mut used =
            Vec::from_iter(dependents(view, &worker.identity, now)?.into_iter().flat_map(|cert| cert.names));
        for receipt in receipts(view, Some(&worker.identity), now)? {
            if let CertOrigin::Program(names) = receipt.origin {
                used.extend(names);
            }
        }
        used.retain(|name| !is_for(&given.sans, name));
        for own in worker.sans {
            if !lost.contains(&own) && used.iter().any(|name| is_for(std::slice::from_ref(&own), name)) {
                lost.push(own);
            }
        }
    }
    Ok(lost)
}

/// Returns true if a restore may have lost `entry` when the certificate was issued.
fn was_lost_for(view: &dyn View, receipt: &Receipt, entry: &JournalEntry) -> Result<bool, StoreError> {
    // The receipt's managers knew the entry if it is in the data of the restore that followed them.
    let next = restores(view)?.into_iter().find(|restore| restore.generation > receipt.generation);
    let row = row(view, &entry.withdrawal.subject(), entry.epoch.generation)?;
    Ok(entry.epoch.generation < receipt.generation
        && row
            .zip(next)
            .is_some_and(|(row, next)| row.returned_by.is_some() && row.position > next.from.revision))
}

/// Returns true if the certificate was issued through the rule of `entry` in a later generation, which may have lost `entry`.
pub fn is_by_revived_rule(receipt: &Receipt, entry: &JournalEntry) -> bool {
    let (CertOrigin::Rule(admission), Withdrawal::AdmissionRule { name, .. }) =
        (&receipt.origin, &entry.withdrawal)
    else {
        return false;
    };
    admission.rule.as_ref() == Some(name) && entry.epoch.generation < receipt.generation
}
