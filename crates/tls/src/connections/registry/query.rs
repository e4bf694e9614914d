//! Read access to live connections, and a preview of what another bundle would reject.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use certus_pki::{Bundle, CertId, Purpose, Rejection, UnixTime};

use super::{EndpointRules, Inner, Registry, Scope, untrusted};
use crate::connections::connection::{Connection, EndpointId};
use crate::connections::connection_info::{ConnectionId, ConnectionInfo};
use crate::connections::expiry_grace;

/// A live connection, and what a revocation of its peer does to it.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LiveConnection {
    /// The name of its listener or dialer.
    pub name: Arc<str>,
    /// True for a dialer.
    pub is_dialed: bool,
    /// The peer's name in records.
    pub peer: String,
    /// The peer's newest known certificate.
    pub cert: Option<CertId>,
    /// The setting by which it outlasts a revocation; `None` if it is cut at once.
    pub kept_by: Option<String>,
}

impl LiveConnection {
    fn of(connection: &Connection, rules: &EndpointRules, now: UnixTime) -> LiveConnection {
        LiveConnection {
            name: connection.name.clone(),
            is_dialed: connection.purpose == Purpose::Server,
            peer: connection.peer_name(),
            cert: connection.newest_peer().map(|(peer, _)| peer.cert),
            kept_by: rules.lifecycle.kept_by(now > connection.deadline()),
        }
    }
}

impl Registry {
    /// Returns the number of live connections.
    pub fn live(&self) -> usize {
        self.inner.lock().connections.values().filter(|connection| connection.is_listed()).count()
    }

    /// Returns all live connections, oldest first.
    pub fn connections(&self) -> Vec<ConnectionInfo> {
        let inner = self.inner.lock();
        let listed = inner.connections.values().filter(|connection| connection.is_listed());
        listed.map(|connection| connection.info()).collect()
    }

    /// Returns all live connections, for a node's report.
    #[doc(hidden)]
    pub fn reported(&self, now: UnixTime) -> impl Iterator<Item = LiveConnection> {
        let all = {
            let inner = self.inner.lock();
            inner.with_rules(inner.connections.values().filter(|connection| connection.is_listed()))
        };
        all.into_iter().map(move |(connection, rules)| LiveConnection::of(&connection, &rules, now))
    }

    /// Returns the connections that are open although their peer is revoked or distrusted.
    #[doc(hidden)]
    pub fn kept(&self, now: UnixTime) -> Vec<LiveConnection> {
        self.open_among(|inner| inner.kept.clone(), now)
    }

    /// Returns the other connections that are open although the certificate of their peer has expired.
    #[doc(hidden)]
    pub fn kept_expired(&self, now: UnixTime) -> Vec<LiveConnection> {
        self.open_among(|inner| &inner.kept_expired - &inner.kept, now)
    }

    fn open_among(&self, ids: fn(&Inner) -> BTreeSet<ConnectionId>, now: UnixTime) -> Vec<LiveConnection> {
        let mut kept = {
            let inner = self.inner.lock();
            inner.with_rules(ids(&inner).iter().filter_map(|id| inner.connections.get(id)))
        };
        kept.retain(|(connection, _)| !connection.is_closed.load(Ordering::Relaxed));
        // Sessions count instead of the connection that carries them, unless only its own peer is revoked.
        let key = |connection: &Connection| (connection.endpoint, connection.peer_name());
        let listed: BTreeSet<_> =
            kept.iter().filter(|(one, _)| one.is_listed()).map(|(one, _)| key(one)).collect();
        kept.retain(|(connection, _)| connection.is_listed() || !listed.contains(&key(connection)));
        kept.iter().map(|(connection, rules)| LiveConnection::of(connection, rules, now)).collect()
    }

    /// Returns true if a live connection uses the credentials of `scope`.
    pub(crate) fn is_used(&self, scope: Scope) -> bool {
        let inner = self.inner.lock();
        inner.connections.values().any(|connection| inner.rules_of(connection).scope == scope)
    }

    /// Returns the live connections of one listener or dialer, oldest first.
    pub(crate) fn connections_of(&self, endpoint: EndpointId) -> Vec<Arc<Connection>> {
        self.inner.lock().of_endpoint(endpoint).cloned().collect()
    }

    /// Returns the live connections that `bundle` would reject if it replaced the one of `scope`, with the
    /// reason.
    pub(crate) fn shadow(
        &self,
        scope: Scope,
        bundle: &Bundle,
        now: UnixTime,
    ) -> Vec<(ConnectionInfo, Rejection)> {
        let verified = self.inner.lock().verified_by_roots_of(scope);
        let listed = verified.iter().filter(|(connection, _)| connection.is_listed());
        let rejected = listed.filter_map(|(connection, rules)| {
            let (_, chain) = connection.newest_peer()?;
            let query = untrusted::trust_query(connection, rules, bundle, now);
            let query = expiry_grace::limit_grace(query, &chain, connection.own.as_deref());
            Some((connection.info(), query.verify(&chain).err()?))
        });
        rejected.collect()
    }

    /// Returns the recent callers that the `current` bundle of `scope` accepts, each with the reason for which `next` would not.
    pub(crate) fn shadow_recent(
        &self,
        scope: Scope,
        [current, next]: [&Bundle; 2],
        now: UnixTime,
    ) -> Vec<(ConnectionInfo, Option<Rejection>)> {
        let recent =
            self.recent_callers(now).into_iter().filter(|(_, rules)| rules.scope.roots == scope.roots);
        let judged = recent.filter_map(|(connection, rules)| {
            let (_, chain) = connection.newest_peer()?;
            let at = now.min(connection.deadline());
            let verify = |bundle| untrusted::trust_query(&connection, &rules, bundle, at).verify(&chain);
            verify(current).ok()?;
            Some((connection.info(), verify(next).err()))
        });
        judged.collect()
    }
}
