//! `certus manager leave`: lets the manager on this machine leave its cluster.

use std::path::PathBuf;

use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::local::manager::{LocalManager, Refusal};
use certus_cli::output::terminal::Exit;
use certus_client::files::admin_socket;
use certus_node::admin;
use certus_pki::{Diagnostic, Explain, error_code};
use certus_server::EffectReport;
use serde::Serialize;

/// The JSON output; its fields are stable.
#[derive(Serialize)]
struct Report {
    data_dir: String,
    /// The reply of the manager.
    answer: String,
    /// The effects of the command.
    effects: Vec<EffectReport>,
}

pub(crate) async fn run(
    context: &Context,
    data_dir: Option<PathBuf>,
    dry_run: bool,
) -> Result<Exit, Diagnostic> {
    let data_dir = context.data_dir(data_dir, "manager")?;
    let effects = LocalManager::at(data_dir.clone())?.get::<Vec<EffectReport>>("/leave").await;
    if dry_run {
        return Ok(effects::report_dry_run(context, &effects?));
    }
    // The request itself explains a refusal.
    let effects = effects.unwrap_or_default();
    let reply = admin::post(&admin_socket(&data_dir), "/leave", String::new()).await;
    let (status, answer) = reply.map_err(|error| {
        error.explain().hint(
            "check that the manager runs (`certus manager start`) and that this command runs as its user",
        )
    })?;
    let answer = answer.trim().to_owned();
    if !status.is_success() {
        if let Ok(refusal) = serde_json::from_str::<Refusal>(&answer) {
            return Err(refusal.error.into());
        }
        let diagnostic = Diagnostic::new(error_code::UNAVAILABLE, "the manager did not leave");
        return Err(diagnostic.fact("because", answer).hint("run `certus manager list`"));
    }
    let report = Report { data_dir: data_dir.display().to_string(), answer, effects };
    context.terminal.report(&report, || match &report.answer[..] {
        "" => "left      the manager is no longer part of the cluster".to_owned(),
        answer => format!("left      {answer}{}", effects::lines(&report.effects)),
    });
    Ok(Exit::Done)
}
