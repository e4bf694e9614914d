//! `certus admit list`, and a rule as text and as data.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::view::alarms::named;
use certus_client::view::format::claim;
use certus_pki::{Diagnostic, Lifetime};
use certus_server::AdmissionRule;
use certus_wire::{REVIEW_CLAIM, v1};
use serde::Serialize;

use certus_client::view::join_rule::{EVERYBODY, KUBERNETES};

#[derive(Serialize)]
struct Rules {
    rules: Vec<RuleData>,
}

#[derive(Serialize)]
pub(super) struct RuleData {
    /// `None` for a service account in the manager's options, as `by` and `set_at`.
    name: Option<String>,
    issuer: String,
    audience: Option<String>,
    claims: Vec<ClaimData>,
    for_people: bool,
    scopes: Vec<String>,
    redirect_uris: Vec<String>,
    /// The claims with a person's address that each login must have.
    needed_claims: Vec<String>,
    groups: Vec<GroupData>,
    shared: bool,
    has_fixed_keys: bool,
    requires_review: bool,
    role: String,
    grant: String,
    id: Option<String>,
    names: Vec<String>,
    lifetime_secs: u32,
    max_token_lifetime_secs: u32,
    by: Option<String>,
    set_at: Option<String>,
    suspended_at: Option<String>,
    /// The number of connected workers, or of clients, that have a valid certificate by this rule; and the first of them.
    admitted: u64,
    nodes: Vec<String>,
}

#[derive(Serialize)]
struct GroupData {
    name: String,
    claim: String,
    value: String,
}

#[derive(Serialize)]
struct ClaimData {
    name: String,
    value: String,
    /// Further allowed values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    alternatives: Vec<String>,
}

impl RuleData {
    pub(super) fn of(rule: &v1::AdmissionRule) -> RuleData {
        let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let v1::Names { count, names } = rule.admitted.clone().unwrap_or_default();
        RuleData {
            name: given(&rule.by).map(|_| rule.name.clone()),
            issuer: rule.issuer.clone(),
            audience: given(&rule.audience),
            claims: rule
                .claims
                .iter()
                .filter(|claim| !(requires_review(rule) && claim.name == REVIEW_CLAIM))
                .cloned()
                .map(|v1::Claim { name, value, alternatives }| ClaimData { name, value, alternatives })
                .collect(),
            for_people: rule.for_people,
            scopes: rule.scopes.clone(),
            redirect_uris: rule.redirects.clone(),
            groups: rule
                .groups
                .iter()
                .cloned()
                .map(|v1::GroupMapping { name, claim, value }| GroupData { name, claim, value })
                .collect(),
            needed_claims: rule.needed_claims.clone(),
            shared: is_shared(rule),
            has_fixed_keys: !rule.keys.is_empty(),
            requires_review: requires_review(rule),
            role: rule.role.clone(),
            grant: rule.grant.clone(),
            id: given(&rule.id),
            names: rule.names.clone(),
            lifetime_secs: rule.lifetime_secs,
            max_token_lifetime_secs: rule.token_lifetime_max_secs,
            by: given(&rule.by),
            set_at: given(&rule.by).map(|_| format::rfc3339(rule.set_at)),
            suspended_at: rule.suspended_at.map(format::rfc3339),
            admitted: count,
            nodes: names,
        }
    }
}

pub(super) async fn run(context: &Context) -> Result<Exit, Diagnostic> {
    let rules = context.managers().await?.rules().await?;
    context.terminal.report(&Rules { rules: rules.iter().map(RuleData::of).collect() }, || {
        let last = if rules.is_empty() {
            "there is no join rule; add one: certus admit add --help".to_owned()
        } else {
            count(rules.len() as u64, "rule")
        };
        rules.iter().map(describe).chain([last]).collect::<Vec<_>>().join("\n\n")
    });
    Ok(Exit::Done)
}

pub(super) fn is_shared(rule: &v1::AdmissionRule) -> bool {
    rule.id.ends_with(AdmissionRule::SHARED)
}

fn requires_review(rule: &v1::AdmissionRule) -> bool {
    rule.issuer == KUBERNETES && rule.claims.iter().any(|claim| claim.name == REVIEW_CLAIM)
}

/// Formats a rule as labelled lines.
pub(super) fn describe(rule: &v1::AdmissionRule) -> String {
    let ago = |secs| format::at(secs).relative_to(format::now());
    let origin = match rule.by.as_str() {
        "" => "the option --service-account of the manager that answers".to_owned(),
        by => format!("{}   set {} by {}", rule.name, ago(rule.set_at), format::short_node(by)),
    };
    let mut lines = vec![("rule", origin)];
    lines.extend(rule.suspended_at.map(|at| {
        (
            "suspended",
            format!(
                "{}; if you set this rule, confirm it: certus admit confirm --unchanged-since TIME --dry-run",
                ago(at)
            ),
        )
    }));
    let lifetime = Lifetime::from_secs(rule.lifetime_secs);
    if rule.issuer == KUBERNETES {
        let value = |at: usize| rule.claims.get(at).map_or("*", |claim| &claim.value);
        lines.push(("accepts", format!("pods of the service account {}/{}", value(0), value(1))));
        lines.extend(
            requires_review(rule).then(|| ("requires", "TokenReview, at each join and renewal".to_owned())),
        );
        lines.push(("issues", format!("a certificate for worker/POD.{}, valid for {lifetime}", value(0))));
    } else {
        let keys = if rule.keys.is_empty() { "" } else { ", verified with fixed keys" };
        let audience = if rule.for_people { "client id" } else { "audience" };
        lines.push((
            "accepts",
            format!("JWTs issued by {} with the {audience} {}{keys}", rule.issuer, rule.audience),
        ));
        lines.extend(rule.claims.iter().map(|one| ("claim", claim(one))));
        if rule.id.contains("{email}") || rule.claims.iter().any(|claim| claim.name == "email") {
            lines.push(("claim", "email_verified=true".to_owned()));
        }
        let grant = if rule.role == "client" {
            format!(" with the permission level {}", rule.grant)
        } else {
            String::new()
        };
        lines.push((
            "issues",
            format!("a certificate for {}/{}{grant}, valid for {lifetime}", rule.role, rule.id),
        ));
    }
    lines.extend(is_shared(rule).then(|| ("shared", "any number of nodes can join with one JWT".to_owned())));
    lines.extend(rule.redirects.iter().map(|uri| ("redirect", uri.clone())));
    lines.extend((!rule.scopes.is_empty()).then(|| ("scopes", rule.scopes.join(", "))));
    lines.extend(rule.groups.iter().map(|v1::GroupMapping { name, claim, value }| {
        match (claim.as_str(), value.as_str()) {
            EVERYBODY => ("group", format!("{name}, for everybody")),
            _ => ("group", format!("{name}, if {claim}={value}")),
        }
    }));
    if rule.for_people && rule.needed_claims != ["email"] {
        let claims = if rule.needed_claims.is_empty() {
            "no claim".to_owned()
        } else {
            rule.needed_claims.join(" and ")
        };
        lines.push(("address", format!("required in {claims}")));
    }
    lines.extend((!rule.names.is_empty()).then(|| ("SANs", rule.names.join(", "))));
    lines.extend(rule.admitted.as_ref().filter(|all| all.count > 0).map(|all| {
        let shown = &all.names[..all.names.len().min(5)];
        let more = if all.count > shown.len() as u64 { ", …" } else { "" };
        ("enrolled", format!("{}: {}{more}", count(all.count, "node"), named(shown)))
    }));
    lines.iter().map(|(label, text)| format!("{label:<9} {text}")).collect::<Vec<_>>().join("\n")
}
