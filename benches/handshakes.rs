//! Full and resumed mutual TLS 1.3 handshakes at a proxy, which then forwards a request and a response: its CPU
//! time, compared with bare tokio-rustls, and with nginx, HAProxy, stunnel and Envoy if they are installed.
//!
//! Each server is a separate process with one thread, on the first core if `taskset` is installed. One client
//! program, bare rustls, connects to all of them in turn. It offers X25519 and AES-128 only, so that all do the
//! same; with `--hybrid` it offers X25519MLKEM768 first to the servers that use rustls. `--long` runs more
//! and longer rounds. `--against PROGRAM` measures the proxy of another build of this program, and no third-party one.
//!
//! The last lines are wall time: one client at a time, from its TCP connect to the end of the response.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::{ClientConfig, HandshakeKind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::common;
use crate::common::child::{self, Child};
use crate::common::figure::Figure;
use crate::common::foreign::Program;
use crate::common::{Failure, authority, bare, carriers, has, long, median, quantile};

/// Concurrent clients.
const CLIENTS: usize = 8;
/// Clients that connect in turn, so rarely that no server has their chain in a cache.
const UNCACHED_CLIENTS: usize = 1_500;
/// The share of sessions that a server may fail to resume before its column is left empty.
const ODD_MAX: f64 = 0.05;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

pub(crate) fn main() -> Result<(), Failure> {
    let runtime = common::runtime()?;
    match child::role() {
        Some(role) => runtime.block_on(carriers::run(&role)),
        None => runtime.block_on(drive()),
    }
}

/// Answers one request.
async fn answer(mut io: TcpStream) -> std::io::Result<()> {
    let mut request = [0; 512];
    let mut count = 0;
    while !request[..count].ends_with(b"\r\n\r\n") {
        match io.read(&mut request[count..]).await? {
            0 => return Ok(()),
            more => count += more,
        }
    }
    io.write_all(ANSWER).await?;
    io.shutdown().await
}

/// The HTTP service behind the proxies. It runs in this process, so it is not counted.
async fn plain() -> Result<SocketAddr, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(answer(tcp));
        }
    });
    Ok(address)
}

/// A server and the configurations of its clients.
struct Measured {
    name: &'static str,
    server: Child,
    /// One store for each server, so that no client offers a session to another server.
    resuming: Configs,
    rounds: Vec<[f64; 3]>,
}

/// The configurations of the clients, used in turn.
type Configs = Arc<Vec<Arc<ClientConfig>>>;

async fn servers(dir: &Path) -> Result<Vec<Measured>, Failure> {
    let place = dir.to_str().ok_or("the temporary directory's name is not text")?;
    let backend = plain().await?;
    let listener = |program, kind| Child::pinned(program, &["listener", kind, place, &backend.to_string()]);
    let (own, other) = (std::env::current_exe()?, common::other_build());
    let mut servers = vec![("bare", listener(&own, "bare")?), ("certus", listener(&own, "tcp")?)];
    if let Some(other) = &other {
        servers.push(("other", listener(other, "tcp")?));
    }
    for program in
        Program::ALL.into_iter().filter(|program| !has("--hybrid") && other.is_none() && program.is_here())
    {
        servers.push((program.name(), program.listener(dir, backend)?));
    }
    let measured = servers.into_iter().map(|(name, server)| {
        let resuming = Arc::new(vec![bare::client_config_of(dir, "client", true, has("--hybrid"))?]);
        Ok(Measured { name, server, resuming, rounds: Vec::new() })
    });
    measured.collect()
}

async fn drive() -> Result<(), Failure> {
    let (rounds, slice) = if long() { (11, 3) } else { (5, 1) };
    let slice = Duration::from_secs(slice);
    let dir = tempfile::tempdir()?;
    let authority = authority::Authority::new()?;
    authority.write(dir.path(), "server")?;
    authority.write(dir.path(), "client")?;
    let mut servers = servers(dir.path()).await?;
    let config = |name: &str| bare::client_config_of(dir.path(), name, false, has("--hybrid"));
    let known: Configs = Arc::new(vec![config("client")?]);
    let mut strangers = Vec::new();
    for _ in 0..UNCACHED_CLIENTS {
        authority.write(dir.path(), "stranger")?;
        strangers.push(config("stranger")?);
    }
    let strangers: Configs = Arc::new(strangers);
    for one in &servers {
        slice_of(&one.server, &known, Duration::from_millis(300), false).await?;
        let (_, spoken) = dial(one.server.address, &known[0]).await?;
        println!("{:<8} speaks {spoken}", one.name);
    }
    println!("load {}, {rounds} rounds of {} s", common::load(), slice.as_secs());
    println!("server CPU, microseconds per connection: full, new clients/full, same client/resumed");
    for round in 0..rounds {
        print!("{:<8}", round + 1);
        // Each round starts with another server.
        let count = servers.len();
        for place in 0..count {
            let one = &mut servers[(place + round) % count];
            let full = slice_of(&one.server, &strangers, slice, false).await?;
            let again = slice_of(&one.server, &known, slice, false).await?;
            let resumed = slice_of(&one.server, &one.resuming, slice, true).await?;
            one.rounds.push([full, again, resumed]);
        }
        for one in &servers {
            let [full, again, resumed] = one.rounds[round];
            print!("{:>9} {full:>4.0}/{again:.0}/{resumed:<4.0}", one.name);
        }
        println!();
    }
    println!("{:<8} {:>9} {:>9} {:>9}   certus over it", "median", "new", "same", "resumed");
    let ours: Vec<[f64; 3]> = servers[1].rounds.clone();
    for one in &servers {
        let of = |column: usize| median(one.rounds.iter().map(|round| round[column]));
        let ratio = |column: usize| {
            median(ours.iter().zip(&one.rounds).map(|(ours, theirs)| ours[column] / theirs[column]))
        };
        println!(
            "{:<8} {:>9.0} {:>9.0} {:>9.0}   {:>6.2}x {:>6.2}x {:>6.2}x",
            one.name,
            of(0),
            of(1),
            of(2),
            ratio(0),
            ratio(1),
            ratio(2)
        );
        let (name, aim) = match one.name {
            "certus" => continue,
            "bare" => ("bare rustls", 1.15),
            "other" => ("the other build", 1.05),
            "Envoy" => (one.name, 1.0),
            "stunnel" => (one.name, 0.25),
            name => (name, 0.4),
        };
        let kinds = if aim < 1.0 { &[(0, "full")][..] } else { &[(0, "full"), (2, "resumed")] };
        for &(column, kind) in kinds {
            let own = median(ours.iter().map(|round| round[column]));
            Figure::ratio(format!("{kind} handshake, over {name}"), ratio(column))
                .at_most(aim)
                .being(own, "µs")
                .print();
        }
    }
    println!(
        "milliseconds for a connection with a full handshake and one request, new clients, one at a time"
    );
    println!("{:<8} {:>9} {:>9}", "", "p50", "p99");
    for one in &servers {
        let times = wall_times(one.server.address, &strangers).await?;
        let at = |share| quantile(times.iter().copied(), share);
        println!("{:<8} {:>9.2} {:>9.2}", one.name, at(0.5), at(0.99));
        if one.name == "certus" {
            Figure::new("wall time of a full handshake and one request, p99", at(0.99), "ms")
                .at_most(5.0)
                .print();
        }
    }
    Ok(())
}

/// Connects twice with each configuration, and returns the time of each connection in milliseconds.
async fn wall_times(address: SocketAddr, configs: &Configs) -> Result<Vec<f64>, Failure> {
    let mut times = Vec::new();
    for config in configs.iter().chain(configs.iter()) {
        let begin = Instant::now();
        dial(address, config).await?;
        times.push(begin.elapsed().as_secs_f64() * 1e3);
    }
    Ok(times)
}

/// Connects for `slice`, and returns the server's CPU time for each connection in microseconds, or NaN if it
/// resumed too few sessions.
async fn slice_of(server: &Child, configs: &Configs, slice: Duration, resume: bool) -> Result<f64, Failure> {
    let (before, begin, address) = (server.cpu()?, Instant::now(), server.address);
    let mut dialers = tokio::task::JoinSet::new();
    for first in 0..CLIENTS {
        let configs = configs.clone();
        dialers.spawn(async move {
            let (mut made, mut odd) = (0_u32, 0_u32);
            // Each task uses every eighth configuration, so that the same one returns as late as possible.
            let mut turn = configs.iter().cycle().skip(first % configs.len()).step_by(CLIENTS);
            while begin.elapsed() < slice {
                let Some(config) = turn.next() else { break };
                let (kind, _) = dial(address, config).await?;
                made += 1;
                odd += u32::from((kind == HandshakeKind::Resumed) != resume);
            }
            Ok::<_, Failure>((made, odd))
        });
    }
    let (mut made, mut odd) = (0, 0);
    while let Some(dialer) = dialers.join_next().await {
        let (one, other) = dialer??;
        made += one;
        odd += other;
    }
    // The first connection of each task has no ticket.
    if f64::from(odd) > f64::from(made) * ODD_MAX + CLIENTS as f64 {
        return Ok(f64::NAN);
    }
    Ok((server.cpu()? - before) * 1e6 / f64::from(made))
}

async fn dial(address: SocketAddr, config: &Arc<ClientConfig>) -> Result<(HandshakeKind, String), Failure> {
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;
    let mut tls = TlsConnector::from(config.clone()).connect(bare::host()?, tcp).await?;
    tls.write_all(REQUEST).await?;
    let mut answer = Vec::new();
    let mut buffer = [0; 1024];
    // Some servers close without a close_notify alert.
    while let Ok(count @ 1..) = tls.read(&mut buffer).await {
        answer.extend_from_slice(&buffer[..count]);
    }
    if !answer.starts_with(b"HTTP/1.1 200") {
        return Err(format!("no status 200: {}", String::from_utf8_lossy(&answer)).into());
    }
    let connection = tls.get_ref().1;
    let kind = connection.handshake_kind().ok_or("no handshake")?;
    let group = connection.negotiated_key_exchange_group().map(|group| group.name());
    let suite = connection.negotiated_cipher_suite().map(|suite| suite.suite());
    Ok((kind, format!("{suite:?} {group:?}")))
}
