//! Merges an amendment into its record. The resulting command is decided like any other.

use certus_pki::{SpiffeId, TokenId};

use crate::command::{Amendment, Command, LifeCycleCommand, Settings};
use crate::read::{self, AnyToken};
use crate::record::{Policy, Terms, TokenName};
use crate::store::{StoreError, Table, View};

impl Amendment {
    /// Returns the command that writes the whole record, with the other fields as `view` has them.
    ///
    /// # Errors
    /// A [`StoreError`] if the store is damaged.
    pub fn resolve(&self, view: &dyn View, by: &SpiffeId) -> Result<Command, StoreError> {
        let by = by.clone();
        Ok(match self.clone() {
            Amendment::Policy { recover_within, forget_after } => {
                let known = read::policy(view)?;
                let policy = Policy {
                    recover_within: recover_within.unwrap_or(known.recover_within),
                    forget_after: forget_after.unwrap_or(known.forget_after),
                };
                Command::SetPolicy { policy, by }
            }
            Amendment::Settings { leaf_lifetime, issuer_lifetime, operator_lifetime, key_type } => {
                let missing =
                    || StoreError { table: Table::Meta, what: "the cluster has no settings".to_owned() };
                let known = read::cluster(view)?.ok_or_else(missing)?;
                let settings = Settings {
                    leaf_lifetime: leaf_lifetime.unwrap_or(known.settings.leaf_lifetime),
                    issuer_lifetime: issuer_lifetime.unwrap_or(known.settings.issuer_lifetime),
                };
                let of_operators = known.life_cycle.as_ref().and_then(|state| state.operator_lifetime);
                let operator_lifetime = operator_lifetime.unwrap_or(of_operators);
                let key_type = key_type.or(known.key_type());
                LifeCycleCommand::SetSettings { settings, operator_lifetime, key_type, by }.into()
            }
            Amendment::Terms { token, leaf_lifetime, forget_after, profiles, added, removed } => {
                let known = read::terms(view, &token)?.unwrap_or_default();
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
                let known = read::admission_rule(view, &rule.name)?;
                let replace =
                    known.is_some_and(|known| known.version == version && known.suspended_at.is_none());
                LifeCycleCommand::SetRule { rule: *rule, replace, by }.into()
            }
        })
    }
}

/// Returns the names and the IP ranges of a token of either kind; `None` if there is no such token.
pub fn names_of_token(view: &dyn View, token: &TokenId) -> Result<Option<Vec<TokenName>>, StoreError> {
    Ok(match AnyToken::read(view, token)? {
        Some(AnyToken::Node(token)) => Some(TokenName::join(&token.sans, &[])),
        Some(AnyToken::Service(token)) => Some(read::token_names(view, &token)?),
        None => None,
    })
}
