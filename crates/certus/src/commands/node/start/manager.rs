//! `certus manager start`: runs a manager in the foreground until it is stopped.

use std::sync::Arc;

use certus_cli::args::StartManager;
use certus_cli::context::Context;
use certus_cli::daemon::Signals;
use certus_cli::files::secret;
use certus_cli::local::manager::DRILL_MARK;
use certus_cli::output::terminal::Exit;
use certus_pki::Diagnostic;
use certus_server::{Manager, ManagerOptions};

pub(crate) async fn run(context: &Context, start: StartManager) -> Result<Exit, Diagnostic> {
    let mut options = ManagerOptions::new(context.data_dir(start.daemon.data_dir.clone(), "manager")?);
    options.admin_ports = start.daemon.admin_ports();
    options.metrics_tls = start.metrics.port();
    options.listen = start.listen;
    options.advertise = start.advertise;
    options.issuer_key = start.issuer_key;
    options.managers.clone_from(&context.global.manager);
    options.accept_clock = start.accept_clock;
    options.audit_log = start.audit_log;
    options.public = start.public_port.options();
    options.service_accounts = start.service_accounts.options()?;
    options.passphrase = secret::given(start.passphrase_file.as_deref())?.map(Arc::new);
    serve(options, &mut Signals::listen()?).await
}

/// Runs a manager until it is stopped, fails, or has left its cluster. A locked manager without a
/// passphrase waits for `certus node unlock`.
pub(crate) async fn serve(options: ManagerOptions, signals: &mut Signals) -> Result<Exit, Diagnostic> {
    serve_beside(options, signals, async |_: &Manager| std::future::pending().await).await
}

/// Runs a manager as [`serve`] does, and runs `work` concurrently until the manager stops.
pub(crate) async fn serve_beside(
    options: ManagerOptions,
    signals: &mut Signals,
    work: impl AsyncFnOnce(&Manager) -> !,
) -> Result<Exit, Diagnostic> {
    secret::forbid_pin_prompt();
    certus_hsm::configure(|settings| {
        settings.state_dir = Some(options.data_dir.clone());
        settings.is_read_only = options.data_dir.join(DRILL_MARK).exists();
    });
    let Some(started) = signals.unless_stopped(Manager::start(options)).await else { return Ok(Exit::Done) };
    let manager = started?;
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
