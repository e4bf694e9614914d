//! Refuses a rule that is malformed, or that would admit strangers.
//!
//! Runs before the proposal: the list of public issuers may grow, and replicas must decide alike (I2).

use certus_pki::escape::shorten;
use certus_pki::jwt::JwtKeys;
use certus_pki::{Diagnostic, Explain, NodeId, Role, San, error_code, pem};

use super::{claims_in, fill};
use crate::record::AdmissionRule;

/// The issuers that sign for everybody, each with the claims that name an owner. The examples use the first.
const PUBLIC_ISSUERS: [(&str, &[&str]); 6] = [
    (
        "https://token.actions.githubusercontent.com",
        &[
            "repository_id",
            "repository_owner_id",
            "enterprise_id",
            "repository",
            "repository_owner",
            "workflow_ref",
            "sub",
        ],
    ),
    ("https://gitlab.com", &["project_id", "namespace_id", "project_path", "namespace_path", "sub"]),
    (
        "https://accounts.google.com",
        &["google.compute_engine.project_id", "google.compute_engine.project_number", "hd", "email", "sub"],
    ),
    // The tenant of personal Microsoft accounts.
    ("https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0", &["oid", "sub"]),
    (
        "https://app.terraform.io",
        &["terraform_organization_id", "terraform_project_id", "terraform_workspace_id"],
    ),
    ("https://agent.buildkite.com", &["organization_id", "organization_slug"]),
];

/// The claims that do not tell one subject of an issuer from another.
const COMMON_CLAIMS: [&str; 8] = ["iss", "aud", "azp", "exp", "iat", "nbf", "typ", "email_verified"];

/// The longest text in a rule, apart from its roots and keys.
const TEXT_BYTES_MAX: usize = 512;
const CLAIMS_MAX: usize = 32;

/// Checks a rule that an admin wants to add.
pub fn check_rule(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    let login = rule.login.iter().flat_map(|login| login.scopes.iter().chain([&login.client_secret]));
    let claims = rule.claims.iter().flat_map(|(name, value)| [name, value]);
    let mut texts =
        [&rule.issuer, &rule.audience, &rule.id].into_iter().chain(&rule.names).chain(claims).chain(login);
    if let Some(text) = texts.find(|text| text.len() > TEXT_BYTES_MAX || text.contains(char::is_control)) {
        return Err(invalid(
            "a value",
            &format!("at most {TEXT_BYTES_MAX} bytes, and no control character"),
            text,
        ));
    }
    if rule.claims.len() > CLAIMS_MAX || rule.names.len() > San::PER_CERTIFICATE_MAX / 5 {
        let expected = format!("at most {CLAIMS_MAX} claims and {} names", San::PER_CERTIFICATE_MAX / 5);
        return Err(invalid("the size", &expected, "more"));
    }
    if let Some(name) = rule.names.first().filter(|_| rule.role != Role::Worker) {
        return Err(invalid("a name", "none: only workers have names", name));
    }
    if rule.role != Role::Client && rule.login.is_some() || rule.role != Role::Worker && rule.is_for_pods() {
        return Err(invalid("the role", "client for people, and worker for pods", rule.role.as_str()));
    }
    check_issuer(rule)?;
    check_claims(rule)?;
    check_patterns(rule)
}

fn invalid(what: &str, expected: &str, actual: &str) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("{what} of the rule is not valid"))
        .compared(expected, shorten(actual, 100))
        .hint("certus admit add --help")
}

fn check_issuer(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    let host = |scheme| {
        rule.issuer
            .strip_prefix(scheme)?
            .split('/')
            .next()
            .filter(|host| !host.is_empty() && !host.contains('@'))
    };
    let is_loopback = |host: &str| {
        let host = host
            .rsplit_once(':')
            .filter(|(_, port)| port.parse::<u16>().is_ok())
            .map_or(host, |(host, _)| host);
        host == "localhost" || matches!(host.parse(), Ok(San::Ip(ip)) if ip.is_loopback())
    };
    let is_url = (host("https://").is_some() || host("http://").is_some_and(is_loopback))
        && !rule.issuer.contains(['?', '#', ' ']);
    // With fixed keys, nobody calls the issuer.
    let is_label = !rule.keys.is_empty() && !rule.issuer.is_empty() && rule.login.is_none();
    if !(is_url || is_label || rule.is_for_pods()) {
        return Err(invalid(
            "the issuer",
            "https://HOST/PATH as in the claim `iss`, or http:// for loopback",
            &rule.issuer,
        ));
    }
    if rule.audience.is_empty() != rule.is_for_pods() {
        return Err(invalid("the audience", "one for an issuer, and none for pods", &rule.audience));
    }
    if !rule.keys.is_empty() {
        JwtKeys::read(&rule.keys, None).map_err(|why| why.explain())?;
    }
    if !rule.roots.is_empty() && !rule.roots.contains(pem::CERTIFICATE)
        || [&rule.roots, &rule.keys].iter().any(|text| text.contains("PRIVATE KEY"))
    {
        return Err(invalid("a file", "certificates in PEM, or public keys", "something else"));
    }
    Ok(())
}

fn check_claims(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    let is_malformed = |(name, value): &&(String, String)| {
        name.is_empty() || value.is_empty() || value.strip_suffix('*').unwrap_or(value).contains('*')
    };
    if let Some((name, value)) = rule.claims.iter().find(is_malformed) {
        return Err(invalid("a claim", "NAME=VALUE, with `*` only at the end", &format!("{name}={value}")));
    }
    let issuer = rule.issuer.trim_end_matches('/');
    let owners = PUBLIC_ISSUERS
        .iter()
        .find(|(public, _)| public.eq_ignore_ascii_case(issuer))
        .map(|(_, owners)| *owners);
    let narrows = |(name, value): &(String, String)| {
        let name = name.trim_start_matches('/').replace('/', ".");
        match owners {
            // `acme*` would also match the owner `acme-evil`, and `acme/*` does not.
            Some(owners) => owners.contains(&name.as_str()) && (!value.ends_with('*') || value.contains('/')),
            None => !COMMON_CLAIMS.contains(&name.as_str()) && value != "*",
        }
    };
    if rule.claims.iter().any(narrows) {
        return Ok(());
    }
    let why = Diagnostic::new(
        error_code::USAGE,
        "this rule would admit everybody who gets a token from its issuer",
    );
    Err(match owners {
        Some(owners) => why
            .fact("issuer", "signs for the public")
            .fact("expected", format!("one of the claims {}", owners.join(", ")))
            .hint(format!("add --claim {}=VALUE", owners[0])),
        None => why.hint("add a claim that only your own have, such as --claim groups=ops"),
    })
}

fn check_patterns(rule: &AdmissionRule) -> Result<(), Diagnostic> {
    // A pattern with a letter in the place of each claim.
    let example = |pattern: &str| {
        let braces = pattern.matches(['{', '}']).collect::<String>();
        let is_paired =
            braces == "{}".repeat(braces.len() / 2) && !pattern.contains("{}") && !pattern.contains("}{");
        is_paired.then(|| fill(pattern, &vec!["x".to_owned(); claims_in(pattern).count()]))
    };
    let is_id = example(&rule.id).is_some_and(|id| id.parse::<NodeId>().is_ok());
    if if rule.is_for_pods() { !rule.id.is_empty() } else { !is_id } {
        return Err(invalid(
            "the id",
            "letters, digits, hyphens, dots and claims, as ci-{run_id}; none for pods",
            &rule.id,
        ));
    }
    if rule.login.is_some() && claims_in(&rule.id).next().is_none() {
        return Err(invalid("the id", "one with a claim that tells people apart, as {email}", &rule.id));
    }
    for pattern in &rule.names {
        let domain = pattern.rsplit_once('}').map(|(_, rest)| rest);
        let has_domain = domain.is_none_or(|rest| rest.contains('.'));
        if !has_domain || example(pattern).is_none_or(|name| name.parse::<San>().is_err()) {
            return Err(invalid(
                "a name",
                "a DNS name or address, with claims only before its domain: {instance_name}.vm.internal",
                pattern,
            ));
        }
    }
    Ok(())
}
