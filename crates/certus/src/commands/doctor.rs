//! `certus doctor`: checks this machine and its cluster. Exits with 3 if a check failed.

use std::collections::BTreeMap;

use certus_checks::doctor::{Check, State, Targets, run_checks};
use certus_cli::args::Doctor;
use certus_cli::context::Context;
use certus_cli::output::terminal::{Exit, count};
use certus_pki::Diagnostic;
use serde::Serialize;

/// The JSON output; its fields are stable.
#[derive(Serialize)]
struct Report {
    state: State,
    checks: Vec<CheckData>,
}

#[derive(Serialize)]
struct CheckData {
    name: &'static str,
    state: State,
    seen: String,
    findings: Vec<FindingData>,
}

#[derive(Serialize)]
struct FindingData {
    state: State,
    code: String,
    message: String,
    facts: BTreeMap<String, String>,
    hint: Option<String>,
}

pub(super) async fn run(context: &Context, args: &Doctor) -> Result<Exit, Diagnostic> {
    let targets = Targets::of(context.home().ok(), &context.global, args)?;
    let checks = run_checks(&targets, args).await;
    let worst = checks.iter().map(|check| check.state).max().unwrap_or(State::Skipped);
    let report = Report { state: worst, checks: checks.iter().map(data).collect() };
    context.terminal.report(&report, || report_text(&checks));
    let bad = if args.strict { State::Warning } else { State::Failure };
    Ok(if worst >= bad { Exit::Problems } else { Exit::Done })
}

fn data(check: &Check) -> CheckData {
    let findings = check.findings.iter().map(|finding| FindingData {
        state: finding.state,
        code: finding.diagnostic.code.to_string(),
        message: finding.diagnostic.message.clone(),
        facts: finding.diagnostic.facts.iter().cloned().collect(),
        hint: finding.diagnostic.hint.clone(),
    });
    CheckData {
        name: check.name,
        state: check.state,
        seen: check.summary.clone(),
        findings: findings.collect(),
    }
}

fn report_text(checks: &[Check]) -> String {
    let mut lines = Vec::new();
    for check in checks {
        lines.push(
            format!("{:<8}  {:<12}  {}", check.state.as_str(), check.name, check.summary)
                .trim_end()
                .to_owned(),
        );
        for finding in &check.findings {
            let diagnostic = &finding.diagnostic;
            lines.push(format!(
                "          {} {}: {}",
                finding.state.as_str(),
                diagnostic.code,
                diagnostic.message
            ));
            let facts = diagnostic
                .facts
                .iter()
                .map(|(label, value)| (certus_cli::output::terminal::shown_label(label), value.as_str()));
            let hint = diagnostic.hint.iter().map(|hint| ("hint", hint.as_str()));
            lines.extend(facts.chain(hint).map(|(label, value)| format!("            {label:<10}  {value}")));
        }
    }
    let number = |state: State| checks.iter().filter(|check| check.state == state).count() as u64;
    let failed = number(State::Failure);
    let warned = number(State::Warning);
    let skipped = number(State::Skipped);
    lines.insert(
        0,
        format!(
            "{}: {failed} failed, {warned} with warnings, {skipped} skipped",
            count(checks.len() as u64, "check")
        ),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use certus_pki::error_code;

    use super::*;
    use certus_checks::doctor::Finding;

    #[test]
    fn a_check_shows_its_findings_and_hints() {
        let diagnostic = Diagnostic::new(error_code::DISK_ROOM, "the disk is full")
            .compared("10 MiB", "0 B")
            .hint("df -h");
        let bad = Check {
            name: "disk",
            state: State::Failure,
            summary: "0 B free".into(),
            findings: vec![Finding { state: State::Failure, diagnostic }],
        };
        let good =
            Check { name: "clock", state: State::Ok, summary: "within a second".into(), findings: vec![] };
        let expected = "\
2 checks: 1 failed, 0 with warnings, 0 skipped
failure   disk          0 B free
          failure CT-3302: the disk is full
            expected    10 MiB
            actual      0 B
            hint        df -h
ok        clock         within a second";
        assert_eq!(report_text(&[bad, good]), expected);
    }
}
