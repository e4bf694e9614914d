//! Listening sockets that are handed over between processes.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::net::listen::TcpListeners;

/// A listening socket.
#[derive(Debug)]
#[non_exhaustive]
pub enum Listening {
    /// A TCP socket.
    Tcp(TcpListener),
    /// A UDP socket, for QUIC.
    Udp(UdpSocket),
    /// A Unix socket, the local port of a peer.
    Unix(UnixListener),
}

impl Listening {
    /// Wraps a socket received from another process.
    #[doc(hidden)]
    pub fn received(fd: OwnedFd) -> io::Result<Listening> {
        if !certus_os::system::is_stream_socket(&fd)? {
            return Ok(Listening::Udp(fd.into()));
        }
        let unix = UnixListener::from(fd);
        Ok(if unix.local_addr().is_ok() {
            Listening::Unix(unix)
        } else {
            Listening::Tcp(OwnedFd::from(unix).into())
        })
    }

    /// Returns the path of a Unix socket.
    pub fn path(&self) -> Option<PathBuf> {
        let Listening::Unix(unix) = self else { return None };
        unix.local_addr().ok()?.as_pathname().map(Path::to_owned)
    }

    /// Returns the local address.
    ///
    /// # Errors
    /// The system's error, or it is a Unix socket.
    pub fn address(&self) -> io::Result<SocketAddr> {
        match self {
            Listening::Tcp(tcp) => tcp.local_addr(),
            Listening::Udp(udp) => udp.local_addr(),
            Listening::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

impl AsFd for Listening {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Listening::Tcp(tcp) => tcp.as_fd(),
            Listening::Udp(udp) => udp.as_fd(),
            Listening::Unix(unix) => unix.as_fd(),
        }
    }
}

/// The open sockets of one listener or peer.
#[derive(Clone)]
pub enum Open {
    /// The TCP listeners of one address.
    Tcp(Weak<TcpListeners>),
    /// The UDP sockets of one address.
    Udp(Vec<Weak<UdpSocket>>),
    /// The Unix socket of a peer.
    Unix(Weak<tokio::net::UnixListener>),
    /// A peer without a local port.
    None,
}

impl Open {
    /// Duplicates the sockets. Empty if they are closed.
    pub fn again(&self) -> Vec<Listening> {
        match self {
            Open::Tcp(tcp) => {
                let Some(tcp) = tcp.upgrade() else { return Vec::new() };
                let again = tcp.sockets().iter().filter_map(|tcp| tcp.as_fd().try_clone_to_owned().ok());
                again.map(|fd| Listening::Tcp(fd.into())).collect()
            }
            Open::Udp(udp) => {
                let open = udp.iter().filter_map(Weak::upgrade);
                open.filter_map(|udp| udp.try_clone().ok()).map(Listening::Udp).collect()
            }
            Open::Unix(unix) => {
                let again = unix.upgrade().and_then(|unix| unix.as_fd().try_clone_to_owned().ok());
                again.map(|fd| Listening::Unix(fd.into())).into_iter().collect()
            }
            Open::None => Vec::new(),
        }
    }
}

/// Sockets of another process, to be used instead of new ones at the same addresses.
#[derive(Clone, Default)]
pub struct Inherited {
    sockets: Arc<Mutex<Vec<Listening>>>,
    /// Cancelled when the other process has stopped reading UDP ports. None if there is no such process.
    #[doc(hidden)]
    pub gone: Option<CancellationToken>,
}

impl Inherited {
    #[doc(hidden)]
    pub fn new(sockets: Vec<Listening>, gone: Option<CancellationToken>) -> Inherited {
        Inherited { sockets: Arc::new(Mutex::new(sockets)), gone }
    }

    /// Returns the TCP socket that listens at `address`.
    pub(crate) fn tcp(&self, address: SocketAddr) -> Option<tokio::net::TcpListener> {
        match self.take(address, |socket| matches!(socket, Listening::Tcp(_)))? {
            Listening::Tcp(tcp) => tcp.set_nonblocking(true).and_then(|()| tcp.try_into()).ok(),
            _ => None,
        }
    }

    /// Returns the UDP socket that is bound to `address`.
    #[doc(hidden)]
    pub fn udp(&self, address: SocketAddr) -> Option<UdpSocket> {
        match self.take(address, |socket| matches!(socket, Listening::Udp(_)))? {
            Listening::Udp(udp) => Some(udp),
            _ => None,
        }
    }

    /// Returns the Unix socket that listens at `path`.
    #[doc(hidden)]
    pub fn unix(&self, path: &Path) -> Option<tokio::net::UnixListener> {
        match self.lock().extract_if(.., |socket| socket.path().is_some_and(|bound| bound == path)).next()? {
            Listening::Unix(unix) => unix.set_nonblocking(true).and_then(|()| unix.try_into()).ok(),
            _ => None,
        }
    }

    /// Closes the sockets that were not taken, because their addresses are no longer configured.
    #[doc(hidden)]
    pub fn close_rest(&self) {
        for socket in std::mem::take(&mut *self.lock()) {
            if let Ok(address) = socket.address() {
                tracing::info!(%address, "closed a listening socket whose address is no longer configured");
            }
        }
    }

    fn take(&self, address: SocketAddr, wanted: fn(&Listening) -> bool) -> Option<Listening> {
        let mut sockets = self.lock();
        let is_match =
            |socket: &Listening| wanted(socket) && socket.address().is_ok_and(|bound| bound == address);
        let at = sockets.iter().position(is_match)?;
        Some(sockets.swap_remove(at))
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Vec<Listening>> {
        self.sockets.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::listen::open_all;

    #[tokio::test]
    async fn a_socket_is_found_by_type_and_address() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let bound = tcp.local_addr().unwrap();
        let inherited = Inherited::new(vec![Listening::received(tcp.into()).unwrap()], None);
        assert!(inherited.udp(bound).is_none());
        assert!(inherited.tcp(([127, 0, 0, 1], 1).into()).is_none());
        let found = inherited.tcp(bound).unwrap();
        assert_eq!(found.local_addr().unwrap(), bound);
        assert!(inherited.tcp(bound).is_none(), "each socket is used once");
    }

    #[tokio::test]
    async fn a_name_uses_inherited_sockets_and_opens_the_others() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let bound = tcp.local_addr().unwrap();
        let inherited = Inherited::new(vec![Listening::Tcp(tcp)], None);
        let name = [bound, ([127, 0, 0, 2], bound.port()).into()];
        let open = open_all::<tokio::net::TcpListener>("web", &name[..], &inherited).await.unwrap();
        let open = Arc::new(TcpListeners::new(open));
        let again = Open::Tcp(Arc::downgrade(&open)).again();
        assert_eq!(again.iter().map(|socket| socket.address().unwrap()).collect::<Vec<_>>(), name);
        assert!(inherited.tcp(bound).is_none(), "each socket is used once");
    }
}
