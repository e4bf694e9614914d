//! `certus dashboard`: serves the cluster's pages on this machine, and prints the link to them.

use std::path::PathBuf;
use std::process::Stdio;

use certus_cli::args::Dashboard;
use certus_cli::context::Context;
use certus_cli::daemon::Signals;
use certus_cli::output::login::OPENERS;
use certus_cli::output::terminal::Exit;
use certus_client::home::Home;
use certus_dashboard::Options;
use certus_os::files::replace::Replacement;
use certus_pki::{Diagnostic, defaults};
use serde::Serialize;

#[derive(Serialize)]
struct Report<'a> {
    url: &'a str,
    /// The same link for browsers that do not resolve names below `localhost`.
    loopback_url: &'a str,
    port: u16,
    write: bool,
}

/// Returns the options of a dashboard for the identity in `home`. `program` begins each command that a page shows.
pub(super) fn options(home: &Home, program: String) -> Options {
    Options {
        home: home.clone(),
        managers: Vec::new(),
        port: None,
        may_write: false,
        program,
        first_page: "/",
        manual: super::explain::MANUAL,
    }
}

pub(crate) async fn run(context: &Context, asked: &Dashboard) -> Result<Exit, Diagnostic> {
    let mut signals = Signals::listen_in_terminal()?;
    let managers = context.managers().await?;
    let home = context.home()?;
    let program = context.next_command("").trim_end().to_owned();
    let options = Options {
        managers: context.global.manager.clone(),
        port: asked.port,
        may_write: asked.write,
        ..options(home, program)
    };
    let dashboard = certus_dashboard::Dashboard::bind(options).await?;
    let [url, loopback_url] = dashboard.links();
    let port = dashboard.port();
    let mode = if asked.write { "changes allowed" } else { "read-only (--write allows changes)" };
    let mut text = format!(
        "certus dashboard · cluster \"{}\" · {mode}\n\n  {}\n\nThe link works once. If your browser cannot find that name, use this one:\n  {}\n",
        managers.cluster(),
        *url,
        *loopback_url
    );
    if std::env::var_os("SSH_CONNECTION").is_some() {
        text += &format!("From your own machine, first run: ssh -L {port}:127.0.0.1:{port} HOST\n");
    }
    text += &format!("ctrl-c stops it; it ends by itself after {}", defaults::DASHBOARD_LIFETIME);
    context
        .terminal
        .announce(&Report { url: &url, loopback_url: &loopback_url, port, write: asked.write }, &text);
    let page = asked.open.then(|| open(context, home, &url, port)).flatten();
    if signals.unless_stopped(dashboard.serve()).await.is_some() {
        context.terminal.info("the dashboard has ended; run the command again for another one");
    }
    let _ = page.map(std::fs::remove_file);
    Ok(Exit::Done)
}

/// Opens the link through a private file, because other users can read the arguments of a browser (I7). Returns the
/// file.
fn open(context: &Context, home: &Home, url: &str, port: u16) -> Option<PathBuf> {
    let path = home.dir().join(format!("dashboard-{port}.html"));
    let page = format!("<!doctype html><meta http-equiv=\"refresh\" content=\"0;url={url}\">\n");
    let is_written = Replacement::by_only_writer(&path).write(page.as_bytes(), 0o600).is_ok();
    let start = |program: &&str| {
        let mut command = certus_os::child::command(program);
        command.arg(&path).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_ok()
    };
    if !is_written || !OPENERS.iter().any(start) {
        context.terminal.note("no browser could be started: open the link yourself");
    }
    is_written.then_some(path)
}
