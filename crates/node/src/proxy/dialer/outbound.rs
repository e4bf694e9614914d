//! A peer: a local port whose clients are proxied to another node's listener, or a link to that node.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Lifetime, error_code};
use certus_runtime::clock::jitter;
use certus_runtime::metrics::Side;
use certus_runtime::net::listen::ConnectionSlot;
use certus_tls::Admission;
use certus_transport::postgres;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::proxy::accept::ConnectionHandler;
use crate::proxy::dialer::dial::{Dialer, party_of};
use crate::proxy::dialer::transport_probe::can_explain;
use crate::proxy::replaceable::Replaceable;
use crate::proxy::shutdown::ShutdownSignal;
use crate::proxy::stream::break_log::{BreakLog, BrokenConnection};
use crate::proxy::stream::connection::relay_connection;
use crate::proxy::stream::early_data::EarlyData;
use crate::proxy::stream::errors::{explain_tunnel_error, no_response};
use crate::proxy::stream::link;
use crate::proxy::stream::socket::Reset;
use crate::proxy::stream::transport_stream::TransportStream;
use crate::report::audit::ConnectionDetails;
use crate::spec::{PeerId, Transport};

/// The backoff for a broken link. Most links break because the peer restarts; a peer that is back is linked
/// within a minute.
const RELINK: Backoff = Backoff::new(Duration::from_millis(400), Duration::from_secs(40));
/// A link that lasted longer than this was accepted. A refusal takes less time.
const LINK_ACCEPTED: Duration = Duration::from_secs(10);
/// How long either side of PostgreSQL may take for its first message, as its own `authentication_timeout`.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Outbound {
    pub(crate) dialer: Dialer,
    break_log: BreakLog,
}

impl Replaceable for Outbound {
    fn drain(&self) -> Lifetime {
        self.dialer.drain()
    }

    fn adopt_policy(&self, next: &Outbound) -> usize {
        self.dialer.adopt_policy(&next.dialer)
    }

    fn adopt_credentials(&self, next: &Outbound) -> bool {
        self.dialer.adopt_credentials(&next.dialer)
    }

    fn recheck_connections(&self) -> usize {
        self.dialer.recheck_connections()
    }
}

impl Outbound {
    pub(crate) fn new(dialer: Dialer) -> Outbound {
        Outbound { dialer, break_log: BreakLog::default() }
    }

    fn failed(&self, why: Diagnostic) {
        self.count_failed(&self.dialer.party(None), &why);
        self.record(why);
    }

    /// Records the failure of a connection that was counted as accepted.
    fn failed_late(&self, why: Diagnostic, admission: &Admission) {
        self.count_failed_late(&why, admission);
        self.record(why);
    }

    fn record(&self, why: Diagnostic) {
        let ConnectionDetails { side, name, transport, remote, .. } = self.dialer.details();
        self.dialer.context.failures.record(
            side,
            name,
            transport,
            remote,
            &self.dialer.spec.id.to_string(),
            why,
        );
    }

    fn count_failed(&self, peer: &str, why: &Diagnostic) {
        let context = &self.dialer.context;
        let details = ConnectionDetails { peer, ..self.dialer.details() };
        context.links.failed(details, why, false, context.wallet.own().now());
    }

    fn count_failed_late(&self, why: &Diagnostic, admission: &Admission) {
        let peer = self.dialer.party(Some(admission));
        self.dialer.context.links.retract(&self.dialer.spec.name, &peer);
        self.count_failed(&peer, why);
    }

    fn count_accepted(&self, admission: &Admission) {
        let Dialer { spec, context, .. } = &self.dialer;
        let peer = self.dialer.party(Some(admission));
        context.links.accepted(Side::Client, &spec.name, &peer, context.wallet.own().now());
        if spec.id == PeerId::ByName {
            context.links.reached(&spec.name, &party_of(spec, None));
        }
    }

    fn report_cut(&self, admission: &Admission) {
        if admission.cut().is_some() {
            let peer = self.dialer.party(Some(admission));
            self.dialer
                .context
                .report_cut(ConnectionDetails { peer: &peer, ..self.dialer.details() }, admission);
        }
    }

    /// Keeps a link to the peer open until the shutdown, for peers without a local port.
    pub(crate) async fn keep_linked(self: Arc<Self>, shutdown: ShutdownSignal) {
        let name = &self.dialer.spec.name;
        let mut failures = 0;
        let mut no_data = EarlyData::default();
        loop {
            let opened = tokio::select! {
                () = shutdown.closing.cancelled() => return,
                opened = self.dialer.open(&mut no_data) => opened,
            };
            let began = Instant::now();
            match opened {
                Ok((tunnel, admission)) => {
                    tracing::info!(name, peer = %self.dialer.spec.id, "linked to a peer");
                    self.dialer.context.metrics.linked(name, true);
                    self.count_accepted(&admission);
                    let broken = link::hold(tunnel, &admission, &shutdown, || ()).await;
                    self.dialer.context.metrics.linked(name, false);
                    self.report_cut(&admission);
                    if let Some(why) = broken {
                        self.log_break(why, &admission);
                    }
                }
                Err(why) => tokio::select! {
                    () = shutdown.closing.cancelled() => return self.failed(why),
                    why = self.dialer.probe_transport(why.clone()) => self.failed(why),
                },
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

    /// Records that the peer could not be reached, after a probe for another transport.
    async fn failed_to_open(&self, why: Diagnostic, shutdown: &ShutdownSignal) {
        let why = tokio::select! {
            () = shutdown.ending.cancelled() => why,
            why = Box::pin(self.dialer.probe_transport(why.clone())) => why,
        };
        self.failed(why);
    }

    /// Logs a connection that broke after it was established.
    fn log_break(&self, why: Diagnostic, admission: &Admission) {
        if why.code == error_code::PEER_REJECTED_US {
            // In TLS 1.3 the handshake ends before the peer has verified our certificate.
            self.dialer.context.metrics.late_refusal();
            return self.failed_late(why, admission);
        }
        let spec = &self.dialer.spec;
        let broken = BrokenConnection { name: &spec.name, peer: &spec.id.to_string(), from: None, why: &why };
        self.break_log.log(&broken, admission.cut().is_some());
    }

    /// Records a connection that the peer broke before the service sent anything.
    async fn ended_without_response(
        &self,
        why: Diagnostic,
        admission: &Admission,
        shutdown: &ShutdownSignal,
    ) {
        // Over TCP nothing is agreed on before the service's first byte, so the peer may use another
        // transport. Over the others it has answered already.
        if self.dialer.spec.transport == Transport::Tcp {
            let probed = tokio::select! {
                () = shutdown.ending.cancelled() => return self.log_break(why, admission),
                probed = Box::pin(self.dialer.probe_transport(why.clone())) => probed,
            };
            if probed.code == error_code::TRANSPORT_DIFFERS {
                return self.failed_late(probed, admission);
            }
        }
        self.failed_late(no_response(&why), admission);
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
        &self.dialer.spec.name
    }

    fn connections_max(&self) -> usize {
        self.dialer.spec.connections_max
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
        self.serve(plain, from, slot, shutdown)
    }
}

impl Outbound {
    /// Records that a client was closed because of the limit.
    pub(crate) fn too_many_clients(&self, why: Diagnostic) {
        self.failed(why.hint("raise `limits.connections` in this peer's own entry"));
    }

    /// Proxies one client until its connection ends. `_slot` counts it meanwhile.
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut plain: impl AsyncRead + AsyncWrite + Reset + Unpin,
        from: impl Display,
        _slot: impl Sized,
        shutdown: ShutdownSignal,
    ) {
        // Every end is a reset, unless the relay passes on a clean one.
        plain.reset();
        let name = self.dialer.spec.name.as_str();
        let peer = &self.dialer.spec.id;
        let early_data = if self.dialer.sends_early_data() {
            EarlyData::read(&mut plain)
        } else {
            Ok(EarlyData::default())
        };
        let mut early_data = match early_data {
            Ok(early_data) => early_data,
            Err(error) => return tracing::debug!(name, %from, %error, "a client left at once"),
        };
        let mut startup = None;
        if self.dialer.spec.transport == Transport::Postgres {
            let reading = shutdown
                .ending
                .run_until_cancelled(timeout(STARTUP_TIMEOUT, postgres::read_startup(&mut plain)));
            let Some(Ok(Ok(read))) = Box::pin(reading).await else {
                return tracing::debug!(name, %from, "a client sent no startup message of PostgreSQL");
            };
            startup = Some(read);
        }
        let began = Instant::now();
        let opened = tokio::select! {
            () = shutdown.ending.cancelled() => return,
            // Boxed, so that the memory of the handshake is freed before the relay begins.
            opened = Box::pin(self.dialer.open(&mut early_data)) => opened,
        };
        let (mut tunnel, admission) = match opened {
            Ok(opened) => opened,
            // Recorded before the client sees the reset. A probe would make the client wait.
            Err(why) if !can_explain(&self.dialer.spec, &why) => return self.failed(why),
            Err(why) => {
                drop(plain);
                return self.failed_to_open(why, &shutdown).await;
            }
        };
        self.dialer.context.metrics.time_proxy_setup(Side::Client, began);
        if let Some(startup) = startup {
            let starting = Box::pin(start_postgres_session(&mut tunnel, &mut plain, &startup));
            match shutdown.ending.run_until_cancelled(starting).await {
                Some(Ok(())) => {}
                failed => {
                    failed.into_iter().filter_map(Result::err).for_each(|why| self.failed(why));
                    return;
                }
            }
        }
        self.count_accepted(&admission);
        let times = self.dialer.spec.times;
        let close_notify = self.dialer.spec.tls.close_notify;
        let relaying =
            relay_connection(tunnel, plain, Some(early_data), times, close_notify, &admission, &shutdown);
        let (bytes, ended) = relaying.await;
        let to_service = bytes.to_service;
        let to_client = bytes.to_client;
        self.dialer.context.metrics.proxied(Side::Client, ended.is_ok(), to_service, to_client);
        self.report_cut(&admission);
        match ended {
            Ok(how) => tracing::debug!(name, %from, %peer, to_service, to_client, how, "a connection ended"),
            Err(why) => {
                tracing::debug!(name, %from, to_service, to_client, "bytes of a broken connection");
                let is_expected = admission.cut().is_some() || shutdown.ending.is_cancelled();
                if to_client == 0 && !is_expected && why.code == error_code::BACKEND {
                    self.count_failed_late(&why, &admission);
                }
                if to_client > 0 || is_expected || !is_broken_by_peer(&why) {
                    return self.log_break(why, &admission);
                }
                self.ended_without_response(why, &admission, &shutdown).await;
            }
        }
    }
}
