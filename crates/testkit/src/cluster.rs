//! A real cluster in this process: a manager on loopback, an operator, and nodes that join.
//!
//! Nothing is simulated: it uses the sockets, files and TLS of the daemons.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use certus_node::{Api, ApiError, Node, NodeBuilder, Settings, StartError, system_clock};
use certus_pki::{Bundle, Certificate, JoinToken, Lifetime, NodeId, PrivateKey, UnixTime, defaults};
use certus_server::{
    InitOptions, InitResult, JoinManagerError, JoinOptions, Manager, ManagerJoined, ManagerOptions,
    OperatorIdentity, PublicListen, init_cluster, join,
};
use certus_tls::{Clock, Credentials, Identity, Publisher, Snapshot};
use certus_wire::v1;
use tempfile::TempDir;
use test_requirements::{free_address, isolation};

/// What a worker is started with.
#[derive(Clone)]
pub struct WorkerOptions {
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Its id.
    pub id: Option<NodeId>,
    /// Its join token.
    pub token: Option<JoinToken>,
    /// Its clock.
    pub clock: Clock,
    /// Its settings.
    pub settings: Settings,
}

impl WorkerOptions {
    /// Starts the worker.
    pub async fn start(self) -> Result<Node, StartError> {
        let worker = NodeBuilder::worker(self.data_dir).id(self.id).token(self.token);
        worker.clock(self.clock).settings(self.settings).start().await
    }
}

/// A cluster with a running manager.
pub struct Cluster {
    dir: TempDir,
    manager: Option<Manager>,
    others: BTreeMap<String, Manager>,
    address: SocketAddr,
    operator: Operator,
    /// The seconds by which all clocks are ahead of the machine's clock.
    shift: Arc<AtomicI64>,
}

/// A client of the managers' API, with its credentials and their publisher.
pub struct Operator {
    publisher: Publisher,
    api: Api,
    /// The certificate chain, leaf first.
    pub chain: Vec<Vec<u8>>,
}

impl Operator {
    /// The identity in its certificate.
    pub fn identity(&self) -> Option<certus_pki::SpiffeId> {
        certus_pki::Certificate::from_der(self.chain.first()?).ok()?.identity().ok()
    }

    /// Creates a client with these credentials.
    pub fn new(key: &PrivateKey, chain: Vec<Vec<u8>>, bundle: Bundle, address: SocketAddr) -> Operator {
        Operator::with_clock(key, chain, bundle, address, system_clock())
    }

    fn with_clock(
        key: &PrivateKey,
        chain: Vec<Vec<u8>>,
        bundle: Bundle,
        address: SocketAddr,
        clock: Clock,
    ) -> Operator {
        let identity = Identity::new(key, chain.clone()).expect("key and chain belong together");
        let snapshot = Snapshot::new(Some(Arc::new(identity)), Arc::new(bundle));
        let publisher = Publisher::new(snapshot, clock);
        let api = Api::new(vec![address.to_string()], publisher.credentials());
        Operator { publisher, api, chain }
    }

    /// The client of the managers' API.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// Its credentials.
    pub fn credentials(&self) -> Credentials {
        self.publisher.credentials()
    }
}

impl Cluster {
    /// Starts a new cluster named `prod` with leaf certificates of 90 days.
    pub async fn start() -> Cluster {
        Cluster::with_leaf_lifetime(defaults::LEAF_LIFETIME).await
    }

    /// Starts a cluster with another lifetime of leaf certificates.
    pub async fn with_leaf_lifetime(leaf_lifetime: Lifetime) -> Cluster {
        Cluster::with_lifetimes(leaf_lifetime, defaults::ISSUER_LIFETIME).await
    }

    /// Starts a cluster with other lifetimes of leaf certificates and issuers.
    pub async fn with_lifetimes(leaf_lifetime: Lifetime, issuer_lifetime: Lifetime) -> Cluster {
        Cluster::days_ago(0, leaf_lifetime, issuer_lifetime).await
    }

    /// Starts a cluster in the past: all clocks are `days` behind until [`Cluster::today`].
    pub async fn days_ago(days: u32, leaf_lifetime: Lifetime, issuer_lifetime: Lifetime) -> Cluster {
        isolation::wait_for_turn();
        let shift = Arc::new(AtomicI64::new(-i64::from(Lifetime::from_days(days).secs())));
        let clock = shifted(&shift);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir = dir.path().join("m1");
        let parse = |id: &str| id.parse::<NodeId>().expect("a node id");
        let name = "prod".parse().expect("a cluster name");
        let mut options =
            InitOptions::new(name, data_dir.clone(), free_address(), parse("m1"), parse("cli-test"));
        options.leaf_lifetime = leaf_lifetime;
        options.issuer_lifetime = issuer_lifetime;
        let InitResult { operator, .. } =
            init_cluster(&options, clock.clone()).await.expect("the cluster is initialised");
        let mut options = manager_options(data_dir);
        options.clock = clock.clone();
        let manager = Manager::start(options).await.expect("the manager starts");
        let address = manager.address();
        let OperatorIdentity { key, chain, bundle, .. } = operator;
        // A compromise would cut a connection from before that move.
        let has_moved =
            async || manager.credentials().current().identity().is_some_and(|own| own.chain()[1] != chain[1]);
        eventually("the manager's certificate is from its next issuer", has_moved).await;
        let operator = Operator::with_clock(&key, chain, bundle, address, clock);
        Cluster { dir, manager: Some(manager), others: BTreeMap::new(), address, operator, shift }
    }

    /// Corrects all clocks.
    pub fn today(&self) {
        self.shift.store(0, Ordering::Relaxed);
    }

    /// Moves all clocks forward. Timers are monotonic, so an idle node may need 30 s to notice it.
    pub fn advance_clock(&self, time: Lifetime) {
        self.shift.fetch_add(time.secs().into(), Ordering::Relaxed);
    }

    /// Returns the time by the cluster's clocks.
    pub fn now(&self) -> UnixTime {
        shifted(&self.shift)()
    }

    /// The directory that contains all data.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The data directory of the node with this id.
    pub fn data_dir(&self, id: &str) -> PathBuf {
        self.dir.path().join(id)
    }

    /// The manager's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The running manager.
    pub fn manager(&self) -> &Manager {
        self.manager.as_ref().expect("the manager runs")
    }

    /// The first operator, with the grant `admin`.
    pub fn operator(&self) -> &Operator {
        &self.operator
    }

    /// Stops the manager, like SIGTERM.
    pub async fn stop_manager(&mut self) {
        if let Some(manager) = self.manager.take() {
            manager.shutdown().await.expect("the manager stops");
        }
    }

    /// Starts the manager again.
    pub async fn start_manager(&mut self) {
        self.start_manager_with(|_| ()).await;
    }

    /// The same; `edit` changes the options.
    pub async fn start_manager_with(&mut self, edit: impl FnOnce(&mut ManagerOptions)) {
        let mut options = self.options_of("m1");
        edit(&mut options);
        self.manager = Some(Manager::start(options).await.expect("the manager starts"));
    }

    /// Joins another manager with its own token, and starts it.
    pub async fn join_manager(&mut self, id: &str) {
        self.try_join_manager(id, |_| ()).await.expect("the manager joins");
    }

    /// Like `join_manager`, but may fail; `edit` changes the options.
    pub async fn try_join_manager(
        &mut self,
        id: &str,
        edit: impl FnOnce(&mut JoinOptions),
    ) -> Result<ManagerJoined, JoinManagerError> {
        let joined = self.register_manager(id, edit).await?;
        self.start_other(id).await;
        Ok(joined)
    }

    /// Removes a manager, and joins it again with an empty directory.
    pub async fn replace_manager(&mut self, id: &str) {
        let request = v1::RemoveManagerRequest { name: id.to_owned(), compromised: false, unrecorded: false };
        let removed = self.operator.api.cluster(async |mut c| c.remove_manager(request).await).await;
        removed.expect("the manager is removed");
        self.stop_other(id).await;
        std::fs::remove_dir_all(self.data_dir(id)).expect("its directory is removed");
        self.join_manager(id).await;
    }

    /// Joins another manager without starting it.
    pub async fn register_manager(
        &self,
        id: &str,
        edit: impl FnOnce(&mut JoinOptions),
    ) -> Result<ManagerJoined, JoinManagerError> {
        let ask = |request: &mut v1::CreateTokenRequest| {
            request.role = "manager".to_owned();
            request.id = Some(id.to_owned());
            request.replace = true;
        };
        let token = self.token(ask).await;
        let managers = self.addresses();
        let parsed = id.parse().expect("a node id");
        let mut options = JoinOptions::new(self.data_dir(id), managers, parsed, free_address());
        options.clock = shifted(&self.shift);
        options.token = Some(token);
        edit(&mut options);
        join(&options).await
    }

    /// Starts a manager that has joined.
    pub async fn start_other(&mut self, id: &str) {
        let manager = self.started(id).await;
        self.others.insert(id.to_owned(), manager);
        self.operator.api.learn(&self.addresses());
    }

    /// Starts the first manager and another one at the same time, because neither can start without the
    /// other.
    pub async fn start_both(&mut self, id: &str) {
        let (first, other) = tokio::join!(self.started("m1"), self.started(id));
        self.manager = Some(first);
        self.others.insert(id.to_owned(), other);
        self.operator.api.learn(&self.addresses());
    }

    async fn started(&self, id: &str) -> Manager {
        Manager::start(self.options_of(id)).await.expect("the manager starts")
    }

    fn options_of(&self, id: &str) -> ManagerOptions {
        let mut options = manager_options(self.data_dir(id));
        options.clock = shifted(&self.shift);
        options
    }

    /// Stops a manager that has joined, like SIGTERM.
    pub async fn stop_other(&mut self, id: &str) {
        let manager = self.others.remove(id).expect("the manager runs");
        manager.shutdown().await.expect("the manager stops");
    }

    /// A running manager that has joined.
    pub fn other(&self, id: &str) -> &Manager {
        self.others.get(id).expect("the manager runs")
    }

    /// The addresses of all running managers.
    pub fn addresses(&self) -> Vec<String> {
        let first = self.manager.iter();
        first.chain(self.others.values()).map(|manager| manager.address().to_string()).collect()
    }

    /// The managers on record.
    pub async fn managers(&self) -> Vec<v1::Manager> {
        let request = v1::ListManagersRequest::default();
        let listed = self.operator.api.cluster(async |mut c| c.list_managers(request).await).await;
        listed.expect("the managers are listed").managers
    }

    /// Waits until `count` managers are voters.
    pub async fn voters(&self, count: usize) {
        eventually("the managers vote", async || {
            self.managers().await.iter().filter(|manager| manager.voter).count() == count
        })
        .await;
    }

    /// A client with the operator's credentials that knows only this address.
    pub fn operator_at(&self, address: &str) -> Api {
        Api::new(vec![address.to_owned()], self.operator.credentials())
    }

    /// Creates a token for a worker; `edit` changes the request.
    pub async fn token(&self, edit: impl FnOnce(&mut v1::CreateTokenRequest)) -> JoinToken {
        self.try_token(edit).await.expect("a token")
    }

    /// Like `token`, but may fail.
    pub async fn try_token(
        &self,
        edit: impl FnOnce(&mut v1::CreateTokenRequest),
    ) -> Result<JoinToken, ApiError> {
        let mut request = v1::CreateTokenRequest {
            grant: String::new(),
            role: "worker".to_owned(),
            id: None,
            sans: Vec::new(),
            ttl_secs: 3600,
            uses: 1,
            replace: false,
            subject: None,
            keeps_grant: false,
        };
        edit(&mut request);
        let reply = self.operator.api.cluster(async |mut c| c.create_token(request).await).await?;
        Ok(reply.token.parse().expect("a token has 64 digits"))
    }

    /// The options of a worker with `token`.
    pub fn worker_options(&self, id: &str, token: Option<JoinToken>) -> WorkerOptions {
        let mut settings = Settings::default();
        settings.managers = vec![self.address.to_string()];
        let (data_dir, id) = (self.data_dir(id), Some(id.parse().expect("a node id")));
        WorkerOptions { data_dir, id, token, clock: shifted(&self.shift), settings }
    }

    /// Joins and starts a worker with its own token.
    pub async fn worker(&self, id: &str) -> Node {
        let token = self.token(|_| ()).await;
        self.try_worker(id, Some(token)).await.expect("the worker joins")
    }

    /// Starts a worker that joins with `token`, or one that has joined already.
    pub async fn try_worker(&self, id: &str, token: Option<JoinToken>) -> Result<Node, StartError> {
        self.worker_options(id, token).start().await
    }

    /// All certificates on record.
    pub async fn certs(&self) -> Vec<v1::Cert> {
        let mut all = Vec::new();
        let mut after = Vec::new();
        loop {
            let request = v1::ListCertsRequest { after, limit: 0, all: true, ..Default::default() };
            let page = self.operator.api.cluster(async |mut c| c.list_certs(request).await).await;
            let page = page.expect("the certificates are listed");
            all.extend(page.certs);
            after = page.next;
            if after.is_empty() {
                return all;
            }
        }
    }
}

/// Returns the machine's clock, moved by `secs`.
fn shifted(secs: &Arc<AtomicI64>) -> Clock {
    let secs = secs.clone();
    let now = system_clock();
    Arc::new(move || UnixTime::from_secs(now().secs() + secs.load(Ordering::Relaxed)))
}

/// The serial of a node's current certificate.
pub fn serial_of(node: &Node) -> certus_pki::Serial {
    leaf_of(&node.credentials()).serial
}

/// The current certificate.
pub fn leaf_of(credentials: &Credentials) -> Certificate {
    credentials.current().identity().expect("an identity").leaf().clone()
}

/// The options of a test's manager: its port for ACME clients is one that no other test uses.
fn manager_options(data_dir: PathBuf) -> ManagerOptions {
    let mut options = ManagerOptions::new(data_dir);
    options.public.listen = Some(PublicListen::At(SocketAddr::from(([127, 0, 0, 1], 0))));
    options
}

/// Waits until `condition` holds, at most for a minute.
pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let begin = Instant::now();
    while !condition().await {
        assert!(begin.elapsed() < Duration::from_secs(60), "did not happen within a minute: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
