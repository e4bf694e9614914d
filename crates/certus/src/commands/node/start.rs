//! `certus node start`: runs a node in the foreground until it is stopped.

mod agent;
mod programs;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_client::files::NodeDir;
use certus_client::home;
use certus_config::{Config, MtlsWord, NodeKind, Overrides, warnings};
use certus_node::admin::AdminPorts;
use certus_node::crl_file::CrlFileSpec;
use certus_node::{
    Crls, Enrolment, JoinMethod, Node, NodeConfig, NodeOptions, PeerId, StartError, Succession,
};
use certus_pki::jwt::PodToken;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, Explain, NodeId, Role, error_code};
use certus_runtime::metrics::SideTask;
use certus_server::{Manager, ManagerOptions};
use certus_sources::ct_watch::CtWatchSpec;
use certus_sources::oidc::TokenSource;
use certus_sources::{MaterialSpec, Pem};

use crate::args::options::oidc::source_of;
use crate::args::{MTLS_REQUIRED, NodeRole, Start};
use crate::context::Context;
use crate::daemon::{SignalEvent, Signals, Store};
use crate::files::{read_text_file, secret};
use crate::join_token::{self, TokenSources};
use crate::output::terminal::Exit;

pub(crate) async fn run(context: &Context, start: Start) -> Result<Exit, Diagnostic> {
    match start.role {
        NodeRole::Manager => {
            refuse_workers_options(&start)?;
            let data_dir = context.data_dir(start.data_dir, "manager")?;
            let mut options = ManagerOptions::new(data_dir);
            options.listen = start.listen;
            options.advertise = start.advertise;
            options.issuer_key = start.issuer_key;
            options.managers.clone_from(&context.global.manager);
            let ports = start.health;
            options.admin_ports =
                AdminPorts::new(start.metrics_listen, ports.metrics_open, ports.health_listen);
            options.accept_clock = start.accept_clock;
            options.audit_log = start.audit_log;
            options.public = start.public_port.options();
            options.service_accounts = start.service_accounts.options()?;
            options.passphrase = secret::given(start.passphrase_file.as_deref())?.map(Arc::new);
            manager(options, &mut Signals::listen()?).await
        }
        NodeRole::Worker => worker(context, &start).await,
        NodeRole::Agent => agent::run(context, &start).await,
    }
}

/// Runs a manager until it is stopped, fails, or has left its cluster. A locked manager without a
/// passphrase waits for `certus node unlock`.
pub(crate) async fn manager(options: ManagerOptions, signals: &mut Signals) -> Result<Exit, Diagnostic> {
    manager_beside(options, signals, async |_: &Manager| std::future::pending().await).await
}

/// Runs a manager as [`manager`] does, and runs `work` concurrently until the manager stops.
pub(crate) async fn manager_beside(
    options: ManagerOptions,
    signals: &mut Signals,
    work: impl AsyncFnOnce(&Manager) -> Infallible,
) -> Result<Exit, Diagnostic> {
    secret::forbid_pin_prompt();
    certus_hsm::configure(|settings| settings.state_dir = Some(options.data_dir.clone()));
    let Some(started) = signals.unless_stopped(Manager::start(options)).await else { return Ok(Exit::Done) };
    let manager = started.map_err(|error| error.explain())?;
    signals.ready(&format!("{} is ready at {}", manager.identity(), manager.address()));
    let failure = tokio::select! {
        signal = signals.stopped() => {
            tracing::info!(signal, "the manager stops");
            None
        }
        failure = manager.failed() => Some(failure),
        never = work(&manager) => match never {},
        () = manager.left() => None,
    };
    signals.stopping();
    let stopped = manager.stop().await;
    failure.map_or(stopped, Err).map(|()| Exit::Done)
}

async fn worker(context: &Context, start: &Start) -> Result<Exit, Diagnostic> {
    refuse_managers_options(start)?;
    let mut config = read_config_and_warn(start, NodeKind::Worker)?;
    programs::check_sockets(&config.workloads)?;
    if let Some(token) = &start.service_account_token {
        config.id = Some(pod_id(token)?);
    }
    if let Some(id) = config.id.as_ref().filter(|_| start.oidc.is_some()) {
        let why = Diagnostic::new(error_code::CONFIGURATION, "with --oidc, the admission rule gives the id");
        return Err(why.fact("id", id).hint("remove `id` from the configuration"));
    }
    let _probes = certus_kubernetes::probes::serve(&start.probe).await?;
    let data_dir = start.data_dir.clone().or(config.data_dir.clone());
    let data_dir = context.data_dir(data_dir, "worker")?;
    let (succession, store) = succession(&data_dir, start).await?;
    let is_id_asked = start.id.is_some() || config.id.is_some();
    let crls = config.lists.crls.clone();
    let certificates = std::mem::take(&mut config.certificates);
    let mut options = worker_options(context, start, config, succession.dir())?;
    let programs = programs::of(certificates, &mut options, start.delivery_dir.clone());
    let enrolment = Enrolment {
        method: join_method(start, start.pin.or(context.pin), options.token.is_some()),
        timeout: Some(start.join_timeout),
        is_id_default: options.id.is_some() && !is_id_asked && start.oidc.is_none(),
    };
    // Handle signals only now, so that ctrl-c works as usual during the prompt for the token.
    let mut signals = Signals::listen_with(store)?;
    let starting = Node::start_with_programs(options, succession, crls, programs, enrolment);
    run_node(&mut signals, starting, start, ConfigOverrides::of(context, start, NodeKind::Worker)).await
}

fn join_method(start: &Start, pin: Option<Pin>, has_token: bool) -> JoinMethod {
    let of_pod = start.service_account_token.clone().map(TokenSource::File);
    let is_pod = of_pod.is_some();
    match (start.oidc.clone().or(of_pod), pin) {
        (Some(source), _) => JoinMethod::Rule {
            source: source_of(source, start.oidc_audience.as_ref(), start.rule.as_ref()),
            pin,
            is_pod,
        },
        (None, Some(pin)) if !has_token => JoinMethod::Approval { pin },
        (None, _) => JoinMethod::Token,
    }
}

/// Returns the id that the token gives to this pod.
fn pod_id(token: &Path) -> Result<NodeId, Diagnostic> {
    PodToken::unverified_id(read_text_file(token)?.trim()).map_err(|why| {
        why.explain().fact("file", token.display()).hint("mount a projected volume with a serviceAccountToken whose audience is `certus`, and name its file")
    })
}

/// Locks a data directory. Waits for the process that has it to end, or replaces that process if requested.
async fn succession(data_dir: &Path, start: &Start) -> Result<(Succession, Store), Diagnostic> {
    refuse_managers(data_dir)?;
    if start.take_over && !certus_os::system::PASSES_DESCRIPTORS {
        return Err(Diagnostic::new(error_code::USAGE, "--take-over needs Linux")
            .hint("stop the running process, then start this one without --take-over"));
    }
    let (store, sockets) = Store::from_environment();
    let succession = Succession::of(data_dir, sockets, start.take_over).await;
    succession.map(|succession| (succession, store)).map_err(|error| error.explain())
}

/// Starts a node and waits until it is stopped or fails. On a reload it applies the configuration as read
/// with `flags`.
async fn run_node(
    signals: &mut Signals,
    starting: impl Future<Output = Result<Node, StartError>>,
    start: &Start,
    flags: ConfigOverrides,
) -> Result<Exit, Diagnostic> {
    let config = read_config(start, flags.node)?;
    let own = FixedSettings::of(&config);
    let Some(started) = signals.unless_stopped(starting).await else { return Ok(Exit::Done) };
    let node = started.map_err(|error| error.explain())?;
    node.set_workloads(&config.workloads);
    node.set_reporting(config.report_connections);
    let of_candidates = flags.clone();
    node.reads_with_crls_by(move |text, path| of_candidates.read(text, path));
    signals.keep(&node.listening().await);
    let mut is_ready = false;
    let failure = loop {
        tokio::select! {
            biased;
            () = node.first_files(), if !is_ready => {
                is_ready = true;
                signals.ready(&format!("{} is ready", node.name()));
            }
            event = signals.next() => match event {
                SignalEvent::Reload => {
                    let is_applied = reload(&node, &own, start, &flags).await;
                    node.metrics().task_failing(SideTask::Reload, !is_applied);
                    signals.keep(&node.listening().await);
                }
                SignalEvent::Stop(signal) => {
                    tracing::info!(signal, "the node stops");
                    break None;
                }
            },
            () = node.succeeded() => break None,
            failure = node.failed() => break Some(failure),
        }
    };
    signals.stopping();
    if let Some(failure) = failure {
        node.shutdown().await;
        return Err(failure);
    }
    node.leave(signals.keeps()).await;
    Ok(Exit::Done)
}

/// Applies another configuration completely, or not at all. Returns false if it is refused.
async fn reload(node: &Node, own: &FixedSettings, start: &Start, flags: &ConfigOverrides) -> bool {
    let next = read_config_and_warn(start, flags.node).and_then(|config| {
        refuse_empty(&config, start.config.as_deref())?;
        let left = own.changed_keys(&FixedSettings::of(&config));
        let certificates = config.certificates.clone();
        let workloads = config.workloads.clone();
        programs::check_sockets(&workloads)?;
        let is_reporting = config.report_connections;
        flags.apply(config).map(|next| (next, workloads, certificates, is_reporting, left))
    });
    let ((next, crls), workloads, certificates, is_reporting, left) = match next {
        Ok(next) => next,
        Err(why) => {
            tracing::error!(code = %why.code, %why, hint = why.hint, "invalid configuration; keeping the old one");
            return false;
        }
    };
    if !left.is_empty() {
        let why =
            Diagnostic::new(error_code::CONFIGURATION, "these settings cannot change while the node runs")
                .fact("changed", left.join(", "))
                .hint("restart the node");
        tracing::warn!(code = %why.code, %why, hint = why.hint, "keeping the old values");
    }
    match node.reconfigure_with_crls(next, crls).await {
        Ok(done) => {
            node.set_workloads(&workloads);
            node.set_certificates(certificates);
            node.set_reporting(is_reporting);
            let certus_node::Reloaded { added, changed, removed, cut, own, .. } = done;
            tracing::info!(added, changed, removed, cut, own, "the configuration was reloaded");
            true
        }
        Err(error) => {
            let why = error.explain();
            tracing::error!(code = %why.code, %why, "cannot use the new configuration; keeping the old one");
            false
        }
    }
}

/// Refuses an empty file: it is more likely the result of a full disk or an interrupted editor than intended.
fn refuse_empty(config: &Config, file: Option<&Path>) -> Result<(), Diagnostic> {
    match file.filter(|_| config.is_blank) {
        None => Ok(()),
        Some(file) => {
            let message = format!("{} is empty, which would remove every listener and peer", file.display());
            Err(Diagnostic::new(error_code::CONFIGURATION, message)
                .hint("write `listeners: []` if that is intended"))
        }
    }
}

fn refuse_managers_options(start: &Start) -> Result<(), Diagnostic> {
    if let Some(option) = start.public_port.first_given() {
        return Err(only_for(option, "manager", "a worker issues no certificates"));
    }
    if start.service_accounts.is_given() {
        return Err(only_for("--service-account", "manager", "a worker admits no others"));
    }
    if start.accept_clock {
        return Err(only_for("--accept-clock", "manager", "a worker's clock does not affect others"));
    }
    if start.audit_log.is_some() {
        return Err(only_for(
            "--audit-log",
            "manager",
            "a worker's events are in audit.jsonl in its data directory",
        ));
    }
    // A worker may share its variables with a manager.
    let has_issuer_key = start.issuer_key.is_some() && std::env::var_os("CERTUS_ISSUER_KEY").is_none();
    for (option, given) in [
        ("--listen", start.listen.is_some()),
        ("--advertise", start.advertise.is_some()),
        ("--issuer-key", has_issuer_key),
    ] {
        if given {
            return Err(only_for(
                option,
                "manager",
                "a worker's listeners are in its configuration, --config",
            ));
        }
    }
    if start.passphrase_file.is_some() {
        return Err(only_for("--passphrase-file", "manager", "a worker has no cluster key"));
    }
    Ok(())
}

/// Returns the options of a worker. The order of precedence is flags, environment, configuration, defaults.
fn worker_options(
    context: &Context,
    start: &Start,
    config: Config,
    dir: &NodeDir,
) -> Result<NodeOptions, Diagnostic> {
    let kept = dir.enrolled(Role::Worker).and_then(|enrolled| Ok((enrolled, dir.lost(Role::Worker)?)));
    let (enrolled, lost) = kept.map_err(|error| error.explain())?;
    let asked = start.id.clone().or(config.id);
    // Keep the id of an earlier enrolment, even if the host name has changed.
    let named = || lost.first().cloned().unwrap_or_else(home::host_id);
    let id = asked.or_else(|| enrolled.is_empty().then(named));
    let has_identity = id.as_ref().map_or(!enrolled.is_empty(), |id| enrolled.contains(id));
    let token_file = start.token_file.clone().or(config.token_file);
    let mut options = NodeOptions::new(dir.root(), Role::Worker);
    let mut asked = start.token_file.as_deref();
    if let Some(file) = asked.take_if(|file| has_identity && join_token::is_gone(file)) {
        context.terminal.note(&format!("there is no token in {}: going on without one", file.display()));
    }
    let given = TokenSources { token: start.token.as_ref(), asked, file: token_file.as_deref() };
    // An operator's approval takes the place of a token.
    let needs_none = has_identity || start.oidc.is_some() || start.pin.or(context.pin).is_some();
    options.token = join_token::read(context.terminal, &given, needs_none)?;
    options.managers =
        if context.global.manager.is_empty() { config.managers } else { context.global.manager.clone() };
    options.id = id;
    options.metrics_listen = start.metrics_listen;
    options.metrics_open = start.health.metrics_open;
    options.health_listen = start.health.health_listen;
    options.listeners = config.listeners;
    options.peers = config.peers;
    options.watch_ct = config.watch_ct;
    options.publish = config.publish;
    let stale_after = start.revocation_stale_after.as_deref();
    options.staleness = config.staleness.with_options(stale_after, start.on_revocation_stale.as_deref())?;
    Ok(options)
}

/// Refuses the data directory of a manager, because it contains the cluster's keys.
fn refuse_managers(data_dir: &Path) -> Result<(), Diagnostic> {
    if !certus_server::has_manager(data_dir) {
        return Ok(());
    }
    let text = format!("{} is the data directory of a manager", data_dir.display());
    let hint = format!(
        "run `certus manager start --data-dir {}`, or use another --data-dir",
        certus_client::files::in_shell(data_dir)
    );
    Err(Diagnostic::new(error_code::ALREADY_EXISTS, text).hint(hint))
}

/// The flags that override keys of any configuration.
#[derive(Clone)]
struct ConfigOverrides {
    node: NodeKind,
    mtls: Option<MtlsWord>,
    ca_bundle: Option<PathBuf>,
    managers: Vec<String>,
    stale_after: Option<String>,
    on_stale: Option<String>,
}

impl ConfigOverrides {
    fn of(context: &Context, start: &Start, node: NodeKind) -> ConfigOverrides {
        ConfigOverrides {
            node,
            mtls: start.enable_mtls,
            ca_bundle: start.ca_bundle.clone(),
            managers: context.global.manager.clone(),
            stale_after: start.revocation_stale_after.clone(),
            on_stale: start.on_revocation_stale.clone(),
        }
    }

    /// Parses a text as the node's configuration.
    fn read(&self, text: &str, path: &Path) -> Result<(NodeConfig, Crls), Diagnostic> {
        let overrides =
            Overrides { node: Some(self.node), mtls: self.mtls, ca_bundle: self.ca_bundle.clone() };
        Config::parse(text, path, &|name| std::env::var(name).ok(), overrides)
            .and_then(|config| self.apply(config))
    }

    /// Returns what a running node can change. An agent's certificate and roots are for the node itself; for
    /// a worker, those of the file are for its listeners and peers.
    fn apply(&self, config: Config) -> Result<(NodeConfig, Crls), Diagnostic> {
        let is_agent = self.node == NodeKind::Agent;
        let next = NodeConfig {
            material: if is_agent { config.tls.material } else { MaterialSpec::default() },
            listeners: config.listeners,
            peers: config.peers,
            managers: if self.managers.is_empty() { config.managers } else { self.managers.clone() },
            staleness: config
                .staleness
                .with_options(self.stale_after.as_deref(), self.on_stale.as_deref())?,
        };
        Ok((next, config.lists.crls))
    }
}

/// The settings that cannot change while the node runs, as they were at its start.
struct FixedSettings {
    names: [Option<NodeId>; 2],
    data_dir: Option<PathBuf>,
    watch_ct: Option<CtWatchSpec>,
    publish: Option<CrlFileSpec>,
}

impl FixedSettings {
    fn of(config: &Config) -> FixedSettings {
        FixedSettings {
            names: [config.id.clone(), config.agent_name.clone()],
            data_dir: config.data_dir.clone(),
            watch_ct: config.watch_ct.clone(),
            publish: config.publish.clone(),
        }
    }

    /// Returns the keys that differ.
    fn changed_keys(&self, other: &FixedSettings) -> Vec<&'static str> {
        let changed = [
            ("id", self.names != other.names),
            ("data_dir", self.data_dir != other.data_dir),
            ("watch_ct", self.watch_ct != other.watch_ct),
            ("publish", self.publish != other.publish),
        ];
        changed.into_iter().filter_map(|(key, changed)| changed.then_some(key)).collect()
    }
}

/// Reads the configuration with the flags that override it.
fn read_config(start: &Start, node: NodeKind) -> Result<Config, Diagnostic> {
    let overrides =
        Overrides { node: Some(node), mtls: start.enable_mtls, ca_bundle: start.ca_bundle.clone() };
    let Some(file) = &start.config else { return Config::empty(overrides) };
    Config::read(file, overrides)
}

/// Reads the configuration, and logs warnings about it.
fn read_config_and_warn(start: &Start, node: NodeKind) -> Result<Config, Diagnostic> {
    let config = read_config(start, node)?;
    for warning in warnings(&config, crate::output::format::now()) {
        tracing::warn!("{warning}");
    }
    for peer in config.peers.iter().filter(|peer| peer.id == PeerId::ByName) {
        if let Some(Pem::File(roots)) = &peer.tls.material.ca {
            tracing::info!(name = peer.name, roots = %roots.display(), "these roots verify the peer");
        }
    }
    Ok(config)
}

fn refuse_workers_options(start: &Start) -> Result<(), Diagnostic> {
    if start.enable_mtls.is_some_and(|word| word != MtlsWord::Required) {
        return Err(Diagnostic::new(error_code::USAGE, MTLS_REQUIRED).hint("leave out --enable-mtls"));
    }
    let given = [
        ("--token-file", start.token_file.is_some()),
        ("--token", start.token.is_some()),
        ("--pin", start.pin.is_some()),
        ("--service-account-token", start.service_account_token.is_some()),
        ("--oidc", start.oidc.is_some()),
        ("--probe", !start.probe.is_empty()),
        ("--config", start.config.is_some()),
        ("--id", start.id.is_some()),
        ("--revocation-stale-after", start.revocation_stale_after.is_some()),
        ("--on-revocation-stale", start.on_revocation_stale.is_some()),
        ("--take-over", start.take_over),
        ("--delivery-dir", start.delivery_dir.is_some()),
        ("--ca-bundle", start.ca_bundle.is_some()),
    ];
    match given.iter().find(|(_, given)| *given) {
        Some(("--config", _)) => {
            Err(only_for("--config", "worker", "a manager has options only, and no proxy"))
        }
        Some((option, _)) => Err(only_for(option, "worker", "a manager's identity is in its data directory")),
        None => Ok(()),
    }
}

fn only_for(option: &str, role: &str, why: &str) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("{option} is for a {role}: {why}"))
        .hint(format!("run `certus {role} start --help`"))
}
