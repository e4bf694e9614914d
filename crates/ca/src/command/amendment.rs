//! Merges an amendment into its record. The resulting commands are decided like any other.

use certus_pki::{Lifetime, SpiffeId, TokenId};
use certus_subjects::apps::ServiceProfile;
use certus_subjects::cluster;
use certus_subjects::format::Persist;
use certus_subjects::rules::{self, AdmissionRule};
use certus_subjects::settings::{self, Issuance, Patched, Setting};
use certus_subjects::store::{StoreError, View};
use certus_subjects::tokens::{self, Terms, TokenName, names_of_token};

use super::Command;
use super::life_cycle::LifeCycleCommand;

/// A change of some fields of a record. A field that is `None` keeps its value.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names of most fields say all")]
pub enum Amendment {
    /// Changes these settings of the cluster, all or none.
    Settings(Vec<Setting>) = 2,
    /// Changes the terms and the SANs of a join token or of EAB credentials.
    Terms {
        token: TokenId,
        /// See [`Terms::leaf_lifetime`](certus_subjects::tokens::Terms::leaf_lifetime).
        leaf_lifetime: Option<Option<Lifetime>>,
        /// See [`Terms::forget_after`](certus_subjects::tokens::Terms::forget_after).
        forget_after: Option<Option<Lifetime>>,
        /// See [`Terms::profiles`](certus_subjects::tokens::Terms::profiles).
        profiles: Option<Vec<ServiceProfile>>,
        /// The SANs to add.
        added: Vec<TokenName>,
        /// The SANs to remove.
        removed: Vec<TokenName>,
    } = 3,
    /// Replaces a join rule with an edited copy. The parts of a rule depend on each other, so the amendment is refused
    /// if the rule was changed or suspended after the author read it.
    Rule {
        rule: Box<AdmissionRule>,
        /// The version that the author has read.
        version: u64,
    } = 4,
}

impl Amendment {
    /// Returns the commands that write whole records. Unchanged fields are taken from `view`.
    ///
    /// # Errors
    /// A [`StoreError`] if the store is damaged.
    pub fn resolve(&self, view: &dyn View, by: &SpiffeId) -> Result<Vec<Command>, StoreError> {
        let by = by.clone();
        Ok(vec![match self.clone() {
            Amendment::Settings(patch) => return resolve_settings(view, patch, &by),
            Amendment::Terms { token, leaf_lifetime, forget_after, profiles, added, removed } => {
                let known = tokens::terms(view, &token)?.unwrap_or_default();
                let terms = Terms {
                    leaf_lifetime: leaf_lifetime.unwrap_or(known.leaf_lifetime),
                    forget_after: forget_after.unwrap_or(known.forget_after),
                    profiles: profiles.unwrap_or(known.profiles),
                };
                // The resolved command refuses an unknown token.
                let mut names = names_of_token(view, &token)?.unwrap_or_default();
                let has_ranges = names.iter().chain(&added).any(TokenName::is_range);
                names.retain(|name| !removed.contains(name));
                for name in added {
                    if !names.contains(&name) {
                        names.push(name);
                    }
                }
                let (names, ranges) = TokenName::split(names);
                match has_ranges {
                    true => LifeCycleCommand::SetTermsAndRanges { token, terms, names, ranges, by }.into(),
                    false => LifeCycleCommand::SetTerms { token, terms, names, by }.into(),
                }
            }
            Amendment::Rule { rule, version } => {
                let known = rules::admission_rule(view, &rule.name)?;
                let replace =
                    known.is_some_and(|known| known.version == version && known.suspended_at.is_none());
                LifeCycleCommand::SetRule { rule: *rule, replace, by }.into()
            }
        }])
    }
}

fn resolve_settings(view: &dyn View, patch: Vec<Setting>, by: &SpiffeId) -> Result<Vec<Command>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let Patched { issuance, role_in_subject, policy, public_url } =
        Patched::of(&cluster, settings::policy(view)?, patch);
    let commands = [
        issuance.map(|Issuance { settings, operator_lifetime, key_type }| {
            LifeCycleCommand::SetSettings { settings, operator_lifetime, key_type, by: by.clone() }.into()
        }),
        role_in_subject.map(|has_role| LifeCycleCommand::SetNodeSubject { has_role, by: by.clone() }.into()),
        policy.map(|policy| Command::SetPolicy { policy, by: by.clone() }),
        public_url.map(|url| Command::SetPublicUrl { url, by: by.clone() }),
    ];
    Ok(commands.into_iter().flatten().collect())
}
