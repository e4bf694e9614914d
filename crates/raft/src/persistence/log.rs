//! The Raft log on top of the storage, as openraft's `RaftLogStorage`.
//!
//! An entry is on disk before openraft is notified.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
use tokio::sync::watch;

use crate::binary_format::DecodeError;
use crate::codec;
use crate::failure::{Failure, Failures};
use crate::limits::{REPLICATE_BYTES, REPLICATE_ENTRIES};
use crate::state_machine::Machine;
use crate::storage::log::LogMeta;
use crate::storage::{Storage, StorageError, blocking};
use crate::types::{Entry, LogId, Types, Vote};

/// The log of this replica.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    storage: Arc<Storage>,
    failures: Failures,
    /// One more than the index of the last applied entry.
    applied_next: watch::Receiver<u64>,
    /// The last committed entry. Written with the next append, to share its fsync, or by `leader_tasks`
    /// if none follows.
    committed: Option<LogId>,
}

impl LogStore {
    pub(crate) fn new(
        storage: Arc<Storage>,
        failures: Failures,
        applied_next: watch::Receiver<u64>,
    ) -> LogStore {
        LogStore { storage, failures, applied_next, committed: None }
    }

    /// Waits until the state has applied the entry at `index`, so that it can be purged.
    ///
    /// openraft purges as soon as it has begun to install a snapshot.
    async fn wait_applied(&self, index: u64) -> Result<(), LogError> {
        let mut applied_next = self.applied_next.clone();
        tokio::select! {
            biased;
            reached = applied_next.wait_for(|next| *next > index) => match reached {
                Ok(_) => Ok(()),
                Err(_) => Err(LogError::StateGone { index }),
            },
            failure = self.failures.wait() => Err(LogError::Failed(failure)),
        }
    }

    fn entries(&self, range: impl RangeBounds<u64>) -> Result<Vec<Entry>, LogError> {
        let few = match (range.start_bound(), range.end_bound()) {
            (Bound::Included(start), Bound::Excluded(end)) => end.saturating_sub(*start) <= READ_IN_PLACE,
            _ => false,
        };
        let read = || decode_all(self.storage.entries(range)?);
        if few { read() } else { blocking(read) }
    }

    fn log_id(&self, key: LogMeta) -> Result<Option<LogId>, LogError> {
        let bytes = blocking(|| self.storage.log_meta(key))?;
        let id = bytes.map(|bytes| codec::decode_log_id(&bytes)).transpose();
        id.map_err(|source| LogError::LogMeta { key, source })
    }

    fn last_log_id(&self) -> Result<Option<LogId>, LogError> {
        let last = blocking(|| self.storage.last_entry())?;
        last.map(|(index, bytes)| {
            codec::decode_entry_log_id(&bytes).map_err(|source| LogError::Entry { index, source })
        })
        .transpose()
    }
}

impl<M: Machine> RaftLogReader<Types<M>> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.failures.fatal(self.entries(range))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let bytes = self.failures.fatal(blocking(|| self.storage.log_meta(LogMeta::Vote)))?;
        let vote = bytes.map(|bytes| codec::decode_vote(&bytes)).transpose();
        self.failures.fatal(vote.map_err(|source| LogError::LogMeta { key: LogMeta::Vote, source }))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let end = end.min(start.saturating_add(REPLICATE_ENTRIES));
        let read = || self.storage.entries_within(start..end, REPLICATE_BYTES);
        let rows = if end.saturating_sub(start) <= READ_IN_PLACE { read() } else { blocking(read) };
        // Entries after a gap must never be sent as if they followed `start`.
        let rows = rows.map(|rows| match rows.first() {
            Some((first, _)) if *first != start => Vec::new(),
            _ => rows,
        });
        self.failures.fatal(rows.map_err(LogError::from).and_then(decode_all))
    }
}

impl<M: Machine> RaftLogStorage<Types<M>> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types<M>>> {
        let last_purged_log_id = self.failures.fatal(self.log_id(LogMeta::Purged))?;
        let last_log_id = self.failures.fatal(self.last_log_id())?.or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = codec::encode_vote(vote);
        let written = blocking(|| self.storage.set_log_meta(LogMeta::Vote, &bytes));
        self.failures.fatal(written)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.failures.fatal(self.log_id(LogMeta::Committed))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types<M>>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let rows: Vec<(u64, Vec<u8>)> =
            entries.into_iter().map(|entry| (entry.log_id.index, codec::encode_entry(&entry))).collect();
        let committed = self.committed.take().as_ref().map(codec::encode_log_id);
        let written = blocking(|| self.storage.append(rows, committed.as_deref()));
        self.failures.fatal(written)?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let index = last.next_index();
        let applied_next = *self.applied_next.borrow();
        if index < applied_next {
            return self.failures.fatal(Err(LogError::Applied { index, applied_next }));
        }
        let written = blocking(|| self.storage.truncate(index));
        self.failures.fatal(written)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let applied = self.wait_applied(log_id.index).await;
        self.failures.fatal(applied)?;
        let bytes = codec::encode_log_id(&log_id);
        let written = blocking(|| self.storage.purge(log_id.index, &bytes));
        self.failures.fatal(written)
    }
}

/// Up to this many entries are read without a blocking thread: newly committed entries come from the store's cache,
/// which is fast enough.
const READ_IN_PLACE: u64 = 4;

fn decode_all(rows: Vec<(u64, Vec<u8>)>) -> Result<Vec<Entry>, LogError> {
    let entries = rows.into_iter().map(|(index, bytes)| {
        codec::decode_entry(&bytes).map_err(|source| LogError::Entry { index, source })
    });
    entries.collect()
}

/// Returns the log id of the last entry.
pub(crate) fn last(storage: &Storage) -> Result<Option<LogId>, LogError> {
    let purged = storage.log_meta(LogMeta::Purged)?.map(|bytes| codec::decode_log_id(&bytes)).transpose();
    let purged = purged.map_err(|source| LogError::LogMeta { key: LogMeta::Purged, source })?;
    let Some((index, bytes)) = storage.last_entry()? else { return Ok(purged) };
    let last = codec::decode_entry_log_id(&bytes).map_err(|source| LogError::Entry { index, source })?;
    Ok(Some(last))
}

/// Returns an error if the log ends before the last entry that the state has applied.
///
/// openraft would accept such a log as complete, and this member would vote for a candidate that lacks
/// acknowledged entries. Only after installing a snapshot may the log be shorter: a crash can come before the
/// log is purged.
pub(crate) fn refuse_truncated(storage: &Storage) -> Result<(), StorageError> {
    let view = storage.view()?;
    let applied_next = view.applied_next()?;
    let installed_next = view.installed_next()?;
    let purged = storage.log_meta(LogMeta::Purged)?.map(|bytes| codec::decode_log_id(&bytes)).transpose();
    let purged = purged.map_err(|error| storage.log_damaged(error.to_string()))?;
    let last = storage.last_entry()?.map(|(index, _)| index).max(purged.map(|id| id.index));
    let next = last.map_or(0, |last| last + 1);
    if next >= applied_next || applied_next == installed_next {
        return Ok(());
    }
    let what = format!(
        "the log ends before entry {next}, but the state has applied every entry before {applied_next}"
    );
    Err(storage.log_damaged(what))
}

/// The log could not be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cannot decode log entry {index}")]
    Entry { index: u64, source: DecodeError },
    #[error(
        "cannot truncate the log at entry {index}: {applied_next} entries are applied. The entries that this \
         manager acknowledged differ from those of the other managers"
    )]
    Applied { index: u64, applied_next: u64 },
    #[error("cannot purge the log up to entry {index}: the state cannot apply it any more")]
    StateGone { index: u64 },
    #[error(transparent)]
    Failed(Failure),
    #[error("cannot decode the log's {key:?} record")]
    LogMeta { key: LogMeta, source: DecodeError },
}
