//! Decides whether a login that lacks a user name proves that its account has none.

use crate::blocks::{ABSENCES, Absence, Absences, AddressClaims, NAME_SOURCES, NameSource};
use crate::rules::{AdmissionRule, LoginClient, TokenSubject, admission_rules};
use crate::store::{StoreError, View};

/// The OIDC clients to which providers send user names, and the scopes that the current rules request.
#[derive(Debug)]
pub struct NameSources {
    /// The sources at all providers.
    pub all: Vec<NameSource>,
    /// The OIDC client of each rule for people, with every scope that the client requests.
    pub clients: Vec<LoginClient>,
}

impl NameSources {
    /// Returns the sources at the provider of `client` whose user names `client` might not receive.
    pub fn missed(&self, client: &LoginClient) -> impl Iterator<Item = &NameSource> {
        let own = self.all.iter().filter(|source| !source.is_presumed && client.covers(&source.client));
        let own: AddressClaims = own.map(|source| source.claims).collect();
        self.all.iter().filter(move |NameSource { client: other, claims, is_presumed }| {
            let is_dropped =
                || other.id == client.id || !self.clients.iter().any(|known| known.has_scopes_of(other));
            other.issuer == client.issuer
                && match is_presumed {
                    true => !client.has_scopes_of(other) && is_dropped(),
                    false => !client.has_scopes_of(other) || !own.covers(*claims),
                }
        })
    }

    /// Returns the claims whose absence from the account a login through `client` cannot prove.
    pub fn unproven(&self, client: &LoginClient) -> AddressClaims {
        self.missed(client).map(|source| source.claims).collect()
    }

    /// Returns the sources that an ordinary login through `rule` misses, unless an admin has set `has_all_user_names`.
    pub fn missed_by(&self, rule: &AdmissionRule) -> impl Iterator<Item = &NameSource> {
        let client = self.client_of(rule).filter(|_| rule.login.is_some() && !rule.has_all_user_names());
        client.into_iter().flat_map(|client| self.missed(client))
    }

    pub(crate) fn client_of(&self, rule: &AdmissionRule) -> Option<&LoginClient> {
        self.clients.iter().find(|client| client.issuer == rule.issuer.as_str() && client.id == rule.audience)
    }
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

pub(crate) fn absences(view: &dyn View, subject: &TokenSubject) -> Result<Vec<Absence>, StoreError> {
    Ok(ABSENCES.at(subject).get(view)?.map_or_else(Vec::new, |known| known.all))
}

pub(crate) fn all_absences(view: &dyn View) -> Result<Vec<Absences>, StoreError> {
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
