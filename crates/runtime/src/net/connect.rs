//! Connects over TCP: to managers, peers and services.
//!
//! Tries every address of a name. If one does not answer soon, the next attempt runs beside it (RFC 8305).

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use certus_pki::{Diagnostic, error_code};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};

/// How long an attempt runs before the next one begins beside it (RFC 8305 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A call has 10 s, enough for three addresses that do not answer.
pub const TCP_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A resolver that takes longer does not answer.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// When a lookup is repeated beside those that have not answered. The system's resolver repeats a lost query only after
/// 5 s, so one lost datagram would fail a connection.
const LOOKUP_DELAYS: [Duration; 2] = [Duration::from_millis(700), Duration::from_secs(1)];
/// The maximum number of addresses of one name that are used. No service needs as many.
pub(crate) const ADDRESSES_MAX: usize = 64;
/// The maximum number of addresses that an error names.
const NAMED_MAX: usize = 4;

/// Connects to `address`, `HOST:PORT`, by the address of the name that answers first.
///
/// # Errors
/// The name has no address, or no connection succeeded within `limit`. The error names each address with the
/// reason.
pub async fn connect(address: impl ToSocketAddrs, limit: Duration) -> io::Result<TcpStream> {
    let deadline = Instant::now() + limit;
    connect_first(resolve(address, limit).await?, deadline, limit).await
}

/// Connects to `address`, `HOST:PORT`, by the address of the name that answers first. Asks the resolver once.
///
/// # Errors
/// The name has no address, or no connection succeeded within `limit`.
// The library exports this one: its future is `Send` also for an address that is not `Sync`.
pub async fn connect_once(address: impl ToSocketAddrs, limit: Duration) -> io::Result<TcpStream> {
    let deadline = Instant::now() + limit;
    connect_first(in_order(lookup(address), limit).await?, deadline, limit).await
}

async fn connect_first(
    addresses: Vec<SocketAddr>,
    deadline: Instant,
    limit: Duration,
) -> io::Result<TcpStream> {
    let mut failed = Vec::new();
    let attempt = |address: SocketAddr| async move {
        match timeout_at(deadline, TcpStream::connect(address)).await {
            Ok(Ok(tcp)) => Ok(tcp),
            Ok(Err(error)) => Err((address, error)),
            Err(_) => Err((address, timed_out("no answer", limit))),
        }
    };
    let connected = first_of(addresses, attempt, &mut failed).await;
    connected.ok_or_else(|| combine_errors(failed))
}

/// Returns the addresses of a name in the order in which to try them.
pub async fn resolve(address: impl ToSocketAddrs, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    in_order(repeat_if_silent(|| lookup(&address)), limit).await
}

async fn in_order(
    lookup: impl Future<Output = io::Result<impl Iterator<Item = SocketAddr>>>,
    limit: Duration,
) -> io::Result<Vec<SocketAddr>> {
    let found = timeout(limit, lookup).await;
    let found = interleave_families(found.map_err(|_| timed_out("the name was not resolved", limit))??);
    if found.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    }
    Ok(found)
}

/// Returns the first answer, also a negative one. Asks again after each of [`LOOKUP_DELAYS`].
async fn repeat_if_silent<F: Future>(ask: impl Fn() -> F) -> F::Output {
    let mut asking = FuturesUnordered::from_iter([ask()]);
    for delay in LOOKUP_DELAYS {
        if let Ok(Some(answer)) = timeout(delay, asking.next()).await {
            return answer;
        }
        asking.push(ask());
    }
    asking.next().await.expect("no lookup has ended")
}

/// Calls `attempt` with one candidate after the other until one succeeds. The next attempt begins when one
/// fails, or when none has ended within `ATTEMPT_DELAY`; then they run side by side. Adds errors to
/// `failed`.
pub async fn first_of<C, T, E, F>(
    candidates: impl IntoIterator<Item = C>,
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
            Some(_) => timeout(ATTEMPT_DELAY, trying.next()).await.ok().flatten(),
            None => trying.next().await,
        };
        match ended {
            Some(Ok(done)) => return Some(done),
            Some(Err(error)) => failed.push(error),
            None => {}
        }
    }
}

/// Removes duplicates and alternates IPv6 and IPv4, beginning with the family that the system prefers (RFC
/// 8305 4).
fn interleave_families(found: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut unique: Vec<SocketAddr> = Vec::new();
    for address in found.take(ADDRESSES_MAX) {
        if !unique.contains(&address) {
            unique.push(address);
        }
    }
    let begins_with_v6 = unique.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) =
        unique.into_iter().partition(|address| address.is_ipv6() == begins_with_v6);
    let mut others = others.into_iter();
    let mut order = Vec::with_capacity(preferred.len() + others.len());
    for address in preferred {
        order.push(address);
        order.extend(others.next());
    }
    order.extend(others);
    order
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

/// The error of the system's resolver, which has no kind of its own.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Unresolved(io::Error);

/// Asks the system's resolver. [`is_unresolved`] recognises its failure.
pub(crate) async fn lookup(address: impl ToSocketAddrs) -> io::Result<impl Iterator<Item = SocketAddr>> {
    lookup_host(address).await.map_err(|error| match error.kind() {
        // The text is not an address, so the resolver was not asked.
        io::ErrorKind::InvalidInput => error,
        kind => io::Error::new(kind, Unresolved(error)),
    })
}

/// Returns whether the name could not be resolved.
pub fn is_unresolved(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Unresolved>())
}

/// Returns the hint for a name that does not resolve.
pub fn resolve_hint(address: &str) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    format!("{host} does not resolve on this machine: getent hosts {host}; or use an IP address")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(text: &str) -> Vec<SocketAddr> {
        text.split_whitespace().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn families_alternate_and_the_preferred_one_comes_first() {
        for (found, order) in [
            ("[::1]:1 [::2]:1 [::3]:1 1.1.1.1:1 1.1.1.2:1", "[::1]:1 1.1.1.1:1 [::2]:1 1.1.1.2:1 [::3]:1"),
            ("1.1.1.1:1 [::1]:1 [::2]:1", "1.1.1.1:1 [::1]:1 [::2]:1"),
            ("1.1.1.1:1 1.1.1.1:1 1.1.1.2:1", "1.1.1.1:1 1.1.1.2:1"),
            ("", ""),
        ] {
            assert_eq!(interleave_families(addresses(found).into_iter()), addresses(order), "{found}");
        }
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

    #[tokio::test(start_paused = true)]
    async fn a_lost_query_is_repeated_within_the_limit() {
        for lost in 0..3 {
            let asked = std::cell::Cell::new(0);
            let ask = || {
                let takes = if asked.replace(asked.get() + 1) < lost { 5_000 } else { 10 };
                tokio::time::sleep(Duration::from_millis(takes))
            };
            timeout(RESOLVE_TIMEOUT, repeat_if_silent(ask)).await.unwrap();
            assert_eq!(asked.get(), lost + 1);
        }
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
        let tcp = connect(&[silent, there][..], limit).await.unwrap();
        assert_eq!(tcp.peer_addr().unwrap(), there);
        let error = connect(silent, Duration::from_millis(900)).await.unwrap_err();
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
