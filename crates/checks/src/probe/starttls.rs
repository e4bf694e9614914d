//! STARTTLS: the exchange before the TLS handshake, for protocols that begin in plaintext.

use std::io;

use certus_cli::args::Starttls;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Longer than any reply before TLS.
const REPLY_BYTES_MAX: usize = 16 << 10;

/// LDAP's extended request 1.3.6.1.4.1.1466.20037 (RFC 4511 4.14.1), as message 1.
const LDAP_REQUEST: &[u8; 31] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";

/// MySQL's capability flag `CLIENT_SSL`.
const MYSQL_SSL: u16 = 0x0800;
/// The start of MySQL's SSLRequest: 32 bytes as packet 1; `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SSL` and
/// `CLIENT_SECURE_CONNECTION`; packets up to 16 MiB; UTF-8. Zeros fill the rest.
const MYSQL_REQUEST: [u8; 13] = [32, 0, 0, 1, 0x01, 0x8a, 0, 0, 0, 0, 0, 1, 33];

/// Why a server did not change to TLS.
pub(super) enum StarttlsError {
    /// The connection broke.
    Broken(io::Error),
    /// The server refused; its reply.
    Refused(String),
}

impl From<io::Error> for StarttlsError {
    fn from(error: io::Error) -> StarttlsError {
        StarttlsError::Broken(error)
    }
}

/// Requests TLS in the given protocol. The next byte in either direction then belongs to the handshake.
pub(super) async fn request_tls<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    protocol: Starttls,
) -> Result<(), StarttlsError> {
    match protocol {
        Starttls::Smtp => {
            expect_reply(stream, "220").await?;
            stream.write_all(b"EHLO localhost\r\n").await?;
            expect_reply(stream, "250").await?;
            stream.write_all(b"STARTTLS\r\n").await?;
            expect_reply(stream, "220").await
        }
        Starttls::Ftp => {
            expect_reply(stream, "220").await?;
            stream.write_all(b"AUTH TLS\r\n").await?;
            expect_reply(stream, "234").await
        }
        Starttls::Imap => {
            expect_line(stream, "* ", "* OK").await?;
            stream.write_all(b"a STARTTLS\r\n").await?;
            expect_line(stream, "a ", "a OK").await
        }
        Starttls::Pop3 => {
            expect_line(stream, "", "+OK").await?;
            stream.write_all(b"STLS\r\n").await?;
            expect_line(stream, "", "+OK").await
        }
        Starttls::Postgres => {
            certus_transport::postgres::request_tls(stream).await?.map_err(StarttlsError::Refused)
        }
        Starttls::Mysql => request_of_mysql(stream).await,
        Starttls::Ldap => {
            stream.write_all(LDAP_REQUEST).await?;
            let mut header = [0; 2];
            stream.read_exact(&mut header).await?;
            // Short form: the length is in one byte.
            let mut answer = vec![0; usize::from(header[1] & 0x7f)];
            stream.read_exact(&mut answer).await?;
            // resultCode success, an ENUMERATED of one byte.
            let agreed = header[0] == 0x30 && answer.windows(3).any(|bytes| bytes == [0x0a, 1, 0]);
            if agreed { Ok(()) } else { Err(StarttlsError::Refused("an LDAP error".to_owned())) }
        }
    }
}

/// Reads the greeting of MySQL or MariaDB (HandshakeV10), and answers with an SSLRequest.
async fn request_of_mysql<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) -> Result<(), StarttlsError> {
    // Three bytes of length, and the sequence number 0.
    let length = stream.read_u32_le().await? as usize;
    if length > REPLY_BYTES_MAX {
        return Err(StarttlsError::Refused("no greeting of MySQL".to_owned()));
    }
    let mut greeting = vec![0; length];
    stream.read_exact(&mut greeting).await?;
    if let [0xff, _, _, error @ ..] = &greeting[..] {
        return Err(StarttlsError::Refused(super::plain::shortened(error)));
    }
    // After the server's version come a connection id, eight bytes of a nonce, a filler, and the capabilities.
    let flags = greeting.splitn(2, |byte| *byte == 0).nth(1).and_then(|rest| rest.get(13..)?.first_chunk());
    if flags.is_none_or(|flags| u16::from_le_bytes(*flags) & MYSQL_SSL == 0) {
        return Err(StarttlsError::Refused("a greeting without CLIENT_SSL".to_owned()));
    }
    Ok(stream.write_all(&[&MYSQL_REQUEST[..], &[0; 23]].concat()).await?)
}

/// Reads an SMTP or FTP reply: lines of `NUMBER-text`, the last one `NUMBER text`.
async fn expect_reply<S: AsyncRead + Unpin>(stream: &mut S, expected: &str) -> Result<(), StarttlsError> {
    loop {
        let line = line(stream).await?;
        let is_last =
            line.as_bytes().get(3) != Some(&b'-') && line.as_bytes().first().is_some_and(u8::is_ascii_digit);
        match (line.starts_with(expected), is_last) {
            (true, true) => return Ok(()),
            (false, true) => return Err(StarttlsError::Refused(line)),
            (_, false) => {}
        }
    }
}

/// Reads lines until one begins with `mark`, and checks that this one begins with `expected`.
async fn expect_line<S: AsyncRead + Unpin>(
    stream: &mut S,
    mark: &str,
    expected: &str,
) -> Result<(), StarttlsError> {
    loop {
        let line = line(stream).await?;
        if line.starts_with(expected) {
            return Ok(());
        }
        if line.starts_with(mark) {
            return Err(StarttlsError::Refused(line));
        }
    }
}

/// Reads one line byte by byte, because the next bytes may belong to the handshake.
async fn line<S: AsyncRead + Unpin>(stream: &mut S) -> Result<String, StarttlsError> {
    let mut line = Vec::new();
    loop {
        match stream.read_u8().await? {
            b'\n' => return Ok(super::plain::shortened(&line)),
            byte => line.push(byte),
        }
        if line.len() > REPLY_BYTES_MAX {
            return Err(StarttlsError::Refused(super::plain::shortened(&line)));
        }
    }
}
