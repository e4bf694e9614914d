//! The limits of a cluster's state, each with its reason (I6).

use certus_pki::Lifetime;

/// The largest difference between the time of a plan and that of its log entry: more than several Raft
/// elections, and less than any reasonable lifetime.
pub const PLAN_TOLERANCE: Lifetime = Lifetime::from_secs(120);

/// The number of changes kept for watchers. A watcher that is further behind receives the whole bundle.
pub const CHANGES_KEPT: u64 = 10_000;

/// The number of certificates that one node may get within one lifetime. Up to twice as many can be valid at
/// once, and their revocation must fit into one message to watchers (4 MiB, 80 bytes each).
pub const CERTS_PER_NODE_MAX: u32 = 10_000;

/// The largest number of rows in one page of a list.
pub const PAGE_MAX: usize = 1_000;

/// The number of rows that a filter without an index reads for one page before it returns a cursor.
pub const ROWS_READ_MAX: usize = 5_000;

/// The largest encrypted root key: an RSA-4096 key has about 2.4 KiB.
pub const ROOT_KEY_SEALED_MAX: usize = 16 << 10;

/// The maximum number of cross-certificates in a chain: a node may be offline through this many rotations.
/// With leaf, issuer, root and [`FORMER_ROOTS_MAX`], the chain has the maximum length that every version accepts
/// ([`CHAIN_MAX`](certus_pki::verify::CHAIN_MAX)).
pub const CROSS_CERTIFICATES_MAX: usize = 3;

/// The maximum number of previous roots that managers present to joining nodes, whose tokens may pin them.
pub const FORMER_ROOTS_MAX: usize = 2;

/// The longest time after its expiry in which a worker's certificate can be renewed.
pub const RECOVER_WITHIN_MAX: Lifetime = Lifetime::from_days(365);

/// The maximum number of certificates of an imported CA in one command: their revocations must fit into one
/// message to watchers.
pub const ADOPTED_CERTS_AT_ONCE: usize = 1_000;

/// The smallest number of rows to read at once for a page, so that a selective filter does not read row by
/// row.
pub(crate) const ROWS_AT_ONCE: usize = 64;

/// The number of rows to read at once when iterating over a whole table.
pub(crate) const CHUNK: usize = 1_000;

/// The largest byte string in a persisted value: several times the largest certificate.
pub const BYTES_MAX: usize = 1 << 20;

/// The maximum number of items in a persisted list: above twice [`CERTS_PER_NODE_MAX`].
pub const ITEMS_MAX: usize = 1 << 16;

/// The largest number of managers. Every write waits for a quorum, so more managers make a cluster
/// slower, not safer.
pub const MANAGERS_MAX: usize = 9;

/// The longest address of a manager. All versions must refuse the same addresses, so this limit never changes.
pub const ADDRESS_BYTES_MAX: usize = 259;

/// The maximum number of contacts of an ACME account: clients send one e-mail address.
pub const CONTACTS_MAX: usize = 10;

/// The maximum length of one contact.
pub const CONTACT_BYTES_MAX: usize = 256;

/// The longest reason for a failed ACME validation: a few sentences.
pub const PROOF_ERROR_BYTES_MAX: usize = 512;

/// The maximum number of changes that watchers receive as one delta: at 80 bytes each, they fit into one
/// message. After a command with more, watchers receive the whole bundle.
pub const CHANGES_AT_ONCE: usize = 2 * CERTS_PER_NODE_MAX as usize;

/// The maximum number of commands in one batch of `next_steps`. Each is an entry in the
/// log.
pub const STEPS_AT_ONCE: usize = 200;

/// A new leader deletes no node for this long, or for the lifetime of the node's certificate if that is shorter. The
/// node could not renew while the cluster had no leader.
pub const FORGETS_AFTER_LEADING: Lifetime = Lifetime::from_hours(1);

/// How long an application may keep presenting a replaced certificate while it reloads.
pub const LOADED_WITHIN: Lifetime = Lifetime::from_minutes(1);

/// RFC 5280 3.3: a revoked certificate stays on the CRL until one CRL has been issued after its expiry.
pub const LISTED_AFTER_EXPIRY: Lifetime = Lifetime::from_days(2);

/// The highest generation that an operator can choose. Later generations must fit too, and JSON parsers keep only 53 bits.
pub const GENERATION_MAX: u64 = 1 << 52;

/// The number of valid certificates that a worker may have for applications. Revoking the worker revokes
/// them in one command.
pub const DEPENDENTS_LIVE_MAX: usize = 4_096;

/// The number of certificates that a worker may request for applications in a day: as many as an ACME
/// account.
pub const DEPENDENTS_A_DAY_MAX: u32 = certus_pki::defaults::ACCOUNT_RECORDS_MAX;

/// The longest name of an entry in a worker's `certificates`: the path of a directory.
pub const ENTRY_BYTES_MAX: usize = 256;

/// The number of workload rules in a cluster. They are listed in one message.
pub const WORKLOAD_RULES_MAX: usize = 10_000;

/// The number of join rules in a cluster. Each join reads them all.
pub const ADMISSION_RULES_MAX: usize = 1_000;

/// How long after its expiry a JWT is still accepted, and remembered as used. Longer than the leeway of JWT verification.
pub const TOKEN_REMEMBERED: Lifetime = Lifetime::from_secs(180);

/// The maximum number of signatures of one root that are neither expired nor revoked: monthly renewals for ten years.
/// More are refused, because the status must name each signature after a compromise of the root.
pub(crate) const ROOT_SIGNATURES_MAX: usize = 128;

/// The longest message, subject or e-mail address of a block. A page of blocks must fit into one message.
pub const BLOCK_TEXT_BYTES_MAX: usize = 512;

/// The number of recorded e-mail addresses for one subject. Blocked addresses may exceed this limit.
pub(crate) const ADDRESSES_MAX: usize = 16;

/// The size of the journal of withdrawals, which every worker stores: about 3,000 entries. The oldest go first.
pub const JOURNAL_BYTES_MAX: u64 = 768 << 10;

/// The bytes counted per entry besides its encoding: at least its seal and padding, so that nodes have room for all entries.
pub(crate) const JOURNAL_ENTRY_OVERHEAD: u64 = 144;

/// The largest journal entry: it must fit into one request of a node.
pub(crate) const JOURNAL_ENTRY_BYTES_MAX: u64 = 30 << 10;

/// The journal has the newest revocations in this many entries, which take a tenth of its size.
pub const JOURNAL_REVOCATION_SLOTS: u64 = 64;

/// The number of revocations in one such entry. Each new revocation sends its entry to every worker again.
pub const JOURNAL_REVOCATIONS_PER_SLOT: u64 = 16;

/// The number of recorded worker reports in one generation. Most workers repeat another worker's report, and take no room.
pub(crate) const REPORTS_MAX: u64 = 32;

/// The number of revocations and distrusted issuers in those reports, which then take a tenth of the journal.
pub const REPORTED_MAX: usize = 1024;

/// The number of recorded reports from one worker, so that a lying worker leaves room for others.
pub const REPORTS_PER_WORKER: usize = 3;

/// The number of revocations and distrusted issuers in one report: as many revocations as a worker sends at once.
pub const REPORTED_AT_ONCE: usize = 200;

/// A refusal does not advance the cluster's time. So the next leader's audit records can be earlier, by the difference of their clocks.
pub(crate) const AUDIT_DISORDER_MAX: Lifetime = Lifetime::from_secs(60);

/// The shortest time until records are archived: the status reports expired certificates that long, and CRLs list them for less.
pub const ARCHIVE_AFTER_MIN: Lifetime = Lifetime::from_days(7);

/// How often the archive's cutoff advances.
pub(crate) const CUTOFF_INTERVAL: Lifetime = Lifetime::from_days(1);

/// How far it advances at most. A clock that jumps ahead must not archive valid certificates, which nobody could then revoke.
pub(crate) const CUTOFF_STEP_MAX: Lifetime = Lifetime::from_days(2);

/// A segment of the archive ends with the record that exceeds this size. It fits into one message, and delays the log little.
pub(crate) const SEGMENT_BYTES: usize = 1 << 20;
