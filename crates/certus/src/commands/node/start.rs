//! The `start` of each role, and what workers and agents share: the data directory, signals and reloads.

pub(crate) mod agent;
pub(crate) mod manager;
pub(crate) mod worker;

use std::path::Path;

use certus_cli::args::{DaemonArgs, ProxyArgs};
use certus_cli::daemon::{SignalEvent, Signals, Store};
use certus_cli::output::terminal::Exit;
use certus_config::{Config, FixedKeys, NodeKind, Overrides, Source, warnings};
use certus_node::admin::{ReloadRequests, ReloadResult};
use certus_node::{Node, NodeBuilder, PeerId, Reloaded, StartError, Succession};
use certus_pki::{Diagnostic, Explain, error_code};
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
    start: impl AsyncFnOnce(ReloadRequests) -> Result<Node, StartError>,
    store: Store,
    source: &Source,
    config: Config,
) -> Result<Exit, Diagnostic> {
    let fixed = FixedKeys::of(&config);
    drop(config);
    // Handle signals only now, so that ctrl-c works as usual during the prompt for a token.
    let mut signals = Signals::listen_with(store)?;
    let (requests, mut reloads) = tokio::sync::mpsc::channel(1);
    let Some(started) = signals.unless_stopped(start(requests)).await else { return Ok(Exit::Done) };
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
                SignalEvent::Reload => drop(reload(&node, source, &fixed, &mut signals).await),
                SignalEvent::Stop(signal) => {
                    tracing::info!(signal, "the node stops");
                    break None;
                }
            },
            Some(waiter) = reloads.recv() => drop(waiter.send(reload(&node, source, &fixed, &mut signals).await)),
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

/// Applies another configuration completely, or not at all.
async fn reload(node: &Node, source: &Source, fixed: &FixedKeys, signals: &mut Signals) -> ReloadResult {
    let result = apply(node, source, fixed).await.map_err(|cause| refusal(&cause));
    node.set_refused_reload(result.as_ref().err().cloned()).await;
    signals.keep(&node.listening().await);
    result
}

async fn apply(node: &Node, source: &Source, fixed: &FixedKeys) -> ReloadResult {
    let read = source
        .read_again()
        .inspect(warn)
        .and_then(|config| Ok((source.settings(&config)?, fixed.changed_in(&config))));
    let (next, waiting) = read.inspect_err(|why| {
        tracing::error!(code = %why.code, %why, hint = why.hint, "invalid configuration; keeping the old one");
    })?;
    if let Some(why) = &waiting {
        tracing::warn!(code = %why.code, %why, hint = why.hint, "keeping the old values");
    }
    let done = node.apply(next).await.map_err(|error| error.explain()).inspect_err(|why| {
        tracing::error!(code = %why.code, %why, "cannot use the new configuration; keeping the old one");
    })?;
    let Reloaded { added, changed, removed, cut, own, .. } = done;
    tracing::info!(added, changed, removed, cut, own, "the configuration was reloaded");
    Ok((done, waiting))
}

fn refusal(cause: &Diagnostic) -> Diagnostic {
    let message =
        format!("the reload was refused, so the previous configuration is still in force: {}", cause.message);
    let mut why = Diagnostic::new(error_code::RELOAD_REFUSED, message).fact("cause", cause.code);
    why.facts.extend(cause.facts.iter().cloned());
    let repair = cause.hint.as_deref().unwrap_or("correct the configuration");
    why.hint(format!("{repair}. Then run `certus node reload` on the node's machine"))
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
