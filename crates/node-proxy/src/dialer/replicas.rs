//! The replicas of a peer: the entries of its `address`, the addresses of their names, or the managers' list.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::resolve::resolve;
use certus_wire::v1;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::context::ProxyContext;
use crate::dialer::dial::Dialer;
use crate::dialer::entries::{Entries, Entry};
use crate::dialer::replica::{Listed, Replica};
use crate::directory::Listing;
use crate::spec::{PeerSpec, Transport};
use crate::stream::errors::refusal;

/// How long the addresses of a name are used. For as long again, they are used while the resolver is asked.
const RESOLVED_FOR: Duration = Duration::from_secs(5);
/// A name that takes longer to resolve counts as one replica, whose attempts wait for the resolver. After one
/// second the resolver returns the last addresses.
const RESOLVED_WITHIN: Duration = Duration::from_millis(1_200);
/// How long a call waits for the first list from the managers.
const LISTED_WITHIN: Duration = Duration::from_secs(2);

pub(super) type List = Arc<[Arc<Replica>]>;

pub(crate) struct Replicas {
    pub(crate) entries: Entries,
    context: ProxyContext,
    state: Mutex<State>,
    /// The parent of each replica's `removed`.
    ended: CancellationToken,
}

struct State {
    list: List,
    source: Source,
}

enum Source {
    /// The entries are IP addresses, or an HTTP proxy resolves them.
    Fixed,
    /// Names, and when they were last resolved.
    Names(Option<Instant>),
    Managers(watch::Receiver<Listing>),
}

impl Replicas {
    pub(super) fn new(spec: &PeerSpec, entries: Entries, context: ProxyContext) -> Replicas {
        let has_names =
            spec.http_proxy.is_none() && spec.addresses().any(|one| one.parse::<SocketAddr>().is_err());
        let source = match spec.discovered() {
            Some(service) => {
                let mut listing = context.directory.subscribe(service);
                listing.mark_changed();
                Source::Managers(listing)
            }
            None if has_names => Source::Names(None),
            None => Source::Fixed,
        };
        let state = Mutex::new(State { list: List::default(), source });
        let replicas = Replicas { entries, context, state, ended: CancellationToken::new() };
        if spec.discovered().is_none() {
            replicas.follow_names(&mut replicas.state.lock().list, Vec::new());
        }
        replicas
    }

    /// Returns the replicas as they were last known.
    pub(super) fn known(&self) -> List {
        let State { list, source } = &mut *self.state.lock();
        if let Source::Managers(listing) = source
            && listing.has_changed().unwrap_or(false)
        {
            let listed = listing.borrow_and_update().clone();
            self.follow_listing(list, &listed.unwrap_or_default());
        }
        list.clone()
    }

    /// Returns the replicas. Waits if too little is known of them.
    pub(super) async fn current(&self) -> List {
        let (first_listing, age) = match &self.state.lock().source {
            Source::Fixed => (None, Duration::ZERO),
            Source::Names(resolved_at) => (None, resolved_at.map_or(Duration::MAX, |at| at.elapsed())),
            Source::Managers(listing) => {
                (listing.borrow().is_none().then(|| listing.clone()), Duration::ZERO)
            }
        };
        if let Some(mut listing) = first_listing {
            let _ = timeout(LISTED_WITHIN, listing.wait_for(Option::is_some)).await;
        } else if age >= 2 * RESOLVED_FOR {
            Box::pin(self.resolve()).await;
        } else if age >= RESOLVED_FOR {
            // The lookups go on, and a later call finds their answers.
            futures_util::FutureExt::now_or_never(Box::pin(self.resolve()));
        }
        self.known()
    }

    /// Asks for the addresses of the names, if there are any.
    pub(super) async fn resolve(&self) {
        if !matches!(self.state.lock().source, Source::Names(_)) {
            return;
        }
        let lookups =
            self.entries.all().iter().map(|entry| timeout(RESOLVED_WITHIN, resolve(&entry.spec.address)));
        let found = join_all(lookups)
            .await
            .into_iter()
            .map(|found| found.ok().and_then(Result::ok).unwrap_or_default());
        let mut state = self.state.lock();
        self.follow_names(&mut state.list, found.collect());
        state.source = Source::Names(Some(Instant::now()));
    }

    /// Ends the probes, and closes the shared connections.
    pub(super) async fn close(&self) {
        self.ended.cancel();
        let list = self.state.lock().list.clone();
        join_all(list.iter().map(|replica| replica.dialer.close())).await;
    }

    /// Makes a replica of each entry, or of each address that was `found` for it.
    fn follow_names(&self, list: &mut List, found: Vec<Vec<SocketAddr>>) {
        let found = found.into_iter().chain(std::iter::repeat(Vec::new()));
        let next = self.entries.all().iter().zip(found).flat_map(|(entry, found)| {
            let addresses = match is_one_machine(&found) {
                true => vec![entry.spec.address.clone()],
                false => found.iter().map(ToString::to_string).collect(),
            };
            addresses.into_iter().map(|address| {
                let is_it =
                    |known: &Dialer| Arc::ptr_eq(&known.spec, &entry.spec) && known.address == address;
                self.find_or_add(list, is_it, || self.dialer(entry, entry.spec.clone(), address.clone()))
            })
        });
        let next = next.collect();
        replace(list, next);
    }

    fn follow_listing(&self, list: &mut List, listed: &[v1::Replica]) {
        let entry = &self.entries.all()[0];
        let next = listed.iter().filter_map(|listed| {
            let announced =
                Transport::ALL.into_iter().find(|transport| transport.as_str() == listed.transport);
            let transport = if entry.spec.follows_transport { announced? } else { entry.spec.transport };
            let path = if listed.path.is_empty() { &entry.spec.path } else { &listed.path };
            let is_it = |known: &Dialer| {
                (&known.address, known.spec.transport, &known.spec.path) == (&listed.address, transport, path)
                    && known.party(None) == listed.node
            };
            let replica = self.find_or_add(list, is_it, || {
                let address = listed.address.clone();
                let spec = PeerSpec {
                    address: address.clone(),
                    transport,
                    path: path.clone(),
                    ..(*entry.spec).clone()
                };
                self.dialer(entry, Arc::new(spec), address).expecting(listed.node.clone())
            });
            match (listed.left_at, listed.down_code()) {
                (None, code) => {
                    let state = if code.is_some() { Listed::Down } else { Listed::Up };
                    replica.note_listed(state, || refusal(code.unwrap_or(error_code::BACKEND)));
                }
                (Some(_), _) => replica.note_listed(Listed::NoLonger, || {
                    Diagnostic::new(error_code::PEER_UNREACHABLE, "its worker is not connected to a manager")
                }),
            }
            Some(replica)
        });
        let next = next.collect();
        replace(list, next);
    }

    fn dialer(&self, entry: &Entry, spec: Arc<PeerSpec>, address: String) -> Dialer {
        Dialer::new(spec, address, &entry.client, self.context.clone())
    }

    fn find_or_add(
        &self,
        list: &List,
        is_it: impl Fn(&Dialer) -> bool,
        new: impl FnOnce() -> Dialer,
    ) -> Arc<Replica> {
        let known = list.iter().find(|replica| is_it(&replica.dialer));
        known.cloned().unwrap_or_else(|| Replica::new(new(), self.ended.child_token()))
    }
}

impl Drop for Replicas {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

/// Replaces the list. A replica that is left out keeps its open connections.
fn replace(list: &mut List, next: List) {
    let removed = list.iter().filter(|old| !next.iter().any(|new| Arc::ptr_eq(old, new)));
    removed.for_each(|replica| replica.removed.cancel());
    *list = next;
}

/// Returns true if a name has at most one address of each family. Those are tried as ways to one server (RFC 8305).
fn is_one_machine(addresses: &[SocketAddr]) -> bool {
    match addresses {
        [] | [_] => true,
        [first, second] => first.is_ipv4() != second.is_ipv4(),
        _ => false,
    }
}
