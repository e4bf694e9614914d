//! ACME orders: the CPU time of one manager and of three for each, compared with pebble and with Caddy's ACME server.
//!
//! The same client orders certificates for 127.0.0.1 from all of them, on connections that stay open. The ratios are
//! those of the order and its certificate. The proof of the name is measured apart, because it is not the same work:
//! managers need none if the token says so (`--proven`), pebble accepts every proof (`PEBBLE_VA_ALWAYS_VALID`), and
//! Caddy cannot leave it out. It asks this program at port 80, which usually only root can open. pebble records nothing
//! on disk.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use base64ct::{Base64UrlUnpadded, Encoding};
use bytes::Bytes;
use certus_pki::{AltName, Csr, Names, Subject};
use certus_wire::v1;
use certus_wire::v1::cluster_client::ClusterClient;
use futures_util::future::try_join_all;
use http::header::HOST;
use http::{HeaderValue, Request};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use instant_acme::{
    Account, BodyWrapper, BytesResponse, ChallengeType, Error, ExternalAccountKey, HttpClient, Identifier,
    NewAccount, NewOrder, Order, OrderStatus,
};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

use crate::common;
use crate::common::authority::{Authority, key};
use crate::common::child::{Child, free_port, is_installed};
use crate::common::cluster::{self, Cluster};
use crate::common::figure::Figure;
use crate::common::{Failure, long, median};

/// The name in all certificates.
const NAME: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// Concurrent clients. Each has its own account, connection and address.
const CLIENTS: u8 = 16;
/// The orders of one client in a round, with four requests each. A manager accepts 200 at once from one address.
const ORDERS: u8 = 20;
/// The pause before a client asks again for what is not ready.
const AGAIN: Duration = Duration::from_millis(50);

pub(crate) fn main() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(drive())
}

async fn drive() -> Result<(), Failure> {
    let rounds = if long() { 11 } else { 5 };
    let mut servers = vec![Server::managers("one manager", 1).await?, Server::managers("three", 3).await?];
    if is_installed("pebble") {
        servers.push(Server::other("pebble", "/dir", pebble)?);
    } else {
        println!("pebble is not installed: omitted");
    }
    if !is_installed("caddy") {
        println!("Caddy is not installed: omitted");
    } else if let Err(error) = answer_proofs().await {
        println!("Caddy is omitted, because port 80 cannot be opened: {error}");
    } else {
        servers.push(Server::other("Caddy", "/acme/local/directory", caddy)?);
    }

    println!("load {}, {rounds} rounds of {} orders", common::load(), u16::from(CLIENTS) * u16::from(ORDERS));
    println!("CPU milliseconds for an order and its certificate + for its proof, over all processes");
    let names = servers.iter().map(|server| format!("{:>16}", server.name));
    println!("{:<8}{}", "round", names.collect::<String>());
    let mut all = Vec::new();
    for round in 1..=rounds {
        let mut row = Vec::new();
        for server in &servers {
            row.push(server.measure(round).await?);
        }
        print_row(&round.to_string(), &row);
        all.push(row);
    }
    let of = |place: usize, what: fn(&Figures) -> f64| median(all.iter().map(|row| what(&row[place])));
    let medians = (0..servers.len())
        .map(|place| Figures { order: of(place, |f| f.order), proof: of(place, |f| f.proof) });
    print_row("median", &medians.collect::<Vec<_>>());
    for (place, other) in servers.iter().enumerate().skip(2) {
        let ratio = |ours: usize| median(all.iter().map(|row| row[ours].order / row[place].order));
        for (ours, who, aim) in [(0, "one manager", 0.25), (1, "three managers", 0.5)] {
            Figure::ratio(format!("an ACME order, {who}, over {}", other.name), ratio(ours))
                .at_most((other.name == "pebble").then_some(aim))
                .being(of(ours, |f| f.order), "ms")
                .print();
        }
    }
    Ok(())
}

fn print_row(name: &str, row: &[Figures]) {
    let cells = row.iter().map(|one| format!("{:>16}", format!("{:.2} + {:.2}", one.order, one.proof)));
    println!("{name:<8}{}", cells.collect::<String>());
}

/// Milliseconds of CPU for each order.
struct Figures {
    /// The order itself and its certificate.
    order: f64,
    proof: f64,
}

/// An ACME server.
struct Server {
    name: &'static str,
    processes: Vec<Child>,
    /// The URL of each manager's directory, or of the only one.
    directories: Vec<String>,
    /// Trusts its root.
    tls: TlsConnector,
    binding: Option<ExternalAccountKey>,
    _dir: TempDir,
}

impl Server {
    async fn managers(name: &'static str, count: usize) -> Result<Server, Failure> {
        let dir = cluster::on_disk()?;
        let mut cluster = Cluster::start_public(dir.path(), count).await?;
        let channel = cluster.channel(cluster.members[0].address).await?;
        let request = v1::CreateServiceTokenRequest {
            sans: vec![NAME.to_string()],
            ttl_secs: 86_400,
            uses: 10_000,
            proven: true,
            ..Default::default()
        };
        let token = ClusterClient::new(channel).create_service_token(request).await?.into_inner();
        if !token.not_ready.is_empty() {
            return Err(format!("{:?} cannot issue certificates to services yet", token.not_ready).into());
        }
        let id: String = token.id.iter().map(|byte| format!("{byte:02x}")).collect();
        let secret = Base64UrlUnpadded::decode_vec(&token.hmac_key)?;
        let directory = |member: &cluster::Member| format!("https://{}/acme/directory", member.public);
        Ok(Server {
            name,
            directories: cluster.members.iter().map(directory).collect(),
            processes: cluster.members.iter_mut().filter_map(|member| member.process.take()).collect(),
            tls: trusting(cluster.bundle.roots().iter().map(|root| root.der()))?,
            binding: Some(ExternalAccountKey::new(id, &secret)),
            _dir: dir,
        })
    }

    /// Another program, with the path of its directory. `prepare` writes its configuration.
    fn other(
        name: &'static str,
        path: &str,
        prepare: fn(&Path, SocketAddr) -> std::io::Result<Command>,
    ) -> Result<Server, Failure> {
        let (dir, authority, address) = (cluster::on_disk()?, Authority::new()?, free_port()?);
        authority.write(dir.path(), "server")?;
        let mut command = prepare(dir.path(), address)?;
        command.current_dir(dir.path());
        Ok(Server {
            name,
            directories: vec![format!("https://localhost:{}{path}", address.port())],
            processes: vec![Child::program(command, address)?],
            tls: trusting([authority.root_der()])?,
            binding: None,
            _dir: dir,
        })
    }

    /// The CPU time of its processes until now, in seconds.
    fn cpu(&self) -> Result<f64, Failure> {
        self.processes.iter().map(Child::cpu).sum()
    }

    /// All clients do one step before any of them does the next.
    async fn measure(&self, round: u8) -> Result<Figures, Failure> {
        let accounts = try_join_all((1..=CLIENTS).map(|client| self.account(round, client))).await?;
        let begin = self.cpu()?;
        let mut orders = try_join_all(accounts.iter().map(order)).await?;
        let ordered = self.cpu()?;
        try_join_all(orders.iter_mut().map(|orders| prove(orders))).await?;
        let proven = self.cpu()?;
        try_join_all(orders.iter_mut().map(|orders| finish(orders))).await?;
        let end = self.cpu()?;
        let each = |secs: f64| secs * 1e3 / (f64::from(CLIENTS) * f64::from(ORDERS));
        Ok(Figures { order: each(ordered - begin + end - proven), proof: each(proven - ordered) })
    }

    /// A new account, whose client calls from its own address.
    async fn account(&self, round: u8, client: u8) -> Result<Account, Failure> {
        let directory = &self.directories[usize::from(client) % self.directories.len()];
        let connection = Connection::open(&self.tls, directory, Ipv4Addr::new(127, 0, round, client)).await?;
        let new = NewAccount { contact: &[], terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(Box::new(connection));
        Ok(builder.create(&new, directory.clone(), self.binding.as_ref()).await?.0)
    }
}

/// pebble without the refusals and pauses that test clients.
fn pebble(dir: &Path, address: SocketAddr) -> std::io::Result<Command> {
    let config = format!(
        r#"{{"pebble": {{"listenAddress": "{address}", "certificate": "server.chain.pem", "privateKey": "server.key.pem"}}}}"#
    );
    std::fs::write(dir.join("pebble.json"), config)?;
    let mut command = Command::new("pebble");
    command.args(["-config", "pebble.json"]).env("PEBBLE_VA_ALWAYS_VALID", "1").env("PEBBLE_VA_NOSLEEP", "1");
    command.env("PEBBLE_WFE_NONCEREJECT", "0").env("PEBBLE_AUTHZREUSE", "0");
    Ok(command)
}

/// Caddy with its internal CA, which this machine does not trust.
fn caddy(dir: &Path, address: SocketAddr) -> std::io::Result<Command> {
    let config = format!(
        "{{\n  admin off\n  auto_https off\n  skip_install_trust\n}}\nhttps://localhost:{} {{\n  bind {}\n  \
         tls server.chain.pem server.key.pem\n  acme_server\n}}\n",
        address.port(),
        address.ip()
    );
    std::fs::write(dir.join("Caddyfile"), config)?;
    let mut command = Command::new("caddy");
    command.args(["run", "--config", "Caddyfile"]);
    for name in ["HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"] {
        command.env(name, dir);
    }
    Ok(command)
}

fn trusting<'a>(roots: impl IntoIterator<Item = &'a [u8]>) -> Result<TlsConnector, Failure> {
    let mut store = RootCertStore::empty();
    for root in roots {
        store.add(CertificateDer::from(root.to_vec()))?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(store)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

async fn order(account: &Account) -> Result<Vec<Order>, Failure> {
    let names = [Identifier::Ip(NAME.into())];
    let mut orders = Vec::new();
    for _ in 0..ORDERS {
        orders.push(account.new_order(&NewOrder::new(&names)).await?);
    }
    Ok(orders)
}

/// Proves the name of each order that needs it.
async fn prove(orders: &mut [Order]) -> Result<(), Failure> {
    for order in orders {
        if order.state().status == OrderStatus::Ready {
            continue;
        }
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            let challenge = authorization.challenge(ChallengeType::Http01);
            let mut challenge = challenge.ok_or("the server does not offer http-01")?;
            let proof = challenge.key_authorization().as_str().to_owned();
            PROOFS.lock().insert(challenge.token.clone(), proof);
            challenge.set_ready().await?;
        }
        while order.refresh().await?.status == OrderStatus::Pending {
            tokio::time::sleep(AGAIN).await;
        }
    }
    Ok(())
}

/// Gets the certificate of each order.
async fn finish(orders: &mut [Order]) -> Result<(), Failure> {
    let names = Names::new([AltName::Ip(NAME.into())])?;
    for order in orders {
        order.finalize_csr(&Csr::make_for(&key()?, &Subject::empty(), &names)?).await?;
        while order.state().status == OrderStatus::Processing {
            tokio::time::sleep(AGAIN).await;
            order.refresh().await?;
        }
        order.certificate().await?.ok_or("the order has no certificate")?;
    }
    Ok(())
}

/// The proofs of all orders, by their tokens.
static PROOFS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Answers servers that check a proof by `http-01`.
async fn answer_proofs() -> std::io::Result<()> {
    let listener = TcpListener::bind((NAME, 80)).await?;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(answer_proof(tcp));
        }
    });
    Ok(())
}

async fn answer_proof(mut tcp: TcpStream) -> std::io::Result<()> {
    let mut lines = BufReader::new(&mut tcp).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let token = request.split(' ').nth(1).and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    let proof = PROOFS.lock().get(token).cloned().unwrap_or_default();
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", proof.len());
    tcp.write_all((head + &proof).as_bytes()).await
}

/// The connection of one client.
struct Connection(Arc<tokio::sync::Mutex<SendRequest<BodyWrapper<Bytes>>>>);

impl Connection {
    async fn open(tls: &TlsConnector, url: &str, from: Ipv4Addr) -> Result<Connection, Failure> {
        let server = url.split('/').nth(2).and_then(|server| server.rsplit_once(':'));
        let (host, port) = server.ok_or("the URL has no port")?;
        let socket = TcpSocket::new_v4()?;
        socket.bind((from, 0).into())?;
        let tcp = socket.connect((NAME, port.parse()?).into()).await?;
        tcp.set_nodelay(true)?;
        let tls = tls.connect(ServerName::try_from(host.to_owned())?, tcp).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(tls)).await?;
        tokio::spawn(connection);
        Ok(Connection(Arc::new(tokio::sync::Mutex::new(sender))))
    }
}

impl HttpClient for Connection {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let sender = self.0.clone();
        let answer = async move {
            let (mut head, body) = request.into_parts();
            let host = head.uri.authority().ok_or("the URL has no host")?;
            head.headers.insert(HOST, HeaderValue::from_str(host.as_str())?);
            head.uri = head.uri.path().parse()?;
            let mut sender = sender.lock().await;
            sender.ready().await?;
            Ok::<_, Failure>(sender.send_request(Request::from_parts(head, body)).await?)
        };
        Box::pin(async move { answer.await.map(BytesResponse::from).map_err(Error::Other) })
    }
}
