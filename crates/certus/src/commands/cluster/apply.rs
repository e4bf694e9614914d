//! `certus apply`: makes the cluster match a file, and waits until the workers enforce it.

use std::path::Path;
use std::time::Duration;

use certus_cli::args::Apply;
use certus_cli::context::{Context, with_yes};
use certus_cli::events::enforcement::{self, EnforcementData};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal, count};
use certus_client::api::ApiError;
use certus_client::view::format::named;
use certus_config::cluster_file;
use certus_pki::{Diagnostic, Explain, ServiceName, error_code};
use certus_wire::access::rule_from_wire;
use certus_wire::{Malformed, v1};
use inquire::Confirm;
use serde::Serialize;

/// Longer rules do not widen the column of the effects.
const COLUMN_MAX: usize = 60;

#[derive(Serialize)]
struct Report {
    dry_run: bool,
    /// True if the cluster has differed from the file, or has waited for it.
    differs: bool,
    changes: Vec<Change>,
    notes: Vec<String>,
    enforcement: Option<EnforcementData>,
}

#[derive(Serialize)]
struct Change {
    added: bool,
    to: String,
    from: String,
    until: Option<String>,
    /// The recent callers that lose access, or that were refused and gain it.
    callers: Vec<String>,
    /// Their open connections, and the time of their last call.
    connections: u64,
    last_call: Option<String>,
    /// The recent callers that may lose access too.
    unknown_callers: Vec<String>,
}

pub(crate) async fn run(context: &Context, apply: &Apply) -> Result<Exit, Diagnostic> {
    match &apply.file {
        Some(file) => apply_file(context, apply, file).await,
        None if apply.export => {
            super::access::print_file(
                context,
                v1::ListAccessRequest { rules_only: true, ..Default::default() },
            )
            .await
        }
        None => {
            context.terminal.data(&cluster_file::schema());
            Ok(Exit::Done)
        }
    }
}

async fn apply_file(context: &Context, apply: &Apply, file: &Path) -> Result<Exit, Diagnostic> {
    let rules =
        cluster_file::parse(&certus_config::read_text(file)?, file, &|name| std::env::var(name).ok())?;
    let managers = context.managers().await?;
    let plan = managers.plan(&rules).await?;
    let changes = plan.changes.iter().map(Change::of).collect::<Result<Vec<_>, _>>().map_err(bad_answer)?;
    let differs = plan.is_due || !changes.is_empty();
    let mut report =
        Report { dry_run: apply.dry_run, differs, changes, notes: plan.notes.clone(), enforcement: None };
    let (before, after) = (plan.rules_before, rules.count() as u64);
    let shrinks = (2 * after < before)
        .then(|| format!("the file has {}, and the cluster has {before}", count(after, "rule")));
    if apply.dry_run {
        report.notes.extend(shrinks.map(|shrinks| format!("{shrinks}, so `apply` asks first")));
        context.terminal.report(&report, || report.text(None));
        return Ok(if differs { Exit::Problems } else { Exit::Done });
    }
    shrinks.filter(|_| !apply.yes).map_or(Ok(()), |shrinks| confirm(context.terminal, &shrinks))?;
    let epoch = managers.apply(&rules, &plan).await?;
    let mut reply =
        enforcement::wait(&managers, epoch, Duration::from_secs(apply.timeout.secs().into())).await?;
    if !differs {
        // The epoch, its time and its cuts are those of an earlier command.
        reply = v1::EnforcementReply { cut: 0, cut_after_us: None, took_us: None, ..reply };
    }
    report.enforcement = Some(EnforcementData::of(&reply));
    context.terminal.report(&report, || report.text(Some(&reply)));
    Ok(enforcement::exit_of(Some(&reply), &[]))
}

pub(super) fn bad_answer(malformed: Malformed) -> Diagnostic {
    ApiError::bad_answer(&malformed).explain()
}

/// A file that was cut short is valid YAML, and would shut callers out.
fn confirm(terminal: Terminal, shrinks: &str) -> Result<(), Diagnostic> {
    let question = format!("Apply it, although {shrinks}?");
    if terminal.can_ask() && Confirm::new(&question).with_default(false).prompt().unwrap_or(false) {
        return Ok(());
    }
    Err(Diagnostic::new(error_code::USAGE, format!("nothing was changed, because {shrinks}"))
        .hint(format!("check with --dry-run that the file is complete. Then: {}", with_yes())))
}

impl Report {
    fn text(&self, enforced: Option<&v1::EnforcementReply>) -> String {
        let rules = Vec::from_iter(self.changes.iter().map(Change::rule));
        let width = rules.iter().map(String::len).filter(|width| *width <= COLUMN_MAX).max().unwrap_or(0);
        let line = |(rule, change): (&String, &Change)| {
            format!("{rule:width$}  {}", change.effect(self.dry_run)).trim_end().to_owned()
        };
        let mut lines = Vec::from_iter(rules.iter().zip(&self.changes).map(line));
        lines.extend(self.notes.iter().map(|note| format!("note: {note}")));
        let added = self.changes.iter().filter(|change| change.added).count();
        let (added, removed) = (count(added as u64, "rule"), self.changes.len() - added);
        lines.push(match (self.dry_run, self.changes.is_empty()) {
            (_, true) if !self.differs => "the cluster matches the file".to_owned(),
            (true, true) => {
                "the managers' rules match the file, but wait for `apply` since a restore or a compromise"
                    .to_owned()
            }
            (false, true) => "confirmed the managers' rules".to_owned(),
            (true, false) => format!("would add {added} and remove {removed}; nothing was changed"),
            (false, false) => format!("added {added} and removed {removed}"),
        });
        lines.extend(enforced.map(|reply| enforcement::enforced(reply, format::now())));
        lines.join("\n")
    }
}

impl Change {
    fn of(planned: &v1::PlannedRule) -> Result<Change, Malformed> {
        let (to, rule) = rule_from_wire(&planned.rule.clone().unwrap_or_default())?;
        let last_call =
            planned.callers.iter().map(|caller| caller.last_at).max().filter(|at| *at > 0 && !planned.added);
        Ok(Change {
            added: planned.added,
            to: format!("{}{to}", ServiceName::PREFIX),
            from: rule.from.to_string(),
            until: rule.until.map(|until| until.to_string()),
            callers: planned.callers.iter().map(|caller| caller.name.clone()).collect(),
            connections: planned.callers.iter().map(|caller| caller.live).fold(0, u64::saturating_add),
            last_call: last_call.map(format::rfc3339),
            unknown_callers: planned.unknown.clone(),
        })
    }

    fn rule(&self) -> String {
        let until = self.until.as_ref().map(|until| format!(" until {until}")).unwrap_or_default();
        format!("{} {} -> {}{until}", if self.added { '+' } else { '-' }, self.from, self.to)
    }

    fn effect(&self, is_dry_run: bool) -> String {
        let short =
            |names: &[String]| named(&Vec::from_iter(names.iter().map(|name| format::short_node(name))));
        let mut parts = Vec::new();
        parts.extend((!self.callers.is_empty()).then(|| match (self.added, is_dry_run) {
            (true, true) => format!("would let in {}, refused so far", short(&self.callers)),
            (true, false) => format!("lets in {}, refused so far", short(&self.callers)),
            (false, true) => format!("would shut out {}", short(&self.callers)),
            (false, false) => format!("shuts out {}", short(&self.callers)),
        }));
        parts.extend(
            (self.connections > 0 && !self.added).then(|| count(self.connections, "open connection")),
        );
        let last_call = self.last_call.as_ref().and_then(|at| at.parse::<certus_pki::UnixTime>().ok());
        parts.extend(last_call.map(|at| format!("last call {}", at.relative_to(format::now()))));
        parts.extend(
            (!self.unknown_callers.is_empty())
                .then(|| format!("cannot tell for {}", short(&self.unknown_callers))),
        );
        parts.join("; ")
    }
}
