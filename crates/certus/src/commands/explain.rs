//! `certus explain`: an error code, the state of a node, or why one node can or cannot reach another.

use certus_client::view::manual;
use certus_client::view::node::{
    failures, lifetime_text, next_step, party_text, state_text, token_of, traffic_of,
};
use certus_client::view::node_state::NodeState;
use certus_client::view::reach::Verdict;
use certus_pki::{Diagnostic, ErrorCode, error_code, escape};
use serde::Serialize;

use crate::args::Explanation;
use crate::context::Context;
use crate::output::flows::FailureData;
use crate::output::format;
use crate::output::terminal::Exit;

/// `docs/troubleshooting.md`, by a link that keeps it in the crate's package.
pub(super) const MANUAL: &str = include_str!("../../troubleshooting.txt");
/// The most failing links in the text.
const FAILING_MAX: usize = 5;

#[derive(Serialize)]
struct CodeReport {
    code: String,
    title: String,
    text: String,
}

#[derive(Serialize)]
struct NodeReport {
    node: String,
    state: NodeState,
    text: String,
    /// The lifetime of its next certificate; `None` if an older manager answers.
    lifetime_secs: Option<u32>,
    /// The token whose terms set that lifetime; `None` if the cluster's settings do.
    lifetime_by_token: Option<String>,
    renew_by: String,
    expires_at: String,
    /// The last failure of each link whose last attempt failed.
    failing: Vec<FailureData>,
    hint: Option<String>,
}

pub(crate) async fn run(context: &Context, explanation: &Explanation) -> Result<Exit, Diagnostic> {
    let subject = &explanation.subject;
    match (&explanation.server, manual::code_of(subject)) {
        (Some(server), _) => pair(context, subject, server).await,
        (None, Some(code)) => entry(context, code),
        (None, None) => node(context, subject).await,
    }
}

fn entry(context: &Context, code: ErrorCode) -> Result<Exit, Diagnostic> {
    let manual::Entry { title, text } = manual::entry(MANUAL, code).ok_or_else(|| {
        Diagnostic::new(error_code::USAGE, format!("this version has no error code {code}"))
            .hint("a newer version may have it. For a node with such an id, write ROLE/ID")
    })?;
    let report = CodeReport { code: code.to_string(), title, text };
    context.terminal.report_document(&report, || format!("{code} {}\n\n{}", report.title, report.text));
    Ok(Exit::Done)
}

async fn node(context: &Context, name: &str) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let (detail, reported) = managers.node_with_report(name).await?;
    let now = format::now();
    let record = detail.node.clone().unwrap_or_default();
    let cert = record.newest.clone().unwrap_or_default();
    let traffic = traffic_of(&reported).cloned().unwrap_or_default();
    let mut failing = failures(&traffic);
    failing.retain(|(link, failure, _)| link.failing && link.failures.first() == Some(failure));
    let report = NodeReport {
        state: NodeState::of(&record, now),
        text: state_text(&detail, now),
        lifetime_secs: Some(detail.lifetime_secs).filter(|secs| *secs > 0),
        lifetime_by_token: token_of(&detail)
            .filter(|_| detail.lifetime_by_token)
            .map(|token| token.to_string()),
        renew_by: format::rfc3339(cert.renew_by),
        expires_at: format::rfc3339(cert.not_after),
        failing: failing
            .iter()
            .map(|(link, failure, why)| FailureData::of(&traffic, link, failure, why))
            .collect(),
        hint: next_step(&detail, now),
        node: record.identity,
    };
    context.terminal.report(&report, || {
        let mut lines = vec![("state", report.text.clone())];
        if report.state != NodeState::Revoked {
            let end = format::at(cert.not_after);
            lines.push(("lifetime", lifetime_text(&detail)));
            lines.push(("expiry", format!("{} ({end})", end.relative_to(now))));
            lines.push((
                "renewal",
                match format::role(&report.node).as_str() {
                    "client" if detail.admission.is_some() => "a person repeats `certus login`; with --oidc, any command renews after a third of the lifetime".to_owned(),
                    "client" => "by any command after a third of the lifetime".to_owned(),
                    _ => format!("by itself; due {}", format::at(cert.renew_by).relative_to(now)),
                },
            ));
        }
        for (link, failure, why) in failing.iter().take(FAILING_MAX) {
            let party = party_text(link, managers.cluster().as_str());
            let when = format::at(failure.last_at).relative_to(now);
            lines.push(("failed", format!("{party}, {when}: {} {}", why.code, why.message)));
        }
        let details = (!failing.is_empty()).then(|| context.next_command(&format!("node failures {name}")));
        lines.push(("do", report.hint.clone().or(details).unwrap_or_else(|| "nothing".to_owned())));
        let lines = lines.iter().map(|(label, value)| format!("\n  {label:<9} {}", escape::line(value)));
        format!(
            "{}: {}{}",
            format::short_node(&report.node),
            report.state.as_str(),
            lines.collect::<String>()
        )
    });
    Ok(if report.hint.is_some() { Exit::Problems } else { Exit::Done })
}

async fn pair(context: &Context, caller: &str, server: &str) -> Result<Exit, Diagnostic> {
    let reach = context.managers().await?.reach(caller, server, format::now()).await?;
    context.terminal.report(&reach, || {
        let mut text = reach.summary.clone();
        for step in &reach.steps {
            let gap = if step.about == "peer" { "\n" } else { "" };
            text += &format!("{gap}\n  {:<8} {:<12} {}", step.verdict.as_str(), step.about, step.text);
            text.extend(step.hint.iter().map(|hint| format!("\n  {:<8} {:<12} {hint}", "", "do")));
        }
        text
    });
    Ok(if reach.verdict == Verdict::Yes { Exit::Done } else { Exit::Problems })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_an_entry_without_markup_for_links() {
        for code in error_code::ALL {
            let entry = manual::entry(MANUAL, *code).unwrap_or_else(|| panic!("{code}"));
            assert!(
                !entry.title.is_empty() && !entry.text.is_empty() && !entry.text.contains("]("),
                "{code}: {entry:?}"
            );
            assert_eq!(manual::code_of(&code.to_string().to_lowercase()), Some(*code));
        }
        assert_eq!([manual::code_of("web-1"), manual::code_of("+110")], [None, None]);
    }
}
