//! `certus explain`: an error code, the state of a node or workload, or why one can or cannot reach another.

use certus_cli::args::Explanation;
use certus_cli::context::Context;
use certus_cli::output::flows::FailureData;
use certus_cli::output::format::{self, DiagnosticData};
use certus_cli::output::terminal::Exit;
use certus_client::view::blocks::block_text;
use certus_client::view::manual;
use certus_client::view::node::{
    failures, faults, lifetime_text, next_step, party_text, state_text, token_of, traffic_of,
};
use certus_client::view::node_state::NodeState;
use certus_client::view::reach::{Known, Verdict};
use certus_client::view::workload::{Workload, WorkloadState};
use certus_pki::{Diagnostic, ErrorCode, ServiceName, error_code, escape};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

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
    groups: Vec<String>,
    /// The lifetime of its next certificate.
    lifetime_secs: Option<u32>,
    /// The token whose terms set that lifetime; `None` if the cluster's settings do.
    lifetime_by_token: Option<String>,
    renew_by: String,
    expires_at: String,
    /// The last failure of each link whose last attempt failed.
    failing: Vec<FailureData>,
    /// What it reports of itself and of its programs.
    faults: Vec<DiagnosticData>,
    hint: Option<String>,
}

#[derive(Serialize)]
struct WorkloadReport {
    workload: String,
    state: WorkloadState,
    text: String,
    /// The patterns of its rules, and the workers that have a valid certificate for it.
    on: Vec<String>,
    workers: Vec<String>,
    faults: Vec<DiagnosticData>,
    hint: Option<String>,
}

pub(crate) async fn run(context: &Context, explanation: &Explanation) -> Result<Exit, Diagnostic> {
    let subject = &explanation.subject;
    match (&explanation.server, manual::code_of(subject)) {
        (Some(server), _) => pair(context, subject, server).await,
        (None, Some(code)) => entry(context, code),
        (None, None) if subject.starts_with(ServiceName::PREFIX) => {
            super::node::service::info(context, subject).await
        }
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
    let (detail, reported) = match managers.known(name).await? {
        Known::Node { detail, report, .. } => (*detail, report),
        Known::Workload(_, known) => return Ok(workload(context, &known)),
    };
    let now = format::now();
    let record = detail.node.clone().unwrap_or_default();
    let cert = record.newest.clone().unwrap_or_default();
    let traffic = traffic_of(&reported).cloned().unwrap_or_default();
    let mut failing = failures(&traffic);
    failing.retain(|(link, failure, _)| link.failing && link.failures.first() == Some(failure));
    let mut faults = faults(&record);
    // Older managers have no directory.
    let request = v1::ListServicesRequest { node: record.identity.clone(), ..Default::default() };
    let replicas =
        managers.services(request).await.unwrap_or_default().into_iter().flat_map(|all| all.replicas);
    let refusing = Vec::from_iter(replicas.filter(|one| one.left_at.is_none()).filter_map(|one| {
        let why = explanation_from_wire(one.down?)?;
        let message = format!("its listener at {} refuses calls: {}", one.address, why.message);
        Some(Diagnostic { message, hint: why.hint.map(|hint| hint.replace("NODE", name)), ..why })
    }));
    let replica_hint = refusing.first().and_then(|why| why.hint.clone());
    faults.extend(refusing);
    let report = NodeReport {
        faults: faults.iter().map(DiagnosticData::from).collect(),
        state: NodeState::of(&record, now),
        text: state_text(&detail, now),
        groups: format::groups_of(&record),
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
        hint: next_step(&detail, now).or(replica_hint),
        node: record.identity,
    };
    context.terminal.report(&report, || {
        let mut lines = vec![("state", report.text.clone())];
        lines.extend(detail.blocks.iter().map(|block| ("blocked", block_text(block, now))));
        if report.state != NodeState::Revoked {
            let end = format::at(cert.not_after);
            lines.extend((!report.groups.is_empty()).then(|| ("groups", report.groups.join(", "))));
lines.push(("lifetime", lifetime_text(&detail)));
            lines.push(("expiry", format!("{} ({end})", end.relative_to(now))));
            lines.push((
                "renewal",
                match format::role(&report.node).as_str() {
                    "client" if detail.admission.is_some() => "a person repeats `certus login`; with --oidc, any command renews after a third of the lifetime".to_owned(),
                    "client" => "by any command after a third of the lifetime".to_owned(),
                    "manager" if cert.untrusted && end >= now => "none: the managers refuse its \
                        intermediate CA. Run `certus manager remove ID`, and let it join again".to_owned(),
                    _ if cert.untrusted => "by itself, as soon as it reaches a manager".to_owned(),
                    _ => format!("by itself; due {}", format::at(cert.renew_by).relative_to(now)),
                },
            ));
        }
        lines.extend(faults.iter().map(|why| ("fault", why.to_string())));
        for (link, failure, why) in failing.iter().take(FAILING_MAX) {
            let party = party_text(link, managers.cluster().as_str());
            let when = format::at(failure.last_at).relative_to(now);
            lines.push(("failed", format!("{party}, {when}: {} {}", why.code, why.message)));
        }
        let details = (!failing.is_empty()).then(|| context.next_command(&format!("node failures {name}")));
        lines.push(("do", report.hint.clone().or(details).unwrap_or_else(|| "nothing".to_owned())));
        text(&format::short_node(&report.node), report.state.as_str(), &lines)
    });
    Ok(if report.hint.is_some() { Exit::Problems } else { Exit::Done })
}

fn workload(context: &Context, workload: &Workload) -> Exit {
    let now = format::now();
    let ((said, hint), faults) = (workload.text(now), workload.faults());
    let report = WorkloadReport {
        workload: workload.identity.clone(),
        state: workload.state(now),
        text: said,
        on: workload.rules.iter().map(|rule| rule.nodes.clone()).collect(),
        workers: workload.workers(now),
        faults: faults.iter().map(DiagnosticData::from).collect(),
        hint,
    };
    context.terminal.report(&report, || {
        let mut lines = vec![("state", report.text.clone())];
        lines.extend((!report.on.is_empty()).then(|| ("allowed", format!("on {}", report.on.join(", ")))));
        lines.extend(faults.iter().take(FAILING_MAX).map(|why| ("fault", why.to_string())));
        lines.push(("do", report.hint.clone().unwrap_or_else(|| "nothing".to_owned())));
        text(&format!("workload/{}", workload.name), report.state.as_str(), &lines)
    });
    if report.hint.is_some() { Exit::Problems } else { Exit::Done }
}

fn text(name: &str, state: &str, lines: &[(&str, String)]) -> String {
    let lines = lines.iter().map(|(label, value)| format!("\n  {label:<9} {}", escape::line(value)));
    format!("{name}: {state}{}", lines.collect::<String>())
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
