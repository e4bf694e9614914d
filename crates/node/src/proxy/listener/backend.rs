//! Connections to the service behind a listener.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use certus_runtime::net::connect::{connect, tune};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::proxy::stream::sniff::Peeked;
use crate::proxy::stream::socket::Reset;
use crate::proxy::stream::transport_stream::delegate_streams;
use crate::spec::Backend;

/// The connect timeout. It is short, because the service is on this machine or its network.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the service.
pub(crate) enum BackendStream {
    Tcp(Peeked<TcpStream>),
    Unix(UnixStream),
}

impl BackendStream {
    pub(crate) async fn connect(backend: &Backend) -> io::Result<BackendStream> {
        match backend {
            Backend::Tcp(address) => {
                let tcp = connect(address, BACKEND_TIMEOUT).await?;
                tune(&tcp);
                tcp.reset();
                Ok(BackendStream::Tcp(Peeked::whole(tcp).with_watch()))
            }
            Backend::Unix(path) => {
                let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "no answer in time");
                let connecting = tokio::time::timeout(BACKEND_TIMEOUT, UnixStream::connect(path));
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
        };
    }
}

impl Reset for BackendStream {
    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            BackendStream::Tcp(tcp) => Some(tcp.inner()),
            BackendStream::Unix(_) => None,
        }
    }
}

delegate_streams!(BackendStream { Tcp, Unix });
