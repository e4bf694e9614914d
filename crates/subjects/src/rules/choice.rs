//! Chooses the join rule that accepts a JWT. Joins, renewals and `certus admit test` all use [`choose`].

use std::cmp::Reverse;

use certus_pki::{Diagnostic, NodeId, Role, UnixTime};

use super::{AdmissionRule, Difference, Granted};

/// A join rule from the database, or a rule for a service account from a manager's options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub rule: AdmissionRule,
    /// The rule's version in the database; `None` for a rule from the options.
    pub version: Option<u64>,
    /// The start of the rule's suspension.
    pub suspended_at: Option<UnixTime>,
}

/// The result of one rule for a JWT.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// The rule.
    pub candidate: Candidate,
    /// Why the JWT does not verify with the rule's keys.
    pub fault: Option<Diagnostic>,
    /// The id and the SANs that the rule gives, or the claims that differ.
    pub matched: Result<Granted, Vec<Difference>>,
}

/// The conditions that a request sets for its rule.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
    /// The node's role.
    pub role: Role,
    /// The rule that the node names.
    pub rule: Option<&'a NodeId>,
    /// The id of a node that renews.
    pub id: Option<&'a NodeId>,
    /// The rule that last enrolled or renewed that node.
    pub recorded: Option<&'a NodeId>,
}

impl Wish<'_> {
    /// Returns the conditions of a node that joins by any rule.
    pub fn of(role: Role) -> Self {
        Wish { role, rule: None, id: None, recorded: None }
    }
}

/// Why no rule accepts a JWT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoRule {
    /// No rule verifies the JWT, or the matching rule does not.
    Unverified(Diagnostic),
    /// No rule matches.
    NoMatch,
    /// Only rules for this other role match.
    OtherRole(Role),
    /// The rules that match are suspended, the first since this time.
    Suspended(UnixTime),
    /// These rules match, and the node names none.
    Several(Vec<NodeId>),
}

/// Returns the rule that accepts a JWT with these verdicts, and the id and SANs that the rule gives.
pub fn choose<'a>(verdicts: &'a [Verdict], wish: &Wish<'_>) -> Result<(&'a Candidate, &'a Granted), NoRule> {
    let mut matching: Vec<(&Candidate, &Granted)> = verdicts
        .iter()
        .filter(|verdict| verdict.fault.is_none())
        .filter_map(|verdict| Some((&verdict.candidate, verdict.matched.as_ref().ok()?)))
        .filter(|(candidate, _)| wish.rule.is_none_or(|name| *name == candidate.rule.name))
        .filter(|(_, granted)| wish.id.is_none_or(|id| granted.covers(id)))
        .collect();
    let (first, _) = *matching.first().ok_or_else(|| without_match(verdicts))?;
    matching.retain(|(candidate, _)| candidate.rule.role == wish.role);
    let suspended_at = matching.first().and_then(|(candidate, _)| candidate.suspended_at);
    matching.retain(|(candidate, _)| candidate.suspended_at.is_none());
    // A pod cannot name a rule. Service account rules precede namespace rules, and database rules precede options.
    if matching.iter().all(|(candidate, _)| candidate.rule.is_for_pods()) {
        let conditions =
            |rule: &AdmissionRule| rule.claims.iter().filter(|condition| condition.values != ["*"]).count();
        matching.sort_by_key(|(candidate, _)| {
            (Reverse(conditions(&candidate.rule)), candidate.version.is_none())
        });
        matching.truncate(1);
    }
    match matching[..] {
        [] => Err(suspended_at.map_or(NoRule::OtherRole(first.rule.role), NoRule::Suspended)),
        [one] => Ok(one),
        _ => {
            let recorded = matching.iter().find(|(candidate, _)| Some(&candidate.rule.name) == wish.recorded);
            recorded.copied().ok_or_else(|| {
                NoRule::Several(matching.iter().map(|(candidate, _)| candidate.rule.name.clone()).collect())
            })
        }
    }
}

fn without_match(verdicts: &[Verdict]) -> NoRule {
    let is_verified = verdicts.iter().any(|verdict| verdict.fault.is_none());
    // If another rule has verified the JWT, the matching rule may only lack its keys temporarily.
    let mut relevant = verdicts.iter().filter(|verdict| !is_verified || verdict.matched.is_ok());
    relevant.find_map(|verdict| verdict.fault.clone()).map_or(NoRule::NoMatch, NoRule::Unverified)
}

#[cfg(test)]
mod tests {
    use certus_pki::{Diagnostic, NodeId, Role, error_code};

    use crate::rules::tests::{NOW, rule};
    use crate::rules::{
        AdmissionRule, Candidate, Condition, Granted, NoRule, RuleIssuer, Verdict, Wish, choose,
    };

    fn id(text: &str) -> NodeId {
        text.parse().unwrap()
    }

    fn no_keys() -> Diagnostic {
        Diagnostic::new(error_code::UNAVAILABLE, "no keys")
    }

    /// Returns the verdict of `NAME TRAIT…`. Without a trait, the rule enrols the worker `web`.
    fn verdict(text: &str) -> Verdict {
        let has = |word| text.split(' ').skip(1).any(|other| other == word);
        let mut rule = AdmissionRule { name: id(&text[..1]), ..rule(&[], "web") };
        rule.role = if has("client") { Role::Client } else { Role::Worker };
        rule.issuer = if has("pods") { RuleIssuer::Pods } else { rule.issuer };
        rule.claims.extend(has("account").then(|| Condition::new("account", "web")));
        rule.claims.extend(has("review").then(|| Condition::new("review", "*")));
        let granted = Granted { id: id("web"), is_shared: has("shared"), names: Vec::new() };
        Verdict {
            candidate: Candidate {
                rule,
                version: (!has("option")).then_some(1),
                suspended_at: has("suspended").then_some(NOW),
            },
            fault: has("unverified").then(no_keys),
            matched: if has("differs") { Err(Vec::new()) } else { Ok(granted) },
        }
    }

    #[test]
    fn the_choice_of_a_rule() {
        let [b, web, db, sibling] = ["b", "web", "db", "web_vm-0123abcd"].map(id);
        let any = Wish::of(Role::Worker);
        let names_b = Wish { rule: Some(&b), ..any };
        let renews = |id| Wish { id: Some(id), recorded: Some(&b), ..any };
        for (rules, wish, expected) in [
            ("", any, Err(NoRule::NoMatch)),
            ("a", any, Ok("a")),
            ("a differs", any, Err(NoRule::NoMatch)),
            ("a differs, b", any, Ok("b")),
            ("a unverified", any, Err(NoRule::Unverified(no_keys()))),
            ("a unverified differs", any, Err(NoRule::Unverified(no_keys()))),
            ("a unverified, b differs", any, Err(NoRule::Unverified(no_keys()))),
            ("a unverified differs, b differs", any, Err(NoRule::NoMatch)),
            ("a unverified, b", any, Ok("b")),
            ("a, b", any, Err(NoRule::Several(vec![id("a"), id("b")]))),
            ("a, b", names_b, Ok("b")),
            ("a, b differs", names_b, Err(NoRule::NoMatch)),
            ("a, b suspended", names_b, Err(NoRule::Suspended(NOW))),
            ("a client", any, Err(NoRule::OtherRole(Role::Client))),
            ("a client suspended", any, Err(NoRule::OtherRole(Role::Client))),
            ("a client, b", any, Ok("b")),
            ("a client, b", Wish::of(Role::Client), Ok("a")),
            ("a, b", Wish::of(Role::Manager), Err(NoRule::OtherRole(Role::Worker))),
            ("a suspended", any, Err(NoRule::Suspended(NOW))),
            ("a suspended, b", any, Ok("b")),
            ("a, b", renews(&web), Ok("b")),
            ("a, b differs", renews(&web), Ok("a")),
            ("a, b", renews(&db), Err(NoRule::NoMatch)),
            ("a shared, b", renews(&sibling), Ok("a")),
            ("a shared", renews(&web), Err(NoRule::NoMatch)),
            ("a pods, b pods account", any, Ok("b")),
            ("a pods review, b pods account", any, Ok("b")),
            ("a pods account option, b pods account", any, Ok("b")),
            ("a pods, b pods account option", any, Ok("b")),
            ("a pods account, b pods", renews(&web), Ok("a")),
        ] {
            let verdicts: Vec<Verdict> = rules.split_terminator(", ").map(verdict).collect();
            let chosen = choose(&verdicts, &wish).map(|(candidate, _)| candidate.rule.name.as_str());
            assert_eq!(chosen, expected, "{rules}: {wish:?}");
        }
    }
}
