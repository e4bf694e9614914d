//! Distinguishes TLS from plaintext by the first bytes of a connection, for listeners that accept both.
//!
//! The listener decides whether plaintext is accepted. No byte is lost: peeked bytes are read again.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::plaintext_clients::PlaintextConnection;
use crate::stream::vanished_peer::SocketWatch;

/// Three bytes identify a TLS handshake: the content type, and a version from 0x0300 (SSL 3.0) to 0x0304.
const HEAD_BYTES: usize = 3;

/// The kind of a connection's first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begins {
    /// A TLS handshake, even if only a part of its first three bytes has arrived: the time limit of TLS
    /// applies then.
    Tls,
    /// Other data, or the end of the connection.
    Plaintext,
    /// No data within the time limit. This counts as plaintext, because in many protocols the server sends
    /// first, such as SMTP and MySQL.
    Silent,
}

/// Returns what the first bytes of a connection are; `None` if more bytes are needed.
pub fn begins(bytes: &[u8]) -> Option<Begins> {
    // RFC 8446 5.1: content type 22, then the legacy version.
    match bytes {
        [0x16, 0x03, 0x00..=0x04, ..] => Some(Begins::Tls),
        [] | [0x16] | [0x16, 0x03] => None,
        _ => Some(Begins::Plaintext),
    }
}

/// The protocol of a client that does not use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlaintextProtocol {
    Http1,
    Http2,
    ProxyHeader,
    EndToEnd,
    Postgres,
    Unknown,
}

impl PlaintextProtocol {
    /// Recognises a protocol by the client's first bytes. PostgreSQL has a handshake of its own.
    pub(crate) fn of(first: &[u8]) -> PlaintextProtocol {
        let begins = |prefixes: &[&[u8]]| prefixes.iter().any(|prefix| first.starts_with(prefix));
        if begins(&[b"PRI * HTTP/2"]) {
            PlaintextProtocol::Http2
        } else if begins(&[b"GET ", b"HEAD ", b"POST ", b"PUT ", b"OPTIONS ", b"CONNECT "]) {
            PlaintextProtocol::Http1
        } else if begins(&[b"PROXY ", b"\r\n\r\n\0\r\nQUIT"]) {
            PlaintextProtocol::ProxyHeader
        } else if begins(&[&[0, 96]]) {
            PlaintextProtocol::EndToEnd
        } else {
            PlaintextProtocol::Unknown
        }
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            PlaintextProtocol::Http1 => "HTTP/1.1 without TLS",
            PlaintextProtocol::Http2 => "HTTP/2 without TLS",
            PlaintextProtocol::ProxyHeader => "a header of the PROXY protocol",
            PlaintextProtocol::EndToEnd => "an end-to-end session without TLS",
            PlaintextProtocol::Postgres => "a message of PostgreSQL",
            PlaintextProtocol::Unknown => "something without TLS",
        }
    }
}

/// Waits at most `limit` for enough bytes to distinguish the protocols. The returned stream yields them
/// again.
///
/// # Errors
/// The stream broke.
pub async fn sniff<IO>(io: IO, limit: Duration) -> io::Result<(Begins, Peeked<IO>)>
where
    IO: AsyncRead + Unpin,
{
    let mut peeked = Peeked::whole(io);
    let begin = match timeout(limit, peeked.peek()).await {
        Ok(begin) => begin?,
        // Bytes that had arrived are in the head.
        Err(_) if peeked.len == 0 => Begins::Silent,
        Err(_) => Begins::Tls,
    };
    Ok((begin, peeked))
}

/// A stream whose first bytes were peeked, and are read again.
pub struct Peeked<IO> {
    io: IO,
    head: [u8; HEAD_BYTES],
    /// The number of peeked bytes.
    len: usize,
    /// How many of them were read again.
    at: usize,
    /// Detects that the peer's machine vanished.
    watch: Option<Arc<SocketWatch>>,
    /// Is notified of the first byte.
    plaintext: Option<Arc<PlaintextConnection>>,
}

impl<IO: std::fmt::Debug> std::fmt::Debug for Peeked<IO> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peeked").field("io", &self.io).finish_non_exhaustive()
    }
}

impl<IO> Peeked<IO> {
    /// Wraps a stream of which nothing was peeked.
    pub fn whole(io: IO) -> Peeked<IO> {
        Peeked { io, head: [0; HEAD_BYTES], len: 0, at: 0, watch: None, plaintext: None }
    }

    /// Returns the inner stream. It does not yield the peeked bytes.
    pub fn inner(&self) -> &IO {
        &self.io
    }
}

impl<IO> Peeked<IO> {
    /// Returns true if no byte was peeked.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Notifies `plaintext` of the first byte; at once if a byte was peeked.
    pub(crate) fn counted_by(mut self, plaintext: Arc<PlaintextConnection>) -> Peeked<IO> {
        if self.is_empty() {
            self.plaintext = Some(plaintext);
        } else {
            plaintext.byte_received();
        }
        self
    }
}

impl Peeked<TcpStream> {
    /// Makes reads and writes fail once the peer's machine has vanished.
    pub(crate) fn with_watch(mut self) -> Peeked<TcpStream> {
        self.watch = SocketWatch::new(&self.io);
        self
    }
}

impl<IO: AsyncRead + Unpin> Peeked<IO> {
    /// Reads until the protocol is known. A client may send one byte at a time. No byte is lost if this is
    /// cancelled.
    pub(crate) async fn peek(&mut self) -> io::Result<Begins> {
        loop {
            if let Some(begin) = begins(&self.head[..self.len]) {
                return Ok(begin);
            }
            match self.io.read(&mut self.head[self.len..]).await? {
                0 => return Ok(Begins::Plaintext),
                count => self.len += count,
            }
        }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Peeked<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.at < this.len {
            let count = (this.len - this.at).min(buf.remaining());
            buf.put_slice(&this.head[this.at..this.at + count]);
            this.at += count;
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let polled = Pin::new(&mut this.io).poll_read(cx, buf);
        if buf.filled().len() > before
            && let Some(plaintext) = this.plaintext.take()
        {
            plaintext.byte_received();
        }
        match (polled, &this.watch) {
            (Poll::Pending, Some(watch)) => watch.poll_gone(cx),
            (polled, _) => polled,
        }
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Peeked<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match (Pin::new(&mut self.io).poll_write(cx, buf), &self.watch) {
            (Poll::Pending, Some(watch)) => watch.poll_gone(cx),
            (polled, _) => polled,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    async fn rest(mut peeked: Peeked<impl AsyncRead + Unpin>) -> Vec<u8> {
        let mut bytes = Vec::new();
        peeked.read_to_end(&mut bytes).await.unwrap();
        bytes
    }

    #[tokio::test]
    async fn tls_and_plaintext_are_distinguished_and_all_bytes_are_read() {
        let cases: [(&[u8], Begins); 10] = [
            (b"\x16\x03\x01\x02\x00\x01", Begins::Tls),
            (b"\x16\x03\x00", Begins::Tls),
            (b"\x16\x03\x04\x00\x05", Begins::Tls),
            (b"\x16\x03\x05\x00\x05", Begins::Plaintext),
            (b"\x16\x02\x01", Begins::Plaintext),
            (b"\x15\x03\x01", Begins::Plaintext),
            (b"GET / HTTP/1.1\r\n", Begins::Plaintext),
            (b"\x00", Begins::Plaintext),
            (b"\x16\x03", Begins::Plaintext),
            (b"", Begins::Plaintext),
        ];
        for (bytes, expected) in cases {
            let (begin, peeked) = sniff(bytes, LONG).await.unwrap();
            assert_eq!(begin, expected, "{bytes:x?}");
            assert_eq!(rest(peeked).await, bytes);
        }
    }

    #[tokio::test]
    async fn a_client_that_sends_single_bytes_is_recognised() {
        // A pipe of one byte passes on one byte at a time.
        let (mut client, server) = duplex(1);
        let client = tokio::spawn(async move { client.write_all(b"\x16\x03\x03\x00\x01rest").await });
        let (begin, peeked) = sniff(server, LONG).await.unwrap();
        assert_eq!(begin, Begins::Tls);
        let rest = tokio::spawn(rest(peeked));
        client.await.unwrap().unwrap();
        assert_eq!(rest.await.unwrap(), b"\x16\x03\x03\x00\x01rest");
    }

    #[tokio::test]
    async fn the_limit_ends_the_wait_and_loses_nothing() {
        let (mut client, server) = duplex(64);
        let (begin, mut peeked) = sniff(server, Duration::ZERO).await.unwrap();
        assert_eq!(begin, Begins::Silent);
        peeked.write_all(b"220 hello\r\n").await.unwrap();
        let mut greeting = [0; 11];
        client.read_exact(&mut greeting).await.unwrap();
        client.write_all(b"EHLO").await.unwrap();
        drop(client);
        assert_eq!(rest(peeked).await, b"EHLO");

        let (mut client, server) = duplex(64);
        client.write_all(b"\x16\x03").await.unwrap();
        let (begin, peeked) = sniff(server, Duration::from_millis(1)).await.unwrap();
        assert_eq!(begin, Begins::Tls);
        drop(client);
        assert_eq!(rest(peeked).await, b"\x16\x03");
    }

    #[tokio::test]
    async fn small_buffers_get_the_peeked_bytes_in_pieces() {
        let (_, mut peeked) = sniff(&b"\x16\x03\x01ab"[..], LONG).await.unwrap();
        let mut bytes = Vec::new();
        for _ in 0..5 {
            bytes.push(peeked.read_u8().await.unwrap());
        }
        assert_eq!(bytes, b"\x16\x03\x01ab");
    }
}
