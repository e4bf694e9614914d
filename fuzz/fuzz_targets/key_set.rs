//! The keys of tokens: any text is read or rejected, and the keys that were read print as a set with the same keys. The
//! last line is verified as a token.
#![no_main]

use certus_pki::UnixTime;
use certus_pki::jwt::{JwtKeys, JwtLabels, JwtPolicy};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let (set, token) = text.trim_end().rsplit_once('\n').unwrap_or((text, ""));
    let _ = JwtLabels::of(token);
    let Ok(keys) = JwtKeys::read_set(set).or_else(|_| JwtKeys::read(set, Some("name"))) else { return };
    let _ = keys.verify(token, &JwtPolicy::new("login", "db"), UnixTime::from_secs(1_800_000_000));
    // PEM may have a point of any length, which verifies nothing and is no valid JWK.
    if set.trim_start().starts_with('{') {
        let again = JwtKeys::read_set(&keys.to_jwks()).expect("a printed set can be read");
        let fingerprints = |keys: &JwtKeys| Vec::from_iter(keys.keys().iter().map(|key| key.fingerprint()));
        assert_eq!(fingerprints(&keys), fingerprints(&again));
    }
});
