//! The metrics of a manager, beside those of every node. `docs/reference/metrics.md` lists them.
//!
//! Values that no event changes are updated when the metrics are read.

mod alarms;
mod outstanding;

use std::sync::Arc;
use std::time::Duration;

use certus_pki::{ErrorCode, UnixTime};
use certus_runtime::register;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The metrics of one manager. Clones share them.
#[derive(Clone, Default)]
pub struct ManagerMetrics(Arc<Values>);

struct Values {
    issued: Family<Issue, Counter>,
    refused: Family<Refused, Counter>,
    revoked: Counter,
    nodes_connected: Gauge,
    nodes_overdue: Gauge,
    nodes_expired: Gauge,
    log_applied: Gauge,
    log_last: Gauge,
    leading: Gauge,
    leader_known: Gauge,
    voter: Gauge,
    term: Gauge,
    voters: Gauge,
    voters_away: Gauge,
    unresolved: Gauge,
    behind: Family<ByManager, Gauge>,
    clock_offset: Family<ByManager, Gauge>,
    commits: Histogram,
    forwarded: Family<Outcome, Counter>,
    snapshots: Family<Snapshot, Counter>,
    store: Family<Stored, Gauge>,
    tokens: Gauge,
    root_offline: Gauge,
    issuing_until: Gauge,
    signed_until: Gauge,
    token_fails: Gauge,
    last_backup: Gauge,
    outstanding: outstanding::OutstandingValues,
    alarms: Family<alarms::ByAlarm, Gauge>,
    revocation_lists_incomplete: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Issue {
    how: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Refused {
    code: String,
}

/// Another manager, by its id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByManager {
    manager: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Snapshot {
    direction: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Stored {
    file: &'static str,
}

/// The state of a manager in Raft.
pub struct RaftStatus {
    pub leading: bool,
    pub leader_known: bool,
    pub voter: bool,
    pub voters: usize,
    pub voters_away: usize,
    pub unresolved: usize,
    pub term: u64,
    pub applied: u64,
    pub last: u64,
}

/// A commit takes a disk flush and a round trip. The buckets range from half a millisecond to eight seconds,
/// after which callers give up.
const COMMIT_FIRST_S: f64 = 0.0005;
const COMMIT_BUCKETS: u16 = 15;

const OUTCOMES: [&str; 2] = ["ok", "failed"];
const DIRECTIONS: [&str; 2] = ["sent", "received"];

const fn outcome(ok: bool) -> &'static str {
    if ok { OUTCOMES[0] } else { OUTCOMES[1] }
}

fn gauge(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl Default for Values {
    fn default() -> Values {
        Values {
            issued: Family::default(),
            refused: Family::default(),
            revoked: Counter::default(),
            nodes_connected: Gauge::default(),
            nodes_overdue: Gauge::default(),
            nodes_expired: Gauge::default(),
            log_applied: Gauge::default(),
            log_last: Gauge::default(),
            leading: Gauge::default(),
            leader_known: Gauge::default(),
            voter: Gauge::default(),
            term: Gauge::default(),
            voters: Gauge::default(),
            voters_away: Gauge::default(),
            unresolved: Gauge::default(),
            behind: Family::default(),
            clock_offset: Family::default(),
            commits: Histogram::new(exponential_buckets(COMMIT_FIRST_S, 2.0, COMMIT_BUCKETS)),
            forwarded: Family::default(),
            snapshots: Family::default(),
            store: Family::default(),
            tokens: Gauge::default(),
            root_offline: Gauge::default(),
            issuing_until: Gauge::default(),
            signed_until: Gauge::default(),
            token_fails: Gauge::default(),
            last_backup: Gauge::default(),
            outstanding: outstanding::OutstandingValues::default(),
            alarms: Family::default(),
            revocation_lists_incomplete: Gauge::default(),
        }
    }
}

impl ManagerMetrics {
    /// Registers all metrics, with names that begin with `certus_manager_`.
    pub fn register(&self, registry: &mut Registry) {
        let n = &*self.0;
        self.alarms(&[]);
        for how in ["joined", "renewed"] {
            let _ = n.issued.get_or_create(&Issue { how });
        }
        for outcome in OUTCOMES {
            let _ = n.forwarded.get_or_create(&Outcome { outcome });
            for direction in DIRECTIONS {
                let _ = n.snapshots.get_or_create(&Snapshot { direction, outcome });
            }
        }
        let registry = registry.sub_registry_with_prefix("certus_manager");
        register!(registry, n, {
            issued as "certificates_issued": "Certificates issued to nodes";
            refused as "calls_refused": "Calls refused, by code";
            revoked as "certificates_revoked": "Certificates revoked";
            nodes_connected as "nodes_connected": "Nodes that hold a watch stream here";
            nodes_overdue as "nodes_overdue": "Nodes that missed their renewal";
            nodes_expired as "nodes_expired": "Overdue nodes whose certificate has expired";
            log_applied as "log_applied_index": "Last entry of the log that is applied";
            tokens as "tokens_usable": "Tokens that can still enrol a node";
        });
        self.register_log(registry);
        n.outstanding.register(registry);
        register!(registry, n, {
            alarms as "alarms": "Subjects of each active alarm; known to the leader only";
            root_offline as "root_offline": "1 while the root's key is offline";
            issuing_until as "issuing_until_timestamp_seconds":
                "Until when every manager can issue with the intermediate CAs signed so far";
            signed_until as "company_signature_expiry_timestamp_seconds":
                "Until when chains lead to the external root CA; 0 without one";
            token_fails as "hardware_failing": "1 while a PKCS#11 token of this manager cannot be used";
            last_backup as "last_backup_timestamp_seconds":
                "When the last backup was made, at any manager; 0 if none was recorded";
            revocation_lists_incomplete as "revocation_lists_incomplete":
                "CAs whose CRL is missing here, or lacks a revocation";
        });
    }

    fn register_log(&self, registry: &mut Registry) {
        let n = &*self.0;
        register!(registry, n, {
            log_last as "log_last_index": "Last entry of the log that is written here";
            leading as "leading": "1 while this manager leads with a quorum";
            leader_known as "leader_known": "1 while this manager knows a leader that has a quorum";
            voter as "voter": "1 if this manager votes";
            voters as "voters": "Managers that vote";
            voters_away as "voters_away":
                "Voters that do not answer; known to the leader, or to all managers while there is none";
            unresolved as "addresses_unresolved": "Addresses of managers that do not resolve on this machine";
            term as "term": "Raft's term: grows with each election";
            behind as "member_behind_entries": "Log entries that a manager lacks; known to the leader only";
            clock_offset as "clock_offset_seconds": "Another manager's clock minus this one's, by its answers";
            commits as "commit_duration_seconds": "From a command's proposal here until it was committed and applied here";
            forwarded as "proposals_forwarded": "Commands forwarded to the leader, by outcome";
            snapshots as "snapshots": "Snapshots sent to managers and received from them";
            store as "store_bytes": "Size of the manager's files on disk";
        });
    }

    /// Sets the state of this manager in Raft.
    pub fn raft(&self, status: &RaftStatus) {
        let n = &*self.0;
        n.leading.set(status.leading.into());
        n.leader_known.set(status.leader_known.into());
        n.voter.set(status.voter.into());
        n.voters.set(gauge(status.voters as u64));
        n.voters_away.set(gauge(status.voters_away as u64));
        n.unresolved.set(gauge(status.unresolved as u64));
        n.term.set(gauge(status.term));
        n.log_applied.set(gauge(status.applied));
        n.log_last.set(gauge(status.last));
    }

    /// Replaces the numbers of entries that other managers lack.
    pub fn behind(&self, managers: impl Iterator<Item = (String, u64)>) {
        self.0.behind.clear();
        for (manager, entries) in managers {
            self.0.behind.get_or_create(&ByManager { manager }).set(gauge(entries));
        }
    }

    /// Replaces the clock offsets of the other managers.
    pub fn clocks(&self, managers: impl Iterator<Item = (String, i64)>) {
        self.0.clock_offset.clear();
        for (manager, seconds) in managers {
            self.0.clock_offset.get_or_create(&ByManager { manager }).set(seconds);
        }
    }

    /// Records that a command was committed `took` after its proposal.
    pub(crate) fn committed(&self, took: Duration) {
        self.0.commits.observe(took.as_secs_f64());
    }

    /// Counts a command that was forwarded to the leader.
    pub(crate) fn forwarded(&self, ok: bool) {
        self.0.forwarded.get_or_create(&Outcome { outcome: outcome(ok) }).inc();
    }

    /// Counts an attempt to send a snapshot to another manager.
    pub(crate) fn snapshot_sent(&self, ok: bool) {
        self.0.snapshots.get_or_create(&Snapshot { direction: "sent", outcome: outcome(ok) }).inc();
    }

    /// Counts an attempt to receive a snapshot from another manager.
    pub fn snapshot_received(&self, ok: bool) {
        self.0.snapshots.get_or_create(&Snapshot { direction: "received", outcome: outcome(ok) }).inc();
    }

    /// Sets the size of a file of the store.
    pub fn stored(&self, file: &'static str, bytes: u64) {
        self.0.store.get_or_create(&Stored { file }).set(gauge(bytes));
    }

    /// Sets the number of usable tokens.
    pub(crate) fn tokens(&self, usable: usize) {
        self.0.tokens.set(gauge(usable as u64));
    }

    /// Sets whether the root's key is offline, and until when every manager can issue without it.
    pub fn root(&self, offline: bool, issuing_until: UnixTime) {
        self.0.root_offline.set(offline.into());
        self.0.issuing_until.set(issuing_until.secs());
    }

    pub fn signed_until(&self, until: Option<UnixTime>) {
        self.0.signed_until.set(until.map_or(0, UnixTime::secs));
    }

    pub fn token_fails(&self, fails: bool) {
        self.0.token_fails.set(fails.into());
    }

    pub fn last_backup(&self, at: Option<UnixTime>) {
        self.0.last_backup.set(at.map_or(0, UnixTime::secs));
    }

    /// Sets the number of CAs whose revocation list is missing or lacks a revocation.
    pub fn incomplete_revocation_lists(&self, cas: usize) {
        self.0.revocation_lists_incomplete.set(gauge(cas as u64));
    }

    pub fn joined(&self) {
        self.0.issued.get_or_create(&Issue { how: "joined" }).inc();
    }

    pub fn renewed(&self) {
        self.0.issued.get_or_create(&Issue { how: "renewed" }).inc();
    }

    pub fn refused(&self, code: ErrorCode) {
        self.0.refused.get_or_create(&Refused { code: code.to_string() }).inc();
    }

    pub fn revoked(&self, certificates: usize) {
        self.0.revoked.inc_by(certificates as u64);
    }

    pub fn connected(&self, nodes: usize) {
        self.0.nodes_connected.set(i64::try_from(nodes).unwrap_or(i64::MAX));
    }

    /// Sets the number of nodes that missed their renewal, and of those whose certificate has expired.
    pub(crate) fn overdue(&self, nodes: usize, expired: usize) {
        self.0.nodes_overdue.set(gauge(nodes as u64));
        self.0.nodes_expired.set(gauge(expired as u64));
    }
}
