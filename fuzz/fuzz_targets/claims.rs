//! The claims of an OIDC token and a UserInfo response, as two lines of JSON: each listed claim is found by its name,
//! and the response changes no subject.
#![no_main]

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::jwt::TokenClaims;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = TokenClaims::read(text);
    let (claims, userinfo) = text.split_once('\n').unwrap_or((text, ""));
    let parts = [r#"{"alg":"ES256","kid":"k"}"#, claims, "signature"];
    let token = parts.map(|part| Base64UrlUnpadded::encode_string(part.as_bytes())).join(".");
    let Ok(claims) = TokenClaims::read(&token) else { return };
    for (name, values) in claims.listed() {
        assert_eq!(claims.values(&name), values, "{name}");
    }
    let _ = claims.values(userinfo);
    let _ = certus_ca::addresses_in(&claims);
    if let Some(more) = claims.clone().with_userinfo(userinfo.as_bytes()) {
        for name in ["iss", "sub", "aud", "azp"] {
            assert_eq!(more.values(name), claims.values(name), "{name}");
        }
    }
});
