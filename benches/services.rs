//! Services, with the release binary and its default threads.
//!
//! Compares the CPU time of a caller and a replica with that of two Envoys with health checks, and of two nginx.
//! `--directory` instead connects 100 and then 1,000 services of ten replicas to one manager. The replicas of each service
//! call the next one.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use certus_pki::{JoinToken, ServiceName};
use certus_wire::v1;
use certus_wire::v1::cluster_client::ClusterClient;
use futures_util::future::try_join_all;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::common::child::{self, Child, free_port};
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::foreign::Program;
use crate::common::node::{LISTS, Node};
use crate::common::{self, Failure, authority, median, number_of, quantile, service};

const SLICE: Duration = Duration::from_secs(1);
/// Work after the last response, such as closing connections, is counted too.
const SETTLE: Duration = Duration::from_millis(100);
const REPLICAS: usize = 10;
const CHANGES: usize = 200;

/// The measured loads: their names, their clients, and whether each request has a new connection.
const LOADS: [(&str, usize, bool); 3] = [
    ("a new connection", 16, true),
    ("a small request, 32 at a time,", 32, false),
    ("a small request, one at a time,", 1, false),
];

/// The rows: our pair, the load, the baseline, and the aim.
const FIGURES: [(&str, usize, Program, Option<f64>); 6] = [
    ("h2", 0, Program::Envoy, Some(0.33)),
    ("h2", 1, Program::Envoy, Some(0.75)),
    ("h2", 2, Program::Envoy, None),
    ("tcp", 0, Program::Envoy, None),
    ("tcp", 1, Program::Nginx, Some(0.95)),
    ("tcp", 2, Program::Nginx, Some(0.95)),
];

pub(crate) fn main() -> Result<(), Failure> {
    child::many_files();
    common::runtime()?.block_on(async {
        let dir = cluster::on_disk()?;
        let cluster = Cluster::start_with(dir.path(), cluster::certus()?).await?;
        if std::env::args().any(|word| word == "--directory") {
            directory(&cluster, dir.path()).await
        } else {
            calls(&cluster, dir.path()).await
        }
    })
}

pub(crate) async fn token(channel: Channel, service: &str) -> Result<JoinToken, Failure> {
    let sans = vec![service.parse::<ServiceName>()?.san().to_string()];
    let request = v1::CreateTokenRequest {
        role: "worker".into(),
        sans,
        ttl_secs: 3_600,
        uses: 100,
        ..Default::default()
    };
    Ok(ClusterClient::new(channel).create_token(request).await?.into_inner().token.parse()?)
}

fn certus(dir: &Path, words: &[&str]) -> Result<Command, Failure> {
    let mut command = Command::new(cluster::certus()?);
    command.current_dir(dir).env("CERTUS_HOME", dir.join("home")).args(words);
    Ok(command)
}

/// Starts a member of `service`, whose configuration listens at `address`.
fn worker(
    cluster: &Cluster,
    dir: &Path,
    [id, service]: [&str; 2],
    config: &str,
    address: SocketAddr,
) -> Result<Child, Failure> {
    let token = certus(dir, &["token", "create", "--member-of", service])?.output()?.stdout;
    let file = format!("{id}.yaml");
    std::fs::write(dir.join(&file), format!("managers: ['{}']\n{config}", cluster.members[0].address))?;
    let mut start = certus(dir, &["worker", "start", "--id", id, "--data-dir", id, "--config", &file])?;
    start.env("CERTUS_TOKEN", String::from_utf8(token)?.trim());
    Child::program(start, address)
}

async fn calls(cluster: &Cluster, dir: &Path) -> Result<(), Failure> {
    let backend = service::start().await?;
    let mut pairs = Vec::new();
    for transport in ["h2", "tcp"] {
        let (name, caller, at, local) =
            (format!("pay-{transport}"), format!("api-{transport}"), free_port()?, free_port()?);
        let listener =
            format!("service: {name}, transport: {transport}, address: '{at}', forward: '{backend}'");
        let replica = worker(
            cluster,
            dir,
            [&name, &name],
            &format!("listeners: [{{{listener}, allow: 'service:api'}}]"),
            at,
        )?;
        let caller = worker(
            cluster,
            dir,
            [&caller, "api"],
            &format!("peers: [{{service: {name}, listen: '{local}'}}]"),
            local,
        )?;
        pairs.push((transport, vec![replica, caller], Vec::new()));
    }
    let authority = authority::Authority::new()?;
    authority.write(dir, "server")?;
    authority.write(dir, "client")?;
    for program in [Program::Envoy, Program::Nginx].into_iter().filter(|program| program.is_here()) {
        pairs.push((program.name(), program.pair(dir, backend)?, Vec::new()));
    }
    // Until the first checks have passed.
    tokio::time::sleep(2 * SLICE).await;
    for _ in 0..number_of("--rounds", 5)? {
        for (name, ends, rounds) in &mut pairs {
            let mut round = Vec::new();
            for (_, clients, reconnects) in LOADS {
                round
                    .push(cost(ends, clients, reconnects).await.map_err(|error| format!("{name}: {error}"))?);
            }
            println!("{name}: {round:.1?} us");
            rounds.push(round);
        }
    }
    let value = |name: &str, load: usize| {
        let pair = pairs.iter().find(|pair| pair.0 == name);
        pair.map_or(f64::NAN, |(.., rounds)| median(rounds.iter().map(|round| round[load])))
    };
    for (transport, load, baseline, aim) in FIGURES {
        let what = format!("{} to a service on `{transport}`, over {}", LOADS[load].0, baseline.name());
        let ours = value(transport, load);
        Figure::ratio(what, ours / value(baseline.name(), load)).at_most(aim).being(ours, "µs").print();
    }
    Ok(())
}

/// Returns the CPU microseconds of both `ends` for each request.
async fn cost(ends: &[Child], clients: usize, reconnects: bool) -> Result<f64, Failure> {
    let cpu = || ends.iter().map(Child::cpu).sum::<Result<f64, _>>();
    let port = ends.last().ok_or("a pair without ends")?.address;
    let open = try_join_all((0..clients).map(|_| service::open(port))).await?;
    let (before, begin) = (cpu()?, Instant::now());
    let mut asking = JoinSet::from_iter(open.into_iter().map(|mut tcp| async move {
        let mut made = 0_u32;
        while begin.elapsed() < SLICE {
            if reconnects {
                tcp = service::open(port).await?;
            } else {
                service::echo(&mut tcp).await?;
            }
            made += 1;
        }
        Ok::<_, Failure>(made)
    }));
    let mut made = 0;
    while let Some(client) = asking.join_next().await {
        made += client??;
    }
    tokio::time::sleep(SETTLE).await;
    Ok((cpu()? - before) * 1e6 / f64::from(made))
}

pub(crate) fn report(service: usize, replica: usize, is_up: bool) -> v1::WatchReport {
    let offered = v1::Replica {
        service: format!("s{service}"),
        address: format!("10.0.0.{replica}:9443"),
        transport: "h2".into(),
        down: (!is_up).then(v1::Explanation::default),
        ..Default::default()
    };
    let services = v1::NodeServices {
        offered: vec![offered],
        called: vec![format!("s{}", service + 1)],
        ..Default::default()
    };
    v1::WatchReport { services: Some(services), ..Default::default() }
}

async fn directory(cluster: &Cluster, dir: &Path) -> Result<(), Failure> {
    let channel = cluster.channel(cluster.members[0].address).await?;
    let (mut streams, mut costs) = (Vec::new(), Vec::new());
    for count in [100, 1_000] {
        for service in streams.len()..count {
            let token = token(channel.clone(), &format!("s{service}")).await?;
            let replica = async |replica| {
                let id = format!("s{service}-{replica}");
                let node = Node::join_as(cluster, channel.clone(), token.secret().to_vec(), id).await?;
                let (_, reports) = node.watch_and_report(cluster).await?;
                let peer = |other| format!("spiffe://bench/worker/s{}-{other}", service.saturating_sub(1));
                let link =
                    |other| v1::Link { name: "in".into(), peer: peer(other), live: 1, ..Default::default() };
                let traffic =
                    Some(v1::Traffic { links: (0..REPLICAS).map(link).collect(), ..Default::default() });
                reports.send(v1::WatchReport { traffic, ..report(service, replica, true) }).await?;
                Ok::<_, Failure>(reports)
            };
            streams.push(try_join_all((0..REPLICAS).map(replica)).await?);
        }
        tokio::time::sleep(2 * SLICE).await;
        let (mut waits, before, began) = (Vec::new(), cluster.cpu()?, Instant::now());
        for change in 0..CHANGES {
            let (service, lists, begin) =
                (1 + change / 2 % (count - 1), LISTS.load(Ordering::Relaxed), Instant::now());
            streams[service][0].send(report(service, 0, change % 2 == 1)).await?;
            while LISTS.load(Ordering::Relaxed) < lists + REPLICAS as u64 {
                if begin.elapsed() > 30 * SLICE {
                    return Err("a change has not reached all callers".into());
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            waits.push(begin.elapsed().as_secs_f64() * 1e3);
        }
        // The heartbeats of all workers cost the same without a change.
        let (took, after) = (began.elapsed(), cluster.cpu()?);
        tokio::time::sleep(10 * SLICE).await;
        let idle = (cluster.cpu()? - after) * took.div_duration_f64(10 * SLICE);
        costs.push((after - before - idle) * 1e6 / CHANGES as f64);
        let what = format!("{count} services: a change reaches its ten callers, p99");
        Figure::new(what, quantile(waits, 0.99), "ms").at_most(2_000.0).print();
        for command in ["service list", "cluster connections --by service"] {
            let mut times = Vec::new();
            for _ in 0..5 {
                let (mut run, begin) = (certus(dir, &Vec::from_iter(command.split(' ')))?, Instant::now());
                let output = tokio::task::spawn_blocking(move || run.output()).await??;
                if !output.status.success() {
                    return Err(String::from_utf8_lossy(&output.stderr).into());
                }
                times.push(begin.elapsed().as_secs_f64() * 1e3);
            }
            Figure::new(format!("{count} services: `{command}`"), median(times), "ms").print();
        }
    }
    Figure::ratio("a change among 1000 services, over one among 100", costs[1] / costs[0])
        .at_most(1.5)
        .being(costs[1], "µs")
        .print();
    Ok(())
}
