//! A running node: enrolment, the watch, renewal, the proxy and the admin socket.

mod agent;
mod builder;
mod error;
mod handover;
mod programs;
mod reconfigure;
mod worker;
mod workloads;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use certus_client::files::NodeDir;
use certus_node_proxy::context::ProxyContext;
use certus_node_proxy::credentials::agent_credentials::OwnSources;
use certus_node_proxy::credentials::credential_store::CredentialStore;
use certus_node_proxy::credentials::stale_gate::StaleGate;
use certus_node_proxy::error::ProxyError;
use certus_node_proxy::reload::Reloaded;
use certus_node_proxy::running::Proxy;
use certus_node_proxy::spec::{ListenerSpec, PeerSpec};
use certus_pki::defaults::WORKER_METRICS_TLS_PORT;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{AgentId, SpiffeId, error_code};
use certus_runtime::boxed;
use certus_runtime::metrics::Metrics;
use certus_runtime::net::listen::sockets::{Inherited, Open};
use certus_runtime::report::audit::AuditEvent;
use certus_runtime::report::failures::Failures;
use certus_sources::bearer::jwt_keys::KeyCache;
use certus_sources::ct_watch::{CtWatch, CtWatchSpec};
use certus_tls::{Credentials, CutRecord, Publisher, Registry};
use certus_transport::e2e::AgentKey;
use tokio::sync::{RwLock, broadcast, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admin::{self, Admin, AdminPorts, MetricsTls, ReloadRequests, Scraper};
use crate::config_handle::{ConfigHandle, Parser};
use crate::member::credential_task::State;
use crate::member::dependents::{Dependents, Reporter};
use crate::member::events::CredentialEvent;
use crate::member::readmission;
use crate::member::renew::RenewError;
use crate::programs::{ProgramSpec, SshSpec};
use handover::Handover;

pub use builder::{ForAgent, ForWorker, NodeBuilder};
pub use error::StartError;

/// A running node, from a [`NodeBuilder`]. Dropping it stops it at once; [`Node::shutdown`]
/// drains its connections first.
pub struct Node {
    identity: Option<SpiffeId>,
    agent: AgentId,
    credentials: Credentials,
    pub(crate) proxy: Arc<RwLock<Proxy>>,
    pub(crate) config_handle: ConfigHandle,
    bound: Bound,
    metrics: Metrics,
    failures: Failures,
    credential_store: CredentialStore,
    /// None for an agent, which has no cluster.
    member: Option<Member>,
    stop: CancellationToken,
    tasks: TaskTracker,
    /// Locked while this value lives, or until another process takes it over. None for an agent that runs
    /// without a data directory.
    dir: Option<Arc<NodeDir>>,
    handover: Handover,
    /// The sockets of the TCP ports for metrics and health.
    admin_sockets: Vec<Open>,
    workloads: crate::workloads::Workloads,
    /// Why the last reload was refused, until a later one succeeds.
    refused_reload: Arc<parking_lot::Mutex<Option<Diagnostic>>>,
}

/// The state that only a node of a cluster has.
struct Member {
    data_dir: std::path::PathBuf,
    events: mpsc::Sender<CredentialEvent>,
    state: watch::Receiver<State>,
    /// Set once the node runs, with the section `workloads` of their report.
    dependents: Option<(Dependents, Reporter)>,
    /// The entries of `certificates`.
    certificates: watch::Sender<Vec<ProgramSpec>>,
    /// The section `ssh`, for the host certificate.
    ssh: watch::Sender<Option<SshSpec>>,
    /// True if the node reports its connections.
    is_reporting: watch::Sender<bool>,
    scraper: Arc<Scraper>,
    /// Set once the port for metrics over mutual TLS is bound.
    metrics_port: Option<certus_wire::v1::MetricsPort>,
    // The credentials stay in force as long as the publisher lives.
    _publisher: Arc<Publisher>,
}

/// The bound addresses of listeners and peers, readable during a reload.
type Bound = Arc<parking_lot::Mutex<Vec<(String, SocketAddr)>>>;

impl Node {
    /// Returns the node's identity in its cluster; `None` for an agent.
    pub fn identity(&self) -> Option<&SpiffeId> {
        self.identity.as_ref()
    }

    /// Returns the id in end-to-end sessions.
    pub fn agent_id(&self) -> AgentId {
        self.agent
    }

    /// Returns the identity, or for an agent the id in end-to-end sessions.
    pub fn name(&self) -> String {
        self.identity.as_ref().map_or_else(|| self.agent.to_string(), SpiffeId::to_string)
    }

    /// Returns the bound address of the listener, or else the peer, with this name.
    pub fn bound(&self, name: &str) -> Option<SocketAddr> {
        let bound = self.bound.lock();
        bound.iter().find(|(known, _)| known == name).map(|(_, address)| *address)
    }

    /// Returns the node's identity and trust; the handle follows every change.
    pub fn credentials(&self) -> Credentials {
        self.credentials.clone()
    }

    /// Returns the registry of live connections.
    pub fn registry(&self) -> &Arc<Registry> {
        self.credentials.registry()
    }

    /// Returns the node's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Returns the latest failures.
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    /// Subscribes to audit events: validation failures, accepted expired peers, cut connections, and
    /// certificates that a source rejects. A subscriber that lags receives the number of missed events.
    pub fn audit(&self) -> broadcast::Receiver<AuditEvent> {
        self.failures.trail().subscribe()
    }

    /// Replaces the listeners and peers; see [`Proxy::reload`].
    ///
    /// # Errors
    /// A new address cannot be bound, or credentials cannot be used. Nothing has changed then.
    #[boxed]
    pub async fn reload(
        &self,
        listeners: Vec<ListenerSpec>,
        peers: Vec<PeerSpec>,
    ) -> Result<Reloaded, ProxyError> {
        let mut proxy = self.proxy.write().await;
        let done = proxy.reload(listeners, peers).await?;
        *self.bound.lock() = proxy.all_bound();
        Ok(done)
    }

    /// Renews now, with a new key. Returns when the new certificate is in force.
    ///
    /// # Errors
    /// The reason of the failure. The old certificate stays in force then.
    #[boxed]
    pub async fn renew_now(&self) -> Result<(), RenewError> {
        let member = self.member.as_ref().ok_or(RenewError::Ended)?;
        admin::request_renewal(&member.events).await
    }

    /// Waits until the node cannot continue: it was removed from the cluster, or its credential task has
    /// ended. Never returns for an agent.
    #[boxed]
    pub async fn failed(&self) -> Diagnostic {
        let Some(member) = &self.member else { return std::future::pending().await };
        let mut state = member.state.clone();
        let failed = state.wait_for(|state| state.failed.is_some()).await;
        let why = failed.ok().and_then(|state| state.failed.clone());
        why.unwrap_or_else(|| RenewError::Ended.explain())
    }

    /// Returns the reasons why the node is not ready. Empty if it is ready.
    pub fn reasons(&self) -> Vec<Diagnostic> {
        reasons(&self.credentials, self.member.as_ref().map(|member| &member.state))
    }

    /// Closes the listeners and waits for live connections, at most for the drain time of their listener or
    /// peer ([`Times::drain`](crate::Times)).
    #[boxed]
    pub async fn shutdown(self) {
        self.proxy.read().await.shutdown().await;
        self.end().await;
    }

    /// Shuts down like [`Node::shutdown`], with one limit for all connections.
    #[boxed]
    pub async fn shutdown_within(self, limit: Duration) {
        self.proxy.read().await.shutdown_within(limit).await;
        self.end().await;
    }

    async fn end(self) {
        self.stop.cancel();
        self.tasks.close();
        // Only an attempt to reach a manager can still run, which has its own timeout. Nothing is lost.
        let _ = tokio::time::timeout(TASKS_TIMEOUT, self.tasks.wait()).await;
        tracing::info!(identity = %self.name(), "the node stopped");
    }

    fn admin(&self) -> Admin {
        let state = self.member.as_ref().map(|member| member.state.clone());
        let mut exported = prometheus_client::registry::Registry::default();
        self.metrics.register(&mut exported);
        let registry = self.registry().clone();
        let metrics = self.metrics.clone();
        let credentials = self.credentials.clone();
        let shown = self.credentials.clone();
        let shown_state = state.clone();
        let credential_store = self.credential_store.clone();
        let issuing_store = self.credential_store.clone();
        let proxy = Arc::downgrade(&self.proxy);
        let refused_reload = self.refused_reload.clone();
        Admin {
            reasons: Arc::new(move || {
                let unsaved = state.as_ref().map(|state| state.borrow().clone()).unwrap_or_default();
                let unsaved = unsaved.unsaved_certificate.into_iter().chain(unsaved.unsaved_trust);
                let warnings = unsaved.chain(refused_reload.lock().clone()).chain(issuing_store.warnings());
                // A reload holds the proxy only for a moment.
                let offers = proxy.upgrade().and_then(|proxy| Some(proxy.try_read().ok()?.offers()));
                let down = offers.into_iter().flatten();
                let down = down.filter_map(|offer| Some(offer.down?.why.fact("listener", offer.spec.name)));
                reasons(&credentials, state.as_ref()).into_iter().chain(down).chain(warnings).collect()
            }),
            metrics: Arc::new(exported),
            refresh: Arc::new(move || {
                metrics.live(registry.live());
                let statuses = credential_store.statuses();
                statuses.iter().for_each(|(name, status)| metrics.source(name, status));
                metrics.retain_sources(statuses.into_iter().map(|(name, _)| name).collect());
                metrics.ready(reasons(&shown, shown_state.as_ref()).is_empty());
            }),
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The inputs for starting a node or an agent, once its identity is known.
struct Startup {
    identity: Option<SpiffeId>,
    credentials: Credentials,
    member: Option<Member>,
    listeners: Vec<ListenerSpec>,
    peers: Vec<PeerSpec>,
    parser: Option<Parser>,
    own: Option<Arc<OwnSources>>,
    admin_ports: AdminPorts,
    metrics_tls: Option<MetricsTls>,
    reloads: Option<ReloadRequests>,
    stop: CancellationToken,
    stale: StaleGate,
    held_until: Option<CancellationToken>,
    watch_ct: Option<CtWatchSpec>,
    inherited: Inherited,
    /// True if the node hands over to a later process.
    hands_over: bool,
}

/// Notifies the previous process, if there is one, that this one serves.
fn notify_previous(serving: Option<oneshot::Sender<()>>) {
    // Fails only if the previous process has ended.
    let _ = serving.map(|serving| serving.send(()));
}

impl Startup {
    async fn run(self, dir: Option<NodeDir>) -> Result<Node, StartError> {
        let key = match &dir {
            Some(dir) => AgentKey::load_or_make(dir.root()).map_err(StartError::File)?,
            None => AgentKey::generate().map_err(|error| StartError::Material(error.explain()))?,
        };
        let agent = key.id();
        let metrics = Metrics::new();
        let mut context = ProxyContext::new(self.credentials.clone(), metrics.clone());
        context.key = Some(Arc::new(key));
        context.stale = self.stale;
        context.held_until = self.held_until;
        context.inherited = self.inherited.clone();
        let handover = Handover::new();
        let issued = |dir: &NodeDir| context.wallet.issued_in(dir.root(), &metrics, &handover.ownership);
        let issued = dir.as_ref().map(issued);
        context.bearer_keys.cache =
            dir.as_ref().map(|dir| KeyCache::new(dir.root(), handover.ownership.clone()));
        context.wallet = context.wallet.with_sources(self.own.clone()).with_issued(issued);
        report_cuts(self.credentials.registry(), &metrics);
        self.credentials.registry().remember_callers();
        let failures = context.failures.clone();
        let credential_store = context.wallet.clone();
        let clear = context.clear.clone();
        let audit_events = failures.trail().subscribe();
        let (lines, connections) = certus_node_proxy::links::lines::Lines::channel();
        context.lines = Some(lines);
        if self.member.is_some() {
            context.calls.start(self.credentials.now());
        }
        let clock = self.credentials.clock().clone();
        let proxy = Proxy::start(context, self.listeners, self.peers).await.map_err(StartError::Carry)?;
        let bound = Arc::new(parking_lot::Mutex::new(proxy.all_bound()));
        let proxy = Arc::new(RwLock::new(proxy));
        let config_handle = ConfigHandle {
            proxy: Arc::downgrade(&proxy),
            own: self.own,
            credentials: self.credentials.clone(),
            reader: Arc::new(self.parser),
        };
        let mut node = Node {
            identity: self.identity,
            agent,
            credentials: self.credentials,
            bound,
            proxy,
            config_handle,
            metrics,
            failures,
            credential_store,
            member: self.member,
            stop: self.stop,
            tasks: TaskTracker::new(),
            dir: dir.map(Arc::new),
            handover,
            admin_sockets: Vec::new(),
            workloads: crate::workloads::Workloads::default(),
            refused_reload: Arc::default(),
        };
        let root = node.dir.as_ref().map(|dir| dir.root().to_owned());
        let writing = (node.handover.ownership.clone(), node.metrics.clone());
        node.tasks.spawn(crate::audit_file::connections::keep(root, connections, writing, node.stop.clone()));
        if let Some(dir) = &node.dir {
            let root = dir.root().to_owned();
            let ownership = node.handover.ownership.clone();
            let metrics = node.metrics.clone();
            let stop = node.stop.clone();
            node.tasks.spawn(crate::audit_file::keep(root, audit_events, clock, ownership, metrics, stop));
        }
        if let (Some(spec), Some(dir)) = (self.watch_ct, &node.dir) {
            let data_dir = dir.root().to_owned();
            let clock = node.credentials.clock().clone();
            let watch = CtWatch { spec, data_dir, metrics: node.metrics.clone(), clock };
            node.tasks.spawn(watch.start(node.stop.clone()));
        }
        let credentials = node.credentials.clone();
        let failures = node.failures.clone();
        let seen = admin::Seen { credentials, failures, clear };
        let shown = node.admin();
        let ports_stop = node.stop.child_token();
        let mut ports = self.admin_ports.open(&self.inherited).await.map_err(StartError::Admin)?;
        if let (Some(member), Some(own)) = (&mut node.member, &node.identity) {
            ports.add_scraper(&member.scraper);
            if let Some(port) = &self.metrics_tls {
                let default = (std::net::Ipv6Addr::UNSPECIFIED, WORKER_METRICS_TLS_PORT).into();
                let added =
                    ports.add_tls(port, default, (own, node.credentials.clone()), &self.inherited).await;
                member.metrics_port = Some(added.map_err(StartError::Admin)?);
            }
        }
        node.admin_sockets = ports.sockets();
        let served = ports.serve(&shown, &ports_stop, &node.stop);
        node.tasks.spawn(async move { drop(served.await) });
        self.inherited.close_rest();
        let Some(dir) = node.dir.clone() else { return Ok(node) };
        let mut router = admin::router(shown).merge(admin::seen(seen));
        router = router.merge(admin::candidate(node.config_handle.clone()));
        router = router.merge(admin::drain(&Arc::downgrade(&node.proxy)));
        router = router.merge(admin::acme(node.credential_store.clone()));
        if let Some(member) = &node.member {
            router = router.merge(admin::renew(member.events.clone(), node.credentials.clone()));
            let logins = node.proxy.read().await.ssh();
            let ssh = admin::SshRoute { logins, state: member.state.clone(), stop: node.stop.clone() };
            router = router.merge(ssh.router());
        }
        if let Some(requests) = self.reloads {
            router = router.merge(admin::reload(requests));
        }
        if self.hands_over {
            let events = node.member.as_ref().map(|member| member.events.clone());
            router = router.merge(node.handover_route(dir.clone(), ports_stop, events));
        }
        let socket = dir.admin_socket();
        let served = admin::replace_unix(&socket, router, node.stop.clone()).map_err(StartError::Admin)?;
        node.tasks.spawn(async move { drop(served.await) });
        Ok(node)
    }
}

/// The longest wait for background tasks at shutdown. Writing a file takes less.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the reasons why the node is not ready. Its addresses are bound, so only its identity, its trust or the
/// first files of other programs can be missing.
fn reasons(credentials: &Credentials, state: Option<&watch::Receiver<State>>) -> Vec<Diagnostic> {
    let (removed, stale, refused) = state.map_or((None, None, None), |state| {
        let state = state.borrow();
        (state.failed.clone(), state.closed.clone(), state.refused.explain())
    });
    let awaited = state.and_then(|state| state.borrow().awaited.clone());
    let held = state.filter(|state| state.borrow().is_held).map(|_| {
        Diagnostic::new(
            error_code::UNAVAILABLE,
            "the node has just started, and asks a manager for new revocations",
        )
    });
    let current = credentials.current();
    let node = current.identity().and_then(|own| own.id()).filter(|_| state.is_some());
    let unusable = current.check(credentials.now()).err().map(|why| readmission::unusable(node, &why));
    removed.into_iter().chain(stale).chain(refused).chain(unusable).chain(held).chain(awaited).collect()
}

/// Counts and logs every connection that is cut, for any reason and under any credentials.
fn report_cuts(registry: &Registry, metrics: &Metrics) {
    let metrics = metrics.clone();
    registry.on_cut(move |cut: &CutRecord| {
        metrics.cut(1);
        let why = cut.reason.explain();
        tracing::info!(name = &*cut.name, peer = cut.peer, code = %why.code, %why, "terminated a live connection");
    });
}
