//! Prints the effects of an event: what it does, to whom, and what remains to do. A dry run prints the same.

use certus_client::operator::ManagerClient;
use certus_pki::Diagnostic;
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::preview_request::Kind;
use serde::Serialize;

use crate::context::Context;
use crate::output::flows::FlowData;
use crate::output::format;
use crate::output::terminal::{Exit, count, thousands};
use certus_client::view::effects::{sentence, would};
use certus_client::view::flows::{self, Row};
use certus_client::view::gaps::Cuts;

/// The most pairs of nodes in a text. JSON has more.
const PAIRS_SHOWN: usize = 20;

#[derive(Serialize)]
struct DryRun<'a> {
    dry_run: bool,
    effects: &'a [EffectReport],
    /// The live connections that a revocation concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<Vec<EndingData>>,
}

/// A flow, and how many of its live connections would be cut, kept, or either.
#[derive(Serialize)]
struct EndingData {
    #[serde(flatten)]
    flow: FlowData,
    cut: u64,
    kept: u64,
    /// Always 0: every supported node reports what it does.
    unknown: u64,
}

impl EndingData {
    fn of(row: &Row<'_>) -> EndingData {
        let Cuts { cut, kept } = Cuts::of(row.flow);
        EndingData { flow: FlowData::of(row), cut, kept, unknown: 0 }
    }
}

/// Converts a manager's reply.
pub fn of(effects: &[v1::Effect]) -> Vec<EffectReport> {
    effects.iter().cloned().map(EffectReport::from).collect()
}

/// Prints what `request` would do.
pub async fn dry_run(context: &Context, managers: &ManagerClient, request: Kind) -> Result<Exit, Diagnostic> {
    let reply = managers.preview_with_connections(request).await?;
    let effects = of(&reply.effects);
    let Some(list) = reply.connections else { return Ok(report_dry_run(context, &effects)) };
    let rows = flows::rows(&list, managers.cluster().as_str(), format::now());
    let report = DryRun {
        dry_run: true,
        effects: &effects,
        connections: Some(rows.iter().map(EndingData::of).collect()),
    };
    context.terminal.report(&report, || {
        format!("dry run   nothing was changed{}{}", lines(&hypothetical(&effects)), cuts(&list, &rows))
    });
    Ok(Exit::Done)
}

/// Returns the lines with the live connections that would be cut, and those that would not. Each begins with a line
/// break.
fn cuts(list: &v1::FlowList, rows: &[Row<'_>]) -> String {
    let at_least = if list.more { "at least " } else { "" };
    let block = |label: &str, verb: &str, remark: &str, of: fn(Cuts) -> u64| {
        let total = count(of(Cuts::of_all(list)), "live connection");
        let mut text = format!("\n{label:<9} Would {verb} {at_least}{total}, {remark}");
        let rows: Vec<_> = rows.iter().filter(|row| of(Cuts::of(row.flow)) > 0).collect();
        for row in rows.iter().take(PAIRS_SHOWN) {
            let number = of(Cuts::of(row.flow));
            let live = if number == row.live() { row.number(|end| end.live) } else { thousands(number) };
            text += &format!(
                "\n          {} → {} ({}): {live}; reported by {}",
                row.caller.label,
                row.server.label,
                row.names(),
                row.reported_by()
            );
        }
        if rows.len() > PAIRS_SHOWN {
            text += &format!("\n          and {} more pairs; --json has them", rows.len() - PAIRS_SHOWN);
        }
        text
    };
    let all = Cuts::of_all(list);
    let mut text = block("traffic", "terminate", &flows::coverage(list), |cuts| cuts.cut);
    if all.kept > 0 {
        text += &block("", "keep", "because of the nodes' settings", |cuts| cuts.kept);
    }
    text
}

/// Prints the effects of a command that was not carried out.
pub fn report_dry_run(context: &Context, effects: &[EffectReport]) -> Exit {
    let text = || match effects.is_empty() {
        true => "dry run   nothing would change".to_owned(),
        false => format!("dry run   nothing was changed{}", lines(&hypothetical(effects))),
    };
    context.terminal.report(&DryRun { dry_run: true, effects, connections: None }, text);
    Exit::Done
}

/// Returns the effects as text. Each line begins with a line break, so that they can follow another report.
pub fn lines(effects: &[EffectReport]) -> String {
    lines_with(effects, "to do")
}

/// Like [`lines`], with another label for the remedies.
pub(super) fn lines_with(effects: &[EffectReport], label: &'static str) -> String {
    let mut remedies: Vec<String> = Vec::new();
    for remedy in effects.iter().filter_map(|effect| effect.remedy.clone()) {
        if !remedies.contains(&remedy) {
            remedies.push(remedy);
        }
    }
    let block = |label: &'static str, lines: Vec<String>| {
        let labels = std::iter::once(label).chain(std::iter::repeat(""));
        labels.zip(lines).map(|(label, line)| format!("\n{label:<9} {line}")).collect::<String>()
    };
    let sentences = effects
        .iter()
        .filter(|effect| is_shown(effect, effects))
        .map(|effect| sentence(&effect.clone().into()));
    block("effects", sentences.collect()) + &block(label, remedies)
}

/// Returns the effects as a dry run prints them. Its JSON stays that of the real command, so that scripts can compare them.
pub fn hypothetical(effects: &[EffectReport]) -> Vec<EffectReport> {
    effects.iter().map(|effect| EffectReport { text: would(&effect.text), ..effect.clone() }).collect()
}

/// Returns false for what asks nothing of the operator: unaffected owners, and the managers' own renewals. JSON has them.
fn is_shown(effect: &EffectReport, all: &[EffectReport]) -> bool {
    match (&effect.subject[..], &effect.outcome[..]) {
        ("manager_port", outcome) => matches!(outcome, "revoked" | "listed"),
        // The exception says more, and would contradict this.
        ("verifier", "revoked") => {
            !all.iter().any(|other| is_unlisted(other) || other.outcome == "manager_unlisted")
        }
        (subject, "unchanged") => subject == "verifier",
        _ => true,
    }
}

/// Returns true if the effect says that no CRL can list a revocation now.
pub(super) fn is_unlisted(effect: &EffectReport) -> bool {
    effect.subject == "verifier"
        && matches!(
            &effect.outcome[..],
            "list_behind" | "never_listed" | "list_cannot_grow" | "no_list" | "root_offline"
        )
}
