//! Policies: their syntax, and their decisions about callers.

mod reference;

use super::*;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::key::KeyType;
use crate::x509::revocation::CertId;
use crate::x509::serial::Serial;

fn peer(identity: &str, sans: &[&str]) -> Peer {
    Peer {
        identity: identity.parse().ok(),
        subject: "somebody".to_owned(),
        sans: sans.iter().map(|san| san.parse().unwrap()).collect(),
        cert: CertId { issuer: Sha256::of(b"issuer"), serial: Serial::from_random([1; 16]) },
        key_hash: Sha256::of(b"key"),
        key_type: KeyType::P256,
        fingerprint: Sha256::of(b"certificate"),
        not_after: UnixTime::from_secs(2),
        root: Sha256::of(b"root"),
        chain_not_after: UnixTime::from_secs(2),
        expired: false,
    }
}

fn allow(text: &str) -> Allow {
    text.parse().unwrap()
}

#[test]
fn conditions_are_parsed_and_written() {
    let key = "ab".repeat(32);
    for text in [
        "any",
        "plaintext",
        "spiffe://prod/worker/*",
        "dns:*.internal",
        "ip:10.0.0.0/8",
        "ip:10.0.0.7",
        "cn:Ann Smith",
        &format!("key:{key}"),
        &format!("agent:{key}"),
    ] {
        assert_eq!(allow(text).to_string(), text);
    }
    for text in [
        "",
        "web-1",
        "dns:10.0.0.7",
        "ip:web",
        "key:12",
        "agent:xyz",
        "nobody:x",
        "dns:",
        "spiffe://x",
        "cn:",
        "cn:CN=ann",
        "cn:spiffe://prod/worker/a",
    ] {
        assert!(text.parse::<Allow>().is_err(), "{text}");
    }
}

#[test]
fn conditions_are_combined() {
    let web = peer("spiffe://prod/worker/web-1", &["web.internal", "10.0.0.7"]);
    let says = |allow: &Allow| allow.judge(&Caller::verified(&web));
    let (id, other) = (allow("spiffe://prod/worker/web-1"), allow("spiffe://prod/worker/web-2"));
    let (dns, ip) = (allow("dns:*.internal"), allow("ip:10.0.0.0/8"));
    assert_eq!(says(&Allow::All(vec![id.clone(), dns, ip])), Verdict::Yes);
    assert_eq!(says(&Allow::All(vec![id.clone(), other.clone()])), Verdict::No);
    assert_eq!(says(&Allow::Any(vec![other.clone(), id.clone()])), Verdict::Yes);
    assert_eq!(says(&Allow::Not(Box::new(other))), Verdict::Yes);
    assert_eq!(says(&Allow::Any(Vec::new())), Verdict::No);
    assert_eq!(says(&Allow::Key(web.key_hash)), Verdict::Yes);
    assert_eq!(says(&Allow::Plaintext), Verdict::No);
    assert_eq!(Allow::Anyone.judge(&Caller::plaintext()), Verdict::No);
    let not = Allow::Not(Box::new(id));
    assert_eq!(not.judge(&Caller::plaintext()), Verdict::No);
    assert_eq!(not.judge(&Caller::known(None, AgentProof::Absent)), Verdict::No);
}

#[test]
fn an_unknown_agent_id_leaves_the_decision_open() {
    let agent = AgentId::from_bytes([7; 32]);
    let of_agent = Allow::Agent(agent);
    let stranger = |proof| Caller::known(None, proof);
    assert_eq!(of_agent.judge(&stranger(AgentProof::Awaited)), Verdict::Awaited);
    assert_eq!(of_agent.judge(&stranger(AgentProof::Absent)), Verdict::No);
    assert_eq!(of_agent.judge(&stranger(AgentProof::Is(agent))), Verdict::Yes);
    let not = Allow::Not(Box::new(of_agent.clone()));
    assert_eq!(not.judge(&stranger(AgentProof::Awaited)), Verdict::Awaited);
    let both = Allow::All(vec![of_agent.clone(), allow("spiffe://prod/*")]);
    assert_eq!(both.judge(&stranger(AgentProof::Awaited)), Verdict::No);
    let either = Allow::Any(vec![of_agent, Allow::Anyone]);
    assert_eq!(either.judge(&stranger(AgentProof::Awaited)), Verdict::Yes);
}

#[test]
fn required_names_are_checked() {
    let web = peer("spiffe://prod/worker/web-1", &["web.internal", "*.apps.internal", "10.0.0.7"]);
    let wants = |names: &[&str]| {
        let names = names.iter().map(|name| name.parse().unwrap()).collect();
        AcceptPolicy::new(Allow::Anyone).requiring(names).check(&web)
    };
    assert_eq!(wants(&["web.internal", "*.internal", "10.0.0.0/8"]), Ok(()));
    let missing = Rejection::NameMissing {
        expected: "db.internal".to_owned(),
        came: vec!["web.internal".to_owned(), "*.apps.internal".to_owned(), "10.0.0.7".to_owned()],
    };
    assert_eq!(wants(&["web.internal", "db.internal"]), Err(missing));
    let dialed = |name: &str| AcceptPolicy::new(Allow::Anyone).named(name.parse().unwrap()).check(&web);
    for name in ["web.internal", "a.apps.internal", "10.0.0.7"] {
        assert_eq!(dialed(name), Ok(()), "{name}");
    }
    for name in ["apps.internal", "a.b.apps.internal", "10.0.0.8", "webxinternal.example"] {
        assert!(matches!(dialed(name), Err(Rejection::WrongName { .. })), "{name}");
    }
}

#[test]
fn other_key_types_are_rejected() {
    let refused = KeyPolicy::elliptic().check(KeyType::Rsa(2048)).unwrap_err();
    assert_eq!(refused.to_string(), "certificate must use ECDSA or Ed25519, got RSA-2048");
    assert_eq!(KeyPolicy::any().check(KeyType::Rsa(2048)), Ok(()));
    let large = KeyPolicy::from_names(["rsa4096", "ecdsa"]).unwrap();
    assert!(large.check(KeyType::Rsa(3072)).is_err() && large.check(KeyType::Rsa(4096)).is_ok());
    assert!(large.check(KeyType::Ed25519).is_err());
    assert!(KeyPolicy::from_names(["dsa"]).is_err() && KeyPolicy::from_names([]).is_err());
}

#[test]
fn a_prefix_of_node_ids_is_refused_with_the_spelling_that_works() {
    let why = |text: &str| text.parse::<Allow>().unwrap_err().why;
    assert!(why("spiffe://prod/worker/api-*").ends_with("write uri:spiffe://prod/worker/api-*"));
    assert!(matches!(allow("uri:spiffe://prod/worker/api-*"), Allow::Name(_)));
    assert!(!why("spiffe://prod/worker/api-").contains("uri:"));
}

#[test]
fn a_group_matches_only_the_clients_of_the_own_cluster_that_have_its_name() {
    let unbound = allow("group:dba");
    let group = unbound.in_cluster(&"prod".parse().unwrap());
    let others = Allow::Not(Box::new(group.clone()));
    assert_eq!(group.to_string(), "group:dba");
    for (identity, name, is_member, is_other) in [
        ("spiffe://prod/client/a", "dba.group.invalid", true, false),
        ("spiffe://prod/client/a", "sre.group.invalid", false, true),
        ("spiffe://prod/client/a", "*.group.invalid", false, true),
        ("spiffe://prod/client/a", "dba.service.invalid", false, true),
        ("spiffe://prod/worker/a", "dba.group.invalid", false, false),
        ("spiffe://test/client/a", "dba.group.invalid", false, false),
        ("an application", "dba.group.invalid", false, false),
    ] {
        let peer = peer(identity, &[name]);
        let matches =
            |allow: &Allow| allow.judge(&Caller::known(Some(&peer), AgentProof::Absent)) == Verdict::Yes;
        assert_eq!(
            [&group, &others, &unbound].map(matches),
            [is_member, is_other, false],
            "{identity} {name}"
        );
    }
}

#[test]
fn not_of_a_group_needs_a_group_beside_it() {
    let not = |text| Allow::Not(Box::new(allow(text)));
    let (staff, clients) = (allow("group:staff"), allow("spiffe://prod/client/*"));
    for (condition, is_fault) in [
        (not("group:temps"), true),
        (not("service:api"), false),
        (Allow::Any(vec![staff.clone(), not("group:temps")]), true),
        (Allow::All(vec![clients.clone(), not("group:temps")]), true),
        (Allow::All(vec![Allow::Any(vec![staff.clone(), clients]), not("group:temps")]), true),
        (Allow::All(vec![Allow::Any(vec![staff.clone(), allow("group:sre")]), not("group:temps")]), false),
        (Allow::All(vec![staff, not("group:temps")]), false),
    ] {
        assert_eq!(condition.negates_group_alone(), is_fault, "{condition}");
    }
}

#[test]
fn a_service_matches_only_the_workers_of_the_own_cluster_that_have_its_name() {
    let unbound = allow("service:api");
    let service = unbound.in_cluster(&"prod".parse().unwrap());
    let others = Allow::Not(Box::new(service.clone()));
    assert_eq!(service.to_string(), "service:api");
    for (identity, name, is_member, is_other) in [
        ("spiffe://prod/worker/a", "api.service.invalid", true, false),
        ("spiffe://prod/worker/a", "web.service.invalid", false, true),
        ("spiffe://prod/worker/a", "*.service.invalid", false, true),
        ("spiffe://prod/worker/a", "x.api.service.invalid", false, true),
        ("spiffe://prod/client/a", "api.service.invalid", false, false),
        ("spiffe://test/worker/a", "api.service.invalid", false, false),
        ("an application", "api.service.invalid", false, false),
    ] {
        let peer = peer(identity, &[name]);
        let matches =
            |allow: &Allow| allow.judge(&Caller::known(Some(&peer), AgentProof::Absent)) == Verdict::Yes;
        assert_eq!(
            [&service, &others, &unbound].map(matches),
            [is_member, is_other, false],
            "{identity} {name}"
        );
    }
    for text in ["service:", "service:*", "service:Api", "service:a.b", "service:-a"] {
        assert!(text.parse::<Allow>().is_err(), "{text}");
    }
}
