//! The cost of seeing a cluster: the pages of the dashboard, a manager's memory for reports, and the proxy's CPU.
//!
//! The manager, the dashboard and the proxies are the release binary. The nodes are connections of this process; each
//! reports ten links, two of them with a refusal. `--nodes N` (10,000), `--certs N` for each node (10). `--services N` (20).
//! `--proxy` only measures the proxy, and `--hanging` the pages of three managers of which one hangs.
//! `--keep` prints the link of another dashboard, and waits.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_wire::v1;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::common;
use crate::common::child::{self, Child};
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::node::Node;
use crate::common::{Failure, has, median, number_of};

const SERVICES: [&str; 20] = [
    "edge-",
    "web-",
    "mobile-",
    "admin-",
    "cart-",
    "search-",
    "checkout-",
    "login-",
    "catalog-",
    "orders-",
    "billing-",
    "mail-",
    "stock-",
    "shipping-",
    "ledger-",
    "index-",
    "queue-",
    "cache-",
    "db-",
    "archive-",
];
/// Further services are named after those, with this in front.
const REGIONS: [&str; 4] = ["", "eu-", "us-east-internal-", "asia-"];
pub(crate) const PAGES: [&str; 14] = [
    "/",
    "/map",
    "/map?by=node",
    "/map?node=db-18",
    "/nodes",
    "/nodes/worker/db-18",
    "/certs",
    "/certs?show=all",
    "/tokens",
    "/audit",
    "/managers",
    "/rules",
    "/workloads",
    "/search?q=db-1",
];
/// Concurrent joins.
const AT_ONCE: usize = 64;
const TRIALS: usize = 11;
/// The time until idle buffers have shrunk.
const SETTLE: Duration = Duration::from_secs(3);
/// The proxies run through several reports.
const PROXY_TIME: Duration = Duration::from_secs(35);

pub(crate) fn main() -> Result<(), Failure> {
    child::many_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let dir = cluster::on_disk()?;
    let mut cluster = runtime.block_on(Cluster::start_with(dir.path(), cluster::certus()?))?;
    println!("load {}", common::load());
    if has("--hanging") {
        for name in ["m2", "m3"] {
            runtime.block_on(cluster.join(name))?;
        }
        runtime.block_on(cluster.wait_voters(3))?;
        return hanging(&Arc::new(cluster), &runtime, dir.path());
    }
    let cluster = Arc::new(cluster);
    if has("--proxy") {
        return proxy(&cluster, dir.path());
    }
    runtime.block_on(populate(&cluster, number_of("--nodes", 10_000)?, number_of("--certs", 10)?))?;
    let (_dashboard, link) = dashboard(dir.path())?;
    pages(&link)?;
    if has("--keep") {
        let (_other, link) = dashboard(dir.path())?;
        println!("{link}");
        std::io::stdin().read_line(&mut String::new())?;
    }
    Ok(())
}

fn id(number: usize) -> String {
    let service = number % number_of("--services", SERVICES.len()).unwrap_or(SERVICES.len());
    format!(
        "{}{}{number}",
        REGIONS[service / SERVICES.len() % REGIONS.len()],
        SERVICES[service % SERVICES.len()]
    )
}

/// Joins `count` nodes with `certs` certificates each, which watch and report until the runtime ends.
async fn populate(cluster: &Arc<Cluster>, count: usize, certs: usize) -> Result<(), Failure> {
    let channel = cluster.channel(cluster.members[0].address).await?;
    let secret = cluster::token(channel.clone(), "worker", None, count).await?.secret().to_vec();
    let join = |number| {
        let (cluster, channel, secret) = (cluster.clone(), channel.clone(), secret.clone());
        let joining = tokio::spawn(async move {
            let mut node = Node::join_as(&cluster, channel, secret, id(number)).await?;
            for _ in 1..certs {
                node.renew(&cluster).await?;
            }
            Ok::<_, Failure>((number, node.watch_and_report(&cluster).await?.1))
        });
        async { joining.await? }
    };
    let senders: Vec<_> = stream::iter(0..count).map(join).buffer_unordered(AT_ONCE).try_collect().await?;
    tokio::time::sleep(SETTLE).await;
    let manager = cluster.members[0].child()?;
    let before = (manager.anonymous()?, manager.cpu()?);
    for some in senders.chunks(AT_ONCE) {
        for (number, sender) in some {
            sender
                .send(v1::WatchReport { traffic: Some(traffic(*number, count)), ..Default::default() })
                .await?;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::time::sleep(SETTLE).await;
    let kib = (manager.anonymous()? - before.0) / count as f64;
    let micros = (manager.cpu()? - before.1) * 1e6 / count as f64;
    println!(
        "{count} nodes, {} certificates; a report: {kib:.2} KiB (at most 4), {micros:.0} µs of CPU",
        count * certs
    );
    // That run has too few nodes for this figure.
    if !has("--hanging") {
        Figure::new("a manager's memory for a report of ten rows", kib, "KiB").at_most(4.0).print();
    }
    Ok(())
}

/// Returns the links of a node with five nodes of later services, and five of earlier ones.
fn traffic(number: usize, count: usize) -> v1::Traffic {
    let name = |other: usize| format!("spiffe://bench/worker/{}", id(other));
    let now = certus_node::system_clock()().secs();
    let link = |place: usize| {
        let (dialed, step) = (place < 5, [4, 5, 24, 25, 44][place % 5]);
        let peer = name(if dialed { number + step } else { number + count - step % count } % count);
        let facts = [("expected", "spiffe://bench/worker/admin-3".to_owned()), ("came", peer.clone())];
        let why = v1::Explanation {
            code: 1108,
            message: format!("{peer} is not accepted here"),
            facts: facts.map(|(label, value)| v1::Fact { label: label.to_owned(), value }).to_vec(),
            hint: Some("add the identity to `allow` of the listener, or to `id` of the peer".to_owned()),
        };
        let failure =
            v1::Failure { why: Some(why), count: 3, last_at: now, address: "10.0.0.7:50000".to_owned() };
        let failures: Vec<_> = (place >= 8).then_some(failure).into_iter().collect();
        let failing = !failures.is_empty() && number % SERVICES.len() == 14;
        let certs = vec![v1::LiveCert { serial_end: number as u64, live: 2, kept: 0 }];
        v1::Link {
            dialed,
            name: "main".to_owned(),
            peer,
            live: 2,
            accepted: 90,
            last_at: now,
            failures,
            failing,
            certs,
            ..v1::Link::default()
        }
    };
    let listener = v1::Endpoint {
        name: "main".to_owned(),
        transport: "tcp".to_owned(),
        address: "0.0.0.0:9443".to_owned(),
        allow: Some(v1::Condition { text: "spiffe://bench/worker/*".to_owned(), ..Default::default() }),
        ..Default::default()
    };
    v1::Traffic {
        links: (0..10).map(link).collect(),
        endpoints: vec![listener],
        since: now,
        ..Default::default()
    }
}

pub(crate) fn certus(dir: &Path) -> Result<Command, Failure> {
    let mut command = Command::new(cluster::certus()?);
    command.env("CERTUS_HOME", dir.join("home")).current_dir(dir).stderr(Stdio::null());
    Ok(command)
}

/// Starts a dashboard, and returns its link with the loopback address.
pub(crate) fn dashboard(dir: &Path) -> Result<(Child, String), Failure> {
    let mut process = certus(dir)?.args(["dashboard", "--port", "0"]).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(process.stdout.take().ok_or("no output")?).lines().map_while(Result::ok);
    let link = lines.find(|line| line.contains("//127.0.0.1:")).ok_or("no link")?.trim().to_owned();
    Ok((Child::running(process, child::free_port()?), link))
}

/// Opens the link, and returns a function that fetches a page and returns its milliseconds.
pub(crate) fn browser(link: &str) -> Result<impl Fn(&str) -> Result<f64, Failure>, Failure> {
    let (host, enter) = link.trim_start_matches("http://").split_once('/').ok_or("no path")?;
    let get = move |path: &str, cookie: &str| -> Result<String, Failure> {
        let mut stream = TcpStream::connect(host)?;
        stream.write_all(
            format!("GET {path} HTTP/1.1\r\nhost: {host}\r\ncookie: {cookie}\r\nconnection: close\r\n\r\n")
                .as_bytes(),
        )?;
        Ok(std::io::read_to_string(stream)?)
    };
    let entered = get(&format!("/{enter}"), "a=b")?;
    let cookie = entered.split("set-cookie: ").nth(1).and_then(|rest| rest.split(';').next());
    let cookie = cookie.ok_or("no cookie")?.to_owned();
    Ok(move |path: &str| {
        let begin = Instant::now();
        let page = get(path, &cookie)?;
        match page.starts_with("HTTP/1.1 200") {
            true => Ok(begin.elapsed().as_secs_f64() * 1e3),
            false => Err(format!("{path}: {page}").into()),
        }
    })
}

/// Fetches each page as the first after a manager has begun to hang, and then all others.
fn hanging(cluster: &Arc<Cluster>, runtime: &tokio::runtime::Runtime, dir: &Path) -> Result<(), Failure> {
    runtime.block_on(populate(cluster, 100, 1))?;
    let (_dashboard, link) = dashboard(dir)?;
    let fetch = browser(&link)?;
    let usual = PAGES.map(&fetch).into_iter().collect::<Result<Vec<f64>, Failure>>()?;
    let mut slowest = 0.0_f64;
    for ((first, first_page), member) in PAGES.iter().enumerate().zip(cluster.members.iter().cycle()) {
        let pid = member.child()?.id().to_string();
        Command::new("kill").args(["-STOP", &pid]).status()?;
        let order = (first..PAGES.len()).chain(0..first);
        let delays: Result<Vec<f64>, Failure> =
            order.map(|page| Ok(fetch(PAGES[page])? - usual[page])).collect();
        Command::new("kill").args(["-CONT", &pid]).status()?;
        let delays = delays?;
        let later = delays[1..].iter().copied().fold(0.0, f64::max);
        println!(
            "{} hangs: {:<22} {:>5.0} ms more, the others at most {later:.0}",
            member.name, first_page, delays[0]
        );
        slowest = slowest.max(delays[0]).max(later);
        for _ in 0..2 {
            std::thread::sleep(SETTLE);
            fetch("/")?;
        }
    }
    Figure::new("the longest delay of a page while a manager hangs", slowest, "ms").at_most(1_000.0).print();
    Ok(())
}

fn pages(link: &str) -> Result<(), Failure> {
    let fetch = browser(link)?;
    println!("milliseconds for a page, first and median of {TRIALS} (at most 200 for /, else 100):");
    let mut slowest = 0.0_f64;
    for path in PAGES {
        let took = (0..TRIALS).map(|_| fetch(path)).collect::<Result<Vec<f64>, Failure>>()?;
        println!("{path:<22} {:>5.0} {:>5.0}", took[0], median(took.iter().copied()));
        match path {
            "/" => Figure::new("first page of the dashboard", took[0], "ms").at_most(200.0).print(),
            _ => slowest = slowest.max(median(took)),
        }
    }
    Figure::new("its slowest other page", slowest, "ms").at_most(100.0).print();
    Ok(())
}

/// Sends the same connections in turn through pairs of workers that report, and pairs that do not.
fn proxy(cluster: &Cluster, dir: &Path) -> Result<(), Failure> {
    let service = TcpListener::bind("127.0.0.1:0")?;
    let forward = service.local_addr()?;
    std::thread::spawn(move || {
        service.incoming().map_while(Result::ok).for_each(|mut one| drop(one.write_all(b"x")))
    });
    let mut pairs = Vec::new();
    for (number, reports) in [true, false, false, true].into_iter().enumerate() {
        let (address, listen) = (child::free_port()?, child::free_port()?);
        let listener = format!(
            "listeners: [{{transport: tcp, address: '{address}', forward: '{forward}', allow: 'spiffe://bench/*'}}]"
        );
        let peer = format!(
            "peers: [{{id: 'spiffe://bench/worker/server{number}', transport: tcp, address: '{address}', listen: '{listen}'}}]"
        );
        let start = |id: &str, config: &str, at| {
            worker(
                cluster,
                dir,
                &format!("{id}{number}"),
                &format!("{config}\nreport_connections: {reports}"),
                at,
            )
        };
        pairs.push((reports, [start("server", &listener, address)?, start("caller", &peer, listen)?]));
    }
    let cpu = |reports: bool| {
        let workers = pairs.iter().filter(|(its, _)| *its == reports).flat_map(|(_, workers)| workers);
        workers.map(Child::cpu).sum::<Result<f64, Failure>>()
    };
    let (before, begin, mut rounds) = ([cpu(true)?, cpu(false)?], Instant::now(), 0.0);
    while begin.elapsed() < PROXY_TIME {
        for (_, [_, caller]) in &pairs {
            TcpStream::connect(caller.address)?.read_exact(&mut [0])?;
        }
        rounds += 2.0;
    }
    let [with, without] = [cpu(true)? - before[0], cpu(false)? - before[1]].map(|secs| secs * 1e6 / rounds);
    Figure::ratio("a connection with reports, over one without", with / without)
        .at_most(1.01)
        .being(with, "µs")
        .print();
    Ok(())
}

fn worker(
    cluster: &Cluster,
    dir: &Path,
    id: &str,
    config: &str,
    address: SocketAddr,
) -> Result<Child, Failure> {
    let file = dir.join(format!("{id}.yaml"));
    std::fs::write(&file, config)?;
    let token = String::from_utf8(certus(dir)?.args(["token", "create"]).output()?.stdout)?;
    let mut start = certus(dir)?;
    start
        .env("CERTUS_TOKEN", token.trim())
        .args(["worker", "start", "--id", id, "--data-dir", id, "--config"])
        .arg(file);
    start.args(["--manager", &cluster.members[0].address.to_string()]);
    Child::program(start, address)
}
