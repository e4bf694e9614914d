//! Workers that exchange data all the time, over connections that stay open and over new ones.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use certus_node::{Backend, ListenerSpec, Node, PeerSpec, Transport};
use certus_pki::{Allow, IdPattern};
use certus_testkit::cluster::{Cluster, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Between two exchanges of a worker: constant load, without filling the machine.
const PACE: Duration = Duration::from_millis(100);

/// What one worker saw.
#[derive(Default)]
struct Exchanges {
    done: AtomicU64,
    /// Open connections that ended.
    cut: AtomicU64,
    /// New connections that were not accepted.
    refused: AtomicU64,
}

/// `web-1` serves the other workers, each of which uses one transport.
pub(crate) struct Traffic {
    pub(crate) workers: Vec<Node>,
    exchanges: Vec<Arc<Exchanges>>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Traffic {
    /// Joins `count` workers, and waits until all exchange data.
    pub(crate) async fn start(cluster: &Cluster, count: usize) -> Traffic {
        let (forward, all) = (echo_service().await, "spiffe://prod/worker/*".parse::<IdPattern>().unwrap());
        let mut server = cluster.worker_options("web-1", Some(cluster.token(|_| ()).await));
        server.settings.listeners.extend(Transport::ALL.map(|over| {
            let allow = Allow::Id(all.clone());
            ListenerSpec::new(over.as_str(), over, "127.0.0.1:0", forward.clone(), allow)
        }));
        let mut workers = vec![server.start().await.unwrap()];
        let (stop, mut exchanges, mut tasks) = (Arc::new(AtomicBool::new(false)), Vec::new(), JoinSet::new());
        for number in 2..=count {
            let mut options =
                cluster.worker_options(&format!("web-{number}"), Some(cluster.token(|_| ()).await));
            let over = Transport::ALL[number % Transport::ALL.len()];
            let at = workers[0].bound(over.as_str()).unwrap().to_string();
            let id = workers[0].identity().unwrap().clone();
            options.settings.peers.push(PeerSpec::new("web-1", id, over, at, "127.0.0.1:0"));
            let worker = options.start().await.unwrap();
            let seen = Arc::new(Exchanges::default());
            tasks.spawn(exchange(worker.bound("web-1").unwrap(), seen.clone(), stop.clone()));
            exchanges.push(seen);
            workers.push(worker);
        }
        let traffic = Traffic { workers, exchanges, stop, tasks };
        traffic.goes_on().await;
        traffic
    }

    /// Waits until every worker has begun and finished an exchange.
    pub(crate) async fn goes_on(&self) {
        let done = || self.exchanges.iter().map(|seen| seen.done.load(Ordering::Relaxed));
        let before: Vec<u64> = done().collect();
        // The first one may have begun before.
        let all = async || done().zip(&before).all(|(now, before)| now >= before + 2);
        eventually("every worker exchanges data", all).await;
    }

    /// Stops, and checks that no connection ended and no handshake failed.
    pub(crate) async fn stop(mut self) -> Vec<Node> {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap();
        }
        for worker in &self.workers {
            let (failures, total) = worker.failures().last();
            assert_eq!(total, 0, "{}: {failures:#?}", worker.name());
        }
        for (number, seen) in self.exchanges.iter().enumerate() {
            let [cut, refused] = [&seen.cut, &seen.refused].map(|count| count.load(Ordering::Relaxed));
            assert_eq!((cut, refused), (0, 0), "connections of web-{} that were cut, refused", number + 2);
        }
        self.workers
    }
}

/// Uses one connection until it is told to stop, and a new one each time.
async fn exchange(entrance: SocketAddr, seen: Arc<Exchanges>, stop: Arc<AtomicBool>) {
    let mut open = TcpStream::connect(entrance).await.unwrap();
    while !stop.load(Ordering::Relaxed) {
        if !echoes(&mut open).await {
            seen.cut.fetch_add(1, Ordering::Relaxed);
            open = TcpStream::connect(entrance).await.unwrap();
        }
        if !is_reached(entrance).await {
            seen.refused.fetch_add(1, Ordering::Relaxed);
        }
        seen.done.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(PACE).await;
    }
}

/// Returns true if a new connection returns what it is sent.
pub(crate) async fn is_reached(entrance: SocketAddr) -> bool {
    echoes(&mut TcpStream::connect(entrance).await.unwrap()).await
}

/// Returns true if a connection returns what it is sent.
pub(crate) async fn echoes(stream: &mut TcpStream) -> bool {
    let mut answer = [0; 4];
    let echoed = stream.write_all(b"ping").await.is_ok() && stream.read_exact(&mut answer).await.is_ok();
    echoed && &answer == b"ping"
}

/// Starts a service that returns what it receives.
pub(crate) async fn echo_service() -> Backend {
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = Backend::Tcp(service.local_addr().unwrap().to_string());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = service.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = client.split();
                tokio::io::copy(&mut from, &mut to).await
            });
        }
    });
    backend
}
