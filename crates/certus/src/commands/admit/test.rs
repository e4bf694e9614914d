//! `certus admit test`: which rule admits a token, or which claim differs.

use std::path::Path;

use certus_cli::args::RuleRole;
use certus_cli::context::Context;
use certus_cli::files::read_text_file;
use certus_cli::output::format::DiagnosticData;
use certus_cli::output::terminal::Exit;
use certus_pki::escape::{line, shorten};
use certus_pki::jwt::TokenClaims;
use certus_pki::{Diagnostic, Explain, NodeId, error_code};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    admitted: bool,
    /// The rule that admits it.
    rule: Option<String>,
    issuer: String,
    subject: String,
    /// The rules for the token's issuer.
    rules: Vec<Verdict>,
    /// What a join would be told.
    refusal: Option<DiagnosticData>,
}

#[derive(Serialize)]
struct Verdict {
    rule: String,
    matches: bool,
    node: Option<String>,
    names: Vec<String>,
    differences: Vec<Difference>,
    fault: Option<DiagnosticData>,
}

#[derive(Serialize)]
struct Difference {
    claim: String,
    expected: String,
    actual: Vec<String>,
}

pub(super) async fn run(
    context: &Context,
    file: &Path,
    rule: Option<NodeId>,
    role: Option<RuleRole>,
) -> Result<Exit, Diagnostic> {
    let text = read_text_file(file)?;
    let token = text.trim();
    let claims = TokenClaims::read(token)
        .map_err(|why| {
            why.explain().hint("the file must contain only the JWT: three parts with dots between them")
        })?
        .registered;
    let managers = context.managers().await?;
    let role = role.map_or("", |role| if role == RuleRole::Client { "client" } else { "worker" }).to_owned();
    let rule = rule.map(|rule| rule.to_string()).unwrap_or_default();
    let test = managers.test_rules(v1::TestRulesRequest { token: token.to_owned(), role, rule }).await?;
    let refusal = test.refusal.clone().and_then(explanation_from_wire);
    let mut lines = vec![format!("JWT       {} of {}", line(&claims.subject), line(&claims.issuer))];
    lines.extend(test.rules.iter().flat_map(describe));
    if test.rules.is_empty() {
        let mut issuers: Vec<String> = managers.rules().await?.into_iter().map(|rule| rule.issuer).collect();
        issuers.sort();
        issuers.dedup();
        lines.push(format!(
            "rules     none applies to this JWT; their identity providers: {}",
            if issuers.is_empty() { "none".to_owned() } else { issuers.join(", ") }
        ));
    }
    lines.insert(
        0,
        match (&refusal, test.chosen.as_str()) {
            (Some(why), _) => format!("refused   {} {}", why.code, why.message),
            (None, "") => "accepted  unless its id is taken, or another key has used this JWT".to_owned(),
            (None, rule) if test.only_renews => {
                format!(
                    "accepted  by the rule {rule}, for renewals only: its pod has joined, and is connected"
                )
            }
            (None, rule) => format!("accepted  by the rule {rule}"),
        },
    );
    // Without a match, the lines above say more than the hint for a node.
    let has_match = test.rules.iter().any(|rule| !rule.node.is_empty());
    let hinted = refusal.as_ref().filter(|why| has_match && why.code != error_code::BEARER_REJECTED);
    lines.extend(hinted.and_then(|why| why.hint.as_ref()).map(|hint| format!("to do     {hint}")));
    let rules = test.rules.into_iter().map(verdict).collect();
    let report = Report {
        admitted: refusal.is_none(),
        rule: Some(test.chosen).filter(|rule| !rule.is_empty()),
        issuer: claims.issuer,
        subject: claims.subject,
        rules,
        refusal: refusal.as_ref().map(DiagnosticData::from),
    };
    context.terminal.report(&report, || lines.join("\n"));
    Ok(if report.admitted { Exit::Done } else { Exit::Problems })
}

fn describe(verdict: &v1::RuleVerdict) -> Vec<String> {
    let rule = &verdict.rule;
    let fault = verdict.fault.clone().and_then(explanation_from_wire);
    let mut lines: Vec<String> =
        fault.iter().map(|why| format!("fails     {rule}: {}", line(&why.to_string()))).collect();
    lines.extend(verdict.differences.iter().map(|one| {
        let actual =
            if one.actual.is_empty() { "missing".to_owned() } else { shorten(&one.actual.join(", "), 200) };
        format!("differs   {rule}: {} is {}; the rule wants {}", one.claim, line(&actual), one.expected)
    }));
    if lines.is_empty() {
        let groups = certus_client::view::format::groups(&verdict.names);
        let names = match verdict.names.len() {
            0 => String::new(),
            all if all == groups.len() => format!(", with the groups {}", groups.join(", ")),
            _ => format!(", with the SANs {}", verdict.names.join(", ")),
        };
        lines.push(format!("matches   {rule}: {}{names}", verdict.node));
    }
    lines
}

fn verdict(verdict: v1::RuleVerdict) -> Verdict {
    let fault = verdict.fault.and_then(explanation_from_wire);
    let differences = verdict
        .differences
        .into_iter()
        .map(|v1::ClaimDifference { claim, expected, actual }| Difference { claim, expected, actual });
    Verdict {
        rule: verdict.rule,
        matches: fault.is_none() && !verdict.node.is_empty(),
        node: Some(verdict.node).filter(|node| !node.is_empty()),
        names: verdict.names,
        differences: differences.collect(),
        fault: fault.as_ref().map(DiagnosticData::from),
    }
}
