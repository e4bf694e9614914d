//! Tokens and requests for approval as text.

use certus_pki::{Diagnostic, Lifetime, TokenId, UnixTime, error_code};
use certus_wire::v1;

use super::format;

/// The minimum number of digits of the key hash that the operator compares.
const KEY_DIGITS_MIN: usize = 4;

/// Returns the public id of a token.
pub fn token_id(token: &v1::Token) -> String {
    <[u8; 6]>::try_from(&token.id[..]).map(|id| TokenId::from_bytes(id).to_string()).unwrap_or_default()
}

/// Returns the state of a token: `ok`, `used_up`, `expired` or `revoked`.
pub fn token_state(token: &v1::Token, now: UnixTime) -> &'static str {
    if token.revoked_at.is_some() {
        "revoked"
    } else if format::at(token.expires_at) <= now {
        "expired"
    } else if token.used >= token.uses {
        "used_up"
    } else {
        "ok"
    }
}

/// Returns true if a token does not expire.
pub fn is_until_revoked(token: &v1::Token) -> bool {
    format::at(token.expires_at) == UnixTime::NO_END
}

/// Formats the terms of a token that differ from the cluster's settings.
pub fn token_terms(token: &v1::Token) -> String {
    let time =
        |label: &str, secs: Option<u32>| secs.map(|secs| format!("{label} {}", Lifetime::from_secs(secs)));
    let profiles = (!token.profiles.is_empty()).then(|| format!("profiles {}", token.profiles.join("+")));
    let secret_url = token.secret_url.then(|| "secret URL".to_owned());
    let terms = [
        secret_url,
        token
            .subject
            .as_ref()
            .map(|to| format!("for subject {}", certus_pki::escape::shorten(&to.subject, 80))),
        time("lifetime", token.leaf_lifetime_secs),
        time("forget after", token.forget_after_secs),
        profiles,
    ];
    terms.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Formats the code of a request for approval, as its machine shows it.
pub fn request_code(waiting: &v1::Waiting) -> String {
    match waiting.code.split_at_checked(4) {
        Some((first, second)) => format!("{first}-{second}"),
        None => waiting.code.clone(),
    }
}

/// Checks that `given` is the beginning of the hash `key`, as an operator types it from the requester's terminal.
pub fn compare_key(given: &str, key: &str) -> Result<(), Diagnostic> {
    let given = given.trim().to_ascii_lowercase();
    let (first, last) = given.split_once('…').unwrap_or((&given, ""));
    if first.len() < KEY_DIGITS_MIN {
        let why = Diagnostic::new(error_code::KEY_MISMATCH, "too few digits of the key were given");
        return Err(
            why.hint(format!("give at least its first {KEY_DIGITS_MIN}, as the other terminal shows them"))
        );
    }
    if key.starts_with(first) && key.ends_with(last) {
        return Ok(());
    }
    // The right digits would make the next attempt no proof.
    Err(Diagnostic::new(error_code::KEY_MISMATCH, "another key asks for this")
        .compared("the digits of the key that asks", &given)
        .hint("somebody else may have started this request: certus approve CODE --refuse"))
}

/// Formats what a request for approval has proved.
pub fn request_proof(waiting: &v1::Waiting) -> &'static str {
    match (waiting.known, waiting.older_key) {
        (true, _) => "its last key",
        (false, true) => "an older key",
        (false, false) => "new",
    }
}

/// Says whose requests `list` lacks, if any.
pub fn requests_missing(list: &v1::WaitingList) -> Option<String> {
    let ids = Vec::from_iter(list.managers_missing.iter().map(|manager| super::format::short_node(manager)));
    (!ids.is_empty())
        .then(|| format!("manager {} does not answer, so requests made there are not listed", ids.join(", ")))
}

/// Returns the error that the approval of a request would get.
pub fn require_approvable(request: &v1::Waiting) -> Result<(), Diagnostic> {
    request.refusal.clone().and_then(certus_wire::status::explanation_from_wire).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_given_digit_of_a_key_is_compared() {
        let given = ["8C96", "8c96…", "8c96…05", "8c96…ff", "8c9", "8c97", "…8c96"];
        assert_eq!(
            given.map(|one| compare_key(one, "8c96aa05").is_ok()),
            [true, true, true, false, false, false, false]
        );
    }
}
