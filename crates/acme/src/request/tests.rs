//! No change of a signed request stays unnoticed, and only complete headers are accepted.

use std::sync::LazyLock;

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::{KeyType, PrivateKey, Signer};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;

const URL: &str = "https://m1.internal:7444/acme/new-order";
const ACCOUNT: &str = "https://m1.internal:7444/acme/account/1";
const PAYLOAD: &str = r#"{"identifiers":[{"type":"dns","value":"web.internal"}]}"#;

/// One key for all cases: its generation takes longer than they do.
static KEY: LazyLock<PrivateKey> = LazyLock::new(|| PrivateKey::generate(KeyType::Rsa(2048)).ok().unwrap());

fn encode(bytes: &[u8]) -> String {
    Base64UrlUnpadded::encode_string(bytes)
}

fn unsigned(header: &Value) -> Value {
    let protected = encode(header.to_string().as_bytes());
    json!({ "protected": protected, "payload": encode(PAYLOAD.as_bytes()), "signature": "" })
}

fn signed(header: &Value) -> Value {
    let mut jws = unsigned(header);
    let text = |name: &str| jws[name].as_str().unwrap();
    let signature = KEY.sign(format!("{}.{}", text("protected"), text("payload")).as_bytes());
    jws["signature"] = encode(&signature.ok().unwrap()).into();
    jws
}

/// URL, nonce, sender and payload.
type Said = (String, Option<String>, Sender, Map<String, Value>);

/// Reads a request and verifies its signature.
fn read(body: &[u8]) -> Option<Said> {
    let request = SignedRequest::read(body).ok()?;
    request.check(KEY.public_key()).ok()?;
    Some((request.url.clone(), request.nonce.clone(), request.sender.clone(), request.payload().ok()?))
}

/// The values of a header's field, and whether the reader accepts them.
fn field(values: &[(Option<Value>, bool)]) -> impl Strategy<Value = (Option<Value>, bool)> {
    select(values.to_vec())
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(8555),
        cases: 2_000,
        ..Default::default()
    })]

    #[test]
    fn a_changed_request_is_refused_or_says_the_same(
        place in any::<Index>(),
        removed in 0..3_usize,
        inserted in prop::collection::vec(any::<u8>(), 0..3),
    ) {
        static BODY: LazyLock<Vec<u8>> = LazyLock::new(|| {
            let header = json!({ "alg": "RS256", "kid": ACCOUNT, "nonce": "a-nonce", "url": URL });
            signed(&header).to_string().into_bytes()
        });
        let original = read(&BODY);
        prop_assert!(original.is_some());
        let from = place.index(BODY.len());
        let mut body = BODY.clone();
        body.splice(from..(from + removed).min(BODY.len()), inserted);
        let changed = read(&body);
        prop_assert!(changed.is_none() || changed == original);
    }

    #[test]
    fn only_complete_headers_are_accepted(
        alg in field(&[
            (Some("RS256".into()), true), (Some("ES256".into()), true), (Some("HS256".into()), false),
            (Some("none".into()), false), (Some(256.into()), false), (None, false),
        ]),
        kid in field(&[(Some(ACCOUNT.into()), true), (Some(1.into()), false), (None, false)]),
        jwk in field(&[(None, true), (Some(json!({})), false), (Some("RSA".into()), false)]),
        url in field(&[(Some(URL.into()), true), (Some(json!([URL])), false), (None, false)]),
        crit in field(&[(None, true), (Some(json!(["b64"])), false)]),
        nonce in field(&[(None, true), (Some("a-b_c".into()), true), (Some("a=".into()), false), (Some(1.into()), false)]),
        b64 in field(&[(None, true), (Some(false.into()), false)]),
        unprotected in field(&[(None, true), (Some(json!({ "kid": ACCOUNT })), false)]),
    ) {
        let fields = [("alg", &alg), ("kid", &kid), ("jwk", &jwk), ("url", &url), ("crit", &crit), ("nonce", &nonce), ("b64", &b64)];
        let header = fields.iter().filter_map(|(name, (value, _))| Some(((*name).to_owned(), value.clone()?)));
        let mut jws = unsigned(&Value::Object(header.collect()));
        if let (Some(header), _) = &unprotected {
            jws["header"] = header.clone();
        }
        let is_complete = fields.iter().all(|(_, (_, accepted))| *accepted) && unprotected.1;
        prop_assert_eq!(SignedRequest::read(jws.to_string().as_bytes()).is_ok(), is_complete, "{}", jws);
    }
}
