//! Validates a join rule.

use std::collections::BTreeSet;

use certus_pki::defaults::RULE_GROUPS_MAX;
use certus_pki::escape::shorten;
use certus_pki::jwt::JwtKeys;
use certus_pki::{Diagnostic, NodeId, Role, San, error_code, pem};

use super::{AdmissionRule, Condition, claims_in, fill};

/// The longest text in a rule, apart from its roots and keys.
const TEXT_BYTES_MAX: usize = 512;

const CLAIMS_MAX: usize = 32;

/// The maximum number of claim values, scopes and redirect URIs together.
const VALUES_MAX: usize = 256;

/// Checks a rule that an admin wants to add.
pub fn check_rule(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    let login = rule
        .login
        .iter()
        .flat_map(|login| login.scopes.iter().chain(&login.redirects).chain([&login.client_secret]));
    let claims = conditions(rule).flat_map(|condition| condition.values.iter().chain([&condition.claim]));
    let texts = rule.id.iter().chain(&rule.names).chain(claims).chain(login.clone()).map(String::as_str);
    let mut texts = texts.chain([rule.issuer.as_str(), &rule.audience]);
    if let Some(text) = texts.find(|text| text.len() > TEXT_BYTES_MAX || text.contains(char::is_control)) {
        return Err(invalid(
            "a value",
            &format!("at most {TEXT_BYTES_MAX} bytes, and no control character"),
            text,
        ));
    }
    let values = conditions(rule).flat_map(|condition| &condition.values).chain(login).count();
    if rule.claims.len() > CLAIMS_MAX
        || values > VALUES_MAX
        || BTreeSet::from_iter(rule.groups.iter().map(|group| &group.name)).len() > RULE_GROUPS_MAX
        || rule.names.len() > San::PER_CERTIFICATE_MAX / 5
    {
        let expected = format!(
            "at most {CLAIMS_MAX} claims, {VALUES_MAX} values, {RULE_GROUPS_MAX} groups and {} SANs",
            San::PER_CERTIFICATE_MAX / 5
        );
        return Err(invalid("the size", &expected, "more"));
    }
    if let Some(name) = rule.names.first().filter(|_| rule.role != Role::Worker) {
        return Err(invalid("a SAN", "none: only workers have SANs", name));
    }
    if let Some(group) = rule.groups.first().filter(|_| rule.role != Role::Client) {
        return Err(invalid("a group", "none: only clients have groups", group.name.as_str()));
    }
    if rule.role != Role::Client && rule.login.is_some() || rule.role != Role::Worker && rule.is_for_pods() {
        return Err(invalid("the role", "client for people, and worker for pods", rule.role.as_str()));
    }
    check_issuer(rule)?;
    check_claims(rule)?;
    check_patterns(rule)
}

fn conditions(rule: &AdmissionRule) -> impl Iterator<Item = &Condition> {
    rule.claims.iter().chain(rule.groups.iter().map(|group| &group.condition))
}

fn invalid(what: &str, expected: &str, actual: &str) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("{what} of the rule is not valid"))
        .compared(expected, shorten(actual, 100))
        .hint("certus admit add --help")
}

fn check_issuer(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    let issuer = rule.issuer.as_str();
    let host = |scheme| {
        issuer.strip_prefix(scheme)?.split('/').next().filter(|host| !host.is_empty() && !host.contains('@'))
    };
    let is_loopback = |host: &str| {
        let host = host
            .rsplit_once(':')
            .filter(|(_, port)| port.parse::<u16>().is_ok())
            .map_or(host, |(host, _)| host);
        host == "localhost" || matches!(host.parse(), Ok(San::Ip(ip)) if ip.is_loopback())
    };
    let is_url = (host("https://").is_some() || host("http://").is_some_and(is_loopback))
        && !issuer.contains(['?', '#', ' ']);
    // With fixed keys, managers never contact the identity provider.
    let is_label = rule.keys.is_some() && !issuer.is_empty() && rule.login.is_none();
    if !(is_url || is_label || rule.is_for_pods()) {
        return Err(invalid(
            "the issuer",
            "https://HOST/PATH as in the claim `iss`, or http:// for loopback",
            issuer,
        ));
    }
    if rule.audience.is_empty() != rule.is_for_pods() {
        return Err(invalid("the audience", "one for an issuer, and none for pods", &rule.audience));
    }
    if let Some(keys) = &rule.keys {
        JwtKeys::read(keys, None)?;
    }
    if rule.roots.as_ref().is_some_and(|roots| !roots.contains(pem::CERTIFICATE))
        || rule.roots.iter().chain(&rule.keys).any(|text| text.contains("PRIVATE KEY"))
    {
        return Err(invalid("a file", "certificates in PEM, or public keys", "something else"));
    }
    Ok(())
}

fn check_claims(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    let is_malformed =
        |value: &String| value.is_empty() || value.strip_suffix('*').unwrap_or(value).contains('*');
    match conditions(rule)
        .find(|condition| condition.claim.is_empty() || condition.values.iter().any(is_malformed))
    {
        Some(one) => Err(invalid(
            "a claim",
            "NAME=VALUE, with no empty value, and `*` only at the end",
            &format!("{}={}", one.claim, one.values.join(",")),
        )),
        None => Ok(()),
    }
}

fn check_patterns(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    // Fills in a letter for each claim of a pattern.
    let example = |pattern: &str| {
        let braces = pattern.matches(['{', '}']).collect::<String>();
        let is_paired =
            braces == "{}".repeat(braces.len() / 2) && !pattern.contains("{}") && !pattern.contains("}{");
        is_paired.then(|| fill(pattern, &vec!["x".to_owned(); claims_in(pattern).count()]))
    };
    let id = rule.id.as_deref().unwrap_or_default();
    let is_id = example(id.strip_suffix(AdmissionRule::SHARED).unwrap_or(id))
        .is_some_and(|id| id.parse::<NodeId>().is_ok());
    if if rule.is_for_pods() { rule.id.is_some() } else { !is_id } {
        return Err(invalid(
            "the id",
            "letters, digits, hyphens, dots and claims, as ci-{run_id}; none for pods",
            id,
        ));
    }
    if rule.login.is_some() && (claims_in(id).next().is_none() || rule.is_shared()) {
        return Err(invalid("the id", "one with a claim that tells people apart, as {email}", id));
    }
    for pattern in &rule.names {
        let domain = pattern.rsplit_once('}').map(|(_, rest)| rest);
        let has_domain = domain.is_none_or(|rest| rest.contains('.'));
        if !has_domain || example(pattern).is_none_or(|name| name.parse::<San>().is_err()) {
            return Err(invalid(
                "a SAN",
                "a DNS name or address, with claims only before its domain: {instance_name}.vm.internal",
                pattern,
            ));
        }
    }
    Ok(())
}
