//! Decides whether a login that lacks a user name proves that its account has none.

use certus_pki::jwt::TokenClaims;

use super::addresses::addresses;
use crate::record::{AddressClaims, AdmissionRule, LoginClient, NameSource};

/// Returns what a login says about the user names that `client` gets. `is_exact` says that the provider has granted just
/// what the rules ask for: a person could add a scope by hand, to have other people refused.
pub fn name_source(client: &LoginClient, token: &TokenClaims, is_exact: bool) -> Option<NameSource> {
    let with_address =
        AddressClaims::NAMED.into_iter().filter(|(name, _)| addresses(token, name).next().is_some());
    let claims = AddressClaims::USER_NAMES.among(with_address.map(|(_, claim)| claim).collect());
    (claims != AddressClaims::NONE && (is_exact || !client.scopes.is_empty())).then(|| NameSource {
        client: client.clone(),
        claims,
        is_presumed: !is_exact,
    })
}

/// Where providers send user names, and what today's rules ask for.
#[derive(Debug)]
pub struct NameSources {
    /// The sources at all providers.
    pub all: Vec<NameSource>,
    /// The client of each rule for people, with every scope that it asks for.
    pub(crate) clients: Vec<LoginClient>,
}

impl NameSources {
    /// Returns the sources of its provider whose user names `client` may not get.
    pub fn missed(&self, client: &LoginClient) -> impl Iterator<Item = &NameSource> {
        let own = self.all.iter().filter(|one| !one.is_presumed && client.covers(&one.client));
        let own: AddressClaims = own.map(|one| one.claims).collect();
        self.all.iter().filter(move |NameSource { client: other, claims, is_presumed }| {
            let is_dropped =
                || other.id == client.id || !self.clients.iter().any(|one| one.has_scopes_of(other));
            other.issuer == client.issuer
                && match is_presumed {
                    true => !client.has_scopes_of(other) && is_dropped(),
                    false => !client.has_scopes_of(other) || !own.covers(*claims),
                }
        })
    }

    /// Returns the claims of which a login by `client` cannot prove that its account lacks them.
    pub fn unproven(&self, client: &LoginClient) -> AddressClaims {
        self.missed(client).map(|source| source.claims).collect()
    }

    /// Returns the sources that an ordinary login by `rule` misses, unless an admin has vouched for it.
    pub fn missed_by(&self, rule: &AdmissionRule) -> impl Iterator<Item = &NameSource> {
        let client = self.client_of(rule).filter(|_| rule.login.is_some() && !rule.has_all_user_names());
        client.into_iter().flat_map(|client| self.missed(client))
    }

    pub(crate) fn client_of(&self, rule: &AdmissionRule) -> Option<&LoginClient> {
        self.clients.iter().find(|one| one.issuer == rule.issuer.as_str() && one.id == rule.audience)
    }
}
