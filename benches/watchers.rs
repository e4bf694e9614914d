//! Many nodes with watch streams to one manager: the cost of each for the manager, and the time until the
//! last of them enforces a revocation, or has a new root. Meanwhile others make handshakes with the manager.
//!
//! The manager is the release binary. The nodes are connections of this process. Each has its own identity
//! and mutual TLS connection, and reports an update as enforced as soon as it has read it. A real node also
//! publishes the update and stores it on its disk, which is not measured. `--nodes N` (10,000), `--trials N`
//! (40; half as many replace the root).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use certus_pki::Explain;
use certus_wire::v1;
use certus_wire::v1::cluster_client::ClusterClient;
use certus_wire::v1::rotate_root_request::Step;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tonic::transport::Channel;

use crate::common;
use crate::common::child;
use crate::common::cluster::{self, Cluster, Requests};
use crate::common::figure::Figure;
use crate::common::node::{Node, RECEIVED};
use crate::common::{Failure, median, number_of, quantile};

/// The number of nodes that the aims are for.
const AIMED_AT: usize = 10_000;
/// Concurrent joins and handshakes.
const AT_ONCE: usize = 32;
/// The time until idle buffers have shrunk.
const SETTLE: Duration = Duration::from_secs(3);
/// Concurrent callers that make handshakes during a root rotation.
const CALLERS: usize = 4;
/// How long their handshakes are counted while nothing changes.
const CALM: Duration = Duration::from_millis(500);
/// The limit for one trial.
const PATIENCE_MS: u32 = 60_000;

pub(crate) fn main() -> Result<(), Failure> {
    let files = child::many_files();
    println!("limit of open files: {files}");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(drive())
}

async fn drive() -> Result<(), Failure> {
    let (count, trials) = (number_of("--nodes", AIMED_AT)?, number_of("--trials", 40)?);
    let dir = cluster::on_disk()?;
    let cluster = Arc::new(Cluster::start_with(dir.path(), cluster::certus()?).await?);
    let channel = cluster.channel(cluster.members[0].address).await?;
    println!("load {}", common::load());
    let victims = Requests::make(channel.clone(), "victim", trials).await?;
    cluster::issue(std::slice::from_ref(&channel), &victims, Duration::from_secs(60)).await?;
    let token = cluster::token(channel.clone(), "worker", None, count).await?;
    let secret = token.secret().to_vec();
    let manager = cluster.members[0].child()?;
    let before = (manager.pss()?, manager.cpu()?);
    let (begin, places) = (Instant::now(), Arc::new(Semaphore::new(AT_ONCE)));
    let mut joining = tokio::task::JoinSet::new();
    for number in 0..count {
        let (cluster, channel, secret) = (cluster.clone(), channel.clone(), secret.clone());
        let places = places.clone();
        joining.spawn(async move {
            let _place = places.acquire_owned().await?;
            let node = Node::join(&cluster, channel, secret, number).await?;
            node.watch(&cluster).await
        });
    }
    let mut watching = Vec::new();
    while let Some(one) = joining.join_next().await {
        watching.push(one??);
    }
    println!("{count} nodes joined and watch after {:.1} s", begin.elapsed().as_secs_f64());
    tokio::time::sleep(SETTLE).await;
    let (pss, cpu) = (manager.pss()?, manager.cpu()?);
    println!(
        "manager: {:.1} MiB before, {:.1} with them: {:.1} KiB a node; CPU {:.2} ms a node",
        before.0 / 1024.0,
        pss / 1024.0,
        (pss - before.0) / count as f64,
        (cpu - before.1) * 1e3 / count as f64
    );
    let memory = |when: &str| -> Result<(), Failure> {
        let pss = manager.pss()?;
        // With fewer nodes, the store's caches are a large part of the growth.
        Figure::new(
            format!("{count} nodes: {when}a manager's memory for each"),
            (pss - before.0) / count as f64,
            "KiB",
        )
        .at_most((count >= AIMED_AT).then_some(60.0))
        .being(pss / 1024.0, "MiB")
        .print();
        Ok(())
    };
    memory("")?;
    let revocation = revoke(&cluster, channel.clone(), count, trials).await?;
    let token = cluster::token(channel.clone(), "worker", None, 1).await?;
    let caller = Node::join(&cluster, channel.clone(), token.secret().to_vec(), count).await?;
    let root = rotate(&cluster, channel, caller, count, trials.div_ceil(2)).await?;
    Figure::ratio(
        format!("{count} nodes: time until all have a new root, p99, over a revocation's"),
        root / revocation,
    )
    .at_most((count == AIMED_AT).then_some(1.5))
    .being(root, "s")
    .print();
    let ended = watching.iter().filter(|one| one.is_finished()).count();
    println!("closed streams: {ended}");
    memory("after the new roots, ")
}

/// Revokes one node after another. Returns the p99 of the seconds until the last node enforces it.
async fn revoke(cluster: &Cluster, channel: Channel, count: usize, trials: usize) -> Result<f64, Failure> {
    let mut client = ClusterClient::new(channel);
    let (mut took, mut seen) = (Vec::new(), Vec::new());
    let before = cluster.cpu()?;
    for number in 0..trials {
        let begin = Instant::now();
        let request = v1::RevokeRequest { name: format!("victim-{number}"), reason: 1 };
        let epoch = client.revoke(request).await?.into_inner().epoch;
        let request = v1::EnforcementRequest { epoch, wait_ms: PATIENCE_MS };
        let reply = client.enforcement(request).await?.into_inner();
        seen.push(begin.elapsed().as_secs_f64());
        if usize::try_from(reply.enforced)? != count || !reply.pending.is_empty() {
            return Err(format!("{} of {count} enforce it", reply.enforced).into());
        }
        took.push(f64::from(reply.took_us.ok_or("no node has reported")?) / 1e6);
    }
    let cpu = (cluster.cpu()? - before) * 1e3 / trials as f64;
    for (what, values) in [("from the commit to the last report", &took), ("as the operator sees it", &seen)]
    {
        let of = |share| quantile(values.iter().copied(), share);
        println!(
            "revoke, {trials} trials, seconds {what}: p50 {:.3}, p99 {:.3}, most {:.3}",
            of(0.5),
            of(0.99),
            of(1.0)
        );
    }
    let p99 = quantile(took, 0.99);
    Figure::new(format!("{count} nodes: a revocation reaches all, p99"), p99, "s")
        .at_most((count == AIMED_AT).then_some(0.5))
        .being(cpu * 1e3 / count as f64, "µs of CPU each")
        .print();
    Ok(p99)
}

/// Replaces the root and finishes that, again and again. Returns the p99 of the seconds until the last node has it.
async fn rotate(
    cluster: &Cluster,
    channel: Channel,
    caller: Node,
    count: usize,
    trials: usize,
) -> Result<f64, Failure> {
    let mut client = ClusterClient::new(channel);
    let (mut took, before) = (Vec::new(), cluster.cpu()?);
    let (mut rates, received) = (Vec::new(), RECEIVED.load(Ordering::Relaxed));
    for _ in 0..trials {
        until_idle(cluster).await?;
        let (_, calm) = handshakes(cluster, &caller, tokio::time::sleep(CALM)).await?;
        let (begun, during) = handshakes(cluster, &caller, step(&mut client, Step::Begin, count)).await?;
        took.push(begun?);
        // The manager presents a longer chain until the rotation is finished.
        let (_, both) = handshakes(cluster, &caller, tokio::time::sleep(CALM)).await?;
        step(&mut client, Step::Finish, count).await?;
        // As a node learns it from its watch.
        let bundle = client.bundle(v1::BundleRequest {}).await?.into_inner();
        let bundle = certus_wire::bundle_from_wire(&bundle)?;
        caller.publisher().publish_bundle(Arc::new(bundle))?;
        rates.push([calm, during, both]);
    }
    println!("seconds of each rotation: {took:.2?}");
    let bytes = (RECEIVED.load(Ordering::Relaxed) - received) as f64 / (count * trials) as f64;
    println!("updates for one rotation: {bytes:.0} bytes a node");
    let rate = |column: usize| median(rates.iter().map(|rates| rates[column]));
    println!(
        "full handshakes with the manager, per second: {:.0} before, {:.0} until the last node has the root, {:.0} with both roots",
        rate(0),
        rate(1),
        rate(2)
    );
    let cpu = (cluster.cpu()? - before) * 1e3 / trials as f64;
    let of = |share| quantile(took.iter().copied(), share);
    println!(
        "new root, {trials} trials, seconds until the last node has it: p50 {:.3}, p99 {:.3}, most {:.3}; manager's CPU {cpu:.0} ms",
        of(0.5),
        of(0.99),
        of(1.0)
    );
    if count == AIMED_AT {
        Figure::ratio("rate of handshakes while a new root spreads, over the rate before", rate(1) / rate(0))
            .at_least(0.7)
            .being(rate(1), "a second")
            .print();
    }
    Ok(of(0.99))
}

/// Waits until the manager uses under a tenth of a core. After the end of a root, it verifies every connection again.
async fn until_idle(cluster: &Cluster) -> Result<(), Failure> {
    loop {
        let before = cluster.cpu()?;
        tokio::time::sleep(CALM).await;
        if cluster.cpu()? - before < CALM.as_secs_f64() / 10.0 {
            return Ok(());
        }
    }
}

/// Does one step of a root rotation. Returns the seconds until the last node has it.
async fn step(client: &mut ClusterClient<Channel>, step: Step, count: usize) -> Result<f64, Failure> {
    let request = v1::RotateRootRequest { step: step.into(), overlap_secs: 3600, ..Default::default() };
    let begin = Instant::now();
    let epoch = client.rotate_root(request).await?.into_inner().epoch;
    let request = v1::EnforcementRequest { epoch, wait_ms: PATIENCE_MS };
    let reply = client.enforcement(request).await?.into_inner();
    if usize::try_from(reply.enforced)? != count {
        return Err(format!("{} of {count} have the new root", reply.enforced).into());
    }
    Ok(begin.elapsed().as_secs_f64())
}

/// Makes full handshakes with the manager while `work` runs. Returns their number per second. None may fail.
async fn handshakes<T>(
    cluster: &Cluster,
    caller: &Node,
    work: impl Future<Output = T>,
) -> Result<(T, f64), Failure> {
    let (begin, address, made) = (Instant::now(), cluster.members[0].address, AtomicUsize::new(0));
    let calls = (0..CALLERS).map(async |_| -> Result<(), Failure> {
        loop {
            // A client of its own has no session to resume.
            let client = cluster::client_of(caller.publisher());
            client
                .connect(TcpStream::connect(address).await?)
                .await
                .map_err(|why| why.explain().to_string())?;
            made.fetch_add(1, Ordering::Relaxed);
        }
    });
    let done = tokio::select! {
        done = work => done,
        failed = futures_util::future::try_join_all(calls) => match failed {
            Ok(_) => return Err("the callers ended".into()),
            Err(why) => return Err(why),
        }
    };
    Ok((done, made.into_inner() as f64 / begin.elapsed().as_secs_f64()))
}
