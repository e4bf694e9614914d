//! Gives nodes the journal of withdrawals and their receipts, and takes back what a restore has lost.
//!
//! A seal shows that a manager has made an entry, and an entry can only take rights away. So it needs no approval.

use std::collections::BTreeSet;

use certus_ca::store::{StoreError, View};
use certus_ca::{JournalEntry, LifeCycleCommand, Refusal, Report, Witness, journal};
use certus_pki::{CertId, Diagnostic, Epoch, Explain, KeptTrust, Role, SpiffeId, UnixTime, error_code};
use certus_server_core::issuing::journal_seal::{JournalSeal, Recipient, SealedJournal};
use certus_server_core::keys::sealing::new_salt;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::{KEPT_AT_ONCE, epoch, epoch_to_wire, kept_from_wire, v1};
use tracing::warn;

use crate::context::ManagerContext;

fn seal(context: &ManagerContext) -> Result<&JournalSeal, Diagnostic> {
    if let Some(seal) = context.journal_seal.get() {
        return Ok(seal);
    }
    let seal = JournalSeal::of(&context.dir, &context.identity.cluster)?;
    Ok(context.journal_seal.get_or_init(|| seal))
}

fn read<T>(
    context: &ManagerContext,
    read: impl FnOnce(&dyn View) -> Result<T, StoreError>,
) -> Result<T, Diagnostic> {
    context.state.read(|view| read(view)).map_err(Diagnostic::from)
}

/// Returns true if a node has followed managers to an epoch that the record lacks.
async fn is_wanted(context: &ManagerContext, kept: &v1::Journal) -> Result<bool, Diagnostic> {
    let reached = epoch(kept.reached.as_ref());
    let is_lost = || {
        read(context, |view| {
            let is_elsewhere = reached.generation != certus_ca::epoch(view)?.generation;
            Ok(journal::complete_from(view)?.is_some()
                && (is_elsewhere || certus_ca::restored_copy(view, reached)?.is_some()))
        })
    };
    if !is_lost()? || kept.cluster != seal(context)?.id {
        return Ok(false);
    }
    // This manager may only lag.
    if context.state.catch_up().await { is_lost() } else { Err(StateError::Behind.explain()) }
}

/// Answers the call `Node/ReturnJournal`.
pub(super) async fn take_back(
    context: &ManagerContext,
    node: SpiffeId,
    request: v1::ReturnJournalRequest,
) -> Result<v1::ReturnJournalReply, Diagnostic> {
    if let Some(revoked) = &request.kept
        && read(context, |view| journal::is_known_by_receipt(view, &node))?
    {
        record_kept(context, &node, &note_kept(context, &node, revoked)).await?;
    }
    let kept = request.journal.unwrap_or_default();
    if !is_wanted(context, &kept).await? {
        return Ok(v1::ReturnJournalReply::default());
    }
    let (seal, by, now) = (seal(context)?, context.identity.clone(), context.state.now());
    recover(context, &node, kept.entries.iter().filter_map(|sealed| seal.open_entry(sealed)).collect())
        .await?;
    let (receipts, witness, ends, generation) = read(context, |view| {
        let mut receipts = Vec::new();
        for receipt in kept.receipts.iter().filter_map(|sealed| seal.open_receipt(sealed)) {
            if receipt.node == node && journal::lacks_receipt(view, &receipt, now)? {
                receipts.push(receipt);
            }
        }
        let generation = certus_ca::epoch(view)?.generation;
        let is_new = request.is_last && !journal::has_returned(view, &node, generation)?;
        let mut witness = None;
        if let Some(restore) = journal::last_restore(view)?.filter(|_| is_new) {
            let (complete_from, reached) = (epoch(kept.complete_from.as_ref()), epoch(kept.reached.as_ref()));
            witness = Some(Witness {
                node: node.clone(),
                heard_at: UnixTime::from_secs(kept.heard_at).min(restore.at),
                is_complete: journal::covers(view, &restore, complete_from, reached)?,
            });
        }
        Ok((receipts, witness, journal::ends_on_record(view, epoch(kept.reached.as_ref()))?, generation))
    })?;
    if witness.is_some() || !receipts.is_empty() {
        let command = LifeCycleCommand::RecordWitness { witness, receipts, by };
        context.state.propose(&command.into()).await?;
    }
    Ok(v1::ReturnJournalReply {
        is_wanted: true,
        ends: ends.into_iter().map(epoch_to_wire).collect(),
        reached: request.is_last.then(|| epoch_to_wire(Epoch { generation, revision: 0 })),
    })
}

/// Answers the call `Bootstrap/ReturnJournal`. Without it, an admin whose removal was lost could silence the worker that knows.
///
/// The caller is no witness, and only its sealed revocations count.
pub(in crate::api) async fn take_back_from_refused(
    context: &ManagerContext,
    request: v1::ReturnJournalRequest,
) -> Result<v1::ReturnJournalReply, Diagnostic> {
    let kept = request.journal.unwrap_or_default();
    let reached = epoch(kept.reached.as_ref());
    let restored = read(context, |view| {
        let restore = journal::last_restore(view)?.filter(|restore| !restore.is_drill);
        let restore = restore.filter(|restore| reached.generation < restore.generation);
        Ok(restore.zip(certus_ca::cluster_state(view)?))
    })?;
    let (Some((restore, cluster)), Ok(node)) = (restored, request.node.parse::<SpiffeId>()) else {
        return Ok(v1::ReturnJournalReply::default());
    };
    if !is_wanted(context, &kept).await? {
        return Ok(v1::ReturnJournalReply::default());
    }
    let (seal, accepted) = (seal(context)?, restore.salts_for_tags(cluster.salts(), context.state.now()));
    let tagged = kept.entries.iter().filter(|sealed| {
        accepted.iter().any(|salts| seal.was_sent(sealed, Recipient { node: &node, salts }))
    });
    let entries = tagged.filter_map(|sealed| seal.open_entry(sealed));
    recover(context, &node, entries.filter(|entry| entry.epoch.generation < restore.generation).collect())
        .await?;
    let ends = read(context, |view| journal::ends_on_record(view, reached))?;
    Ok(v1::ReturnJournalReply {
        is_wanted: true,
        ends: ends.into_iter().map(epoch_to_wire).collect(),
        reached: None,
    })
}

/// Records those of `entries` that the record lacks.
async fn recover(
    context: &ManagerContext,
    node: &SpiffeId,
    mut entries: Vec<JournalEntry>,
) -> Result<(), Diagnostic> {
    journal::sort_for_recovery(&mut entries);
    for entry in entries {
        // All nodes return the same entries at once.
        let _one_at_a_time = context.recovering.lock().await;
        if read(context, |view| journal::lacks(view, &entry))? {
            let withdrawal = certus_pki::escape::line(&entry.withdrawal.to_string()).to_string();
            warn!(%node, at = %entry.at, withdrawal, "a node has reported a revocation or other change that the database had lost");
            let command = LifeCycleCommand::RecoverWithdrawal {
                salt: new_salt()?,
                entry: Box::new(entry),
                reporter: node.clone(),
                by: context.identity.clone(),
            };
            match context.state.propose(&command.into()).await {
                Ok(_) | Err(StateError::Refused(Refusal::AlreadyExists { .. })) => {}
                Err(error) => return Err(error.explain()),
            }
        }
    }
    Ok(())
}

/// Notes and returns the revocations and issuers that a node has kept across a restore. A malformed report counts as empty.
pub(super) fn note_kept(context: &ManagerContext, node: &SpiffeId, kept: &v1::KeptTrust) -> KeptTrust {
    let kept = kept_from_wire(kept).unwrap_or_default().live(context.state.now(), KEPT_AT_ONCE);
    context.unknown_certificates.kept.report(node, &kept);
    kept
}

/// Records a report. Returns it after a failure, and otherwise an empty one.
pub(super) async fn left_to_record(context: &ManagerContext, node: &SpiffeId, kept: KeptTrust) -> KeptTrust {
    // Boxed, because the future of a proposal is large and would be part of every watcher's task.
    if kept.is_empty() || Box::pin(record_kept(context, node, &kept)).await.is_ok() {
        KeptTrust::default()
    } else {
        kept
    }
}

/// Puts the withdrawals of a worker's report into the journal, if it lacks them and has room.
async fn record_kept(context: &ManagerContext, node: &SpiffeId, kept: &KeptTrust) -> Result<(), Diagnostic> {
    let new = || {
        read(context, |view| {
            let now = context.state.now();
            journal::new_report(view, node, certus_ca::unconfirmed(view, now, kept)?, now)
        })
    };
    if kept.is_empty() || node.role != Role::Worker || new()?.is_none() {
        return Ok(());
    }
    // All workers report the same at once.
    let _one_at_a_time = context.recovering.lock().await;
    let Some((_, Report { node, revocations, distrusted, .. })) = new()? else { return Ok(()) };
    let command =
        LifeCycleCommand::RecordReport { node, revocations, distrusted, by: context.identity.clone() };
    match context.state.propose(&command.into()).await {
        Ok(_) | Err(StateError::Refused(Refusal::AlreadyExists { .. })) => Ok(()),
        Err(error) => Err(error.explain()),
    }
}

/// What one watch stream has sent of the journal.
pub(super) struct Sent {
    /// The node has the entries until this revision; `None` if it has none.
    revision: Option<u64>,
    receipts: BTreeSet<CertId>,
    /// The node has every withdrawal from before this time. It stands still at a manager without a majority.
    pub(super) complete_at: Option<i64>,
}

impl Sent {
    /// Begins after what the node has. Refuses a node that must return its journal first: it would get a bundle that
    /// lacks those withdrawals.
    pub(super) async fn begin(
        context: &ManagerContext,
        kept: Option<&v1::Journal>,
    ) -> Result<Sent, Diagnostic> {
        let mut revision = None;
        if let Some(kept) = kept {
            let is_own = kept.cluster == seal(context)?.id;
            let reached = epoch(kept.reached.as_ref());
            let is_elsewhere = reached.generation != context.publisher.current().epoch().generation;
            match is_wanted(context, kept).await {
                Ok(true) => {
                    let message = "the managers were restored, and need this node's revocation journal first";
                    return Err(Diagnostic::new(error_code::UNRECORDED_REVOCATIONS, message));
                }
                Err(why) if is_elsewhere => return Err(why),
                // Without a majority, the node still gets what this manager has.
                Ok(false) | Err(_) => {
                    revision =
                        Some(reached.revision).filter(|revision| is_own && !is_elsewhere && *revision > 0)
                }
            }
        }
        Ok(Sent { revision, receipts: BTreeSet::new(), complete_at: None })
    }

    /// Returns the update with the entries that the node lacks, and the receipts for those of `certs` that it lacks.
    pub(super) fn next(
        &mut self,
        context: &ManagerContext,
        node: &SpiffeId,
        certs: &[CertId],
    ) -> Result<Option<v1::Journal>, Diagnostic> {
        let seal = seal(context)?;
        // Before the view is opened, so that the view has all that was confirmed.
        let confirmed_at =
            context.contact.confirmed_at(&context.state).map(UnixTime::secs).max(self.complete_at);
        let now = context.state.now().secs();
        let view = context.state.replica.view().map_err(|error| StateError::Storage(error).explain())?;
        let sealed = seal.entries_after(&view, self.revision.unwrap_or(0))?;
        let Some(SealedJournal { complete_from, cluster, entries }) = &*sealed else { return Ok(None) };
        let mut receipts = Vec::new();
        for cert in certs.iter().filter(|cert| !self.receipts.contains(cert)) {
            let receipt = journal::receipt_for(&view, node, cert);
            receipts.extend(receipt.map_err(|error| StateError::Store(error).explain())?);
        }
        if self.revision.is_some() && entries.is_empty() && receipts.is_empty() {
            self.complete_at = confirmed_at.map(|at| at.min(now));
            return Ok(None);
        }
        let changed_at = view.at().map_err(|error| StateError::Storage(error).explain())?;
        let (mut reached, to) = (cluster.epoch, Recipient { node, salts: cluster.salts() });
        reached.revision = reached.revision.max(self.revision.unwrap_or(0));
        let update = v1::Journal {
            cluster: seal.id.clone(),
            reached: Some(epoch_to_wire(reached)),
            complete_from: Some(epoch_to_wire(*complete_from)),
            heard_at: confirmed_at.unwrap_or(0).max(changed_at).min(now),
            entries: entries.iter().map(|entry| seal.tag_entry(entry, to)).collect::<Result<_, _>>()?,
            receipts: receipts.iter().map(|receipt| seal.receipt(receipt)).collect::<Result<_, _>>()?,
        };
        self.revision = Some(reached.revision);
        self.complete_at = Some(update.heard_at);
        if !receipts.is_empty() {
            let current: BTreeSet<&CertId> = certs.iter().collect();
            self.receipts.retain(|cert| current.contains(cert));
            self.receipts.extend(receipts.iter().map(|receipt| receipt.cert));
        }
        Ok(Some(update))
    }
}
