//! Finds the e-mail addresses in a token, and decides whether a person may have withheld one.

use certus_pki::escape;
use certus_pki::jwt::TokenClaims;

use crate::limits::BLOCK_TEXT_BYTES_MAX;

/// The claims for a user name, which is an address at many providers. They come with the scope `profile`.
pub const USER_NAME_CLAIMS: [&str; 2] = ["preferred_username", "upn"];
/// The claims in which issuers put an address.
pub(crate) const ADDRESS_CLAIMS: [&str; 3] = ["email", USER_NAME_CLAIMS[0], USER_NAME_CLAIMS[1]];

/// Returns the e-mail addresses in a token, in lower case. An unverified one counts too: it can only keep its user out.
pub fn addresses_in(claims: &TokenClaims) -> Vec<String> {
    let mut all = Vec::from_iter(ADDRESS_CLAIMS.into_iter().filter_map(|claim| address(claims, claim)));
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns true if `text` can be the address of a block.
pub fn is_address(text: &str) -> bool {
    text.len() <= BLOCK_TEXT_BYTES_MAX
        && !text.contains(|c: char| c.is_whitespace() || escape::is_unprintable(c))
        && text.rsplit_once('@').is_some_and(|(name, domain)| !name.is_empty() && !domain.is_empty())
}

/// Returns the claims that have an address. A `upn` that repeats `preferred_username` adds nothing, and guests lack it.
pub fn address_claims_in(claims: &TokenClaims) -> Vec<String> {
    let [name, upn] = USER_NAME_CLAIMS.map(|claim| address(claims, claim));
    let counts = |claim: &&str| address(claims, claim).is_some() && (*claim != "upn" || name != upn);
    ADDRESS_CLAIMS.into_iter().filter(counts).map(str::to_owned).collect()
}

/// Returns the claims that a person may have withheld, by leaving out a scope or her access token. Her provider has `sent`
/// addresses in some claims, and has `listed` some in its discovery document.
pub fn missing_address_claims(claims: &TokenClaims, sent: &[String], listed: &[String]) -> Vec<String> {
    let lacks = |claim: &str| claims.values(claim).iter().all(String::is_empty);
    // Providers list more than they send, so one user name is enough.
    let listed = if USER_NAME_CLAIMS.into_iter().all(lacks) { listed } else { &[] };
    let is_missing = |claim: &&str| match *claim {
        "email" => address(claims, claim).is_none(),
        name => lacks(name) && sent.iter().chain(listed).any(|known| known == name),
    };
    ADDRESS_CLAIMS.into_iter().filter(is_missing).map(str::to_owned).collect()
}

fn address(claims: &TokenClaims, claim: &str) -> Option<String> {
    Some(claims.values(claim).first()?.to_lowercase()).filter(|value| is_address(value))
}
