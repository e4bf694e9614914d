//! Rotations under load on each transport: how many handshakes failed, and how many saw a certificate that
//! was not current at any time during the handshake. Both must be zero.
//!
//! Rotates in turn the server's certificate, its key, the client's certificate, its key, and the root: once as
//! with a CA in files, with an overlap and new certificates, and once as in a cluster, without them. How soon
//! 10,000 nodes have a new root measures `watchers`. The load connects directly to the listener of the proxy, so that each connection is a
//! handshake, and sends 64 bytes in each direction. The next rotation starts after at least one more
//! handshake. With `--peers` the load goes through a peer instead, as in production. Over h2 and quic the
//! peer uses one connection for many streams, so requests are counted, and the failures that both ends
//! record. `--rotations N` for each transport: 300, with `--long` 10000. `--transports tcp,quic` selects
//! transports.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use certus_node::{Metrics, Proxy, ProxyContext, Transport};
use certus_pki::{Certificate, PrivateKey};
use certus_tls::{Identity, Publisher, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::common;
use crate::common::authority::{Authority, bundle};
use crate::common::direct::Direct;
use crate::common::figure::Figure;
use crate::common::{Failure, authority, carriers, child, has, long, number_of, service, value_of};

/// Concurrent clients.
const DIALERS: usize = 8;
/// The limit for a handshake and an echo.
const DIAL_WITHIN: Duration = Duration::from_secs(20);
/// The number of recorded failures that are printed for each end.
const NOTED_MAX: usize = 5;
/// The number of failures that are printed in detail.
const PRINTED_MAX: u64 = 5;

pub(crate) fn main() -> Result<(), Failure> {
    child::many_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(drive())
}

async fn drive() -> Result<(), Failure> {
    let rotations = number_of("--rotations", if long() { 10_000 } else { 300 })?;
    let only = value_of("--transports");
    let backend = service::start().await?;
    let made = if has("--peers") { "requests" } else { "handshakes" };
    println!("load {}", common::load());
    println!("transport   rotations   {made:>10}   resumed   failed   mixed   seconds");
    let (mut all, mut bad) = (0, 0);
    for transport in Transport::ALL {
        let name = transport.as_str();
        if only.as_deref().is_some_and(|only| !only.split(',').any(|one| one == name)) {
            continue;
        }
        let begin = Instant::now();
        let counted = rotate(transport, backend, rotations).await?;
        let [handshakes, resumed, failed, mixed] =
            [&counted.made, &counted.resumed, &counted.failed, &counted.mixed]
                .map(|number| number.load(Ordering::SeqCst));
        let seconds = begin.elapsed().as_secs_f64();
        println!(
            "{name:<9} {rotations:>11} {handshakes:>12} {resumed:>9} {failed:>8} {mixed:>7} {seconds:>9.1}"
        );
        all += handshakes;
        bad += failed + mixed;
    }
    Figure::ratio(format!("failures in {rotations} rotations on each transport"), bad as f64)
        .at_most(0.0)
        .being(all as f64, made)
        .print();
    if all == 0 {
        return Err("nothing was measured; the transports are tcp, h2, ws and quic".into());
    }
    if bad > 0 {
        return Err(format!("{bad} {made} failed, or saw a certificate that was not current").into());
    }
    Ok(())
}

/// The state that the load and the rotations share.
#[derive(Default)]
struct Shared {
    made: AtomicU64,
    resumed: AtomicU64,
    failed: AtomicU64,
    mixed: AtomicU64,
    /// Connections in progress, in the order of their start.
    begun: AtomicU64,
    under_way: Mutex<Vec<u64>>,
    one_ended: Notify,
    ending: AtomicBool,
    /// The generation of each server certificate. Each is added before it is published.
    known: Mutex<HashMap<Vec<u8>, u64>>,
    /// The newest generation that may be current.
    newest: AtomicU64,
    /// The newest generation that is certainly current.
    in_force: AtomicU64,
}

impl Shared {
    fn under_way(&self) -> MutexGuard<'_, Vec<u64>> {
        self.under_way.lock()
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Vec<u8>, u64>> {
        self.known.lock()
    }

    /// Connects until the rotations are finished.
    async fn load(&self, way: &Way) {
        while !self.ending.load(Ordering::SeqCst) {
            let number = self.begun.fetch_add(1, Ordering::SeqCst);
            self.under_way().push(number);
            let oldest = self.in_force.load(Ordering::SeqCst);
            let outcome = tokio::time::timeout(DIAL_WITHIN, way.dial()).await;
            let newest = self.newest.load(Ordering::SeqCst);
            match outcome.map_err(|_| Failure::from("timeout")).and_then(|dialed| dialed) {
                Ok(None) => {}
                Ok(Some((leaf, resumed))) => {
                    let generation = self.known().get(&leaf).copied();
                    let good = generation.is_some_and(|seen| (oldest..=newest).contains(&seen));
                    self.mixed.fetch_add(u64::from(!good), Ordering::SeqCst);
                    self.resumed.fetch_add(u64::from(resumed), Ordering::SeqCst);
                }
                Err(error) => {
                    if self.failed.fetch_add(1, Ordering::SeqCst) < PRINTED_MAX {
                        eprintln!("failed at generation {newest}: {error}: {:?}", error.source());
                    }
                }
            }
            self.made.fetch_add(1, Ordering::SeqCst);
            self.under_way().retain(|one| *one != number);
            self.one_ended.notify_waiters();
        }
    }

    /// Waits until another connection attempt has finished.
    async fn wait_for_one(&self) {
        let made = self.made.load(Ordering::SeqCst);
        self.wait_until(|| self.made.load(Ordering::SeqCst) > made).await;
    }

    /// Waits until all connection attempts in progress have finished.
    async fn wait_for_those_under_way(&self) {
        let next = self.begun.load(Ordering::SeqCst);
        self.wait_until(|| self.under_way().iter().all(|number| *number >= next)).await;
    }

    async fn wait_until(&self, done: impl Fn() -> bool) {
        loop {
            let ended = self.one_ended.notified();
            if done() {
                return;
            }
            ended.await;
        }
    }
}

/// How the load reaches the service.
enum Way {
    Direct(Box<Direct>),
    /// Through a peer's local port.
    Peer(SocketAddr),
}

impl Way {
    /// Sends and receives one message. Returns the certificate that the server showed, and whether the
    /// handshake resumed a session, if that is known.
    async fn dial(&self) -> Result<Option<(Vec<u8>, bool)>, Failure> {
        let direct = match self {
            Way::Direct(direct) => direct,
            Way::Peer(port) => {
                drop(service::open(*port).await?);
                return Ok(None);
            }
        };
        let mut held = direct.dial().await?;
        service::echo(&mut held.stream).await?;
        let leaf = held.admission.chain().first().cloned().ok_or("the server presented no certificate")?;
        Ok(Some((leaf, held.admission.resumed())))
    }
}

/// Both ends and their CAs.
struct Ends {
    authority: Authority,
    server: Publisher,
    client: Publisher,
    server_key: PrivateKey,
    client_key: PrivateKey,
    revision: u64,
    generation: u64,
}

impl Ends {
    fn new(shared: &Shared) -> Result<Ends, Failure> {
        let authority = Authority::new()?;
        let (server, client) = (authority.made("server")?, authority.made("client")?);
        shared.known().insert(server.chain[0].clone(), 0);
        let trust = bundle(1, &[&authority], &[])?;
        let publisher = |made: &authority::Made| -> Result<Publisher, Failure> {
            let identity = Identity::new(&made.key, made.chain.clone())?;
            let snapshot = Snapshot::new(Some(Arc::new(identity)), trust.clone());
            Ok(Publisher::new(snapshot, certus_node::system_clock()))
        };
        let (one, two) = (publisher(&server)?, publisher(&client)?);
        let (server_key, client_key) = (server.key, client.key);
        Ok(Ends { authority, server: one, client: two, server_key, client_key, revision: 1, generation: 0 })
    }

    async fn rotate(&mut self, step: usize, shared: &Shared) -> Result<(), Failure> {
        match step % 6 {
            0 => self.server(shared),
            1 => {
                self.server_key = authority::key()?;
                self.server(shared)
            }
            2 => self.client(),
            3 => {
                self.client_key = authority::key()?;
                self.client()
            }
            4 => self.root(shared).await,
            _ => self.cluster_root(),
        }
    }

    fn server(&mut self, shared: &Shared) -> Result<(), Failure> {
        let chain = self.authority.chain("server", &self.server_key)?;
        self.generation += 1;
        shared.known().insert(chain[0].clone(), self.generation);
        let identity = Arc::new(Identity::new(&self.server_key, chain)?);
        shared.newest.store(self.generation, Ordering::SeqCst);
        self.server.publish_identity(identity)?;
        shared.in_force.store(self.generation, Ordering::SeqCst);
        Ok(())
    }

    fn client(&mut self) -> Result<(), Failure> {
        let chain = self.authority.chain("client", &self.client_key)?;
        let identity = Arc::new(Identity::new(&self.client_key, chain)?);
        self.client.publish_identity(identity)?;
        Ok(())
    }

    /// Adds a new root, renews the certificates of both ends under it, and removes the old root when no
    /// connection attempt is left that started with it.
    async fn root(&mut self, shared: &Shared) -> Result<(), Failure> {
        let new = Authority::new()?;
        // The intermediates stay as long as their root: an attempt may have started before `cluster_root`.
        self.trust(
            &[&self.authority, &new],
            self.server.current().bundle().trusted_roots().intermediates.clone(),
        )?;
        self.revision += 1;
        self.authority = new;
        self.server(shared)?;
        self.client()?;
        shared.wait_for_those_under_way().await;
        self.trust(&[&self.authority], Vec::new())?;
        self.revision += 1;
        Ok(())
    }

    /// Replaces the root as a cluster does: both ends keep their certificates, and nothing waits for connection
    /// attempts.
    fn cluster_root(&mut self) -> Result<(), Failure> {
        for bundle in self.authority.replace_root(self.revision + 1)? {
            self.server.publish_bundle(bundle.clone())?;
            self.client.publish_bundle(bundle)?;
            self.revision += 1;
        }
        Ok(())
    }

    fn trust(&self, authorities: &[&Authority], intermediates: Vec<Certificate>) -> Result<(), Failure> {
        let trust = bundle(self.revision + 1, authorities, &[])?;
        let trust = Arc::new(Arc::unwrap_or_clone(trust).with_intermediates(intermediates));
        self.server.publish_bundle(trust.clone())?;
        self.client.publish_bundle(trust)?;
        Ok(())
    }
}

async fn rotate(transport: Transport, backend: SocketAddr, rotations: usize) -> Result<Arc<Shared>, Failure> {
    let shared = Arc::new(Shared::default());
    let mut ends = Ends::new(&shared)?;
    let means = ProxyContext::new(ends.server.credentials(), Metrics::new());
    let carrier = Proxy::start(means, vec![carriers::listener(transport, backend)?], Vec::new()).await?;
    let address = carrier.bound("bench").ok_or("the proxy has no listener")?;
    let means = ProxyContext::new(ends.client.credentials(), Metrics::new());
    let dialer = Proxy::start(means, Vec::new(), vec![carriers::peer(transport, address)?]).await?;
    let port = dialer.bound("bench").ok_or("the proxy has no listener")?;
    let mut load = JoinSet::new();
    for _ in 0..DIALERS {
        let way = if has("--peers") {
            Way::Peer(port)
        } else {
            Way::Direct(Box::new(Direct::new(ends.client.credentials(), transport, address)?))
        };
        let shared = shared.clone();
        load.spawn(async move { shared.load(&way).await });
    }
    for step in 0..rotations {
        shared.wait_for_one().await;
        ends.rotate(step, &shared).await?;
    }
    shared.wait_for_those_under_way().await;
    shared.ending.store(true, Ordering::SeqCst);
    while load.join_next().await.is_some() {}
    for carrier in [&dialer, &carrier] {
        let (noted, _) = carrier.failures().last();
        for failure in noted.iter().take(NOTED_MAX) {
            eprintln!("recorded by {:?}: {} {}", failure.side, failure.why.code, failure.why);
        }
        carrier.shutdown_within(Duration::from_secs(1)).await;
    }
    Ok(shared)
}
