//! Listening sockets, accept loops and their limits: for listeners, peers' local ports, embedded endpoints,
//! managers and the metrics port.

mod accept;
mod connection_limit;
mod eviction;
mod handshake_limit;
pub mod sockets;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use certus_os::system::ipv6_only_socket;
use tokio::net::{TcpListener, TcpSocket, TcpStream, ToSocketAddrs};

use crate::net::connect::lookup;
use crate::net::listen::sockets::Inherited;
use crate::net::resolve::{ADDRESSES_MAX, Unresolved, is_unresolved, resolve_hint};

pub use accept::{Acceptor, accept_connections};
pub use connection_limit::{ConnectionLimit, ConnectionSlot, UnauthenticatedLimits};
pub use handshake_limit::HandshakeLimit;

/// The length of the backlog. After a restart thousands of nodes connect at once, and one that finds the
/// backlog full retries only after a second. The system's limit (`net.core.somaxconn`) may be lower.
pub const BACKLOG: u32 = 4_096;
/// The number of running QUIC handshakes above which clients must pass address validation (RFC 9000 8.1.2).
pub const UNVALIDATED_QUIC_MAX: usize = 64;
/// A closed QUIC connection keeps its 30 KiB for three more seconds, for packets that are still on their way
/// (RFC 9000 10.2). With more of them, new clients get no answer; they ask again within a second.
pub const ENDED_QUIC_MAX: usize = 2_048;
/// For port 0: how many ports are tried until one is free at every address of the name.
const PORTS_TRIED: usize = 16;

/// Listens on the first address of a name that can be bound.
///
/// # Errors
/// The system's error for the last address.
pub async fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let mut last = no_address();
    for address in lookup(address).await? {
        match listen_at(bindable(address), Wildcard::DualStack) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Returns the address to bind for `address`. `[::]` means every address of this machine, so it becomes `0.0.0.0`
/// if the kernel has no IPv6.
pub fn bindable(address: SocketAddr) -> SocketAddr {
    let lacks_ipv6 = || TcpSocket::new_v6().is_err_and(|error| is_of_other_machine(&error));
    if address.ip() == Ipv6Addr::UNSPECIFIED && lacks_ipv6() {
        return (Ipv4Addr::UNSPECIFIED, address.port()).into();
    }
    address
}

/// The meaning of `[::]`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wildcard {
    /// IPv6 and IPv4.
    DualStack,
    /// IPv6 alone, because another socket has IPv4 at the same port.
    Ipv6Only,
}

fn listen_at(address: SocketAddr, wildcard: Wildcard) -> io::Result<TcpListener> {
    let socket = match (address, wildcard) {
        (SocketAddr::V4(_), _) => TcpSocket::new_v4()?,
        (SocketAddr::V6(_), Wildcard::DualStack) => TcpSocket::new_v6()?,
        (SocketAddr::V6(_), Wildcard::Ipv6Only) => TcpSocket::from_std_stream(ipv6_only_socket(true)?.into()),
    };
    // Closed connections of an earlier process must not block the port.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the name has no address")
}

/// A listening socket for one address.
pub trait Socket: Sized {
    /// Returns the socket that the previous process opened for this address.
    fn inherited(inherited: &Inherited, address: SocketAddr) -> Option<Self>;
    /// Opens a new socket.
    fn open(address: SocketAddr, wildcard: Wildcard) -> io::Result<Self>;
    /// Returns the bound address.
    fn bound(&self) -> io::Result<SocketAddr>;
}

impl Socket for TcpListener {
    fn inherited(inherited: &Inherited, address: SocketAddr) -> Option<TcpListener> {
        inherited.tcp(address)
    }

    fn open(address: SocketAddr, wildcard: Wildcard) -> io::Result<TcpListener> {
        listen_at(address, wildcard)
    }

    fn bound(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

impl Socket for UdpSocket {
    fn inherited(inherited: &Inherited, address: SocketAddr) -> Option<UdpSocket> {
        inherited.udp(address)
    }

    fn open(address: SocketAddr, wildcard: Wildcard) -> io::Result<UdpSocket> {
        if address.is_ipv6() && wildcard == Wildcard::Ipv6Only {
            let socket = ipv6_only_socket(false)?;
            return socket.bind(&address.into()).map(|()| socket.into());
        }
        let socket = UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    }

    fn bound(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

/// Opens a socket for every address of a name that this machine has, all with the same port. An address that
/// cannot be bound is logged, with the listener's `name`.
///
/// # Errors
/// No address can be bound. Returns the system's error for the last one.
pub async fn open_all<S: Socket>(
    name: &str,
    address: impl ToSocketAddrs,
    inherited: &Inherited,
) -> io::Result<Vec<S>> {
    open_all_as(Wildcard::DualStack, name, address, inherited).await
}

/// Opens sockets like [`open_all`], with this meaning of `[::]`.
///
/// # Errors
/// As for [`open_all`].
pub async fn open_all_as<S: Socket>(
    wildcard: Wildcard,
    name: &str,
    address: impl ToSocketAddrs,
    inherited: &Inherited,
) -> io::Result<Vec<S>> {
    let mut addresses: Vec<SocketAddr> = Vec::new();
    for address in lookup(address).await?.take(ADDRESSES_MAX).map(bindable) {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    let is_any_port = addresses.iter().all(|address| address.port() == 0);
    let mut tried = 0;
    loop {
        let (opened, mut failed) = open_each(&addresses, wildcard, inherited);
        tried += 1;
        let is_in_use = failed.iter().any(|(_, error)| error.kind() == io::ErrorKind::AddrInUse);
        if is_any_port && is_in_use && tried < PORTS_TRIED {
            continue;
        }
        if opened.is_empty() {
            return Err(failed.pop().map_or_else(no_address, |(_, error)| error));
        }
        for (address, error) in failed {
            if is_of_other_machine(&error) {
                tracing::debug!(name, %address, %error, "this machine does not have an address of the name");
            } else {
                tracing::warn!(name, %address, %error, "cannot listen on one address of the name");
            }
        }
        return Ok(opened);
    }
}

/// Opens a socket for each address. Port 0 becomes the port of the first socket.
fn open_each<S: Socket>(
    addresses: &[SocketAddr],
    wildcard: Wildcard,
    inherited: &Inherited,
) -> (Vec<S>, Vec<(SocketAddr, io::Error)>) {
    let mut opened = Vec::new();
    let mut failed = Vec::new();
    let mut port = 0;
    for &(mut address) in addresses {
        if address.port() == 0 {
            address.set_port(port);
        }
        match S::inherited(inherited, address).map_or_else(|| S::open(address, wildcard), Ok) {
            Ok(socket) => {
                port = socket.bound().map_or(port, |bound| bound.port());
                opened.push(socket);
            }
            Err(error) => failed.push((address, error)),
        }
    }
    (opened, failed)
}

/// Returns whether the address belongs to another machine, or its family is disabled: many machines without
/// IPv6 have `::1` in `/etc/hosts`.
fn is_of_other_machine(error: &io::Error) -> bool {
    certus_os::system::is_address_unavailable(error)
}

/// Checks that this machine has the host of `address`, `HOST:PORT`. Does not use the port. Blocks.
///
/// # Errors
/// The name does not resolve, or none of its addresses can be bound.
pub fn check_own_address(address: &str) -> io::Result<()> {
    let found = std::net::ToSocketAddrs::to_socket_addrs(address);
    let mut addresses: Vec<_> =
        found.map_err(|error| io::Error::other(Unresolved(error.to_string())))?.map(bindable).collect();
    addresses.iter_mut().for_each(|address| address.set_port(0));
    UdpSocket::bind(&*addresses).map(drop)
}

/// Returns the bound addresses, for the log.
pub fn bound_at<S: Socket>(sockets: &[S]) -> String {
    let bound = sockets.iter().filter_map(|socket| socket.bound().ok());
    bound.map(|address| address.to_string()).collect::<Vec<_>>().join(", ")
}

/// The TCP sockets of one listener, one for each address.
pub struct TcpListeners {
    sockets: Vec<TcpListener>,
    turn: AtomicUsize,
}

impl TcpListeners {
    /// Creates one listener of several sockets.
    pub fn new(sockets: Vec<TcpListener>) -> TcpListeners {
        TcpListeners { sockets, turn: AtomicUsize::new(0) }
    }

    pub(crate) fn sockets(&self) -> &[TcpListener] {
        &self.sockets
    }

    /// Returns the first bound address.
    #[doc(hidden)]
    pub fn bound(&self) -> io::Result<SocketAddr> {
        self.sockets.first().map_or_else(|| Err(no_address()), TcpListener::local_addr)
    }

    /// Accepts the next connection from any of the sockets. Only one task at a time may wait for it.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        std::future::poll_fn(|cx| self.poll_accept(cx)).await
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        // Begins with another socket each time, so that a busy address does not delay the others.
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) % self.sockets.len().max(1);
        let (before, from) = self.sockets.split_at(turn);
        for socket in from.iter().chain(before) {
            if let Poll::Ready(accepted) = socket.poll_accept(cx) {
                return Poll::Ready(accepted);
            }
        }
        Poll::Pending
    }
}

/// Returns a hint for an address that cannot be listened on, by the system's error.
pub fn listen_hint(address: &str, error: &io::Error) -> String {
    let port = address.rsplit(':').next().unwrap_or(address);
    let host = address.strip_suffix(&format!(":{port}")).unwrap_or(address);
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("another process uses port {port}, ss -lntup shows it: stop it, or choose another port")
        }
        io::ErrorKind::PermissionDenied => format!(
            "port {port} is for privileged processes: set AmbientCapabilities=CAP_NET_BIND_SERVICE in the \
             unit, or choose a port from 1024 on"
        ),
        io::ErrorKind::AddrNotAvailable => {
            format!(
                "no interface of this machine has {host}: ip address lists them; 0.0.0.0 or [::] means all"
            )
        }
        _ if is_unresolved(error) => resolve_hint(address),
        _ => "ip address shows the machine's addresses, ss -lntup the ports in use".to_owned(),
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod socket_tests {
    use super::*;

    #[tokio::test]
    async fn hints_match_the_error() {
        let hint = async |address: &str| listen_hint(address, &listen(address).await.unwrap_err());
        let other = listen("127.0.0.1:0").await.unwrap();
        let in_use = other.local_addr().unwrap().to_string();
        assert!(hint(&in_use).await.starts_with("another process uses port "), "{}", hint(&in_use).await);
        assert!(hint("192.0.2.1:7777").await.contains("no interface of this machine has 192.0.2.1"));
        assert!(hint("no-such-host.invalid:7777").await.contains("getent hosts no-such-host.invalid"));
        let denied = io::Error::from(io::ErrorKind::PermissionDenied);
        assert!(listen_hint("[::1]:443", &denied).contains("port 443 is for privileged processes"));
    }

    #[tokio::test]
    async fn hundreds_of_connections_wait_in_the_backlog() {
        let listener = listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let all = futures_util::future::join_all((0..400).map(|_| TcpStream::connect(address)));
        let connected = tokio::time::timeout(std::time::Duration::from_secs(30), all).await.unwrap();
        assert!(connected.iter().all(Result::is_ok));
    }

    fn addresses(port: u16) -> [SocketAddr; 3] {
        // No machine has 192.0.2.1 (RFC 5737).
        [([127, 0, 0, 1], port).into(), ([192, 0, 2, 1], port).into(), ([127, 0, 0, 2], port).into()]
    }

    #[tokio::test]
    async fn all_addresses_of_a_name_are_bound_to_one_port() {
        let none = Inherited::default();
        let tcp: Vec<TcpListener> = open_all("web", &addresses(0)[..], &none).await.unwrap();
        let port = tcp[0].local_addr().unwrap().port();
        assert_eq!(bound_at(&tcp), format!("127.0.0.1:{port}, 127.0.0.2:{port}"));
        let listeners = TcpListeners::new(tcp);
        for to in ["127.0.0.1", "127.0.0.2", "127.0.0.2", "127.0.0.1"] {
            let (client, accepted) = tokio::join!(TcpStream::connect((to, port)), listeners.accept());
            let (accepted, from) = accepted.unwrap();
            assert_eq!(from, client.unwrap().local_addr().unwrap());
            assert_eq!(accepted.local_addr().unwrap().ip().to_string(), to);
        }
        let udp: Vec<UdpSocket> = open_all("web", &addresses(0)[..], &none).await.unwrap();
        assert_eq!(udp.len(), 2);
        assert_eq!(udp[0].local_addr().unwrap().port(), udp[1].local_addr().unwrap().port());
    }

    #[tokio::test]
    async fn an_address_in_use_is_skipped_unless_it_is_the_last() {
        let none = Inherited::default();
        let others = listen("127.0.0.2:0").await.unwrap();
        let port = others.local_addr().unwrap().port();
        let opened: Vec<TcpListener> = open_all("web", &addresses(port)[..], &none).await.unwrap();
        assert_eq!(bound_at(&opened), format!("127.0.0.1:{port}"));
        let all_taken = open_all::<TcpListener>("web", &addresses(port)[..], &none).await;
        assert_eq!(all_taken.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        let elsewhere = open_all::<TcpListener>("web", addresses(port)[1], &none).await;
        assert_eq!(elsewhere.unwrap_err().kind(), io::ErrorKind::AddrNotAvailable);
    }
}
