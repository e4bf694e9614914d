//! The cluster of `certus dev` and its tour: one manager, a caller, a single server and two replicas, on loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use certus_client::files::{IdentityDir, NodeDir};
use certus_client::home::{Home, KnownCluster, operator_id};
use certus_client::operator::ManagerClient;
use certus_node::{Backend, ForWorker, ListenerSpec, Node, NodeBuilder, PeerSpec, Settings, Transport};
use certus_pki::{ClusterName, Diagnostic, JoinToken, NodeId, Role, Root, ServiceName, SpiffeId, error_code};
use certus_runtime::clock::system_clock;
use certus_server::{InitOptions, Manager, ManagerOptions};
use certus_wire::v1;

use super::service::Service;
use crate::commands::cluster::init;

/// The name of the cluster.
pub(crate) const CLUSTER: &str = "dev";
/// The worker in front of the service.
pub(crate) const WEB_1: &str = "web-1";
/// The worker that may use the service.
pub(crate) const WEB_2: &str = "web-2";
/// The service with replicas.
pub(crate) const PAYMENTS: &str = "payments";
/// Its workers.
pub(crate) const REPLICAS: [&str; 2] = ["pay-1", "pay-2"];

/// Preferred ports; another one is used if one is taken.
const API_PORT: u16 = 7443;
const ENTRANCE_PORT: u16 = 9080;
const SERVICE_PORT: u16 = 8080;
const LISTENER_PORT: u16 = 9443;

/// How long open connections may continue at the end; the user waits for the prompt.
const DRAIN: Duration = Duration::from_millis(200);

/// The running cluster.
pub(crate) struct DevCluster {
    /// The working directory.
    pub(crate) dir: PathBuf,
    /// The operator's directory.
    pub(crate) home: Home,
    /// The cluster's root.
    pub(crate) root: Root,
    /// The manager.
    pub(crate) manager: Manager,
    /// The client with the operator's identity.
    pub(crate) managers: ManagerClient,
    /// The plain service.
    pub(crate) service: Service,
    workers: Option<(Node, Node)>,
    replicas: Vec<(Node, Service)>,
}

impl DevCluster {
    /// Initialises a cluster in `dir`, or opens an existing one, and runs its manager.
    pub(crate) async fn open(dir: &Path) -> Result<DevCluster, Diagnostic> {
        let home = Home::in_dir(dir);
        let data = dir.join("manager");
        let name: ClusterName = parsed(CLUSTER)?;
        if !certus_server::has_manager(&data) {
            let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, API_PORT));
            let options = InitOptions::new(name.clone(), data.clone(), listen, parsed("m1")?, operator_id());
            let created = certus_server::init_cluster(&options, system_clock()).await?;
            init::keep(&home, &name, &created, &listen.to_string())?;
        }
        let manager = on_free_port(API_PORT, |listen| {
            let mut options = ManagerOptions::new(data.clone());
            options.listen = Some(listen);
            Manager::start(options)
        })
        .await?;
        home.remember(KnownCluster::new(&name, manager.address().to_string(), manager.pin()))?;
        let managers = ManagerClient::of(&home, &[]).await?;
        let bundle = managers.bundle().await?;
        let root = bundle.roots().iter().find(|root| root.key_hash() == manager.pin()).cloned();
        let root = root.ok_or_else(|| {
            Diagnostic::new(error_code::BAD_MESSAGE, "the manager's trust bundle does not contain its root")
        })?;
        let service = Service::start(WEB_1, SERVICE_PORT).await?;
        Ok(DevCluster {
            dir: dir.to_owned(),
            home,
            root,
            manager,
            managers,
            service,
            workers: None,
            replicas: Vec::new(),
        })
    }

    /// Starts all workers, each with its own token.
    pub(crate) async fn join(&mut self) -> Result<(), Diagnostic> {
        let (start, allowed) = (self.worker(WEB_1, None).await?, worker(WEB_2)?);
        let first = on_free_port(LISTENER_PORT, |listen| {
            let (forward, allow) = (Backend::Tcp(self.service.address().to_string()), allowed.clone().into());
            let listener = ListenerSpec::new("web", Transport::Tcp, listen.to_string(), forward, allow);
            start(vec![listener], Vec::new()).start()
        })
        .await?;
        let payments: ServiceName = parsed(PAYMENTS)?;
        for id in REPLICAS {
            let service = Service::start(id, 0).await?;
            let (forward, allow) = (Backend::Tcp(service.address().to_string()), allowed.clone().into());
            let listener =
                ListenerSpec::new(PAYMENTS, Transport::OF_SERVICES, NOWHERE.to_string(), forward, allow);
            let start = self.worker(id, Some(&payments)).await?;
            let node = start(vec![listener.replica_of(payments.clone())], Vec::new()).start().await;
            self.replicas.push((node?, service));
        }
        let (start, expected) = (self.worker(WEB_2, None).await?, worker(WEB_1)?);
        let second = on_free_port(ENTRANCE_PORT, |listen| {
            let address = bound(&first).to_string();
            let peer = PeerSpec::new("web", expected.clone(), Transport::Tcp, address, listen.to_string());
            let next = SocketAddr::new(listen.ip(), if listen.port() == 0 { 0 } else { listen.port() + 1 });
            start(Vec::new(), vec![peer, PeerSpec::of_service(payments.clone(), next.to_string())]).start()
        })
        .await?;
        self.workers = Some((first, second));
        Ok(())
    }

    /// Returns the worker in front of the service.
    pub(crate) fn first(&self) -> Option<&Node> {
        self.workers.as_ref().map(|(first, _)| first)
    }

    /// Returns the address where web-1 accepts mutual TLS.
    pub(crate) fn listener(&self) -> SocketAddr {
        self.workers.as_ref().map_or(NOWHERE, |(first, _)| bound(first))
    }

    /// Returns the address where web-2 accepts plain connections.
    pub(crate) fn entrance(&self) -> SocketAddr {
        self.workers.as_ref().map_or(NOWHERE, |(_, second)| bound(second))
    }

    /// Returns the address where web-2 accepts plain connections for the replicas.
    pub(crate) fn entrance_of_replicas(&self) -> SocketAddr {
        self.workers.as_ref().and_then(|(_, second)| second.bound(PAYMENTS)).unwrap_or(NOWHERE)
    }

    /// Ends the last replica without a drain, as a crash would.
    pub(crate) async fn kill_replica(&mut self) {
        if let Some((node, _service)) = self.replicas.pop() {
            node.shutdown_within(Duration::ZERO).await;
        }
    }

    /// Returns the identity directory of a worker.
    pub(crate) fn files(&self, id: &str) -> IdentityDir {
        IdentityDir::at(self.dir.join(id).join("certs").join(format!("worker-{id}")))
    }

    /// Creates a token for one worker, as the operator. With `replace`, it also admits a worker of this id that
    /// was revoked.
    pub(crate) async fn token(
        &self,
        id: &str,
        member_of: Option<&ServiceName>,
        replace: bool,
    ) -> Result<JoinToken, Diagnostic> {
        let request = v1::CreateTokenRequest {
            grant: String::new(),
            role: Role::Worker.to_string(),
            id: Some(id.to_owned()),
            sans: member_of.iter().map(|service| service.san().to_string()).collect(),
            ttl_secs: certus_pki::defaults::TOKEN_TTL.secs(),
            uses: 1,
            replace,
            subject: None,
            keeps_grant: false,
        };
        let reply = self.managers.create_token(request).await?;
        let text = zeroize::Zeroizing::new(reply.token);
        text.parse().map_err(|error: certus_pki::token::TokenError| {
            Diagnostic::new(error_code::BAD_MESSAGE, error.to_string())
        })
    }

    /// Stops the workers, then the manager.
    pub(crate) async fn shut_down(self) {
        if let Some((first, second)) = self.workers {
            tokio::join!(second.shutdown_within(DRAIN), first.shutdown_within(DRAIN));
        }
        for (node, _service) in self.replicas {
            node.shutdown_within(DRAIN).await;
        }
        if let Err(error) = self.manager.shutdown().await {
            tracing::warn!(%error, "could not close the manager's store");
        }
    }

    /// Returns a function that builds the worker `id` with these listeners and peers.
    async fn worker(
        &self,
        id: &str,
        member_of: Option<&ServiceName>,
    ) -> Result<impl Fn(Vec<ListenerSpec>, Vec<PeerSpec>) -> NodeBuilder<ForWorker> + use<>, Diagnostic> {
        let data = self.dir.join(id);
        let node: NodeId = parsed(id)?;
        let enrolled = NodeDir::open(&data).and_then(|dir| dir.enrolled(Role::Worker))?;
        // A worker with a certificate needs the token only if it was revoked the last time.
        let token = self.token(id, member_of, enrolled.contains(&node)).await?;
        let manager = self.manager.address().to_string();
        Ok(move |listeners, peers| {
            let mut settings = Settings::default();
            (settings.managers, settings.listeners, settings.peers) =
                (vec![manager.clone()], listeners, peers);
            NodeBuilder::worker(&data).id(Some(node.clone())).token(Some(token.clone())).settings(settings)
        })
    }
}

const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

fn bound(node: &Node) -> SocketAddr {
    node.bound("web").unwrap_or(NOWHERE)
}

/// Returns the identity of a worker.
pub(crate) fn worker(id: &str) -> Result<SpiffeId, Diagnostic> {
    parsed(&format!("spiffe://{CLUSTER}/worker/{id}"))
}

/// Starts something on the preferred loopback port, or on any if that is taken.
async fn on_free_port<T, E: Into<Diagnostic>, F: Future<Output = Result<T, E>>>(
    preferred: u16,
    start: impl Fn(SocketAddr) -> F,
) -> Result<T, Diagnostic> {
    match start(SocketAddr::from((Ipv4Addr::LOCALHOST, preferred))).await.map_err(Into::into) {
        Err(why) if why.code == error_code::LISTEN => start(NOWHERE).await.map_err(Into::into),
        started => started,
    }
}

/// Parses a constant of this program.
pub(crate) fn parsed<T: std::str::FromStr>(text: &str) -> Result<T, Diagnostic>
where
    T::Err: std::fmt::Display,
{
    text.parse().map_err(|error: T::Err| Diagnostic::new(error_code::BAD_NAME, error.to_string()))
}
