//! The metrics of a node. Expiry is an absolute timestamp, which collectors compare with their own clock.

mod durations;
mod side_tasks;
mod source_status;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use certus_pki::{Certificate, Epoch, SpiffeId, UnixTime};
use certus_tls::HandshakeError;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use durations::Durations;
use side_tasks::SideTasks;

pub use side_tasks::SideTask;
#[doc(hidden)]
pub use source_status::SourceStatus;

/// Registers fields of `$metrics`, each with its name and its help text.
#[doc(hidden)]
#[macro_export]
macro_rules! register {
    ($registry:ident, $metrics:ident, { $($field:ident as $name:literal: $help:literal;)* }) => {
        $($registry.register($name, $help, $metrics.$field.clone());)*
    };
}

/// The metrics of one process. Cheap to clone; all clones are the same.
#[derive(Clone)]
pub struct Metrics(Arc<Families>);

struct Families {
    certificate_not_after: Family<CertificateLabels, Gauge>,
    certificate_not_before: Family<CertificateLabels, Gauge>,
    handshakes: Family<HandshakeLabels, Counter>,
    renewals: Family<OutcomeLabel, Counter>,
    unsaved: Gauge,
    connections_cut: Counter,
    connections_live: Gauge,
    carried: Family<ConnectionLabels, Counter>,
    bytes: Family<BytesLabels, Counter>,
    revocations: Gauge,
    watch_contact: Gauge,
    clock_offset: Gauge,
    revocations_stale: Gauge,
    epoch_generation: Gauge,
    epoch_revision: Gauge,
    accept_failures: Counter,
    plaintext: Family<NameLabel, Counter>,
    silent: Family<NameLabel, Counter>,
    plaintext_live: Family<NameLabel, Gauge>,
    plaintext_last: Family<NameLabel, Gauge>,
    plaintext_watched: Family<NameLabel, Gauge>,
    expired: Family<NameLabel, Counter>,
    links: Family<NameLabel, Gauge>,
    acme_due: Family<NameLabel, Gauge>,
    acme_failures: Family<NameLabel, Counter>,
    durations: Durations,
    side_tasks: SideTasks,
    sources: Sources,
    ready: Gauge,
    cluster: Family<NodeLabels, Gauge>,
}

/// The identity of the node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeLabels {
    cluster: String,
    role: String,
    id: String,
    version: &'static str,
}

/// The status of the sources of certificates and roots.
#[derive(Default)]
struct Sources {
    read_at: Family<SourceLabel, Gauge>,
    not_after: Family<SourceLabel, Gauge>,
    not_before: Family<SourceLabel, Gauge>,
    reloads: Family<SourceLabel, Gauge>,
    failures: Family<SourceLabel, Gauge>,
    taken: Family<SourceLabel, Counter>,
    refused: Family<SourceLabel, Counter>,
    failing: Family<SourceLabel, Gauge>,
    watching: Family<SourceLabel, Gauge>,
    crl_this_update: Family<SourceLabel, Gauge>,
    crl_next_update: Family<SourceLabel, Gauge>,
    /// The sources that were reported last.
    names: parking_lot::Mutex<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SourceLabel {
    source: String,
}

/// This node's side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    /// This node accepted the connection.
    Server,
    /// This node opened the connection.
    Client,
}

impl Side {
    #[doc(hidden)]
    pub const fn as_str(self) -> &'static str {
        match self {
            Side::Server => "server",
            Side::Client => "client",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CertificateLabels {
    certificate: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HandshakeLabels {
    side: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConnectionLabels {
    side: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BytesLabels {
    side: &'static str,
    direction: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NameLabel {
    name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabel {
    outcome: &'static str,
}

impl Metrics {
    /// Creates all metrics with the value 0, for every outcome. A first failure is then an increase, and not
    /// a new time series.
    pub fn new() -> Metrics {
        let families = Families {
            certificate_not_after: Family::default(),
            certificate_not_before: Family::default(),
            handshakes: Family::default(),
            renewals: Family::default(),
            unsaved: Gauge::default(),
            connections_cut: Counter::default(),
            connections_live: Gauge::default(),
            carried: Family::default(),
            bytes: Family::default(),
            revocations: Gauge::default(),
            watch_contact: Gauge::default(),
            clock_offset: Gauge::default(),
            revocations_stale: Gauge::default(),
            epoch_generation: Gauge::default(),
            epoch_revision: Gauge::default(),
            accept_failures: Counter::default(),
            plaintext: Family::default(),
            silent: Family::default(),
            plaintext_live: Family::default(),
            plaintext_last: Family::default(),
            plaintext_watched: Family::default(),
            expired: Family::default(),
            links: Family::default(),
            acme_due: Family::default(),
            acme_failures: Family::default(),
            durations: Durations::new(),
            side_tasks: SideTasks::default(),
            sources: Sources::default(),
            ready: Gauge::default(),
            cluster: Family::default(),
        };
        for side in [Side::Server, Side::Client] {
            for outcome in HandshakeError::LABELS.into_iter().chain([OK]) {
                let _ = families.handshakes.get_or_create(&HandshakeLabels { side: side.as_str(), outcome });
            }
            for outcome in [OK, FAILED] {
                let _ = families.carried.get_or_create(&ConnectionLabels { side: side.as_str(), outcome });
            }
            for direction in [TO_SERVICE, TO_CLIENT] {
                let _ = families.bytes.get_or_create(&BytesLabels { side: side.as_str(), direction });
            }
        }
        for outcome in [OK, FAILED] {
            let _ = families.renewals.get_or_create(&OutcomeLabel { outcome });
        }
        Metrics(Arc::new(families))
    }

    /// Registers all metrics in `registry`, with the prefix `certus_`.
    pub fn register(&self, registry: &mut Registry) {
        let n = &*self.0;
        let registry = registry.sub_registry_with_prefix("certus");
        register!(registry, n, {
            certificate_not_after as "certificate_not_after_seconds":
                "Expiry of the node's own certificate, its intermediate CA and its root, Unix time";
            certificate_not_before as "certificate_not_before_seconds":
                "Begin of the validity of the node's own certificate, Unix time";
            handshakes as "handshakes": "TLS handshakes by side and outcome";
            renewals as "renewals": "Renewals of the node's own certificate";
            unsaved as "certificate_unsaved":
                "1 while the node's own certificate is in memory only, because the disk cannot be written";
            connections_cut as "connections_cut":
                "Open connections that were terminated, for any reason: trust, time, policy or configuration";
            connections_live as "connections_live": "Open TLS connections";
            carried as "connections_carried": "Proxied connections that have ended, by side and outcome";
            bytes as "carried_bytes": "Bytes of proxied connections that have ended, towards the service and back";
            revocations as "revocations_enforced": "Revocations that the node enforces";
            watch_contact as "watch_contact_timestamp_seconds": "Last message of a manager on the watch stream, Unix time";
            clock_offset as "clock_offset_seconds": "The manager's clock minus this machine's";
            revocations_stale as "revocations_stale":
                "1 after no contact with a manager for longer than revocation_stale_after";
            epoch_generation as "epoch_generation": "Generation of the current trust";
            epoch_revision as "epoch_revision": "Revision of the current trust";
            accept_failures as "accept_failures": "Errors of the system when accepting a connection";
            plaintext as "plaintext_connections": "Plaintext connections that a permissive listener accepted";
            silent as "silent_connections":
                "Connections to a listener that ended before the client sent a byte, such as health checks";
            plaintext_live as "plaintext_live": "Open plaintext connections of a permissive listener";
            plaintext_last as "plaintext_last_timestamp_seconds":
                "When the last plaintext connection began or ended, Unix time; absent if there was none";
            plaintext_watched as "plaintext_watched_since_timestamp_seconds":
                "Since when plaintext connections of a permissive listener are recorded, Unix time";
            expired as "expired_admitted": "Connections of peers with an expired certificate, accepted by allow_expired";
            links as "peer_linked": "1 while the link to a peer is open";
            acme_due as "acme_renewal_due_timestamp_seconds":
                "When a certificate of an ACME CA is renewed, or the next try begins, Unix time";
            acme_failures as "acme_failures": "Tries to get a certificate from an ACME CA that failed";
        });
        n.durations.register(registry);
        n.side_tasks.register(registry);
        n.sources.register(registry);
        register!(registry, n, {
            ready as "ready": "1 when the node is ready";
            cluster as "cluster_info": "1, with the cluster's name and the node's identity as labels";
        });
    }

    /// Counts one handshake.
    pub fn handshake(&self, side: Side, outcome: Result<(), &HandshakeError>) {
        let outcome = outcome.err().map_or(OK, HandshakeError::label);
        self.0.handshakes.get_or_create(&HandshakeLabels { side: side.as_str(), outcome }).inc();
    }

    /// Counts a refusal that arrived after the handshake: in TLS 1.3 a client gets it with its first read.
    pub fn late_refusal(&self) {
        let (side, outcome) = (Side::Client.as_str(), "peer_rejected_us");
        self.0.handshakes.get_or_create(&HandshakeLabels { side, outcome }).inc();
    }

    /// Sets the validity period of the node's own certificate, and the expiry of its issuer and root.
    pub fn certificates(&self, leaf: &Certificate, issuer: UnixTime, root: UnixTime) {
        for (certificate, at) in [("leaf", leaf.not_after), ("issuer", issuer), ("root", root)] {
            self.0.certificate_not_after.get_or_create(&CertificateLabels { certificate }).set(at.secs());
        }
        let first = &self.0.certificate_not_before;
        first.get_or_create(&CertificateLabels { certificate: "leaf" }).set(leaf.not_before.secs());
        if let Ok(SpiffeId { cluster, role, id }) = leaf.identity() {
            let cluster = cluster.to_string();
            let role = role.to_string();
            let id = id.to_string();
            let version = env!("CARGO_PKG_VERSION");
            self.0.cluster.get_or_create(&NodeLabels { cluster, role, id, version }).set(1);
        }
    }

    /// Counts one renewal that succeeded.
    pub fn renewed(&self) {
        self.0.renewals.get_or_create(&OutcomeLabel { outcome: OK }).inc();
    }

    /// Counts one renewal that failed.
    pub fn renewal_failed(&self) {
        self.0.renewals.get_or_create(&OutcomeLabel { outcome: FAILED }).inc();
    }

    /// Sets whether the current certificate could not be written to the disk.
    #[doc(hidden)]
    pub fn unsaved(&self, unsaved: bool) {
        self.0.unsaved.set(i64::from(unsaved));
    }

    /// Returns the numbers of successful and failed renewals.
    pub fn renewals(&self) -> (u64, u64) {
        let count = |outcome| self.0.renewals.get_or_create(&OutcomeLabel { outcome }).get();
        (count(OK), count(FAILED))
    }

    /// Sets the epoch of the current trust, and the number of its revocations.
    pub fn trust(&self, epoch: Epoch, revocations: usize) {
        self.0.epoch_generation.set(gauge(epoch.generation));
        self.0.epoch_revision.set(gauge(epoch.revision));
        self.0.revocations.set(gauge(revocations as u64));
    }

    /// Counts connections that were cut. Call it only with the reports of a registry, so that none counts
    /// twice.
    pub fn cut(&self, connections: usize) {
        self.0.connections_cut.inc_by(connections as u64);
    }

    /// Sets the number of open connections.
    pub fn live(&self, connections: usize) {
        self.0.connections_live.set(gauge(connections as u64));
    }

    /// Counts a proxied connection that has ended, and its bytes.
    #[doc(hidden)]
    pub fn proxied(&self, side: Side, ok: bool, to_service: u64, to_client: u64) {
        let side = side.as_str();
        let outcome = if ok { OK } else { FAILED };
        self.0.carried.get_or_create(&ConnectionLabels { side, outcome }).inc();
        for (direction, bytes) in [(TO_SERVICE, to_service), (TO_CLIENT, to_client)] {
            self.0.bytes.get_or_create(&BytesLabels { side, direction }).inc_by(bytes);
        }
    }

    /// Sets the time of the last contact with a manager.
    pub fn contact(&self, at: UnixTime) {
        self.0.watch_contact.set(at.secs());
        self.0.revocations_stale.set(0);
    }

    /// Sets how far the manager's clock is ahead of this machine's.
    #[doc(hidden)]
    pub fn clock_offset(&self, seconds: i64) {
        self.0.clock_offset.set(seconds);
    }

    /// Notes that revocation data is stale.
    pub fn stale(&self) {
        self.0.revocations_stale.set(1);
    }

    /// Counts an error of the system's `accept`.
    pub fn accept_failed(&self) {
        self.0.accept_failures.inc();
    }

    /// Counts a plaintext connection of a permissive listener.
    pub fn plaintext_accepted(&self, listener: &str) {
        self.0.plaintext.get_or_create(&NameLabel { name: listener.to_owned() }).inc();
    }

    /// Counts a connection that ended before the client sent a byte.
    #[doc(hidden)]
    pub fn silent(&self, listener: &str) {
        self.0.silent.get_or_create(&NameLabel { name: listener.to_owned() }).inc();
    }

    /// Sets the time since which the plaintext clients of a permissive listener are recorded.
    #[doc(hidden)]
    pub fn plaintext_watched(&self, listener: &str, since: UnixTime) {
        let label = NameLabel { name: listener.to_owned() };
        self.0.plaintext_watched.get_or_create(&label).set(since.secs());
        self.0.plaintext_live.get_or_create(&label).set(0);
    }

    /// Sets when the last plaintext connection began or ended, and how many are open.
    #[doc(hidden)]
    pub fn plaintext_seen(&self, listener: &str, at: UnixTime, live: u64) {
        let label = NameLabel { name: listener.to_owned() };
        self.0.plaintext_last.get_or_create(&label).set(at.secs());
        self.0.plaintext_live.get_or_create(&label).set(gauge(live));
    }

    /// Counts a peer that was accepted with an expired certificate.
    #[doc(hidden)]
    pub fn expired_admitted(&self, name: &str) {
        self.0.expired.get_or_create(&NameLabel { name: name.to_owned() }).inc();
    }

    /// Sets when a certificate of an ACME CA is renewed.
    #[doc(hidden)]
    pub fn acme_due(&self, names: &str, at: UnixTime) {
        self.0.acme_due.get_or_create(&NameLabel { name: names.to_owned() }).set(at.secs());
    }

    /// Counts a failed try to get a certificate from an ACME CA.
    #[doc(hidden)]
    pub fn acme_failed(&self, names: &str) {
        self.0.acme_failures.get_or_create(&NameLabel { name: names.to_owned() }).inc();
    }

    /// Sets whether the link to a peer is open.
    pub fn linked(&self, peer: &str, up: bool) {
        self.0.links.get_or_create(&NameLabel { name: peer.to_owned() }).set(i64::from(up));
    }

    /// Removes the gauges of sources that are no longer in use, so that their alerts end.
    #[doc(hidden)]
    pub fn retain_sources(&self, names: Vec<String>) {
        let all = &self.0.sources;
        let mut last = all.names.lock();
        for source in last.drain(..).filter(|name| !names.contains(name)) {
            let label = SourceLabel { source };
            let gauges = [&all.read_at, &all.not_after, &all.not_before, &all.failing, &all.watching];
            for family in gauges.into_iter().chain([
                &all.reloads,
                &all.failures,
                &all.crl_this_update,
                &all.crl_next_update,
            ]) {
                family.remove(&label);
            }
            all.taken.remove(&label);
            all.refused.remove(&label);
        }
        *last = names;
    }

    /// Sets the status of one source of certificates or roots.
    #[doc(hidden)]
    pub fn source(&self, name: &str, status: &SourceStatus) {
        let label = SourceLabel { source: name.to_owned() };
        let all = &self.0.sources;
        all.read_at.get_or_create(&label).set(status.generation_read_at.secs());
        if let Some((not_before, not_after)) = status.not_before.zip(status.not_after) {
            all.not_before.get_or_create(&label).set(not_before.secs());
            all.not_after.get_or_create(&label).set(not_after.secs());
        }
        if let Some((this_update, next_update)) = status.crl_due {
            all.crl_this_update.get_or_create(&label).set(this_update.secs());
            all.crl_next_update.get_or_create(&label).set(next_update.secs());
        } else {
            all.crl_this_update.remove(&label);
            all.crl_next_update.remove(&label);
        }
        all.reloads.get_or_create(&label).set(gauge(status.reloads));
        all.failures.get_or_create(&label).set(gauge(status.failures));
        // The source counts by itself, so these counters are set to its values.
        all.taken.get_or_create(&label).inner().store(status.reloads, Ordering::Relaxed);
        all.refused.get_or_create(&label).inner().store(status.failures, Ordering::Relaxed);
        all.failing.get_or_create(&label).set(i64::from(status.last_failure.is_some()));
        all.watching.get_or_create(&label).set(i64::from(status.watching));
    }

    /// Sets whether a source of keys for bearer tokens cannot be used.
    #[doc(hidden)]
    pub fn source_failing(&self, name: &str, is_failing: bool) {
        self.0.sources.failing.get_or_create(&SourceLabel { source: name.to_owned() }).set(is_failing.into());
    }

    /// Sets whether the node is ready.
    pub fn ready(&self, ready: bool) {
        self.0.ready.set(i64::from(ready));
    }
}

impl Sources {
    fn register(&self, registry: &mut Registry) {
        let mut each =
            |name, help, family: &Family<SourceLabel, Gauge>| registry.register(name, help, family.clone());
        each(
            "source_read_timestamp_seconds",
            "When the current generation was read, Unix time",
            &self.read_at,
        );
        each("source_not_after_seconds", "Expiry of a source's certificate, Unix time", &self.not_after);
        each(
            "source_not_before_seconds",
            "Begin of the validity of a source's certificate, Unix time",
            &self.not_before,
        );
        each(
            "source_crl_this_update_seconds",
            "Issue of the CRL that is due first, Unix time",
            &self.crl_this_update,
        );
        each(
            "source_crl_next_update_seconds",
            "When the first CRL is outdated, Unix time",
            &self.crl_next_update,
        );
        each("source_reloads", "As source_generations_total, which has the right type", &self.reloads);
        each("source_failures", "As source_refusals_total, which has the right type", &self.failures);
        each("source_failing", "1 while the material of a source cannot be used", &self.failing);
        each(
            "source_watching",
            "1 while the system reports changes; the source is polled in any case",
            &self.watching,
        );
        register!(registry, self, {
            taken as "source_generations": "Generations of a source that were accepted after the first";
            refused as "source_refusals": "Reads of a source that failed";
        });
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

const OK: &str = "ok";
const FAILED: &str = "failed";
const TO_SERVICE: &str = "towards";
const TO_CLIENT: &str = "back";

fn gauge(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
