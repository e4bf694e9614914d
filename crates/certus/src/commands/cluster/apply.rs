//! `certus apply`: makes the cluster match a file, and waits until the workers enforce it.

mod sections;

use std::path::Path;
use std::time::Duration;

use certus_cli::args::Apply;
use certus_cli::context::{Context, with_yes};
use certus_cli::events::effects;
use certus_cli::events::enforcement::{self, EnforcementData};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal, count};
use certus_client::api::ApiError;
use certus_client::view::format::named;
use certus_config::cluster_file;
use certus_pki::{Diagnostic, Explain, ServiceName, error_code};
use certus_server::EffectReport;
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
    /// The changes of join rules, workloads and settings, and their effects on certificates.
    other_changes: Vec<Step>,
    effects: Vec<EffectReport>,
    /// The rules of the file that are not put into force, each with the reason.
    skipped: Vec<String>,
    notes: Vec<String>,
    enforcement: Option<EnforcementData>,
}

#[derive(Serialize)]
struct Step {
    section: String,
    name: String,
    before: Option<String>,
    after: Option<String>,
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
    /// Their connections in the last day.
    recent_connections: u64,
    /// The recent callers that may lose access too.
    unknown_callers: Vec<String>,
}

pub(crate) async fn run(context: &Context, apply: &Apply) -> Result<Exit, Diagnostic> {
    match &apply.file {
        Some(file) => apply_file(context, apply, file).await,
        None if apply.export => {
            let managers = context.managers().await?;
            let sections = sections::export(&managers, context.terminal).await?;
            let request = v1::ListAccessRequest { rules_only: true, ..Default::default() };
            super::access::print_file(context, &managers, request, sections).await
        }
        None => {
            context.terminal.data(&sections::schema());
            Ok(Exit::Done)
        }
    }
}

async fn apply_file(context: &Context, apply: &Apply, path: &Path) -> Result<Exit, Diagnostic> {
    let file = cluster_file::parse(&certus_config::read_text(path)?, path, &|name| std::env::var(name).ok())?;
    let managers = context.managers().await?;
    let file = sections::to_wire(&file, path, managers.cluster())?;
    let plan = managers.plan(file.clone()).await?;
    let changes = plan.changes.iter().map(Change::of).collect::<Result<Vec<_>, _>>().map_err(bad_answer)?;
    let has_effect = plan.is_due || !changes.is_empty() || !plan.steps.is_empty();
    let step = |v1::PlannedStep { section, name, before, after }| Step { section, name, before, after };
    let mut report = Report {
        dry_run: apply.dry_run,
        differs: has_effect || !plan.skipped.is_empty(),
        changes,
        other_changes: plan.steps.iter().cloned().map(step).collect(),
        effects: effects::of(&plan.effects),
        skipped: plan.skipped.clone(),
        notes: plan.notes.clone(),
        enforcement: None,
    };
    if apply.dry_run {
        report.notes.extend(plan.shrinks.iter().map(|shrinks| format!("{shrinks}, so `apply` asks first")));
        context.terminal.report(&report, || report.text(plan.is_due, None));
        return Ok(if report.differs { Exit::Problems } else { Exit::Done });
    }
    if !apply.yes && !plan.shrinks.is_empty() {
        confirm(context.terminal, &plan.shrinks.join("; "))?;
    }
    let applied = managers.apply(file, &plan).await?;
    let epoch = applied.epoch.unwrap_or_default();
    report.effects = effects::of(&applied.effects);
    let mut reply =
        enforcement::wait(&managers, epoch, Duration::from_secs(apply.timeout.secs().into())).await?;
    if !has_effect {
        // The epoch, its time and its cuts are those of an earlier command.
        reply = v1::EnforcementReply { cut: 0, cut_after_us: None, took_us: None, ..reply };
    }
    report.enforcement = Some(EnforcementData::of(&reply));
    context.terminal.report(&report, || report.text(plan.is_due, Some(&reply)));
    Ok(if report.skipped.is_empty() {
        enforcement::exit_of(Some(&reply), &report.effects)
    } else {
        Exit::Problems
    })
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
    fn text(&self, is_due: bool, enforced: Option<&v1::EnforcementReply>) -> String {
        let rules = Vec::from_iter(self.changes.iter().map(Change::rule));
        let width = rules.iter().map(String::len).filter(|width| *width <= COLUMN_MAX).max().unwrap_or(0);
        let line = |(rule, change): (&String, &Change)| {
            format!("{rule:width$}  {}", change.effect(self.dry_run)).trim_end().to_owned()
        };
        let mut lines = Vec::from_iter(rules.iter().zip(&self.changes).map(line));
        lines.extend(self.other_changes.iter().map(Step::text));
        let signs = |sign: char| lines.iter().filter(|line| line.starts_with(sign)).count() as u64;
        let (added, removed, changed, is_same) =
            (count(signs('+'), "rule"), signs('-'), signs('~'), lines.is_empty());
        let all = count(lines.len() as u64, "change");
        let effects = if self.dry_run { effects::hypothetical(&self.effects) } else { self.effects.clone() };
        lines.extend(effects::lines(&effects).lines().skip(1).map(str::to_owned));
        lines.extend(self.skipped.iter().map(|skipped| format!("skipped: {skipped}")));
        lines.extend(self.notes.iter().map(|note| format!("note: {note}")));
        lines.push(match (self.dry_run, is_same) {
            (true, true) if is_due => {
                "the managers' rules match the file, but wait for `apply` since a restore or a compromise"
                    .to_owned()
            }
            (false, true) if is_due => "confirmed the managers' access rules".to_owned(),
            (_, true) if self.differs => "the cluster matches the rest of the file".to_owned(),
            (_, true) => "the cluster matches the file".to_owned(),
            (true, false) if changed > 0 => format!("would make {all}; nothing was changed"),
            (true, false) => format!("would add {added} and remove {removed}; nothing was changed"),
            (false, false) if changed > 0 => format!("made {all}"),
            (false, false) => format!("added {added} and removed {removed}"),
        });
        lines.extend(enforced.map(|reply| enforcement::enforced(reply, format::now())));
        lines.join("\n")
    }
}

impl Step {
    fn text(&self) -> String {
        let Step { section, name, before, after } = self;
        match (before, after) {
            (Some(before), Some(after)) => format!("~ {section} {name}: {before} -> {after}"),
            (Some(before), None) => format!("- {section} {name}: {before}"),
            (None, after) => format!("+ {section} {name}: {}", after.as_deref().unwrap_or_default()),
        }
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
            // The access log may lack the last second's call, by which a caller is listed.
            recent_connections: planned
                .callers
                .iter()
                .filter(|_| !planned.added)
                .map(|caller| caller.recent.max(1))
                .fold(0, u64::saturating_add),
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
        parts.extend(
            (self.recent_connections > 0)
                .then(|| format!("{} in the last day", count(self.recent_connections, "connection"))),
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
