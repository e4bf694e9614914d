//! The entries of a peer's `address`. Each has its own policy, because a server must have the name of its own entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use certus_pki::{AcceptPolicy, Rejection};
use certus_tls::{Client, ConnectionInfo, Credentials, PeerIdentity};

use crate::dialer::dial::{Dialer, accept_policy};
use crate::spec::PeerSpec;

/// One `host:port` of a peer, or all replicas that come from the managers.
pub(crate) struct Entry {
    /// The peer with only this address.
    pub(crate) spec: Arc<PeerSpec>,
    pub(crate) policy: AcceptPolicy,
    pub(crate) client: Client,
}

/// The entries of one peer; at least one.
pub(crate) struct Entries(Vec<Entry>);

impl Entries {
    pub(crate) fn new(spec: &PeerSpec, credentials: &Credentials) -> Entries {
        let entry = |address: &str| {
            let spec = Arc::new(PeerSpec { address: address.to_owned(), ..spec.clone() });
            Entry {
                policy: accept_policy(&spec, credentials),
                client: Dialer::client(&spec, credentials.clone()),
                spec,
            }
        };
        Entries(spec.addresses().map(entry).collect())
    }

    pub(crate) fn all(&self) -> &[Entry] {
        &self.0
    }

    /// Returns each entry with that of `next` which decides about its connections: one for the same name, or else the first.
    fn paired<'a>(&'a self, next: &'a Entries) -> impl Iterator<Item = (&'a Entry, &'a Entry)> {
        self.0.iter().map(|own| {
            let same = next.0.iter().find(|next| next.policy.server_name() == own.policy.server_name());
            (own, same.unwrap_or(&next.0[0]))
        })
    }

    /// Adopts the policies of `next`. Returns how many connections that cuts.
    pub(crate) fn adopt_policy(&self, next: &Entries) -> usize {
        let adopt = |(own, next): (&Entry, &Entry)| {
            let requires_certificates = !next.spec.plaintext && next.spec.tls.strict;
            let anonymous_cut =
                if requires_certificates { own.client.require_certificates().len() } else { 0 };
            anonymous_cut + own.client.set_accept(next.policy.clone()).len()
        };
        self.paired(next).map(adopt).sum()
    }

    /// Adopts the credentials of `next`. Returns true if they differ.
    pub(crate) fn adopt_credentials(&self, next: &Entries) -> bool {
        // If `next` is not `strict`, its credentials cannot verify the peers that are already connected.
        let adopting = self.paired(next).filter(|(_, next)| next.spec.tls.strict);
        adopting.filter(|(own, next)| own.client.adopt_credentials(&next.client)).count() > 0
    }

    /// Verifies the peers of all connections. Returns how many connections that cuts.
    pub(crate) fn recheck_connections(&self) -> usize {
        self.0.iter().map(|entry| entry.client.recheck_connections().len()).sum()
    }

    /// Returns the live connections.
    pub(crate) fn connections(&self) -> Vec<ConnectionInfo> {
        self.0.iter().flat_map(|entry| entry.client.connections()).collect()
    }

    /// Returns the live connections that `next` would reject, with the reason.
    pub(crate) fn rejected_by(&self, next: &Entries) -> Vec<(ConnectionInfo, Rejection)> {
        self.paired(next).flat_map(|(own, next)| next.client.shadow(&own.client)).collect()
    }

    /// Returns the recent servers without a live connection, each with the reason for which `next` would reject it.
    pub(crate) fn recent(&self, next: &Entries) -> Vec<(ConnectionInfo, Option<Rejection>)> {
        let all = self.paired(next).flat_map(|(own, next)| own.client.shadow_recent(&next.client));
        // Entries with one policy accept the same servers.
        let mut known = BTreeSet::new();
        all.filter(|(server, _)| known.insert(server.peer.as_ref().map(PeerIdentity::name))).collect()
    }
}
