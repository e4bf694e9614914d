//! Hides tokens that were typed in the wrong place, such as `--token-file TOKEN` (I7).
//!
//! Errors repeat the name of a file or a node that was not found, and they end up in logs and tickets. A SHA-256
//! hash has the form of a join token, so errors do not repeat such an argument either.

use std::ffi::OsString;
use std::path::Path;
use std::sync::OnceLock;

use certus_pki::token::looks_like_secret;
use zeroize::Zeroizing;

/// Errors shorten long values. This many characters at the beginning identify a secret.
const PREFIX_CHARS: usize = 16;

static SECRETS: OnceLock<Vec<Zeroizing<String>>> = OnceLock::new();

/// Remembers the arguments, and the values of Certus' variables, that look like secrets.
pub fn find_secrets(argv: &[OsString]) {
    let variables = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"CERTUS_"));
    let variables: Vec<OsString> = variables.map(|(_, value)| value).collect();
    let words = argv.iter().chain(&variables).filter_map(|word| word.to_str());
    let words = words.flat_map(|word| word.split(['=', ',', ' ', '\n', '\r']));
    let secrets = words.filter(|word| looks_like_secret(word) && !Path::new(word).exists());
    let _ = SECRETS.set(secrets.map(|word| word.to_owned().into()).collect());
}

/// Replaces these secrets by `…`, also if the text has only their beginning, or another case.
pub fn without_secrets(text: &str) -> String {
    let mut text = text.to_owned();
    for secret in SECRETS.get().into_iter().flatten() {
        let prefix = Zeroizing::new(secret[..PREFIX_CHARS].to_ascii_lowercase());
        while let Some(at) = text.to_ascii_lowercase().find(prefix.as_str()) {
            let same = text[at..].bytes().zip(secret.bytes()).take_while(|(a, b)| a.eq_ignore_ascii_case(b));
            let end = at + same.count();
            text.replace_range(at..end, "…");
        }
    }
    text
}
