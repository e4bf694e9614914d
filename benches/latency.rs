//! The latency that a tunnel pair adds to an HTTP service: responses of 64 KiB on open connections, at half
//! the throughput that was just measured for the pair. The other ways to the service are measured at the same
//! rate.
//!
//! Requests are due at fixed times, and the time of a response counts from the time at which its request was
//! due. If a request was sent late only because the timer was late, that delay is not counted. `direct` is
//! the service without a proxy, `relay` a pair without TLS. The service and the pairs are separate processes
//! with one thread each; `bare-h2` and `bare-quic` use the libraries without our code. `--only tcp,ws`
//! selects transports.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common;
use crate::common::child::{self, Child};
use crate::common::figure::Figure;
use crate::common::{Failure, authority, carriers, long, median, number_of, quantile, value_of};

/// Open connections.
const CONNECTIONS: usize = 16;
/// The size of a response.
const BODY_BYTES: usize = 64 << 10;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: bench\r\n\r\n";

pub(crate) fn main() -> Result<(), Failure> {
    match child::role() {
        Some(role) if role[0] == "service" => common::runtime()?.block_on(serve()),
        Some(role) => common::runtime()?.block_on(carriers::run(&role)),
        None => common::runtime()?.block_on(drive()),
    }
}

fn head() -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {BODY_BYTES}\r\n\r\n")
}

async fn serve() -> Result<(), Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let mut answer = head().into_bytes();
    answer.resize(answer.len() + BODY_BYTES, b'b');
    let answer = std::sync::Arc::new(answer);
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(async move {
                tcp.set_nodelay(true)?;
                let mut request = [0; REQUEST.len()];
                loop {
                    tcp.read_exact(&mut request).await?;
                    tcp.write_all(&answer).await?;
                }
                #[allow(unreachable_code, reason = "gives the block its error type")]
                Ok::<(), std::io::Error>(())
            });
        }
    });
    child::serve(address).await
}

/// One way to reach the service.
struct Way {
    name: &'static str,
    ends: Vec<Child>,
    port: SocketAddr,
}

/// The results of one of our pairs in a round, and of the others at the same rate, in microseconds.
struct Row {
    rate: f64,
    /// Median, 99th percentile and CPU: ours, direct, relay, bare.
    each: [[f64; 3]; 4],
}

async fn drive() -> Result<(), Failure> {
    let rounds = number_of("--rounds", if long() { 9 } else { 3 })?;
    let slice = Duration::from_secs(if long() { 4 } else { 2 });
    let dir = tempfile::tempdir()?;
    let authority = authority::Authority::new()?;
    authority.write(dir.path(), "server")?;
    authority.write(dir.path(), "client")?;
    let service = Child::start(&["service"])?;
    let mut others = vec![Way { name: "direct", ends: Vec::new(), port: service.address }];
    for name in ["relay", "bare"] {
        let ends = carriers::pair(name, dir.path(), service.address)?;
        others.push(Way { name, port: ends[1].address, ends });
    }
    let mut ours = Vec::new();
    let only = value_of("--only");
    let wanted = |name: &&str| only.as_deref().is_none_or(|only| only.split(',').any(|one| one == *name));
    for name in ["tcp", "h2", "ws", "quic", "bare-h2", "bare-quic"].into_iter().filter(wanted) {
        let ends = carriers::pair(name, dir.path(), service.address)?;
        ours.push((Way { name, port: ends[1].address, ends }, Vec::new()));
    }
    println!("load {}; {rounds} rounds", common::load());
    for round in 0..rounds {
        for (way, rows) in &mut ours {
            let rate = most(way.port, slice).await? / 2.0;
            let mut row = Row { rate, each: [[0.0; 3]; 4] };
            let ways = [&*way, &others[0], &others[1], &others[2]];
            for place in 0..ways.len() {
                let place = (place + round) % ways.len();
                row.each[place] = measure(ways[place], rate, slice).await?;
            }
            eprintln!("{} {:<5} at {rate:.0}/s: {:.0?}", round + 1, way.name, row.each);
            rows.push(row);
        }
    }
    print(&ours);
    Ok(())
}

fn print(ours: &[(Way, Vec<Row>)]) {
    println!(
        "microseconds until a response of 64 KiB is complete, at half the throughput of the pair; medians"
    );
    println!(
        "{:<10}{:>9} {:>8} {:>8} {:>8} {:>8}   {:>8} {:>8}   {:>8} {:>8}   {:>8} {:>8}",
        "", "a second", "p50", "direct", "relay", "bare", "/relay", "/bare", "p99", "relay", "CPU", "bare"
    );
    for (way, rows) in ours {
        let of = |other: usize, column: usize| median(rows.iter().map(|row| row.each[other][column]));
        let over = |other: usize| median(rows.iter().map(|row| row.each[0][0] / row.each[other][0]));
        if ["tcp", "h2", "ws"].contains(&way.name) {
            Figure::ratio(
                format!("median time of a 64 KiB response on `{}`, over a bare pair", way.name),
                over(3),
            )
            .at_most(1.05)
            .being(of(0, 0), "µs")
            .print();
        }
        println!(
            "{:<10}{:>9.0} {:>8.0} {:>8.0} {:>8.0} {:>8.0}   {:>7.2}x {:>7.2}x   {:>8.0} {:>8.0}   {:>8.0} {:>8.0}",
            way.name,
            median(rows.iter().map(|row| row.rate)),
            of(0, 0),
            of(1, 0),
            of(2, 0),
            of(3, 0),
            over(2),
            over(3),
            of(0, 1),
            of(2, 1),
            of(0, 2),
            of(3, 2)
        );
    }
}

async fn get(tcp: &mut TcpStream, answer: &mut [u8]) -> std::io::Result<()> {
    tcp.write_all(REQUEST).await?;
    tcp.read_exact(answer).await.map(drop)
}

async fn open(port: SocketAddr) -> Result<(TcpStream, Vec<u8>), Failure> {
    let mut tcp = TcpStream::connect(port).await?;
    tcp.set_nodelay(true)?;
    let mut answer = vec![0; head().len() + BODY_BYTES];
    get(&mut tcp, &mut answer).await?;
    Ok((tcp, answer))
}

/// The responses in a second if every connection always has a request in progress.
async fn most(port: SocketAddr, slice: Duration) -> Result<f64, Failure> {
    let mut clients = tokio::task::JoinSet::new();
    let begin = Instant::now();
    for _ in 0..CONNECTIONS {
        clients.spawn(async move {
            let (mut tcp, mut answer) = open(port).await?;
            let mut made = 0_u32;
            while begin.elapsed() < slice {
                get(&mut tcp, &mut answer).await?;
                made += 1;
            }
            Ok::<u32, Failure>(made)
        });
    }
    let mut made = 0;
    while let Some(client) = clients.join_next().await {
        made += client??;
    }
    Ok(f64::from(made) / begin.elapsed().as_secs_f64())
}

/// The median and the 99th percentile of the latency, and the CPU time for each response, in microseconds.
async fn measure(way: &Way, rate: f64, slice: Duration) -> Result<[f64; 3], Failure> {
    let cpu = || way.ends.iter().map(Child::cpu).sum::<Result<f64, Failure>>();
    let mut open_ones = Vec::new();
    for _ in 0..CONNECTIONS {
        open_ones.push(open(way.port).await?);
    }
    let (before, every) = (cpu()?, Duration::from_secs_f64(CONNECTIONS as f64 / rate));
    let mut clients = tokio::task::JoinSet::new();
    let begin = tokio::time::Instant::now() + Duration::from_millis(20);
    for (number, (mut tcp, mut answer)) in open_ones.into_iter().enumerate() {
        clients.spawn(async move {
            let mut due = begin + every.mul_f64(number as f64 / CONNECTIONS as f64);
            let mut waits = Vec::new();
            while due < begin + slice {
                let is_late = tokio::time::Instant::now() > due;
                tokio::time::sleep_until(due).await;
                // The delay of the timer itself, up to a millisecond, is not counted.
                let sent_at = if is_late { due } else { tokio::time::Instant::now() };
                get(&mut tcp, &mut answer).await?;
                waits.push(sent_at.elapsed().as_secs_f64() * 1e6);
                due += every;
            }
            Ok::<_, Failure>(waits)
        });
    }
    let mut waits = Vec::new();
    while let Some(client) = clients.join_next().await {
        waits.extend(client??);
    }
    let each = (cpu()? - before) * 1e6 / waits.len() as f64;
    Ok([quantile(waits.iter().copied(), 0.5), quantile(waits, 0.99), each])
}
