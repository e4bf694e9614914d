//! Reads which clients get user names, and which logins have lacked them.

use crate::matching::NameSources;
use crate::read::admission_rules;
use crate::record::{Absence, Absences, AdmissionRule, TokenSubject};
use crate::store::{StoreError, View};
use crate::tables::blocks::{ABSENCES, NAME_SOURCES};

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
pub(crate) fn login_rules(view: &dyn View) -> Result<Vec<AdmissionRule>, StoreError> {
    Ok(admission_rules(view)?
        .into_iter()
        .map(|record| record.rule)
        .filter(|rule| rule.login.is_some())
        .collect())
}
