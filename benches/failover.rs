//! The longest time without a commit at another manager, when the leader of three is killed, stopped or removed; and the
//! slowest call at that leader.
//!
//! `--trials N` (11) of each.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use certus_wire::v1;
use certus_wire::v1::cluster_client::ClusterClient;
use tonic::transport::Channel;

use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::{self, Failure, number_of, quantile};

/// The pause between two requests.
const AGAIN: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Event {
    Kill,
    Stop,
    Remove,
}

pub(crate) fn main() -> Result<(), Failure> {
    let runtime = common::runtime()?;
    for (event, what, aim) in [
        (Event::Kill, "after the leader is killed", 1.5),
        (Event::Stop, "while the leader shuts down", 0.3),
        (Event::Remove, "while the leader is removed", 0.3),
    ] {
        let (gaps, calls): (Vec<_>, Vec<_>) = (0..number_of("--trials", 11)?)
            .map(|_| runtime.block_on(trial(event)))
            .collect::<Result<_, _>>()?;
        println!("seconds: {gaps:.2?}; at the leader: {calls:.2?}");
        Figure::new(format!("no commit {what}, median"), quantile(gaps.clone(), 0.5), "s")
            .at_most(aim)
            .print();
        Figure::new(format!("no commit {what}, longest"), quantile(gaps, 1.0), "s")
            .at_most((event != Event::Kill).then_some(aim))
            .print();
        if event != Event::Kill {
            Figure::new(format!("slowest call at that manager {what}"), quantile(calls, 1.0), "s")
                .at_most(aim)
                .print();
        }
    }
    Ok(())
}

async fn trial(event: Event) -> Result<(f64, f64), Failure> {
    let dir = cluster::on_disk()?;
    let mut cluster = Cluster::start(dir.path(), 3).await?;
    let leader = cluster.leader().await?;
    let channel = cluster.channel(cluster.members[(leader + 1) % 3].address).await?;
    // The connections are open before the time is measured.
    cluster::token(channel.clone(), "worker", None, 1).await?;
    let is_over = Arc::new(AtomicBool::new(false));
    let gap = tokio::spawn(longest_gap(channel.clone(), is_over.clone()));
    let at_leader = cluster.channel(cluster.members[leader].address).await?;
    let slowest = tokio::spawn(slowest_call(at_leader));
    cluster::token(channel.clone(), "worker", None, 1).await?;
    let leader = &mut cluster.members[leader];
    match event {
        // A child that is another program is killed when it is dropped.
        Event::Kill => leader.process = None,
        Event::Stop => leader.process.as_mut().ok_or("the leader does not run")?.terminate(),
        Event::Remove => {
            let request =
                v1::RemoveManagerRequest { name: leader.name.clone(), compromised: false, unrecorded: false };
            ClusterClient::new(channel).remove_manager(request).await?;
        }
    }
    is_over.store(true, Ordering::Relaxed);
    let (gap, slowest) =
        tokio::time::timeout(Duration::from_secs(30), async { tokio::try_join!(gap, slowest) }).await??;
    Ok((gap.as_secs_f64(), slowest.as_secs_f64()))
}

/// Creates tokens until a call fails, after which a client would call another manager.
async fn slowest_call(channel: Channel) -> Duration {
    let mut slowest = Duration::ZERO;
    loop {
        let began = Instant::now();
        let created = cluster::token(channel.clone(), "worker", None, 1).await;
        slowest = slowest.max(began.elapsed());
        if created.is_err() {
            return slowest;
        }
    }
}

/// Creates tokens until one is committed that was requested after the event.
pub(crate) async fn longest_gap(channel: Channel, is_over: Arc<AtomicBool>) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        let is_last = is_over.load(Ordering::Relaxed);
        if cluster::token(channel.clone(), "worker", None, 1).await.is_ok() {
            longest = longest.max(std::mem::replace(&mut last, Instant::now()).elapsed());
            if is_last {
                return longest;
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}
