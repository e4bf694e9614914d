//! Tests of matching tokens with rules.

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::{Grant, Role, defaults};

use super::*;

const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);
const GITHUB: &str = "https://token.actions.githubusercontent.com";

fn rule(claims: &[(&str, &str)], id: &str) -> AdmissionRule {
    AdmissionRule {
        name: "ci".parse().unwrap(),
        issuer: "https://login.example.org".into(),
        roots: String::new(),
        keys: String::new(),
        audience: "spiffe://prod".into(),
        login: None,
        claims: claims.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
        role: Role::Worker,
        grant: Grant::None,
        id: id.into(),
        names: Vec::new(),
        lifetime: None,
    }
}

fn matched(rule: &AdmissionRule, more: &str) -> Result<Granted, Vec<String>> {
    let claims = format!(
        r#"{{"iss":"https://login.example.org","aud":"spiffe://prod","sub":"s","exp":1800000300,{more}}}"#
    );
    let parts = [r#"{"alg":"ES256","kid":"k"}"#, &claims, "-"]
        .map(|part| Base64UrlUnpadded::encode_string(part.as_bytes()));
    let matched = match_rule(rule, &TokenClaims::read(&parts.join(".")).unwrap(), None, NOW);
    matched.map_err(|differences| differences.into_iter().map(|one| one.claim).collect())
}

#[test]
fn claims_may_be_nested_listed_or_of_another_type() {
    let claims = [
        ("groups", "ops"),
        ("a.b", "true"),
        ("vm.project", "4711"),
        ("/k8s.io/ns", "shop"),
        ("ref", "refs/heads/*"),
    ];
    let more = r#""groups":["dev","ops"],"a.b":true,"vm":{"project":4711},"k8s.io":{"ns":"shop"},"ref":"refs/heads/main""#;
    assert_eq!(matched(&rule(&claims, "vm-{vm.project}"), more).unwrap().id.as_str(), "vm-4711");
    let other = r#""groups":["operators"],"a.b":"true","vm":{"project":47110},"ref":"refs/tags/v1""#;
    assert_eq!(
        matched(&rule(&claims, "a"), other).unwrap_err(),
        ["groups", "vm.project", "/k8s.io/ns", "ref"]
    );
    assert_eq!(matched(&rule(&[], "{groups}"), more).unwrap_err(), ["groups"]);
    assert_eq!(matched(&rule(&[], "a"), r#""iat":1700000000"#).unwrap_err(), ["lifetime of the token"]);
}

#[test]
fn different_claims_never_give_the_same_id() {
    let id = |pattern, a: &str, b: &str| {
        matched(&rule(&[], pattern), &format!(r#""a":"{a}","b":"{b}""#)).unwrap().id
    };
    assert_ne!(id("{a}", "a.b@x", "-"), id("{a}", "a@b.x", "-"));
    assert_ne!(id("{a}-{b}", "x-y", "z"), id("{a}-{b}", "x", "y-z"));
    let hashed = id("{a}", "ann@example.org", "-");
    assert!(hashed.as_str().starts_with("ann-example.org_"), "{hashed}");
    assert_ne!(id("{a}", hashed.as_str(), "-"), hashed);
    assert_ne!(id("{a}", &"a".repeat(99), "-"), id("{a}", &"a".repeat(98), "-"));
    assert!(id("{a}", "ä", "-").as_str().starts_with("id_"));
}

#[test]
fn an_address_must_be_verified_and_a_name_stays_in_its_domain() {
    let by_email = rule(&[], "{email}");
    assert_eq!(
        matched(&by_email, r#""email":"a@b.c","email_verified":false"#).unwrap_err(),
        ["email_verified"]
    );
    assert!(matched(&by_email, r#""email":"a@b.c","email_verified":"true""#).is_ok());
    let named = AdmissionRule { names: vec!["{host}.vm.internal".into()], ..rule(&[], "a") };
    assert_eq!(matched(&named, r#""host":"db-1""#).unwrap().names, [San::Dns("db-1.vm.internal".into())]);
    for host in ["*", "db.prod", "DB-1"] {
        assert_eq!(matched(&named, &format!(r#""host":"{host}""#)).unwrap_err(), ["host"]);
    }
}

#[test]
fn a_rule_that_admits_everybody_is_refused() {
    let is_taken = |issuer: &str, claim: (&str, &str)| {
        check_rule(&AdmissionRule { issuer: issuer.into(), ..rule(&[claim], "a") }).is_ok()
    };
    for claim in [
        ("ref", "refs/heads/main"),
        ("repository_id", "4*"),
        ("sub", "repo:*"),
        ("sub", "repo:acme*"),
        ("repository", "*"),
    ] {
        assert!(!is_taken(GITHUB, claim) && !is_taken(&format!("{GITHUB}/"), claim), "{claim:?}");
    }
    assert!(is_taken(GITHUB, ("repository_id", "4711")) && is_taken(GITHUB, ("sub", "repo:acme/*")));
    assert!(is_taken("https://accounts.google.com", ("/google/compute_engine/project_id", "shop")));
    for claim in [("sub", "*"), ("aud", "spiffe://prod"), ("email", "*@example.org")] {
        assert!(!is_taken("https://login.example.org", claim), "{claim:?}");
    }
    assert!(
        is_taken("http://127.0.0.1:9/a", ("a", "b")) && !is_taken("http://localhost.example.org", ("a", "b"))
    );
    for name in ["{host}", "web.{zone}", "{a}{b}.internal", "{host.internal"] {
        assert!(
            check_rule(&AdmissionRule { names: vec![name.into()], ..rule(&[("a", "b")], "a") }).is_err(),
            "{name}"
        );
    }
}
