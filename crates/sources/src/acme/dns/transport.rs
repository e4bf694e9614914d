//! Sends a DNS message over UDP, and over TCP if the answer is truncated or does not come (RFC 7766 5).

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use certus_runtime::net::connect::{connect_tcp, first_of};
use certus_runtime::net::lookup_timeout;
use certus_runtime::net::resolve::resolve;
use futures_util::future::{Either, select};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::message::{is_truncated, responds_to};

/// How long a name server may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A datagram without an answer is sent again after this time. After the first timeout, TCP is tried too.
const RESEND: Duration = Duration::from_secs(2);
/// Without EDNS a datagram has 512 bytes, but some servers send more.
const DATAGRAM_BYTES_MAX: usize = 4_096;

/// Sends a message to `server`, `HOST:PORT`, and returns the answer.
pub(super) async fn exchange(server: &str, message: &[u8]) -> Result<Vec<u8>, Diagnostic> {
    let why = match lookup_timeout::timeout(TIMEOUT, exchange_udp_or_tcp(server, message)).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err((udp, tcp))) => format!("UDP: {udp}; TCP: {tcp}"),
        Err(_) => format!("no answer within {} s", TIMEOUT.as_secs()),
    };
    let unreached = Diagnostic::new(error_code::UNREACHABLE, "the name server was not reached");
    Err(unreached.fact("server", server).fact("because", why))
}

/// Returns the first answer, or the errors of UDP and of TCP.
async fn exchange_udp_or_tcp(server: &str, message: &[u8]) -> Result<Vec<u8>, (io::Error, io::Error)> {
    let mut udp = pin!(over_udp(server, message));
    let tcp = pin!(over_tcp(server, message));
    let first = match timeout(RESEND, &mut udp).await {
        Ok(outcome) => Either::Left((outcome, tcp)),
        Err(_) => select(udp, tcp).await,
    };
    match first {
        Either::Left((Ok(answer), _)) | Either::Right((Ok(answer), _)) => Ok(answer),
        Either::Left((Err(of_udp), tcp)) => tcp.await.map_err(|of_tcp| (of_udp, of_tcp)),
        Either::Right((Err(of_tcp), udp)) => udp.await.map_err(|of_udp| (of_udp, of_tcp)),
    }
}

async fn over_udp(server: &str, message: &[u8]) -> io::Result<Vec<u8>> {
    let addresses = resolve(server).await?;
    let mut failed = Vec::new();
    match first_of(addresses, |address| resend_until_answered(address, message), &mut failed).await {
        Some(answer) if is_truncated(&answer) => Err(io::Error::other("the answer is truncated")),
        Some(answer) => Ok(answer),
        None => Err(failed.pop().unwrap_or_else(|| io::ErrorKind::NotFound.into())),
    }
}

/// Sends the message until its answer comes. The caller limits the time.
async fn resend_until_answered(server: SocketAddr, message: &[u8]) -> io::Result<Vec<u8>> {
    let any: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    // Each query has a random source port, and the connected socket receives only from the server (RFC 5452 9.2).
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    loop {
        socket.send(message).await?;
        if let Ok(answer) = timeout(RESEND, receive(&socket, message)).await {
            return answer;
        }
    }
}

/// Waits for the answer to `message`, and ignores other datagrams.
async fn receive(socket: &UdpSocket, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let length = socket.recv(&mut datagram).await?;
        if responds_to(&datagram[..length], message) {
            datagram.truncate(length);
            return Ok(datagram);
        }
    }
}

async fn over_tcp(server: &str, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut tcp = connect_tcp(server).await?;
    let length = u16::try_from(message.len()).unwrap_or(u16::MAX).to_be_bytes();
    tcp.write_all(&[&length, message].concat()).await?;
    let mut answer = vec![0; tcp.read_u16().await?.into()];
    tcp.read_exact(&mut answer).await?;
    if responds_to(&answer, message) {
        Ok(answer)
    } else {
        Err(io::Error::other("the answer is for another question"))
    }
}
