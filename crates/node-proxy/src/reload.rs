//! Applies a new configuration to a running proxy without closing unaffected connections.

use std::sync::{Arc, Weak};
use std::time::Duration;

use certus_runtime::boxed;
use certus_runtime::clock::duration;

use crate::context::credentials_for;
use crate::credentials::credential_store::CredentialSpec;
use crate::credentials::matching::{Match, best_match};
use crate::dialer::open::new_outbound;
use crate::dialer::outbound::Outbound;
use crate::dialer::unix_socket::set_access;
use crate::error::ProxyError;
use crate::listener::inbound::Inbound;
use crate::replaceable::Replaceable;
use crate::running::{Proxy, Running};
use crate::spec::{ListenerSpec, PeerSpec};
use crate::start::{
    BoundListener, BoundPeer, Ipv4Ports, bind_listener, bind_peer, new_inbound, wanted_credentials,
};

/// How long a reload waits for an address to become free. An accept loop ends at once; a QUIC port becomes
/// free only when its connections have ended.
const PORT_FREE_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of a reload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// New listeners and peers.
    pub added: usize,
    /// Changed listeners and peers.
    pub changed: usize,
    /// Removed listeners and peers.
    pub removed: usize,
    /// Connections that were cut because a new policy or new roots do not accept their peer.
    pub cut: usize,
    /// True if the node's own certificate or roots changed.
    pub own: bool,
}

/// The replacement of a running listener or peer.
struct Replacement<E> {
    index: usize,
    /// `None` if nothing changes.
    endpoint: Option<Arc<E>>,
}

impl Proxy {
    /// Replaces the listeners and peers. Unchanged ones stay. Where an address stays, new connections get the
    /// new settings, and open ones are checked by the new policy. Connections of removed listeners and peers
    /// get their time to end ([`Times::drain`](crate::spec::Times)).
    ///
    /// # Errors
    /// Those of [`Proxy::start`]. Then nothing has changed.
    #[boxed]
    pub async fn reload(
        &mut self,
        listeners: Vec<ListenerSpec>,
        peers: Vec<PeerSpec>,
    ) -> Result<Reloaded, ProxyError> {
        self.reload_with(listeners, peers, || 0).await
    }

    /// Reloads like [`reload`](Self::reload), and calls `switch_own` once nothing can fail any more. That
    /// function replaces the node's own credentials, and returns how many connections it cuts.
    #[doc(hidden)]
    pub async fn reload_with(
        &mut self,
        listeners: Vec<ListenerSpec>,
        peers: Vec<PeerSpec>,
        switch_own: impl FnOnce() -> usize,
    ) -> Result<Reloaded, ProxyError> {
        let wanted_credentials = wanted_credentials(&listeners, &peers);
        self.context.wallet.refresh_sources();
        // Their earlier callers say nothing of who can connect now, and would keep `node shadow` from passing a rollback.
        let mut with_other_transport = Vec::from_iter(currents(&self.listeners));
        with_other_transport.retain(|old| {
            listeners.iter().any(|new| new.name == old.spec.name && new.transport != old.spec.transport)
        });
        // Everything that can fail comes first.
        let ports = Ipv4Ports::of(&listeners, &peers);
        let next = async {
            Ok((self.next_listeners(listeners, &ports).await?, self.next_peers(peers, &ports).await?))
        };
        let ((next_listeners, new_listeners), (next_peers, new_peers)) = match next.await {
            Ok(next) => next,
            Err(error) => {
                // Ends what was started for the refused configuration.
                self.context.wallet.retain(&self.wanted_credentials()).await;
                return Err(error);
            }
        };
        let mut done = Reloaded { added: new_listeners.len() + new_peers.len(), ..Reloaded::default() };
        with_other_transport
            .iter()
            .for_each(|old| self.context.wallet.own().registry().forget_callers(&old.spec.name));
        let mut replaced_listeners = Vec::new();
        let mut replaced_peers = Vec::new();
        for next in &next_listeners {
            let Some(endpoint) = &next.endpoint else { continue };
            done.changed += 1;
            replaced_listeners.extend(self.listeners[next.index].replace(endpoint.clone()));
        }
        for next in &next_peers {
            let Some(endpoint) = &next.endpoint else { continue };
            done.changed += 1;
            let running = &mut self.peers[next.index];
            replaced_peers.extend(running.replace(endpoint.clone()));
            if endpoint.spec.listen.is_none() {
                // A link is opened anew.
                running.shutdown.closing.cancel();
                running.shutdown = self.shutdown.child();
                let linked = endpoint.clone().keep_linked(running.shutdown.clone());
                running.serving = self.shutdown.tasks.spawn(linked);
            }
        }
        // After the new credentials are adopted and before connections are checked, so that each is checked
        // by what is configured now, whether it uses the node's own credentials or others.
        done.cut += switch_own();
        done.cut += replaced_listeners.iter().map(Replaced::recheck).sum::<usize>();
        done.cut += replaced_peers.iter().map(Replaced::recheck).sum::<usize>();
        done.removed += remove_others(&mut self.listeners, &next_listeners).await;
        done.removed += remove_others(&mut self.peers, &next_peers).await;
        new_listeners.into_iter().for_each(|bound| self.serve_listener(bound));
        new_peers.into_iter().for_each(|bound| self.serve_peer(bound));
        self.context.wallet.retain(&wanted_credentials).await;
        self.context.links.changed.notify_one();
        self.context.availability.changed.notify_one();
        Ok(done)
    }

    /// Returns the specifications of the credentials in use.
    fn wanted_credentials(&self) -> Vec<CredentialSpec> {
        let listeners = currents(&self.listeners).map(|one| CredentialSpec::by_listener(&one.spec));
        let peers = currents(&self.peers).map(|one| CredentialSpec::by_peer(&one.spec));
        listeners.chain(peers).collect()
    }

    async fn next_listeners(
        &self,
        specs: Vec<ListenerSpec>,
        ports: &Ipv4Ports,
    ) -> Result<(Vec<Replacement<Inbound>>, Vec<BoundListener>), ProxyError> {
        let mut next = Vec::new();
        let mut new = Vec::new();
        for spec in specs {
            let compare = |known: &Inbound| Match::of_listener(&known.spec, &spec);
            match best_match(currents(&self.listeners), &indices(&next), compare) {
                Some((index, Match::Equal)) => {
                    // The node's own certificate may have changed, and must still suit this listener.
                    credentials_for(&self.context, &spec.name, &CredentialSpec::by_listener(&spec)).await?;
                    next.push(Replacement { index, endpoint: None });
                }
                Some((index, _)) => {
                    let endpoint = Some(Arc::new(new_inbound(&self.context, spec).await?));
                    next.push(Replacement { index, endpoint });
                }
                None => new.push(bind_listener(&self.context, spec, ports).await?),
            }
        }
        Ok((next, new))
    }

    async fn next_peers(
        &self,
        specs: Vec<PeerSpec>,
        ports: &Ipv4Ports,
    ) -> Result<(Vec<Replacement<Outbound>>, Vec<BoundPeer>), ProxyError> {
        let mut next = Vec::new();
        let mut new = Vec::new();
        for spec in specs {
            let compare = |known: &Outbound| Match::of_peer(&known.spec, &spec);
            match best_match(currents(&self.peers), &indices(&next), compare) {
                Some((index, Match::Equal)) => {
                    // The node's own certificate may have changed, and must still suit this peer.
                    credentials_for(&self.context, &spec.name, &CredentialSpec::by_peer(&spec)).await?;
                    next.push(Replacement { index, endpoint: None });
                }
                Some((index, _)) => {
                    let endpoint = Some(Arc::new(new_outbound(&self.context, spec).await?));
                    next.push(Replacement { index, endpoint });
                }
                None => new.push(bind_peer(&self.context, spec, ports).await?),
            }
        }
        // Last, because it takes effect at once.
        if let Err(error) = set_socket_access(next.iter().filter_map(|next| next.endpoint.clone())) {
            let _ = set_socket_access(currents(&self.peers));
            return Err(error);
        }
        Ok((next, new))
    }
}

impl<E: Replaceable> Running<E> {
    /// Makes `next` the current endpoint. Returns the replaced endpoints that still have connections.
    fn replace(&mut self, next: Arc<E>) -> Vec<Replaced<E>> {
        self.earlier.push(Arc::downgrade(&self.current.get()));
        self.current.set(next.clone());
        self.earlier.retain(|earlier| earlier.strong_count() > 0);
        let replaced = |earlier: Arc<E>| {
            let has_new_credentials = earlier.adopt_credentials(&next);
            Replaced { earlier, next: next.clone(), has_new_credentials }
        };
        self.earlier.iter().filter_map(Weak::upgrade).map(replaced).collect()
    }
}

/// A listener or peer that was replaced and still has connections.
struct Replaced<E> {
    earlier: Arc<E>,
    next: Arc<E>,
    has_new_credentials: bool,
}

impl<E: Replaceable> Replaced<E> {
    /// Checks its connections by the new policy and credentials. Returns how many are cut.
    fn recheck(&self) -> usize {
        let cut = self.earlier.adopt_policy(&self.next);
        if self.has_new_credentials { cut + self.earlier.recheck_connections() } else { cut }
    }
}

/// Sets the owner, group and mode of the Unix sockets of `peers`.
fn set_socket_access(mut peers: impl Iterator<Item = Arc<Outbound>>) -> Result<(), ProxyError> {
    peers.try_for_each(|peer| {
        let spec = &peer.spec;
        let outcome = spec.socket().map_or(Ok(()), |path| set_access(path, &spec.socket_access));
        outcome.map_err(|why| ProxyError::Host { name: spec.name.clone(), why })
    })
}

fn currents<E>(running: &[Running<E>]) -> impl Iterator<Item = Arc<E>> {
    running.iter().map(|running| running.current.get())
}

fn indices<E>(next: &[Replacement<E>]) -> Vec<usize> {
    next.iter().map(|next| next.index).collect()
}

/// Stops the endpoints that are not in `stay`, and closes their connections after their drain time. Returns
/// the number of stopped endpoints.
async fn remove_others<E: Replaceable>(running: &mut Vec<Running<E>>, stay: &[Replacement<E>]) -> usize {
    let mut removed = Vec::new();
    for (index, one) in std::mem::take(running).into_iter().enumerate() {
        if stay.iter().any(|next| next.index == index) {
            running.push(one);
        } else {
            removed.push(one);
        }
    }
    let count = removed.len();
    for one in removed {
        one.shutdown.closing.cancel();
        // A new listener may need the port.
        let _ = tokio::time::timeout(PORT_FREE_TIMEOUT, one.serving).await;
        let ending = one.shutdown.ending;
        let limit = duration(one.current.get().drain());
        tokio::spawn(async move {
            // The whole proxy may end earlier.
            let _ = tokio::time::timeout(limit, ending.cancelled()).await;
            ending.cancel();
        });
    }
    count
}
