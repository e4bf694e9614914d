//! Clusters of real managers: the release binary with a directory for each, and clients that request
//! certificates.
//!
//! Initialisation and joining run in this process, with the code of the command line. `certus manager start`
//! runs the managers. Every requested certificate is for a new key.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use certus_node::{IdentityDir, system_clock};
use certus_pki::{AcceptPolicy, Allow, Bundle, Csr, JoinToken, KeyType, Lifetime, PrivateKey, defaults};
use certus_server::init_cluster;
use certus_server::join;
use certus_server::{InitOptions, InitResult, JoinOptions, OperatorIdentity};
use certus_tls::{Client, ClientOptions, Clock, Identity, Publisher, Snapshot};
use certus_wire::v1;
use certus_wire::v1::bootstrap_client::BootstrapClient;
use certus_wire::v1::cluster_client::ClusterClient;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::Failure;
use super::child::{Child, free_port};

/// How long a manager may take to catch up with the log.
const READY_WITHIN: Duration = Duration::from_secs(1_800);
/// The interval for polling a condition.
const LOOK: Duration = Duration::from_millis(20);
/// The number of entries that a manager may lack: one append request has more.
const CAUGHT_UP: u64 = 64;
/// The uses of one token. A benchmark creates another when they are used up.
const TOKEN_USES: usize = 100_000;

/// The binary: `CERTUS_BIN`, or the one that Cargo built with the profile of this program.
pub(crate) fn certus() -> Result<PathBuf, Failure> {
    let built = super::profile_dir().ok().map(|dir| dir.join("certus"));
    let certus = std::env::var_os("CERTUS_BIN").map(PathBuf::from).or(built).unwrap_or_default();
    if certus.is_file() {
        Ok(certus)
    } else {
        Err(format!("the binary is missing: cargo build --profile {}", super::profile()?).into())
    }
}

/// A directory on a disk. Temporary directories are often in memory, where an fsync is free.
pub(crate) fn on_disk() -> Result<tempfile::TempDir, Failure> {
    let place = std::env::var_os("CERTUS_BENCH_DIR").map(PathBuf::from);
    let place = place.unwrap_or_else(|| PathBuf::from(env!("CARGO_TARGET_TMPDIR")));
    Ok(tempfile::tempdir_in(place)?)
}

/// A cluster in `dir`, and the credentials of its operator.
pub(crate) struct Cluster {
    dir: PathBuf,
    certus: PathBuf,
    pub(crate) members: Vec<Member>,
    pub(crate) client: Arc<Client>,
    pub(crate) bundle: Arc<Bundle>,
    publisher: Publisher,
    /// Whether its managers serve ACME and OCSP too.
    pub(crate) has_public_ports: bool,
}

/// One manager; stopped if `process` is `None`.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    /// Where it serves ACME and OCSP, in a cluster that does.
    pub(crate) public: SocketAddr,
    pub(crate) process: Option<Child>,
}

impl Member {
    fn new(name: &str, address: SocketAddr) -> Result<Member, Failure> {
        Ok(Member { name: name.to_owned(), address, public: free_port()?, process: None })
    }

    pub(crate) fn child(&self) -> Result<&Child, Failure> {
        self.process.as_ref().ok_or_else(|| format!("{} is not running", self.name).into())
    }
}

impl Cluster {
    /// Initialises a cluster at the time of `clock`, without starting a manager.
    pub(crate) async fn init(dir: &Path, clock: Clock) -> Result<(Cluster, OperatorIdentity), Failure> {
        Cluster::init_with(dir, clock, defaults::LEAF_LIFETIME).await
    }

    /// The same, with certificates of this lifetime.
    pub(crate) async fn init_with(
        dir: &Path,
        clock: Clock,
        leaf_lifetime: Lifetime,
    ) -> Result<(Cluster, OperatorIdentity), Failure> {
        let address = free_port()?;
        let (cluster, manager, operator) = ("bench".parse()?, "m1".parse()?, "op".parse()?);
        let mut options = InitOptions::new(cluster, dir.join("m1"), address, manager, operator);
        options.leaf_lifetime = leaf_lifetime;
        // One issuer signs a whole simulated year.
        options.issuer_lifetime = options.issuer_lifetime.max(Lifetime::from_secs(leaf_lifetime.secs() * 6));
        let InitResult { operator, .. } = init_cluster(&options, clock).await?;
        let bundle = Arc::new(Bundle::clone(&operator.bundle));
        let identity = Identity::new(&operator.key, operator.chain.clone())?;
        Ok((Cluster::new(dir, certus()?, address, identity, bundle)?, operator))
    }

    /// Initialises and starts a cluster of one manager with another build of `certus`.
    pub(crate) async fn start_with(dir: &Path, certus: PathBuf) -> Result<Cluster, Failure> {
        Cluster::start_with_options(dir, certus, 1, &[]).await
    }

    /// The same with `count` managers, and further options for `cluster init`.
    pub(crate) async fn start_with_options(
        dir: &Path,
        certus: PathBuf,
        count: usize,
        options: &[&str],
    ) -> Result<Cluster, Failure> {
        let address = free_port()?;
        let mut init = Command::new(&certus);
        init.env("CERTUS_HOME", dir.join("home"));
        init.args(["cluster", "init", "--no-start", "--name", "bench", "--id", "m1", "--listen"]);
        let output =
            init.arg(address.to_string()).arg("--data-dir").arg(dir.join("m1")).args(options).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        let operator = IdentityDir::at(dir.join("home/certs/cli")).load()?.ok_or("no operator was made")?;
        let identity = Identity::new(&operator.key, operator.chain)?;
        let mut cluster = Cluster::new(dir, certus, address, identity, Arc::new(operator.bundle))?;
        cluster.run_all(count).await?;
        Ok(cluster)
    }

    fn new(
        dir: &Path,
        certus: PathBuf,
        address: SocketAddr,
        identity: Identity,
        bundle: Arc<Bundle>,
    ) -> Result<Cluster, Failure> {
        let snapshot = Snapshot::new(Some(Arc::new(identity)), bundle.clone());
        let publisher = Publisher::new(snapshot, system_clock());
        let client = Arc::new(Client::new(publisher.credentials(), options_of_a_client()));
        let members = vec![Member::new("m1", address)?];
        Ok(Cluster {
            dir: dir.to_owned(),
            certus,
            members,
            client,
            bundle,
            publisher,
            has_public_ports: false,
        })
    }

    /// The same, with `count` running managers that are voters.
    pub(crate) async fn start(dir: &Path, count: usize) -> Result<Cluster, Failure> {
        let (mut cluster, _) = Cluster::init(dir, system_clock()).await?;
        cluster.run_all(count).await?;
        Ok(cluster)
    }

    /// The same. The managers serve ACME and OCSP too.
    pub(crate) async fn start_public(dir: &Path, count: usize) -> Result<Cluster, Failure> {
        let (mut cluster, _) = Cluster::init(dir, system_clock()).await?;
        cluster.has_public_ports = true;
        cluster.run_all(count).await?;
        Ok(cluster)
    }

    async fn run_all(&mut self, count: usize) -> Result<(), Failure> {
        self.run(0)?;
        self.trust_what_they_trust(2).await?;
        for number in 2..=count {
            self.join(&format!("m{number}")).await?;
        }
        self.wait_voters(count).await
    }

    pub(crate) fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Starts a manager with `certus manager start`.
    pub(crate) fn run(&mut self, place: usize) -> Result<(), Failure> {
        let data_dir = self.data_dir(&self.members[place].name);
        let mut command = Command::new(&self.certus);
        command.env("CERTUS_HOME", self.dir.join("home"));
        command.args(["manager", "start", "--data-dir"]).arg(data_dir);
        let member = &mut self.members[place];
        if self.has_public_ports {
            command.args(["--public-listen", &member.public.to_string()]);
        }
        member.process = Some(Child::program(command, member.address)?);
        Ok(())
    }

    /// Joins a manager and starts it. It becomes a voter when it has caught up.
    pub(crate) async fn join(&mut self, name: &str) -> Result<(), Failure> {
        let token = self.token("manager", Some(name), 1).await?;
        let managers = self.members.iter().map(|member| member.address.to_string()).collect();
        let address = free_port()?;
        let mut options = JoinOptions::new(self.data_dir(name), managers, name.parse()?, address);
        options.token = Some(token);
        join(&options).await?;
        self.members.push(Member::new(name, address)?);
        self.trust_what_they_trust(2 * self.members.len() - 1).await?;
        self.run(self.members.len() - 1)?;
        self.trust_what_they_trust(2 * self.members.len()).await
    }

    /// Updates the bundle once it has so many issuers. Each manager adds one, and then the next, which certifies the manager.
    pub(crate) async fn trust_what_they_trust(&mut self, issuers: usize) -> Result<(), Failure> {
        let channel = self.channel(self.members[0].address).await?;
        let mut client = ClusterClient::new(channel);
        loop {
            let bundle = client.bundle(v1::BundleRequest {}).await?.into_inner();
            if bundle.issuers.len() >= issuers {
                self.bundle = Arc::new(certus_wire::bundle_from_wire(&bundle)?);
                self.publisher.publish_bundle(self.bundle.clone())?;
                return Ok(());
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Waits until `count` managers are voters and have caught up with the leader.
    pub(crate) async fn wait_voters(&self, count: usize) -> Result<(), Failure> {
        let begin = Instant::now();
        while begin.elapsed() < READY_WITHIN {
            let seen = self.managers().await.unwrap_or_default();
            let ready = |manager: &&v1::Manager| {
                manager.voter && (manager.leader || manager.behind.is_some_and(|behind| behind < CAUGHT_UP))
            };
            if seen.iter().filter(ready).count() == count {
                return Ok(());
            }
            tokio::time::sleep(LOOK).await;
        }
        Err(format!("there are not {count} voters").into())
    }

    /// The managers as the leader reports them.
    pub(crate) async fn managers(&self) -> Result<Vec<v1::Manager>, Failure> {
        for member in self.members.iter().filter(|member| member.process.is_some()) {
            let Ok(channel) = self.channel(member.address).await else { continue };
            let reply = ClusterClient::new(channel).list_managers(v1::ListManagersRequest::default()).await;
            let Ok(reply) = reply else { continue };
            let managers = reply.into_inner().managers;
            // Only the leader knows the progress of each manager.
            let named = |manager: &v1::Manager| manager.leader && manager.node.ends_with(&member.name);
            if managers.iter().any(named) {
                return Ok(managers);
            }
        }
        Err("there is no leader".into())
    }

    /// The index of the leader.
    pub(crate) async fn leader(&self) -> Result<usize, Failure> {
        let managers = self.managers().await?;
        let leader = managers.iter().find(|manager| manager.leader).ok_or("there is no leader")?;
        let place = self.members.iter().position(|member| leader.node.ends_with(&member.name));
        place.ok_or_else(|| "the leader is unknown".into())
    }

    /// A connection of the operator.
    pub(crate) async fn channel(&self, to: SocketAddr) -> Result<Channel, Failure> {
        dial(self.client.clone(), to).await
    }

    /// `count` connections, distributed over the running managers.
    pub(crate) async fn channels(&self, count: usize) -> Result<Vec<Channel>, Failure> {
        let running: Vec<_> = self.members.iter().filter(|member| member.process.is_some()).collect();
        let mut channels = Vec::new();
        for place in 0..count {
            channels.push(self.channel(running[place % running.len()].address).await?);
        }
        Ok(channels)
    }

    pub(crate) async fn token(
        &self,
        role: &str,
        id: Option<&str>,
        uses: usize,
    ) -> Result<JoinToken, Failure> {
        let running = self.members.iter().find(|member| member.process.is_some());
        let channel = self.channel(running.ok_or("no manager runs")?.address).await?;
        token(channel, role, id, uses).await
    }

    /// The CPU time of all managers until now, in seconds.
    pub(crate) fn cpu(&self) -> Result<f64, Failure> {
        self.members.iter().map(|member| member.child()?.cpu()).sum()
    }
}

fn options_of_a_client() -> ClientOptions {
    let mut options = ClientOptions::new(AcceptPolicy::new(Allow::Anyone));
    options.alpn = vec![b"h2".to_vec()];
    options
}

/// A client of the API with these credentials.
pub(crate) fn client_of(publisher: &Publisher) -> Arc<Client> {
    Arc::new(Client::new(publisher.credentials(), options_of_a_client()))
}

pub(crate) async fn token(
    channel: Channel,
    role: &str,
    id: Option<&str>,
    uses: usize,
) -> Result<JoinToken, Failure> {
    let request = v1::CreateTokenRequest {
        role: role.to_owned(),
        id: id.map(str::to_owned),
        ttl_secs: 86_400,
        uses: u32::try_from(uses)?,
        ..Default::default()
    };
    Ok(ClusterClient::new(channel).create_token(request).await?.into_inner().token.parse()?)
}

pub(crate) async fn dial(client: Arc<Client>, address: SocketAddr) -> Result<Channel, Failure> {
    let connect = service_fn(move |_| {
        let client = client.clone();
        async move {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            let tls = client.connect(tcp).await.map_err(std::io::Error::other)?;
            Ok::<_, std::io::Error>(TokioIo::new(tls))
        }
    });
    Ok(Endpoint::from_static("http://certus").connect_with_connector(connect).await?)
}

/// Join requests, prepared in advance, each with a new key and the token of its batch.
pub(crate) struct Requests {
    all: Vec<v1::JoinRequest>,
    next: AtomicUsize,
}

impl Requests {
    pub(crate) async fn make(channel: Channel, prefix: &str, count: usize) -> Result<Arc<Requests>, Failure> {
        let token = token(channel, "worker", None, count.min(TOKEN_USES)).await?;
        let mut all = Vec::with_capacity(count);
        for number in 0..count {
            let id = format!("{prefix}-{number}");
            let csr = Csr::make(&PrivateKey::generate(KeyType::P256)?, &id)?;
            let secret = token.secret().to_vec();
            all.push(v1::JoinRequest { secret, role: "worker".to_owned(), id, csr });
        }
        Ok(Arc::new(Requests { all, next: AtomicUsize::new(0) }))
    }

    /// The next request; `None` when all are used.
    pub(crate) fn take(&self) -> Option<v1::JoinRequest> {
        self.all.get(self.next.fetch_add(1, Ordering::Relaxed)).cloned()
    }
}

/// Requests certificates on all channels for `slice`. Returns their number and the exact time.
pub(crate) async fn issue(
    channels: &[Channel],
    requests: &Arc<Requests>,
    slice: Duration,
) -> Result<(f64, Duration), Failure> {
    let begin = Instant::now();
    let mut clients = tokio::task::JoinSet::new();
    for channel in channels.iter().cloned() {
        let requests = requests.clone();
        clients.spawn(async move {
            let mut client = BootstrapClient::new(channel);
            let mut made = 0_u32;
            while begin.elapsed() < slice {
                let Some(request) = requests.take() else { break };
                client.join(request).await?;
                made += 1;
            }
            Ok::<u32, Failure>(made)
        });
    }
    let mut made = 0;
    while let Some(client) = clients.join_next().await {
        made += client??;
    }
    Ok((f64::from(made), begin.elapsed()))
}
