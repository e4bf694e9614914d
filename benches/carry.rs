//! Tunnel pairs: the CPU time of the two processes of a pair. Compares our pair on every transport with a
//! bare rustls pair, bare pairs over `h2` and `quinn`, a plain relay, and pairs of nginx, HAProxy, stunnel and Envoy
//! if they are installed.
//!
//! Measures four things for each pair in every round: bulk data over 1 stream and over 16, one connection for
//! each request of 64 bytes, and requests of 64 bytes on 16 open connections. The client and the service run
//! in this process and are not counted. `--only tcp,bare` selects pairs; `--long` measures longer.
//! `--against PROGRAM` adds our pairs from another build of this program.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use aws_lc_rs::aead;
use tokio::task::JoinSet;

use crate::common;
use crate::common::child::{self, Child};
use crate::common::figure::Figure;
use crate::common::foreign::Program;
use crate::common::{Failure, authority, carriers, long, median, number_of, quantile, service, value_of};

/// The number of concurrent streams or connections.
const MANY: usize = 16;
/// The most that a TLS record holds.
const RECORD_BYTES: usize = 16 << 10;
/// Work after the last response, such as closing connections, is counted too.
const SETTLE: Duration = Duration::from_millis(100);

pub(crate) fn main() -> Result<(), Failure> {
    child::many_files();
    match child::role() {
        // One worker thread for each process, so that no program gains from a second core.
        Some(role) => common::runtime()?.block_on(carriers::run(&role)),
        None => common::runtime()?.block_on(drive()),
    }
}

/// The results of one round.
#[derive(Clone, Copy)]
struct Row {
    /// CPU seconds for each GB.
    bulk: f64,
    bulk_many: f64,
    /// CPU microseconds for each request with a new connection, one client after the other.
    connection: f64,
    /// The same with concurrent clients.
    connection_many: f64,
    /// CPU microseconds for each request on an open connection.
    small: f64,
    /// Median microseconds until the response.
    small_wait: f64,
}

impl Row {
    const NAMES: [&str; 6] =
        ["GB, 1 stream", "GB, 16", "connection", "connection, 16", "small request", "latency"];

    fn values(&self) -> [f64; 6] {
        [self.bulk, self.bulk_many, self.connection, self.connection_many, self.small, self.small_wait]
    }
}

struct Pair {
    name: String,
    ends: Vec<Child>,
    rounds: Vec<Row>,
}

impl Pair {
    fn cpu(&self) -> Result<f64, Failure> {
        self.ends.iter().map(Child::cpu).sum()
    }

    /// The address that clients connect to.
    fn port(&self) -> Result<SocketAddr, Failure> {
        Ok(self.ends.last().ok_or("a pair without ends")?.address)
    }
}

fn pairs(dir: &Path, backend: SocketAddr) -> Result<Vec<Pair>, Failure> {
    let only = value_of("--only");
    let wanted = |name: &str| {
        only.as_deref().is_none_or(|only| only.split(',').any(|one| one.eq_ignore_ascii_case(name)))
    };
    let mut pairs = Vec::new();
    for kind in carriers::BARE.into_iter().chain(carriers::OURS).filter(|kind| wanted(kind)) {
        let ends = carriers::pair(kind, dir, backend)?;
        pairs.push(Pair { name: kind.to_owned(), ends, rounds: Vec::new() });
        if let Some(other) = common::other_build().filter(|_| carriers::OURS.contains(&kind)) {
            let ends = carriers::pair_of(&other, kind, dir, backend)?;
            pairs.push(Pair { name: format!("other-{kind}"), ends, rounds: Vec::new() });
        }
    }
    for program in Program::ALL.into_iter().filter(|program| wanted(program.name())) {
        if program.is_here() {
            let ends = program.pair(dir, backend)?;
            pairs.push(Pair { name: program.name().to_owned(), ends, rounds: Vec::new() });
        }
    }
    Ok(pairs)
}

async fn drive() -> Result<(), Failure> {
    let rounds = number_of("--rounds", if long() { 15 } else { 5 })?;
    let bytes = number_of("--megabytes", if long() { 1_000 } else { 400 })? * 1_000_000;
    let slice = Duration::from_millis(if long() { 2_000 } else { 500 });
    let dir = tempfile::tempdir()?;
    let authority = authority::Authority::new()?;
    authority.write(dir.path(), "server")?;
    authority.write(dir.path(), "client")?;
    let backend = service::start().await?;
    let mut pairs = pairs(dir.path(), backend)?;
    for pair in &pairs {
        service::bulk(pair.port()?, 1_000_000).await.map_err(|error| format!("{}: {error}", pair.name))?;
    }
    println!(
        "load {}, {rounds} rounds; CPU of both ends: s for each GB, us for each request",
        common::load()
    );
    for round in 0..rounds {
        let count = pairs.len();
        for place in 0..count {
            let pair = &mut pairs[(place + round) % count];
            let row = measure(pair, bytes, slice).await.map_err(|error| format!("{}: {error}", pair.name))?;
            pair.rounds.push(row);
            eprintln!("{} {:<9} {:.2?}", round + 1, pair.name, row.values());
        }
    }
    print(&pairs);
    print_over_other_build(&pairs);
    print_floors(&pairs)
}

/// Prints each column over that of the other build: the median of the rounds, in which the two follow each other.
fn print_over_other_build(pairs: &[Pair]) {
    for (ours, other) in pairs.iter().zip(&pairs[1..]).filter(|(_, next)| next.name.starts_with("other-")) {
        print!("{:<8} over the other build:", ours.name);
        for column in 0..Row::NAMES.len() {
            let rounds = ours.rounds.iter().zip(&other.rounds);
            print!(
                "{:>6.2}",
                median(rounds.map(|(ours, other)| ours.values()[column] / other.values()[column]))
            );
        }
        println!();
    }
}

/// Prints what bulk data would cost if TLS added nothing to the relays but its cipher.
fn print_floors(pairs: &[Pair]) -> Result<(), Failure> {
    let bulk = |name: &str| {
        let pair = pairs.iter().find(|pair| pair.name == name)?;
        Some(quantile(pair.rounds.iter().map(|row| row.bulk), QUARTILE))
    };
    let Some((relay, bare)) = bulk("relay").zip(bulk("bare")) else { return Ok(()) };
    let with_tls = relay + cipher_seconds(&aead::AES_128_GCM)?;
    let with_session = with_tls + cipher_seconds(&aead::CHACHA20_POLY1305)?;
    for (ciphers, floor) in [("the cipher of TLS", with_tls), ("both ciphers of `tcp+e2e`", with_session)] {
        Figure::ratio(
            format!("floor: bulk through relays without TLS plus {ciphers}, over a bare pair"),
            floor / bare,
        )
        .print();
    }
    Ok(())
}

/// Returns the seconds for encrypting and decrypting a GB in TLS records.
fn cipher_seconds(cipher: &'static aead::Algorithm) -> Result<f64, Failure> {
    let key = aead::LessSafeKey::new(aead::UnboundKey::new(cipher, &vec![0; cipher.key_len()])?);
    let nonce = || aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN]);
    let mut record = vec![0; RECORD_BYTES];
    let mut times = Vec::new();
    for _ in 0..20_000 {
        let begin = Instant::now();
        key.seal_in_place_append_tag(nonce(), aead::Aad::empty(), &mut record)?;
        key.open_in_place(nonce(), aead::Aad::empty(), &mut record)?;
        times.push(begin.elapsed().as_secs_f64());
        record.truncate(RECORD_BYTES);
    }
    Ok(quantile(times, QUARTILE) * 1e9 / RECORD_BYTES as f64)
}

/// Other load on the machine only increases the figures, so the lower quartile is reported, not the median.
const QUARTILE: f64 = 0.25;

/// The rows of the manual: our pair, the column, the baseline, and the aim.
const FIGURES: &[(&str, usize, &str, Option<f64>)] = &[
    ("tcp", 0, "bare", Some(0.8)),
    ("tcp", 1, "bare", Some(0.8)),
    ("h2", 0, "bare", Some(0.9)),
    ("h2", 1, "bare", Some(0.9)),
    ("ws", 0, "bare", Some(0.9)),
    ("ws", 1, "bare", Some(0.9)),
    ("quic", 0, "nginx", Some(1.0)),
    ("quic", 1, "nginx", Some(1.0)),
    ("quic", 0, "bare-quic", Some(0.9)),
    ("tcp+e2e", 0, "bare", None),
    ("tcp+e2e", 1, "bare", None),
    ("tcp", 4, "bare", Some(1.0)),
    ("h2", 4, "bare", Some(1.15)),
    ("ws", 4, "bare", Some(1.0)),
    ("quic", 4, "bare-quic", Some(1.15)),
    ("tcp", 2, "nginx", Some(0.5)),
    ("h2", 3, "relay", Some(1.3)),
    ("quic", 3, "relay", Some(1.3)),
    ("tcp", 0, "nginx", None),
    ("tcp", 4, "nginx", None),
    ("tcp", 0, "HAProxy", None),
    ("tcp", 4, "HAProxy", None),
    ("tcp", 0, "Envoy", Some(1.0)),
    ("tcp", 1, "Envoy", Some(1.0)),
    ("tcp", 2, "Envoy", Some(1.0)),
    ("tcp", 4, "Envoy", Some(1.0)),
];

fn print(pairs: &[Pair]) {
    print!("{:<10}", "quartile");
    for name in Row::NAMES {
        print!("{name:>30}");
    }
    println!("\n{:<10}(over the bare pair, over the relay, over the bare pair of its transport)", "");
    let of = |pair: &Pair, column: usize| {
        quantile(pair.rounds.iter().map(|row: &Row| row.values()[column]), QUARTILE)
    };
    for pair in pairs {
        print!("{:<10}", pair.name);
        for column in 0..Row::NAMES.len() {
            let value = of(pair, column);
            let over = |name: &str| match pairs.iter().find(|pair| pair.name == name) {
                Some(other) => format!("{:.2}", value / of(other, column)),
                None => "-".to_owned(),
            };
            let own = format!("bare-{}", pair.name);
            print!("{:>30}", format!("{value:.2} ({}, {}, {})", over("bare"), over("relay"), over(&own)));
        }
        println!();
    }
    for &(name, column, over, aim) in FIGURES {
        let value = |name: &str| {
            pairs.iter().find(|pair| pair.name == name).map_or(f64::NAN, |pair| of(pair, column))
        };
        let what =
            ["bulk", "bulk in 16 streams", "a connection", "a connection, 16 at a time,", "small request"]
                [column];
        let baseline = match over {
            "bare" => "a bare pair",
            "bare-quic" => "a bare pair of quinn",
            "relay" => "relays without TLS",
            other => other,
        };
        let unit = if column < 2 { "s a GB" } else { "µs" };
        Figure::ratio(format!("{what} on `{name}`, over {baseline}"), value(name) / value(over))
            .at_most(aim)
            .being(value(name), unit)
            .print();
    }
}

async fn measure(pair: &Pair, bytes: usize, slice: Duration) -> Result<Row, Failure> {
    let port = pair.port()?;
    let bulk = counted(pair, async {
        service::bulk(port, bytes).await?;
        Ok(bytes)
    });
    let bulk = bulk.await?.0 * 1e9;
    let many = counted(pair, async {
        let mut streams = JoinSet::new();
        for _ in 0..MANY {
            streams.spawn(service::bulk(port, bytes / MANY));
        }
        while let Some(stream) = streams.join_next().await {
            stream??;
        }
        Ok(bytes / MANY * MANY)
    });
    let bulk_many = many.await?.0 * 1e9;
    let connection = counted(pair, connections(port, 1, slice)).await?.0 * 1e6;
    let connection_many = counted(pair, connections(port, MANY, slice)).await?.0 * 1e6;
    let mut open = Vec::new();
    for _ in 0..MANY {
        open.push(service::open(port).await?);
    }
    let mut waits = Vec::new();
    let requests = async {
        let mut clients = JoinSet::new();
        let begin = Instant::now();
        for mut tcp in open {
            clients.spawn(async move {
                let mut waits = Vec::new();
                while begin.elapsed() < slice {
                    let sent_at = Instant::now();
                    service::echo(&mut tcp).await?;
                    waits.push(sent_at.elapsed().as_secs_f64() * 1e6);
                }
                Ok::<_, Failure>(waits)
            });
        }
        while let Some(client) = clients.join_next().await {
            waits.extend(client??);
        }
        Ok(waits.len())
    };
    let small = counted(pair, requests).await?.0 * 1e6;
    let small_wait = quantile(waits, 0.5);
    Ok(Row { bulk, bulk_many, connection, connection_many, small, small_wait })
}

/// Sends requests for `slice`, each on a new connection, and returns their number.
async fn connections(port: SocketAddr, clients: usize, slice: Duration) -> Result<usize, Failure> {
    let mut asking = JoinSet::new();
    let begin = Instant::now();
    for _ in 0..clients {
        asking.spawn(async move {
            let mut made = 0;
            while begin.elapsed() < slice {
                drop(service::open(port).await?);
                made += 1;
            }
            Ok::<usize, Failure>(made)
        });
    }
    let mut made = 0;
    while let Some(client) = asking.join_next().await {
        made += client??;
    }
    Ok(made)
}

/// The CPU seconds of the pair for each unit of `work`, and the number of units.
async fn counted(
    pair: &Pair,
    work: impl Future<Output = Result<usize, Failure>>,
) -> Result<(f64, usize), Failure> {
    let before = pair.cpu()?;
    let count = work.await?;
    tokio::time::sleep(SETTLE).await;
    Ok(((pair.cpu()? - before) / count as f64, count))
}
