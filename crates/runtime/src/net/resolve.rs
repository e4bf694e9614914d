//! Resolves the names that this process connects to, and keeps their last addresses.
//!
//! The system's resolver has its own failover: glibc asks the second name server after 5 s. So a lookup runs to its end
//! even if its caller has left, and no timeout above it counts the wait (see [`lookup_timeout`](super::lookup_timeout)).

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use certus_pki::host_port;
use dns_lookup::{AddrInfoHints, LookupError, LookupErrorKind, SockType};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::lookup_timeout::uncounted;

/// Twice the time that glibc needs for three silent name servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the result of a lookup is reused, so that a burst of connections needs only one.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// The last addresses are used once a lookup has taken this long (RFC 8767 5).
const STALE_AFTER: Duration = Duration::from_secs(1);
/// If the last addresses do not answer, a lookup gets this long: enough for one silent name server.
const NEWER_WITHIN: Duration = Duration::from_secs(7);
/// The most names that are kept.
const NAMES_MAX: usize = 4_096;
/// The most addresses of one name that are used. No service needs as many.
pub(crate) const ADDRESSES_MAX: usize = 64;

static RESOLVER: Resolver = Resolver::new(ask_system);

/// Returns the addresses of `address`, `HOST:PORT`, in the order in which to try them.
///
/// # Errors
/// The name does not exist, or no name server has ever answered for it.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    RESOLVER.resolve(address).await
}

/// Calls `attempt` with the addresses of `address`. If that fails with addresses from an earlier lookup, and the running
/// lookup finds others, calls it again.
///
/// # Errors
/// The outer error is that of [`resolve`].
pub async fn with_addresses<T, E, F: Future<Output = Result<T, E>>>(
    address: &str,
    attempt: impl Fn(Vec<SocketAddr>) -> F,
) -> io::Result<Result<T, E>> {
    RESOLVER.with_addresses(address, attempt).await
}

/// The error of the system's resolver, which has no kind of its own.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unresolved(pub(super) String);

/// Returns whether the name could not be resolved.
pub fn is_unresolved(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Unresolved>())
}

/// Returns the hint for a name that does not resolve.
pub fn resolve_hint(address: &str) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    format!("{host} does not resolve on this machine: getent hosts {host}; or use an IP address")
}

/// A failed lookup.
#[derive(Clone)]
struct Failure {
    message: String,
    /// True if a name server has said that the name has no address.
    is_final: bool,
}

struct Resolver {
    /// Blocks.
    ask: fn(&str) -> Result<Vec<SocketAddr>, Failure>,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

/// What is known of one name.
#[derive(Default)]
struct Name {
    /// The last good answer; empty if there is none.
    addresses: Vec<SocketAddr>,
    /// The error of the last lookup.
    failure: Option<Failure>,
    /// True if the last lookup took longer than [`STALE_AFTER`]. Nobody waits for the next one then.
    is_slow: bool,
    ended_at: Option<Instant>,
    running_since: Option<Instant>,
}

impl Resolver {
    const fn new(ask: fn(&str) -> Result<Vec<SocketAddr>, Failure>) -> Resolver {
        Resolver { ask, names: Mutex::new(BTreeMap::new()) }
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let (host, port) =
            host_port::split(address).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let mut name = self.look_up(host)?;
        let limit = match &*name.borrow() {
            Name { addresses, .. } if addresses.is_empty() => LOOKUP_TIMEOUT,
            Name { is_slow: true, .. } => Duration::ZERO,
            _ => STALE_AFTER,
        };
        wait_for_lookup(&mut name, limit).await;
        name.borrow().addresses_at(port)
    }

    async fn with_addresses<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        address: &str,
        attempt: impl Fn(Vec<SocketAddr>) -> F,
    ) -> io::Result<Result<T, E>> {
        let tried = self.resolve(address).await?;
        let error = match attempt(tried.clone()).await {
            Ok(done) => return Ok(Ok(done)),
            Err(error) => error,
        };
        Ok(match self.newer(address).await.filter(|newer| newer.iter().any(|new| !tried.contains(new))) {
            Some(newer) => attempt(newer).await,
            None => Err(error),
        })
    }

    /// Returns the addresses after the running lookup, unless the name servers are known to be silent.
    async fn newer(&self, address: &str) -> Option<Vec<SocketAddr>> {
        let (host, port) = host_port::split(address).ok()?;
        let mut name =
            self.names.lock().get(host).filter(|name| name.borrow().failure.is_none())?.subscribe();
        wait_for_lookup(&mut name, NEWER_WITHIN).await;
        name.borrow().addresses_at(port).ok()
    }

    /// Starts a lookup, unless one is running or has just ended.
    fn look_up(&self, host: &str) -> io::Result<watch::Receiver<Name>> {
        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let oldest =
                names.iter().min_by_key(|(_, name)| name.borrow().ended_at).map(|(host, _)| host.clone());
            names.retain(|host, _| Some(host) != oldest.as_ref());
        }
        let name = names.entry(host.to_owned()).or_default();
        if name.borrow().needs_lookup() {
            let (ask, host, sender) = (self.ask, host.to_owned(), name.clone());
            let began = Instant::now();
            name.send_modify(|name| name.running_since = Some(began));
            // Not a blocking task of tokio, for which the end of a command would wait.
            let thread = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
                let answer = ask(&host);
                sender.send_modify(|name| name.record(answer, began.elapsed()));
            });
            thread.inspect_err(|_| name.send_modify(|name| name.running_since = None))?;
        }
        Ok(name.subscribe())
    }
}

/// Waits until no lookup is running, or the running one has taken `limit`.
async fn wait_for_lookup(name: &mut watch::Receiver<Name>, limit: Duration) {
    let Some(since) = name.borrow().running_since else { return };
    let left = limit.saturating_sub(since.elapsed());
    if !left.is_zero() {
        let _ = uncounted(timeout(left, name.wait_for(|name| name.running_since != Some(since)))).await;
    }
}

impl Name {
    fn needs_lookup(&self) -> bool {
        self.running_since.is_none() && self.ended_at.is_none_or(|at| at.elapsed() >= REUSED_FOR)
    }

    fn record(&mut self, answer: Result<Vec<SocketAddr>, Failure>, took: Duration) {
        self.failure = answer.as_ref().err().cloned();
        match answer {
            Ok(addresses) => self.addresses = interleave_families(addresses.into_iter()),
            // The address of a removed name may belong to another machine by now.
            Err(failure) if failure.is_final => self.addresses.clear(),
            Err(_) => {}
        }
        self.is_slow = took > STALE_AFTER;
        self.ended_at = Some(Instant::now());
        self.running_since = None;
    }

    fn addresses_at(&self, port: u16) -> io::Result<Vec<SocketAddr>> {
        if self.addresses.is_empty() {
            let silent = || format!("the name was not resolved within {} s", LOOKUP_TIMEOUT.as_secs());
            let message = self.failure.as_ref().map_or_else(silent, |failure| failure.message.clone());
            return Err(io::Error::other(Unresolved(message)));
        }
        let mut addresses = self.addresses.clone();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }
}

/// Calls getaddrinfo(3). The standard library's error does not distinguish a silent name server from an unknown name.
fn ask_system(host: &str) -> Result<Vec<SocketAddr>, Failure> {
    let hints = AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    let failure = |error: LookupError| Failure {
        is_final: matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData),
        message: io::Error::from(error).to_string(),
    };
    let found = dns_lookup::getaddrinfo(Some(host), None, Some(hints)).map_err(failure)?;
    Ok(found.flatten().map(|found| found.sockaddr).collect())
}

/// Removes duplicates and alternates IPv6 and IPv4, beginning with the family that the system prefers (RFC
/// 8305 4).
pub(super) fn interleave_families(found: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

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

    #[test]
    fn the_last_addresses_outlast_a_silent_name_server_but_not_the_removal_of_the_name() {
        let failure = |is_final| Err(Failure { message: "failed".to_owned(), is_final });
        for (second, expected) in [
            (Ok(addresses("10.0.0.2:0")), Some(addresses("10.0.0.2:80"))),
            (failure(false), Some(addresses("10.0.0.1:80"))),
            (failure(true), None),
        ] {
            let mut name = Name::default();
            name.record(Ok(addresses("10.0.0.1:0")), Duration::ZERO);
            name.record(second, Duration::ZERO);
            assert_eq!(name.addresses_at(80).ok(), expected);
        }
    }

    #[tokio::test]
    async fn a_late_answer_is_used_when_the_last_address_fails() {
        static ANSWERS: Mutex<Option<mpsc::Receiver<&str>>> = Mutex::new(None);
        let (answers, receiver) = mpsc::channel();
        *ANSWERS.lock() = Some(receiver);
        let resolver = Resolver::new(|_| Ok(addresses(ANSWERS.lock().as_ref().unwrap().recv().unwrap())));
        let slow = Name { addresses: addresses("10.0.0.1:0"), is_slow: true, ..Name::default() };
        resolver.names.lock().insert("db".to_owned(), watch::Sender::new(slow));

        assert_eq!(resolver.resolve("db:5432").await.unwrap(), addresses("10.0.0.1:5432"));
        let attempt = |found: Vec<SocketAddr>| {
            answers.send("10.0.0.2:0").unwrap();
            async move { if found == addresses("10.0.0.2:5432") { Ok(()) } else { Err(()) } }
        };
        assert_eq!(resolver.with_addresses("db:5432", attempt).await.unwrap(), Ok(()));
    }
}
