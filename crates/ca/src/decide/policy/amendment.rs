//! Merges an amendment into its record. The resulting commands are decided like any other.

use certus_pki::{SpiffeId, TokenId};

use crate::command::{Amendment, Command, LifeCycleCommand};
use crate::read::{self, AnyToken};
use crate::record::policy::{Issuance, Patched, Setting};
use crate::record::{Terms, TokenName};
use crate::store::{StoreError, View};

impl Amendment {
    /// Returns the commands that write whole records, with the other fields as `view` has them.
    ///
    /// # Errors
    /// A [`StoreError`] if the store is damaged.
    pub fn resolve(&self, view: &dyn View, by: &SpiffeId) -> Result<Vec<Command>, StoreError> {
        let by = by.clone();
        Ok(vec![match self.clone() {
            Amendment::Settings(patch) => return resolve_settings(view, patch, &by),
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
        }])
    }
}

fn resolve_settings(view: &dyn View, patch: Vec<Setting>, by: &SpiffeId) -> Result<Vec<Command>, StoreError> {
    let Some(cluster) = read::cluster(view)? else { return Ok(Vec::new()) };
    let Patched { issuance, role_in_subject, policy, public_url } =
        Patched::of(&cluster, read::policy(view)?, patch);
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

/// Returns the names and the IP ranges of a token of either kind; `None` if there is no such token.
pub fn names_of_token(view: &dyn View, token: &TokenId) -> Result<Option<Vec<TokenName>>, StoreError> {
    Ok(match AnyToken::read(view, token)? {
        Some(AnyToken::Node(token)) => Some(TokenName::join(&token.sans, &[])),
        Some(AnyToken::Service(token)) => Some(read::token_names(view, &token)?),
        None => None,
    })
}
