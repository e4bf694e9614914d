//! Long and lossy links: the rate of one upload through our pair on `tcp`, `h2` and `quic`, and through a pair of nginx.
//!
//! Runs in a network namespace of its own, and needs root, `ip` and Python, which opens the TUN device. That device delays
//! and drops IP packets of 1,500 bytes. `--round-trip MS` changes the delay, `--mbit N` adds a bottleneck with a queue of one
//! round trip, and `--only tcp,quic` selects pairs.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common::child::{self, Child};
use crate::common::figure::Figure;
use crate::common::foreign::Program;
use crate::common::{self, Failure, authority, carriers, median, number_of, value_of};

/// Packets to this address return from it, so a listener on loopback is reached there through the link.
const FAR: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// Set in the namespace, where standard input is the TUN device.
const IN_NAMESPACE: &str = "CERTUS_BENCH_LINK";
/// The ioctl is TUNSETIFF, with IFF_TUN and IFF_NO_PI.
const SET_UP: &str = "
import fcntl, os, struct, subprocess, sys
os.dup2(os.open('/dev/net/tun', os.O_RDWR), 0)
fcntl.ioctl(0, 0x400454ca, struct.pack('16sH', b'far', 0x1001))
open('/proc/sys/net/ipv4/conf/far/route_localnet', 'w').write('1')
for line in ['link set lo up', 'link set far up txqueuelen 20000', f'route add {sys.argv[1]} dev far src 127.0.0.1']:
    subprocess.run(['ip', *line.split()], check=True)
os.execv(sys.argv[2], sys.argv[2:])";
/// The rate is measured after the slow start.
const WARM_UP: Duration = Duration::from_secs(3);
const MEASURED: Duration = Duration::from_secs(5);

/// The link drops so many of a thousand packets.
static LOST_PER_MILLE: AtomicUsize = AtomicUsize::new(0);
static RECEIVED: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn main() -> Result<(), Failure> {
    if let Some(role) = child::role() {
        return common::runtime()?.block_on(carriers::run(&role));
    }
    if std::env::var_os(IN_NAMESPACE).is_none() {
        let mut again = Command::new("unshare");
        again.args(["--net", "python3", "-c", SET_UP, &FAR.to_string()]).arg(std::env::current_exe()?);
        return Err(again.args(std::env::args().skip(1)).env(IN_NAMESPACE, "1").exec().into());
    }
    let round_trip = number_of("--round-trip", 80)?;
    start_link(Duration::from_micros(round_trip as u64 * 500), number_of("--mbit", 0)?)?;
    common::runtime()?.block_on(drive(round_trip))
}

/// Returns each packet after `delay`, with its addresses swapped. That changes no checksum.
fn start_link(delay: Duration, mbit: usize) -> Result<(), Failure> {
    let device = || std::io::stdin().as_fd().try_clone_to_owned().map(File::from);
    let (mut reader, mut writer) = (device()?, device()?);
    let (sender, packets) = mpsc::channel();
    std::thread::spawn(move || {
        let (mut buffer, mut random, mut free_at) = ([0; 2_048], 1_u64, Instant::now());
        while let Ok(length) = reader.read(&mut buffer) {
            // Knuth's linear congruential generator.
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let is_lost = (random >> 33) as usize % 1_000 < LOST_PER_MILLE.load(Ordering::Relaxed);
            let now = Instant::now();
            if is_lost || buffer[0] >> 4 != 4 || free_at > now + 2 * delay {
                continue;
            }
            free_at = free_at.max(now)
                + Duration::from_nanos((length * 8_000).checked_div(mbit).unwrap_or(0) as u64);
            buffer[12..20].rotate_left(4);
            let _ = sender.send((free_at + delay, buffer[..length].to_vec()));
        }
    });
    std::thread::spawn(move || {
        for (due, packet) in packets {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = writer.write(&packet);
        }
    });
    Ok(())
}

async fn drive(round_trip: usize) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let authority = authority::Authority::new()?;
    authority.write(dir.path(), "server")?;
    authority.write(dir.path(), "client")?;
    let only = value_of("--only");
    let is_wanted =
        |kind: &&str| only.as_deref().is_none_or(|only| only.split(',').any(|wanted| wanted == *kind));
    let kinds = ["tcp", "h2", "quic", "nginx"].into_iter().filter(is_wanted);
    let kinds: Vec<&str> = kinds.filter(|kind| *kind != "nginx" || Program::Nginx.is_here()).collect();
    for (lost, link, aim) in [(0, "", 0.9), (5, " with 0.5 % loss", 0.7)] {
        LOST_PER_MILLE.store(lost, Ordering::Relaxed);
        let mut rates = vec![Vec::new(); kinds.len()];
        for _ in 0..number_of("--rounds", 3)? {
            for (kind, rates) in kinds.iter().zip(&mut rates) {
                rates.push(upload(kind, dir.path()).await?);
            }
        }
        eprintln!("MB/s of {kinds:?}{link}: {rates:.1?}");
        let rate = |wanted| {
            kinds.iter().position(|kind| *kind == wanted).map_or(f64::NAN, |at| median(rates[at].clone()))
        };
        let what =
            |kind, over| format!("bulk at a round trip of {round_trip} ms{link}: `{kind}`, over {over}");
        Figure::ratio(what("tcp", "nginx"), rate("tcp") / rate("nginx")).being(rate("tcp"), "MB/s").print();
        for kind in ["h2", "quic"] {
            Figure::ratio(what(kind, "`tcp`"), rate(kind) / rate("tcp"))
                .at_least(aim)
                .being(rate(kind), "MB/s")
                .print();
        }
    }
    Ok(())
}

/// Returns the MB/s of one upload through a new pair.
async fn upload(kind: &str, dir: &Path) -> Result<f64, Failure> {
    let sink = TcpListener::bind("127.0.0.1:0").await?;
    let ends = start_pair(kind, dir, sink.local_addr()?)?;
    let mut client = TcpStream::connect(ends[1].address).await?;
    let sending = async {
        let block = vec![0; 256 << 10];
        while client.write_all(&block).await.is_ok() {}
    };
    let receiving = async {
        let mut buffer = vec![0; 256 << 10];
        // The wait for nginx's ports makes connections without data.
        while let Ok((mut tcp, _)) = sink.accept().await {
            while let Ok(count @ 1..) = tcp.read(&mut buffer).await {
                RECEIVED.fetch_add(count, Ordering::Relaxed);
            }
        }
    };
    let measuring = async {
        tokio::time::sleep(WARM_UP).await;
        RECEIVED.store(0, Ordering::Relaxed);
        tokio::time::sleep(MEASURED).await;
        RECEIVED.load(Ordering::Relaxed) as f64 / MEASURED.as_secs_f64() / 1e6
    };
    tokio::select! {
        () = sending => Err(format!("{kind}: the upload broke").into()),
        () = receiving => Err("the service failed".into()),
        rate = measuring => Ok(rate),
    }
}

/// Starts a listener in front of `backend`, and a dialer that reaches it through the link.
fn start_pair(kind: &str, dir: &Path, backend: SocketAddr) -> Result<[Child; 2], Failure> {
    let place = dir.to_str().ok_or("the directory's name is not text")?;
    let start = |end, to: SocketAddr| match kind {
        "nginx" => Program::Nginx.end(dir, end == "listener", to),
        _ => Child::start(&[end, kind, place, &to.to_string()]),
    };
    let listener = start("listener", backend)?;
    let dialer = start("dialer", (FAR, listener.address.port()).into())?;
    Ok([listener, dialer])
}
