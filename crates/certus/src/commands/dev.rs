//! `certus dev`: a temporary cluster in this process.
//!
//! It never uses `~/.certus`: the operator's identity has its own directory.

pub(crate) mod cluster;
mod http;
pub(crate) mod service;
#[cfg(test)]
mod tests;
pub(crate) mod tour;
mod traffic;

use std::path::{Path, PathBuf};

use certus_cli::args::Dev;
use certus_cli::context::Context;
use certus_cli::daemon::Signals;
use certus_cli::output::terminal::{Exit, Terminal};
use certus_dashboard::{Dashboard, Options};
use certus_pki::diagnostic::in_shell;
use certus_pki::{Diagnostic, error_code};
use serde::Serialize;

use cluster::DevCluster;

/// The working directory of `certus dev`.
pub(crate) enum WorkDir {
    /// Given by the user, and kept.
    Persistent(PathBuf),
    /// Temporary; removed when this value is dropped.
    Temporary(tempfile::TempDir),
}

impl WorkDir {
    fn of(dir: Option<PathBuf>) -> Result<WorkDir, Diagnostic> {
        let cannot = |error: std::io::Error| {
            Diagnostic::new(error_code::FILE, "cannot create the working directory")
                .fact("the system says", error)
        };
        match dir {
            Some(dir) => {
                std::fs::create_dir_all(&dir).map_err(cannot)?;
                std::path::absolute(&dir).map(WorkDir::Persistent).map_err(cannot)
            }
            None => tempfile::Builder::new()
                .prefix("certus-dev-")
                .tempdir()
                .map(WorkDir::Temporary)
                .map_err(cannot),
        }
    }

    fn path(&self) -> &Path {
        match self {
            WorkDir::Persistent(dir) => dir,
            WorkDir::Temporary(dir) => dir.path(),
        }
    }
}

#[derive(Serialize)]
struct Report {
    cluster: String,
    home: String,
    manager: String,
    root_key_hash: String,
    root_expires_at: String,
    service: String,
    listener: String,
    entrance: String,
    /// Where web-2 accepts the calls for the two replicas.
    entrance_of_replicas: String,
    /// The link to the dashboard, which works once.
    dashboard: String,
}

pub(crate) async fn run(context: &Context, dev: Dev) -> Result<Exit, Diagnostic> {
    let mut signals = Signals::listen_in_terminal()?;
    // A shell on macOS allows 256 open files, for the manager and the workers together.
    certus_os::system::raise_open_files_limit();
    let work_dir = WorkDir::of(dev.dir)?;
    if dev.tour {
        let outcome = signals.unless_stopped(tour::play(context.terminal, work_dir.path())).await;
        return outcome.unwrap_or(Ok(Exit::Done));
    }
    let Some(cluster) = signals.unless_stopped(start_cluster(work_dir.path())).await else {
        return Ok(Exit::Done);
    };
    let cluster = cluster?;
    let program =
        format!("{} --home {}", in_shell(&program()), in_shell(&cluster.home.dir().display().to_string()));
    let options =
        Options { may_write: true, first_page: "/map", ..super::dashboard::options(&cluster.home, program) };
    let dashboard = Dashboard::bind(options).await?;
    let report = Report::of(&cluster, dashboard.links()[0].to_string());
    let dashboard = tokio::spawn(dashboard.serve());
    let traffic = tokio::spawn(traffic::call_until_cut(cluster.entrance()));
    let is_persistent = matches!(work_dir, WorkDir::Persistent(_));
    context.terminal.report(&report, || report_text(&report, &cluster, is_persistent));
    let failure = tokio::select! {
        _ = signals.stopped() => None,
        failure = cluster.manager.failed() => Some(failure),
    };
    announce_end(context.terminal, is_persistent);
    dashboard.abort();
    traffic.abort();
    cluster.shut_down().await;
    drop(work_dir);
    failure.map_or(Ok(Exit::Done), Err)
}

/// Initialises the cluster, or opens an existing one, and starts the workers.
async fn start_cluster(dir: &Path) -> Result<DevCluster, Diagnostic> {
    let mut cluster = DevCluster::open(dir).await?;
    cluster.join().await?;
    Ok(cluster)
}

fn announce_end(terminal: Terminal, is_persistent: bool) {
    terminal.info(if is_persistent { "\nstopping" } else { "\nstopping, and removing all files" });
}

impl Report {
    fn of(cluster: &DevCluster, dashboard: String) -> Report {
        Report {
            dashboard,
            cluster: cluster::CLUSTER.to_owned(),
            home: cluster.home.dir().display().to_string(),
            manager: cluster.manager.address().to_string(),
            root_key_hash: cluster.root.key_hash().to_string(),
            root_expires_at: cluster.root.not_after().to_string(),
            service: cluster.service.address().to_string(),
            listener: cluster.listener().to_string(),
            entrance: cluster.entrance().to_string(),
            entrance_of_replicas: cluster.entrance_of_replicas().to_string(),
        }
    }
}

fn report_text(report: &Report, cluster: &DevCluster, is_persistent: bool) -> String {
    let Report { home, manager, service, entrance, entrance_of_replicas, dashboard, .. } = report;
    let root = cluster.root.key_hash().short();
    let until = cluster.root.not_after().date();
    let lifetime =
        if is_persistent { format!("kept in {}", cluster.dir.display()) } else { "nothing kept".to_owned() };
    let program = in_shell(&program());
    let home = in_shell(home);
    let end = if is_persistent { "ctrl-c stops everything" } else { "ctrl-c stops and removes everything" };
    let listing = format!("{program} --home {home} cert list");
    let revoking = format!("{program} --home {home} cert revoke web-2 --wait");
    let curl = format!("curl http://{entrance}");
    let balanced = format!("curl http://{entrance_of_replicas}");
    let wide = listing.len().max(curl.len()).max(36);
    format!(
        "certus dev · cluster \"dev\" · everything on this machine, {lifetime}\n
  manager   {manager:<21}   root {root}  valid until {until}
  web-1     spiffe://dev/worker/web-1   serves http://{service} to web-2 only
  web-2     spiffe://dev/worker/web-2   reaches it at http://{entrance}
  payments  the replicas pay-1, pay-2   web-2 reaches them at http://{entrance_of_replicas}\n
try    {curl:<wide$}   through mutual TLS
       {balanced:<wide$}   each replica in turn
       {listing:<wide$}   what has been issued
       {revoking}
see    {dashboard}
       web-2 calls web-1 every second: keep the map open while you revoke it
{end}"
    )
}

/// Returns how this program was called, so that users can copy the printed commands.
fn program() -> String {
    let called = std::env::args().next().unwrap_or_default();
    let in_path = !called.contains('/');
    let absolute = std::path::absolute(&called).ok().filter(|_| !in_path);
    absolute.map_or_else(|| "certus".to_owned(), |path| path.display().to_string())
}
