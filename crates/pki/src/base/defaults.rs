//! All defaults, lifetimes, ports and limits that a user can meet, each with its reason.
//!
//! `docs/reference/defaults.md` is generated from [`TABLE`].

use crate::base::time::Lifetime;

/// A planned rotation replaces a root before it expires.
pub const ROOT_LIFETIME: Lifetime = Lifetime::from_days(3650);
/// With less left, an operator is warned that the root must be replaced: two lifetimes of an issuer. With less than
/// one, each new issuer expires early, together with the root. Other programs need time for a new file too.
pub const ROOT_ENDS_SOON: Lifetime = Lifetime::from_days(2 * 365);
/// With less left, an operator is warned that the company must sign the root again. Its CA may meet only twice a year.
pub const COMPANY_SIGNATURE_ENDS_SOON: Lifetime = Lifetime::from_days(183);
/// How long a replaced root stays trusted: every token that pins it has expired by then.
pub const ROOT_OVERLAP: Lifetime = TOKEN_TTL_MAX;
/// A replaced root should not be kept by mistake.
pub const ROOT_OVERLAP_MAX: Lifetime = Lifetime::from_days(365);
/// Long enough that issuers are rarely signed ahead, short enough that the issuer of a lost manager expires
/// soon.
pub const ISSUER_LIFETIME: Lifetime = Lifetime::from_days(365);
/// Renewal begins after two thirds, so that 30 days remain to notice failures.
pub const LEAF_LIFETIME: Lifetime = Lifetime::from_days(90);
/// A shorter lifetime leaves no time to retry a renewal.
pub const LEAF_LIFETIME_MIN: Lifetime = Lifetime::from_secs(10);
/// The remaining lifetime of an issuer must be this many times that of a leaf. An issuer then never shortens
/// a leaf.
pub const ISSUER_OVER_LEAF: u32 = 3;
/// Clocks of joining machines are often a few minutes behind.
pub const BACKDATE: Lifetime = Lifetime::from_minutes(5);
/// The API server of Kubernetes refuses a certificate for a pod that begins five minutes ago or earlier.
pub const POD_BACKDATE: Lifetime = Lifetime::from_minutes(1);
/// A token is used on the day of its creation.
pub const TOKEN_TTL: Lifetime = Lifetime::from_hours(24);
/// How long after its expiry a worker's certificate can still be renewed: longer than a holiday. The window is
/// what a forgotten disk with an old key is worth.
pub const RECOVER_WITHIN: Lifetime = Lifetime::from_days(30);
/// The age at which a new cluster archives audit records and expired certificates.
pub const ARCHIVE_AFTER: Lifetime = Lifetime::from_days(30);
/// How long an operator has to approve a request.
pub const APPROVAL_WITHIN: Lifetime = Lifetime::from_minutes(10);
/// Longer than the rollout of a fleet. A stolen token must expire.
pub const TOKEN_TTL_MAX: Lifetime = Lifetime::from_days(30);
/// By default, a token admits one node.
pub const TOKEN_USES: u32 = 1;
/// No token should admit more nodes.
pub const TOKEN_USES_MAX: u32 = 100_000;
/// How long after its expiry a Kubernetes pod is removed from the cluster. Most pods are gone by then. The others can
/// still renew if the managers were away.
pub const PODS_FORGOTTEN_AFTER: Lifetime = Lifetime::from_hours(24);
/// The lifetime of the certificate of a worker that a rule admits.
pub const RULE_WORKER_LIFETIME: Lifetime = Lifetime::from_hours(24);
/// The lifetime of the certificate of a person that a rule admits.
pub const RULE_PERSON_LIFETIME: Lifetime = Lifetime::from_hours(12);
/// The lifetime of the certificate of a program that a rule admits as a client.
pub const RULE_PROGRAM_LIFETIME: Lifetime = Lifetime::from_hours(1);
/// The longest lifetime of a token that a rule admits.
pub const RULE_TOKEN_LIFETIME_MAX: Lifetime = Lifetime::from_hours(25);
/// The size limit of such a token.
pub const RULE_TOKEN_BYTES_MAX: usize = 32 << 10;
/// Renewal is due after this share of the lifetime, in thousandths.
pub const RENEW_AT_PERMILLE: u32 = 667;
/// Renewals of nodes that were issued together are moved forward by up to this share of the lifetime.
pub const RENEW_JITTER_PERMILLE: u32 = 100;
/// The first wait after a failed renewal.
pub const BACKOFF_FIRST: Lifetime = Lifetime::from_secs(1);
/// The longest wait between attempts. `renewal` also limits the wait to a share of the remaining lifetime.
pub const BACKOFF_MAX: Lifetime = Lifetime::from_minutes(10);
/// The longest time without a message on a watch stream.
pub const HEARTBEAT: Lifetime = Lifetime::from_secs(10);
/// A watch stream without messages for this long is closed.
pub const SILENCE_MAX: Lifetime = Lifetime::from_secs(30);
/// The shortest time between two reports of a node's connections, on average.
pub const REPORT_INTERVAL: Lifetime = Lifetime::from_secs(10);
/// The most rows in such a report.
pub const REPORT_ROWS_MAX: usize = 200;
/// How long managers keep the access log.
pub const ACCESS_LOG_KEPT: Lifetime = Lifetime::from_days(90);
/// The largest file of one hour of the access log.
pub const ACCESS_LOG_HOUR_BYTES_MAX: usize = 512 << 10;
/// How long a worker keeps the sums that no manager has taken.
pub const UNSENT_CALLS_KEPT: Lifetime = Lifetime::from_days(2);
/// The most such sums.
pub const UNSENT_CALLS_MAX: usize = 10_000;
/// The most listeners of one node that check their service.
pub const OFFERED_MAX: usize = 50;
/// The most services that one worker calls.
pub const CALLED_MAX: usize = 500;
/// The most replicas of one service that a caller gets.
pub const REPLICAS_MAX: usize = 1_000;
/// The time after which the webhook is told again of a critical alarm that lasts.
pub const ALARM_REPEAT: Lifetime = Lifetime::from_secs(3_600);
/// The port of `certus dashboard` on loopback.
pub const DASHBOARD_PORT: u16 = 7446;
/// The time after which `certus dashboard` ends.
pub const DASHBOARD_LIFETIME: Lifetime = Lifetime::from_hours(12);
/// Revocations that were not refreshed for this long are stale. That raises an alarm; with `closed`, peers
/// are rejected too.
pub const REVOCATION_STALE_AFTER: Lifetime = Lifetime::from_hours(1);
/// Two heartbeats. With less, a running manager would seem absent.
pub const REVOCATION_STALE_AFTER_MIN: Lifetime = Lifetime::from_secs(20);
/// How far the last change of the cluster may be ahead of the clock of a single manager. It exceeds the usual
/// difference of clocks.
pub const CLOCK_BEHIND_MAX: Lifetime = Lifetime::from_secs(60);
/// How far the clock of a single manager may be ahead of the last known time before an operator must confirm
/// it. It equals the longest token lifetime, so that a machine that was off for weeks still starts.
pub const CLOCK_LEAP_MAX: Lifetime = Lifetime::from_days(30);
/// How long the clocks of several managers must keep a new time after a jump, before they write it.
pub const CLOCK_JUMP_HOLD: Lifetime = Lifetime::from_minutes(10);
/// How far the clock of a machine may differ from the managers' clock before a warning. NTP keeps machines
/// within milliseconds, but the comparison has a resolution of a second, and a busy machine answers late.
pub const CLOCK_SKEW_MAX: Lifetime = Lifetime::from_secs(10);
/// A longer TLS handshake is aborted.
pub const HANDSHAKE_TIMEOUT: Lifetime = Lifetime::from_secs(10);
/// A longer call to a manager is aborted.
pub const CALL_TIMEOUT: Lifetime = Lifetime::from_secs(10);
/// How long a joining node waits for a manager to answer. Machines that are switched on together are up
/// within a minute of each other.
pub const JOIN_TIMEOUT: Lifetime = Lifetime::from_secs(60);
/// How long a daemon waits for open connections when it stops.
pub const DRAIN: Lifetime = Lifetime::from_secs(10);
/// How long a stopping node accepts new connections for its successor process.
pub const SUCCESSOR_WAIT: Lifetime = Lifetime::from_secs(3);
/// The idle timeout of a connection that one side has closed. A vanished client looks like one that waits for
/// its answer, and firewalls forget such connections after one or two minutes: few answers take longer than
/// this.
pub const HALF_CLOSED_TIMEOUT: Lifetime = Lifetime::from_minutes(5);
/// The port of the managers' API.
pub const API_PORT: u16 = 7443;
/// The default address of a manager.
pub const API_LISTEN: &str = "0.0.0.0:7443";

/// The port of a manager for external clients: ACME over HTTPS.
pub const PUBLIC_PORT: u16 = 7444;
/// The port at which a manager serves its metrics over mutual TLS.
pub const MANAGER_METRICS_TLS_PORT: u16 = 9753;
/// The port at which a worker serves its metrics over mutual TLS.
pub const WORKER_METRICS_TLS_PORT: u16 = 9754;
/// How long a node remembers a caller for `certus node shadow`.
pub const RECENT_CALLER_TIME: Lifetime = Lifetime::from_hours(24);
/// The most callers that a node remembers.
pub const RECENT_CALLERS_MAX: usize = 2_048;
/// The lifetime of a service's certificate with the profile `short`: a week, less the day in which a client renews.
pub const SERVICE_LIFETIME_SHORT: Lifetime = Lifetime::from_days(6);
/// How long an ACME order can be finished. A person may have to set a DNS record meanwhile.
pub const ORDER_LIFETIME: Lifetime = Lifetime::from_days(1);
/// How long the proof of a name counts for further orders of the same account.
pub const PROOF_LIFETIME: Lifetime = Lifetime::from_days(7);
/// The most failed proofs of one account for one name within an hour. More would only repeat the error.
pub const FAILED_PROOFS_MAX: usize = 5;
/// The most proofs and certificates of one ACME account in a day: a large Kubernetes cluster has one account.
pub const ACCOUNT_RECORDS_MAX: u32 = 10_000;
/// The longest lifetime of a certificate that is renewed by hand.
pub const MANUAL_LIFETIME_MAX: Lifetime = Lifetime::from_days(366);
/// How long before its expiry the status warns of a certificate that is renewed by hand.
pub const MANUAL_WARNING: Lifetime = Lifetime::from_days(30);
/// The least of that time, for a certificate with a short lifetime.
pub const MANUAL_WARNING_MIN: Lifetime = Lifetime::from_days(7);
/// The longest lifetime of a manually issued client certificate that is meant to expire, and so raises no alarm.
pub const TEMPORARY_LIFETIME_MAX: Lifetime = Lifetime::from_days(7);
/// The longest lifetime of a workload's certificate, and the default.
pub const WORKLOAD_LIFETIME: Lifetime = Lifetime::from_hours(24);
/// The shortest `lifetime` of a workload: each renewal is an entry in the managers' log.
pub const WORKLOAD_LIFETIME_MIN: Lifetime = Lifetime::from_hours(1);
/// The number of entries in a worker's `certificates`, and that of its `workloads`.
pub const PROGRAMS_MAX: usize = 128;
/// The most connections to a manager's port for external clients.
pub const PUBLIC_CONNECTIONS_MAX: usize = 1_024;
/// The most of them from one network (an IPv4 address, an IPv6 /64).
pub const PUBLIC_PER_NETWORK_MAX: usize = 256;
/// The longest life of such a connection. An order takes seconds.
pub const PUBLIC_CONNECTION_LIFETIME: Lifetime = Lifetime::from_minutes(2);

/// The most connections of a manager: a fleet of 10,000 nodes has one each, and a second during renewal.
pub const MANAGER_CONNECTIONS_MAX: usize = 20_000;
/// The most connections of a manager without a client certificate. A fleet that reconnects after a restart
/// presents its certificates within milliseconds. Each connection takes about 20 KiB.
pub const UNAUTHENTICATED_CONNECTIONS_MAX: usize = 4_096;
/// The most of them from one network (an IPv4 address, an IPv6 /64), so that one network cannot take all.
pub const UNAUTHENTICATED_PER_NETWORK_MAX: usize = 1_024;
/// The longest life of a connection without a client certificate. It serves only to present a token.
pub const UNAUTHENTICATED_CONNECTION_LIFETIME: Lifetime = Lifetime::from_secs(60);
/// The most calls without a client certificate that a network can make at once: a rack behind one address
/// joins together.
pub const UNAUTHENTICATED_CALLS_BURST: u32 = 200;
/// The sustained rate of such calls of a network, per second.
pub const UNAUTHENTICATED_CALLS_PER_SECOND: u32 = 20;
/// The largest request to a manager. A certificate request has up to 16 KiB, and a token may have a hundred
/// names.
pub const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The most access rules of a cluster.
pub const ACCESS_RULES_MAX: usize = 20_000;
/// The most access rules of one service.
pub const ACCESS_RULES_PER_SERVICE_MAX: usize = 1_000;
/// The longest condition of an access rule.
pub const ACCESS_RULE_CHARS_MAX: usize = 1_000;
/// The most access grants of a cluster that have not ended.
pub const ACCESS_GRANTS_MAX: usize = 1_000;
/// The longest access grant.
pub const ACCESS_GRANT_MAX: Lifetime = Lifetime::from_days(30);
/// The most groups of a join rule.
pub const RULE_GROUPS_MAX: usize = 32;
/// How often `certus connect` asks a manager for revocations and replicas.
pub const CONNECT_POLL: Lifetime = Lifetime::from_secs(5);
/// The most streams of a connection to a manager. A node needs two.
pub const API_STREAMS_MAX: u32 = 128;
/// The most concurrent calls of a connection to a manager.
pub const API_CALLS_AT_ONCE: usize = 64;
/// The most log lines per minute about rejected callers: one for each reason and network. The others are
/// counted.
pub const REJECTION_LOG_LINES_MAX: usize = 64;
/// The most connections of a node's listener.
pub const LISTENER_CONNECTIONS_MAX: usize = 10_000;
/// The most streams of a connection, over h2 and quic.
pub const LISTENER_STREAMS_MAX: u32 = 100;
/// The most concurrent handshakes of a listener. With more, all of them become slow.
pub const LISTENER_HANDSHAKES_MAX: usize = 512;
/// The most connections that are being opened to one peer or service. Further clients wait. Half of what a listener allows.
pub const DIALS_AT_ONCE: usize = 256;
/// The same for a service on this machine.
pub const LOCAL_DIALS_AT_ONCE: usize = 16;
/// The most attempts to open a connection for one client.
pub const DIAL_ATTEMPTS_MAX: u32 = 4;
/// The timeout of a connection to a listener's service, which is on this machine or its network.
pub const SERVICE_CONNECT_TIMEOUT: Lifetime = Lifetime::from_secs(5);
/// The round trip, in milliseconds, from which a link counts as long. Below it, a window of 1 MiB carries 100 MB/s.
pub const LONG_LINK_MILLIS: u64 = 10;
/// The receive window of a stream over h2 or quic on a long link: 200 MB/s at a round trip of 80 ms.
pub const LONG_LINK_WINDOW: u32 = 16 << 20;
/// The most unread data of a connection with 100 streams on a long link.
pub const LONG_LINK_BUDGET: u32 = 256 << 20;
/// The most connections to the port for health and metrics on loopback, which every user of the machine can
/// reach. Collectors and checks need one each.
pub const METRICS_CONNECTIONS_MAX: usize = 128;
/// The longest life of such a connection. It has one request, which takes milliseconds.
pub const METRICS_CONNECTION_LIFETIME: Lifetime = Lifetime::from_secs(10);
/// The size of a node's audit log file. A full file replaces the previous one, whose events are lost.
pub const AUDIT_FILE_BYTES_MAX: u64 = 8 << 20;
/// The most rejected callers per minute with audit events of their own. The others share one event.
pub const AUDITED_CALLERS_MAX: usize = 100;
/// How often a listener fetches the keys of bearer tokens from a URL. A withdrawn key is accepted for this long.
pub const BEARER_KEYS_REFRESH: Lifetime = Lifetime::from_secs(10);
/// The longest lifetime of a bearer token, which cannot be revoked.
pub const BEARER_LIFETIME_MAX: Lifetime = Lifetime::from_hours(24);
/// The longest bearer token. One of Entra ID with its most groups, 200, has about 11 KiB.
pub const BEARER_BYTES_MAX: usize = 16 << 10;
/// How long the program that sets a DNS record for an ACME CA may take. The API of a DNS provider answers sooner.
pub const ACME_HOOK_TIMEOUT: Lifetime = Lifetime::from_secs(60);
/// The file descriptors that a daemon needs: 10,000 connections, each with one to its service.
pub const OPEN_FILES_MIN: u64 = 20_000;

/// Roots of CAs in files that people run (fleet, private). A planned change replaces them.
pub const FILES_ROOT_LIFETIME: Lifetime = ROOT_LIFETIME;
/// Roots of the mesh and dev presets, as in the tools that introduced these files.
pub const FILES_ROOT_LIFETIME_SHORT: Lifetime = Lifetime::from_days(365);
/// Issuers below a root of ten years: half its lifetime, so that the next issuer fits.
pub const FILES_ISSUER_LIFETIME: Lifetime = Lifetime::from_days(1825);
/// Issuers below a root of one year: half its lifetime too.
pub const FILES_ISSUER_LIFETIME_SHORT: Lifetime = Lifetime::from_days(180);
/// Leaves of the fleet preset, which people copy once a year.
pub const FILES_LEAF_LIFETIME_FLEET: Lifetime = Lifetime::from_days(365);
/// Leaves of the other presets.
pub const FILES_LEAF_LIFETIME: Lifetime = LEAF_LIFETIME;
/// A certificate that expired within this time is still renewed with the others. Older ones belong to hosts
/// that are gone.
pub const FILES_RENEWED_AFTER_END: Lifetime = Lifetime::from_days(30);

/// A default or limit, with its value and the option that sets it.
pub struct Default {
    /// The subject.
    pub name: &'static str,
    /// Returns the value for display.
    pub value: fn() -> String,
    /// The option that sets it, or `fixed`.
    pub set_by: &'static str,
    /// The reason for the value.
    pub reason: &'static str,
}

macro_rules! table {
    ($($name:literal, $value:expr, $set_by:literal, $reason:literal;)*) => {
        /// The rows of `docs/reference/defaults.md`.
        pub const TABLE: &[Default] = &[$(Default {
            name: $name,
            value: || $value.to_string(),
            set_by: $set_by,
            reason: $reason,
        }),*];
    };
}

table! {
    "root lifetime", ROOT_LIFETIME, "fixed", "a planned rotation replaces it before it expires";
    "warning before the root expires", ROOT_ENDS_SOON, "fixed", "two lifetimes of an intermediate CA; applications need the new root in time";
    "warning before the external root CA's signature expires", COMPANY_SIGNATURE_ENDS_SOON, "fixed", "an external root CA is used only a few times a year";
    "root rotation: the previous root stays trusted", ROOT_OVERLAP, "`cluster root rotate --overlap`", "join tokens with its fingerprint have expired by then";
    "intermediate CA lifetime", ISSUER_LIFETIME, "`--issuer-lifetime` of `cluster init`, `cluster set`", "the intermediate CA of a lost manager expires soon";
    "node certificate lifetime", LEAF_LIFETIME, "`--leaf-lifetime` of `cluster init`, `cluster set`, `token create`", "renewal at two thirds leaves 30 days to notice failures";
    "shortest node certificate lifetime", LEAF_LIFETIME_MIN, "fixed", "a renewal needs time for retries";
    "intermediate CA lifetime over leaf lifetime", format!("{ISSUER_OVER_LEAF} times"), "fixed", "the expiry of an intermediate CA never shortens a leaf";
    "notBefore back-dated by", BACKDATE, "fixed", "clocks of joining machines are often a few minutes behind";
    "notBefore of a `podCertificate` back-dated by", POD_BACKDATE, "fixed", "Kubernetes refuses a certificate that is back-dated by five minutes";
    "join token lifetime", TOKEN_TTL, "`token create --lifetime`", "a join token is usually used on the day of its creation";
    "renewal after a worker's expiry", RECOVER_WITHIN, "`cluster set --recover-within`", "longer than a holiday; but a key on a discarded disk also stays usable this long";
    "archiving of audit entries and expired certificates", ARCHIVE_AFTER, "`cluster set --archive-after`", "the archive stays searchable, and the database keeps one month; never in a cluster from 0.1.0";
    "join rule: certificate lifetime of a worker or pod", RULE_WORKER_LIFETIME, "`admit add --lifetime`", "it renews only with a fresh JWT, and outlasts 8 hours without managers";
    "join rule: certificate lifetime of a person", RULE_PERSON_LIFETIME, "`admit add --lifetime`", "one login for a working day";
    "join rule: certificate lifetime of another client, such as a CI job", RULE_PROGRAM_LIFETIME, "`admit add --lifetime`", "most CI jobs are shorter";
    "join rule: longest lifetime of a JWT", RULE_TOKEN_LIFETIME_MAX, "`admit add --max-token-lifetime`", "Azure's JWTs are valid for a day and five minutes";
    "join rule: largest JWT", format!("{} KiB", RULE_TOKEN_BYTES_MAX >> 10), "fixed", "a JWT from Entra ID with 200 groups has about 11 KiB";
    "pods with a sidecar of an earlier version are removed after their expiry", PODS_FORGOTTEN_AFTER, "`cluster set --forget-after`, if shorter", "most pods get a new name each time, and would fill the lists";
    "time to approve a request", APPROVAL_WITHIN, "fixed", "the requester and the operator are in contact meanwhile";
    "longest join token lifetime", TOKEN_TTL_MAX, "fixed; for EAB credentials, `token create --until-revoked`", "a leaked join token must expire";
    "join token uses", TOKEN_USES, "`token create --uses`", "each node gets its own join token";
    "ACME accounts of a token with `--secret-url` or `--until-revoked`", TOKEN_USES_MAX, "`token create --uses`", "some clients create an account at each run";
    "renewal due at", format!("{}.{} % of the lifetime", RENEW_AT_PERMILLE / 10, RENEW_AT_PERMILLE % 10), "fixed", "two thirds: one third is left for retries";
    "renewal jitter", format!("up to {} % of the lifetime, earlier only", RENEW_JITTER_PERMILLE / 10), "fixed", "nodes that joined together do not renew together";
    "first wait after a failed renewal", BACKOFF_FIRST, "fixed", "most failures are a restart of the manager";
    "longest wait between attempts", BACKOFF_MAX, "fixed", "a node finds a recovered manager within minutes";
    "heartbeat of the watch stream", HEARTBEAT, "fixed", "three heartbeats fit into the stream's idle timeout";
    "time between reports of connections", REPORT_INTERVAL, "fixed; `report_connections: false` turns them off", "10,000 busy nodes send 1,000 reports a second at most";
    "rows in a report of connections", REPORT_ROWS_MAX, "fixed", "the report fits into one request; the rest is one row of sums";
    "access log: time kept", ACCESS_LOG_KEPT, "fixed", "a quarterly access review finds all its days";
    "access log: largest hour", format!("{} KiB", ACCESS_LOG_HOUR_BYTES_MAX >> 10), "fixed", "the whole log takes at most 1.1 GiB on each manager";
    "access log: unsent sums of a worker", format!("{UNSENT_CALLS_MAX}, for {UNSENT_CALLS_KEPT}"), "fixed", "they outlast an outage of the managers, in a few megabytes";
    "repetition of a critical alarm", ALARM_REPEAT, "fixed", "one message in a chat is easily missed";
    "port of the dashboard", DASHBOARD_PORT, "`dashboard --port`", "another one is used if it is taken";
    "lifetime of the dashboard", DASHBOARD_LIFETIME, "fixed", "a dashboard that is left running still acts with its operator's identity";
    "idle timeout of the watch stream", SILENCE_MAX, "fixed", "a blocked stream is noticed in half a minute";
    "revocations stale after", REVOCATION_STALE_AFTER, "`revocation_stale_after`", "after this time without a manager, the node raises an alarm; with `on_revocation_stale: closed` it also rejects all peers";
    "shortest time to stale revocations", REVOCATION_STALE_AFTER_MIN, "fixed", "two heartbeats: with less, a running manager would seem unreachable";
    "a single manager's clock behind the last change", CLOCK_BEHIND_MAX, "fixed", "a manager that is further behind could issue nothing until its clock catches up, and reports this at start";
    "a single manager's clock ahead of the last known time", CLOCK_LEAP_MAX, "`manager start --accept-clock`", "a wrong clock must not advance the cluster's time";
    "wait after a jump of all managers' clocks", CLOCK_JUMP_HOLD, "`cluster clock --accept`", "a time source that is wrong for a moment must not move the cluster's time";
    "a node's clock differs from the managers'", CLOCK_SKEW_MAX, "fixed", "beyond it, the node and `certus doctor` warn";
    "handshake timeout", HANDSHAKE_TIMEOUT, "fixed", "slow clients must not hold connections";
    "call timeout", CALL_TIMEOUT, "fixed", "a command must not hang";
    "joining: wait for a manager to answer", JOIN_TIMEOUT, "`--join-timeout`, `CERTUS_JOIN_TIMEOUT`", "machines that are switched on together are up within a minute of each other";
    "drain at shutdown", DRAIN, "`limits.drain_timeout`; a manager: fixed", "open connections can finish";
    "a stopping node accepts new connections", SUCCESSOR_WAIT, "fixed", "an upper limit: a new process takes over its ports within this time";
    "file-based CA: root lifetime (fleet, private)", FILES_ROOT_LIFETIME, "`ca init --ca-lifetime`, `tls init --ca-lifetime`", "a planned rotation replaces it before it expires";
    "file-based CA: root lifetime (mesh, dev)", FILES_ROOT_LIFETIME_SHORT, "`ca init --ca-lifetime`, `cert ca --lifetime`", "a mesh or development CA is easy to replace, and a year covers four leaf lifetimes";
    "file-based CA: intermediate CA lifetime (fleet, private)", FILES_ISSUER_LIFETIME, "`ca add-issuer --lifetime`", "half the root's lifetime, so a second intermediate fits into it";
    "file-based CA: intermediate CA lifetime (mesh, dev)", FILES_ISSUER_LIFETIME_SHORT, "`ca add-issuer --lifetime`", "half the root's lifetime, so a second intermediate fits into it";
    "file-based CA: leaf lifetime (fleet)", FILES_LEAF_LIFETIME_FLEET, "`cert issue --lifetime`, `tls init --lifetime`", "people copy these certificates to the hosts, once a year";
    "file-based CA: leaf lifetime (mesh, private, dev)", FILES_LEAF_LIFETIME, "`cert issue --lifetime`", "renewal at two thirds leaves 30 days to notice failures";
    "file-based CA: time after its expiry in which a certificate is still renewed with the others", FILES_RENEWED_AFTER_END, "`cert renew NAME` renews it at any time", "older ones belong to hosts that are gone";
    "manager: connections", MANAGER_CONNECTIONS_MAX, "fixed", "a fleet of 10,000 nodes has one each, and a second during renewal";
    "manager: connections without a client certificate", UNAUTHENTICATED_CONNECTIONS_MAX, "fixed", "about 20 KiB each; a new one closes the oldest";
    "manager: of these, from one network", UNAUTHENTICATED_PER_NETWORK_MAX, "fixed", "one IPv4 address, or IPv6 /64, cannot take all of them";
    "manager: lifetime of a connection without a client certificate", UNAUTHENTICATED_CONNECTION_LIFETIME, "fixed", "it is only needed to join";
    "manager: burst of calls without a client certificate, of one network", UNAUTHENTICATED_CALLS_BURST, "fixed", "a rack behind one address joins together";
    "manager: calls per second without a client certificate, of one network", UNAUTHENTICATED_CALLS_PER_SECOND, "fixed", "each rejected call costs a lookup";
    "manager: largest request", format!("{} KiB", REQUEST_BYTES_MAX >> 10), "fixed", "a CSR of 16 KiB, or a join token with a hundred SANs";
    "manager: streams of a connection", API_STREAMS_MAX, "fixed", "a node needs two";
    "manager: concurrent calls of a connection", API_CALLS_AT_ONCE, "fixed", "further calls wait";
    "manager: log lines per minute about rejected callers", REJECTION_LOG_LINES_MAX, "fixed", "one for each reason and network, then a count: they cannot fill the log";
    "access rules: of a cluster", ACCESS_RULES_MAX, "fixed", "`apply` compares them all";
    "access rules: of one service", ACCESS_RULES_PER_SERVICE_MAX, "fixed", "a handshake checks each of them";
    "access rules: characters of a condition", ACCESS_RULE_CHARS_MAX, "fixed", "a list of callers counts as one rule for each";
    "access grants: of a cluster", ACCESS_GRANTS_MAX, "fixed", "those that have ended do not count";
    "access grants: longest", ACCESS_GRANT_MAX, "fixed", "longer access belongs in the cluster's file";
    "join rules: groups of one rule", RULE_GROUPS_MAX, "fixed", "each is a SAN in every handshake";
    "connect: asks for revocations and replicas every", CONNECT_POLL, "fixed", "it has no stream from a manager";
    "listener: connections", LISTENER_CONNECTIONS_MAX, "`limits.connections`", "each needs a second one to its service";
    "listener: streams of a connection", LISTENER_STREAMS_MAX, "`limits.streams`", "h2 and quic";
    "listener: concurrent handshakes", LISTENER_HANDSHAKES_MAX, "`limits.handshakes`", "at the limit, a new one closes the oldest idle one";
    "listener: timeout of a connection to its service", SERVICE_CONNECT_TIMEOUT, "fixed", "the service is on this machine or its network";
    "peer: clients of its local port", LISTENER_CONNECTIONS_MAX, "the peer's `limits.connections`", "on every transport; further clients are closed";
    "peer, and a listener's service: connections that are opened at once", DIALS_AT_ONCE, "the peer's `limits.handshakes`; a service: fixed", "further clients wait for their turn";
    "listener: connections that are opened at once to a service on loopback or a Unix socket", LOCAL_DIALS_AT_ONCE, "fixed", "more would only compete for the service's backlog";
    "peer, and a listener's service: attempts for one client", DIAL_ATTEMPTS_MAX, "fixed", "only before the client's first byte is sent";
    "listeners of a node with `service` or `health`", OFFERED_MAX, "fixed", "the report of its services fits into one request";
    "peers of a worker with `service`", CALLED_MAX, "fixed", "they are part of that report";
    "replicas of a service that a caller uses", REPLICAS_MAX, "fixed", "each change sends the whole list to each caller";
    "h2 and quic: round trip of a long link", format!("{LONG_LINK_MILLIS} ms"), "fixed", "below it, a stream buffers at most 1 MiB";
    "h2 and quic: window of a stream on a long link", format!("{} MiB", LONG_LINK_WINDOW >> 20), "fixed", "200 MB/s at a round trip of 80 ms";
    "h2 and quic: unread data of a connection on a long link", format!("{} MiB", LONG_LINK_BUDGET >> 20), "1 MiB more for each of `limits.streams` above 100", "only readers that lag use this memory";
    "listener: keys of bearer tokens are fetched every", BEARER_KEYS_REFRESH, "`bearer.refresh`", "a key that the identity provider has removed is accepted for this long";
    "listener: longest lifetime of a bearer token", BEARER_LIFETIME_MAX, "`bearer.max_lifetime`", "it cannot be revoked";
    "listener: largest bearer token", format!("{} KiB", BEARER_BYTES_MAX >> 10), "`bearer.max_bytes`", "a JWT from Entra ID with 200 groups has about 11 KiB";
    "connection: idle timeout", "none", "`limits.idle_timeout`", "a database session may be idle for days";
    "connection: idle timeout after one side has closed", HALF_CLOSED_TIMEOUT, "`limits.half_closed_timeout`", "the client may be gone, and must not hold the connection for ever";
    "health and metrics on loopback: connections", METRICS_CONNECTIONS_MAX, "fixed", "every user of the machine can connect: a new one closes the oldest";
    "health and metrics on loopback: lifetime of a connection", METRICS_CONNECTION_LIFETIME, "fixed", "it has one request, which takes milliseconds";
    "metrics over mutual TLS: port of a manager", MANAGER_METRICS_TLS_PORT, "`--metrics-tls-listen`", "open only with `--metrics-for`";
    "metrics over mutual TLS: port of a worker", WORKER_METRICS_TLS_PORT, "`--metrics-tls-listen`", "a worker and a manager can share a machine";
    "`node shadow`: how long a caller is remembered", RECENT_CALLER_TIME, "fixed", "daily jobs count too";
    "`node shadow`: remembered callers", RECENT_CALLERS_MAX, "fixed", "each takes about 3 KiB; at the limit, the older half is dropped";
    "node: size of the audit log", format!("{} MiB, and the previous file", AUDIT_FILE_BYTES_MAX >> 20), "fixed", "about 40,000 events, or hours of an attack";
    "node: rejected callers per minute with their own audit events", AUDITED_CALLERS_MAX, "fixed", "the others share one event with a count: they cannot fill the disk";
    "ACME: timeout of `dns_hook`", ACME_HOOK_TIMEOUT, "`dns_hook_timeout`", "the API of a DNS provider answers sooner";
    "file descriptors that a daemon needs", OPEN_FILES_MIN, "`LimitNOFILE`", "it raises its limit as far as allowed, and warns below this";
    "port for ACME, CRLs and OCSP", PUBLIC_PORT, "`cluster init --public-listen`, `manager start --public-listen`", "next to the API's port, at the same address";
    "application certificate lifetime", "that of nodes", "`--leaf-lifetime` of `cluster init`, `cluster set`, `token create`", "the profile `short` has six days";
    "longest lifetime of a certificate of `cert sign --cluster`", MANUAL_LIFETIME_MAX, "fixed", "the intermediate CA for applications is replaced a year before it expires";
    "warning before a manually issued certificate expires", MANUAL_WARNING, "fixed", "a person has to install the next one";
    "shortest warning before a manually issued certificate expires", MANUAL_WARNING_MIN, "fixed", "a shorter warning can fall on days off";
    "longest lifetime of a temporary client certificate", TEMPORARY_LIFETIME_MAX, "fixed", "its expiry is planned, so it raises no alarm";
    "workload certificate lifetime", WORKLOAD_LIFETIME, "`lifetime` of a workload", "most SPIFFE libraries read no CRL";
    "entries in `certificates`, and in `workloads`", PROGRAMS_MAX, "fixed", "a worker reports all of them in one message";
    "ACME: lifetime of an order", ORDER_LIFETIME, "fixed", "a person may have to set a DNS record";
    "ACME: lifetime of a valid authorization", PROOF_LIFETIME, "fixed", "renewals within this time need no new challenge";
    "ACME: failed challenges of one account for one name within an hour", FAILED_PROOFS_MAX, "fixed", "more would only repeat the error";
    "ACME: authorizations and certificates of one account in a day", ACCOUNT_RECORDS_MAX, "fixed", "a Kubernetes cluster has one account";
    "manager: connections to the port for ACME, CRLs and OCSP", PUBLIC_CONNECTIONS_MAX, "fixed", "a new one closes the oldest";
    "manager: connections to that port from one network", PUBLIC_PER_NETWORK_MAX, "fixed", "one IPv4 address, or IPv6 /64, cannot take all of them";
    "manager: lifetime of such a connection", PUBLIC_CONNECTION_LIFETIME, "fixed", "an order takes seconds";
    "API address", API_LISTEN, "`cluster init --listen`, `manager start --listen`", "managers are reached from other machines";
}
