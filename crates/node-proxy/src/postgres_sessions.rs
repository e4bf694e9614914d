//! The open sessions of `postgres` listeners, by the secret keys with which their clients cancel a query.

use std::collections::HashMap;
use std::io;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use certus_pki::Sha256;
use certus_tls::Admission;
use certus_transport::postgres::CancelKeyFinder;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::spec::Backend;

/// The sessions of all listeners, by the hash of the listener's address and the session's key. A lookup by hash does not
/// reveal a key by its timing.
#[derive(Clone, Default)]
pub(crate) struct PostgresSessions(Arc<Mutex<HashMap<Sha256, Target>>>);

/// Where the CancelRequest of a session goes.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) server: Backend,
    pub(crate) admission: Admission,
}

impl PostgresSessions {
    /// Wraps the connection to a server. Its session can be found from the server's BackendKeyData on, until it is dropped.
    pub(crate) fn watch<S>(&self, stream: S, listener: &str, target: Target) -> Session<S> {
        let starting = Starting { finder: CancelKeyFinder::default(), listener: listener.to_owned(), target };
        Session { stream, sessions: self.clone(), starting: Some(Box::new(starting)), id: None }
    }

    /// Returns the session with this key, if its client is still accepted.
    pub(crate) fn find(&self, listener: &str, key: &[u8]) -> Option<Target> {
        let target = self.0.lock().get(&session_id(listener, key)).cloned();
        target.filter(|target| target.admission.cut().is_none())
    }
}

fn session_id(listener: &str, key: &[u8]) -> Sha256 {
    Sha256::of(&[listener.as_bytes(), b"\0", key].concat())
}

/// The connection of one session to its server.
pub(crate) struct Session<S> {
    pub(crate) stream: S,
    sessions: PostgresSessions,
    /// Set until the server has sent the key.
    starting: Option<Box<Starting>>,
    id: Option<Sha256>,
}

struct Starting {
    finder: CancelKeyFinder,
    listener: String,
    target: Target,
}

impl<S> Session<S> {
    fn observe(&mut self, data: &[u8]) {
        let found = self.starting.as_mut().map(|starting| starting.finder.feed(data));
        if let Some(ControlFlow::Break(key)) = found
            && let Some((starting, key)) = self.starting.take().zip(key)
        {
            let id = *self.id.insert(session_id(&starting.listener, &key));
            self.sessions.0.lock().insert(id, starting.target);
        }
    }
}

impl<S> Drop for Session<S> {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            self.sessions.0.lock().remove(id);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Session<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.observe(&buf.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Session<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
