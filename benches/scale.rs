//! What each question costs a manager in two clusters, of which one has ten times as many records of each kind.
//!
//! The larger one has `--certs N` (100,000) certificates of applications, half of them for workloads. It has a tenth as
//! many nodes, a hundredth as many revocations, tokens, blocks and workload rules, and a thousandth as many join rules and
//! services. Each of these has an audit entry. `--keep` then prints the larger cluster's directory, and waits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::{Duration, Instant};

use certus_ca::{AdmissionRule, BlockTarget, Command, Condition, LifeCycleCommand, ServiceCommand, Target};
use certus_node::system_clock;
use certus_pki::{Csr, Grant, Reason, Role, Signer, defaults};
use certus_wire::v1;
use certus_wire::v1::cluster_client::ClusterClient;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::mpsc;
use tonic::transport::Channel;

use crate::common::authority::key;
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::filled::Filler;
use crate::common::node::Node;
use crate::common::{self, Failure, has, number_of};
use crate::dashboard::{browser, certus, dashboard};

/// Questions with a short answer. `#` becomes the number of the trial.
const QUESTIONS: &[&str] = &[
    "cluster status",
    "doctor",
    "cluster set",
    "manager list",
    "node list --limit 20",
    "node info n000000#",
    "cert list --limit 20",
    "cert list --services --limit 20",
    "cert list --services --prefix h123#.",
    "cert list --expiring 1h",
    "cert list --revoked --limit 20",
    "cert list --held-by worker --limit 20",
    "cert info h#.internal",
    "cert info n000000#",
    "cluster audit",
    "cluster audit --refused --since 1s",
    "cluster audit --event service_certificate_issued",
    "token create",
    "block add worker/new-#",
    "workload allow new-# --on n0000001",
    "workload forbid new-#",
    "admit remove r# --dry-run",
    "cert rotate workload/w#",
    "cert revoke h#.internal --dry-run",
    "cert revoke h#.internal",
    "cert revoke h1#.internal --reason key-compromise",
    "cert revoke n000001# --dry-run",
    "cert revoke n000001# --reason key-compromise",
    "/",
    "/nodes",
    "/nodes/worker/n000000#",
    "/certs",
    "/audit",
    "/managers",
    "/search?q=h123#.",
];
/// Commands and pages whose answer counts or lists every record of a kind.
const SURVEYS: &[&str] = &[
    "token list",
    "block list",
    "workload list",
    "admit list",
    "service list",
    "cluster audit --node n000000#",
    "/tokens",
    "/rules",
    "/workloads",
    "/map",
    "cluster root rotate --dry-run",
];
const TRIALS: usize = 3;
/// Less CPU time than this is noise, in milliseconds.
const FLOOR: f64 = 5.0;
/// Longer than every timer of a manager that reads the store.
const IDLE: Duration = Duration::from_secs(60);
/// Until the CRLs are signed.
const SETTLE: Duration = Duration::from_secs(5);
const AT_ONCE: usize = 64;

struct Costs {
    /// Milliseconds of the manager's CPU for each of `QUESTIONS` and `SURVEYS`.
    each: Vec<f64>,
    /// The percentage of a core.
    idle: f64,
    /// Seconds of wall time for the first status of a root rotation, which reads every certificate.
    first_in_rotation: f64,
    status_in_rotation: f64,
}

pub(crate) fn main() -> Result<(), Failure> {
    common::child::many_files();
    let certs = number_of("--certs", 100_000)?;
    println!("load {}", common::load());
    let (small, large) = (measure(certs / 10, false)?, measure(certs, has("--keep"))?);
    let costs = QUESTIONS.iter().chain(SURVEYS).zip(small.each.iter().zip(&large.each));
    let mut rows = Vec::from_iter(
        costs.map(|(what, (small, large))| (large.max(FLOOR) / small.max(FLOOR), what, small, large)),
    );
    rows.sort_by(|one, other| other.0.total_cmp(&one.0));
    println!("ms of the manager's CPU, the least of {TRIALS}; * counts or lists every record of a kind:");
    for (ratio, what, small, large) in &rows {
        let mark = if SURVEYS.contains(what) { "*" } else { "" };
        println!("{ratio:>5.1} {small:>6.0} {large:>6.0}  {what} {mark}");
    }
    Figure::new(
        format!("`cluster status` with {certs} certificates, the manager's CPU"),
        large.each[0],
        "ms",
    )
    .at_most(20.0)
    .print();
    Figure::new("`cluster status` during a root rotation", large.status_in_rotation, "ms")
        .at_most(20.0)
        .print();
    Figure::new("wall time of the first status of a root rotation", large.first_in_rotation, "s").print();
    if let Some((ratio, what, _, large)) = rows.iter().find(|(_, what, ..)| QUESTIONS.contains(what)) {
        let what = format!("the worst question at ten times the size: `{}`", what.replace('#', "1"));
        Figure::ratio(what, *ratio).at_most(1.5).being(**large, "ms").print();
    }
    Figure::new(format!("an idle manager with {certs} certificates, of a core"), large.idle, "%")
        .at_most(0.5)
        .print();
    Ok(())
}

fn measure(certs: usize, keeps: bool) -> Result<Costs, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let dir = cluster::on_disk()?;
    let (cluster, _streams) = runtime.block_on(populate(dir.path(), certs))?;
    std::thread::sleep(SETTLE);
    let before = cluster.cpu()?;
    std::thread::sleep(IDLE);
    let idle = (cluster.cpu()? - before) * 100.0 / IDLE.as_secs_f64();
    let (_dashboard, link) = dashboard(dir.path())?;
    let fetch = browser(&link)?;
    let cost = |what: &str| {
        let once = |trial: usize| {
            let (line, before) = (what.replace('#', &trial.to_string()), threads(&cluster)?);
            if line.starts_with('/') { fetch(&line).map(drop) } else { run(dir.path(), &line) }?;
            let spent =
                threads(&cluster)?.into_iter().map(|(id, millis)| millis - before.get(&id).unwrap_or(&0.0));
            Ok::<_, Failure>(spent.sum::<f64>())
        };
        (1..=TRIALS).try_fold(f64::MAX, |least, trial| Ok::<_, Failure>(once(trial)?.min(least)))
    };
    let each = QUESTIONS.iter().chain(SURVEYS).map(|what| cost(what)).collect::<Result<_, _>>()?;
    if keeps {
        println!("{}", dir.path().display());
        std::io::stdin().read_line(&mut String::new())?;
    }
    run(dir.path(), "cluster root rotate")?;
    let begin = Instant::now();
    run(dir.path(), "cluster status")?;
    let first_in_rotation = begin.elapsed().as_secs_f64();
    std::thread::sleep(SETTLE);
    Ok(Costs { each, idle, first_in_rotation, status_in_rotation: cost("cluster status")? })
}

/// Returns the milliseconds of CPU of each thread of the manager. The sum for the process is rounded to ten.
fn threads(cluster: &Cluster) -> Result<BTreeMap<PathBuf, f64>, Failure> {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", cluster.members[0].child()?.id()))?;
    let read = |path: PathBuf| {
        let nanos: f64 =
            std::fs::read_to_string(path.join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
        Some((path, nanos / 1e6))
    };
    Ok(tasks.filter_map(|task| read(task.ok()?.path())).collect())
}

/// Runs a command. It may find problems: the workers of this cluster are offline.
fn run(dir: &Path, line: &str) -> Result<(), Failure> {
    let output = certus(dir)?.args(line.split(' ')).stdin(Stdio::null()).stderr(Stdio::piped()).output()?;
    match output.status.code() {
        Some(0 | 3) => Ok(()),
        _ => Err(format!("certus {line}: {}", String::from_utf8_lossy(&output.stderr)).into()),
    }
}

/// Returns a running cluster, and the streams of the replicas of its services.
async fn populate(
    dir: &Path,
    certs: usize,
) -> Result<(Cluster, Vec<mpsc::Sender<v1::WatchReport>>), Failure> {
    let mut cluster = Cluster::start_with(dir, cluster::certus()?).await?;
    // The first one creates an intermediate CA, which would later wait for the offline workers.
    sign(cluster.channel(cluster.members[0].address).await?, 0).await?;
    cluster.members[0].process.take().ok_or("no manager runs")?.terminate();
    fill(&cluster, certs).await?;
    cluster.run(0)?;
    cluster.wait_voters(1).await?;
    let channel = cluster.channel(cluster.members[0].address).await?;
    let signing = stream::iter(1..certs / 2).map(|number| sign(channel.clone(), number));
    signing.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    let mut streams = Vec::new();
    for service in 0..certs / 1_000 {
        let secret = crate::services::token(channel.clone(), &format!("s{service}")).await?.secret().to_vec();
        let node = Node::join_as(&cluster, channel.clone(), secret, format!("s{service}-0")).await?;
        let (_, reports) = node.watch_and_report(&cluster).await?;
        reports.send(crate::services::report(service, 0, true)).await?;
        streams.push(reports);
    }
    Ok((cluster, streams))
}

async fn sign(channel: Channel, number: usize) -> Result<(), Failure> {
    let (csr, names) = (Csr::make(&key()?, "x")?, vec![format!("h{number}.internal")]);
    let request = v1::SignRequest { csr, names, profile: "server".to_owned(), ..Default::default() };
    ClusterClient::new(channel).sign(request).await?;
    Ok(())
}

/// Writes the records that need no running manager.
async fn fill(cluster: &Cluster, certs: usize) -> Result<(), Failure> {
    let (nodes, some, at) = (certs / 10, certs / 100, system_clock()());
    let mut filler =
        Filler::open(cluster, "spiffe://bench/client/none".parse()?, Arc::new(AtomicI64::new(at.secs())))
            .await?;
    filler.operator = certus_ca::active_of_role(&filler.replica.view()?, Role::Client)?
        .pop()
        .ok_or("no operator")?
        .identity;
    let by = || filler.operator.clone();
    let mut all = nodes + some;
    for batch in 0..some {
        let uses = all / (some - batch);
        let keys = (0..uses).map(|_| Ok(key()?.public_key().clone())).collect::<Result<Vec<_>, Failure>>()?;
        // One use is left, so the token stays open.
        filler
            .admit_all(
                &Vec::from_iter(all - uses..all),
                &filler.token(batch, uses + 1).await?,
                &keys,
                at.secs(),
            )
            .await?;
        all -= uses;
    }
    let revoke = |number| {
        Ok(Command::Revoke {
            target: Target::Node(filler.worker(nodes + number)?),
            reason: Reason::CessationOfOperation,
            by: by(),
        })
    };
    filler.propose_all((0..some).map(revoke)).await?;
    let block = |number| {
        let (target, message) = (BlockTarget::Id(filler.worker(2 * nodes + number)?), String::new());
        Ok(LifeCycleCommand::Block { target, reason: Reason::Unspecified, message, by: by() }.into())
    };
    filler.propose_all((0..some).map(block)).await?;
    let allow = |number| {
        let (workload, nodes) = (format!("w{number}").parse()?, vec!["*".to_owned()]);
        Ok(Command::Service(ServiceCommand::AllowWorkload { workload, nodes, by: by() }))
    };
    filler.propose_all((0..some).map(allow)).await?;
    let set_rule =
        |number| Ok(LifeCycleCommand::SetRule { rule: join_rule(number)?, replace: false, by: by() }.into());
    filler.propose_all((0..certs / 1_000).map(set_rule)).await?;
    // Each workload runs on 50 workers.
    let issue = |number: usize| {
        filler.workload(filler.worker(number % nodes)?, format!("w{}", number / 50).parse()?, at)
    };
    filler.propose_all((0..certs / 2).map(issue)).await?;
    Ok(filler.replica.shutdown().await?)
}

fn join_rule(number: usize) -> Result<AdmissionRule, Failure> {
    Ok(AdmissionRule {
        name: format!("r{number}").parse()?,
        issuer: "https://127.0.0.1:1".into(),
        roots: None,
        keys: None,
        audience: "spiffe://bench".into(),
        login: None,
        claims: vec![Condition::new("groups", &format!("g{number}"))],
        token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
        role: Role::Worker,
        grant: Grant::None,
        id: Some(format!("r{number}-{{sub}}")),
        names: Vec::new(),
        groups: Vec::new(),
        lifetime: None,
    })
}
