//! Revocations in nginx: the time from the start of `certus cert revoke` until it refuses the worker.
//!
//! One port of nginx asks the manager about each caller (`ssl_ocsp`). Another one has the revocation lists. A worker on
//! the same machine keeps them current, and makes nginx load them again (`publish`). `--rounds N` (10): each revokes
//! another worker.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use certus_pki::{Csr, pem};
use certus_wire::v1;
use certus_wire::v1::bootstrap_client::BootstrapClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::common;
use crate::common::authority::{Authority, Made, key};
use crate::common::child::{Child, free_port, is_installed};
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::{Failure, bare, number_of, quantile};

/// The pause between two requests to a port.
const AGAIN: Duration = Duration::from_millis(5);
/// Longer than anything here takes.
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn main() -> Result<(), Failure> {
    if !is_installed("nginx") {
        println!("nginx is not installed");
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(drive())
}

async fn drive() -> Result<(), Failure> {
    let rounds = number_of("--rounds", 10)?;
    let dir = cluster::on_disk()?;
    let dir = dir.path();
    let cluster = Cluster::start_public(dir, 1).await?;
    succeeds(certus(dir, "cluster operators create --data-dir m1 --id revoker --force")?.status()?)?;
    let _worker = publish(dir, &cluster).await?;
    let nginx = Nginx::start(dir, &cluster)?;
    println!("load {}, {rounds} rounds", common::load());
    let mut took = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        let id = format!("web-{round}");
        let client = join(dir, &cluster, &id).await?;
        for port in nginx.ports {
            answered(&client, port, "200").await?;
        }
        let begin = Instant::now();
        let mut revoke = certus(dir, &format!("cert revoke {id}"))?.spawn()?;
        let refused = nginx.ports.map(|port| answered(&client, port, "400"));
        for (took, refused) in took.iter_mut().zip(futures_util::future::try_join_all(refused).await?) {
            took.push((refused - begin).as_secs_f64() * 1e3);
        }
        succeeds(revoke.wait()?)?;
    }
    for (how, took) in ["OCSP", "a list"].iter().zip(&took) {
        let of = |share| quantile(took.iter().copied(), share);
        println!("revoked until refused by {how}, ms: median {:.0}, p99 {:.0}", of(0.5), of(0.99));
        Figure::new(format!("nginx refuses a revoked worker by {how}, p99"), of(0.99) / 1e3, "s")
            .at_most(3.0)
            .print();
    }
    Ok(())
}

/// A command of the operator, in the directory of the cluster.
fn certus(dir: &Path, line: &str) -> Result<Command, Failure> {
    let mut command = Command::new(cluster::certus()?);
    command.args(line.split(' ')).current_dir(dir).env("CERTUS_HOME", dir.join("home"));
    command.stdin(Stdio::null()).stdout(Stdio::null());
    Ok(command)
}

fn succeeds(status: std::process::ExitStatus) -> Result<(), Failure> {
    if status.success() { Ok(()) } else { Err(format!("a command failed: {status}").into()) }
}

/// Starts a worker that keeps the revocation lists for nginx. They exist when this returns.
async fn publish(dir: &Path, cluster: &Cluster) -> Result<Child, Failure> {
    let then = "test ! -e nginx.pid || kill -HUP $(cat nginx.pid)";
    std::fs::write(dir.join("worker.yaml"), format!("publish: {{crl: certus.crl, then: '{then}'}}\n"))?;
    std::fs::write(dir.join("token"), cluster.token("worker", None, 1).await?.reveal().as_bytes())?;
    let manager = cluster.members[0].address;
    let line = format!(
        "worker start --data-dir publisher --id publisher --manager {manager} --token-file token --config worker.yaml"
    );
    let worker = Child::running(certus(dir, &line)?.stderr(Stdio::null()).spawn()?, manager);
    let begin = Instant::now();
    while !dir.join("certus.crl").exists() {
        if begin.elapsed() > LIMIT {
            return Err("the worker wrote no revocation lists".into());
        }
        tokio::time::sleep(AGAIN).await;
    }
    Ok(worker)
}

/// nginx with a process that reloads. Stopped when dropped.
struct Nginx {
    process: Child,
    /// The one with OCSP, and the one with lists.
    ports: [SocketAddr; 2],
}

impl Nginx {
    fn start(dir: &Path, cluster: &Cluster) -> Result<Nginx, Failure> {
        Authority::new()?.write(dir, "server")?;
        let roots = cluster.bundle.roots().iter().map(|root| pem::encode(pem::CERTIFICATE, root.der()));
        std::fs::write(dir.join("roots.pem"), roots.collect::<String>())?;
        let (ports, manager) = ([free_port()?, free_port()?], cluster.members[0].public);
        let config = format!(
            "daemon off; pid nginx.pid; error_log stderr crit; events {{}}
             http {{
               access_log off; ssl_protocols TLSv1.3; ssl_session_tickets off;
               ssl_certificate server.chain.pem; ssl_certificate_key server.key.pem;
               ssl_client_certificate roots.pem; ssl_verify_client on; ssl_verify_depth 3;
               server {{
                 listen {} ssl; ssl_ocsp leaf; ssl_ocsp_responder http://{manager}/ocsp;
                 location / {{ return 200; }}
               }}
               server {{ listen {} ssl; ssl_crl certus.crl; location / {{ return 200; }} }}
             }}",
            ports[0], ports[1]
        );
        std::fs::write(dir.join("nginx.conf"), config)?;
        let mut command = Command::new("nginx");
        command.arg("-p").arg(dir).args(["-e", "stderr", "-c"]).arg(dir.join("nginx.conf"));
        Ok(Nginx { process: Child::program(command, ports[0])?, ports })
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        self.process.terminate();
    }
}

/// A new worker as a client of nginx.
async fn join(dir: &Path, cluster: &Cluster, id: &str) -> Result<TlsConnector, Failure> {
    let secret = cluster.token("worker", Some(id), 1).await?.secret().to_vec();
    let key = key()?;
    let csr = Csr::make(&key, id)?;
    let request = v1::JoinRequest { secret, role: "worker".to_owned(), id: id.to_owned(), csr };
    let channel = cluster.channel(cluster.members[0].address).await?;
    let chain = BootstrapClient::new(channel).join(request).await?.into_inner().chain;
    Ok(TlsConnector::from(bare::client_config_from(dir, &Made { key, chain })?))
}

/// Waits until a port answers with this HTTP status. Returns when it did.
async fn answered(client: &TlsConnector, port: SocketAddr, status: &str) -> Result<Instant, Failure> {
    let begin = Instant::now();
    loop {
        // nginx may close a connection while it reloads.
        let answer = ask(client, port).await;
        if answer.as_ref().is_ok_and(|answer| answer == status) {
            return Ok(Instant::now());
        }
        if begin.elapsed() > LIMIT {
            return Err(format!("{port} never answered {status}, but {answer:?}").into());
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Returns the HTTP status on a new connection.
async fn ask(client: &TlsConnector, port: SocketAddr) -> Result<String, Failure> {
    let tcp = TcpStream::connect(port).await?;
    tcp.set_nodelay(true)?;
    let mut tls = client.connect(bare::host()?, tcp).await?;
    tls.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut answer = [0; "HTTP/1.1 200".len()];
    tls.read_exact(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer[9..]).into_owned())
}
