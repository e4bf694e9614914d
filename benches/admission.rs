//! The cost of joining by a rule: a manager's CPU beside a join by token, and its memory after many short jobs.
//!
//! The manager is the release binary. The tokens are signed with RSA 2048, as those of the large issuers are.
//! `--jobs N` (10,000) for each of three waves.

use std::time::Duration;

use certus_pki::jwt::{JwtClaims, JwtKey, JwtKeys, JwtSigner};
use certus_pki::{Csr, KeyType, Lifetime, PrivateKey, Signer};
use certus_wire::v1;
use certus_wire::v1::bootstrap_client::BootstrapClient;
use certus_wire::v1::cluster_client::ClusterClient;
use futures_util::{StreamExt, TryStreamExt, stream};
use tonic::transport::Channel;

use crate::common;
use crate::common::cluster::{self, Cluster, Requests};
use crate::common::figure::Figure;
use crate::common::{Failure, median, number_of};

const ISSUER: &str = "https://ci.example.org";
const CLIENTS: usize = 16;
const ROUNDS: usize = 7;
const JOINS_A_ROUND: usize = 1_000;
/// The shortest lifetime of a certificate.
const JOB_SECS: u32 = 10;

pub(crate) fn main() -> Result<(), Failure> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(run())
}

async fn run() -> Result<(), Failure> {
    let dir = cluster::on_disk()?;
    let cluster = Cluster::start_with(dir.path(), cluster::certus()?).await?;
    let channels = cluster.channels(CLIENTS).await?;
    let key = PrivateKey::generate(KeyType::Rsa(2048))?;
    println!("load {}", common::load());

    set_rule(&channels[0], &key, "client", JOB_SECS).await?;
    let jobs = number_of("--jobs", 10_000)?;
    let manager = cluster.members[0].child()?;
    println!("MiB of a manager: {:.1} at the start", manager.anonymous()? / 1024.0);
    for wave in 1..=3 {
        admit(&channels, requests(&key, "client", &format!("wave{wave}"), jobs)?).await?;
        while ClusterClient::new(channels[0].clone())
            .status(v1::StatusRequest::default())
            .await?
            .get_ref()
            .nodes
            > 2
        {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        Figure::new(
            format!("a manager's heap after {} short jobs", wave * jobs),
            manager.anonymous()? / 1024.0,
            "MiB",
        )
        .print();
    }

    set_rule(&channels[0], &key, "worker", 0).await?;
    let (mut by_token, mut by_rule) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let with_token = Requests::make(channels[0].clone(), &format!("token{round}"), JOINS_A_ROUND).await?;
        let with_jwt = requests(&key, "worker", &format!("rule{round}"), JOINS_A_ROUND)?;
        let start = cluster.cpu()?;
        cluster::issue(&channels, &with_token, Duration::MAX).await?;
        let middle = cluster.cpu()?;
        admit(&channels, with_jwt).await?;
        by_token.push((middle - start) * 1e6 / JOINS_A_ROUND as f64);
        by_rule.push((cluster.cpu()? - middle) * 1e6 / JOINS_A_ROUND as f64);
    }
    let (by_token, by_rule) = (median(by_token), median(by_rule));
    Figure::ratio("a join by a rule, over one by token", by_rule / by_token)
        .at_most(1.5)
        .being(by_rule, "µs")
        .print();
    Ok(())
}

async fn set_rule(
    channel: &Channel,
    key: &PrivateKey,
    role: &str,
    lifetime_secs: u32,
) -> Result<(), Failure> {
    let rule = v1::AdmissionRule {
        name: "jobs".into(),
        issuer: ISSUER.into(),
        keys: JwtKeys::new(vec![JwtKey::new(key.public_key().clone())]).to_jwks(),
        claims: vec![v1::Claim { name: "sub".into(), value: "job-*".into(), ..Default::default() }],
        role: role.into(),
        grant: "none".into(),
        id: "{sub}".into(),
        lifetime_secs,
        ..Default::default()
    };
    ClusterClient::new(channel.clone())
        .set_rule(v1::SetRuleRequest { rule: Some(rule), replace: true, force: false })
        .await?;
    Ok(())
}

fn requests(
    key: &PrivateKey,
    role: &str,
    prefix: &str,
    count: usize,
) -> Result<Vec<v1::AdmitRequest>, Failure> {
    let request = |number| {
        let claims = JwtClaims::new(
            ISSUER,
            &format!("job-{prefix}-{number}"),
            "spiffe://bench",
            certus_node::system_clock()(),
            Lifetime::from_minutes(5),
        );
        let token = claims.sign(&JwtSigner::Key(key))?.to_string();
        Ok(v1::AdmitRequest {
            token,
            role: role.into(),
            csr: Csr::make(&PrivateKey::generate(KeyType::P256)?, "job")?,
            ..Default::default()
        })
    };
    (0..count).map(request).collect()
}

async fn admit(channels: &[Channel], requests: Vec<v1::AdmitRequest>) -> Result<(), Failure> {
    let calls = requests.into_iter().zip(channels.iter().cycle()).map(|(request, channel)| async move {
        BootstrapClient::new(channel.clone()).admit(request).await.map(drop)
    });
    Ok(stream::iter(calls).buffer_unordered(CLIENTS).try_collect().await?)
}
