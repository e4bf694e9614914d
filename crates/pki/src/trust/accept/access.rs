//! The access rules of a cluster: which callers the listeners of each service admit, and until when.

use std::collections::BTreeMap;
use std::fmt;

use super::Allow;
use crate::base::defaults::{ACCESS_RULE_CHARS_MAX, ACCESS_RULES_MAX, ACCESS_RULES_PER_SERVICE_MAX};
use crate::base::diagnostic::Diagnostic;
use crate::base::error_code;
use crate::base::time::UnixTime;
use crate::names::service::ServiceName;

/// One rule of a service.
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
}

impl fmt::Display for AccessRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.from.fmt(f)?;
        self.until.map_or(Ok(()), |until| write!(f, " until {until}"))
    }
}

/// The difference between two sets of rules, for one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessChange {
    /// The service.
    pub service: ServiceName,
    /// The rules that only the first set has.
    pub removed: Vec<AccessRule>,
    /// The rules that only the second set has.
    pub added: Vec<AccessRule>,
}

/// Rules by service. Their order and their grouping in a file do not matter: each entry of a list is one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules(BTreeMap<ServiceName, Vec<AccessRule>>);

impl FromIterator<(ServiceName, AccessRule)> for AccessRules {
    fn from_iter<I: IntoIterator<Item = (ServiceName, AccessRule)>>(rules: I) -> AccessRules {
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for (service, AccessRule { from, until }) in rules {
            let rules = alternatives(from).into_iter().map(|from| AccessRule { from, until });
            by_service.entry(service).or_default().extend(rules);
        }
        by_service.retain(|_, rules| {
            rules.sort_by_cached_key(|rule| (rule.from.to_string(), rule.until));
            rules.dedup();
            !rules.is_empty()
        });
        AccessRules(by_service)
    }
}

impl AccessRules {
    /// Iterates over all rules, by service and then by caller.
    pub fn iter(&self) -> impl Iterator<Item = (&ServiceName, &AccessRule)> {
        self.0.iter().flat_map(|(service, rules)| rules.iter().map(move |rule| (service, rule)))
    }

    /// Returns the number of rules.
    pub fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Returns the rules of `service`.
    pub fn of(&self, service: &ServiceName) -> &[AccessRule] {
        self.0.get(service).map_or(&[], Vec::as_slice)
    }

    /// Returns the condition that the listeners of `service` apply at `now`. Without a rule, nobody matches.
    pub fn allow(&self, service: &ServiceName, now: UnixTime) -> Allow {
        let valid = self.of(service).iter().filter(|rule| rule.is_valid_at(now));
        Allow::Any(valid.map(|rule| rule.from.clone()).collect())
    }

    /// Returns the first time after `now` at which a rule ends.
    pub fn next_end(&self, now: UnixTime) -> Option<UnixTime> {
        self.iter().filter_map(|(_, rule)| rule.until).filter(|until| now < *until).min()
    }

    /// Returns the changes that turn these rules into `next`.
    pub fn changes_to(&self, next: &AccessRules) -> Vec<AccessChange> {
        let mut services = Vec::from_iter(self.0.keys().chain(next.0.keys()));
        services.sort();
        services.dedup();
        services.retain(|service| self.of(service) != next.of(service));
        let only = |own: &[AccessRule], other: &[AccessRule]| {
            Vec::from_iter(own.iter().filter(|rule| !other.contains(rule)).cloned())
        };
        let change = |service: &ServiceName| AccessChange {
            service: service.clone(),
            removed: only(self.of(service), next.of(service)),
            added: only(next.of(service), self.of(service)),
        };
        services.into_iter().map(change).collect()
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
        for (service, rules) in &self.0 {
            if rules.len() > ACCESS_RULES_PER_SERVICE_MAX {
                return Err(too_many(
                    &format!("the service {service}"),
                    ACCESS_RULES_PER_SERVICE_MAX,
                    rules.len(),
                ));
            }
            if let Some(fault) = rules.iter().find_map(|rule| AccessRule::fault_of(&rule.from)) {
                return Err(Diagnostic::new(error_code::CONFIGURATION, fault).fact("service", service));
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
            let text =
                |one: &AccessChange| format!("{} -{} +{}", one.service, one.removed.len(), one.added.len());
            let changes = rules(before).changes_to(&rules(after));
            assert_eq!(Vec::from_iter(changes.iter().map(text)).join(", "), expected, "{before} to {after}");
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
