//! Probes a peer that could not be reached: another transport than the configured one may answer at its
//! address.
//!
//! Only improves error messages. A probe presents no certificate and sends no application data.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{ErrorCode, error_code};
use certus_runtime::net::connect::{connect, first_of};
use certus_runtime::net::resolve::resolve;
use certus_tls::{Clock, HandshakeError, probe_alpn};
use tokio::io::AsyncReadExt;
use tokio::net::UdpSocket;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::context::{ALPN, ALPN_E2E};
use crate::spec::{PeerId, PeerSpec, Transport};

/// How often a peer is probed that fails again and again.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
const TCP_TIMEOUT: Duration = Duration::from_secs(1);
const TLS_TIMEOUT: Duration = Duration::from_secs(2);
const QUIC_TIMEOUT: Duration = Duration::from_millis(500);
/// The time within which a close counts as immediate. A full listener closes new connections at once.
const CLOSED_AT_ONCE: Duration = Duration::from_millis(500);

/// The kind of server that answers at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observed {
    /// TLS over TCP, with the transport if it is known.
    Tls(Option<Transport>),
    /// A server over TCP that answers without TLS.
    Plaintext,
    /// A server over TCP that closes the connection when TLS begins, as a listener that expects an end-to-end
    /// session does.
    ClosesOnTls,
    /// A server over TCP that closes every connection at once, as a full listener does.
    Full,
    Quic,
}

/// The last result for one peer, and its time.
#[derive(Default)]
pub(crate) struct TransportProbe(Mutex<Option<(Instant, Option<Observed>)>>);

impl TransportProbe {
    /// Returns `why`, or a better explanation if another transport answers.
    pub(crate) async fn explain(&self, spec: &PeerSpec, clock: &Clock, why: Diagnostic) -> Diagnostic {
        if !can_explain(spec, &why) {
            return why;
        }
        let mut last = self.0.lock().await;
        let observed = match *last {
            Some((at, observed)) if at.elapsed() < PROBE_INTERVAL => observed,
            _ => {
                let observed = probe(spec, clock).await;
                *last = Some((Instant::now(), observed));
                observed
            }
        };
        observed.and_then(|observed| explain(spec, observed, &why)).unwrap_or(why)
    }
}

/// Returns true if a probe could explain more than `why`. Behind a proxy it would reach only the proxy.
pub(crate) fn can_explain(spec: &PeerSpec, why: &Diagnostic) -> bool {
    spec.transport != Transport::Postgres
        && spec.alpn.is_none()
        && may_differ(why.code, spec.transport)
        && !spec.intermediary
        && spec.http_proxy.is_none()
}

/// Returns true if a different transport at the peer can cause this error.
fn may_differ(code: ErrorCode, transport: Transport) -> bool {
    match code {
        error_code::HANDSHAKE_FAILED
        | error_code::HANDSHAKE_TIMEOUT
        | error_code::PEER_UNREACHABLE
        | error_code::TRANSPORT_BROKEN
        | error_code::TRANSPORT_CLOSED
        | error_code::TRANSPORT_SILENT
        | error_code::TRANSPORT_DIFFERS => true,
        // An HTTP server may refuse a WebSocket with a response.
        error_code::STREAM_REFUSED => transport == Transport::Ws,
        _ => false,
    }
}

async fn probe(spec: &PeerSpec, clock: &Clock) -> Option<Observed> {
    let address = &spec.address;
    let all = [ALPN, ALPN_E2E, b"http/1.1", b"h2"];
    match alpn_of(address, &all, clock).await {
        Ok(Some(protocol)) => {
            let found = transport_of(&protocol);
            // Another server that supports several protocols may have selected another one.
            let expected =
                if spec.transport == Transport::Quic { &[][..] } else { protocols_of(spec.transport) };
            let is_supported = ![Some(spec.transport), Some(Transport::Tcp)].contains(&found)
                && !expected.is_empty()
                && matches!(alpn_of(address, expected, clock).await, Ok(Some(_)));
            Some(Observed::Tls(if is_supported { Some(spec.transport) } else { found }))
        }
        Ok(None) => Some(Observed::Tls(None)),
        Err(error) => match error.kind() {
            io::ErrorKind::InvalidData => Some(Observed::Plaintext),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                Some(if closes_at_once(address).await { Observed::Full } else { Observed::ClosesOnTls })
            }
            io::ErrorKind::ConnectionRefused | io::ErrorKind::TimedOut => {
                let answers = spec.transport != Transport::Quic && quic_answers(address).await;
                answers.then_some(Observed::Quic)
            }
            _ => None,
        },
    }
}

/// Returns the ALPN protocol that the server at `address` selects. The error is `TimedOut` if the address
/// does not answer, and `WouldBlock` if its server does not answer TLS.
async fn alpn_of(address: &str, protocols: &[&[u8]], clock: &Clock) -> io::Result<Option<Vec<u8>>> {
    let tcp = connect(address, TCP_TIMEOUT).await?;
    let protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    let selected = timeout(TLS_TIMEOUT, probe_alpn(tcp, protocols, clock.clone())).await;
    selected.unwrap_or_else(|_| Err(io::ErrorKind::WouldBlock.into()))
}

/// Returns true if the server at `address` closes a connection on which nothing was sent.
async fn closes_at_once(address: &str) -> bool {
    let closed = async {
        let Ok(mut tcp) = connect(address, TCP_TIMEOUT).await else { return false };
        !matches!(tcp.read(&mut [0]).await, Ok(1))
    };
    timeout(CLOSED_AT_ONCE, closed).await.unwrap_or(false)
}

fn protocols_of(transport: Transport) -> &'static [&'static [u8]] {
    match transport {
        Transport::Tcp | Transport::Quic => &[ALPN, ALPN_E2E],
        Transport::Postgres => &[certus_transport::postgres::ALPN],
        Transport::H2 => &[b"h2"],
        Transport::Ws => &[b"http/1.1"],
    }
}

fn transport_of(protocol: &[u8]) -> Option<Transport> {
    let over_tcp = [Transport::Tcp, Transport::H2, Transport::Ws];
    over_tcp.into_iter().find(|transport| protocols_of(*transport).contains(&protocol))
}

/// Returns true if a QUIC server is at `address`. Such a server answers a reserved version with Version
/// Negotiation (RFC 9000 6.1).
async fn quic_answers(address: &str) -> bool {
    let attempt = |to: SocketAddr| async move { is_quic(to).await.filter(|is_quic| *is_quic).ok_or(()) };
    let answered = async {
        let addresses = resolve(address).await.ok()?;
        first_of(addresses, attempt, &mut Vec::new()).await
    };
    timeout(QUIC_TIMEOUT, answered).await.ok().flatten().unwrap_or(false)
}

/// Sends a reserved version, and waits for the answer without a time limit.
pub(super) async fn is_quic(to: SocketAddr) -> Option<bool> {
    let any: SocketAddr = match to {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await.ok()?;
    socket.connect(to).await.ok()?;
    // A long header, a reserved version and two ids. Servers do not answer shorter packets (RFC 9000 5.2.2).
    let mut hello = [0; 1_200];
    hello[..7].copy_from_slice(&[0xc0, 0x5a, 0x5a, 0x5a, 0x5a, 8, 0x33]);
    hello[14] = 8;
    socket.send(&hello).await.ok()?;
    let mut answer = [0; 1_500];
    let count = socket.recv(&mut answer).await.ok()?;
    let [first, version @ .., _] = answer[..count].first_chunk::<6>()?;
    Some(first & 0x80 != 0 && *version == [0; 4])
}

/// Compares the configured transport with the observed one. Returns `None` if the difference explains
/// nothing.
fn explain(spec: &PeerSpec, observed: Observed, why: &Diagnostic) -> Option<Diagnostic> {
    let ours = spec.transport;
    let is_plaintext = spec.plaintext;
    let expected = if is_plaintext { format!("{ours} without TLS") } else { format!("{ours} over TLS") };
    let same = |other: Transport| {
        format!("set `transport: {other}` for this peer, or `transport: {ours}` for that listener")
    };
    let (actual, hint) = match observed {
        Observed::Full if ours != Transport::Quic => {
            let busy = HandshakeError::Busy.explain();
            return Some(busy.fact("address", &spec.address).fact("at first", &why.message));
        }
        Observed::Quic => ("quic".to_owned(), same(Transport::Quic)),
        Observed::Tls(Some(Transport::H2))
            if ours == Transport::Tcp && spec.id == PeerId::ByName && !is_plaintext =>
        {
            let hint = "set `alpn: h2` for a server of gRPC or HTTP/2, or `transport: h2` for an `h2` listener of Certus";
            ("h2 over TLS".to_owned(), hint.to_owned())
        }
        // A `ws` listener completes this handshake, so the server is one of HTTPS, and `why` has its reason.
        Observed::Tls(Some(Transport::Ws))
            if ours == Transport::Tcp && !is_plaintext && why.code == error_code::HANDSHAKE_FAILED =>
        {
            return None;
        }
        Observed::Tls(Some(other)) if other != ours => (format!("{other} over TLS"), same(other)),
        Observed::Tls(Some(_)) if is_plaintext => {
            let hint = "remove `plaintext: true` from this peer, or set it for that listener";
            (format!("{ours} over TLS"), hint.to_owned())
        }
        Observed::Tls(None) if is_plaintext || ours == Transport::Quic => (
            "TLS over TCP".to_owned(),
            "compare `transport` and `plaintext` of the peer and the listener".to_owned(),
        ),
        Observed::Plaintext | Observed::ClosesOnTls | Observed::Full if ours == Transport::Quic => {
            ("another protocol over TCP".to_owned(), "give this peer the listener's `transport`".to_owned())
        }
        Observed::Plaintext | Observed::ClosesOnTls if !is_plaintext => {
            let answers = observed == Observed::Plaintext;
            let actual =
                if answers { "no TLS" } else { "a server that closes the connection when TLS begins" };
            let hint = "set `plaintext: true` for this peer if the listener has it, or `transport: postgres` for \
                        PostgreSQL; else another program uses the port";
            (actual.to_owned(), hint.to_owned())
        }
        _ => return None,
    };
    let differs = Diagnostic::new(error_code::TRANSPORT_DIFFERS, "the peer uses another transport");
    Some(
        differs
            .compared(expected, actual)
            .fact("address", &spec.address)
            .fact("at first", &why.message)
            .hint(hint),
    )
}

#[cfg(test)]
mod tests {
    use certus_pki::SpiffeId;

    use super::*;

    #[test]
    fn the_configured_transport_explains_nothing() {
        let id: SpiffeId = "spiffe://prod/worker/web-1".parse().unwrap();
        let why = Diagnostic::new(error_code::HANDSHAKE_FAILED, "no");
        for transport in Transport::ALL {
            let mut spec = PeerSpec::new("web", id.clone(), transport, "a:1", "b:1");
            assert_eq!(explain(&spec, Observed::Tls(Some(transport)), &why), None);
            spec.plaintext = true;
            assert_eq!(explain(&spec, Observed::Plaintext, &why).is_some(), transport == Transport::Quic);
        }
    }
}
