//! `cert sign --cluster`: the CPU time of one manager for each certificate, compared with OpenBao's `pki/sign` on Raft
//! storage.
//!
//! Both sign P-256 requests with a P-256 key, authenticate the client, and record each certificate durably. The manager
//! also speaks TLS and writes an audit record; OpenBao does neither here.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use certus_pki::{Csr, Subject};
use certus_wire::v1;
use certus_wire::v1::cluster_client::ClusterClient;
use futures_util::future::try_join_all;

use crate::common;
use crate::common::authority::key;
use crate::common::child::{Child, free_port, is_installed};
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::http_signer::{self, Requests};
use crate::common::{Failure, median};

/// The certificates of one round: enough for the clock of CPU time, which counts in 10 ms.
const CERTIFICATES: usize = 1_600;
const ROUNDS: usize = 3;
/// One person at a time, and a script.
const CLIENTS: [usize; 2] = [1, 16];

pub(crate) fn main() -> Result<(), Failure> {
    if !is_installed("bao") {
        return Err("OpenBao is not installed".into());
    }
    common::runtime()?.block_on(compare())
}

async fn compare() -> Result<(), Failure> {
    let dir = cluster::on_disk()?;
    let cluster = Cluster::start(dir.path(), 1).await?;
    let (bao, token) = start_openbao(dir.path())?;
    println!("CPU for a certificate in microseconds, median of {ROUNDS} rounds; load {}", common::load());
    println!("{:>7} {:>8} {:>8} {:>6}", "clients", "Certus", "OpenBao", "ratio");
    for clients in CLIENTS {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push((
                sign_at_manager(&cluster, clients).await?,
                sign_at_openbao(&bao, &token, clients).await?,
            ));
        }
        let micros = |seconds: f64| seconds * 1e6 / CERTIFICATES as f64;
        let own = median(rounds.iter().map(|round| micros(round.0)));
        let other = median(rounds.iter().map(|round| micros(round.1)));
        let ratio = median(rounds.iter().map(|(own, other)| own / other));
        println!("{clients:>7} {own:>8.0} {other:>8.0} {ratio:>6.2}");
        Figure::ratio(format!("a certificate, {clients} at a time, over OpenBao"), ratio)
            .at_most(if clients == 1 { 0.5 } else { 0.25 })
            .being(own, "µs")
            .print();
    }
    Ok(())
}

/// Returns the manager's CPU time for one round.
async fn sign_at_manager(cluster: &Cluster, clients: usize) -> Result<f64, Failure> {
    let request = |number| {
        let name = format!("web-{number}");
        let (csr, subject) = (Csr::make(&key()?, &name)?, Subject::common_name(&name)?.der().to_vec());
        Ok(v1::SignRequest {
            csr,
            subject,
            names: vec![name],
            profile: "mutual".to_owned(),
            lifetime_secs: 0,
        })
    };
    let requests = (0..CERTIFICATES).map(request).collect::<Result<Vec<_>, Failure>>()?;
    let channels = cluster.channels(clients).await?;
    let before = cluster.cpu()?;
    let client = |(channel, requests): (_, &[v1::SignRequest])| {
        let (mut client, requests) = (ClusterClient::new(channel), requests.to_vec());
        async move {
            for request in requests {
                client.sign(request).await?;
            }
            Ok::<_, Failure>(())
        }
    };
    try_join_all(channels.into_iter().zip(requests.chunks(CERTIFICATES / clients)).map(client)).await?;
    Ok(cluster.cpu()? - before)
}

/// Returns OpenBao's CPU time for one round.
async fn sign_at_openbao(bao: &Child, token: &str, clients: usize) -> Result<f64, Failure> {
    let body = |name: &str, csr: &str| format!(r#"{{"csr":"{csr}","common_name":"{name}"}}"#);
    let requests =
        Requests::make(CERTIFICATES, "/v1/pki/sign/web", &format!("X-Vault-Token: {token}\r\n"), body)?;
    let before = bao.cpu()?;
    http_signer::issue(bao.address, clients, &requests, Duration::MAX).await?;
    Ok(bao.cpu()? - before)
}

/// Starts and unseals one server with a root and a role. Returns it with its root token.
fn start_openbao(dir: &Path) -> Result<(Child, String), Failure> {
    let (address, peers) = (free_port()?, free_port()?);
    std::fs::create_dir(dir.join("bao"))?;
    let config = format!(
        r#"{{"storage": {{"raft": {{"path": "bao"}}}}, "api_addr": "http://{address}", "cluster_addr": "https://{peers}",
            "listener": {{"tcp": {{"address": "{address}", "cluster_address": "{peers}", "tls_disable": true}}}}}}"#
    );
    std::fs::write(dir.join("bao.json"), config)?;
    let mut server = Command::new("bao");
    server.current_dir(dir).args(["server", "-config", "bao.json"]);
    let server = Child::program(server, address)?;
    let bao = |token: &str, line: &str| {
        let mut command = Command::new("bao");
        command.env("BAO_ADDR", format!("http://{address}")).env("BAO_TOKEN", token);
        let output = command.args(line.split(' ')).output()?;
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout)?),
            false => Err(Failure::from(format!("bao {line}: {}", String::from_utf8_lossy(&output.stderr)))),
        }
    };
    let keys = bao("", "operator init -key-shares=1 -key-threshold=1")?;
    let value =
        |label: &str| keys.lines().find_map(|line| line.strip_prefix(label)).ok_or("bao printed no keys");
    bao("", &format!("operator unseal {}", value("Unseal Key 1: ")?))?;
    let token = value("Initial Root Token: ")?;
    // The server refuses requests until it has elected itself.
    let mut attempts = (0..100).map(|_| {
        std::thread::sleep(Duration::from_millis(200));
        bao(token, "secrets enable -max-lease-ttl=87600h pki")
    });
    attempts.find(Result::is_ok).ok_or("OpenBao did not become the leader")??;
    bao(token, "write pki/root/generate/internal common_name=bench key_type=ec key_bits=256 ttl=87600h")?;
    bao(token, "write pki/roles/web allow_any_name=true key_type=ec key_bits=256 ttl=2160h")?;
    Ok((server, token.to_owned()))
}
