//! Reads the journal of withdrawals, the restores, and the receipts of workers. Decision 0034 has the reasons.

use certus_pki::defaults::{BACKDATE, MANUAL_LIFETIME_MAX};
use certus_pki::{CertId, Certificate, Epoch, Feature, NodeId, Role, Sha256, SpiffeId, UnixTime};

use super::{
    CertOrigin, JOURNAL, JOURNAL_HEAD, JOURNAL_ORDER, JournalEntry, JournalHead, JournalRow, LAST_COMMITTED,
    LastCommitted, RECEIPTS, RESTORES, RETURNED, Receipt, Restore, Withdrawal,
};
use crate::apps::{AccountId, ServiceHolder, WorkloadRule, accounts, service_cert, workload_rules};
use crate::blocks::{BlockTarget, block};
use crate::checklist::{Cause, Task, open_tasks};
use crate::cluster::{self, epoch, restored_copy, uses};
use crate::nodes::{CertRecord, NodeRecord, NodeState, active_of_role, cert, node, revocation};
use crate::roots;
use crate::rules::{admission, admission_rules};
use crate::store::{StoreError, View};
use crate::suspensions::{Credential, Permit, permits};
use crate::tables::Slash;
use crate::tokens::{terms, token};

/// The credentials that only a restore suspends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    pub admission_rules: Vec<NodeId>,
    /// The workload rules.
    pub workload_rules: Vec<WorkloadRule>,
    /// The ACME accounts.
    pub accounts: Vec<AccountId>,
}

pub fn head(view: &dyn View) -> Result<Option<JournalHead>, StoreError> {
    JOURNAL_HEAD.get(view)
}

/// Returns the epoch after which the journal has every withdrawal; `None` if the cluster keeps no journal yet.
pub fn complete_from(view: &dyn View) -> Result<Option<Epoch>, StoreError> {
    Ok(head(view)?.map(|head| head.complete_from))
}

/// Calls `each` for the entries that were recorded after `revision`, oldest first, until it returns false.
pub(super) fn walk_after(
    view: &dyn View,
    revision: u64,
    mut each: impl FnMut(JournalRow) -> bool,
) -> Result<(), StoreError> {
    for index in JOURNAL_ORDER.span().since(revision.saturating_add(1)).keys(view) {
        if !each(JOURNAL.raw(index?.suffix().get(size_of::<u64>()..).unwrap_or_default()).required(view)?) {
            break;
        }
    }
    Ok(())
}

/// Returns the entries that were recorded after `revision`, oldest first.
pub fn after(view: &dyn View, revision: u64) -> Result<Vec<JournalRow>, StoreError> {
    let mut rows = Vec::new();
    walk_after(view, revision, |row| {
        rows.push(row);
        true
    })?;
    Ok(rows)
}

/// Returns the last entry of each generation for one subject.
pub fn about(view: &dyn View, subject: &Sha256) -> Result<Vec<JournalEntry>, StoreError> {
    // Versions before `safe-defaults` found no entry for a subject hash that ends in 0xff.
    if subject.as_bytes().ends_with(&[u8::MAX]) && !uses(view, Feature::SafeDefaults)? {
        return Ok(Vec::new());
    }
    JOURNAL.under(subject).values(view).map(|row| Ok(row?.entry)).collect()
}

pub fn row(view: &dyn View, subject: &Sha256, generation: u64) -> Result<Option<JournalRow>, StoreError> {
    JOURNAL.at((subject, generation)).get(view)
}

/// Returns true if the database has lost the command of `entry`, and has no later entry for that subject and generation.
pub fn lacks(view: &dyn View, entry: &JournalEntry) -> Result<bool, StoreError> {
    let is_on_record = |end: &Epoch| end.generation == entry.epoch.generation && entry.epoch <= *end;
    if ends_on_record(view, entry.epoch)?.iter().any(is_on_record) {
        return Ok(false);
    }
    let Some(known) = row(view, &entry.withdrawal.subject(), entry.epoch.generation)? else {
        return Ok(true);
    };
    Ok(known.entry.epoch < entry.epoch || known.entry != *entry && may_be_uncommitted(view, &known)?)
}

/// Returns true if the lost managers may have overwritten the command of `row`. Its epoch then cannot be used for ordering.
fn may_be_uncommitted(view: &dyn View, row: &JournalRow) -> Result<bool, StoreError> {
    let ended_by =
        restores(view)?.into_iter().find(|restore| restore.from.generation == row.entry.epoch.generation);
    let Some(restore) = ended_by else { return Ok(false) };
    Ok(last_committed(view, &restore)?.revision < row.position && row.position <= restore.from.revision)
}

/// Returns the last epoch that the data of `restore` certainly shares with the lost managers.
fn last_committed(view: &dyn View, restore: &Restore) -> Result<Epoch, StoreError> {
    let last: Option<LastCommitted> = LAST_COMMITTED.at(restore.generation).get(view)?;
    Ok(last.map_or(restore.from, |last| last.epoch))
}

/// Sorts first the ids that workers have lost: a block of the previous subject would otherwise revoke its successor.
/// Installed signatures precede the signatures that they renew, or chains would briefly not lead to the external root CA.
pub fn sort_for_recovery(entries: &mut [JournalEntry]) {
    entries.sort_by_key(|entry| match &entry.withdrawal {
        Withdrawal::Id { node, .. } => node.role != Role::Worker,
        Withdrawal::Signature { is_installed, .. } => !is_installed,
        _ => true,
    });
}

/// Returns the last recorded epoch of each generation, for a node that has come as far as `reached`.
pub fn ends_on_record(view: &dyn View, reached: Epoch) -> Result<Vec<Epoch>, StoreError> {
    let current = match restored_copy(view, reached)? {
        Some(copy) => copy.known,
        None => epoch(view)?,
    };
    restores(view)?.iter().map(|restore| last_committed(view, restore)).chain([Ok(current)]).collect()
}

/// Returns the restores and recoveries that led to this state, oldest first.
pub fn restores(view: &dyn View) -> Result<Vec<Restore>, StoreError> {
    RESTORES.span().all(view)
}

/// Returns the restores and recoveries so recent that a certificate from before them can still be valid, oldest first.
pub fn recent_restores(view: &dyn View, now: UnixTime) -> Result<Vec<Restore>, StoreError> {
    let mut restores = restores(view)?;
    if let Some(cluster) = cluster::cluster_state(view)? {
        let longest = cluster.longest_lifetime().max(MANUAL_LIFETIME_MAX);
        let is_waiting =
            |restore: &Restore| restore.is_pending && restore.generation == cluster.epoch.generation;
        restores.retain(|restore| is_waiting(restore) || now <= restore.at.plus(longest));
    }
    Ok(restores)
}

/// Returns the restore or recovery that began `generation`.
pub fn restore_of(view: &dyn View, generation: u64) -> Result<Option<Restore>, StoreError> {
    if generation == 0 { Ok(None) } else { RESTORES.at(generation).get(view) }
}

/// Returns the restore or recovery that began the current generation.
pub fn last_restore(view: &dyn View) -> Result<Option<Restore>, StoreError> {
    restore_of(view, epoch(view)?.generation)
}

/// Returns true after a recovery, until an operator has repeated the changes that the recovery may have lost.
pub fn is_recovered(view: &dyn View) -> Result<bool, StoreError> {
    Ok(open_tasks(view)?.iter().any(|open| open.task == Task::RepeatLost && open.cause == Cause::Recovery))
}

/// Returns true if a journal that spans `complete_from` to `reached` has no gap since the data of `restore`. A journal from
/// a later generation may lack the end of the lost generation.
pub fn covers(
    view: &dyn View,
    restore: &Restore,
    complete_from: Epoch,
    reached: Epoch,
) -> Result<bool, StoreError> {
    // A recovery during a pending restore inherits the time of the backup.
    let first =
        restores(view)?.into_iter().find(|other| other.data_at == restore.data_at && other.is_pending);
    let from = last_committed(view, first.as_ref().unwrap_or(restore))?;
    Ok(complete_from <= from && reached.generation <= from.generation)
}

/// Returns the receipt for a certificate that `worker` got for itself, an application or a workload; otherwise `None`.
pub fn receipt_for(view: &dyn View, worker: &SpiffeId, id: &CertId) -> Result<Option<Receipt>, StoreError> {
    let generation = epoch(view)?.generation;
    let receipt = |issued_at, not_after, origin| Receipt {
        node: worker.clone(),
        cert: *id,
        issued_at,
        not_after,
        origin,
        generation,
    };
    if let Some(cert) = service_cert(view, id)?.filter(|cert| cert.holder.parent() == Some(worker)) {
        let origin = match cert.holder {
            ServiceHolder::Workload { workload, .. } => CertOrigin::Workload(workload),
            _ => CertOrigin::Program(cert.names),
        };
        return Ok(Some(receipt(cert.issued_at, cert.not_after, origin)));
    }
    // An earlier certificate of the id may have another origin.
    let record = node(view, worker)?.filter(|record| record.newest == *id);
    let Some((record, cert)) = record.zip(cert(view, id)?) else { return Ok(None) };
    let origin = match (admission(view, worker)?, record.admitted_by) {
        (Some(admission), _) => {
            // A certificate from before a restore was not issued through a rule that this restore has revived.
            let next = restores(view)?.into_iter().find(|restore| signed_at(&cert) < restore.at);
            let generation = next.map_or(generation, |restore| restore.from.generation);
            return Ok(Some(Receipt {
                generation,
                ..receipt(cert.issued_at, cert.not_after, CertOrigin::Rule(admission))
            }));
        }
        (None, Some(id)) => {
            let terms = terms(view, &id)?.unwrap_or_default();
            CertOrigin::Token {
                admitted_at: record.admitted_at,
                token: token(view, &id)?.map(|token| (token, terms)),
            }
        }
        (None, None) => CertOrigin::Token { admitted_at: record.admitted_at, token: None },
    };
    Ok(Some(receipt(cert.issued_at, cert.not_after, origin)))
}

/// Returns true if the receipt's certificate is valid, and the database has neither the certificate nor the receipt.
pub fn lacks_receipt(view: &dyn View, receipt: &Receipt, now: UnixTime) -> Result<bool, StoreError> {
    Ok(is_unrecorded(view, receipt, now)? && recorded_receipt(view, &receipt.node, &receipt.cert)?.is_none())
}

fn is_unrecorded(view: &dyn View, receipt: &Receipt, now: UnixTime) -> Result<bool, StoreError> {
    let id = &receipt.cert;
    Ok(now <= receipt.not_after
        && cert(view, id)?.is_none()
        && service_cert(view, id)?.is_none()
        && revocation(view, id)?.is_none())
}

pub fn recorded_receipt(
    view: &dyn View,
    worker: &SpiffeId,
    id: &CertId,
) -> Result<Option<Receipt>, StoreError> {
    RECEIPTS.at((Slash(worker), id)).get(view)
}

/// Returns the receipts of one worker or of all workers, for valid certificates that are not otherwise recorded.
pub(crate) fn receipts(
    view: &dyn View,
    worker: Option<&SpiffeId>,
    now: UnixTime,
) -> Result<Vec<Receipt>, StoreError> {
    let mut all = Vec::new();
    for receipt in worker.map_or_else(|| RECEIPTS.span(), |worker| RECEIPTS.under(Slash(worker))).values(view)
    {
        let receipt = receipt?;
        all.extend(is_unrecorded(view, &receipt, now)?.then_some(receipt));
    }
    Ok(all)
}

/// Returns true if a worker has reported the receipt of a certificate that is not otherwise recorded.
pub fn has_receipts(view: &dyn View, worker: &SpiffeId) -> Result<bool, StoreError> {
    Ok(!receipts(view, Some(worker), UnixTime::default())?.is_empty())
}

/// Returns true if a worker joined after the backup, as its receipts show, and was not blocked, revoked or replaced.
pub fn is_known_by_receipt(view: &dyn View, worker: &SpiffeId) -> Result<bool, StoreError> {
    let is_withdrawn = block(view, &BlockTarget::Id(worker.clone()))?.is_some()
        || !about(view, &Withdrawal::Keys { node: worker.clone() }.subject())?.is_empty();
    Ok(node(view, worker)?.is_none() && !is_withdrawn && has_receipts(view, worker)?)
}

/// Returns true if a receipt or the node's record shows what authorized the unrecorded certificate `id`.
pub fn is_origin_known(view: &dyn View, holder: &SpiffeId, id: &CertId) -> Result<bool, StoreError> {
    if recorded_receipt(view, holder, id)?.is_some() || admission(view, holder)?.is_some() {
        return Ok(true);
    }
    let Some(record) = node(view, holder)?.filter(|record| record.state == NodeState::Active) else {
        return Ok(false);
    };
    Ok(revocation(view, &record.newest)?.is_none())
}

/// Returns true if a token or a rule enrolled the owner of `id` after the backup, and the receipt is from another restore or
/// recovery that is also lost. A removed operator may have created that token, and that rule may have been withdrawn.
pub fn is_from_lost_restore(view: &dyn View, holder: &SpiffeId, id: &CertId) -> Result<bool, StoreError> {
    let Some(Receipt { origin, generation, .. }) = recorded_receipt(view, holder, id)? else {
        return Ok(false);
    };
    let is_new = match origin {
        CertOrigin::Token { admitted_at, .. } => {
            node(view, holder)?.is_none_or(|record| record.admitted_at != admitted_at)
        }
        CertOrigin::Rule(admission) => admission.rule.is_some(),
        CertOrigin::Program(_) | CertOrigin::Workload(_) => false,
    };
    let restores = restores(view)?;
    let is_on_record = restores
        .iter()
        .any(|restore| restore.from.generation == generation || restore.generation == generation);
    Ok(is_new && !is_on_record)
}

/// Returns true if a worker has reported everything that it has kept to the managers of `generation`.
pub fn has_returned(view: &dyn View, worker: &SpiffeId, generation: u64) -> Result<bool, StoreError> {
    RETURNED.at((generation, worker)).exists(view)
}

/// Returns true for a worker from before `restore` that has not reported since, and whose certificate is not revoked.
fn is_awaited(view: &dyn View, restore: &Restore, node: &NodeRecord) -> Result<bool, StoreError> {
    Ok((node.identity.role, node.state) == (Role::Worker, NodeState::Active)
        && node.admitted_at <= restore.data_at
        && !has_returned(view, &node.identity, restore.generation)?
        && revocation(view, &node.newest)?.is_none())
}

/// Returns the workers from before `restore` that have not reported since, and whose certificates are not revoked.
pub fn not_returned(view: &dyn View, restore: &Restore) -> Result<Vec<SpiffeId>, StoreError> {
    let mut all = Vec::new();
    for worker in active_of_role(view, Role::Worker)? {
        all.extend(is_awaited(view, restore, &worker)?.then_some(worker.identity));
    }
    Ok(all)
}

/// Returns the trusted roots that a lost command had removed, each with true if its key was compromised.
pub fn returned_roots(view: &dyn View) -> Result<Vec<(Sha256, bool)>, StoreError> {
    let mut returned = Vec::new();
    for root in roots::all_roots(view)?.into_iter().filter(|root| root.active).map(|root| root.key_hash) {
        let ends = about(view, &Withdrawal::RootEnded { root, is_stolen: false }.subject())?;
        let is_stolen =
            ends.iter().any(|entry| entry.withdrawal == Withdrawal::RootEnded { root, is_stolen: true });
        returned.extend((!ends.is_empty()).then_some((root, is_stolen)));
    }
    Ok(returned)
}

/// Returns the credentials that give certificates once a restore is approved.
pub fn waiting(view: &dyn View, now: UnixTime) -> Result<Waiting, StoreError> {
    let rules = admission_rules(view)?.into_iter().filter(|record| record.suspended_at.is_none());
    let mut waiting =
        Waiting { admission_rules: rules.map(|record| record.rule.name).collect(), ..Waiting::default() };
    waiting
        .workload_rules
        .extend(workload_rules(view, None)?.into_iter().filter(|rule| rule.suspended_at.is_none()));
    for account in accounts(view)? {
        let is_open = permits(view, Credential::Account(account.id), now)? == Permit::Open;
        waiting.accounts.extend(is_open.then_some(account.id));
    }
    Ok(waiting)
}

/// Returns the time at which a certificate was signed. The certificate may have been recorded much later.
pub fn signed_at(record: &CertRecord) -> UnixTime {
    Certificate::from_der(&record.der).map_or(record.issued_at, |leaf| leaf.not_before.plus(BACKDATE))
}
