//! The limits of a replica, each with its reason.

use std::time::Duration;

/// Proposals in the queue while an entry is being written; further callers wait. Four batches: the disk is
/// never idle, and no proposal waits for more than five writes.
pub const QUEUE_COMMANDS: usize = 1_024;

/// Commands in one entry. Measured: throughput grows little beyond 256 commands per fsync.
pub const BATCH_COMMANDS: usize = 256;

/// Bytes of commands in one entry, so that an entry stays below gRPC's usual 4 MiB message.
pub const BATCH_BYTES: usize = 512 << 10;

/// How long after an entry the next one waits for as many callers. An entry costs more CPU than a certificate.
pub const BATCH_WAIT: Duration = Duration::from_millis(10);

/// Bytes of one command. A certificate and its record take about 2 KiB; sealed roots a little more.
pub const COMMAND_BYTES: usize = 256 << 10;

/// Entries after which the state is made durable: the most that a restart has to replay.
pub const BARRIER_ENTRIES: u64 = 1_000;

/// Bytes of commands after which the state is made durable, whatever their number: about 16,000
/// certificates, replayed in a second or two.
pub const BARRIER_BYTES: u64 = 32 << 20;

/// Entries after which the log is purged. Our snapshots cost one barrier, not a dump.
pub const SNAPSHOT_ENTRIES: u64 = 1_000;

/// Entries that stay when the log is purged, for a manager that was offline for a moment.
pub const LOG_KEEP_ENTRIES: u64 = 1_000;

/// How long the log is kept after a snapshot was sent, so that the member can read the entries committed
/// meanwhile. Installing a million certificates takes less.
pub const LOG_RETENTION: Duration = Duration::from_secs(120);

/// The least number of entries to purge at once, so that not every entry costs a purge.
pub const PURGE_ENTRIES: u64 = 256;

/// Entries read from the log at once, for a lagging follower.
pub const REPLICATE_ENTRIES: u64 = 64;

/// Bytes of entries read from the log at once, but at least one entry, so that an append stays below gRPC's
/// usual 4 MiB message.
pub const REPLICATE_BYTES: usize = 1 << 20;

/// Bytes of entries in the first append to a member, before its throughput is known.
pub const APPEND_BYTES_FIRST: usize = 64 << 10;

/// The smallest append, for slow links.
pub const APPEND_BYTES_MIN: usize = 32 << 10;

/// The time limit for a response, in addition to the transfer time. An append waits for its fsync.
pub const ANSWER: Duration = Duration::from_secs(2);

/// The throughput of the slowest supported link, in bytes a second: an entry of [`BATCH_BYTES`] takes ten
/// seconds.
pub const LINK_BYTES_A_SECOND: usize = 50_000;

/// A leader's heartbeat interval.
pub const HEARTBEAT: Duration = Duration::from_millis(300);

/// The shortest time that a manager waits after the leader's lease has expired before it becomes a candidate.
/// Also how long a candidate waits for a vote: the voter writes it to disk first.
pub const ELECTION_MIN: Duration = Duration::from_millis(600);

/// The longest wait before a manager becomes a candidate, and also the length of the leader's lease, during which
/// members vote for no other candidate. The random wait keeps two managers from becoming candidates at once. The first
/// election after a lost leader waits only for the lease, and for a majority that has lost it too.
pub const ELECTION_MAX: Duration = Duration::from_millis(1_200);

/// How long a restarted member neither votes nor becomes a candidate. The probation ends early once the member has
/// every committed entry. Meanwhile the other members elect a leader: a lost leader is replaced in two seconds, or in
/// five if the first election fails.
pub const PROBATION: Duration = Duration::from_secs(5);

/// How long a restarted member votes only for the longest log that it knows of. A member whose clock is off is a
/// candidate every seven seconds ([`HEARTBEAT_PAUSE`], [`HEARTBEAT_RESUME`]), so it has a turn after the probation.
pub const LONGEST_LOG_FIRST: Duration = Duration::from_secs(15);

/// The delay between elections that this crate starts on members with consecutive numbers.
pub const ELECTION_STAGGER: Duration = Duration::from_millis(100);

/// The first election starts this long after the lease, so that the other members' leases have ended too.
pub const ELECTION_MARGIN: Duration = Duration::from_millis(100);

/// The time limit for a leadership transfer. After it, the lease has nearly ended anyway.
pub const TRANSFER: Duration = Duration::from_secs(1);

/// How long a transfer waits for the last voter to have the whole log.
pub const TRANSFER_CATCH_UP: Duration = Duration::from_millis(50);

/// How long a transfer waits for a follower's answer before it asks the next: the longest supported round trip.
pub const TRANSFER_STEP: Duration = Duration::from_millis(250);

/// Without contact to a majority for this long, a leader accepts no proposals: another member may lead by
/// now.
pub const QUORUM_SILENCE: Duration = Duration::from_millis(2_400);

/// The time limit for a proposal or a read. A new leader is elected in three seconds, and clients wait ten
/// (`CALL_TIMEOUT`) for a reply.
pub const PROPOSE: Duration = Duration::from_secs(7);
const _: () = assert!(PROPOSE.as_secs() < certus_pki::defaults::CALL_TIMEOUT.secs() as u64);

/// After this member lost the leadership: how long the next leader has to commit a pending entry.
pub const LOST_LEAD: Duration = Duration::from_secs(3);

/// The pause before an unreachable member is tried again.
pub const BACKOFF: Duration = Duration::from_millis(400);

/// The largest accepted clock skew against the majority, in seconds. Far more than NTP's error, far less than the
/// lifetime of a token.
pub const CLOCK_OFF_S: u64 = 60;

/// The members of a group accept a jump of their clocks after this. Most wrong time sources are corrected sooner.
pub const CLOCK_JUMP_HOLD: Duration =
    Duration::from_secs(certus_pki::defaults::CLOCK_JUMP_HOLD.secs() as u64);

/// The largest jump that a group accepts by itself, in seconds.
pub const CLOCK_JUMP_MAX_S: u64 = certus_pki::defaults::CLOCK_LEAP_MAX.secs() as u64;

/// A leader whose clock is off stops its heartbeats for this long, so that another member is elected.
pub const HEARTBEAT_PAUSE: Duration = Duration::from_secs(5);

/// After `HEARTBEAT_PAUSE`, a leader that was not replaced resumes its heartbeats for this long, to
/// compare the clocks again.
pub const HEARTBEAT_RESUME: Duration = Duration::from_secs(2);

/// The time limit for sending and installing a snapshot: a million certificates take a minute or two.
/// Limited, because a snapshot keeps old database pages from being freed.
pub const SNAPSHOT: Duration = Duration::from_secs(900);

/// The time limit for a learner to receive the state and the log: a snapshot and some retries.
pub const CATCH_UP: Duration = Duration::from_secs(1_800);

/// The time limit for a learner to get the newest entries before it becomes a voter.
pub const CATCH_UP_TO_VOTE: Duration = Duration::from_secs(10);

/// Entries that a member may lack and still count as caught up: the content of one append.
pub const CAUGHT_UP_ENTRIES: u64 = REPLICATE_ENTRIES;

/// The time limit for a membership change: two entries, and an election in between.
pub const MEMBERSHIP: Duration = Duration::from_secs(20);

/// The time limit for a single voter to elect itself and replay its log. A slower replica is considered hung.
pub const SETTLE: Duration = Duration::from_secs(120);

/// After this time a log message says that the start is still in progress: operators look at the log after a
/// few seconds.
pub const SETTLE_SILENTLY: Duration = Duration::from_secs(5);

/// Bytes of rows in one chunk of a snapshot: well below gRPC's limit.
pub const CHUNK_BYTES: usize = 256 << 10;

/// Rows read at once while a chunk is filled.
pub const CHUNK_READ_ROWS: usize = 64;

/// The size of log entries and the intervals of barriers and purges, in entries.
///
/// The default suits a manager. The simulation uses small values to reach every boundary; a benchmark uses one command
/// per entry to measure the group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cadence {
    /// See [`BATCH_COMMANDS`].
    pub commands: usize,
    /// See [`BARRIER_ENTRIES`].
    pub barrier: u64,
    /// See [`SNAPSHOT_ENTRIES`].
    pub snapshot: u64,
    /// See [`LOG_KEEP_ENTRIES`].
    pub keep: u64,
    /// See [`PURGE_ENTRIES`].
    pub purge: u64,
    /// See [`LOG_RETENTION`].
    pub retention: Duration,
}

impl Default for Cadence {
    fn default() -> Cadence {
        Cadence {
            commands: BATCH_COMMANDS,
            barrier: BARRIER_ENTRIES,
            snapshot: SNAPSHOT_ENTRIES,
            keep: LOG_KEEP_ENTRIES,
            purge: PURGE_ENTRIES,
            retention: LOG_RETENTION,
        }
    }
}
