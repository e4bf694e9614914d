//! A peer: a local port whose clients are proxied to another node's listener, or a link to that node.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Lifetime, UnixTime, error_code};
use certus_runtime::clock::jitter;
use certus_runtime::metrics::Side;
use certus_runtime::net::listen::ConnectionSlot;
use certus_runtime::report::audit::ConnectionDetails;
use certus_tls::{Admission, Credentials};
use certus_transport::postgres;
use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::accept::ConnectionHandler;
use crate::context::ProxyContext;
use crate::dialer::dial::{accepts_several, party_of, sends_early_data};
use crate::dialer::entries::Entries;
use crate::dialer::failover::{Call, Failed, Failover, Opened};
use crate::dialer::replica::Replica;
use crate::dialer::replicas::Replicas;
use crate::dialer::transport_probe::can_explain;
use crate::replaceable::Replaceable;
use crate::shutdown::ShutdownSignal;
use crate::spec::{PeerSpec, Transport};
use crate::stream::break_log::{BreakLog, BrokenConnection};
use crate::stream::connection::relay_connection;
use crate::stream::early_data::EarlyData;
use crate::stream::errors::{explain_tunnel_error, no_response};
use crate::stream::link;
use crate::stream::socket::Reset;
use crate::stream::transport_stream::TransportStream;

/// The backoff for a broken link. Most links break because the peer restarts; a peer that is back is linked
/// within a minute.
const RELINK: Backoff = Backoff::new(Duration::from_millis(400), Duration::from_secs(40));
/// A link that lasted longer than this was accepted. A refusal takes less time.
const LINK_ACCEPTED: Duration = Duration::from_secs(10);
/// How long either side of PostgreSQL may take for its first message, as its own `authentication_timeout`.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Outbound {
    pub(crate) spec: PeerSpec,
    context: ProxyContext,
    replicas: Replicas,
    /// When its settings came into force.
    pub(crate) since: UnixTime,
    break_log: BreakLog,
}

impl Replaceable for Outbound {
    fn drain(&self) -> Lifetime {
        self.spec.times.drain
    }

    fn adopt_policy(&self, next: &Outbound) -> usize {
        self.entries().adopt_policy(next.entries())
    }

    fn adopt_credentials(&self, next: &Outbound) -> bool {
        self.entries().adopt_credentials(next.entries())
    }

    fn recheck_connections(&self) -> usize {
        self.entries().recheck_connections()
    }
}

impl Outbound {
    pub(crate) fn new(spec: PeerSpec, credentials: &Credentials, context: ProxyContext) -> Outbound {
        let replicas = Replicas::new(&spec, Entries::new(&spec, credentials), context.clone());
        Outbound {
            since: context.wallet.own().now(),
            spec,
            context,
            replicas,
            break_log: BreakLog::default(),
        }
    }

    pub(crate) fn entries(&self) -> &Entries {
        &self.replicas.entries
    }

    /// Closes the shared connections.
    pub(crate) async fn close(&self) {
        self.replicas.close().await;
    }

    /// Returns whether the link with `party` is failing. With several replicas, it is while that one is set aside.
    pub(crate) fn is_failing(&self, party: &str, has_last_attempt_failed: bool) -> bool {
        let is_own = party_of(&self.spec, None) == party;
        match &*self.replicas.known() {
            [] => has_last_attempt_failed && is_own,
            [_] if self.spec.discovered().is_none() => {
                has_last_attempt_failed
                    && (is_own || accepts_several(&self.spec) && party.starts_with("spiffe://"))
            }
            several => several.iter().any(|one| one.is_failing() && one.dialer.party(None) == party),
        }
    }

    async fn open(&self, early_data: &mut EarlyData) -> Result<Opened, Failed> {
        let on_aside = |replica: &Replica, why: Diagnostic| match why.code {
            error_code::DRAINED => {
                tracing::info!(
                    name = self.spec.name,
                    address = replica.dialer.address,
                    "a replica is drained"
                );
            }
            _ => self.failed(
                Some(replica),
                why.fact("effect", "the replica is set aside, and another took the call"),
            ),
        };
        Failover { spec: &self.spec, replicas: &self.replicas, on_aside: &on_aside }.open(early_data).await
    }

    fn details<'a>(&'a self, replica: Option<&'a Replica>) -> ConnectionDetails<'a> {
        let PeerSpec { name, transport, address, .. } = &self.spec;
        let own = ConnectionDetails {
            side: Side::Client,
            name,
            transport: transport.as_str(),
            remote: address,
            peer: "",
        };
        replica.map_or(own, |replica| replica.dialer.details())
    }

    fn failed(&self, replica: Option<&Replica>, why: Diagnostic) {
        let party = replica.map_or_else(|| party_of(&self.spec, None), |replica| replica.dialer.party(None));
        self.count_failed(replica, &party, &why);
        self.record(replica, why);
    }

    /// Records the failure of a connection that was counted as accepted, but on which the service has sent nothing.
    fn failed_late(&self, call: &Call, why: Diagnostic, admission: &Admission) {
        self.count_failed_late(&call.replica, &why, admission);
        self.record(Some(&call.replica), why);
    }

    fn record(&self, replica: Option<&Replica>, why: Diagnostic) {
        let ConnectionDetails { side, name, transport, remote, .. } = self.details(replica);
        self.context.failures.record(side, name, transport, remote, &self.spec.id.to_string(), why);
    }

    fn count_failed(&self, replica: Option<&Replica>, peer: &str, why: &Diagnostic) {
        let details = ConnectionDetails { peer, ..self.details(replica) };
        self.context.links.failed(details, why, false, self.context.wallet.own().now());
    }

    fn count_failed_late(&self, replica: &Replica, why: &Diagnostic, admission: &Admission) {
        let peer = replica.dialer.party(Some(admission));
        self.context.links.retract(&self.spec.name, &peer);
        self.count_failed(Some(replica), &peer, why);
    }

    fn count_accepted(&self, call: &Call, admission: &Admission) {
        let Outbound { spec, context, .. } = self;
        let peer = call.replica.dialer.party(Some(admission));
        context.links.accepted(Side::Client, &spec.name, &peer, context.wallet.own().now());
        if accepts_several(spec) && !call.has_others {
            context.links.reached(&spec.name, &party_of(spec, None));
        }
    }

    fn report_cut(&self, replica: &Replica, admission: &Admission) {
        if admission.cut().is_some() {
            let peer = replica.dialer.party(Some(admission));
            self.context.report_cut(ConnectionDetails { peer: &peer, ..replica.dialer.details() }, admission);
        }
    }

    /// Keeps a link to the peer open until the shutdown, for peers without a local port.
    pub(crate) async fn keep_linked(self: Arc<Self>, shutdown: ShutdownSignal) {
        let name = &self.spec.name;
        let mut failures = 0;
        let mut no_data = EarlyData::default();
        loop {
            let opened = tokio::select! {
                () = shutdown.closing.cancelled() => return,
                opened = self.open(&mut no_data) => opened,
            };
            let began = Instant::now();
            match opened {
                Ok(Opened { tunnel, admission, call }) => {
                    tracing::info!(name, peer = %self.spec.id, "linked to a peer");
                    self.context.metrics.linked(name, true);
                    self.count_accepted(&call, &admission);
                    let broken = link::hold(tunnel, &admission, &shutdown, || ()).await;
                    self.context.metrics.linked(name, false);
                    self.report_cut(&call.replica, &admission);
                    if let Some(why) = broken {
                        self.log_break(&call, why, &admission);
                    }
                }
                Err(failed) => drop(self.failed_to_open(failed, &shutdown.closing).await),
            }
            if shutdown.closing.is_cancelled() {
                return;
            }
            failures = if began.elapsed() > LINK_ACCEPTED { 1 } else { failures + 1 };
            tokio::select! {
                () = shutdown.closing.cancelled() => return,
                () = tokio::time::sleep(RELINK.jittered(failures, jitter())) => {}
            }
        }
    }

    /// Records that the peer could not be reached, after a probe for another transport, unless `stop` comes first.
    async fn failed_to_open(&self, (replica, mut why): Failed, stop: &CancellationToken) -> Diagnostic {
        if let Some(replica) = &replica {
            let probing = Box::pin(replica.dialer.probe_transport(why.clone()));
            why = stop.run_until_cancelled(probing).await.unwrap_or(why);
        }
        self.failed(replica.as_deref(), why.clone());
        why
    }

    /// Logs a connection that broke after it was established.
    fn log_break(&self, call: &Call, why: Diagnostic, admission: &Admission) {
        if why.code == error_code::PEER_REJECTED_US {
            // In TLS 1.3 the handshake ends before the peer has verified our certificate.
            self.context.metrics.late_refusal();
            call.broke(&why);
            return self.failed_late(call, why, admission);
        }
        let spec = &self.spec;
        let broken = BrokenConnection { name: &spec.name, peer: &spec.id.to_string(), from: None, why: &why };
        self.break_log.log(&broken, admission.cut().is_some());
    }

    /// Records a connection that the peer broke before the service sent anything.
    async fn ended_without_response(
        &self,
        call: &Call,
        why: Diagnostic,
        admission: &Admission,
        shutdown: &ShutdownSignal,
    ) {
        call.broke(&no_response(&why));
        // Over TCP nothing is agreed on before the service's first byte, so the peer may use another
        // transport. Over the others it has answered already.
        let dialer = &call.replica.dialer;
        if dialer.spec.transport == Transport::Tcp {
            let probed = tokio::select! {
                () = shutdown.ending.cancelled() => return self.log_break(call, why, admission),
                probed = Box::pin(dialer.probe_transport(why.clone())) => probed,
            };
            if probed.code == error_code::TRANSPORT_DIFFERS {
                return self.failed_late(call, probed, admission);
            }
        }
        self.failed_late(call, no_response(&why), admission);
    }
}

/// Passes the first message of a PostgreSQL client to the server, and its answer back.
async fn start_postgres_session(
    tunnel: &mut TransportStream,
    plain: &mut (impl AsyncWrite + Unpin),
    startup: &[u8],
) -> Result<(), Diagnostic> {
    let answer = timeout(STARTUP_TIMEOUT, postgres::start_session(tunnel, startup)).await;
    let answer = answer
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|error| explain_tunnel_error(&error).unwrap_or_else(|| no_response(&error)))?;
    // The relay notices a client that has left.
    let _ = plain.write_all(&answer).await;
    Ok(())
}

/// Returns true if the peer broke the connection, and not because it rejected us.
fn is_broken_by_peer(why: &Diagnostic) -> bool {
    ![error_code::BACKEND, error_code::PEER_REJECTED_US, error_code::UNAVAILABLE, error_code::IDLE_TIMEOUT]
        .contains(&why.code)
}

impl ConnectionHandler for Outbound {
    fn name(&self) -> &str {
        &self.spec.name
    }

    fn connections_max(&self) -> usize {
        self.spec.connections_max
    }

    fn rejected(&self, _from: SocketAddr, why: Diagnostic) {
        self.too_many_clients(why);
    }

    fn proxy(
        self: Arc<Self>,
        plain: TcpStream,
        from: SocketAddr,
        slot: ConnectionSlot,
        shutdown: ShutdownSignal,
    ) -> impl Future<Output = ()> + Send {
        // Clients of a local port need no authentication.
        slot.authenticated();
        self.serve(plain, from, slot, shutdown).map(drop)
    }
}

impl Outbound {
    /// Records that a client was closed because of the limit.
    pub(crate) fn too_many_clients(&self, why: Diagnostic) {
        let replicas = self.replicas.known();
        self.failed(
            replicas.first().map(Arc::as_ref),
            why.hint("raise `limits.connections` in this peer's own entry"),
        );
    }

    /// Proxies one client until its connection ends. `_slot` counts it meanwhile. Returns why it has failed, if it has.
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut plain: impl AsyncRead + AsyncWrite + Reset + Unpin,
        from: impl Display,
        _slot: impl Sized,
        shutdown: ShutdownSignal,
    ) -> Option<Diagnostic> {
        // Every end is a reset, unless the relay passes on a clean one.
        plain.reset();
        let name = self.spec.name.as_str();
        let peer = &self.spec.id;
        let early_data =
            if sends_early_data(&self.spec) { EarlyData::read(&mut plain) } else { Ok(EarlyData::default()) };
        let mut early_data = match early_data {
            Ok(early_data) => early_data,
            Err(error) => {
                tracing::debug!(name, %from, %error, "a client left at once");
                return None;
            }
        };
        let mut startup = None;
        if self.spec.transport == Transport::Postgres {
            let reading = shutdown
                .ending
                .run_until_cancelled(timeout(STARTUP_TIMEOUT, postgres::read_startup(&mut plain)));
            let Some(Ok(Ok(read))) = Box::pin(reading).await else {
                tracing::debug!(name, %from, "a client sent no startup message of PostgreSQL");
                return None;
            };
            startup = Some(read);
        }
        let began = Instant::now();
        let opened = tokio::select! {
            () = shutdown.ending.cancelled() => return None,
            // Boxed, so that the memory of the handshake is freed before the relay begins.
            opened = Box::pin(self.open(&mut early_data)) => opened,
        };
        let Opened { mut tunnel, admission, call } = match opened {
            Ok(opened) => opened,
            // Recorded before the client sees the reset. A probe would make the client wait.
            Err((replica, why))
                if replica.as_ref().is_none_or(|one| !can_explain(&one.dialer.spec, &why)) =>
            {
                self.failed(replica.as_deref(), why.clone());
                return Some(why);
            }
            Err(failed) => {
                drop(plain);
                return Some(Box::pin(self.failed_to_open(failed, &shutdown.ending)).await);
            }
        };
        self.context.metrics.time_proxy_setup(Side::Client, began);
        if let Some(startup) = startup {
            let starting = Box::pin(start_postgres_session(&mut tunnel, &mut plain, &startup));
            match shutdown.ending.run_until_cancelled(starting).await {
                Some(Ok(())) => {}
                Some(Err(why)) => {
                    call.broke(&why);
                    self.failed(Some(&call.replica), why.clone());
                    return Some(why);
                }
                None => return None,
            }
        }
        self.count_accepted(&call, &admission);
        let times = self.spec.times;
        let close_notify = self.spec.tls.close_notify;
        let relaying =
            relay_connection(tunnel, plain, Some(early_data), times, close_notify, &admission, &shutdown);
        let (bytes, ended) = relaying.await;
        let to_service = bytes.to_service;
        let to_client = bytes.to_client;
        self.context.metrics.proxied(Side::Client, ended.is_ok(), to_service, to_client);
        self.report_cut(&call.replica, &admission);
        match ended.clone() {
            Ok(how) => tracing::debug!(name, %from, %peer, to_service, to_client, how, "a connection ended"),
            Err(why) => {
                tracing::debug!(name, %from, to_service, to_client, "bytes of a broken connection");
                let is_expected = admission.cut().is_some() || shutdown.ending.is_cancelled();
                if to_client == 0 && !is_expected && why.code == error_code::BACKEND {
                    self.count_failed_late(&call.replica, &why, &admission);
                }
                if to_client > 0 || is_expected || !is_broken_by_peer(&why) {
                    self.log_break(&call, why, &admission);
                } else {
                    Box::pin(self.ended_without_response(&call, why, &admission, &shutdown)).await;
                }
            }
        }
        ended.err()
    }
}
