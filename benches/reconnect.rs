//! All nodes connect to the leader of three managers at once, as after the loss of their manager: how long that takes,
//! and the longest time without a commit at another manager meanwhile.
//!
//! `--nodes N` (10,000), `--trials N` (3).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::node::Node;
use crate::common::{Failure, child, median, number_of, quantile};
use crate::failover::longest_gap;

/// Concurrent joins.
const AT_ONCE: usize = 64;

pub(crate) fn main() -> Result<(), Failure> {
    child::many_files();
    let count = number_of("--nodes", 10_000)?;
    let (mut gaps, mut times) = (Vec::new(), Vec::new());
    for _ in 0..number_of("--trials", 3)? {
        // The nodes have their own threads, so that they do not delay the operator's requests in this process.
        let nodes = Runtime::new()?;
        let (gap, took) = Runtime::new()?.block_on(trial(&nodes, count))?;
        gaps.push(gap);
        times.push(took);
    }
    let what = format!("{count} nodes connect to the leader at once");
    Figure::new(format!("{what}: until all watch, median"), median(times), "s").print();
    Figure::new(format!("{what}: no commit, longest"), quantile(gaps, 1.0), "s").print();
    Ok(())
}

/// Returns the longest gap between commits, and the time until all nodes watch, in seconds.
async fn trial(threads: &Runtime, count: usize) -> Result<(f64, f64), Failure> {
    let dir = cluster::on_disk()?;
    let cluster = Arc::new(Cluster::start(dir.path(), 3).await?);
    let channel = cluster.channel(cluster.members[0].address).await?;
    let token = cluster::token(channel.clone(), "worker", None, count).await?;
    let join = |number| Node::join(&cluster, channel.clone(), token.secret().to_vec(), number);
    let nodes: Vec<Node> = stream::iter(0..count).map(join).buffer_unordered(AT_ONCE).try_collect().await?;
    if cluster.leader().await? != 0 {
        return Err("the leader changed while the nodes joined".into());
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let gap = tokio::spawn(longest_gap(cluster.channel(cluster.members[1].address).await?, is_over.clone()));
    let begin = Instant::now();
    let mut connecting = JoinSet::new();
    for node in nodes {
        let cluster = cluster.clone();
        connecting.spawn_on(async move { node.watch_with_retries(&cluster).await }, threads.handle());
    }
    let failures = connecting.join_all().await.into_iter().sum::<Result<u32, Failure>>()?;
    let took = begin.elapsed().as_secs_f64();
    is_over.store(true, Ordering::Relaxed);
    let gap = gap.await?.as_secs_f64();
    let leader = &cluster.members[cluster.leader().await?].name;
    println!(
        "all watch after {took:.1} s and {failures} failed attempts; no commit for {gap:.2} s; {leader} leads"
    );
    Ok((gap, took))
}
