//! Decides whether a login that lacks a user name proves that its account has none.

use certus_pki::jwt::TokenClaims;

use super::{ABSENCES, Absence, Absences, AddressClaims, NAME_SOURCES, NameSource};
use crate::rules::{AdmissionRule, LoginClient, TokenSubject, addresses, admission_rules};
use crate::store::{StoreError, View};

/// Where providers send user names, and what today's rules ask for.
#[derive(Debug)]
pub struct NameSources {
    /// The sources at all providers.
    pub all: Vec<NameSource>,
    /// The client of each rule for people, with every scope that it asks for.
    pub clients: Vec<LoginClient>,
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

/// Returns the sources of user names at all providers.
pub fn name_sources(view: &dyn View) -> Result<NameSources, StoreError> {
    let rules = login_rules(view)?;
    let client =
        |rule: &AdmissionRule| rule.client_among(&rules).with_groups(rule.has_default_scopes_among(&rules));
    Ok(NameSources { all: NAME_SOURCES.span().all(view)?, clients: rules.iter().map(client).collect() })
}

/// Returns the claims that the last login of `subject` has proven absent.
pub fn last_absence(view: &dyn View, subject: &TokenSubject) -> Result<Option<Absence>, StoreError> {
    Ok(absences(view, subject)?.into_iter().next())
}

pub(super) fn absences(view: &dyn View, subject: &TokenSubject) -> Result<Vec<Absence>, StoreError> {
    Ok(ABSENCES.at(subject).get(view)?.map_or_else(Vec::new, |known| known.all))
}

pub(super) fn all_absences(view: &dyn View) -> Result<Vec<Absences>, StoreError> {
    ABSENCES.span().all(view)
}

/// Returns the rules for people.
pub fn login_rules(view: &dyn View) -> Result<Vec<AdmissionRule>, StoreError> {
    Ok(admission_rules(view)?
        .into_iter()
        .map(|record| record.rule)
        .filter(|rule| rule.login.is_some())
        .collect())
}
