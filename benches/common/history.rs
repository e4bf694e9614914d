//! Compares two managers with equal live state and unequal history: a revocation, a bundle and `GET /crl/all.pem`.
//!
//! The history is made through the log, a week ago, with certificates that lived for a day. Each unit of it is a used
//! token, a revoked node, a revoked token for services and an ACME account.
#![allow(clippy::print_stdout, reason = "a benchmark prints its figures")]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

use certus_ca::{Command, CreateServiceToken, ServiceCommand, Target};
use certus_node::system_clock;
use certus_pki::{Feature, Lifetime, Reason, Role, Signer, SpiffeId, TokenId, UnixTime};
use certus_wire::v1;
use certus_wire::v1::cluster_client::ClusterClient;
use futures_util::future::try_join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::authority::key;
use super::cluster::Cluster;
use super::figure::Figure;
use super::filled::Filler;
use super::{Failure, median};

const LEAF_LIFETIME: Lifetime = Lifetime::from_days(1);
/// Longer than a certificate stays in a list.
const AGO: Lifetime = Lifetime::from_days(7);
/// How many times more history the second manager has.
const TIMES: usize = 10;
/// The units that are live in both.
const LIVE: usize = 200;
const ROUNDS: usize = 5;
/// The calls of each kind in a round.
const CALLS: usize = 200;
/// Concurrent units.
const AT_ONCE: usize = 500;
const MEASURED: [&str; 3] = ["revocation", "bundle", "GET /crl/all.pem"];

/// Measures with `count` units of history, and with ten times as many.
pub(crate) async fn compare(dir: &Path, count: usize) -> Result<(), Failure> {
    let clusters = [make(&dir.join("short"), count).await?, make(&dir.join("long"), count * TIMES).await?];
    println!("history of {count} and {}: median microseconds of {}", count * TIMES, MEASURED.join("/"));
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let mut both = [[0.0; 3]; 2];
        for place in [round % 2, (round + 1) % 2] {
            both[place] = measure(&clusters[place], round).await?;
        }
        let [short, long] = both.map(|[a, b, c]| format!("{a:>6.0}/{b:.0}/{c:<6.0}"));
        println!("{:<8} short {short} long {long}", round + 1);
        rounds.push(both);
    }
    for (column, what) in MEASURED.iter().enumerate() {
        let ratio = median(rounds.iter().map(|[short, long]| long[column] / short[column]));
        Figure::ratio(format!("{what} with {} ended records, over {count}", count * TIMES), ratio)
            .at_most(1.5)
            .print();
    }
    Ok(())
}

/// Starts a manager whose nodes from `n0000000` on can be revoked.
async fn make(dir: &Path, count: usize) -> Result<Cluster, Failure> {
    let (today, begin) = (system_clock()(), system_clock()().minus(AGO));
    let (mut cluster, operator) = Cluster::init_with(dir, Arc::new(move || begin), LEAF_LIFETIME).await?;
    let now = Arc::new(AtomicI64::new(begin.secs()));
    let filler = Filler::open(&cluster, operator.identity, now.clone()).await?;
    let (feature, by) = (Feature::Services.name().to_owned(), filler.manager()?);
    // A new cluster may use it already.
    let _ = filler.replica.propose(&Command::UseFeature { feature, members: Vec::new(), by }).await?;
    let nodes = ROUNDS * CALLS;
    let ended: Vec<usize> = (nodes + LIVE..nodes + LIVE + count).collect();
    for some in ended.chunks(AT_ONCE) {
        try_join_all(some.iter().map(|number| unit(&filler, *number, begin, true))).await?;
    }
    now.store(today.secs(), Ordering::Relaxed);
    try_join_all((nodes..nodes + LIVE).map(|number| unit(&filler, number, today, false))).await?;
    try_join_all((0..nodes).map(|number| node(&filler, number, today))).await?;
    filler.replica.shutdown().await?;
    drop(filler);
    cluster.has_public_ports = true;
    cluster.run(0)?;
    cluster.wait_voters(1).await?;
    Ok(cluster)
}

/// Admits a node with a token of its own.
async fn node(filler: &Filler, number: usize, at: UnixTime) -> Result<(), Failure> {
    let secret = filler.token(number, 1).await?;
    filler.admit_all(&[number], &secret, &[key()?.public_key().clone()], at.secs()).await
}

/// Admits and revokes a node, and admits an ACME account, whose token is revoked if `is_ended`.
async fn unit(filler: &Filler, number: usize, at: UnixTime, is_ended: bool) -> Result<(), Failure> {
    node(filler, number, at).await?;
    let by = filler.operator.clone();
    let id = format!("n{number:07}").parse()?;
    let target = Target::Node(SpiffeId { role: Role::Worker, id, ..by.clone() });
    let token = TokenId::from_bytes(u64::try_from(number)?.to_be_bytes()[2..].try_into()?);
    let names = vec!["web.internal".parse()?];
    let create =
        CreateServiceToken { token, names, proven: true, ttl: LEAF_LIFETIME, uses: 2, by: by.clone() };
    let public_key = key()?.public_key().clone();
    let account =
        ServiceCommand::CreateAccount { token, public_key, contacts: Vec::new(), by: filler.manager()? };
    let mut commands = vec![
        Command::Revoke { target, reason: Reason::Unspecified, by: by.clone() },
        Command::Service(ServiceCommand::CreateToken(create)),
        Command::Service(account),
    ];
    commands.extend(is_ended.then_some(Command::RevokeToken { token, by }));
    for command in &commands {
        filler.replica.propose(command).await??;
    }
    Ok(())
}

/// The median time of each kind of call, in microseconds.
async fn measure(cluster: &Cluster, round: usize) -> Result<[f64; 3], Failure> {
    let member = &cluster.members[0];
    let mut client = ClusterClient::new(cluster.channel(member.address).await?);
    let revocation = timed(async |call| {
        let name = format!("n{:07}", round * CALLS + call);
        Ok(client.revoke(v1::RevokeRequest { name, ..Default::default() }).await.map(drop)?)
    });
    let revocation = revocation.await?;
    // Returns when the lists have these revocations.
    client.revocation_lists(v1::RevocationListsRequest::default()).await?;
    let bundle = timed(async |_| Ok(client.bundle(v1::BundleRequest {}).await.map(drop)?)).await?;
    Ok([revocation, bundle, timed(async |_| all_lists(member.public).await).await?])
}

async fn timed(mut call: impl AsyncFnMut(usize) -> Result<(), Failure>) -> Result<f64, Failure> {
    let mut took = Vec::new();
    for number in 0..CALLS {
        let begin = Instant::now();
        call(number).await?;
        took.push(begin.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(took))
}

async fn all_lists(address: SocketAddr) -> Result<(), Failure> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /crl/all.pem HTTP/1.1\r\nhost: m1\r\nconnection: close\r\n\r\n").await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    if answer.starts_with(b"HTTP/1.1 200") { Ok(()) } else { Err("the manager has no lists".into()) }
}
