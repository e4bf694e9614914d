//! Finds the e-mail addresses in a JWT, and decides whether a person may have withheld an address.

use certus_pki::escape;
use certus_pki::jwt::TokenClaims;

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

/// Returns the first address in each claim of [`AddressClaims::NAMED`], or an empty string.
pub fn addresses_by_claim(claims: &TokenClaims) -> Vec<String> {
    AddressClaims::NAMED.map(|(name, _)| addresses(claims, name).next().unwrap_or_default()).into()
}

/// Returns each address of [`addresses_by_claim`] with the claims that have it.
pub fn claims_of_addresses(by_claim: &[String]) -> Vec<(&str, AddressClaims)> {
    let pairs = || by_claim.iter().zip(AddressClaims::NAMED).filter(|(address, _)| is_address(address));
    let claims_with = |address| {
        pairs().filter(|(candidate, _)| *candidate == address).map(|(_, (_, claim))| claim).collect()
    };
    pairs().map(|(address, _)| (address.as_str(), claims_with(address))).collect()
}

/// Returns the claims that a person has not withheld by omitting a scope or the access token. `has_all_claims` means that
/// UserInfo has answered for all scopes. That proves nothing if the provider sends no address at all.
pub fn claims_shown(claims: &TokenClaims, has_all_claims: bool) -> AddressClaims {
    if has_all_claims && !addresses_in(claims).is_empty() {
        return AddressClaims::ALL;
    }
    let has = |name| claims.values(name).iter().any(|value| !value.is_empty());
    let is_shown = |(name, claim): &(&'static str, AddressClaims)| match *claim {
        AddressClaims::EMAIL => addresses(claims, name).next().is_some(),
        _ => has(name),
    };
    let shown: AddressClaims =
        AddressClaims::NAMED.into_iter().filter(is_shown).map(|(_, claim)| claim).collect();
    // Entra ID puts all its user names into the ID token with the scope `profile`, and has none at UserInfo.
    let is_entra = has("tid") && has("uti");
    if is_entra && shown.overlaps(AddressClaims::USER_NAMES) {
        shown.with(AddressClaims::USER_NAMES)
    } else {
        shown
    }
}

pub(crate) fn addresses(claims: &TokenClaims, name: &str) -> impl Iterator<Item = String> {
    claims.values(name).into_iter().map(|value| value.to_lowercase()).filter(|value| is_address(value))
}
