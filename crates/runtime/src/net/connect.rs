//! Connects over TCP: to managers, peers and services.
//!
//! Tries every address of a name. If one does not answer soon, the next attempt runs beside it (RFC 8305).

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::{Diagnostic, error_code};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};

use super::resolve::{Unresolved, interleave_families, is_unresolved, resolve, resolve_hint, with_addresses};
use crate::clock::jitter;

/// How long an attempt runs before the next one begins beside it (RFC 8305 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A call has 10 s, enough for three addresses that do not answer.
pub const TCP_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an attempt on loopback may take. Less than the kernel's first retransmission.
const FULL_BACKLOG: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(640));
/// The maximum number of addresses that an error names.
const NAMED_MAX: usize = 4;

/// Connects to `address`, `HOST:PORT`, by the address of the name that answers first.
///
/// # Errors
/// The name has no address, or no connection succeeded within `limit` after the lookup. The error names each address with
/// the reason.
pub async fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    with_addresses(address, |addresses| connect_first(addresses, limit, TcpStream::connect)).await?
}

/// Connects like [`connect`] to the service behind a listener, from the local address `source` if there is one.
///
/// # Errors
/// As for [`connect`].
pub async fn connect_service(
    source: Option<IpAddr>,
    address: &str,
    limit: Duration,
) -> io::Result<TcpStream> {
    let in_family = |mut addresses: Vec<SocketAddr>| {
        addresses.retain(|address| source.is_none_or(|source| source.is_ipv4() == address.is_ipv4()));
        connect_first(addresses, limit, move |address| open_service(source, address))
    };
    with_addresses(address, in_family).await?
}

/// Connects to `address`, `HOST:PORT`, by the address of the name that answers first. Asks the resolver once.
///
/// # Errors
/// The name has no address, or no connection succeeded within `limit` after the lookup.
// The library exports this one: its future is `Send` also for an address that is not `Sync`.
pub async fn connect_once(address: impl ToSocketAddrs, limit: Duration) -> io::Result<TcpStream> {
    let addresses = interleave_families(lookup(address).await?);
    connect_first(addresses, limit, TcpStream::connect).await
}

async fn connect_first<F: Future<Output = io::Result<TcpStream>>>(
    addresses: Vec<SocketAddr>,
    limit: Duration,
    open: impl Fn(SocketAddr) -> F + Copy,
) -> io::Result<TcpStream> {
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address of the right family"));
    }
    let deadline = Instant::now() + limit;
    let mut failed = Vec::new();
    let attempt = |address: SocketAddr| async move {
        match timeout_at(deadline, open(address)).await {
            Ok(Ok(tcp)) => Ok(tcp),
            Ok(Err(error)) => Err((address, error)),
            Err(_) => Err((address, timed_out("no answer", limit))),
        }
    };
    let connected = first_of(addresses, attempt, &mut failed).await;
    connected.ok_or_else(|| combine_errors(failed))
}

/// On loopback, only a full backlog delays a connection, so an attempt is soon replaced by a new one. The kernel would repeat
/// the SYNs of a burst all at once after a second. That overflows the backlog again, and leaves connections half open.
async fn open_service(source: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    if !address.ip().is_loopback() {
        return open_from(source, address).await;
    }
    let mut attempts = 0;
    loop {
        attempts += 1;
        if let Ok(outcome) =
            timeout(FULL_BACKLOG.jittered(attempts, jitter()), open_from(source, address)).await
        {
            return outcome;
        }
    }
}

async fn open_from(source: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(source) = source {
        let _ = certus_os::system::choose_port_at_connect(&socket);
        socket.bind((source, 0).into())?;
    }
    socket.connect(address).await
}

/// Calls `attempt` with one candidate after the other until one succeeds. The next attempt begins when one
/// fails, or when none has ended within `ATTEMPT_DELAY`; then they run side by side. Adds errors to
/// `failed`.
pub async fn first_of<C, T, E, F>(
    candidates: impl IntoIterator<Item = C>,
    attempt: impl FnMut(C) -> F,
    failed: &mut Vec<E>,
) -> Option<T>
where
    F: Future<Output = Result<T, E>>,
{
    first_with_delay(candidates, ATTEMPT_DELAY, attempt, failed).await
}

/// Calls `attempt` like [`first_of`], with another delay.
pub async fn first_with_delay<C, T, E, F>(
    candidates: impl IntoIterator<Item = C>,
    delay: Duration,
    mut attempt: impl FnMut(C) -> F,
    failed: &mut Vec<E>,
) -> Option<T>
where
    F: Future<Output = Result<T, E>>,
{
    let mut waiting = candidates.into_iter().peekable();
    let mut trying = FuturesUnordered::new();
    loop {
        match waiting.next() {
            Some(candidate) => trying.push(attempt(candidate)),
            None if trying.is_empty() => return None,
            None => {}
        }
        let ended = match waiting.peek() {
            Some(_) => timeout(delay, trying.next()).await.ok().flatten(),
            None => trying.next().await,
        };
        match ended {
            Some(Ok(done)) => return Some(done),
            Some(Err(error)) => failed.push(error),
            None => {}
        }
    }
}

/// Combines the errors of all addresses of a name. Returns the error of a single address unchanged.
fn combine_errors(mut failed: Vec<(SocketAddr, io::Error)>) -> io::Error {
    if failed.len() == 1
        && let Some((_, error)) = failed.pop()
    {
        return error;
    }
    let mut kinds = failed.iter().map(|(_, error)| error.kind());
    let kind = kinds.find(|kind| *kind != io::ErrorKind::TimedOut).unwrap_or(io::ErrorKind::TimedOut);
    let outcomes = failed.iter().take(NAMED_MAX).map(|(address, error)| format!("{address}: {error}"));
    let mut outcomes = outcomes.collect::<Vec<_>>().join(", ");
    if failed.len() > NAMED_MAX {
        outcomes = format!("{outcomes}, and {} more addresses", failed.len() - NAMED_MAX);
    }
    io::Error::new(kind, outcomes)
}

fn timed_out(what: &str, limit: Duration) -> io::Error {
    let secs = limit.as_secs_f32().round().max(1.0);
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} within {secs} s"))
}

/// Opens a TCP connection to `host:port`, without Nagle's algorithm.
pub async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let tcp = connect(address, TCP_CONNECT_TIMEOUT).await?;
    tune(&tcp);
    Ok(tcp)
}

/// Returns this machine's address on the way to `address`, `HOST:PORT`, for a socket that is bound to `wildcard`. Sends
/// nothing.
pub async fn source_towards(address: &str, wildcard: IpAddr) -> Option<IpAddr> {
    let source = |target: SocketAddr| {
        let socket = std::net::UdpSocket::bind((wildcard, 0)).ok()?;
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip().to_canonical())
    };
    resolve(address).await.ok()?.into_iter().find_map(source)
}

/// Disables Nagle's algorithm, which delays small answers by 40 ms, and enables keepalive probes, which
/// detect a vanished peer in two minutes. No probes on loopback. A failure shows at the next use of the
/// socket.
pub fn tune(tcp: &TcpStream) {
    let _ = tcp.set_nodelay(true);
    if tcp.peer_addr().is_ok_and(|peer| peer.ip().to_canonical().is_loopback()) {
        return;
    }
    let _ = certus_os::system::set_keepalive(tcp, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, KEEPALIVE_COUNT);
}

const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_COUNT: u32 = 4;

/// Explains why a connection to `address` failed.
pub fn unreachable(what: &str, address: &str, error: &io::Error) -> Diagnostic {
    let diagnostic = Diagnostic::new(error_code::PEER_UNREACHABLE, format!("{what} does not answer"))
        .fact("address", address)
        .fact("the system says", error);
    if is_unresolved(error) { diagnostic.hint(resolve_hint(address)) } else { diagnostic }
}

/// Asks the system's resolver, and keeps no answer. [`is_unresolved`] recognises its failure.
pub(crate) async fn lookup(address: impl ToSocketAddrs) -> io::Result<impl Iterator<Item = SocketAddr>> {
    lookup_host(address).await.map_err(|error| match error.kind() {
        // The text is not an address, so the resolver was not asked.
        io::ErrorKind::InvalidInput => error,
        kind => io::Error::new(kind, Unresolved(error.to_string())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(text: &str) -> Vec<SocketAddr> {
        text.split_whitespace().map(|address| address.parse().unwrap()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_attempt_begins_after_a_delay_or_at_once_after_a_failure() {
        let began = Instant::now();
        // The duration of each attempt in milliseconds, and whether it succeeds.
        let attempt = |(takes, succeeds): (u64, bool)| async move {
            let at = began.elapsed();
            tokio::time::sleep(Duration::from_millis(takes)).await;
            if succeeds { Ok((takes, at)) } else { Err(takes) }
        };
        let mut failed = Vec::new();
        let silent = (60_000, false);
        let won = first_of([silent, (10, false), (400, true), (20, true)], attempt, &mut failed).await;
        // The second begins after 250 ms and fails after 10, the third at once, the fourth 250 ms later.
        assert_eq!(won, Some((20, Duration::from_millis(510))));
        assert_eq!(failed, [10]);
        failed.clear();
        assert_eq!(first_of([(10, false), (5, false)], attempt, &mut failed).await, None);
        assert_eq!(failed, [10, 5]);
        assert_eq!(first_of([], attempt, &mut failed).await, None);
    }

    #[tokio::test]
    async fn an_address_that_does_not_answer_does_not_block_the_next() {
        use socket2::{Domain, Socket, Type};
        let socket = || Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        // With a full backlog the system drops new connections, as a firewall does.
        let full = socket();
        full.bind(&any.into()).unwrap();
        full.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let callers: Vec<Socket> = (0..3).map(|_| socket()).collect();
        for caller in &callers {
            caller.set_nonblocking(true).unwrap();
            let _ = caller.connect(&silent);
        }
        let silent = silent.as_socket().unwrap();
        let listening = std::net::TcpListener::bind(any).unwrap();
        let there = listening.local_addr().unwrap();
        let limit = Duration::from_secs(5);
        let tcp = connect_once(&[silent, there][..], limit).await.unwrap();
        assert_eq!(tcp.peer_addr().unwrap(), there);
        let error = connect_once(silent, Duration::from_millis(900)).await.unwrap_err();
        assert_eq!((error.kind(), &*error.to_string()), (io::ErrorKind::TimedOut, "no answer within 1 s"));
    }

    #[tokio::test]
    async fn an_error_names_each_address_with_its_reason() {
        let closed = || std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let one = connect(&closed().to_string(), Duration::from_secs(3)).await.unwrap_err();
        assert_eq!(one.raw_os_error(), Some(rustix::io::Errno::CONNREFUSED.raw_os_error()));
        let refused = || io::Error::from_raw_os_error(rustix::io::Errno::CONNREFUSED.raw_os_error());
        let [first, second] = addresses("[::1]:7 127.0.0.1:7")[..] else { panic!() };
        let limit = Duration::from_secs(3);
        let both = combine_errors(vec![(second, refused()), (first, timed_out("no answer", limit))]);
        assert_eq!(both.kind(), io::ErrorKind::ConnectionRefused);
        let expected = "127.0.0.1:7: Connection refused (os error 111), [::1]:7: no answer within 3 s";
        assert_eq!(both.to_string(), expected);
        let many = (0..6).map(|_| (first, timed_out("no answer", limit))).collect();
        assert!(combine_errors(many).to_string().ends_with(", and 2 more addresses"));
    }
}
