//! Many nodes with short certificates renew while the manager is killed and paused again and again. No
//! certificate expires, and no live connection drops.
//!
//! The full run: `.ci/nightly chaos`. Its 1,000 nodes need two cores that nothing else uses.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use certus_node::{Backend, ListenerSpec, Node, NodeBuilder, PeerSpec, Settings, Transport};
use certus_pki::{Allow, JoinToken, UnixTime};
use certus_tls::Action;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::support::harness::{Daemon, World, port, until};
use crate::support::process::{raise_files, resident};

/// The size of the run.
struct Size {
    nodes: usize,
    lifetime: &'static str,
    lasts: Duration,
    /// How long the manager is down at a time; a third of a lifetime is left for renewals.
    away: Duration,
    /// How long it is up in between.
    there: Duration,
}

impl Size {
    fn of_this_run() -> Size {
        match std::env::var("CERTUS_CHAOS") {
            Ok(nodes) => Size {
                nodes: nodes.parse().unwrap(),
                lifetime: "120s",
                lasts: Duration::from_secs(600),
                away: Duration::from_secs(12),
                there: Duration::from_secs(20),
            },
            Err(_) => Size {
                nodes: 50,
                lifetime: "24s",
                lasts: Duration::from_secs(35),
                away: Duration::from_secs(1),
                there: Duration::from_secs(4),
            },
        }
    }
}

/// The observations of nodes and connections.
#[derive(Default)]
struct Seen {
    /// Observations of an expired certificate.
    expired: AtomicU64,
    /// The shortest remaining lifetime, in seconds.
    least_left: AtomicU64,
    /// Replies on live connections.
    pings: AtomicU64,
    /// Live connections that dropped.
    dropped: AtomicU64,
    renewals: AtomicU64,
    /// Connections that were refused at the beginning.
    dialed_again: AtomicU64,
}

fn now() -> UnixTime {
    certus_node::system_clock()()
}

async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = tcp.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
    address
}

struct Fleet {
    manager: String,
    dir: PathBuf,
    token: JoinToken,
}

impl Fleet {
    /// Starts a node that joins; with `serves` it is the one that the others connect to.
    async fn node(&self, number: usize, serves: Option<SocketAddr>, reaches: Option<SocketAddr>) -> Node {
        let mut options = Settings::default();
        options.managers = vec![self.manager.clone()];
        if let Some(service) = serves {
            let allow = Allow::Any(vec!["spiffe://prod/worker/*".parse().unwrap()]);
            let backend = Backend::Tcp(service.to_string());
            let mut listener = ListenerSpec::new("web", Transport::Tcp, "127.0.0.1:0", backend, allow);
            listener.tls.lifecycle.on_expiry = Action::Keep;
            options.listeners.push(listener);
        }
        if let Some(at) = reaches {
            let id = "spiffe://prod/worker/n0".parse().unwrap();
            let mut peer = PeerSpec::new("web", id, Transport::Tcp, at.to_string(), "127.0.0.1:0");
            // By default a connection ends with the certificates of its handshake; here connections must
            // last.
            peer.tls.lifecycle.on_expiry = Action::Keep;
            options.peers.push(peer);
        }
        let begin = Instant::now();
        loop {
            assert!(begin.elapsed() < RETRIES_MAX, "n{number} never starts");
            let id = format!("n{number}");
            let worker = NodeBuilder::worker(self.dir.join(&id))
                .id(Some(id.parse().unwrap()))
                .token(Some(self.token.clone()));
            match worker
                .settings(options.clone())
                .start()
                .await
                .map_err(|error| certus_pki::Explain::explain(&error))
            {
                Ok(node) => return node,
                // All nodes share an address, which may make 20 calls a second, so the start is spread out.
                Err(why) if why.code == certus_pki::error_code::RATE_LIMITED => {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                Err(why) => panic!("n{number}: {why}"),
            }
        }
    }
}

/// How long a start or a first connection is repeated. A thousand nodes need minutes.
const RETRIES_MAX: Duration = Duration::from_secs(600);

/// Uses one connection until it is told to stop.
async fn keep_talking(at: SocketAddr, seen: Arc<Seen>, stop: Arc<AtomicBool>, pause: Duration) {
    let mut byte = [0];
    // All connect at once, more than the limit of handshakes: a connection counts from its first reply.
    let begin = Instant::now();
    let mut tcp = loop {
        assert!(begin.elapsed() < RETRIES_MAX, "{at} never answers");
        let mut tcp = TcpStream::connect(at).await.unwrap();
        let answered = async { tcp.write_all(b"x").await.is_ok() && tcp.read_exact(&mut byte).await.is_ok() };
        if tokio::time::timeout(Duration::from_secs(30), answered).await == Ok(true) {
            break tcp;
        }
        seen.dialed_again.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(pause).await;
    };
    while !stop.load(Ordering::Relaxed) {
        let answered = async { tcp.write_all(b"x").await.is_ok() && tcp.read_exact(&mut byte).await.is_ok() };
        match tokio::time::timeout(Duration::from_secs(30), answered).await {
            Ok(true) => drop(seen.pings.fetch_add(1, Ordering::Relaxed)),
            _ => {
                seen.dropped.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

fn look(nodes: &[Node], serials: &mut [Option<certus_pki::Serial>], seen: &Seen) {
    let at = now();
    for (node, serial) in nodes.iter().zip(serials) {
        let current = node.credentials().current();
        let leaf = current.identity().unwrap().leaf();
        let left = leaf.not_after.secs_since(at);
        match u64::try_from(left) {
            Ok(left) => drop(seen.least_left.fetch_min(left, Ordering::Relaxed)),
            Err(_) => drop(seen.expired.fetch_add(1, Ordering::Relaxed)),
        }
        if serial.replace(leaf.serial).is_some_and(|before| before != leaf.serial) {
            seen.renewals.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn start(world: &World) -> Daemon {
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    manager
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i9_no_node_expires_while_the_manager_is_killed_and_paused() {
    let size = Size::of_this_run();
    raise_files();
    let world = World::new();
    let listen = format!("127.0.0.1:{}", port());
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    world.run(&[&init[..], &["--leaf-lifetime", size.lifetime]].concat()).ok();
    let mut manager = start(&world);
    let token = world.token("token", &["--uses", &size.nodes.to_string()]).parse().unwrap();
    let fleet = Arc::new(Fleet { manager: listen, dir: world.path("nodes"), token });
    std::fs::create_dir(&fleet.dir).unwrap();
    let first = fleet.node(0, Some(echo().await), None).await;
    let at = first.bound("web").unwrap();
    let mut nodes = vec![first];
    let begin = Instant::now();
    for begins in (1..size.nodes).step_by(16) {
        let mut joining = JoinSet::new();
        for number in begins..(begins + 16).min(size.nodes) {
            let fleet = fleet.clone();
            joining.spawn(async move { fleet.node(number, None, Some(at)).await });
        }
        while let Some(node) = joining.join_next().await {
            nodes.push(node.unwrap());
        }
    }
    println!("{} nodes joined in {:.1?}", nodes.len(), begin.elapsed());

    let (seen, stop) = (Arc::new(Seen::default()), Arc::new(AtomicBool::new(false)));
    seen.least_left.store(u64::MAX, Ordering::Relaxed);
    let mut talks = JoinSet::new();
    let pause = Duration::from_millis(size.nodes as u64 * 4);
    for node in &nodes[1..] {
        talks.spawn(keep_talking(node.bound("web").unwrap(), seen.clone(), stop.clone(), pause));
    }
    let mut serials = vec![None; nodes.len()];
    let (begin, mut kills, mut pauses) = (Instant::now(), 0, 0);
    let wait = async |nodes: &[Node], serials: &mut [Option<certus_pki::Serial>], lasts: Duration| {
        let until = Instant::now() + lasts;
        while Instant::now() < until {
            look(nodes, serials, &seen);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    while begin.elapsed() < size.lasts {
        wait(&nodes, &mut serials, size.there).await;
        if (kills + pauses) % 2 == 0 {
            manager.signal(Signal::KILL);
            manager.ended();
            kills += 1;
            wait(&nodes, &mut serials, size.away).await;
            manager = start(&world);
        } else {
            manager.signal(Signal::STOP);
            pauses += 1;
            wait(&nodes, &mut serials, size.away).await;
            manager.signal(Signal::CONT);
        }
    }
    wait(&nodes, &mut serials, size.there).await;
    stop.store(true, Ordering::Relaxed);
    while let Some(talk) = talks.join_next().await {
        talk.unwrap();
    }
    let of = |number: &AtomicU64| number.load(Ordering::Relaxed);
    println!(
        "{} nodes, certificates of {}, {:.0?}: {kills} kills, {pauses} pauses of {:?}; {} renewals, \
         least time left {} s, {} expired; {} answers on {} live connections, {} dropped, {} dialed again at the beginning; manager {} KiB",
        nodes.len(),
        size.lifetime,
        begin.elapsed(),
        size.away,
        of(&seen.renewals),
        of(&seen.least_left),
        of(&seen.expired),
        of(&seen.pings),
        nodes.len() - 1,
        of(&seen.dropped),
        of(&seen.dialed_again),
        resident(manager.pid()),
    );
    assert_eq!(
        (of(&seen.expired), of(&seen.dropped)),
        (0, 0),
        "a certificate ended, or a connection dropped"
    );
    assert!(of(&seen.renewals) as usize >= nodes.len(), "every node renewed");
    until(
        "the manager is there at the end",
        || world.run(&["cluster", "status"]).code == 0,
        || manager.log(),
    );
    drop(nodes);
    assert_eq!(manager.end(), 0);
}
