//! Tests of matching tokens with rules.

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::jwt::TokenClaims;
use certus_pki::{Grant, Role, San, Sha256, UnixTime, defaults};

use super::{
    AdmissionRule, Condition, Granted, GroupMapping, addresses_in, check_rule, match_rule, missing_claims,
};
use crate::blocks::AddressClaims;

pub(super) const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

/// `|` separates the values of a claim.
pub(super) fn rule(claims: &[(&str, &str)], id: &str) -> AdmissionRule {
    AdmissionRule {
        name: "ci".parse().unwrap(),
        issuer: "https://login.example.org".into(),
        roots: None,
        keys: None,
        audience: "spiffe://prod".into(),
        login: None,
        claims: claims
            .iter()
            .map(|(name, value)| Condition {
                claim: (*name).to_owned(),
                values: value.split('|').map(str::to_owned).collect(),
            })
            .collect(),
        token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
        role: Role::Worker,
        grant: Grant::None,
        id: Some(id.into()),
        names: Vec::new(),
        groups: Vec::new(),
        lifetime: None,
    }
}

fn claims(more: &str) -> TokenClaims {
    let claims = format!(
        r#"{{"iss":"https://login.example.org","aud":"spiffe://prod","sub":"s","exp":1800000300,{more}}}"#
    );
    let parts = [r#"{"alg":"ES256","kid":"k"}"#, &claims, "-"]
        .map(|part| Base64UrlUnpadded::encode_string(part.as_bytes()));
    TokenClaims::read(&parts.join(".")).unwrap()
}

fn matched(rule: &AdmissionRule, more: &str) -> Result<Granted, Vec<String>> {
    let matched = match_rule(rule, &claims(more), None, NOW);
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
fn a_claim_needs_one_of_its_values_and_two_conditions_need_both() {
    let any = rule(&[("groups", "ops|sre-*")], "a");
    let both = rule(&[("groups", "ops"), ("groups", "dev")], "a");
    for (groups, expected) in [
        (r#"["ops","dev"]"#, [true, true]),
        (r#""sre-eu""#, [true, false]),
        (r#"["dev"]"#, [false, false]),
        (r#""ops\nsre-eu""#, [false, false]),
    ] {
        assert_eq!(
            [&any, &both].map(|rule| matched(rule, &format!(r#""groups":{groups}"#)).is_ok()),
            expected,
            "{groups}"
        );
    }
}

#[test]
fn each_node_of_a_shared_rule_has_its_own_id_below_the_stem_of_its_claims() {
    let granted = |set: &str| matched(&rule(&[], "{set}_*"), &format!(r#""set":"{set}""#)).unwrap();
    let id =
        |set: &str, name: &str, key: u8| granted(set).id_for(&name.parse().unwrap(), &Sha256::of(&[key]));
    let first = id("web", "vm_1.internal", 0);
    assert_eq!(first.as_str(), "web_vm-1-6e340b9c");
    assert_ne!(id("web", "vm_1.internal", 1), first);
    assert_eq!(id("web", first.as_str(), 1), first);
    let long = "a".repeat(64);
    let sets = ["web", "web-vm", "web_vm", &long[..40], &long[..41], &long];
    for set in sets {
        for name in ["vm", &long, id("db", "vm", 0).as_str(), id("web_vm", "vm", 0).as_str()] {
            assert_eq!(
                sets.map(|other| granted(other).covers(&id(set, name, 0))),
                sets.map(|other| other == set)
            );
        }
    }
}

#[test]
fn userinfo_adds_claims_of_the_same_subject_and_verifies_only_its_own_address() {
    let rule = rule(&[("groups", "ops")], "{email}");
    for (token, userinfo, expected) in [
        (r#""a":1"#, r#""sub":"s","groups":"ops","email":"a@b","email_verified":true"#, Some(true)),
        (r#""email":"a@b""#, r#""sub":"s","groups":"ops","email":"a@b","email_verified":true"#, Some(true)),
        (
            r#""email":"boss@b""#,
            r#""sub":"s","groups":"ops","email":"a@b","email_verified":true"#,
            Some(false),
        ),
        (r#""email_verified":true"#, r#""sub":"s","groups":"ops","email":"a@b""#, Some(false)),
        (r#""groups":"dev""#, r#""sub":"s","groups":"ops","email":"a@b","email_verified":true"#, Some(false)),
        (r#""a":1"#, r#""sub":"other","groups":"ops""#, None),
        (r#""a":1"#, r#""groups":"ops""#, None),
    ] {
        let all = claims(token).with_userinfo(format!("{{{userinfo}}}").as_bytes());
        assert_eq!(all.map(|all| match_rule(&rule, &all, None, NOW).is_ok()), expected, "{token} {userinfo}");
    }
}

#[test]
fn a_malformed_rule_is_refused() {
    let is_taken = |issuer: &str, claim: (&str, &str)| {
        check_rule(&AdmissionRule { issuer: issuer.into(), ..rule(&[claim], "a") }).is_ok()
    };
    for claim in [("email", "*@example.org"), ("groups", "ops|"), ("groups", "ops\ndev"), ("", "a")] {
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

#[test]
fn a_login_lacks_an_email_that_is_no_address_or_unverified() {
    for (more, expected) in [
        (r#""email":"ann@example.org","email_verified":true,"upn":"ann""#, "preferred_username"),
        (r#""email":"ann@example.org","preferred_username":"ann""#, "upn"),
        (r#""email":"ann@example.org","email_verified":false,"upn":"ann","preferred_username":"a""#, "email"),
        (r#""email":"ann","upn":"","preferred_username":"a""#, "email upn"),
    ] {
        assert_eq!(missing_claims(&claims(more), AddressClaims::ALL).names().join(" "), expected, "{more}");
    }
}

#[test]
fn a_client_gets_each_group_whose_claim_matches() {
    let group = |(name, claim, value): (&str, &str, &str)| GroupMapping {
        name: name.parse().unwrap(),
        condition: Condition::new(claim, value),
    };
    let groups = [("dba", "groups", "db-*"), ("dba", "groups", "root"), ("boss", "email", "ann@example.org")];
    let rule = AdmissionRule { role: Role::Client, groups: groups.map(group).into(), ..rule(&[], "{sub}") };
    check_rule(&rule).unwrap();
    for (more, expected) in [
        (r#""groups":["db-admins","root"]"#, &["dba.group.invalid"][..]),
        (r#""groups":["dev"],"email":"ann@example.org""#, &[]),
        (
            r#""groups":"root","email":"ann@example.org","email_verified":true"#,
            &["boss.group.invalid", "dba.group.invalid"],
        ),
    ] {
        assert_eq!(
            Vec::from_iter(matched(&rule, more).unwrap().names.iter().map(San::to_string)),
            expected,
            "{more}"
        );
    }
    check_rule(&AdmissionRule { role: Role::Worker, ..rule.clone() }).unwrap_err();
    let many = (0..33).map(|number| group((&format!("g{number}"), "groups", "a"))).collect();
    check_rule(&AdmissionRule { groups: many, ..rule }).unwrap_err();
}

#[test]
fn each_value_of_a_claim_is_an_address() {
    let claims = claims(r#""email":["b@example.org","A@example.org"],"upn":"b@example.org""#);
    assert_eq!(addresses_in(&claims), ["a@example.org", "b@example.org"]);
}
