//! A store that notices reads of the audit log.

use std::cell::Cell;
use std::ops::Bound;

use certus_subjects::journal::Withdrawal;
use certus_subjects::store::{MemStore, Row, Store, StoreError, Table, View};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;

pub(crate) struct Watched<'a> {
    pub(crate) store: &'a mut MemStore,
    pub(crate) has_read_audit: Cell<bool>,
}

impl Watched<'_> {
    fn note(&self, table: Table) {
        self.has_read_audit.update(|has_read| has_read || table == Table::Audit);
    }
}

impl View for Watched<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.note(table);
        self.store.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        self.note(table);
        self.store.scan(table, from, to, limit)
    }

    fn rows(&self, table: Table) -> Result<u64, StoreError> {
        self.store.rows(table)
    }
}

impl Store for Watched<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.store.put(table, key, value)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.store.delete(table, key)
    }
}

/// Returns true if `command` may trace what an operator has done with a compromised key, or with a right that a restore
/// has given back.
pub(super) fn traces_compromise(command: &Command) -> bool {
    let Command::LifeCycle(command) = command else { return false };
    match command {
        LifeCycleCommand::ReportOperator { .. } | LifeCycleCommand::Archive { .. } => true,
        LifeCycleCommand::ConfirmKept { revocations, .. }
        | LifeCycleCommand::ConfirmKeptWithSalt { revocations, .. } => !revocations.is_empty(),
        LifeCycleCommand::RecoverWithdrawal { entry, .. } => !matches!(
            entry.withdrawal,
            Withdrawal::Token { .. }
                | Withdrawal::Account { .. }
                | Withdrawal::WorkloadRule { .. }
                | Withdrawal::Settings { .. }
        ),
        _ => false,
    }
}
