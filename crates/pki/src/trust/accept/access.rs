//! The access rules of a cluster: which callers the listeners and SSH accounts of each service admit, and until when.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::Allow;
use crate::base::defaults::{ACCESS_RULE_CHARS_MAX, ACCESS_RULES_MAX, ACCESS_RULES_PER_SERVICE_MAX};
use crate::base::diagnostic::Diagnostic;
use crate::base::error_code;
use crate::base::time::UnixTime;
use crate::names::account::AccountName;
use crate::names::name::Role;
use crate::names::service::ServiceName;

/// What a rule opens: the listeners of a service, or one SSH account on its workers. Its text is `db`, or `db as deploy`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessTarget {
    /// The service.
    pub service: ServiceName,
    /// The account; `None` for the listeners.
    pub account: Option<AccountName>,
}

impl AccessTarget {
    const SEPARATOR: &str = " as ";

    /// Returns the beginning of the text of each target with an account of `service`.
    pub fn accounts_prefix(service: &ServiceName) -> String {
        format!("{service}{}", AccessTarget::SEPARATOR)
    }

    /// Returns the text by which a worker reports that its accounts follow the rules of `service`. No rule has it.
    pub fn all_accounts(service: &ServiceName) -> String {
        AccessTarget::accounts_prefix(service) + "*"
    }

    /// Returns the service in the text of a target, if that is about accounts.
    pub fn service_of_accounts(text: &str) -> Option<&str> {
        Some(text.split_once(AccessTarget::SEPARATOR)?.0)
    }
}

impl From<ServiceName> for AccessTarget {
    fn from(service: ServiceName) -> AccessTarget {
        AccessTarget { service, account: None }
    }
}

impl FromStr for AccessTarget {
    type Err = Box<dyn std::error::Error + Send + Sync>;

    fn from_str(text: &str) -> Result<AccessTarget, Self::Err> {
        Ok(match text.split_once(AccessTarget::SEPARATOR) {
            Some((service, account)) => {
                AccessTarget { service: service.parse()?, account: Some(account.parse()?) }
            }
            None => text.parse::<ServiceName>()?.into(),
        })
    }
}

impl fmt::Display for AccessTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.service)?;
        self.account.iter().try_for_each(|account| write!(f, "{}{account}", AccessTarget::SEPARATOR))
    }
}

/// One rule of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRule {
    /// The callers that it admits.
    pub from: Allow,
    /// The first second in which it admits nobody.
    pub until: Option<UnixTime>,
}

impl AccessRule {
    /// The deepest nesting of `all`, `any` and `not`.
    pub const DEPTH_MAX: usize = 8;

    /// Returns true if the rule has not ended at `now`.
    pub fn is_valid_at(&self, now: UnixTime) -> bool {
        self.until.is_none_or(|until| now < until)
    }

    /// Returns why `from` cannot be the condition of a rule.
    pub fn fault_of(from: &Allow) -> Option<String> {
        match from {
            _ if !is_well_formed(from, 0) => Some("a list is empty, or nested too deeply".to_owned()),
            _ if from.mentions_plaintext() => {
                Some("`plaintext` belongs into the `allow` of a permissive listener".to_owned())
            }
            _ if from.negates_group_alone() => Some(Allow::NEGATED_GROUP.to_owned()),
            Allow::Any(conditions) => conditions.iter().find_map(AccessRule::fault_of),
            _ => (from.to_string().len() > ACCESS_RULE_CHARS_MAX)
                .then(|| format!("a condition has more than {ACCESS_RULE_CHARS_MAX} characters")),
        }
    }

    /// Returns why `from` cannot say who may use an SSH account.
    pub fn fault_for_account(from: &Allow) -> Option<String> {
        let is_other = |condition: &&Allow| match condition {
            Allow::Id(pattern) => pattern.role.is_some_and(|role| role != Role::Client),
            Allow::Service(..)
            | Allow::Agent(_)
            | Allow::Bearer(_)
            | Allow::CommonName(_)
            | Allow::Plaintext => true,
            _ => false,
        };
        match from.conditions().into_iter().find(is_other) {
            Some(other) => {
                Some(format!("`{other}` matches no person; write group:NAME or spiffe://CLUSTER/client/ID"))
            }
            None => from.negates_group_alone().then(|| Allow::NEGATED_GROUP.to_owned()),
        }
    }
}

impl fmt::Display for AccessRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.from.fmt(f)?;
        self.until.map_or(Ok(()), |until| write!(f, " until {until}"))
    }
}

/// The difference between two sets of rules, for one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessChange {
    /// The target.
    pub to: AccessTarget,
    /// The rules that only the first set has.
    pub removed: Vec<AccessRule>,
    /// The rules that only the second set has.
    pub added: Vec<AccessRule>,
}

/// Rules by target. Their order and their grouping in a file do not matter: each entry of a list is one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules(BTreeMap<AccessTarget, Vec<AccessRule>>);

impl FromIterator<(AccessTarget, AccessRule)> for AccessRules {
    fn from_iter<I: IntoIterator<Item = (AccessTarget, AccessRule)>>(rules: I) -> AccessRules {
        let mut by_target = BTreeMap::<_, Vec<_>>::new();
        for (to, AccessRule { from, until }) in rules {
            let rules = alternatives(from).into_iter().map(|from| AccessRule { from, until });
            by_target.entry(to).or_default().extend(rules);
        }
        by_target.retain(|_, rules| {
            rules.sort_by_cached_key(|rule| (rule.from.to_string(), rule.until));
            rules.dedup();
            !rules.is_empty()
        });
        AccessRules(by_target)
    }
}

impl AccessRules {
    /// Iterates over all rules, by target and then by caller.
    pub fn iter(&self) -> impl Iterator<Item = (&AccessTarget, &AccessRule)> {
        self.0.iter().flat_map(|(to, rules)| rules.iter().map(move |rule| (to, rule)))
    }

    /// Returns the number of rules.
    pub fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Returns the rules of `to`.
    pub fn of(&self, to: &AccessTarget) -> &[AccessRule] {
        self.0.get(to).map_or(&[], Vec::as_slice)
    }

    /// Returns the condition that `to` applies at `now`. Without a rule, nobody matches.
    pub fn allow(&self, to: &AccessTarget, now: UnixTime) -> Allow {
        let valid = self.of(to).iter().filter(|rule| rule.is_valid_at(now));
        Allow::Any(valid.map(|rule| rule.from.clone()).collect())
    }

    /// Returns the first time after `now` at which a rule ends.
    pub fn next_end(&self, now: UnixTime) -> Option<UnixTime> {
        self.iter().filter_map(|(_, rule)| rule.until).filter(|until| now < *until).min()
    }

    /// Returns the changes that turn these rules into `next`.
    pub fn changes_to(&self, next: &AccessRules) -> Vec<AccessChange> {
        let mut targets = Vec::from_iter(self.0.keys().chain(next.0.keys()));
        targets.sort();
        targets.dedup();
        targets.retain(|to| self.of(to) != next.of(to));
        let only = |own: &[AccessRule], other: &[AccessRule]| {
            Vec::from_iter(own.iter().filter(|rule| !other.contains(rule)).cloned())
        };
        let change = |to: &AccessTarget| AccessChange {
            to: to.clone(),
            removed: only(self.of(to), next.of(to)),
            added: only(next.of(to), self.of(to)),
        };
        targets.into_iter().map(change).collect()
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// Too many rules, or one with a [fault](AccessRule::fault_of).
    pub fn check(&self) -> Result<(), Diagnostic> {
        let too_many = |whose: &str, max: usize, count: usize| {
            let why =
                Diagnostic::new(error_code::CONFIGURATION, format!("{whose} has too many access rules"));
            why.compared(format!("at most {max}"), count)
                .hint("name several callers at once, by their service or by a pattern")
        };
        if self.count() > ACCESS_RULES_MAX {
            return Err(too_many("the cluster", ACCESS_RULES_MAX, self.count()));
        }
        for (to, rules) in &self.0 {
            if rules.len() > ACCESS_RULES_PER_SERVICE_MAX {
                return Err(too_many(
                    &format!("the service {to}"),
                    ACCESS_RULES_PER_SERVICE_MAX,
                    rules.len(),
                ));
            }
            if let Some(fault) = rules.iter().find_map(|rule| AccessRule::fault_of(&rule.from)) {
                return Err(Diagnostic::new(error_code::CONFIGURATION, fault).fact("service", to));
            }
        }
        Ok(())
    }
}

/// Returns the conditions of which any suffices.
pub fn alternatives(allow: Allow) -> Vec<Allow> {
    match allow {
        Allow::Any(conditions) => conditions.into_iter().flat_map(alternatives).collect(),
        condition => vec![condition],
    }
}

fn is_well_formed(allow: &Allow, depth: usize) -> bool {
    match allow {
        _ if depth > AccessRule::DEPTH_MAX => false,
        // An empty `all` would match everybody.
        Allow::Any(parts) | Allow::All(parts) => {
            !parts.is_empty() && parts.iter().all(|part| is_well_formed(part, depth + 1))
        }
        Allow::Not(part) => is_well_formed(part, depth + 1),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `db<a,b@5` admits the services `a` and `b` to `db` until the time 5.
    fn rules(text: &str) -> AccessRules {
        let rule = |word: &str| {
            let (to, rest) = word.split_once('<').unwrap();
            let (from, until) = rest.split_once('@').unwrap_or((rest, ""));
            let from = from.split(',').map(|name| format!("service:{name}").parse().unwrap());
            let until = until.parse().ok().map(UnixTime::from_secs);
            (to.parse().unwrap(), AccessRule { from: Allow::Any(from.collect()), until })
        };
        text.split_whitespace().map(rule).collect()
    }

    #[test]
    fn changes_ignore_order_grouping_and_repetition() {
        for (before, after, expected) in [
            ("db<a,b", "db<b db<a db<a", ""),
            ("db<a,b pay<a", "db<b,c pay<a", "db -1 +1"),
            ("db<a", "db<a@5", "db -1 +1"),
            ("db<a,b", "pay<a", "db -2 +0, pay -0 +1"),
        ] {
            let text = |one: &AccessChange| format!("{} -{} +{}", one.to, one.removed.len(), one.added.len());
            let changes = rules(before).changes_to(&rules(after));
            assert_eq!(Vec::from_iter(changes.iter().map(text)).join(", "), expected, "{before} to {after}");
        }
    }

    #[test]
    fn a_rule_for_an_account_opens_neither_the_listeners_nor_another_account() {
        let target = |text: &str| text.parse::<AccessTarget>();
        let rule = AccessRule { from: Allow::Anyone, until: None };
        let rules = AccessRules::from_iter([(target("db as deploy").unwrap(), rule)]);
        for (to, is_open) in
            [("db as deploy", true), ("db", false), ("db as root", false), ("web as deploy", false)]
        {
            assert_eq!(
                rules.allow(&target(to).unwrap(), UnixTime::from_secs(0)).is_anyone(),
                is_open,
                "{to}"
            );
            assert_eq!(target(to).unwrap().to_string(), to);
        }
        for text in ["db as *", "db as ", " as root", "db as -oX", "db as a b", "db as a\nb"] {
            assert!(target(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_rule_ends_at_its_second() {
        let (rules, db) = (rules("db<a@5 db<b@9"), "db".parse().unwrap());
        for (now, admitted, end) in [(4, 2, Some(5)), (5, 1, Some(9)), (9, 0, None)] {
            let now = UnixTime::from_secs(now);
            assert_eq!(rules.allow(&db, now).conditions().len(), admitted);
            assert_eq!(rules.next_end(now), end.map(UnixTime::from_secs));
        }
        assert!(rules.allow(&"other".parse().unwrap(), UnixTime::from_secs(0)).is_nobody());
    }

    #[test]
    fn conditions_that_open_more_than_they_say_are_refused() {
        let deep = (0..9).fold(Allow::Anyone, |inner, _| Allow::Not(Box::new(inner)));
        for from in [Allow::All(Vec::new()), Allow::Plaintext, deep, Allow::Bearer("x".repeat(2_000))] {
            let rules = AccessRules::from_iter([("db".parse().unwrap(), AccessRule { from, until: None })]);
            assert!(rules.check().is_err(), "{rules:?}");
        }
        let many = Vec::from_iter((0..=ACCESS_RULES_PER_SERVICE_MAX).map(|number| format!("s{number}")));
        assert!(rules(&format!("db<{}", many.join(","))).check().is_err());
        assert!(rules(&format!("db<{}", many[1..].join(","))).check().is_ok());
    }
}
