//! A year of workloads with the default settings, through the log of one manager: the size of its database, month by month.
//!
//! `--workloads N` (1,000), ten on each worker. The archive's segments are counted, and not written.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use certus_ca::archive::{self, ArchiveStep};
use certus_ca::{Command, LifeCycleCommand, ServiceCommand};
use certus_node::system_clock;
use certus_pki::{Lifetime, Signer, UnixTime};

use crate::common::authority::key;
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::filled::Filler;
use crate::common::{Failure, number_of};

const ON_EACH_WORKER: usize = 10;
/// A certificate of 24 hours is renewed after two thirds of them.
const RENEWED_AFTER: Lifetime = Lifetime::from_hours(16);
const ROUNDS_A_MONTH: usize = 46;
/// Workers renew after 60 days.
const WORKERS_RENEW_AFTER: usize = 90;

pub(crate) fn main() -> Result<(), Failure> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(run())
}

async fn run() -> Result<(), Failure> {
    let (dir, workloads) = (cluster::on_disk()?, number_of("--workloads", 1_000)?);
    let (workers, mut at) = (workloads.div_ceil(ON_EACH_WORKER), system_clock()());
    let (cluster, operator) = Cluster::init(dir.path(), system_clock()).await?;
    let now = Arc::new(AtomicI64::new(at.secs()));
    let filler = Filler::open(&cluster, operator.identity, now.clone()).await?;
    let (node, address) = (filler.manager()?, "m1.internal:7443".to_owned());
    filler.replica.propose(&Command::SetManagerAddress { node, address }).await??;
    let keys = (0..workers).map(|_| Ok(key()?.public_key().clone())).collect::<Result<Vec<_>, Failure>>()?;
    filler.admit_all(&Vec::from_iter(0..workers), &filler.token(0, workers).await?, &keys, at.secs()).await?;
    let allow = |number| {
        let (workload, nodes) = (format!("w{number}").parse()?, vec!["*".to_owned()]);
        Ok(Command::Service(ServiceCommand::AllowWorkload { workload, nodes, by: filler.operator.clone() }))
    };
    filler.propose_all((0..ON_EACH_WORKER).map(allow)).await?;

    let (mut archived, mut sizes) = (0, Vec::new());
    for round in 1..=12 * ROUNDS_A_MONTH {
        let issue = |number: usize| {
            let workload = format!("w{}", number % ON_EACH_WORKER).parse()?;
            filler.workload(filler.worker(number / ON_EACH_WORKER)?, workload, at)
        };
        filler.propose_all((0..workloads).map(issue)).await?;
        if round % WORKERS_RENEW_AFTER == 0 {
            filler.propose_all((0..workers).map(|number| filler.renewal(filler.worker(number)?, at))).await?;
        }
        // A manager looks every few seconds, so the cutoff advances each day.
        for _ in 0..2 {
            at = at.plus(Lifetime::from_secs(RENEWED_AFTER.secs() / 2));
            now.store(at.secs(), Ordering::Relaxed);
            archived += archive_all(&filler, at).await?;
        }
        if round % ROUNDS_A_MONTH == 0 {
            let size = std::fs::metadata(cluster.data_dir("m1").join("manager/store/state.redb"))?.len();
            sizes.push(size as f64 / 1e6);
            println!(
                "month {:>2}: database {:>4.0} MB, archive {:>4.0} MB",
                sizes.len(),
                size as f64 / 1e6,
                archived as f64 / 1e6
            );
        }
    }
    filler.replica.shutdown().await?;
    Figure::ratio(
        format!("{workloads} workloads: the database after 12 months, over 3"),
        sizes[11] / sizes[2],
    )
    .at_most(1.05)
    .being(sizes[11], "MB")
    .print();
    Figure::new(format!("{workloads} workloads: the archive after 12 months"), archived as f64 / 1e6, "MB")
        .print();
    Ok(())
}

/// Takes the steps of the archive that are due. Returns the bytes of the new segments.
async fn archive_all(filler: &Filler, at: UnixTime) -> Result<usize, Failure> {
    let step = async |step| -> Result<(), Failure> {
        filler.replica.propose(&LifeCycleCommand::Archive { step, by: filler.manager()? }.into()).await??;
        Ok(())
    };
    let mut bytes = 0;
    while archive::is_cut_due(&filler.replica.view()?, at)? {
        step(ArchiveStep::Cut).await?;
        let number = archive::progress(&filler.replica.view()?)?.segments;
        if let Some(segment) = archive::waiting_segment(&filler.replica.view()?, number)? {
            bytes += segment.len();
            step(ArchiveStep::Stored(number)).await?;
        }
    }
    Ok(bytes)
}
