//! The Workload API: the time until a client's open stream has a new certificate.
//!
//! Each round runs `certus cert rotate` for a workload. The time from its start includes the command, two commits of
//! the manager, the new key and its certificate; the worker begins before the command ends. `--rounds N` (30).

use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use certus_wire::rpc::Incoming;
use certus_wire::spiffe::spiffe_workload_api_client::SpiffeWorkloadApiClient;
use certus_wire::spiffe::{X509svidRequest, X509svidResponse};
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;

use crate::common;
use crate::common::child::Child;
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::{Failure, number_of, quantile};

/// Longer than anything here takes.
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn main() -> Result<(), Failure> {
    common::runtime()?.block_on(drive())
}

async fn drive() -> Result<(), Failure> {
    let rounds = number_of("--rounds", 30)?;
    let dir = cluster::on_disk()?;
    let dir = dir.path();
    let cluster = Cluster::start(dir, 1).await?;
    run(dir, "cluster operators create --data-dir m1 --id rotator --force")?;
    // A worker slows down if one certificate is replaced again and again, so each round has its own workload.
    let sockets = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
    let socket = |round: usize| sockets.path().join(round.to_string()).join("api.sock");
    let mut config = "workloads:\n".to_owned();
    for round in 0..rounds {
        run(dir, &format!("workload allow w{round} --on host"))?;
        DirBuilder::new().mode(0o700).create(sockets.path().join(round.to_string()))?;
        config += &format!("  - {{id: w{round}, socket: '{}'}}\n", socket(round).display());
    }
    std::fs::write(dir.join("worker.yaml"), config)?;
    std::fs::write(dir.join("token"), cluster.token("worker", None, 1).await?.reveal().as_bytes())?;
    let manager = cluster.members[0].address;
    let line = format!(
        "worker start --data-dir host --id host --manager {manager} --token-file token --config worker.yaml"
    );
    let _worker = Child::running(certus(dir, &line)?.stderr(Stdio::null()).spawn()?, manager);
    let mut streams = Vec::new();
    for round in 0..rounds {
        streams.push(timeout(LIMIT, subscribe(&socket(round))).await??);
    }

    println!("load {}, {rounds} rounds", common::load());
    let mut took = [Vec::new(), Vec::new()];
    for (round, stream) in streams.iter_mut().enumerate() {
        let begin = Instant::now();
        let mut rotate = certus(dir, &format!("cert rotate workload/w{round}"))?.spawn()?;
        let ended = tokio::task::spawn_blocking(move || rotate.wait().map(|_| Instant::now()));
        timeout(LIMIT, stream.message()).await??.ok_or("the stream has ended")?;
        let arrived = Instant::now();
        for (took, since) in took.iter_mut().zip([begin, ended.await??]) {
            took.push(arrived.saturating_duration_since(since).as_secs_f64() * 1e3);
        }
    }
    for (since, took) in ["start", "end"].iter().zip(&took) {
        let of = |share| quantile(took.iter().copied(), share);
        println!(
            "from the {since} of `cert rotate` to the new certificate, ms: median {:.0}, p99 {:.0}",
            of(0.5),
            of(0.99)
        );
        Figure::new(
            format!("from the {since} of `cert rotate` to a workload's new certificate, p99"),
            of(0.99),
            "ms",
        )
        .at_most((*since == "end").then_some(100.0))
        .print();
    }
    Ok(())
}

/// Opens a stream once the socket exists, and reads the first certificate.
async fn subscribe(socket: &Path) -> Result<Incoming<X509svidResponse>, Failure> {
    let endpoint = Endpoint::try_from(format!("unix://{}", socket.display()))?;
    let channel = loop {
        match endpoint.connect().await {
            Ok(channel) => break channel,
            Err(_) => sleep(Duration::from_millis(5)).await,
        }
    };
    let mut request = tonic::Request::new(X509svidRequest {});
    request.metadata_mut().insert("workload.spiffe.io", "true".parse()?);
    let mut stream = SpiffeWorkloadApiClient::new(channel).fetch_x509svid(request).await?.into_inner();
    stream.message().await?;
    Ok(stream)
}

/// A command of the operator, in the directory of the cluster.
fn certus(dir: &Path, line: &str) -> Result<Command, Failure> {
    let mut command = Command::new(cluster::certus()?);
    command.args(line.split(' ')).current_dir(dir).env("CERTUS_HOME", dir.join("home"));
    command.stdin(Stdio::null()).stdout(Stdio::null());
    Ok(command)
}

fn run(dir: &Path, line: &str) -> Result<(), Failure> {
    let status = certus(dir, line)?.status()?;
    if status.success() { Ok(()) } else { Err(format!("certus {line}: {status}").into()) }
}
