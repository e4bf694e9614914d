//! What happens to 10,000 live connections when trust changes: how soon one is cut whose certificate is
//! revoked or expires, that a new policy rejects, or whose root is removed; whether the others are affected;
//! and how long traffic pauses while a bundle is published.
//!
//! The server is a separate process, with our `Server` and an echo service on each connection. It publishes
//! on its runtime, as a node does. Every connection has its own certificate. `--connections N` (10000),
//! `--trials N` (200; one certificate expires each second), `--publishes N` (20).

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use certus_pki::{AcceptPolicy, Allow, Change, Delta, Epoch, Serial, UnixTime};
use certus_tls::{Publisher, Server, ServerOptions, sweep_each_second};
use parking_lot::Mutex;
use rustls::{ClientConfig, HandshakeKind};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::common;
use crate::common::authority::{Authority, Made, Roots};
use crate::common::child::{self, Child};
use crate::common::figure::Figure;
use crate::common::{Failure, authority, bare, number_of, quantile, service};

/// Concurrent handshakes.
const AT_ONCE: usize = 16;
/// Connections whose latency is measured while a bundle is published.
const TALKING: usize = 16;
/// Open files of a process besides its connections.
const OTHER_FILES: u64 = 100;
/// When the first short-lived certificate expires, in seconds: all clients are connected by then.
const FIRST_ENDS_AFTER: u64 = 5;
/// How long the benchmark waits for a connection to close.
const ENDS_WITHIN: Duration = Duration::from_secs(30);

type Live = TlsStream<TcpStream>;

pub(crate) fn main() -> Result<(), Failure> {
    child::many_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    match child::role() {
        Some(role) => runtime.block_on(serve(&role)),
        None => runtime.block_on(drive()),
    }
}

/// The server, with its credentials and its policy.
struct Served {
    publisher: Publisher,
    server: Server,
    dir: PathBuf,
}

/// Echoes data, and executes commands: `revoke SERIAL`, `refuse NAME`, `root add`, `root drop`, `root
/// replace`, `live`.
async fn serve(role: &[String]) -> Result<(), Failure> {
    let [dir] = role else { return Err("a child process needs one argument".into()) };
    let dir = PathBuf::from(dir);
    let publisher = authority::read_publisher(&dir, "server")?;
    let options = ServerOptions::new(AcceptPolicy::new(workers()?));
    let server = Server::new(publisher.credentials(), options);
    let served = Arc::new(Served { publisher, server, dir });
    tokio::spawn(sweep_each_second(served.publisher.credentials(), drop));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let serving = served.clone();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let served = serving.clone();
            tokio::spawn(async move {
                tcp.set_nodelay(true)?;
                let mut tls = served.server.accept(tcp).await.map_err(std::io::Error::other)?;
                let mut buffer = [0; 64];
                loop {
                    let count = tls.read(&mut buffer).await?;
                    if count == 0 {
                        return Ok(());
                    }
                    tls.write_all(&buffer[..count]).await?;
                }
                #[allow(unreachable_code, reason = "gives the block its error type")]
                Ok::<(), std::io::Error>(())
            });
        }
    });
    let runtime = tokio::runtime::Handle::current();
    let mut revision = 1;
    let orders = move |order: &str| {
        revision += 1;
        let (served, order) = (served.clone(), order.to_owned());
        // On a worker thread, like the credential task of a node.
        runtime.block_on(runtime.spawn(async move { carry_out(&served, &order, revision) }))?
    };
    child::obey(address, orders).await
}

/// Every worker of the cluster.
fn workers() -> Result<Allow, Failure> {
    Ok(Allow::Id(format!("spiffe://{}/worker/*", authority::CLUSTER).parse()?))
}

/// Executes a command, and returns its run time in microseconds, without reading files, and the number of
/// connections that it cut.
fn carry_out(served: &Served, order: &str, revision: u64) -> Result<String, Failure> {
    let Served { publisher, server, dir } = served;
    let (cuts, begin) = match order.split_once(' ') {
        Some(("revoke", serial)) => {
            let revocation = authority::read_revocation(dir, "server", serial_of(serial)?)?;
            let epoch = Epoch { generation: 0, revision };
            let delta = Delta { epoch, changes: vec![Change::Revoked(revocation)] };
            let begin = Instant::now();
            (publisher.apply(&delta)?, begin)
        }
        Some(("refuse", name)) => {
            let refused = Allow::Id(format!("spiffe://{}/worker/{name}", authority::CLUSTER).parse()?);
            let accept = AcceptPolicy::new(Allow::All(vec![workers()?, Allow::Not(Box::new(refused))]));
            let begin = Instant::now();
            (server.set_accept(accept), begin)
        }
        Some(("root", what)) => {
            let roots = match what {
                "add" => Roots::Both,
                "drop" => Roots::Own,
                _ => Roots::Other,
            };
            let bundle = authority::read_bundle(dir, publisher, roots, revision)?;
            let begin = Instant::now();
            (publisher.publish_bundle(bundle)?, begin)
        }
        _ => return Ok(publisher.registry().live().to_string()),
    };
    Ok(format!("{} {}", begin.elapsed().as_micros(), cuts.len()))
}

fn serial_of(text: &str) -> Result<Serial, Failure> {
    let number = u128::from_str_radix(text, 16)?;
    Serial::from_be_bytes(&number.to_be_bytes()).ok_or_else(|| format!("no serial: {text}").into())
}

/// A client: its certificate, its configuration and its connection.
struct Client {
    name: String,
    serial: String,
    config: Arc<ClientConfig>,
    live: Option<Live>,
}

impl Client {
    /// A client that is not connected yet.
    fn new(dir: &Path, name: String, made: &Made) -> Result<Client, Failure> {
        let serial = certus_pki::Certificate::from_der(&made.chain[0])?.serial;
        let serial = serial.significant().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Client { name, serial, config: bare::client_config_from(dir, made)?, live: None })
    }

    async fn dial(&mut self, to: SocketAddr) -> Result<(), Failure> {
        self.live = Some(dial(to, &self.config).await?.0);
        Ok(())
    }
}

/// The server, the clients, and the CAs of the clients.
struct Scene {
    dir: TempDir,
    /// The CA whose root is always trusted.
    own: Authority,
    /// The CA whose root is added and removed.
    other: Authority,
    server: Child,
    clients: Vec<Client>,
}

async fn drive() -> Result<(), Failure> {
    let wanted = number_of("--connections", 10_000)?;
    let files = child::many_files();
    let count = wanted.min(usize::try_from(files.saturating_sub(OTHER_FILES)).unwrap_or(wanted));
    if count < wanted {
        println!("the limit of open files is {files}: {count} connections instead of {wanted}");
    }
    let (dir, own, other) = (tempfile::tempdir()?, Authority::new()?, Authority::new()?);
    own.write(dir.path(), "server")?;
    other.write(dir.path(), "other")?;
    // `root.der` has the root of the CA that was written last. The server trusts the first one.
    std::fs::rename(dir.path().join("root.der"), dir.path().join("other.root.der"))?;
    std::fs::write(dir.path().join("root.der"), own.root_der())?;
    let place = dir.path().to_str().ok_or("the temporary directory's name is not text")?;
    let server = Child::start(&[place])?;
    let begin = Instant::now();
    let clients = connect(&own, dir.path(), server.address, count).await?;
    let mut scene = Scene { dir, own, other, server, clients };
    println!(
        "{} connections open after {:.1} s; load {}",
        scene.server.order("live")?,
        begin.elapsed().as_secs_f64(),
        common::load()
    );
    println!(
        "one of them ends         trials  p50, ms      p99     most  publishing  otherwise  refused   untouched  \
         broken  resumed  later  never"
    );
    let trials = number_of("--trials", 200)?;
    for change in [Ending::Revoked, Ending::Refused, Ending::Rootless, Ending::Expired] {
        scene.trials(change, trials).await?;
    }
    pauses(&mut scene.server, &mut scene.clients, number_of("--publishes", 20)?).await?;
    println!("open at the end: {}", scene.server.order("live")?);
    let answer = scene.server.order("root replace")?;
    let (took, cuts) =
        answer.split_once(' ').ok_or_else(|| format!("unexpected output of the server: {answer}"))?;
    println!("the root of all of them removed: {cuts} cut in {:.0} ms", took.parse::<f64>()? / 1e3);
    match scene.left().await {
        (0, _) => Ok(()),
        (open, _) => Err(format!("{open} connections still work without their root").into()),
    }
}

async fn connect(
    authority: &Authority,
    dir: &Path,
    to: SocketAddr,
    count: usize,
) -> Result<Vec<Client>, Failure> {
    let mut idle = Vec::with_capacity(count);
    for number in 0..count {
        let name = format!("client-{number}");
        let made = authority.made(&name)?;
        idle.push(Client::new(dir, name, &made)?);
    }
    let idle = Arc::new(Mutex::new(idle));
    let mut dialing = JoinSet::new();
    for _ in 0..AT_ONCE {
        let idle = idle.clone();
        dialing.spawn(async move {
            let mut clients = Vec::new();
            loop {
                let next = idle.lock().pop();
                let Some(mut client) = next else { return Ok::<_, Failure>(clients) };
                client.dial(to).await?;
                clients.push(client);
            }
        });
    }
    let mut clients = Vec::new();
    while let Some(dialed) = dialing.join_next().await {
        clients.extend(dialed??);
    }
    Ok(clients)
}

async fn dial(to: SocketAddr, config: &Arc<ClientConfig>) -> Result<(Live, Option<HandshakeKind>), Failure> {
    let tcp = TcpStream::connect(to).await?;
    tcp.set_nodelay(true)?;
    let mut live = TlsConnector::from(config.clone()).connect(bare::host()?, tcp).await?;
    service::echo(&mut live).await?;
    let kind = live.get_ref().1.handshake_kind();
    Ok((live, kind))
}

/// What closes a connection.
#[derive(Clone, Copy)]
enum Ending {
    /// Its certificate is revoked.
    Revoked,
    /// The policy no longer accepts its name.
    Refused,
    /// Its root is removed.
    Rootless,
    /// Its certificate expires.
    Expired,
}

impl Ending {
    fn name(self) -> &'static str {
        match self {
            Ending::Revoked => "revoked",
            Ending::Refused => "refused by a new policy",
            Ending::Rootless => "its root removed",
            Ending::Expired => "expired",
        }
    }
}

/// How a connection was closed; times in ms.
struct Trial {
    wait: f64,
    publishing: Option<f64>,
    /// It was not closed, or too early, or together with others.
    otherwise: bool,
}

impl Scene {
    /// Closes the connections of `count` clients one after the other, each for another reason, and checks the
    /// others.
    async fn trials(&mut self, ending: Ending, count: usize) -> Result<(), Failure> {
        let apart = (self.clients.len() / count.max(1)).max(1);
        let victims: Vec<usize> = (0..self.clients.len()).step_by(apart).take(count).collect();
        // They get sessions that are valid under the current bundle.
        self.neighbours(&victims).await?;
        let mut ends = Vec::new();
        if matches!(ending, Ending::Expired) {
            ends = self.give_short_lives(&victims).await?;
        }
        let (mut waits, mut publishing, mut otherwise, mut refused) = (Vec::new(), Vec::new(), 0, 0);
        for (place, victim) in victims.iter().copied().enumerate() {
            let trial = self.trial(ending, victim, ends.get(place).copied()).await?;
            waits.push(trial.wait);
            publishing.extend(trial.publishing);
            otherwise += u32::from(trial.otherwise);
            refused += u32::from(dial(self.server.address, &self.clients[victim].config).await.is_err());
        }
        let (untouched, broken) = self.left().await;
        let [at_once, later, never] = self.neighbours(&victims).await?;
        let of = |share| quantile(waits.iter().copied(), share);
        Figure::new(
            format!("one of {} connections is cut, p99: {}", self.clients.len(), ending.name()),
            of(0.99),
            "ms",
        )
        .at_most(250.0)
        .print();
        println!(
            "{:<24} {:>6} {:>8.2} {:>8.2} {:>8.2} {:>11.2} {otherwise:>10} {refused:>8} {untouched:>11} {broken:>7} \
             {at_once:>8} {later:>6} {never:>6}",
            ending.name(),
            waits.len(),
            of(0.5),
            of(0.99),
            of(1.0),
            quantile(publishing, 0.5)
        );
        let readmitted = victims.len() - refused as usize;
        if otherwise > 0 || readmitted > 0 || broken > 0 {
            return Err(format!(
                "{}: {otherwise} connections were not cut as expected, {readmitted} clients connected again, \
                 {broken} other connections broke",
                ending.name()
            )
            .into());
        }
        // Otherwise the last policy would still reject the last client.
        self.server.order("refuse nobody")?;
        for victim in victims {
            let made = self.own.made(&self.clients[victim].name)?;
            self.replace(victim, &made).await?;
        }
        Ok(())
    }

    /// Closes the connection of one client with a command, or waits for its expiry from `over` on.
    async fn trial(
        &mut self,
        ending: Ending,
        victim: usize,
        over: Option<Instant>,
    ) -> Result<Trial, Failure> {
        if matches!(ending, Ending::Rootless) {
            self.server.order("root add")?;
            let made = self.other.made(&self.clients[victim].name)?;
            self.replace(victim, &made).await?;
        }
        let client = &mut self.clients[victim];
        let mut live = client.live.take().ok_or("no connection")?;
        service::echo(&mut live).await?;
        let cut = tokio::spawn(async move {
            let ended = live.read(&mut [0; 64]).await;
            (Instant::now(), matches!(ended, Ok(0) | Err(_)))
        });
        tokio::task::yield_now().await;
        let order = match ending {
            Ending::Revoked => Some(format!("revoke {}", client.serial)),
            Ending::Refused => Some(format!("refuse {}", client.name)),
            Ending::Rootless => Some("root drop".to_owned()),
            Ending::Expired => None,
        };
        let begin = over.unwrap_or_else(Instant::now);
        let (mut publishing, mut others) = (None, false);
        if let Some(order) = order {
            let answer = self.server.order(&order)?;
            let (took, cuts) =
                answer.split_once(' ').ok_or_else(|| format!("unexpected output of the server: {answer}"))?;
            (publishing, others) = (Some(took.parse::<f64>()? / 1e3), cuts != "1");
        }
        let (at, ended) = tokio::time::timeout(ENDS_WITHIN, cut).await??;
        let wait = at.saturating_duration_since(begin).as_secs_f64() * 1e3;
        // Closing too early is an error too.
        Ok(Trial { wait, publishing, otherwise: others || !ended || at < begin })
    }

    /// Gives a client a new certificate and connection.
    async fn replace(&mut self, number: usize, made: &Made) -> Result<(), Failure> {
        let name = self.clients[number].name.clone();
        let mut client = Client::new(self.dir.path(), name, made)?;
        client.dial(self.server.address).await?;
        self.clients[number] = client;
        Ok(())
    }

    /// Gives clients certificates of which one expires each second, and returns the start of the second after
    /// each.
    async fn give_short_lives(&mut self, victims: &[usize]) -> Result<Vec<Instant>, Failure> {
        let soon = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() + FIRST_ENDS_AFTER;
        let mut ends = Vec::with_capacity(victims.len());
        for (last, victim) in (soon..).zip(victims.iter().copied()) {
            let last_moment = UnixTime::from_secs(i64::try_from(last)?);
            let made = self.own.made_until(&self.clients[victim].name, last_moment)?;
            self.replace(victim, &made).await?;
            let over = SystemTime::UNIX_EPOCH + Duration::from_secs(last + 1);
            ends.push(Instant::now() + over.duration_since(SystemTime::now())?);
        }
        Ok(ends)
    }

    /// The number of remaining connections that still work, and of those that do not.
    async fn left(&mut self) -> (u32, u32) {
        let (mut untouched, mut broken) = (0, 0);
        for live in self.clients.iter_mut().filter_map(|client| client.live.as_mut()) {
            match service::echo(live).await {
                Ok(()) => untouched += 1,
                Err(_) => broken += 1,
            }
        }
        (untouched, broken)
    }

    /// Reconnects a neighbour of each closed client twice, and counts those that resumed at the first
    /// attempt, at the second, or not at all.
    async fn neighbours(&self, victims: &[usize]) -> Result<[u32; 3], Failure> {
        let mut counts = [0; 3];
        let neighbours = victims.iter().filter_map(|victim| self.clients.get(victim + 1));
        for client in neighbours.filter(|client| client.live.is_some()) {
            let mut place = 2;
            for again in [0, 1] {
                let (_, kind) = dial(self.server.address, &client.config).await?;
                if kind == Some(HandshakeKind::Resumed) {
                    place = place.min(again);
                }
            }
            counts[place] += 1;
        }
        Ok(counts)
    }
}

/// The latency of a few connections, with and without new bundles being published.
async fn pauses(server: &mut Child, clients: &mut [Client], publishes: usize) -> Result<(), Failure> {
    println!(
        "latency of {TALKING} connections, ms              p50      p99     most   publishing: p50     most"
    );
    for (what, orders) in
        [("nothing published", ["", ""]), ("a root more, a root less", ["root add", "root drop"])]
    {
        let mut rows = [Vec::new(), Vec::new()];
        let mut publishing = [Vec::new(), Vec::new()];
        for number in 0..publishes {
            let place = number % 2;
            let (waits, took) = talk(server, clients, orders[place]).await?;
            rows[place].extend(waits);
            publishing[place].extend(took);
        }
        for (place, name) in [("added"), ("dropped")].into_iter().enumerate() {
            let name = if orders[place].is_empty() { what.to_owned() } else { format!("a root {name}") };
            let of = |share| quantile(rows[place].iter().copied(), share);
            let took = |share| quantile(publishing[place].iter().copied(), share);
            println!(
                "{name:<38} {:>8.2} {:>8.2} {:>8.2} {:>17.2} {:>8.2}",
                of(0.5),
                of(0.99),
                of(1.0),
                took(0.5),
                took(1.0)
            );
        }
    }
    Ok(())
}

/// Measures the latency while one command runs, and how long publishing took, in ms.
async fn talk(
    server: &mut Child,
    clients: &mut [Client],
    order: &str,
) -> Result<(Vec<f64>, Option<f64>), Failure> {
    let ending = Arc::new(AtomicBool::new(false));
    let mut talking = JoinSet::new();
    let free = clients.iter_mut().enumerate().filter(|(_, client)| client.live.is_some());
    for (number, client) in free.take(TALKING) {
        let (mut live, ending) = (client.live.take().ok_or("no connection")?, ending.clone());
        talking.spawn(async move {
            let mut waits = Vec::new();
            while !ending.load(Ordering::Relaxed) {
                let begin = Instant::now();
                service::echo(&mut live).await?;
                waits.push(begin.elapsed().as_secs_f64() * 1e3);
            }
            Ok::<_, Failure>((number, live, waits))
        });
    }
    let quiet = Duration::from_millis(100);
    tokio::time::sleep(quiet).await;
    let mut took = None;
    if !order.is_empty() {
        let answer = tokio::task::block_in_place(|| server.order(order))?;
        took = Some(answer.split(' ').next().unwrap_or_default().parse::<f64>()? / 1e3);
    }
    tokio::time::sleep(quiet).await;
    ending.store(true, Ordering::Relaxed);
    let mut all = Vec::new();
    while let Some(one) = talking.join_next().await {
        let (number, live, waits) = one??;
        clients[number].live = Some(live);
        all.extend(waits);
    }
    Ok((all, took))
}
