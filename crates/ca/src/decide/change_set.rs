//! Collects the changes of one decision: rows, changes for watchers, and its audit record.

use std::collections::BTreeSet;
use std::net::IpAddr;

use certus_pki::{
    CertId, Change, Delta, Epoch, ErrorCode, Feature, Reason, Revocation, Role, SpiffeId, TokenId, UnixTime,
};

use super::Write;
use crate::format::Document;
use crate::limits::{CHANGES_AT_ONCE, CHANGES_KEPT};
use crate::plan::Abort;
use crate::read::{self, replay};
use crate::record::meta::{AuditHead, Counters};
use crate::record::{
    AuditRecord, CertRecord, ClusterState, Event, LifeCycleState, NodeRecord, NodeState, ServiceToken,
    TokenRecord,
};
use crate::refusal::Refusal;
use crate::store::{StoreError, Table, View};
use crate::tables::audit::{AUDIT, AUDIT_HEAD};
use crate::tables::cluster::{CHANGES, COUNTERS, LIFE_CYCLE};
use crate::tables::nodes::{CERTS, CERTS_BY_KEY, REVOKED, REVOKED_BY_EXPIRY, REVOKED_KEY};
use crate::tables::rules::ADMISSION_RULES;
use crate::tables::tokens::{OPEN_TOKENS, SERVICE_TOKENS, TOKENS};
use crate::tables::{Row, Span};

/// The writes of one command. Reads always return the state before the command.
pub(crate) struct ChangeSet<'a> {
    /// The state before the command.
    pub(crate) view: &'a dyn View,
    /// The command's time, never earlier than that of the previous command.
    pub(crate) at: UnixTime,
    /// The time of the command's log entry, which may be earlier.
    pub(crate) clock: UnixTime,
    /// The cluster before the command.
    pub(crate) cluster: ClusterState,
    /// The requester of the command.
    pub(crate) by: Option<SpiffeId>,
    /// The address from which the command was requested, for its audit record.
    pub(crate) from: Option<IpAddr>,
    /// True if the decision is for a dry run, whose command has no signatures of keys that are offline.
    pub(crate) is_preview: bool,
    /// The certificates of workers for others that this command has revoked.
    pub(crate) revoked_dependents: BTreeSet<CertId>,
    /// The nodes that this command has revoked.
    pub(crate) revoked_nodes: BTreeSet<SpiffeId>,
    /// The number of the incident that this command reports.
    pub(crate) incident: Option<u64>,
    audit: AuditHead,
    changes: Vec<Change>,
    /// True if the command has a revision even without changes.
    wakes_watchers: bool,
    /// True if watchers get the whole bundle instead of the changes.
    sends_bundle: bool,
    rows: Vec<Write>,
    audit_rows: Vec<Write>,
    /// The audit records of the changes that the command has made.
    pub(crate) audited: Vec<AuditRecord>,
}

impl<'a> ChangeSet<'a> {
    pub(crate) fn new(
        view: &'a dyn View,
        at: UnixTime,
        cluster: ClusterState,
    ) -> Result<ChangeSet<'a>, StoreError> {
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

    pub(crate) fn put<V: Document>(&mut self, row: Row<V>, value: &V) {
        self.put_encoded(row, value.encode());
    }

    /// Writes a row of an index.
    pub(crate) fn mark(&mut self, row: Row<()>) {
        self.put_encoded(row, Vec::new());
    }

    pub(crate) fn put_encoded<V>(&mut self, row: Row<V>, value: Vec<u8>) {
        self.rows.push(Write::Put { table: row.table, key: row.key.into_owned(), value });
    }

    pub(crate) fn delete<V>(&mut self, row: Row<V>) {
        self.rows.push(Write::Delete { table: row.table, key: row.key.into_owned() });
    }

    pub(crate) fn write(&mut self, writes: Vec<Write>) {
        self.rows.extend(writes);
    }

    /// Deletes the first rows of `span`, at most `limit`.
    pub(crate) fn delete_first<V>(&mut self, span: &Span<V>, limit: usize) -> Result<(), StoreError> {
        span.scan(self.view, None, limit)?.into_iter().for_each(|(row, _)| self.delete(row));
        Ok(())
    }

    pub(crate) fn delete_all<V>(&mut self, span: Span<V>) -> Result<(), StoreError> {
        span.keys(self.view).try_for_each(|row| row.map(|row| self.delete(row)))
    }

    /// Returns the state with the rows that the command has written so far.
    pub(crate) fn after(&self) -> super::Overlay<'a> {
        let mut after = super::Overlay::new(self.view);
        after.write(self.rows.clone());
        after
    }

    /// Returns the writes so far.
    pub(crate) fn rows(&self) -> &[Write] {
        &self.rows
    }

    /// Drops the directives so far.
    pub(crate) fn drop_directives(&mut self) {
        self.changes.retain(|change| !matches!(change, Change::Direct { .. }));
    }

    /// Adds a change for watchers. All changes of a command share one revision.
    pub(crate) fn change(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Gives the command a revision even without changes. At each revision, managers check the certificates
    /// that workers keep for others, and workers repeat refused requests.
    pub(crate) fn wake_watchers(&mut self) {
        self.wakes_watchers = true;
    }

    /// Gives the command a revision at which every watcher receives the whole bundle.
    pub(crate) fn send_bundle(&mut self) {
        self.wakes_watchers = true;
        self.sends_bundle = true;
    }

    /// Returns the revision of this command's changes.
    pub(crate) fn next_revision(&self) -> u64 {
        self.cluster.epoch.revision + 1
    }

    /// Returns the epoch after this command.
    pub(crate) fn next_epoch(&self) -> Epoch {
        let moved = u64::from(self.wakes_watchers || !self.changes.is_empty());
        Epoch { revision: self.cluster.epoch.revision + moved, ..self.cluster.epoch }
    }

    /// Adds an audit record. Each command has one, and another for each block that a join ends.
    pub(crate) fn audit(&mut self, by: Option<SpiffeId>, event: Event, refused: Option<ErrorCode>) {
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
    pub(crate) fn next_audit_number(&self) -> u64 {
        self.audit.count + 1
    }

    /// Returns true if the cluster uses the feature `safe-defaults`. Earlier log entries replay without it (I2).
    pub(crate) fn has_safe_defaults(&self) -> Result<bool, StoreError> {
        read::uses(self.view, Feature::SafeDefaults)
    }

    /// Changes the state of the feature `life-cycle`, if it is in use.
    pub(crate) fn change_life_cycle(&mut self, change: impl FnOnce(&mut LifeCycleState)) {
        if let Some(mut state) = self.cluster.life_cycle.take() {
            change(&mut state);
            self.put(LIFE_CYCLE, &state);
            self.cluster.life_cycle = Some(state);
        }
    }

    /// Returns all writes, including the updated counters.
    pub(crate) fn finish(mut self) -> Result<Vec<Write>, StoreError> {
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
    pub(crate) fn into_audit_only(self) -> Vec<Write> {
        let mut rows = self.audit_rows;
        if !rows.is_empty() {
            let (table, key) = (AUDIT_HEAD.table, AUDIT_HEAD.key.into_owned());
            rows.push(Write::Put { table, key, value: self.audit.encode() });
        }
        rows
    }
}

impl ChangeSet<'_> {
    /// Writes an admission rule.
    pub(crate) fn put_rule(&mut self, record: &crate::record::RuleRecord) {
        self.put(ADMISSION_RULES.at(crate::record::AdmissionRule::id_of(&record.rule.name)), record);
    }
}

impl ChangeSet<'_> {
    /// Checks that the requesting identity is active. A command that was proposed before its sender was
    /// revoked is refused (I10).
    pub(crate) fn require_active(&self, by: &SpiffeId) -> Result<NodeRecord, Abort> {
        let refuse = |why: &str| Refusal::NotPermitted { by: by.clone(), why: why.to_owned() };
        let record = read::node(self.view, by)?.ok_or_else(|| refuse("it is not a node of the cluster"))?;
        match record.state {
            NodeState::Active => Ok(record),
            NodeState::Revoked { .. } => Err(refuse("it was revoked").into()),
        }
    }

    /// Checks that a manager sends the command.
    pub(crate) fn require_manager(&self, by: &SpiffeId) -> Result<(), Abort> {
        if self.require_active(by)?.identity.role == Role::Manager {
            return Ok(());
        }
        let why = "only managers may do this".to_owned();
        Err(Refusal::NotPermitted { by: by.clone(), why }.into())
    }
}

impl ChangeSet<'_> {
    /// Revokes one certificate, also for watchers.
    pub(crate) fn revoke(&mut self, record: &CertRecord, reason: Reason) -> CertId {
        let cert = record.cert;
        let at = self.at;
        let not_after = record.not_after;
        let revocation = Revocation { cert, at, reason, not_after };
        let record = CertRecord { revoked: Some((at, reason)), ..record.clone() };
        self.put(CERTS.at(cert), &record);
        self.put(CERTS_BY_KEY.at((REVOKED_KEY, record.key_hash)), &cert);
        self.put_revocation(revocation);
        cert
    }

    /// Records the revocation of a certificate of any kind, also for watchers.
    pub(crate) fn put_revocation(&mut self, revocation: Revocation) {
        self.put(REVOKED.at(revocation.cert), &revocation);
        if replay::has_life_cycle(&self.cluster) {
            self.put(REVOKED_BY_EXPIRY.at((revocation.not_after, revocation.cert)), &revocation);
        }
        self.change(Change::Revoked(revocation));
    }
}

impl ChangeSet<'_> {
    /// Writes a token for nodes.
    pub(crate) fn put_token(&mut self, token: &TokenRecord) {
        self.put(TOKENS.at(token.token), token);
        self.index_token(token.expires_at, &token.token, token.is_live(self.at));
    }

    /// Writes a token for ACME accounts.
    pub(crate) fn put_service_token(&mut self, token: &ServiceToken) {
        self.put(SERVICE_TOKENS.at(token.token), token);
        self.index_token(token.expires_at, &token.token, token.is_open(self.at));
    }

    /// Keeps the index of open tokens, so that no event reads all tokens ever made.
    pub(crate) fn index_token(&mut self, expires_at: UnixTime, token: &TokenId, is_open: bool) {
        match (replay::has_life_cycle(&self.cluster), is_open) {
            (false, _) => {}
            (true, true) => self.mark(OPEN_TOKENS.at((expires_at, token))),
            (true, false) => self.delete(OPEN_TOKENS.at((expires_at, token))),
        }
    }
}
