//! A running manager: its start and stop. The submodules have its background tasks, health, autolock and
//! embedding API.

mod admission;
mod allow_reads;
mod assembly;
pub(crate) mod audit_export;
mod autolock;
pub(crate) mod health;
pub(crate) mod maintenance;
mod operator_token;
pub(crate) mod pod_certificates;
pub(crate) mod startup;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use certus_client::files::{IdentityDir, NodeDir};
use certus_node::admin::{self, Admin, AdminPorts, MetricsTls, OpenPorts};
use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::key::Passphrase;
use certus_pki::{AcceptPolicy, Issuers as AcceptedIssuers, Sha256, SpiffeId, error_code};
use certus_raft::limits::Cadence;
use certus_raft::storage::{Storage, StorageError};
use certus_raft::{FIRST_MEMBER, Replica};
use certus_runtime::clock::system_clock;
use certus_runtime::metrics::Metrics;
use certus_server_core::issuing::admission::service_accounts::ServiceAccountOptions;
use certus_server_core::keys::ManagerDir;
use certus_server_core::metrics::ManagerMetrics;
use certus_server_core::state::manager_clients::ManagerClients;
use certus_server_core::state::migration;
use certus_server_core::state::replicated_state::{CaMachine, ReplicatedState};
use certus_server_public::public_port_options::PublicPortOptions;
use certus_tls::{ClientCertificate, Clock, Credentials, Publisher, Registry, Server, ServerOptions};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{error, info};

use self::assembly::Handles;
use self::audit_export::AuditLog;
use self::autolock::Autolock;
use crate::context::ManagerContext;
use crate::error::StartError;
use crate::manager::startup::StoredManager;
use crate::managers::announce::{advertised_address, catch_up, check_resolves};
use crate::managers::remove::leave;
use crate::root::offline;
use crate::{api, public_port};

/// The options of a manager's start.
#[derive(Clone)]
#[non_exhaustive]
pub struct ManagerOptions {
    /// The directory with its data.
    pub data_dir: PathBuf,
    /// Where the API listens; by default where it listened last.
    pub listen: Option<SocketAddr>,
    /// The address, `host:port`, at which other managers, workers and operators reach this manager; by
    /// default that of the last start, or the listen address.
    pub advertise: Option<String>,
    /// The place of its issuers' keys; by default that of the last start. Issuers in another place are replaced.
    pub issuer_key: Option<certus_hsm::KeyPlace>,
    /// Possible addresses of the other managers, `host:port`, beside those on record: needed if several
    /// managers got new addresses at once.
    pub managers: Vec<String>,
    /// Its clock.
    pub clock: Clock,
    /// The cadence of log writes and compaction; only benchmarks change the default.
    pub cadence: Cadence,
    /// The ports for metrics and health, besides its admin socket.
    pub admin_ports: AdminPorts,
    /// The port for metrics over mutual TLS.
    pub metrics_tls: Option<MetricsTls>,
    /// Unlocks the cluster key if it is locked; without it a locked manager waits for `certus node unlock`.
    pub passphrase: Option<Arc<Passphrase>>,
    /// Accepts the clock for this run, however far it is ahead of the cluster's last change.
    pub accept_clock: bool,
    /// Where to send audit records.
    pub audit_log: Option<AuditLog>,
    /// The port for ACME clients.
    pub public: PublicPortOptions,
    /// The Kubernetes service accounts whose pods may join.
    pub service_accounts: Option<ServiceAccountOptions>,
}

impl ManagerOptions {
    /// Creates the options with the system clock, and the addresses of the last start.
    pub fn new(data_dir: PathBuf) -> ManagerOptions {
        ManagerOptions {
            data_dir,
            listen: None,
            advertise: None,
            issuer_key: None,
            managers: Vec::new(),
            clock: system_clock(),
            cadence: Cadence::default(),
            admin_ports: AdminPorts::default(),
            metrics_tls: None,
            passphrase: None,
            accept_clock: false,
            audit_log: None,
            public: PublicPortOptions::default(),
            service_accounts: None,
        }
    }
}

/// The time for calls to finish when the manager stops.
const DRAIN: std::time::Duration = std::time::Duration::from_secs(certus_pki::defaults::DRAIN.secs() as u64);

/// A running manager.
pub struct Manager {
    context: Arc<ManagerContext>,
    address: SocketAddr,
    pin: Sha256,
    tasks: TaskTracker,
    left: watch::Receiver<bool>,
    files: IdentityDir,
    /// Locked until the manager stops, so that no other process uses the directory.
    _node_dir: NodeDir,
}

impl Manager {
    /// Starts a manager from its data directory.
    ///
    /// # Errors
    /// Its data are missing, damaged or in use, its certificate is not usable, or the address is taken.
    #[certus_runtime::boxed]
    pub async fn start(options: ManagerOptions) -> Result<Manager, StartError> {
        // redb panics (`unreachable`) on some damaged files. The operator needs an error with a hint instead.
        let mut starting = std::pin::pin!(Manager::start_up(options));
        std::future::poll_fn(|cx| {
            let poll = std::panic::AssertUnwindSafe(|| starting.as_mut().poll(cx));
            std::panic::catch_unwind(poll).unwrap_or_else(|panic| {
                let message = panic.downcast_ref::<&str>().map(|message| (*message).to_owned());
                let message = message.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
                std::task::Poll::Ready(Err(StartError::Panicked { message }))
            })
        })
        .await
    }

    async fn start_up(options: ManagerOptions) -> Result<Manager, StartError> {
        let dir = ManagerDir::of(&options.data_dir);
        if !dir.exists().map_err(StartError::Keys)? {
            return Err(StartError::NoData { path: dir.path().to_owned() });
        }
        let node_dir = NodeDir::open(&options.data_dir).map_err(StartError::Files)?;
        dir.remove_unfinished().map_err(StartError::Keys)?;
        let autolock = autolock::open_cluster_key(&dir, &node_dir, options.passphrase.as_deref()).await?;
        dir.load_issuer_place(options.issuer_key.as_ref()).map_err(StartError::Keys)?;
        // A missing address is an error: any default could expose every interface.
        let listen = options.listen.map_or_else(|| dir.listen(), Ok).map_err(StartError::Keys)?;
        let listener = certus_runtime::net::listen::listen(listen).await;
        let listener = listener.map_err(|error| StartError::Listen { address: listen, error })?;
        let listen = listener.local_addr().map_err(|error| StartError::Listen { address: listen, error })?;
        // After the address: a store that was opened before a failure would stay locked.
        let storage = Storage::open_existing(&dir.store()).map_err(StartError::Storage)?;
        let StoredManager { identity, snapshot, issuing, files, pin, is_expired } =
            StoredManager::read(&storage, &dir, &node_dir, (options.clock)(), autolock)?;
        let address =
            advertised_address(&dir, options.advertise.as_ref(), listen).map_err(StartError::Keys)?;
        dir.write_listen(listen).map_err(StartError::Keys)?;

        let publisher = Arc::new(Publisher::new(snapshot, options.clock.clone()));
        let node_metrics = Metrics::new();
        let metrics = ManagerMetrics::default();
        let clients = ManagerClients::new(publisher.credentials(), node_metrics.clone(), metrics.clone());
        let state = open_state(storage, &dir, &options, clients).await?;
        let unfinished = startup::AbandonOnDrop::new(&state);
        let complete = startup::check_complete(&state, publisher.current().epoch());
        if let Err(wrong) = complete.and_then(|()| startup::check(&state, options.accept_clock)) {
            // An orderly shutdown: the store needs no repair at the next start.
            let _ = state.replica.shutdown().await;
            return Err(wrong);
        }
        let handles = Handles { identity, dir, files, publisher, node_metrics, metrics };
        let context = Arc::new(handles.assemble(state, issuing, address.clone(), options.managers));
        context.admit_pods(options.service_accounts);
        context.managers.refresh().map_err(StartError::State)?;
        context.dir.set_autolock(autolock);

        let tasks = TaskTracker::new();
        let (leaving, left) = watch::channel(false);
        let ports = (options.admin_ports, options.metrics_tls, listen.ip());
        if let Err(refused) = serve_admin(&node_dir, &context, &tasks, leaving, ports).await {
            let _ = context.state.replica.shutdown().await;
            return Err(refused);
        }
        let needs_others = is_expired && !context.state.replica.is_alone();
        if is_expired && !needs_others {
            info!("the manager's own certificate is not valid now: it issues itself a new one");
            let renewed = context.own_certificate.renew_expired_with_root().await;
            renewed.map_err(|failed| StartError::NotRenewed(failed.explain()))?;
            let usable = context.publisher.current().check(context.state.now());
            usable.map_err(StartError::Unusable)?;
        }
        context.older_data.resume().await.map_err(StartError::State)?;
        if context.state.replica.is_alone() {
            // After a failure, a background task tries again.
            let _ = migration::migrate(&context.managers).await;
            // Its log is applied to the end, so no client is served by an older state.
            context.trust.apply().map_err(|failed| StartError::NotRenewed(failed.explain()))?;
        }
        tasks.spawn(serve_api(listener, context.clone()));
        tokio::spawn(check_resolves(address.clone()));
        tokio::select! {
            caught_up = catch_up(&context.managers, &address, &context.stopping) => caught_up?,
            // The leader sends nothing to a manager at a new address until that is announced.
            () = async {
                context.announcement.announce().await;
                std::future::pending::<()>().await;
            } => {}
        }
        maintenance::start(&context, &tasks);
        public_port::start(options.public, listen, &context, &tasks).await?;
        if let Some(log) = options.audit_log {
            tasks.spawn(audit_export::start(&context, log, &options.data_dir));
        }
        if needs_others {
            info!("the manager's own certificate is not valid now: it waits for a quorum to renew it");
            tokio::select! {
                () = context.own_certificate.usable() => {}
                // `Manager::failed` reports both.
                () = context.removed.cancelled() => {}
                _ = context.state.replica.failed() => {}
            }
        }
        tasks.close();
        unfinished.disarm();
        info!(address = %listen, manager = %context.identity, %pin, "manager serves");
        let files = context.trust.files.clone();
        Ok(Manager { context, address: listen, pin, tasks, left, files, _node_dir: node_dir })
    }

    #[cfg(test)]
    pub(crate) fn context(&self) -> &Arc<ManagerContext> {
        &self.context
    }

    /// Returns the address where the API listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL of the ACME directory; `None` while the port for ACME clients is closed.
    pub fn acme_directory(&self) -> Option<&str> {
        self.context.acme.get()?.as_ref()?.directory.get().map(String::as_str)
    }

    /// Returns the identity of this manager.
    pub fn identity(&self) -> &SpiffeId {
        &self.context.identity
    }

    /// Returns the hash of the active root's key, which tokens pin.
    pub fn pin(&self) -> Sha256 {
        let current = self.context.publisher.current();
        current.bundle().roots().first().map_or(self.pin, certus_pki::Root::key_hash)
    }

    /// Returns this manager's certificate and bundle, as its own listeners use them.
    pub fn credentials(&self) -> Credentials {
        self.context.publisher.credentials()
    }

    /// Returns the registry of the live connections that use this manager's credentials.
    pub fn registry(&self) -> &Arc<Registry> {
        self.context.publisher.registry()
    }

    /// Waits until the manager cannot go on: its disk or state failed, a restore has replaced it, or it was removed. A removed manager
    /// deletes its root data key.
    pub async fn failed(&self) -> Diagnostic {
        let failure = tokio::select! {
            failure = self.context.state.replica.failed() => failure,
            why = self.context.former_managers.given_way() => return why,
            () = self.context.removed.cancelled() => {
                self.delete_root_data_key();
                let message = "this manager was removed from the cluster: it stops";
                return Diagnostic::new(error_code::REVOKED, message)
                    .fact("identity", &self.context.identity)
                    .hint("remove its data directory; certus manager join with a new token adds it again");
            }
        };
        Diagnostic::new(error_code::STORE, "the manager's store failed: it stops, so that nothing is lost")
            .fact("because", failure)
            .hint("free or repair the disk, then certus manager start")
    }

    /// Deletes the root data key: a copy of a removed manager's disk must not decrypt the root's key.
    fn delete_root_data_key(&self) {
        if let Err(error) = self.context.dir.destroy_root_data_key() {
            error!(why = %error.explain(), "the key that decrypts the root key is still on this disk");
        }
    }

    /// Waits until the manager has left the cluster on request. Then call [`Manager::stop`].
    pub async fn left(&self) {
        let mut left = self.left.clone();
        if left.wait_for(|left| *left).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Shuts down. If the manager has left the cluster, even meanwhile, deletes its keys, its certificate and its copy
    /// of the state.
    ///
    /// # Errors
    /// The store cannot be closed, or files cannot be deleted. Those are useless now, and should be deleted by hand.
    pub async fn stop(self) -> Result<(), Diagnostic> {
        let closed = self.close().await;
        if *self.left.borrow() {
            info!("the manager has left the cluster; it deletes its keys");
            return self.forget().map_err(Diagnostic::from);
        }
        closed.map_err(|error| {
            Diagnostic::new(error_code::STORE, "could not close the manager's store").fact("because", error)
        })
    }

    fn forget(&self) -> Result<(), FileError> {
        let dir = &self.context.dir;
        self.files.forget()?;
        for purpose in [certus_ca::IssuerPurpose::Nodes, certus_ca::IssuerPurpose::Services] {
            // This is for keys in a token. The next step reports files that stay.
            let _ = dir.delete_issuer_keys(purpose, &self.context.identity.cluster, |_| true);
        }
        let removed = dir.remove();
        removed.map_err(|error| FileError::Io { verb: "remove", path: dir.path().to_owned(), error })
    }

    /// Transfers the leadership, stops serving, makes the state durable, and closes it.
    pub async fn shutdown(self) -> Result<(), StorageError> {
        self.close().await
    }

    async fn close(&self) -> Result<(), StorageError> {
        if self.context.removed.is_cancelled() || *self.left.borrow() {
            self.context.state.removed.cancel();
        }
        if self.context.state.replica.transfer_before_stop().await {
            info!("another manager has taken over as the leader");
        }
        let nodes = self.context.presence.connected().into_iter().map(|present| present.node).collect();
        self.context.stopping.cancel();
        // Calls under way finish by themselves. Streams end with `stopping`.
        let drained = tokio::time::timeout(DRAIN, self.tasks.wait()).await;
        if drained.is_err() {
            info!("calls were still under way when the manager stopped");
        }
        certus_runtime::blocking(|| self.context.access_log.save());
        self.context.managers.announce_stop(nodes).await;
        self.context.state.replica.shutdown().await
    }
}

async fn open_state(
    storage: Storage,
    dir: &ManagerDir,
    options: &ManagerOptions,
    clients: ManagerClients,
) -> Result<ReplicatedState, StartError> {
    let clock = options.clock.clone();
    let seconds = options.clock.clone();
    let member = dir.member().map_err(StartError::Keys)?.unwrap_or(FIRST_MEMBER);
    let seconds = Arc::new(move || seconds().secs());
    let replica =
        Replica::<CaMachine>::join_group(storage, seconds, options.cadence, member, clients.clone()).await;
    Ok(ReplicatedState::among(replica.map_err(StartError::Open)?, clock, clients))
}

async fn serve_admin(
    node_dir: &NodeDir,
    context: &Arc<ManagerContext>,
    tasks: &TaskTracker,
    leaving: watch::Sender<bool>,
    (ports, metrics_tls, listen_ip): (AdminPorts, Option<MetricsTls>, std::net::IpAddr),
) -> Result<(), StartError> {
    let mut registry = prometheus_client::registry::Registry::default();
    context.node_metrics.register(&mut registry);
    context.metrics.register(&mut registry);
    let reasons = context.clone();
    let refresh = context.clone();
    let admin = Admin {
        reasons: Arc::new(move || {
            health::not_ready(&reasons).into_iter().chain(health::warnings(&reasons)).collect()
        }),
        metrics: Arc::new(registry),
        refresh: Arc::new(move || health::refresh_metrics(&refresh)),
    };
    let stop = context.stopping.clone();
    if let Some(port) = metrics_tls {
        let default = (listen_ip, certus_pki::defaults::MANAGER_METRICS_TLS_PORT).into();
        let (mut open, own) = (OpenPorts::default(), (&context.identity, context.publisher.credentials()));
        let added = open.add_tls(&port, default, own, &Default::default()).await;
        context.metrics_targets.set_own(added.map_err(StartError::Admin)?);
        let serving = open.serve(&admin, &stop, &stop);
        tasks.spawn(async move { drop(serving.await) });
    }
    let serving = admin::serve_ports(ports, admin.clone(), stop.clone()).await;
    let serving = serving.map_err(StartError::Admin)?;
    tasks.spawn(async move { drop(serving.await) });
    let autolock = Autolock {
        managers: context.managers.clone(),
        dir: context.dir.clone(),
        files: context.trust.files.clone(),
        changing: tokio::sync::Mutex::default(),
    };
    let router = admin::router(admin)
        .merge(operator_token::router(context.clone()))
        .merge(allow_reads::router(context.clone()))
        .merge(leave::router(context.removal.clone(), leaving))
        .merge(autolock::router(autolock))
        .merge(offline::routes::router(context.offline_root.clone()))
        .merge(crate::backup::router(context.clone()))
        .merge(crate::life_cycle::clock::router(context.clone()))
        .merge(own_renewal(context.clone()));
    let serving = admin::serve_unix(&node_dir.admin_socket(), router, stop).await;
    let serving = serving.map_err(StartError::Admin)?;
    tasks.spawn(async move {
        let _ = serving.await;
    });
    Ok(())
}

/// Returns the route `POST /renew`, which renews this manager's certificate with a new key and answers when
/// the certificate is in use.
fn own_renewal(context: Arc<ManagerContext>) -> axum::Router {
    axum::Router::new().route(
        "/renew",
        axum::routing::post(move || {
            let context = context.clone();
            async move {
                let renewed = context.own_certificate.renew_now().await;
                admin::renewal_answer(renewed.map_err(Diagnostic::from))
            }
        }),
    )
}

async fn serve_api(listener: TcpListener, context: Arc<ManagerContext>) {
    let mut options = ServerOptions::new(AcceptPolicy::cluster(context.identity.cluster.clone()));
    // The authorisation layer compares every certificate of a distrusted issuer with the record.
    options.issuers = AcceptedIssuers::IncludingDistrusted;
    options.known_keys = context.state.clients().map(|clients| clients.known_keys().clone());
    options.client_certificate = ClientCertificate::Optional;
    options.alpn = vec![b"h2".to_vec()];
    options.send_roots = true;
    let tls = Arc::new(Server::new(context.publisher.credentials(), options));
    let metrics = context.node_metrics.clone();
    if let Err(failed) = api::serve(listener, tls, context, metrics).await {
        error!(error = %failed, "the API stopped");
    }
}

#[cfg(test)]
mod migration_tests;

#[cfg(test)]
pub(crate) mod tests;
