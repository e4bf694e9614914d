//! Connections to the service behind a listener.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use certus_pki::defaults;
use certus_runtime::clock::duration;
use certus_runtime::net::connect::{connect_service, tune};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::postgres_sessions::Session;
use crate::spec::Backend;
use crate::stream::sniff::Peeked;
use crate::stream::socket::Reset;
use crate::stream::transport_stream::delegate_streams;

const BACKEND_TIMEOUT: Duration = duration(defaults::SERVICE_CONNECT_TIMEOUT);
/// The pause while the backlog of a Unix socket is full. No event reports its end.
const BACKLOG_PAUSE: Duration = Duration::from_millis(20);

/// A connection to the service.
pub(crate) enum BackendStream {
    Tcp(Peeked<TcpStream>),
    Unix(UnixStream),
    Postgres(Box<Session<BackendStream>>),
}

impl BackendStream {
    pub(crate) async fn connect(backend: &Backend, source: Option<IpAddr>) -> io::Result<BackendStream> {
        match backend {
            Backend::Tcp(address) => {
                let tcp = connect_service(source, address, BACKEND_TIMEOUT).await?;
                tune(&tcp);
                tcp.reset();
                Ok(BackendStream::Tcp(Peeked::whole(tcp).with_watch()))
            }
            Backend::Unix(path) => {
                let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "no answer in time");
                let connecting = tokio::time::timeout(BACKEND_TIMEOUT, connect_unix(path));
                connecting.await.map_err(timed_out)?.map(BackendStream::Unix)
            }
        }
    }

    /// Waits until the service has sent data or closed the connection. Reads nothing.
    pub(crate) async fn readable(&self) {
        // The next read returns the error.
        let _ = match self {
            BackendStream::Tcp(tcp) => tcp.inner().readable().await,
            BackendStream::Unix(unix) => unix.readable().await,
            BackendStream::Postgres(session) => return Box::pin(session.stream.readable()).await,
        };
    }
}

/// Returns how many connections may be opened to `backend` at once. On this machine, more would only compete for its backlog.
pub(crate) fn dials_at_once(backend: Option<&Backend>) -> usize {
    let is_loopback = |address: &str| {
        address.starts_with("localhost:")
            || address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
    };
    match backend {
        Some(Backend::Tcp(address)) if !is_loopback(address) => defaults::DIALS_AT_ONCE,
        _ => defaults::LOCAL_DIALS_AT_ONCE,
    }
}

/// Connects to a Unix socket, and waits while its backlog is full, as TCP does.
async fn connect_unix(path: &Path) -> io::Result<UnixStream> {
    loop {
        match UnixStream::connect(path).await {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                tokio::time::sleep(BACKLOG_PAUSE).await
            }
            connected => return connected,
        }
    }
}

impl Reset for BackendStream {
    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            BackendStream::Tcp(tcp) => Some(tcp.inner()),
            BackendStream::Unix(_) => None,
            BackendStream::Postgres(session) => session.stream.tcp(),
        }
    }
}

delegate_streams!(BackendStream { Tcp, Unix, Postgres });
