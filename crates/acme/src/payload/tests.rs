//! Requests as clients send them, and malformed ones.

use certus_pki::csr::Csr;
use certus_pki::jwt::thumbprint;
use certus_pki::{KeyType, Names, PrivateKey, Signer, Subject};
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::challenge::{ChallengeKind, dns_record, key_authorization, token};
use crate::document::{Urls, authorization, order};
use crate::seal::{OrderUrl, SealKey};
use crate::{AuthorizationState, OrderStatus, SignedRequest};

const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

fn object(json: Value) -> Map<String, Value> {
    json.as_object().unwrap().clone()
}

fn names(texts: &[&str]) -> Vec<San> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

#[test]
fn fields_that_are_not_asked_for_are_ignored() {
    // As Caddy sends it.
    let payload = json!({
        "status": "", "expires": "0001-01-01T00:00:00Z", "authorizations": null, "finalize": "",
        "notAfter": "0001-01-01T00:00:00Z",
        "identifiers": [{"type": "dns", "value": "Web.internal"}, {"type": "dns", "value": "web.internal"},
            {"type": "ip", "value": "10.0.0.7"}],
    });
    let order = NewOrder::read(&object(payload), NOW).unwrap();
    let expected = NewOrder {
        names: names(&["web.internal", "10.0.0.7"]),
        profile: None,
        not_after: None,
        replaces: None,
    };
    assert_eq!(order, expected);
}

#[test]
fn names_that_do_not_fit_are_refused_with_both_numbers() {
    let order = |names: Vec<String>| {
        let names: Vec<Value> = names.iter().map(|name| json!({ "type": "dns", "value": name })).collect();
        NewOrder::read(&object(json!({ "identifiers": names })), NOW)
    };
    let long = |number: usize| format!("{}{number}.internal", "a".repeat(50));
    assert!(order((0..30).map(long).collect()).is_ok());
    let detail = order((0..40).map(long).collect()).unwrap_err().detail;
    assert!(detail.contains("2048") && detail.contains("2430"), "{detail}");
    let detail = order((0..101).map(|number| format!("n{number}")).collect()).unwrap_err().detail;
    assert!(detail.contains("100") && detail.contains("101"), "{detail}");
    assert!(order(Vec::new()).is_err() && order(vec!["a b".to_owned()]).is_err());
    assert!(order(vec!["xn--bcher-kva.internal".to_owned()]).is_ok());
    assert!(order(vec!["xn--a.internal".to_owned()]).unwrap_err().detail.contains("IDNA"));
}

#[test]
fn a_certificate_request_has_exactly_the_names_of_the_order() {
    let key = key();
    let payload = |subject: &Subject, names: &[&str], key: &PrivateKey| {
        let names = Names::new(names.iter().map(|name| name.parse().unwrap())).unwrap();
        let csr = Csr::make_for(key, subject, &names).unwrap();
        object(json!({ "csr": Base64UrlUnpadded::encode_string(&csr) }))
    };
    let ordered = names(&["a.internal", "10.0.0.7"]);
    let read = |payload| csr(&payload, &ordered).map(|(key, _)| key);
    let none = Subject::empty();
    let common = Subject::common_name("a.internal").unwrap();
    assert_eq!(read(payload(&none, &["a.internal", "10.0.0.7"], &key)).as_ref(), Ok(key.public_key()));
    assert!(read(payload(&common, &["10.0.0.7"], &key)).is_ok());
    let lacks = read(payload(&none, &["a.internal"], &key)).unwrap_err();
    assert!(lacks.kind == ProblemKind::BadCsr && lacks.detail.contains("10.0.0.7"), "{lacks:?}");
    let excess = read(payload(&none, &["a.internal", "10.0.0.7", "b.internal"], &key)).unwrap_err();
    assert!(excess.detail.contains("b.internal"), "{excess:?}");
    let identity = ["a.internal", "10.0.0.7", "spiffe://prod/manager/m1"];
    assert!(read(payload(&none, &identity, &key)).is_err());
    assert!(read(object(json!({ "csr": "AAAA" }))).is_err());

    let all = ["10.0.0.7", "a.internal", "b.internal"];
    let first =
        |subject: &Subject| csr(&payload(subject, &all, &key), &names(&all)).unwrap().1[0].to_string();
    let common = |name| Subject::common_name(name).unwrap();
    assert_eq!(
        [none, common("b.internal"), common("10.0.0.7")].each_ref().map(first),
        ["a.internal", "b.internal", "a.internal"]
    );
}

#[test]
fn dates_that_cannot_be_met_are_refused_and_skew_is_not() {
    let longest = Lifetime::from_days(90);
    let end = |field: &str, secs: i64| {
        let at = UnixTime::from_secs(NOW.secs() + secs).to_string();
        let payload = json!({ "identifiers": [{ "type": "dns", "value": "web.internal" }], field: at });
        let end = NewOrder::read(&object(payload), NOW).and_then(|order| order.end(NOW, longest));
        end.ok().map(|end| end.map(|end| end.secs_since(NOW)))
    };
    assert_eq!(
        [-86_400, -300, 5, 3_600].map(|secs| end("notBefore", secs).is_some()),
        [false, true, true, false]
    );
    let most = i64::from(longest.secs());
    let ends = [-1, 3_600, most + 5, most + 3_600].map(|secs| end("notAfter", secs));
    assert_eq!(ends, [None, Some(Some(3_600)), Some(Some(most)), None]);
}

#[test]
fn a_contact_is_one_mailto_address() {
    let refusal =
        |contact: &str| contacts(&object(json!({ "contact": [contact] }))).err().map(|why| why.kind);
    assert_eq!(refusal("mailto:ops@example.com"), None);
    assert_eq!(refusal("tel:+12025550100"), Some(ProblemKind::UnsupportedContact));
    for invalid in
        ["mailto:", "ops@example.com", "mailto:a@example.com,b@example.com", "mailto:a@example.com?cc=b"]
    {
        assert_eq!(refusal(invalid), Some(ProblemKind::InvalidContact), "{invalid}");
    }
}

fn key() -> PrivateKey {
    PrivateKey::generate(KeyType::P256).ok().unwrap()
}

#[test]
fn documents_have_what_clients_need() {
    let (seal, urls) = (SealKey::new(&[1; 32]), Urls::new("m1.internal:7444"));
    let url = OrderUrl {
        account: "3f09c1a2b4d5-1".to_owned(),
        id: [1; 16],
        expires_at: NOW,
        profile: "server".to_owned(),
        not_after: None,
        replaces: None,
        names: names(&["web.internal", "*.apps.internal", "10.0.0.7"]),
    };
    let (json, own_url) = order(&urls, &seal, &url, OrderStatus::Pending, None);
    assert_eq!(json["finalize"], own_url.replace("/order/", "/finalize/"));
    assert_eq!((json["authorizations"].as_array().unwrap().len(), json.get("certificate")), (3, None));
    let parts: Vec<_> = url.authorizations().collect();
    let pending = |place: usize| authorization(&urls, &seal, &parts[place], &AuthorizationState::Pending);
    let kinds = |json: &Value| -> Vec<String> {
        let challenges = json["challenges"].as_array().unwrap();
        challenges.iter().map(|challenge| challenge["type"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(kinds(&pending(0)), ["http-01", "dns-01", "tls-alpn-01"]);
    assert_eq!(kinds(&pending(2)), ["http-01", "tls-alpn-01"]);
    let wildcard = pending(1);
    assert_eq!(kinds(&wildcard), ["dns-01"]);
    assert_eq!(
        (&wildcard["identifier"]["value"], &wildcard["wildcard"]),
        (&json!("apps.internal"), &json!(true))
    );
    for challenge in pending(0)["challenges"].as_array().unwrap() {
        assert!(challenge.as_object().unwrap().values().all(Value::is_string), "{challenge}");
        assert_eq!(challenge["token"].as_str().unwrap(), token(&seal, &parts[0]));
    }
    let proven = authorization(
        &urls,
        &seal,
        &parts[0],
        &AuthorizationState::Valid { challenge: None, at: NOW, until: NOW },
    );
    assert_eq!((proven["challenges"].as_array().unwrap().len(), &proven["status"]), (1, &json!("valid")));
    assert_eq!(urls.account_id(&urls.account("a-1")), Some("a-1"));
    assert_eq!(urls.account_id("https://elsewhere:7444/acme/account/a-1"), None);
}

#[test]
fn a_record_is_set_at_the_domain_of_a_wildcard() {
    let key = key();
    let authorization = key_authorization("token", key.public_key());
    assert_eq!(authorization, format!("token.{}", thumbprint(key.public_key())));
    let (name, value) = dns_record("*.apps.internal", &authorization);
    assert_eq!((name.as_str(), value.len()), ("_acme-challenge.apps.internal", 43));
    assert_eq!(ChallengeKind::find(&names(&["*.apps.internal"])[0], "http-01"), None);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn i6_arbitrary_requests_do_not_cause_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..300),
        text in "[ -~]{0,100}",
        header in "\\{(\"(alg|kid|jwk|url|nonce)\":(\"ES256\"|\"x\"|\\{\\}|1),?){0,4}\\}",
    ) {
        drop(SignedRequest::read(&bytes));
        let encode = |text: &str| Base64UrlUnpadded::encode_string(text.as_bytes());
        let jws = json!({ "protected": encode(&header), "payload": encode(&text), "signature": encode(&text) });
        drop(SignedRequest::read(jws.to_string().as_bytes()).map(|request| request.payload()));
        let payload = object(json!({
            "identifiers": [{ "type": text, "value": text }], "externalAccountBinding": jws, "csr": encode(&text),
            "certificate": encode(&text), "contact": [text], "replaces": text, "notAfter": text,
        }));
        drop(NewAccount::read(&payload));
        drop(NewOrder::read(&payload, NOW));
        drop(Revocation::read(&payload));
    }
}
