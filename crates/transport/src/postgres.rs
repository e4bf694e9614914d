//! PostgreSQL's negotiation before TLS and its cancel keys, for clients and servers (its manual, "Frontend/Backend Protocol").

use std::io;
use std::ops::{ControlFlow, RangeInclusive};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// The ALPN protocol, which libpq offers from version 17 on.
pub const ALPN: &[u8] = b"postgresql";

/// SSLRequest: the length 8, and a code instead of the protocol version.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
/// GSSENCRequest, which libpq sends first if its user has a Kerberos ticket.
const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30];
/// The code of a CancelRequest, which the server does not answer.
const CANCEL_CODE: [u8; 4] = [0x04, 0xd2, 0x16, 0x2e];
/// The length of a CancelRequest. Its key has 4 bytes, and up to 256 since protocol 3.2.
const CANCEL_BYTES: RangeInclusive<usize> = 16..=268;
/// The code of AuthenticationSASL, which the names of the mechanisms follow.
const SASL_CODE: [u8; 4] = [0, 0, 0, 10];
/// A client asks once for each kind of encryption.
const REQUESTS_MAX: usize = 2;
/// The server's own limit for a startup message is 10,000 bytes. Its first answers are shorter.
const MESSAGE_BYTES_MAX: usize = 16 << 10;
/// The pause while a request has arrived in part.
const PEEK_PAUSE: Duration = Duration::from_millis(20);

/// Sends an `SSLRequest`. Returns the server's answer unless it agrees. Reads one byte only, so that no
/// plaintext can pass as a part of the TLS session.
///
/// # Errors
/// The connection broke.
pub async fn request_tls<S: AsyncRead + AsyncWrite + Unpin>(
    server: &mut S,
) -> io::Result<Result<(), String>> {
    server.write_all(&SSL_REQUEST).await?;
    Ok(match server.read_u8().await? {
        b'S' => Ok(()),
        b'N' => Err("N: TLS is not available".to_owned()),
        other => Err(char::from(other).escape_default().to_string()),
    })
}

/// How a listener's client continues after its requests for encryption.
pub enum Opening {
    /// With a TLS handshake.
    Tls,
    /// With this CancelRequest in plaintext, which is still unread.
    Cancel(Vec<u8>),
    /// With other plaintext.
    Plaintext,
}

/// Answers the requests of a listener's client.
pub async fn offer_tls(client: &mut TcpStream) -> io::Result<Opening> {
    let mut first = [0; 8];
    let mut requests = 0;
    while requests < REQUESTS_MAX {
        match client.peek(&mut first).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            // Not the length of a message: the client begins with the handshake (`sslnegotiation=direct`).
            _ if first[0] != 0 => return Ok(Opening::Tls),
            1..8 => tokio::time::sleep(PEEK_PAUSE).await,
            _ if first == SSL_REQUEST => {
                client.read_exact(&mut first).await?;
                return client.write_all(b"S").await.map(|()| Opening::Tls);
            }
            _ if first == GSS_REQUEST => {
                client.read_exact(&mut first).await?;
                client.write_all(b"N").await?;
                requests += 1;
            }
            _ => break,
        }
    }
    let [length @ .., _, _, _, _] = first;
    let length = u32::from_be_bytes(length) as usize;
    if first[4..] != CANCEL_CODE || !CANCEL_BYTES.contains(&length) {
        return Ok(Opening::Plaintext);
    }
    let mut request = vec![0; length];
    while client.peek(&mut request).await? < length {
        tokio::time::sleep(PEEK_PAUSE).await;
    }
    Ok(Opening::Cancel(request))
}

/// Returns the process id and secret key in a CancelRequest, as BackendKeyData has them.
pub fn key_of_cancel(request: &[u8]) -> &[u8] {
    request.get(8..).unwrap_or_default()
}

/// Finds BackendKeyData in the first messages of a server.
#[derive(Default)]
pub struct CancelKeyFinder {
    /// The beginning of a message.
    pending: Vec<u8>,
}

impl CancelKeyFinder {
    /// Takes the next data from the server. Breaks with the process id and secret key, or with `None` if the session
    /// begins without them.
    pub fn feed(&mut self, data: &[u8]) -> ControlFlow<Option<Vec<u8>>> {
        self.pending.extend_from_slice(data);
        while let Some(&[kind, ref length @ ..]) = self.pending.first_chunk::<5>() {
            let length = u32::from_be_bytes(*length) as usize;
            // ReadyForQuery ends the start of a session.
            if kind == b'Z' || !(4..=MESSAGE_BYTES_MAX).contains(&length) {
                return ControlFlow::Break(None);
            }
            let Some(body) = self.pending.get(5..=length) else { break };
            if kind == b'K' {
                return ControlFlow::Break(Some(body.to_vec()));
            }
            self.pending.drain(..=length);
        }
        ControlFlow::Continue(())
    }
}

/// Returns the ErrorResponse for a client without TLS.
pub fn tls_required() -> Vec<u8> {
    message(b'E', b"SFATAL\0VFATAL\0C28000\0Mthis port accepts only TLS: use sslmode=verify-full\0\0")
}

/// Reads the startup message of a client of a peer's local port. That port has no TLS, so requests for encryption
/// are declined.
pub async fn read_startup<S: AsyncRead + AsyncWrite + Unpin>(client: &mut S) -> io::Result<Vec<u8>> {
    for _ in 0..=REQUESTS_MAX {
        let startup = read_with_length(client).await?;
        if startup != SSL_REQUEST && startup != GSS_REQUEST {
            return Ok(startup);
        }
        client.write_all(b"N").await?;
    }
    Err(io::ErrorKind::InvalidData.into())
}

/// Sends the startup message, and returns the server's answer for the client. Over TLS the server offers channel
/// binding. The client has no TLS to bind to, and libpq refuses such an offer, so it is left out.
pub async fn start_session<S: AsyncRead + AsyncWrite + Unpin>(
    server: &mut S,
    startup: &[u8],
) -> io::Result<Vec<u8>> {
    server.write_all(startup).await?;
    server.flush().await?;
    if startup.get(4..8) == Some(&CANCEL_CODE) {
        return Ok(Vec::new());
    }
    let mut answer = Vec::new();
    let mut kind = server.read_u8().await?;
    // NegotiateProtocolVersion precedes the request for authentication.
    if kind == b'v' {
        answer = message(kind, &read_with_length(server).await?[4..]);
        kind = server.read_u8().await?;
    }
    if kind != b'R' {
        answer.push(kind);
        return Ok(answer);
    }
    let mut body = read_with_length(server).await?.split_off(4);
    if let Some(mechanisms) = body.strip_prefix(&SASL_CODE) {
        let unbound =
            mechanisms.split_inclusive(|byte| *byte == 0).filter(|name| !name.ends_with(b"-PLUS\0"));
        body = SASL_CODE.iter().chain(unbound.flatten()).copied().collect();
    }
    answer.extend(message(kind, &body));
    Ok(answer)
}

/// Reads a length that counts itself, and the bytes after it. Returns both.
async fn read_with_length<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    if !(4..=MESSAGE_BYTES_MAX).contains(&(length as usize)) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a message of PostgreSQL"));
    }
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.resize(length as usize, 0);
    stream.read_exact(&mut bytes[4..]).await?;
    Ok(bytes)
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap_or(u32::MAX);
    [&[kind][..], &length.to_be_bytes(), body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cancel_key_is_found_however_the_messages_are_split() {
        let (authenticated, ready) = (message(b'R', &[0; 4]), message(b'Z', b"I"));
        let status = message(b'S', b"application_name\0K\0");
        let key = message(b'K', &[7; 36]);
        for (messages, expected) in [
            (vec![&authenticated, &status, &key, &ready], Some(vec![7; 36])),
            (vec![&authenticated, &ready, &key], None),
            (vec![&b"HTTP/1.1 400".to_vec()], None),
        ] {
            let data: Vec<u8> = messages.into_iter().flatten().copied().collect();
            for size in 1..=data.len() {
                let mut finder = CancelKeyFinder::default();
                let found = data.chunks(size).try_for_each(|chunk| finder.feed(chunk));
                assert_eq!(found, ControlFlow::Break(expected.clone()), "{size}");
            }
        }
    }
}
