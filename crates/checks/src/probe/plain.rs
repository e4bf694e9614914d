//! Recognises a server that answers in plaintext, by the first bytes that it sends.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use certus_cli::args::Starttls;
use certus_pki::escape::shorten;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Enough to recognise and show a greeting.
const KEPT_BYTES: usize = 80;

/// The first bytes that a server sent.
#[derive(Clone, Default)]
pub(super) struct FirstBytes(Arc<Mutex<Vec<u8>>>);

impl FirstBytes {
    /// Returns the greeting and its likely protocol, unless it is TLS.
    pub(super) fn plain_text(&self) -> Option<(String, Option<Starttls>)> {
        let bytes = self.0.lock();
        // A TLS record begins with its type, 20 to 23, and the version 3.x.
        if bytes.is_empty() || matches!(bytes[..], [20..=23, 3, ..] | [20..=23]) {
            return None;
        }
        let first = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let text = shortened(first);
        let protocol = match text.as_str() {
            greeting if greeting.starts_with("220") && greeting.contains("FTP") => Some(Starttls::Ftp),
            greeting if greeting.starts_with("220") => Some(Starttls::Smtp),
            greeting if greeting.starts_with("* OK") => Some(Starttls::Imap),
            greeting if greeting.starts_with("+OK") => Some(Starttls::Pop3),
            _ => None,
        };
        Some((text, protocol))
    }
}

/// Returns the beginning of a server's text.
pub(super) fn shortened(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    shorten(text.trim_end(), KEPT_BYTES)
}

/// A stream that records the first bytes it reads.
pub(super) struct RecordingStream<S> {
    pub(super) stream: S,
    pub(super) first: FirstBytes,
}

impl<S: AsyncRead + Unpin> AsyncRead for RecordingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        let mut first = self.first.0.lock();
        let left = KEPT_BYTES.saturating_sub(first.len());
        first.extend(buf.filled()[before..].iter().take(left));
        drop(first);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RecordingStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
