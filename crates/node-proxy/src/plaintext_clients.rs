//! Records the plaintext clients of permissive listeners, so that operators know when `mtls: true` is safe.
//!
//! The records are in memory only: a client that connects once a week is seen after a week.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use certus_pki::{Lifetime, UnixTime};
use certus_runtime::metrics::Metrics;
use certus_tls::Clock;
use parking_lot::{Mutex, MutexGuard};

use crate::spec::{ListenerSpec, Mtls, Transport};

/// The most client addresses that are kept for each listener, the latest ones; 64 bytes each. A longer list
/// would not help an operator.
const CLIENTS_MAX: usize = 256;
/// A listener without plaintext clients for this long counts as ready for `mtls: true`. A client that
/// connects more seldom may be missed, so the time is shown too.
const QUIET: Lifetime = Lifetime::from_days(1);

/// A plaintext client, identified by its address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlaintextClient {
    /// Its address.
    pub from: IpAddr,
    /// The first connection.
    pub first: UnixTime,
    /// The last connection.
    pub last: UnixTime,
    /// The number of connections.
    pub connections: u64,
}

/// The plaintext clients of one permissive listener.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlaintextStatus {
    /// The listener's name.
    pub name: String,
    /// The listener's transport.
    pub transport: Transport,
    /// Until when plaintext is accepted.
    pub until: UnixTime,
    /// Since when clients are recorded: the node's start, or the reload that made the listener permissive.
    pub since: UnixTime,
    /// When the last plaintext connection began or ended.
    pub last: Option<UnixTime>,
    /// The number of open plaintext connections.
    pub live: u64,
    /// The number of all plaintext connections so far.
    pub connections: u64,
    /// The clients, the latest first.
    pub callers: Vec<PlaintextClient>,
    /// The number of clients that are no longer listed.
    pub forgotten: u64,
}

impl PlaintextStatus {
    /// Returns for how long there has been no plaintext connection; `None` while one is open.
    pub fn quiet(&self, now: UnixTime) -> Option<Lifetime> {
        let since = self.last.unwrap_or(self.since);
        let quiet = u32::try_from(now.secs_since(since).max(0)).unwrap_or(u32::MAX);
        (self.live == 0).then(|| Lifetime::from_secs(quiet))
    }

    /// Returns true if `mtls: true` would refuse no client that connects at least once a day, or no more than
    /// are refused now.
    pub fn is_ready(&self, now: UnixTime) -> bool {
        now >= self.until || self.quiet(now).is_some_and(|quiet| quiet >= QUIET)
    }
}

/// The permissive listeners of one node. Cheap to clone; all clones are the same.
#[derive(Clone)]
pub struct PlaintextClients {
    listeners: Arc<Mutex<Vec<Weak<PermissiveListener>>>>,
    clock: Clock,
    metrics: Metrics,
}

/// One permissive listener.
pub(crate) struct PermissiveListener {
    name: String,
    transport: Transport,
    since: UnixTime,
    clock: Clock,
    metrics: Metrics,
    clients: Mutex<Clients>,
}

struct Clients {
    /// `None` if the listener is no longer permissive. Its plaintext connections may still be open.
    until: Option<UnixTime>,
    last: Option<UnixTime>,
    live: u64,
    connections: u64,
    by_address: BTreeMap<IpAddr, PlaintextClient>,
    forgotten: u64,
}

/// A connection without TLS. It counts from the client's first byte until it is dropped: a health check that
/// only connects is not a plaintext client.
pub(crate) struct PlaintextConnection {
    listener: Arc<PermissiveListener>,
    from: SocketAddr,
    is_counted: AtomicBool,
}

impl PlaintextClients {
    /// Creates an empty list.
    pub fn new(clock: Clock, metrics: Metrics) -> PlaintextClients {
        PlaintextClients { listeners: Arc::default(), clock, metrics }
    }

    /// Returns the clients of each permissive listener.
    pub fn seen(&self) -> Vec<PlaintextStatus> {
        let listeners = self.listeners.lock();
        listeners.iter().filter_map(Weak::upgrade).filter_map(|one| one.status()).collect()
    }

    /// Starts to record the clients of a listener, if it is permissive. A reload keeps the records of a
    /// listener with the same name and transport.
    pub(crate) fn watch(&self, spec: &ListenerSpec) -> Option<Arc<PermissiveListener>> {
        let Mtls::Permissive { until } = spec.tls.mtls else { return None };
        let mut listeners = self.listeners.lock();
        listeners.retain(|one| one.strong_count() > 0);
        let same = |one: &Arc<PermissiveListener>| {
            one.name == spec.name && one.transport == spec.transport && one.lock().until.is_some()
        };
        if let Some(known) = listeners.iter().filter_map(Weak::upgrade).find(same) {
            return Some(known);
        }
        let since = (self.clock)();
        let by_address = BTreeMap::new();
        let until = Some(until);
        let clients = Clients { until, last: None, live: 0, connections: 0, by_address, forgotten: 0 };
        let new = Arc::new(PermissiveListener {
            name: spec.name.clone(),
            transport: spec.transport,
            since,
            clock: self.clock.clone(),
            metrics: self.metrics.clone(),
            clients: Mutex::new(clients),
        });
        self.metrics.plaintext_watched(&spec.name, since);
        listeners.push(Arc::downgrade(&new));
        Some(new)
    }
}

impl PermissiveListener {
    fn lock(&self) -> MutexGuard<'_, Clients> {
        self.clients.lock()
    }

    /// Sets until when plaintext is accepted; `None` if the listener is no longer permissive.
    pub(crate) fn set_until(&self, until: Option<UnixTime>) {
        self.lock().until = until;
    }

    /// Adds an accepted connection without TLS, whose client may have sent nothing yet.
    pub(crate) fn connected(self: &Arc<PermissiveListener>, from: SocketAddr) -> Arc<PlaintextConnection> {
        Arc::new(PlaintextConnection { listener: self.clone(), from, is_counted: AtomicBool::new(false) })
    }

    fn count(&self, from: IpAddr) {
        let now = (self.clock)();
        let mut clients = self.lock();
        clients.last = Some(now);
        clients.live += 1;
        clients.connections += 1;
        let new = PlaintextClient { from, first: now, last: now, connections: 0 };
        let client = clients.by_address.entry(from).or_insert(new);
        client.last = now;
        client.connections += 1;
        if clients.by_address.len() > CLIENTS_MAX {
            let others = clients.by_address.values().filter(|client| client.from != from);
            if let Some(oldest) = others.min_by_key(|client| client.last).map(|client| client.from) {
                clients.by_address.remove(&oldest);
                clients.forgotten += 1;
            }
        }
        self.metrics.plaintext_seen(&self.name, now, clients.live);
        self.metrics.plaintext_accepted(&self.name);
    }

    fn status(&self) -> Option<PlaintextStatus> {
        let clients = self.lock();
        let until = clients.until?;
        let mut callers: Vec<_> = clients.by_address.values().cloned().collect();
        callers.sort_by_key(|client| std::cmp::Reverse(client.last));
        Some(PlaintextStatus {
            name: self.name.clone(),
            transport: self.transport,
            until,
            since: self.since,
            last: clients.last,
            live: clients.live,
            connections: clients.connections,
            callers,
            forgotten: clients.forgotten,
        })
    }
}

impl PlaintextConnection {
    /// Counts the connection: its client has sent a byte.
    pub(crate) fn byte_received(&self) {
        if !self.is_counted.swap(true, Ordering::Relaxed) {
            self.listener.count(self.from.ip());
            tracing::warn!(name = self.listener.name, from = %self.from,
                "a client connected without TLS; `mtls: true` will refuse it");
        }
    }
}

impl Drop for PlaintextConnection {
    fn drop(&mut self) {
        let PlaintextConnection { listener, is_counted, .. } = self;
        if !*is_counted.get_mut() {
            return listener.metrics.silent(&listener.name);
        }
        let now = (listener.clock)();
        let mut clients = listener.lock();
        clients.last = Some(now);
        clients.live = clients.live.saturating_sub(1);
        listener.metrics.plaintext_seen(&listener.name, now, clients.live);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::AtomicI64;

    use certus_pki::Allow;

    use super::*;
    use crate::spec::Backend;

    const DAY: i64 = 86_400;

    fn watching() -> (Arc<AtomicI64>, PlaintextClients, ListenerSpec) {
        let now = Arc::new(AtomicI64::new(1_000));
        let clock: Clock = {
            let now = now.clone();
            Arc::new(move || UnixTime::from_secs(now.load(Ordering::Relaxed)))
        };
        let backend = Backend::Tcp("a:1".to_owned());
        let mut spec = ListenerSpec::new("web", Transport::Tcp, "a:1", backend, Allow::Plaintext);
        spec.tls.mtls = Mtls::Permissive { until: UnixTime::from_secs(100 * DAY) };
        (now, PlaintextClients::new(clock, Metrics::new()), spec)
    }

    fn connect(watched: &Arc<PermissiveListener>, from: Ipv4Addr) -> Arc<PlaintextConnection> {
        let clear = watched.connected((from, 4711).into());
        clear.byte_received();
        clear
    }

    #[test]
    fn a_silent_connection_is_not_a_plaintext_client() {
        let (_, clear, spec) = watching();
        let watched = clear.watch(&spec).unwrap();
        drop(watched.connected((Ipv4Addr::LOCALHOST, 4711).into()));
        assert_eq!((clear.seen()[0].connections, clear.seen()[0].last), (0, None));
        drop(connect(&watched, Ipv4Addr::LOCALHOST));
        assert_eq!(clear.seen()[0].connections, 1);
    }

    #[test]
    fn a_listener_is_ready_after_a_day_without_plaintext_connections() {
        let (now, clear, spec) = watching();
        let passes = |days| UnixTime::from_secs(now.fetch_add(days * DAY, Ordering::Relaxed) + days * DAY);
        let watched = clear.watch(&spec).unwrap();
        let ready = |at: UnixTime| clear.seen()[0].is_ready(at);
        assert!(!ready(UnixTime::from_secs(1_000)) && ready(passes(1)), "there was no client");
        let caller = connect(&watched, Ipv4Addr::LOCALHOST);
        let at = passes(3);
        assert_eq!((ready(at), clear.seen()[0].quiet(at)), (false, None), "a client is connected");
        drop(caller);
        assert!(!ready(at) && ready(passes(1)));
        assert_eq!(clear.seen()[0].last, Some(at), "the end of the last connection");
        // A reload keeps the records. Dropping the listener drops them.
        let again = clear.watch(&spec).unwrap();
        drop(watched);
        assert_eq!((again.status().unwrap().connections, clear.seen().len()), (1, 1));
        let seen = again.status().unwrap();
        assert!(!seen.is_ready(seen.since) && seen.is_ready(seen.until), "plaintext is no longer accepted");
        drop(again);
        assert_eq!(clear.seen(), []);
    }

    #[test]
    fn the_latest_clients_are_kept() {
        let (now, clear, spec) = watching();
        let watched = clear.watch(&spec).unwrap();
        for number in 0..CLIENTS_MAX as u32 + 10 {
            now.fetch_add(1, Ordering::Relaxed);
            drop(connect(&watched, Ipv4Addr::from(number)));
        }
        drop(connect(&watched, Ipv4Addr::from(10)));
        let seen = &clear.seen()[0];
        assert_eq!((seen.callers.len(), seen.forgotten), (CLIENTS_MAX, 10));
        let newest = seen.callers.iter().find(|caller| caller.from == Ipv4Addr::from(10)).unwrap();
        assert_eq!((newest.connections, newest.last), (2, seen.callers[0].last));
    }
}
