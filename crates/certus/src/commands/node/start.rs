//! The `start` of each role, and what workers and agents share: the data directory, signals and reloads.

pub(crate) mod agent;
pub(crate) mod manager;
pub(crate) mod worker;

use std::path::Path;

use certus_cli::args::{DaemonArgs, ProxyArgs};
use certus_cli::daemon::{SignalEvent, Signals, Store};
use certus_cli::output::terminal::Exit;
use certus_config::{Config, FixedKeys, NodeKind, Overrides, Source, warnings};
use certus_node::{Node, NodeBuilder, PeerId, Reloaded, StartError, Succession};
use certus_pki::{Diagnostic, Explain, error_code};
use certus_runtime::metrics::SideTask;
use certus_sources::Pem;

fn source(args: &ProxyArgs, node: NodeKind) -> Source {
    let overrides = Overrides { node: Some(node), mtls: args.enable_mtls, ca_bundle: args.ca_bundle.clone() };
    Source { file: args.config.clone(), overrides, ..Source::default() }
}

/// Sets the options that both kinds of node have.
fn configure<Kind>(
    node: NodeBuilder<Kind>,
    args: &DaemonArgs,
    source: &Source,
    config: &Config,
) -> Result<NodeBuilder<Kind>, Diagnostic> {
    let source = source.clone();
    Ok(node
        .settings(source.settings(config)?)
        .admin_ports(args.admin_ports())
        .watch_ct(config.watch_ct.clone())
        .parser(move |text, path| source.candidate(text, path)))
}

/// Locks a data directory. Waits for the process that has it to end, or replaces that process if requested.
async fn succession(data_dir: &Path, start: &ProxyArgs) -> Result<(Succession, Store), Diagnostic> {
    if start.take_over && !certus_os::system::PASSES_DESCRIPTORS {
        return Err(Diagnostic::new(error_code::USAGE, "--take-over needs Linux")
            .hint("stop the running process, then start this one without --take-over"));
    }
    let (store, sockets) = Store::from_environment();
    let succession = Succession::of(data_dir, sockets, start.take_over).await;
    succession.map(|succession| (succession, store)).map_err(Diagnostic::from)
}

/// Starts a node that has `config`, and waits until it is stopped or fails.
async fn run(
    starting: impl Future<Output = Result<Node, StartError>>,
    store: Store,
    source: &Source,
    config: Config,
) -> Result<Exit, Diagnostic> {
    let fixed = FixedKeys::of(&config);
    drop(config);
    // Handle signals only now, so that ctrl-c works as usual during the prompt for a token.
    let mut signals = Signals::listen_with(store)?;
    let Some(started) = signals.unless_stopped(starting).await else { return Ok(Exit::Done) };
    let node = started?;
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
                    let is_applied = reload(&node, source, &fixed).await;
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
async fn reload(node: &Node, source: &Source, fixed: &FixedKeys) -> bool {
    let next = source.read_again().inspect(warn).and_then(|config| {
        if let Some(why) = fixed.changed_in(&config) {
            tracing::warn!(code = %why.code, %why, hint = why.hint, "keeping the old values");
        }
        source.settings(&config)
    });
    let next = match next {
        Ok(next) => next,
        Err(why) => {
            tracing::error!(code = %why.code, %why, hint = why.hint, "invalid configuration; keeping the old one");
            return false;
        }
    };
    match node.apply(next).await {
        Ok(Reloaded { added, changed, removed, cut, own, .. }) => {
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

/// Logs the warnings about a configuration.
fn warn(config: &Config) {
    for warning in warnings(config, certus_cli::output::format::now()) {
        tracing::warn!("{warning}");
    }
    for peer in config.peers.iter().filter(|peer| peer.id == PeerId::ByName) {
        if let Some(Pem::File(roots)) = &peer.tls.material.ca {
            tracing::info!(name = peer.name, roots = %roots.display(), "these roots verify the peer");
        }
    }
}
