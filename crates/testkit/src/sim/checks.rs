//! The checks of the state after every step.

use std::ops::Bound;

use certus_ca::store::{MemStore, StoreError, Table, View};
use certus_raft::Machine;

use super::journal::{self, Journaled, Receipt};
use super::subject::{Broken, Invariant, Subject, Workload};

/// The expected state, according to everything seen so far.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// A replay of all seen commands.
    model: MemStore,
    /// The journal as seen: its rows must neither change nor disappear.
    seen: Vec<Vec<u8>>,
    /// Acknowledgements that clients received, in any order.
    acknowledged: Vec<Receipt>,
    last_at: Option<i64>,
    last_revision: u64,
}

impl Checker {
    pub(super) fn acknowledged(&mut self, receipt: Receipt) {
        self.acknowledged.push(receipt);
    }

    /// The state after the last step.
    pub(super) fn known(&self) -> &MemStore {
        &self.model
    }

    pub(super) fn places(&self) -> u64 {
        self.seen.len() as u64
    }

    pub(super) fn digest(&self) -> u64 {
        // FNV-1a, good enough to compare two runs.
        let bytes = self.seen.iter().flatten();
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }

    /// Replays the new commands of a state, and checks it.
    pub(super) fn step<W: Workload>(&mut self, view: &dyn View, clients: &W) -> Result<(), Broken> {
        let before = self.model.clone();
        for (_, row) in journal::rows_from(view, self.places()).map_err(unreadable)? {
            self.replay::<W::Machine>(row)?;
        }
        self.check_acknowledged()?;
        let revision = W::Machine::revision(view).map_err(unreadable)?;
        if revision < self.last_revision {
            let what = format!("revision {revision} after {}", self.last_revision);
            return Err((Invariant::I5, what));
        }
        self.last_revision = revision;
        clients.check(&before, view)
    }

    /// Compares everything from the beginning, after a recovery and at the end of a process.
    pub(super) fn check_all<W: Workload>(&mut self, view: &dyn View, clients: &W) -> Result<(), Broken> {
        let rows = journal::rows_from(view, 0).map_err(unreadable)?;
        for (place, seen) in self.seen.iter().enumerate() {
            let found = rows.get(place).map(|(_, row)| row);
            if found != Some(seen) {
                let what = format!("row {place} has changed to {found:?}");
                return Err((Invariant::I4, what));
            }
        }
        self.step(view, clients)?;
        compare_states(view, &self.model)
    }

    /// Replays the next row of the journal.
    pub(super) fn replay<M: Subject>(&mut self, row: Vec<u8>) -> Result<Receipt, Broken> {
        let (at, command) = journal::decode_row(&row).map_err(unreadable)?;
        if Some(at) < self.last_at && !<Journaled<M> as Machine>::sets_time(command) {
            let what = format!("time {at} after {:?}", self.last_at);
            return Err((Invariant::I5, what));
        }
        self.last_at = Some(at);
        let receipt = Journaled::<M>::apply(&mut self.model, at, command).map_err(unreadable)?;
        if journal::row_value(&receipt, command) != row {
            let what = format!("replayed, it gives {receipt:?}");
            return Err((Invariant::I2, what));
        }
        self.seen.push(row);
        Ok(receipt)
    }

    /// The journal as seen.
    pub(super) fn rows(&self) -> &[Vec<u8>] {
        &self.seen
    }

    /// Checks that every acknowledged command is in its row. Once is enough, because `seen` never changes.
    fn check_acknowledged(&mut self) -> Result<(), Broken> {
        for receipt in std::mem::take(&mut self.acknowledged) {
            let row = usize::try_from(receipt.place).ok();
            let row = row.and_then(|place| self.seen.get(place));
            let recorded = row.map(|row| {
                let command = journal::decode_row(row).map(|(_, command)| command);
                let command = command.unwrap_or_default();
                command.starts_with(&receipt.id.to_be_bytes())
                    && journal::row_value(&receipt, command) == *row
            });
            if recorded != Some(true) {
                let what = format!("{receipt:?} was acknowledged but is not on record");
                return Err((Invariant::I4, what));
            }
        }
        Ok(())
    }
}

/// Compares every row of a state with a replay.
pub(super) fn compare_states(view: &dyn View, model: &MemStore) -> Result<(), Broken> {
    for table in Table::ALL {
        let all = |view: &dyn View| {
            let rows = view.scan(table, Bound::Unbounded, Bound::Unbounded, usize::MAX);
            rows.map_err(unreadable)
        };
        let found = all(view)?;
        let expected = all(model)?;
        if found != expected {
            let what = format!(
                "{} has {} rows, a replay has {}, and they differ",
                table.name(),
                found.len(),
                expected.len()
            );
            return Err((Invariant::I2, what));
        }
    }
    Ok(())
}

pub(super) fn unreadable(fault: StoreError) -> Broken {
    (Invariant::Alive, fault.to_string())
}
