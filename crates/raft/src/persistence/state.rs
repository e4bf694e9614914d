//! The replicated state on top of the storage, as openraft's `RaftStateMachine`.
//!
//! The effects of an entry and its index as the last applied one are written in one transaction. Between
//! barriers the disk may lag; after a crash openraft replays the missing entries.

use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use certus_ca::store::StoreError;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;

use super::log_retention::LogRetention;
use crate::binary_format::DecodeError;
use crate::codec;
use crate::failure::Failures;
use crate::limits::BARRIER_BYTES;
use crate::probation::Probation;
use crate::snapshot::{Incoming, Outgoing, SnapshotData, SnapshotError};
use crate::state_machine::{Machine, time_of};
use crate::storage::{Applying, Durability, MetaRow, Storage, StorageError, blocking};
use crate::types::{Batch, Entry, LogId, Replies, Snapshot, SnapshotMeta, StoredMembership, Types};

pub(crate) type Raft<M> = openraft::Raft<Types<M>, StateMachine<M>>;

/// The progress of the state, for waiting tasks.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    /// The machine's revision.
    pub(crate) revision: watch::Sender<u64>,
    /// One more than the index of the last applied entry.
    pub(crate) applied_next: watch::Sender<u64>,
}

impl Progress {
    pub(crate) fn new(revision: u64, applied_next: u64) -> Progress {
        Progress { revision: watch::Sender::new(revision), applied_next: watch::Sender::new(applied_next) }
    }

    fn update(&self, revision: u64, applied_next: u64) {
        for (sender, new) in [(&self.revision, revision), (&self.applied_next, applied_next)] {
            sender.send_if_modified(|known| std::mem::replace(known, new) != new);
        }
    }
}

/// The state of this replica; applies entries in order.
#[derive(Debug)]
pub(crate) struct StateMachine<M> {
    storage: Arc<Storage>,
    progress: Progress,
    failures: Failures,
    /// Entries between barriers.
    barrier: u64,
    /// Bytes of commands applied since the last barrier.
    bytes: u64,
    /// Blocks purges of the log.
    retention: LogRetention,
    /// Blocks elections during the installation of a snapshot.
    probation: Probation,
    machine: PhantomData<M>,
}

impl<M: Machine> StateMachine<M> {
    pub(crate) fn new(
        storage: Arc<Storage>,
        progress: Progress,
        failures: Failures,
        barrier: u64,
        retention: LogRetention,
        probation: Probation,
    ) -> StateMachine<M> {
        StateMachine {
            storage,
            progress,
            failures,
            barrier,
            bytes: 0,
            retention,
            probation,
            machine: PhantomData,
        }
    }

    fn apply_all(
        &mut self,
        entries: &[Entry],
        durability: Durability,
    ) -> Result<Vec<Replies<M>>, MachineError> {
        let (replies, revision, applied_next) = self.storage.apply(|state| {
            let replies = apply_entries(state, entries)?;
            Ok::<_, MachineError>((replies, M::revision(state)?, state.view.applied_next()?))
        })?;
        if matches!(durability, Durability::Immediate) {
            self.storage.barrier()?;
        }
        self.progress.update(revision, applied_next);
        Ok(replies)
    }

    /// Decides whether the state has to be durable after `entries` are applied.
    fn durability_after(&mut self, entries: &[Entry]) -> Durability {
        self.bytes += entries.iter().map(command_bytes).sum::<u64>();
        let applied_next = entries.last().map_or(0, |last| last.log_id.index + 1);
        let waiting = applied_next.saturating_sub(self.storage.durable_next());
        if waiting < self.barrier && self.bytes < BARRIER_BYTES {
            return Durability::None;
        }
        self.bytes = 0;
        Durability::Immediate
    }

    fn install(&mut self, meta: &SnapshotMeta, incoming: Incoming) -> Result<(), MachineError> {
        let (revision, applied_next) = self.storage.write_state(|pending| {
            incoming.install(pending)?;
            if let Some(last) = &meta.last_log_id {
                applied_rows(last).iter().try_for_each(|(row, bytes)| pending.put_meta(*row, bytes))?;
                // Until the purge, the log may end before the snapshot's last entry: see `log::refuse_truncated`.
                pending.put_meta(MetaRow::InstalledNext, &(last.index + 1).to_be_bytes())?;
            }
            let membership = codec::encode_stored_membership(&meta.last_membership);
            pending.put_meta(MetaRow::Membership, &membership)?;
            let revision = M::revision(pending)?;
            Ok::<_, MachineError>(((revision, pending.applied_next()?), Durability::Immediate))
        })?;
        self.progress.update(revision, applied_next);
        Ok(())
    }
}

impl<M: Machine> RaftStateMachine<Types<M>> for StateMachine<M> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = LiveSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.failures.fatal(blocking(|| applied(&self.storage)))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<M>>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        let durability = self.durability_after(&entries);
        let commands: usize = entries.iter().map(commands_of).map(<[_]>::len).sum();
        let replies = match durability {
            Durability::None if commands <= APPLIED_IN_PLACE => self.apply_all(&entries, durability),
            _ => blocking(|| self.apply_all(&entries, durability)),
        };
        for (responder, replies) in responders.into_iter().zip(self.failures.fatal(replies)?) {
            if let Some(responder) = responder {
                responder.send(replies);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> LiveSnapshotBuilder {
        LiveSnapshotBuilder {
            storage: self.storage.clone(),
            failures: self.failures.clone(),
            retention: self.retention.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let _installing = self.probation.installing();
        let installed = match snapshot {
            SnapshotData::Received(incoming) => blocking(|| self.install(meta, incoming)),
            SnapshotData::Live(_) => Err(MachineError::OwnSnapshot),
        };
        self.failures.fatal(installed)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.failures
            .fatal(blocking(|| live_snapshot(&self.storage)))
            .map(|snapshot| snapshot.filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

/// The builder of a "snapshot": a barrier and a consistent view of the state, without a dump.
#[derive(Debug)]
pub(crate) struct LiveSnapshotBuilder {
    storage: Arc<Storage>,
    failures: Failures,
    retention: LogRetention,
}

impl<M: Machine> RaftSnapshotBuilder<Types<M>> for LiveSnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        // openraft purges the log after building a snapshot.
        self.retention.released(&self.failures).await;
        let built = blocking(|| {
            self.storage.barrier()?;
            let snapshot = live_snapshot(&self.storage)?;
            snapshot.ok_or(MachineError::NothingApplied)
        });
        self.failures.fatal(built)
    }
}

pub(super) fn apply_entries<M: Machine>(
    state: &mut Applying,
    entries: &[Entry],
) -> Result<Vec<Replies<M>>, MachineError> {
    let mut at = state.view.at()?;
    let mut replies = Vec::with_capacity(entries.len());
    for entry in entries {
        replies.push(apply_entry::<M>(state, &mut at, entry)?);
    }
    state.put_meta(MetaRow::At, &at.to_be_bytes());
    for (row, bytes) in entries.last().into_iter().flat_map(|last| applied_rows(&last.log_id)) {
        state.put_meta(row, &bytes);
    }
    Ok(replies)
}

fn apply_entry<M: Machine>(
    state: &mut Applying,
    at: &mut i64,
    entry: &Entry,
) -> Result<Replies<M>, MachineError> {
    match &entry.payload {
        EntryPayload::Blank => Ok(Replies(Vec::new())),
        EntryPayload::Membership(membership) => {
            let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
            let bytes = codec::encode_stored_membership(&stored);
            state.put_meta(MetaRow::Membership, &bytes);
            Ok(Replies(Vec::new()))
        }
        EntryPayload::Normal(Batch { at: proposed, commands }) => commands
            .iter()
            .map(|command| {
                *at = time_of::<M>(command, *proposed, *at);
                M::apply(state, *at, command)
            })
            .collect::<Result<_, _>>()
            .map(Replies)
            .map_err(|source| MachineError::Apply { index: entry.log_id.index, source }),
    }
}

fn applied_rows(id: &LogId) -> [(MetaRow, Vec<u8>); 2] {
    [
        (MetaRow::Applied, codec::encode_log_id(id)),
        (MetaRow::AppliedNext, (id.index + 1).to_be_bytes().to_vec()),
    ]
}

fn applied(storage: &Storage) -> Result<(Option<LogId>, StoredMembership), MachineError> {
    let view = storage.view()?;
    let id = match view.meta(MetaRow::Applied)? {
        None => None,
        Some(bytes) => Some(codec::decode_log_id(&bytes)?),
    };
    let membership = match view.meta(MetaRow::Membership)? {
        None => StoredMembership::default(),
        Some(bytes) => codec::decode_stored_membership(&bytes)?,
    };
    Ok((id, membership))
}

fn live_snapshot(storage: &Storage) -> Result<Option<Snapshot>, MachineError> {
    // Take the view first, so that it excludes everything applied later.
    let view = storage.view()?;
    let Some(bytes) = view.meta(MetaRow::Applied)? else {
        return Ok(None);
    };
    let last_log_id = codec::decode_log_id(&bytes)?;
    let last_membership = match view.meta(MetaRow::Membership)? {
        None => StoredMembership::default(),
        Some(bytes) => codec::decode_stored_membership(&bytes)?,
    };
    Ok(Some(Snapshot {
        meta: SnapshotMeta { last_log_id: Some(last_log_id), last_membership },
        snapshot: SnapshotData::Live(Outgoing::new(Arc::new(view))),
    }))
}

fn commands_of(entry: &Entry) -> &[Vec<u8>] {
    match &entry.payload {
        EntryPayload::Normal(batch) => &batch.commands,
        EntryPayload::Blank | EntryPayload::Membership(_) => &[],
    }
}

fn command_bytes(entry: &Entry) -> u64 {
    commands_of(entry).iter().map(|command| command.len() as u64).sum()
}

/// Up to this many commands are applied on the current thread if no fsync follows. A command takes about 50
/// microseconds, and moving the thread's other tasks to another thread costs more than a few commands.
const APPLIED_IN_PLACE: usize = 32;

/// The state could not be read or written: the replica stops.
#[derive(Debug, thiserror::Error)]
pub(super) enum MachineError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cannot apply log entry {index}")]
    Apply { index: u64, source: StoreError },
    #[error("cannot read the state's revision")]
    Revision(#[from] StoreError),
    #[error("cannot decode the replica's metadata")]
    MetaRow(#[from] DecodeError),
    #[error("cannot install a received snapshot")]
    Snapshot(#[from] SnapshotError),
    #[error("cannot install a snapshot of our own, expected a received one")]
    OwnSnapshot,
    #[error("cannot build a snapshot before an entry is applied")]
    NothingApplied,
}
