//! `certus cluster done`: ticks off a step that only a person can judge.

use certus_cli::args::Done;
use certus_cli::context::Context;
use certus_cli::events::steps::{self, StepData};
use certus_cli::output::terminal::Exit;
use certus_pki::Diagnostic;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    step: String,
    skipped: bool,
    /// The remaining steps.
    steps: Vec<StepData>,
}

pub(crate) async fn run(context: &Context, done: Done) -> Result<Exit, Diagnostic> {
    let left = context.managers().await?.end_step(&done.step, done.skip).await?.steps;
    let report = Report { step: done.step, skipped: done.skip, steps: steps::data(&left) };
    context.terminal.report(&report, || {
        let rest = if left.is_empty() { "; no task is left".to_owned() } else { steps::lines(&left, 9) };
        format!("{:<9} {}{rest}", if done.skip { "skipped" } else { "done" }, report.step)
    });
    Ok(Exit::Done)
}
