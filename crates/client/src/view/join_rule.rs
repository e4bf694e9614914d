//! A join rule as the options of `certus admit add`, which are also its keys in a cluster's file.

use certus_pki::defaults::RULE_TOKEN_LIFETIME_MAX;
use certus_pki::{ClusterName, Lifetime, ServiceName, Sha256};
use certus_wire::{REVIEW_CLAIM, v1};

use super::format;

/// The issuer of rules for pods, in the protocol.
pub const KUBERNETES: &str = "kubernetes";

/// A key with its values. A flag has the value `true`.
pub type Key = (&'static str, Vec<String>);

/// Returns the options that give this rule, without those that have their default.
pub fn options(rule: &v1::AdmissionRule, cluster: &ClusterName) -> Vec<Key> {
    let text = |text: &str| Vec::from_iter((!text.is_empty()).then(|| text.to_owned()));
    let when = |is_set: bool, value: &str| if is_set { text(value) } else { Vec::new() };
    let time = |is_set: bool, secs: u32| when(is_set, &Lifetime::from_secs(secs).to_string());
    let claim =
        |name: &str| rule.claims.iter().find(|claim| claim.name == name).map(|claim| claim.value.as_str());
    let is_for_pods = rule.issuer == KUBERNETES;
    let namespace = claim("namespace").unwrap_or_default();
    let (mut services, mut memberships, mut sans) = (Vec::new(), Vec::new(), Vec::new());
    for name in &rule.names {
        let service =
            name.strip_suffix(&format!(".{namespace}.svc")).filter(|name| is_for_pods && !name.contains('.'));
        match (service, name.strip_suffix(ServiceName::DOMAIN)) {
            (Some(service), _) => services.push(service.to_owned()),
            (None, Some(service)) => memberships.push(service.to_owned()),
            (None, None) => sans.push(name.clone()),
        }
    }
    let mut all = if is_for_pods {
        vec![
            ("service_account", vec![format!("{namespace}/{}", claim("account").unwrap_or("*"))]),
            ("require_review", when(claim(REVIEW_CLAIM).is_some(), "true")),
            ("service", services),
        ]
    } else {
        let (single, several): (Vec<_>, Vec<_>) =
            rule.claims.iter().partition(|claim| claim.alternatives.is_empty());
        let any = |claim: &&v1::Claim| {
            let values =
                [&claim.value].into_iter().chain(&claim.alternatives).map(|value| value.replace(',', "\\,"));
            format!("{}={}", claim.name, Vec::from_iter(values).join(","))
        };
        vec![
            ("issuer", text(&rule.issuer)),
            ("claim", single.iter().map(|claim| format!("{}={}", claim.name, claim.value)).collect()),
            ("claim_any", several.iter().map(any).collect()),
            ("audience", when(!rule.for_people && rule.audience != cluster.uri(), &rule.audience)),
            ("client_id", when(rule.for_people, &rule.audience)),
            ("public_client_secret", text(&rule.client_secret)),
            ("scope", rule.scopes.clone()),
            ("redirect_uri", rule.redirects.clone()),
            ("address_claim", rule.address_claims.clone()),
            ("group", rule.groups.iter().map(group_option).collect()),
            ("role", when(rule.for_people && rule.role != "client", &rule.role)),
            ("grant", when(rule.role == "client", &rule.grant)),
            ("id", text(&rule.id)),
            ("shared", when(rule.id.ends_with("_*"), "true")),
            ("issuer_roots", text(&rule.roots)),
            ("keys", text(&rule.keys)),
        ]
    };
    let token_lifetime = rule.token_lifetime_max_secs;
    all.extend([
        ("san", sans),
        ("member_of", memberships),
        ("lifetime", time(rule.has_own_lifetime, rule.lifetime_secs)),
        ("max_token_lifetime", time(token_lifetime != RULE_TOKEN_LIFETIME_MAX.secs(), token_lifetime)),
    ]);
    all.retain(|(_, values)| !values.is_empty());
    all
}

/// The claim and the value by which everybody has a group.
pub const EVERYBODY: (&str, &str) = ("sub", "*");

/// Returns a group as the value of `--group`.
pub fn group_option(v1::GroupMapping { name, claim, value }: &v1::GroupMapping) -> String {
    if (claim.as_str(), value.as_str()) == EVERYBODY {
        name.clone()
    } else {
        format!("{name}:{claim}={value}")
    }
}

/// Returns the options that `others` lack, in one line.
pub fn differing(own: &[Key], others: &[Key]) -> String {
    let shown = |(key, values): &Key| match (*key, &values[..]) {
        ("keys" | "issuer_roots", [text]) => {
            format!("{key}: sha256 {:.12}", Sha256::of(text.as_bytes()).to_string())
        }
        (_, [value]) => format!("{key}: {value}"),
        _ => format!("{key}: [{}]", values.join(", ")),
    };
    format!("{{{}}}", Vec::from_iter(own.iter().filter(|key| !others.contains(key)).map(shown)).join(", "))
}

/// Says whom a rule admits.
pub fn whom(rule: &v1::AdmissionRule) -> String {
    let claims = Vec::from_iter(rule.claims.iter().map(format::claim)).join(", and ");
    let with = if claims.is_empty() { "" } else { " with " };
    format!(
        "this rule accepts everybody who gets a JWT from {}{with}{claims}. If other organizations use that provider too, add a claim that names yours",
        rule.issuer
    )
}
