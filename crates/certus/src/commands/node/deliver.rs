//! `certus deliver`: the part of a worker's `certificates`, `publish` and `ssh` that needs root.

pub(crate) mod plan;

use std::sync::Arc;

use certus_cli::args::Deliver;
use certus_cli::context::Context;
use certus_cli::output::terminal::{Exit, table};
use certus_node::programs::{Delivery, Record, State};
use certus_pki::Diagnostic;
use serde::Serialize;

use plan::PlanSource;

/// The stable JSON output, described in docs/reference/json.md.
#[derive(Serialize)]
struct Report {
    entries: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    name: String,
    state: State,
    written: bool,
    reloaded: bool,
    why: Option<String>,
}

pub(crate) async fn run(context: &Context, deliver: &Deliver) -> Result<Exit, Diagnostic> {
    let source = Arc::new(PlanSource { config: deliver.config.clone(), env_file: deliver.env_file.clone() });
    let plans = source.clone();
    let delivery =
        Delivery::new(&deliver.data_dir, &deliver.delivery_dir, certus_checks::probe::for_checks());
    let outcome = delivery.run(move |dir| plans.current_or_last(dir)).await;
    source.current().map_err(|why| match outcome {
        Ok(_) => why.fact("delivered", "the entries of the last valid configuration"),
        Err(_) => why,
    })?;
    let outcome = outcome?;
    let has_failed = outcome.records.values().any(|record| record.state == State::Failed);
    let exit = if has_failed { Exit::Problems } else { Exit::Done };
    let has_changed = |record: &Record| record.was_written || record.was_reloaded || record.has_new_state;
    if deliver.changes_only && !outcome.records.values().any(has_changed) {
        return Ok(exit);
    }
    let entry = |(name, record): (&String, &Record)| Entry {
        name: name.clone(),
        state: record.state,
        written: record.was_written,
        reloaded: record.was_reloaded,
        why: record.why().map(|why| why.to_string()),
    };
    let report = Report { entries: outcome.records.iter().map(entry).collect() };
    context.terminal.report(&report, || report.text());
    for (name, record) in outcome.records.iter().filter(|_| !context.terminal.json()) {
        match record.why().map(|why| why.fact("entry", name)) {
            Some(why) if record.state == State::Failed => context.terminal.error(&why),
            Some(why) => context.terminal.warning(&why),
            None => {}
        }
    }
    Ok(exit)
}

impl Report {
    fn text(&self) -> String {
        if self.entries.is_empty() {
            return "there is nothing to deliver".to_owned();
        }
        let row = |entry: &Entry| {
            let state = match entry.state {
                State::Current => "current",
                State::Waiting => "waits for the application",
                State::Unstaged => "waits for the worker",
                _ => "failed",
            };
            let files = if entry.written { "written" } else { "unchanged" };
            let then = if entry.reloaded { "succeeded" } else { "-" };
            [&entry.name, state, files, then].map(str::to_owned).to_vec()
        };
        let current = self.entries.iter().filter(|entry| entry.state == State::Current).count();
        let table = table(&["ENTRY", "STATE", "FILES", "THEN"], self.entries.iter().map(row));
        format!("up to date: {current} of {}\n{table}", self.entries.len())
    }
}
