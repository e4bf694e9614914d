//! Relays one proxied connection, and ends both of its sides.

use std::io;
use std::pin::pin;
use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{defaults, error_code};
use certus_runtime::clock::duration;
use certus_tls::Admission;
use tokio::io::{AsyncRead, AsyncWrite, split};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::context::node_stops;
use crate::shutdown::ShutdownSignal;
use crate::spec::{CloseNotify, Times};
use crate::stream::broken_end::{self, EndedSides};
use crate::stream::early_data::EarlyData;
use crate::stream::errors::explain_tunnel_error;
use crate::stream::idle_close::{Activity, Direction, IdleTimeout};
use crate::stream::relay::{RelayEnd, RelayError, Transferred, relay};
use crate::stream::socket::{CleanEnd, Reset, closed};
use crate::stream::transport_stream::TransportStream;
use crate::stream::when_woken::when_woken;

/// TCP sends this much without waiting for the peer (RFC 6928).
const INITIAL_WINDOW_BYTES: u64 = 14_600;

/// Relays until both directions have ended, either side breaks, a peer loses trust, or the node shuts down.
/// Returns how the connection ended, or why it broke; then neither side takes what it received for complete.
///
/// While the connection drains, or the node shuts down, it is closed as soon as it is idle. `early_data` is
/// what the client has sent already, if the client is on the plain side.
pub(crate) async fn relay_connection<P>(
    tunnel: TransportStream,
    plain: P,
    early_data: Option<EarlyData>,
    times: Times,
    close_notify: CloseNotify,
    admission: &Admission,
    shutdown: &ShutdownSignal,
) -> (Transferred, Result<&'static str, Diagnostic>)
where
    P: AsyncRead + AsyncWrite + Reset + Unpin,
{
    let cut = admission.cancelled();
    // Streams of a shared connection may finish while it drains. They are asked to end only if the node shuts
    // down.
    let draining = if tunnel.is_alone() { admission.draining() } else { CancellationToken::new() };
    let accepts_bare_end = close_notify == CloseNotify::Optional && matches!(tunnel, TransportStream::Tcp(_));
    let activity =
        Activity::new(draining, &shutdown.closing, tunnel.closes_both_ways(), shutdown.idle_time, times)
            .unless(shutdown.reprieve.as_deref())
            .accepting_bare_end(accepts_bare_end);
    let is_client_plain = early_data.is_some();
    tunnel.reset();
    let mut tunnel = split(CleanEnd(tunnel));
    let mut plain = split(CleanEnd(plain));
    let mut transferred = Transferred::default();
    let ending = pin!(shutdown.ending.cancelled());
    let ended = tokio::select! {
        biased;
        // Also wakes this task while both directions wait for the plain side.
        () = cut.cancelled() => None,
        () = when_woken(ending) => None,
        ended = relay(&mut tunnel, &mut plain, early_data, &mut transferred, &activity) => Some(ended),
    };
    // The futures that end a connection are boxed, so that open connections reserve no memory for them.
    let tunnel = tunnel.0.unsplit(tunnel.1).0;
    let tls_error = match &ended {
        Some(Err(RelayError::Tunnel(error))) if matches!(tunnel, TransportStream::Tcp(_)) => {
            Some(error.kind())
        }
        _ => None,
    };
    let outcome = match (admission.cut(), ended) {
        (Some(cut), _) => Err(cut.explain()),
        (None, Some(Err(error))) if tls_error == Some(io::ErrorKind::UnexpectedEof) => {
            // `tls: {close_notify: optional}` accepts this end.
            Err(explain(error).compared("close_notify", "an end without it"))
        }
        (None, Some(Err(error))) => Err(explain(error)),
        (None, Some(Ok(RelayEnd::Drained))) => {
            Box::pin(tunnel.close_drained()).await;
            return (transferred, Ok("drained"));
        }
        (None, Some(Ok(RelayEnd::Complete))) => Ok("both sides have ended"),
        // Its time to finish is over.
        (None, None) => Err(node_stops()),
    };
    let stall_timeout = duration(times.half_closed.unwrap_or(defaults::HALF_CLOSED_TIMEOUT));
    let sent = if is_client_plain { transferred.to_service } else { transferred.to_client };
    if let Err(why) = &outcome {
        let ended = ended_sides(&activity, is_client_plain, tls_error);
        let at_once = async {
            tokio::select! {
                () = cut.cancelled() => {}
                () = shutdown.ending.cancelled() => {}
            }
        };
        Box::pin(broken_end::end(tunnel, plain.0.unsplit(plain.1).0, ended, why, stall_timeout, at_once))
            .await;
    } else if let Some(tcp) = tunnel.socket().filter(|_| sent > INITIAL_WINDOW_BYTES) {
        drop(plain);
        let delivered = Box::pin(deliver_unless_cut(tcp, stall_timeout, admission, shutdown)).await;
        return (transferred, delivered.and(outcome));
    }
    (transferred, outcome)
}

/// Returns the sides of a broken connection that have been sent an end already.
fn ended_sides(
    activity: &Activity<'_>,
    is_client_plain: bool,
    tls_error: Option<io::ErrorKind>,
) -> EndedSides {
    let to_service = activity.has_sent_end(Direction::ToService);
    let to_client = activity.has_sent_end(Direction::ToClient);
    let (tunnel, plain) = if is_client_plain { (to_service, to_client) } else { (to_client, to_service) };
    // TLS answers invalid data with an alert, which a reset would overtake.
    EndedSides { tunnel: tunnel || tls_error == Some(io::ErrorKind::InvalidData), plain }
}

/// Keeps a complete connection until its send queue is empty, so that a cut can still drop the queue. After
/// `limit`, or at a shutdown, the system sends the rest.
async fn deliver_unless_cut(
    tcp: &TcpStream,
    limit: Duration,
    admission: &Admission,
    shutdown: &ShutdownSignal,
) -> Result<(), Diagnostic> {
    tokio::select! {
        biased;
        _ = timeout(limit, closed(tcp)) => return Ok(()),
        () = admission.cancelled().cancelled_owned() => {}
        () = shutdown.closing.cancelled() => {}
    }
    let Some(cut) = admission.cut() else { return Ok(()) };
    tcp.reset();
    Err(cut.explain())
}

fn explain(error: RelayError) -> Diagnostic {
    match error {
        RelayError::Tunnel(error) => explain_tunnel_error(&error).unwrap_or_else(|| {
            Diagnostic::new(error_code::PEER_UNREACHABLE, "the connection to the peer broke")
                .fact("the system says", error)
        }),
        RelayError::Plain(error) => {
            Diagnostic::new(error_code::BACKEND, "the plain side of the connection broke")
                .fact("the system says", error)
        }
        RelayError::LateData => {
            Diagnostic::new(error_code::UNAVAILABLE, "the client sent data after the connection was drained")
                .compared("nothing after the last response", "another request")
                .hint("the client can send it again over another connection")
        }
        RelayError::Idle(IdleTimeout { limit, is_half_closed }) => {
            let (what, key) = if is_half_closed {
                ("no data after one side had ended", "half_closed_timeout")
            } else {
                ("no data", "idle_timeout")
            };
            Diagnostic::new(error_code::IDLE_TIMEOUT, format!("the connection was idle: {what}"))
                .compared(format!("a byte within {limit}"), "none")
                .hint(format!("`limits: {{{key}: …}}` of the listener or peer sets the time"))
        }
    }
}
