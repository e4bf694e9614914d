//! Finds the e-mail addresses in a JWT, and the claims that a login lacks.

use certus_pki::escape;
use certus_pki::jwt::TokenClaims;

use super::EMAIL_VERIFIED;
use crate::blocks::AddressClaims;
use crate::limits::BLOCK_TEXT_BYTES_MAX;

/// Returns the e-mail addresses in a JWT, in lower case. An unverified address counts too: it can only block its user.
pub fn addresses_in(claims: &TokenClaims) -> Vec<String> {
    let mut all =
        Vec::from_iter(AddressClaims::NAMED.into_iter().flat_map(|(name, _)| addresses(claims, name)));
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

/// Returns the first address in each claim of [`AddressClaims::NAMED`] that is `chosen`, or else an empty string.
pub fn addresses_by_claim(claims: &TokenClaims, chosen: AddressClaims) -> Vec<String> {
    let first = |(name, claim)| addresses(claims, name).next().filter(|_| chosen.covers(claim));
    AddressClaims::NAMED.map(|named| first(named).unwrap_or_default()).into()
}

/// Returns each address of [`addresses_by_claim`] with the claims that have it.
pub(crate) fn claims_of_addresses(by_claim: &[String]) -> Vec<(&str, AddressClaims)> {
    let pairs = || by_claim.iter().zip(AddressClaims::NAMED).filter(|(address, _)| is_address(address));
    let claims_with = |address| {
        pairs().filter(|(candidate, _)| *candidate == address).map(|(_, (_, claim))| claim).collect()
    };
    pairs().map(|(address, _)| (address.as_str(), claims_with(address))).collect()
}

/// Returns the claims among `required` that a login lacks. A user name need not be an address. Entra ID sends no
/// `email_verified`, so only an `email` that the provider calls unverified counts as missing.
pub fn missing_claims(claims: &TokenClaims, required: AddressClaims) -> AddressClaims {
    let is_shown = |(name, claim): &(&'static str, AddressClaims)| match *claim {
        AddressClaims::EMAIL => {
            addresses(claims, name).next().is_some()
                && claims.values(EMAIL_VERIFIED).iter().all(|value| value == "true")
        }
        _ => claims.values(name).iter().any(|value| !value.is_empty()),
    };
    required.without(AddressClaims::NAMED.into_iter().filter(is_shown).map(|(_, claim)| claim).collect())
}

fn addresses(claims: &TokenClaims, name: &str) -> impl Iterator<Item = String> {
    claims.values(name).into_iter().map(|value| value.to_lowercase()).filter(|value| is_address(value))
}
