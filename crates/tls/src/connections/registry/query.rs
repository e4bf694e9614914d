//! Read access to live connections, and a preview of what another bundle would reject.

use std::sync::Arc;

use certus_pki::{Bundle, CertId, Purpose, Rejection, UnixTime};

use super::{Registry, Scope, untrusted};
use crate::connections::connection::{Connection, EndpointId};
use crate::connections::connection_info::ConnectionInfo;
use crate::connections::expiry_grace;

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

    /// Calls `each` for every live connection: with its listener or dialer, the peer's side, the peer's name in
    /// records, and the peer's certificate.
    #[doc(hidden)]
    pub fn each_live(&self, mut each: impl FnMut(&str, Purpose, String, Option<CertId>)) {
        let all: Vec<Arc<Connection>> = self.inner.lock().connections.values().cloned().collect();
        for connection in all.iter().filter(|connection| connection.is_listed()) {
            let cert = connection.newest_peer().map(|(peer, _)| peer.cert);
            each(&connection.name, connection.purpose, connection.peer_name(), cert);
        }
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
}
