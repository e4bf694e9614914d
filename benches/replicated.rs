//! Issuance by one manager and by three, compared with one fsync for each certificate and with `cfssl serve`.
//!
//! Managers are processes of the release binary on this machine: they share one disk, and the cores with the
//! clients. If `CERTUS_BASELINE` names another build of `certus`, the two builds are compared instead.

use std::path::{Path, PathBuf};
use std::time::Duration;

use certus_raft::limits::Cadence;
use certus_server::{Manager, ManagerOptions};
use tonic::transport::Channel;

use crate::common;
use crate::common::child::{self, Child};
use crate::common::cluster::{self, Cluster, Requests};
use crate::common::figure::Figure;
use crate::common::{Failure, cfssl, long, median};

/// Concurrent clients, each with its own connection.
const CLIENTS: usize = 16;
/// Requests that are prepared for one slice: more than it can use.
const REQUESTS: usize = 20_000;

pub(crate) fn main() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    match child::role() {
        Some(role) => runtime.block_on(serve(&role)),

        None => match std::env::var_os("CERTUS_BASELINE") {
            Some(baseline) => [1, 3]
                .into_iter()
                .try_for_each(|managers| runtime.block_on(compare_builds(baseline.as_ref(), managers))),
            None => runtime.block_on(drive()),
        },
    }
}

/// The same manager with one command for each log entry, and therefore one fsync for each certificate.
async fn serve(role: &[String]) -> Result<(), Failure> {
    let [_, data_dir] = role else { return Err("such a child process needs two arguments".into()) };
    let mut options = ManagerOptions::new(data_dir.into());
    options.cadence = Cadence { commands: 1, ..Cadence::default() };
    let manager = Manager::start(options).await?;
    child::serve(manager.address()).await?;
    Ok(manager.shutdown().await?)
}

/// The results of one round.
#[derive(Clone, Copy, Default)]
struct Figures {
    a_second: f64,
    /// Microseconds of CPU for each certificate, of all its processes.
    cpu: f64,
}

/// A cluster and its clients.
struct Issuing {
    cluster: Cluster,
    channels: Vec<Channel>,
    _dir: tempfile::TempDir,
}

impl Issuing {
    async fn start(managers: usize) -> Result<Issuing, Failure> {
        let dir = cluster::on_disk()?;
        let cluster = Cluster::start(dir.path(), managers).await?;
        let channels = cluster.channels(CLIENTS).await?;
        Ok(Issuing { cluster, channels, _dir: dir })
    }

    async fn start_with(certus: PathBuf, managers: usize) -> Result<Issuing, Failure> {
        let dir = cluster::on_disk()?;
        let cluster = Cluster::start_with_options(dir.path(), certus, managers, &[]).await?;
        let channels = cluster.channels(CLIENTS).await?;
        Ok(Issuing { cluster, channels, _dir: dir })
    }

    /// A manager with one fsync for each certificate.
    async fn start_single() -> Result<Issuing, Failure> {
        let dir = cluster::on_disk()?;
        let (mut cluster, _) = Cluster::init(dir.path(), certus_node::system_clock()).await?;
        let data_dir = cluster.data_dir("m1");
        let data_dir = data_dir.to_str().ok_or("the directory's name is not text")?.to_owned();
        cluster.members[0].process = Some(Child::start(&["single", &data_dir])?);
        cluster.trust_what_they_trust(2).await?;
        let channels = cluster.channels(CLIENTS).await?;
        Ok(Issuing { cluster, channels, _dir: dir })
    }

    async fn measure(&self, round: usize, slice: Duration) -> Result<Figures, Failure> {
        let requests = Requests::make(self.channels[0].clone(), &format!("r{round}"), REQUESTS).await?;
        let before = self.cluster.cpu()?;
        let (made, took) = cluster::issue(&self.channels, &requests, slice).await?;
        let cpu = (self.cluster.cpu()? - before) * 1e6 / made;
        Ok(Figures { a_second: made / took.as_secs_f64(), cpu })
    }
}

async fn drive() -> Result<(), Failure> {
    let (rounds, slice) = if long() { (11, 5) } else { (5, 3) };
    let slice = Duration::from_secs(slice);
    let one = Issuing::start(1).await?;
    let three = Issuing::start(3).await?;
    let single = Issuing::start_single().await?;
    let place = tempfile::tempdir()?;
    let other = other(place.path())?;
    println!("load {}, {rounds} rounds of {} s", common::load(), slice.as_secs());
    println!("certificates a second / CPU microseconds for each, over all its processes");
    println!(
        "{:<8}{:>16}{:>16}{:>16}{:>16}",
        "round", "one manager", "three", "one fsync each", "cfssl serve"
    );
    let mut all = Vec::new();
    for round in 0..rounds {
        let mut figures = [Figures::default(); 4];
        // Each round starts with another cluster.
        for turn in 0..4 {
            let place = (turn + round) % 4;
            figures[place] = match place {
                0 => one.measure(round, slice).await?,
                1 => three.measure(round, slice).await?,
                2 => single.measure(round, slice).await?,
                _ => foreign(other.as_ref(), slice).await?,
            };
        }
        print_row(&(round + 1).to_string(), &figures);
        all.push(figures);
    }
    let of = |place: usize, what: fn(&Figures) -> f64| median(all.iter().map(|row| what(&row[place])));
    let medians =
        [0, 1, 2, 3].map(|place| Figures { a_second: of(place, |f| f.a_second), cpu: of(place, |f| f.cpu) });
    print_row("median", &medians);
    let rate = |over: usize| median(all.iter().map(|row| row[1].a_second / row[over].a_second));
    let cpu = |ours: usize| median(all.iter().map(|row| row[ours].cpu / row[3].cpu));
    println!("three managers over one: {:.2}x the certificates a second", rate(0));
    println!("three managers over one fsync each: {:.2}x the certificates a second", rate(2));
    for (place, who, aim) in [(0, "one manager", 0.8), (1, "three managers", 2.0)] {
        Figure::ratio(format!("a certificate, {who}, over `cfssl serve`"), cpu(place))
            .at_most(aim)
            .being(medians[place].cpu, "µs")
            .print();
        Figure::new(format!("certificates issued durably by {who}"), medians[place].a_second, "a second")
            .print();
    }
    Ok(())
}

async fn compare_builds(baseline: &Path, managers: usize) -> Result<(), Failure> {
    let rounds = if long() { 11 } else { 5 };
    let builds = [
        Issuing::start_with(cluster::certus()?, managers).await?,
        Issuing::start_with(baseline.into(), managers).await?,
    ];
    println!(
        "load {}, managers {managers}; certificates a second / CPU microseconds for each",
        common::load()
    );
    println!("{:<8}{:>16}{:>16}", "round", "this build", "baseline");
    let mut ratios = Vec::new();
    for round in 0..rounds {
        let mut figures = [Figures::default(); 2];
        for place in [round % 2, (round + 1) % 2] {
            figures[place] = builds[place].measure(round, Duration::from_secs(3)).await?;
        }
        print_row(&(round + 1).to_string(), &figures);
        ratios.push([figures[0].a_second / figures[1].a_second, figures[0].cpu / figures[1].cpu]);
    }
    let [rate, cpu] = [0, 1].map(|column| median(ratios.iter().map(|round| round[column])));
    println!("over the baseline: {rate:.2}x the certificates a second, {cpu:.2}x the CPU for each");
    Ok(())
}

fn print_row(name: &str, figures: &[Figures]) {
    print!("{name:<8}");
    for one in figures {
        print!("{:>16}", format!("{:.0} / {:.0}", one.a_second, one.cpu));
    }
    println!();
}

fn other(dir: &Path) -> Result<Option<Child>, Failure> {
    if cfssl::is_here() {
        return Ok(Some(cfssl::start(dir)?));
    }
    println!("cfssl is not installed: omitted");
    Ok(None)
}

async fn foreign(server: Option<&Child>, slice: Duration) -> Result<Figures, Failure> {
    let Some(server) = server else { return Ok(Figures { a_second: f64::NAN, cpu: f64::NAN }) };
    let requests = cfssl::requests(REQUESTS)?;
    let before = server.cpu()?;
    let (made, took) = common::http_signer::issue(server.address, CLIENTS, &requests, slice).await?;
    Ok(Figures { a_second: made / took.as_secs_f64(), cpu: (server.cpu()? - before) * 1e6 / made })
}
