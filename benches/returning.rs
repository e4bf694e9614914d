//! Many nodes whose certificates all expired while they were off, and that come back at the same time: the time
//! until the last of them is connected again, and the load of the manager.
//!
//! The manager is the release binary. A node connects with its expired certificate, renews, connects with the new one
//! and watches. `--nodes N` (10,000), `--at-once N` (256): the connections that are opened at the same time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_node::system_clock;
use certus_pki::Lifetime;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::common;
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::node::Node;
use crate::common::{Failure, child, number_of, quantile};

/// The lifetime of the certificates: longer than it takes to issue them all and to renew them all.
const LIFETIME_SECS: u32 = 120;
/// Concurrent joins.
const JOINING: usize = 32;

pub(crate) fn main() -> Result<(), Failure> {
    println!("limit of open files: {}", child::many_files());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(drive())
}

async fn drive() -> Result<(), Failure> {
    let (count, at_once) = (number_of("--nodes", 10_000)?, number_of("--at-once", 256)?);
    let dir = cluster::on_disk()?;
    let lifetime = Lifetime::from_secs(LIFETIME_SECS);
    let (mut cluster, _) = Cluster::init_with(dir.path(), system_clock(), lifetime).await?;
    cluster.run(0)?;
    cluster.wait_voters(1).await?;
    let cluster = Arc::new(cluster);
    let channel = cluster.channel(cluster.members[0].address).await?;
    println!("load {}", common::load());
    let secret = cluster::token(channel.clone(), "worker", None, count).await?.secret().to_vec();
    let begin = Instant::now();
    let nodes = all(0..count, JOINING, {
        let cluster = cluster.clone();
        move |number| {
            let (cluster, channel, secret) = (cluster.clone(), channel.clone(), secret.clone());
            async move { Node::join(&cluster, channel, secret, number).await }
        }
    })
    .await?;
    println!("{count} nodes joined after {:.1} s", begin.elapsed().as_secs_f64());
    // No condition to wait for: this is how certificates expire.
    tokio::time::sleep(Duration::from_secs(LIFETIME_SECS.into())).await;

    let manager = cluster.members[0].child()?;
    let (cpu, pss, begin) = (manager.cpu()?, manager.pss()?, Instant::now());
    let back = all(nodes, at_once, {
        let cluster = cluster.clone();
        move |mut node: Node| {
            let cluster = cluster.clone();
            async move {
                let started = Instant::now();
                node.renew(&cluster).await?;
                Ok((node.watch(&cluster).await?, started.elapsed().as_secs_f64()))
            }
        }
    })
    .await?;
    let took = begin.elapsed().as_secs_f64();
    let cpu = manager.cpu()? - cpu;
    Figure::new(format!("{count} nodes return with expired certificates"), took, "s")
        .being(cpu * 1e3 / count as f64, "ms of CPU each")
        .print();
    let each = |share| quantile(back.iter().map(|(_, took)| *took), share);
    println!(
        "{count} expired nodes came back in {took:.1} s, {at_once} at a time; one took p50 {:.2} s, p99 {:.2} s",
        each(0.5),
        each(0.99)
    );
    println!(
        "manager: CPU {cpu:.1} s, {:.2} ms a node; memory {:.1} MiB before, {:.1} with them",
        cpu * 1e3 / count as f64,
        pss / 1024.0,
        manager.pss()? / 1024.0
    );
    Ok(())
}

/// Runs `work` for each item, `at_once` at the same time.
async fn all<T, R, F>(
    items: impl IntoIterator<Item = T>,
    at_once: usize,
    work: impl Fn(T) -> F,
) -> Result<Vec<R>, Failure>
where
    R: Send + 'static,
    F: Future<Output = Result<R, Failure>> + Send + 'static,
{
    let places = Arc::new(Semaphore::new(at_once));
    let mut running = JoinSet::new();
    for item in items {
        let (places, future) = (places.clone(), work(item));
        running.spawn(async move {
            let _place = places.acquire_owned().await?;
            future.await
        });
    }
    let mut results = Vec::new();
    while let Some(result) = running.join_next().await {
        results.push(result??);
    }
    Ok(results)
}
