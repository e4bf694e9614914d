//! Reports which open connections and recent callers another configuration would refuse, without applying it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Rejection, error_code};
use certus_tls::{ConnectionInfo, Credentials, Server, ServerOptions};
use tokio::task::spawn_blocking;

use crate::credentials::credential_store::{CredentialSpec, CredentialStore, IssuedContext};
use crate::credentials::crls::ListHistory;
use crate::credentials::matching::{Match, best_match};
use crate::dialer::entries::Entries;
use crate::dialer::outbound::Outbound;
use crate::error::ProxyError;
use crate::listener::inbound::Inbound;
use crate::listener::ssh::SshLogins;
use crate::running::{Proxy, Running};
use crate::spec::access::Access;
use crate::spec::ssh::{Accounts, SshUsers};
use crate::spec::{ListenerSpec, PeerSpec, Transport};

/// The effect that another configuration would have on open connections.
#[derive(Debug, Default)]
pub struct Shadow {
    /// The number of connections that were checked.
    pub live: usize,
    /// Those that it would refuse, with the reason.
    pub refused: Vec<(ConnectionInfo, Diagnostic)>,
    /// The last connection of each recent peer that has no open one, with the reason for which it would be refused.
    pub recent: Vec<(ConnectionInfo, Option<Diagnostic>)>,
    /// True if the node has listeners or peer entries, and none has had a connection since its start.
    pub is_unused: bool,
}

/// The listeners and peers of a proxy, with the replaced ones that still have connections. The current one
/// comes first. Holds no lock of the proxy.
pub struct LiveEndpoints {
    listeners: Vec<Vec<Arc<Inbound>>>,
    peers: Vec<Vec<Arc<Outbound>>>,
    /// Lets the candidate use what Vault has provided already.
    issued: Option<IssuedContext>,
    history: ListHistory,
    /// The node's credentials in force, whose registry has the connections.
    running: Credentials,
    access: Access,
}

/// Each live endpoint with the one that would replace it, if any.
#[derive(Default)]
struct Comparison {
    /// The current one of each listener comes before those that it has replaced.
    listeners: Vec<(Arc<Inbound>, Option<NextListener>)>,
    peers: Vec<(Arc<Outbound>, Option<Arc<Entries>>)>,
    /// The addresses of the candidate's listeners, by name.
    addresses: BTreeMap<String, String>,
}

#[derive(Clone)]
struct NextListener {
    server: Arc<Server>,
    transport: Transport,
}

impl Proxy {
    #[doc(hidden)]
    pub fn live_endpoints(&self) -> LiveEndpoints {
        let listeners = self.listeners.iter().map(Running::all).collect();
        let issued = self.context.wallet.issued().cloned();
        let history = self.context.wallet.history().clone();
        let running = self.context.wallet.own().clone();
        LiveEndpoints {
            listeners,
            peers: self.peers.iter().map(Running::all).collect(),
            issued,
            history,
            running,
            access: self.context.access.clone(),
        }
    }
}

impl SshLogins {
    /// Adds the open sessions to `shadow`, and those of them that the accounts `next` would refuse.
    pub fn shadow(&self, next: Option<SshUsers>, shadow: &mut Shadow) {
        self.0.access.with_ssh(|accounts, allowed| {
            let mut candidate = Accounts::new(accounts.own.clone());
            candidate.users = next.unwrap_or(candidate.users);
            for (account, server) in accounts.sessions.values() {
                let options = ServerOptions::new(candidate.policy(account, allowed));
                shadow.add(1, Server::new(accounts.own.clone(), options).shadow(server));
                shadow.is_unused = false;
            }
        });
    }
}

impl LiveEndpoints {
    /// Checks all open connections by the policies of `listeners` and `peers`, with `own` as the node's
    /// credentials.
    ///
    /// # Errors
    /// Credentials that cannot be used.
    #[doc(hidden)]
    pub async fn shadow(
        self,
        own: Credentials,
        listeners: &[ListenerSpec],
        peers: &[PeerSpec],
    ) -> Result<Shadow, ProxyError> {
        let store =
            CredentialStore::new(own).with_issued(self.issued.clone()).with_history(self.history.detached());
        // Also stops the sources if this future is dropped.
        let sources = store.stops_with();
        let running = self.running.clone();
        let comparison = self.compare(&store, listeners, peers).await;
        drop(sources);
        // Verifies a signature or two for each of up to ten thousand peers.
        let checked = spawn_blocking(move || comparison.map(|comparison| comparison.check(&running))).await;
        checked.unwrap_or_else(|_| Ok(Shadow::default()))
    }

    async fn compare(
        self,
        store: &CredentialStore,
        listeners: &[ListenerSpec],
        peers: &[PeerSpec],
    ) -> Result<Comparison, ProxyError> {
        let addresses = listeners.iter().map(|spec| (spec.name.clone(), spec.address.clone())).collect();
        let mut comparison = Comparison { addresses, ..Comparison::default() };
        let mut used = Vec::new();
        for spec in listeners {
            let wanted_spec = CredentialSpec::by(&spec.tls, spec.plaintext);
            let credentials = credentials(store, &spec.name, &wanted_spec).await?;
            let compare = |known: &Inbound| Match::of_listener(&known.spec, spec);
            let Some((index, _)) = best_match(currents(&self.listeners), &used, compare) else { continue };
            used.push(index);
            let server = Arc::new(Inbound::server(&self.access.resolved(spec), credentials));
            let next = NextListener { server, transport: spec.transport };
            let live = self.listeners[index].iter();
            comparison.listeners.extend(live.map(|endpoint| (endpoint.clone(), Some(next.clone()))));
        }
        comparison.listeners.extend(removed(&self.listeners, &used).map(|endpoint| (endpoint, None)));
        used.clear();
        for spec in peers {
            let credentials = credentials(store, &spec.name, &CredentialSpec::by_peer(spec)).await?;
            let compare = |known: &Outbound| Match::of_peer(&known.spec, spec);
            let Some((index, _)) = best_match(currents(&self.peers), &used, compare) else { continue };
            used.push(index);
            let next = Arc::new(Entries::new(spec, &credentials));
            let live = self.peers[index].iter();
            comparison.peers.extend(live.map(|endpoint| (endpoint.clone(), Some(next.clone()))));
        }
        comparison.peers.extend(removed(&self.peers, &used).map(|endpoint| (endpoint, None)));
        Ok(comparison)
    }
}

async fn credentials(
    store: &CredentialStore,
    name: &str,
    wanted_spec: &CredentialSpec,
) -> Result<Credentials, ProxyError> {
    let failed = |why| ProxyError::Material { name: name.to_owned(), why };
    store.credentials(wanted_spec).await.map_err(failed)
}

fn currents<E>(live: &[Vec<Arc<E>>]) -> impl Iterator<Item = Arc<E>> {
    live.iter().filter_map(|endpoints| endpoints.first().cloned())
}

fn removed<'a, E>(live: &'a [Vec<Arc<E>>], used: &'a [usize]) -> impl Iterator<Item = Arc<E>> + 'a {
    let unused = live.iter().enumerate().filter(|(index, _)| !used.contains(index));
    unused.flat_map(|(_, endpoints)| endpoints.iter().cloned())
}

impl Comparison {
    fn check(self, own: &Credentials) -> Shadow {
        let mut shadow = Shadow::default();
        let mut names = BTreeSet::new();
        for (endpoint, next) in &self.listeners {
            let (server, live) = (&endpoint.server, endpoint.server.connections());
            let next = match next {
                None if let Some(address) = self.addresses.get(&endpoint.spec.name) => {
                    let why = Diagnostic::new(
                        error_code::CONFIGURATION,
                        format!("the listener moves to {address}"),
                    );
                    Err(why.hint("its callers must use the new address"))
                }
                None => Err(is_removed("listener", &endpoint.spec.name)),
                Some(next) if next.transport != endpoint.spec.transport => {
                    Err(has_other_transport(next.transport, endpoint.spec.transport))
                }
                Some(next) => Ok(&next.server),
            };
            match &next {
                Ok(next) => shadow.add(live.len(), next.shadow(server)),
                Err(why) => shadow.refuse_all(live, why),
            }
            if names.insert(&endpoint.spec.name) {
                let recent = server.shadow_recent(next.as_ref().map_or(server, |next| next));
                shadow.recent.extend(recent.into_iter().map(|(caller, rejection)| {
                    (caller, next.as_ref().err().cloned().or(rejection.map(|why| why.explain())))
                }));
            }
        }
        let mut peer_names = BTreeSet::new();
        for (endpoint, next) in &self.peers {
            let spec = &endpoint.spec;
            if peer_names.insert(&spec.name) {
                let recent = endpoint.entries().recent(next.as_deref().unwrap_or(endpoint.entries()));
                let gone = next.is_none().then(|| is_removed("peer", &spec.name));
                let why = |rejection: Option<Rejection>| gone.clone().or(rejection.map(|why| why.explain()));
                shadow.recent.extend(recent.into_iter().map(|(server, rejection)| (server, why(rejection))));
            }
            let live = endpoint.entries().connections();
            match next {
                None => shadow.refuse_all(live, &is_removed("peer", &spec.name)),
                Some(next) => shadow.add(live.len(), endpoint.entries().rejected_by(next)),
            }
        }
        names.extend(peer_names);
        shadow.is_unused =
            shadow.live == 0 && !names.is_empty() && !names.iter().any(|name| own.registry().was_used(name));
        shadow
    }
}

impl Shadow {
    fn refuse_all(&mut self, live: Vec<ConnectionInfo>, why: &Diagnostic) {
        self.live += live.len();
        self.refused.extend(live.into_iter().map(|one| (one, why.clone())));
    }

    fn add(&mut self, live: usize, refused: Vec<(ConnectionInfo, Rejection)>) {
        self.live += live;
        self.refused.extend(refused.into_iter().map(|(one, why)| (one, why.explain())));
    }
}

fn is_removed(what: &str, name: &str) -> Diagnostic {
    Diagnostic::new(error_code::CONFIGURATION, format!("the new configuration has no {what} `{name}`"))
        .hint("to keep it, add it with the same address")
}

fn has_other_transport(next: Transport, current: Transport) -> Diagnostic {
    Diagnostic::new(error_code::CONFIGURATION, "the listener has another transport").compared(next, current)
}
