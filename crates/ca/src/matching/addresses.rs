//! Finds the e-mail addresses in a token, and decides whether a person may have withheld one.

use certus_pki::escape;
use certus_pki::jwt::TokenClaims;

use crate::limits::BLOCK_TEXT_BYTES_MAX;
use crate::record::AddressKinds;

/// The claims for a user name, which is an address at many providers. They come with the scope `profile`.
const USER_NAME_CLAIMS: [&str; 2] = ["preferred_username", "upn"];
/// The claims in which issuers put an address.
const ADDRESS_CLAIMS: [&str; 3] = ["email", USER_NAME_CLAIMS[0], USER_NAME_CLAIMS[1]];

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

/// Returns the address in `email`, `preferred_username` and `upn`, each empty if there is none.
pub fn addresses_by_claim(claims: &TokenClaims) -> Vec<String> {
    ADDRESS_CLAIMS.map(|claim| address(claims, claim).unwrap_or_default()).into()
}

/// Returns each address of [`addresses_by_claim`] with the kinds of its claims.
pub fn kinds_of_addresses(by_claim: &[String]) -> Vec<(&str, AddressKinds)> {
    let Some((email, names)) = by_claim.split_first() else { return Vec::new() };
    let addresses = by_claim.iter().take(ADDRESS_CLAIMS.len()).filter(|own| is_address(own));
    addresses.map(|own| (own.as_str(), AddressKinds::of(own == email, names.contains(own)))).collect()
}

/// Returns the kinds that a person has not withheld, by leaving out a scope or her access token. `has_all_claims` says
/// that UserInfo has answered for both scopes; that proves nothing of a provider that sends no address at all.
pub fn kinds_shown(claims: &TokenClaims, has_all_claims: bool) -> AddressKinds {
    if has_all_claims && !addresses_in(claims).is_empty() {
        return AddressKinds::Both;
    }
    let has_name = |claim| claims.values(claim).iter().any(|name| !name.is_empty());
    AddressKinds::of(address(claims, "email").is_some(), USER_NAME_CLAIMS.into_iter().any(has_name))
}

fn address(claims: &TokenClaims, claim: &str) -> Option<String> {
    Some(claims.values(claim).first()?.to_lowercase()).filter(|value| is_address(value))
}
