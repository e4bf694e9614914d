//! All live connections of a process, and the rules that close them when trust changes.
//!
//! Connections are indexed by what can end them: the certificates and issuers of both sides, expiry, and the
//! policy of their listener or dialer. A change therefore touches only the connections that it affects. What
//! happens to those is up to the [`Lifecycle`] of their listener or dialer.

mod actions;
mod query;
mod recent;
mod registration;
mod renewed_peers;
mod untrusted;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use certus_pki::{
    AcceptPolicy, Bundle, CertId, Issuers, Lifetime, Peer, PeerQuery, Purpose, Rejection, Sha256, UnixTime,
};
use parking_lot::Mutex;

use crate::connections::connection::{Connection, EndpointId, NewConnection};
use crate::connections::connection_info::{ConnectionId, CutRecord};
use crate::connections::expiry_grace;
use crate::connections::lifecycle::{Action, CutReason, Lifecycle};
use crate::trust::chain_cache::chain_hash;
use crate::trust::identity::Identity;
use crate::trust::snapshot::Snapshot;
pub use query::LiveConnection;
pub(crate) use registration::Registration;
pub use renewed_peers::Holder;
use renewed_peers::RenewalTracking;
use untrusted::by_configured_roots;

/// The live connections under the credentials of one publisher, and under those derived from them.
#[derive(Default)]
pub struct Registry {
    inner: Mutex<Inner>,
    on_cut: OnceLock<OnCut>,
}

type OnCut = Box<dyn Fn(&CutRecord) + Send + Sync>;

/// The id of the publisher whose credentials a connection uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    id: u64,
    /// The publisher whose roots verify the peers: this one, or the one that it is derived from.
    roots: u64,
}

/// The origin of a change of credentials. It selects the lifecycle rule for connections that are no longer
/// trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangedBy {
    /// The CA: a certificate was revoked, or an issuer or a root was removed.
    Authority,
    /// The operator of this process: other roots are configured.
    Configuration,
}

/// The rules of one listener or dialer: how peers are verified, and what happens to rejected connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndpointRules {
    pub(crate) scope: Scope,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) issuers: Issuers,
    pub(crate) grace: Option<Lifetime>,
}

impl Default for EndpointRules {
    fn default() -> EndpointRules {
        let scope = Scope::default();
        EndpointRules { scope, lifecycle: Lifecycle::default(), issuers: Issuers::Known, grace: None }
    }
}

/// Connections that a change affects, each with the reason for which it would be cut.
type Affected = Vec<(ConnectionId, CutReason)>;

#[derive(Default)]
struct Inner {
    /// The last number given to a connection, an endpoint or a scope.
    last_id: u64,
    connections: BTreeMap<ConnectionId, Arc<Connection>>,
    /// Ordered by issuer, then serial, so that it also finds all certificates of an issuer.
    by_cert: BTreeSet<(CertId, ConnectionId)>,
    by_next_sweep: BTreeSet<(UnixTime, ConnectionId)>,
    by_endpoint: BTreeSet<(EndpointId, ConnectionId)>,
    by_own_cert: BTreeSet<(CertId, ConnectionId)>,
    by_own_expiry: BTreeSet<(UnixTime, ConnectionId)>,
    by_next_check: BTreeSet<(UnixTime, ConnectionId)>,
    /// The connections whose peer is revoked or distrusted, and that their lifecycle keeps or drains.
    kept: BTreeSet<ConnectionId>,
    /// Those that it keeps or drains after the certificate of their peer has expired.
    kept_expired: BTreeSet<ConnectionId>,
    renewal_tracking: Option<RenewalTracking>,
    rules: BTreeMap<EndpointId, EndpointRules>,
    recent: Option<recent::RecentCallers>,
}

impl Registry {
    /// Calls `report` for every connection that is cut from now on, for whatever reason. Only the first
    /// callback that is set is used.
    pub fn on_cut(&self, report: impl Fn(&CutRecord) + Send + Sync + 'static) {
        let _ = self.on_cut.set(Box::new(report));
    }

    /// Adds a publisher. Its peers are verified by the roots of `roots_of`, or by its own.
    pub(crate) fn new_scope(&self, roots_of: Option<Scope>) -> Scope {
        let mut inner = self.inner.lock();
        inner.last_id += 1;
        let id = inner.last_id;
        Scope { id, roots: roots_of.map_or(id, |base| base.roots) }
    }

    /// Applies the lifecycle rules to the connections under `scope` that the bundle `new` does not trust.
    /// Returns those that were cut.
    ///
    /// Revoked certificates and distrusted issuers are looked up in the index. Only after a change of roots or
    /// revocation lists are connections verified again, outside the lock.
    pub(crate) fn enforce(
        self: &Arc<Self>,
        scope: Scope,
        old: &Arc<Bundle>,
        new: &Arc<Bundle>,
        by: ChangedBy,
        now: UnixTime,
    ) -> Vec<CutRecord> {
        let mut affected = Affected::new();
        let mut revoked = Affected::new();
        let mut to_verify = Vec::new();
        let by_lists = old.lists() != new.lists() || new.has_outdated_list(now);
        if !Arc::ptr_eq(old, new) {
            let inner = self.inner.lock();
            revoked = inner.no_longer_trusted(scope, old, new, now);
            if by_lists || !old.keeps_roots_in(new) {
                to_verify = inner.with_rules(inner.connections.values());
                to_verify.retain(|(_, rules)| rules.scope == scope);
            }
        }
        if !to_verify.is_empty() {
            let own = untrusted::own_untrusted(&to_verify, old, new, now);
            // A peer that was verified by a root that is still trusted need not be verified again.
            let roots = new.roots().iter().chain(new.adopted());
            let roots: BTreeSet<Sha256> = roots.map(|root| Sha256::of(root.der())).collect();
            to_verify.retain(|(connection, _)| {
                connection.newest_peer().is_some_and(|(peer, _)| by_lists || !roots.contains(&peer.root))
            });
            affected.extend(self.verify_again(&to_verify, |connection, rules| {
                untrusted::trust_query(connection, rules, new, now)
            }));
            affected.extend(own);
        }
        // Last, because the first reason is kept: a removed root explains more than its removed issuers.
        affected.extend(revoked);
        if by == ChangedBy::Configuration {
            affected = by_configured_roots(affected);
        }
        let mut cuts = self.apply_lifecycle(affected);
        cuts.extend(self.sweep(now));
        cuts
    }

    /// Applies the lifecycle rules for rotation to the connections under `scope` in which we presented
    /// another certificate than `current`.
    pub(crate) fn rotated(self: &Arc<Self>, scope: Scope, current: &Arc<Identity>) -> Vec<CutRecord> {
        let affected = {
            let inner = self.inner.lock();
            let is_affected = |connection: &&Arc<Connection>| {
                let rules = inner.rules_of(connection);
                rules.scope == scope
                    && rules.lifecycle.on_rotation != Action::Keep
                    && connection.has_other_identity_than(current)
            };
            let older = inner.connections.values().filter(is_affected);
            older.map(|connection| (connection.id, CutReason::OwnReplaced)).collect()
        };
        self.apply_lifecycle(affected)
    }

    /// Applies the rules for rotation to one connection, if the identity was replaced during its handshake.
    pub(crate) fn rotated_during_handshake(
        self: &Arc<Self>,
        connection: &Connection,
        current: &Arc<Identity>,
    ) {
        if connection.has_other_identity_than(current) {
            self.inner.lock().follow_own_renewal(connection, current);
            self.apply_lifecycle(vec![(connection.id, CutReason::OwnReplaced)]);
        }
    }

    /// Applies the lifecycle rules to the connections that have a certificate, of the peer or of ours, that
    /// expired before `now`, and to plaintext connections that are no longer accepted. Returns those that
    /// were cut.
    pub fn sweep(self: &Arc<Self>, now: UnixTime) -> Vec<CutRecord> {
        let affected = {
            let mut inner = self.inner.lock();
            // Removed from the index: a connection that is kept after its expiry is reported only once.
            let overdue = inner.take_overdue(now);
            let own_expired = take_before(&mut inner.by_own_expiry, now);
            let peer_expired = |connection: Arc<Connection>| {
                let deadline = connection.deadline();
                let id = connection.id;
                if connection.bearer.is_some() {
                    let expired = Rejection::Expired { what: "the bearer token", now, not_after: deadline };
                    return Some((id, CutReason::Peer(expired)));
                }
                if connection.without_tls {
                    return Some((id, CutReason::PlaintextEnded { now, until: deadline }));
                }
                let (peer, _) = connection.newest_peer()?;
                // A grace period moves the deadline past the end of the leaf's validity.
                let is_leaf = deadline >= peer.not_after;
                let what = if is_leaf { "the certificate" } else { "an issuer in the chain" };
                let not_after = if is_leaf { peer.not_after } else { deadline };
                Some((id, CutReason::Peer(Rejection::Expired { what, now, not_after })))
            };
            let mut affected: Affected = overdue.into_iter().filter_map(peer_expired).collect();
            affected.extend(
                own_expired.into_iter().map(|(not_after, id)| (id, CutReason::OwnExpired { now, not_after })),
            );
            affected
        };
        self.apply_lifecycle(affected)
    }

    /// Checks the connections of an endpoint against its new accept policy.
    pub(crate) fn recheck_policy(
        self: &Arc<Self>,
        endpoint: EndpointId,
        accept: &AcceptPolicy,
        bundle: &Bundle,
        now: UnixTime,
    ) -> Vec<CutRecord> {
        let mut affected = Affected::new();
        let mut to_verify = Vec::new();
        {
            let mut inner = self.inner.lock();
            for connection in inner.of_endpoint(endpoint).filter(|connection| !connection.policy_exempt) {
                let verdict = match &connection.peer {
                    Some(peer) => accept.check_caller(&peer.caller()),
                    None => Ok(()),
                };
                let verdict =
                    verdict.and_then(|()| accept.allow().check(&connection.least_authenticated_caller()));
                affected.extend(verdict.err().map(|rejection| (connection.id, CutReason::Peer(rejection))));
            }
            let Some(rules) = inner.rules.get_mut(&endpoint) else { return Vec::new() };
            if rules.grace != accept.grace() {
                rules.grace = accept.grace();
                to_verify = inner.with_rules(inner.of_endpoint(endpoint));
            }
        }
        // Another grace period gives each connection another deadline.
        let rejected = self.verify_again(&to_verify, |_, rules| peer_query(rules, bundle, now));
        affected.extend(by_configured_roots(rejected));
        self.apply_lifecycle(affected)
    }

    /// Closes the connections of an endpoint whose peers presented no certificate, because one is now
    /// required.
    pub(crate) fn require_certificates(self: &Arc<Self>, endpoint: EndpointId) -> Vec<CutRecord> {
        let affected = {
            let inner = self.inner.lock();
            let anonymous = inner.of_endpoint(endpoint).filter(|connection| connection.lacks_certificate());
            anonymous.map(|connection| (connection.id, CutReason::Peer(Rejection::NoCertificate))).collect()
        };
        self.apply_lifecycle(affected)
    }

    /// Closes the streams of an endpoint whose bearer tokens were verified by a key that is not among `keys`.
    pub(crate) fn retain_bearers(
        self: &Arc<Self>,
        endpoint: EndpointId,
        keys: &[certus_pki::Sha256],
    ) -> Vec<CutRecord> {
        let withdrawn = |connection: &Arc<Connection>| {
            connection.bearer.as_ref()?.key.filter(|key| !keys.contains(key))?;
            let expected = "a token whose key, issuer and audience are still accepted".to_owned();
            Some((
                connection.id,
                CutReason::Peer(Rejection::NotAllowed { came: connection.peer_name(), expected }),
            ))
        };
        let affected = self.inner.lock().of_endpoint(endpoint).filter_map(withdrawn).collect();
        self.apply_lifecycle(affected)
    }

    /// Moves an endpoint and its connections to other credentials. Returns false if it used them already.
    pub(crate) fn set_scope(&self, endpoint: EndpointId, scope: Scope) -> bool {
        let mut inner = self.inner.lock();
        let Some(rules) = inner.rules.get_mut(&endpoint) else { return false };
        std::mem::replace(&mut rules.scope, scope) != scope
    }

    /// Checks the connections of an endpoint against the roots and the identity that are configured for it
    /// now.
    pub(crate) fn recheck_trust(
        self: &Arc<Self>,
        endpoint: EndpointId,
        configured: &Snapshot,
        now: UnixTime,
    ) -> Vec<CutRecord> {
        let connections = {
            let inner = self.inner.lock();
            inner.with_rules(inner.of_endpoint(endpoint))
        };
        let bundle = configured.bundle();
        let rejected = self.verify_again(&connections, |connection, rules| {
            untrusted::trust_query(connection, rules, bundle, now)
        });
        let mut affected = by_configured_roots(rejected);
        if let Some(current) = configured.identity() {
            let older =
                connections.iter().filter(|(connection, _)| connection.has_other_identity_than(current));
            affected.extend(older.map(|(connection, _)| (connection.id, CutReason::OwnReplaced)));
        }
        self.apply_lifecycle(affected)
    }

    /// Verifies the peers of `connections` again. Returns the rejected ones, and sets the new deadline of the
    /// others. If no root is found for the issuers of one peer, all others with the same issuers are rejected
    /// without another check: a removed root may have ten thousand peers.
    fn verify_again<'a>(
        &self,
        connections: &[(Arc<Connection>, EndpointRules)],
        query: impl Fn(&Connection, &EndpointRules) -> PeerQuery<'a>,
    ) -> Affected {
        let mut rejected = Affected::new();
        let mut rootless = HashMap::new();
        for (connection, rules) in connections {
            let Some((peer, chain)) = connection.newest_peer() else { continue };
            let Some((_, above)) = chain.split_first() else { continue };
            let query = PeerQuery { purpose: connection.purpose, ..query(connection, rules) };
            let issuers = (query.now, peer.cert.issuer, chain_hash(above));
            if let Some(rejection) = rootless.get(&issuers) {
                rejected.push((connection.id, CutReason::Peer(Rejection::clone(rejection))));
                continue;
            }
            let query = expiry_grace::limit_grace(query, &chain, connection.own.as_deref());
            match query.verify(&chain) {
                Ok(peer) => self.set_deadline(connection, &peer),
                Err(rejection) => {
                    if matches!(rejection, Rejection::UnknownAuthority { .. }) {
                        rootless.insert(issuers, rejection.clone());
                    }
                    rejected.push((connection.id, CutReason::Peer(rejection)));
                }
            }
        }
        rejected
    }

    /// Sets the deadline of a connection from the newest check of its peer.
    pub(crate) fn set_deadline(&self, connection: &Connection, peer: &Peer) {
        let mut inner = self.inner.lock();
        let id = connection.id;
        if connection.deadline() == peer.chain_not_after || !inner.connections.contains_key(&id) {
            return;
        }
        inner.by_next_sweep.remove(&(connection.next_sweep(), id));
        inner.by_next_sweep.insert((peer.chain_not_after, id));
        connection.set_deadline(peer.chain_not_after);
    }

    /// Applies the lifecycle rules for revocation to the connections whose peers the roots of `scope`
    /// verified: no revocation data has arrived since `since`.
    pub(crate) fn trust_stale(self: &Arc<Self>, scope: Scope, since: UnixTime) -> Vec<CutRecord> {
        let verified = self.inner.lock().verified_by_roots_of(scope);
        let affected =
            verified.iter().map(|(connection, _)| (connection.id, CutReason::TrustStale { since }));
        self.apply_lifecycle(affected.collect())
    }

    /// Sets until when the connections without TLS of an endpoint are accepted.
    pub(crate) fn set_plaintext_until(
        self: &Arc<Self>,
        endpoint: EndpointId,
        until: UnixTime,
        now: UnixTime,
    ) -> Vec<CutRecord> {
        let mut affected = Affected::new();
        {
            let mut inner = self.inner.lock();
            let of_endpoint = inner.of_endpoint(endpoint);
            let plaintext: Vec<_> =
                of_endpoint.filter(|connection| connection.without_tls).cloned().collect();
            for connection in plaintext {
                let id = connection.id;
                inner.by_next_sweep.remove(&(connection.next_sweep(), id));
                connection.set_deadline(until);
                if until < now {
                    affected.push((id, CutReason::PlaintextEnded { now, until }));
                } else {
                    inner.by_next_sweep.insert((until, id));
                }
            }
        }
        self.apply_lifecycle(affected)
    }

    /// Adds a listener or dialer.
    pub(crate) fn add_endpoint(&self, rules: EndpointRules) -> EndpointId {
        let mut inner = self.inner.lock();
        inner.last_id += 1;
        let endpoint = EndpointId(inner.last_id);
        inner.rules.insert(endpoint, rules);
        endpoint
    }

    /// Removes a listener or dialer. It has no connections left: each of them keeps its endpoint alive.
    pub(crate) fn remove_endpoint(&self, endpoint: EndpointId) {
        self.inner.lock().rules.remove(&endpoint);
    }

    /// Adds a connection. It is removed when the [`Registration`] is dropped.
    pub(crate) fn register(self: &Arc<Self>, new: NewConnection) -> Registration {
        let mut inner = self.inner.lock();
        inner.last_id += 1;
        let id = ConnectionId(inner.last_id);
        let connection = Arc::new(Connection::new(id, new));
        if let Some(peer) = &connection.peer {
            inner.by_cert.insert((peer.peer.cert, id));
        }
        if connection.peer.is_some() || connection.without_tls || connection.bearer.is_some() {
            inner.by_next_sweep.insert((connection.deadline(), id));
        }
        if let Some(own) = &connection.own {
            // Not if our certificate had already expired: the peer accepted it knowingly.
            if connection.since <= own.leaf().not_after {
                inner.by_own_expiry.insert((own.leaf().not_after, id));
            }
            if let Some(cert) = own.cert_id() {
                inner.by_own_cert.insert((cert, id));
            }
        }
        inner.by_endpoint.insert((connection.endpoint, id));
        inner.connections.insert(id, connection.clone());
        inner.schedule_first_check(&connection);
        Registration::new(connection, self.clone())
    }

    #[cfg(test)]
    pub(crate) fn endpoints(&self) -> usize {
        self.inner.lock().rules.len()
    }

    /// Returns the length of each index.
    #[cfg(test)]
    pub(crate) fn index_lengths(&self) -> [usize; 7] {
        let inner = self.inner.lock();
        [
            inner.connections.len(),
            inner.by_cert.len(),
            inner.by_next_sweep.len(),
            inner.by_endpoint.len(),
            inner.by_own_cert.len(),
            inner.by_own_expiry.len(),
            inner.by_next_check.len(),
        ]
    }
}

impl Inner {
    fn rules_of(&self, connection: &Connection) -> EndpointRules {
        self.rules.get(&connection.endpoint).copied().unwrap_or_default()
    }

    fn with_rules<'a>(
        &self,
        connections: impl Iterator<Item = &'a Arc<Connection>>,
    ) -> Vec<(Arc<Connection>, EndpointRules)> {
        connections.map(|connection| (connection.clone(), self.rules_of(connection))).collect()
    }

    /// Returns the connections whose peers the roots of `scope` verified.
    fn verified_by_roots_of(&self, scope: Scope) -> Vec<(Arc<Connection>, EndpointRules)> {
        let with_peer = self.connections.values().filter(|connection| connection.peer.is_some());
        let mut verified = self.with_rules(with_peer);
        verified.retain(|(_, rules)| rules.scope.roots == scope.roots);
        verified
    }

    fn of_endpoint(&self, endpoint: EndpointId) -> impl Iterator<Item = &Arc<Connection>> {
        let range = (endpoint, ConnectionId(0))..=(endpoint, ConnectionId(u64::MAX));
        self.by_endpoint.range(range).filter_map(|(_, id)| self.connections.get(id))
    }

    fn remove(&mut self, id: ConnectionId) -> Option<Arc<Connection>> {
        let connection = self.connections.remove(&id)?;
        let shown = connection.peer.as_ref().map(|shown| shown.peer.cert);
        for cert in shown.into_iter().chain(connection.newest_peer().map(|(peer, _)| peer.cert)) {
            self.by_cert.remove(&(cert, id));
        }
        self.by_next_sweep.remove(&(connection.next_sweep(), id));
        self.cancel_check(&connection);
        for own in connection.own.iter().chain(&connection.newest_own()) {
            self.by_own_expiry.remove(&(own.leaf().not_after, id));
            if let Some(cert) = own.cert_id() {
                self.by_own_cert.remove(&(cert, id));
            }
        }
        self.by_endpoint.remove(&(connection.endpoint, id));
        self.kept.remove(&id);
        self.kept_expired.remove(&id);
        Some(connection)
    }
}

/// Returns the query that verifies a peer under `rules`.
fn peer_query<'a>(rules: &EndpointRules, bundle: &'a Bundle, now: UnixTime) -> PeerQuery<'a> {
    let query = PeerQuery::new(bundle, now, Purpose::Client);
    PeerQuery { issuers: rules.issuers, grace: rules.grace, ..query }
}

/// Removes and returns the entries before `now`.
fn take_before(
    index: &mut BTreeSet<(UnixTime, ConnectionId)>,
    now: UnixTime,
) -> BTreeSet<(UnixTime, ConnectionId)> {
    let rest = index.split_off(&(now, ConnectionId(0)));
    std::mem::replace(index, rest)
}
