//! Collects the changes of one decision: rows, changes for watchers, and its audit record.

use std::collections::BTreeSet;
use std::net::IpAddr;

use certus_pki::{CertId, Change, Delta, Epoch, ErrorCode, Feature, SpiffeId, UnixTime};

use crate::audit::{AUDIT, AUDIT_HEAD, AuditRecord, Event, ServiceEvent};
use crate::cluster::{
    self, AuditHead, CHANGES, COUNTERS, ClusterState, Counters, LIFE_CYCLE, LifeCycleState, replay,
};
use crate::format::Document;
use crate::limits::{CHANGES_AT_ONCE, CHANGES_KEPT};
use crate::store::{StoreError, Table, View};
use crate::tables::{Overlay, Row, Span, Write};

/// The writes of one command. Reads always return the state before the command.
pub struct ChangeSet<'a> {
    /// The state before the command.
    pub view: &'a dyn View,
    /// The command's time, never earlier than that of the previous command.
    pub at: UnixTime,
    /// The time of the command's log entry, which may be earlier.
    pub clock: UnixTime,
    /// The cluster before the command.
    pub cluster: ClusterState,
    /// The requester of the command.
    pub by: Option<SpiffeId>,
    /// The address from which the command was requested, for its audit record.
    pub from: Option<IpAddr>,
    /// True for a dry run, whose command lacks the signatures of offline keys.
    pub is_preview: bool,
    /// The certificates that this command has revoked for applications and workloads of workers, or by receipt.
    pub(crate) revoked_dependents: BTreeSet<CertId>,
    /// The nodes that this command has revoked.
    pub revoked_nodes: BTreeSet<SpiffeId>,
    /// The number of the incident that this command reports.
    pub incident: Option<u64>,
    audit: AuditHead,
    changes: Vec<Change>,
    /// True if the command has a revision even without changes.
    wakes_watchers: bool,
    /// True if watchers get the whole bundle instead of the changes.
    sends_bundle: bool,
    rows: Vec<Write>,
    audit_rows: Vec<Write>,
    /// The audit records of the changes that the command has made.
    pub audited: Vec<AuditRecord>,
}

impl<'a> ChangeSet<'a> {
    pub fn new(view: &'a dyn View, at: UnixTime, cluster: ClusterState) -> Result<ChangeSet<'a>, StoreError> {
        let start = AuditHead { count: 0, hash: certus_pki::Sha256::from_bytes([0; 32]) };
        let audit = AUDIT_HEAD.get(view)?.unwrap_or(start);
        Ok(ChangeSet {
            view,
            at: at.max(cluster.last_at),
            clock: at,
            cluster,
            by: None,
            from: None,
            is_preview: false,
            revoked_dependents: BTreeSet::new(),
            revoked_nodes: BTreeSet::new(),
            incident: None,
            audit,
            changes: Vec::new(),
            wakes_watchers: false,
            sends_bundle: false,
            rows: Vec::new(),
            audit_rows: Vec::new(),
            audited: Vec::new(),
        })
    }

    pub fn put<V: Document>(&mut self, row: Row<V>, value: &V) {
        self.put_encoded(row, value.encode());
    }

    /// Writes a row of an index.
    pub fn mark(&mut self, row: Row<()>) {
        self.put_encoded(row, Vec::new());
    }

    pub fn put_encoded<V>(&mut self, row: Row<V>, value: Vec<u8>) {
        self.rows.push(Write::Put { table: row.table, key: row.key.into_owned(), value });
    }

    pub fn delete<V>(&mut self, row: Row<V>) {
        self.rows.push(Write::Delete { table: row.table, key: row.key.into_owned() });
    }

    pub fn write(&mut self, writes: Vec<Write>) {
        self.rows.extend(writes);
    }

    /// Deletes the first rows of `span`, at most `limit`.
    pub fn delete_first<V>(&mut self, span: &Span<V>, limit: usize) -> Result<(), StoreError> {
        span.scan(self.view, None, limit)?.into_iter().for_each(|(row, _)| self.delete(row));
        Ok(())
    }

    pub fn delete_all<V>(&mut self, span: Span<V>) -> Result<(), StoreError> {
        span.keys(self.view).try_for_each(|row| row.map(|row| self.delete(row)))
    }

    /// Returns the state with the rows that the command has written so far.
    pub fn after(&self) -> Overlay<'a> {
        let mut after = Overlay::new(self.view);
        after.write(self.rows.clone());
        after
    }

    /// Returns the writes so far.
    pub fn rows(&self) -> &[Write] {
        &self.rows
    }

    /// Drops the directives that the command has added so far.
    pub fn drop_directives(&mut self) {
        self.changes.retain(|change| !matches!(change, Change::Direct { .. }));
    }

    /// Adds a change for watchers. All changes of a command share one revision.
    pub fn change(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Gives the command a revision even without changes. At each revision, managers check the certificates
    /// that workers keep for applications and workloads, and workers repeat refused requests.
    pub fn wake_watchers(&mut self) {
        self.wakes_watchers = true;
    }

    /// Gives the command a revision at which every watcher receives the whole bundle.
    pub fn send_bundle(&mut self) {
        self.wakes_watchers = true;
        self.sends_bundle = true;
    }

    /// Returns the revision of this command's changes.
    pub fn next_revision(&self) -> u64 {
        self.cluster.epoch.revision + 1
    }

    /// Returns the epoch after this command.
    pub fn next_epoch(&self) -> Epoch {
        let moved = u64::from(self.wakes_watchers || !self.changes.is_empty());
        Epoch { revision: self.cluster.epoch.revision + moved, ..self.cluster.epoch }
    }

    /// Adds the audit record of a change that `by` has requested.
    pub fn audit_by(&mut self, by: &SpiffeId, event: Event) {
        self.audit(Some(by.clone()), event, None);
    }

    /// Adds the audit record of one revoked certificate, with its owner.
    pub fn audit_revocation(
        &mut self,
        by: &SpiffeId,
        (cert, reason): (certus_pki::CertId, certus_pki::Reason),
        node: Option<SpiffeId>,
        names: Vec<String>,
    ) -> Result<(), StoreError> {
        let event = match self.has_safe_defaults()? {
            true => Event::LifeCycle(crate::audit::LifeCycleEvent::CertRevoked { cert, reason, node, names }),
            false => Event::CertRevoked { cert, reason },
        };
        self.audit_by(by, event);
        Ok(())
    }

    /// Adds an audit record. Most commands have one. The end of a block and the hand-over of an id have their own.
    pub fn audit(&mut self, by: Option<SpiffeId>, event: Event, refused: Option<ErrorCode>) {
        let number = self.audit.count + 1;
        let previous = self.audit.hash;
        let at = self.at;
        let from = self.from;
        let record = AuditRecord { number, at, previous, by, from, event, refused };
        let value = record.encode();
        self.audited.extend(refused.is_none().then_some(record));
        self.audit = AuditHead { count: number, hash: certus_pki::Sha256::of(&value) };
        self.audit_rows.push(Write::Put {
            table: Table::Audit,
            key: AUDIT.at(number).key.into_owned(),
            value,
        });
    }

    /// Returns the number of this command's audit record.
    pub fn next_audit_number(&self) -> u64 {
        self.audit.count + 1
    }

    /// Returns true if the cluster uses the feature `safe-defaults`. Earlier log entries replay without it (I2).
    pub fn has_safe_defaults(&self) -> Result<bool, StoreError> {
        cluster::uses(self.view, Feature::SafeDefaults)
    }

    /// Changes the state of the feature `life-cycle`, if it is in use.
    pub fn change_life_cycle(&mut self, change: impl FnOnce(&mut LifeCycleState)) {
        if let Some(mut state) = self.cluster.life_cycle.take() {
            change(&mut state);
            self.put(LIFE_CYCLE, &state);
            self.cluster.life_cycle = Some(state);
        }
    }

    /// Returns all writes, including the updated counters.
    pub fn finish(mut self) -> Result<Vec<Write>, StoreError> {
        let mut epoch = self.cluster.epoch;
        if self.sends_bundle
            || (replay::has_life_cycle(&self.cluster) && self.changes.len() > CHANGES_AT_ONCE)
        {
            epoch.revision += 1;
            self.delete_all(CHANGES.span())?;
        } else if self.wakes_watchers || !self.changes.is_empty() {
            epoch.revision += 1;
            let delta = Delta { epoch, changes: std::mem::take(&mut self.changes) };
            self.put(CHANGES.at(epoch.revision), &delta);
            if let Some(oldest) = epoch.revision.checked_sub(CHANGES_KEPT) {
                self.delete(CHANGES.at(oldest));
            }
        }
        if !self.rows.is_empty() {
            let counters = Counters { epoch, last_at: self.at };
            self.put(COUNTERS, &counters);
        }
        let mut rows = std::mem::take(&mut self.rows);
        rows.extend(self.into_audit_only());
        Ok(rows)
    }

    /// Returns only the audit record's writes, for a refusal.
    pub fn into_audit_only(self) -> Vec<Write> {
        let mut rows = self.audit_rows;
        if !rows.is_empty() {
            let (table, key) = (AUDIT_HEAD.table, AUDIT_HEAD.key.into_owned());
            rows.push(Write::Put { table, key, value: self.audit.encode() });
        }
        rows
    }
}

pub fn audit_service(change_set: &mut ChangeSet<'_>, by: &SpiffeId, event: ServiceEvent) {
    change_set.audit_by(by, Event::Service(event));
}
