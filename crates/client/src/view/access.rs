//! Who may reach what, as rows: the cluster's rules and grants, and the `allow` of the listeners that have their own.

use std::collections::BTreeMap;

use certus_pki::access::alternatives;
use certus_pki::{ServiceName, UnixTime};
use certus_wire::traffic::condition_from_wire;
use certus_wire::v1;
use serde::Serialize;

use super::format::{named, rfc3339, short_node};

/// Why the rules of the managers are not those of the workers.
pub const WITHHELD: &str = "since a restore, the managers' rules may be outdated, and workers keep their own until the next `certus apply`";

/// One group of callers that a service or a listener admits.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// `service:NAME`, or the identity of the worker whose listener has no service.
    pub to: String,
    /// The condition; `None` if it is too long for a report.
    pub from: Option<String>,
    /// When a rule ends, in RFC 3339.
    pub until: Option<String>,
    /// The effect of the condition.
    pub state: State,
    /// The listener that has this condition; `None` for a rule of the cluster.
    pub listener: Option<String>,
    /// The connected workers that enforce the condition.
    pub workers: Vec<String>,
    /// Who has granted temporary access, and why; `None` for a lasting rule.
    pub granted_by: Option<String>,
    /// See `granted_by`.
    pub reason: Option<String>,
}

/// The effect of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// A connected listener enforces the condition.
    Enforced,
    /// The time in `until` has passed.
    Ended,
    /// All replicas have their own `allow`.
    Ignored,
    /// No connected replica reports.
    NoReplica,
    /// The rule is from a backup, and is not sent to workers.
    Withheld,
}

impl State {
    /// Returns the state in a word or two.
    pub fn text(self) -> &'static str {
        match self {
            State::Enforced => "enforced",
            State::Ended => "ended",
            State::Ignored => "ignored",
            State::NoReplica => "no replica",
            State::Withheld => "withheld",
        }
    }
}

impl Row {
    /// Returns the called party in its short form.
    pub fn to_text(&self) -> String {
        if self.to.starts_with(ServiceName::PREFIX) { self.to.clone() } else { short_node(&self.to) }
    }

    /// Returns the callers, or where to find them.
    pub fn callers_text(&self) -> &str {
        self.from.as_deref().unwrap_or("(too long for a report)")
    }

    /// Returns where the condition is set.
    pub fn source_text(&self) -> String {
        let workers = || named(&Vec::from_iter(self.workers.iter().map(|node| short_node(node))));
        match (&self.listener, self.granted_by.as_ref().zip(self.reason.as_ref())) {
            (Some(name), _) => format!("listener {name} of {}", workers()),
            (None, Some((by, reason))) => format!("grant by {}: {reason}", short_node(by)),
            (None, None) => "cluster".to_owned(),
        }
    }
}

/// Returns the rows, by the called party.
pub fn rows(list: &v1::AccessList, now: UnixTime) -> Vec<Row> {
    let mut following = BTreeMap::<&str, Vec<String>>::new();
    for listener in &list.listeners {
        following
            .entry(&listener.service)
            .or_default()
            .extend(listener.nodes.iter().filter(|_| listener.follows_rules).cloned());
    }
    let of_rule = |rule: &v1::AccessRule| {
        let workers = following.get(rule.to.as_str());
        let state = match workers {
            _ if rule.until.is_some_and(|until| until <= now.secs()) => State::Ended,
            _ if list.withheld => State::Withheld,
            None => State::NoReplica,
            Some(workers) if workers.is_empty() => State::Ignored,
            Some(_) => State::Enforced,
        };
        Row {
            to: format!("{}{}", ServiceName::PREFIX, rule.to),
            from: rule.from.as_ref().and_then(condition_from_wire).map(|from| from.to_string()),
            until: rule.until.map(rfc3339),
            state,
            listener: None,
            granted_by: None,
            reason: None,
            workers: workers.filter(|_| state == State::Enforced).cloned().unwrap_or_default(),
        }
    };
    let mut rows = Vec::from_iter(list.rules.iter().map(of_rule));
    rows.extend(list.grants.iter().filter_map(|v1::AccessGrant { rule, reason, by }| {
        Some(Row { granted_by: Some(by.clone()), reason: Some(reason.clone()), ..of_rule(rule.as_ref()?) })
    }));
    for listener in list.listeners.iter().filter(|one| !one.follows_rules || list.withheld) {
        let conditions = match listener.allow.as_ref().and_then(condition_from_wire) {
            Some(allow) => alternatives(allow).iter().map(|from| Some(from.to_string())).collect(),
            None => vec![None],
        };
        rows.extend(conditions.into_iter().map(|from| Row {
            to: match listener.service.as_str() {
                "" => listener.nodes.concat(),
                service => format!("{}{service}", ServiceName::PREFIX),
            },
            from,
            until: None,
            state: State::Enforced,
            listener: Some(listener.name.clone()),
            workers: listener.nodes.clone(),
            granted_by: None,
            reason: None,
        }));
    }
    rows.sort_by(|first, second| first.to.cmp(&second.to));
    rows
}

/// Returns what a reader of the rows must know besides.
pub fn notes(list: &v1::AccessList) -> Vec<String> {
    let withheld =
        list.withheld && (!list.rules.is_empty() || list.listeners.iter().any(|one| one.follows_rules));
    withheld.then(|| WITHHELD.to_owned()).into_iter().chain(list.notes.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_enforced_only_if_a_listener_follows_it() {
        let any = || Some(v1::Condition { text: "any".into(), ..Default::default() });
        for (follows, until, withheld, expected) in [
            (&[true][..], Some(6), false, &[State::Enforced][..]),
            (&[true], Some(5), false, &[State::Ended]),
            (&[], None, false, &[State::NoReplica]),
            (&[false], None, false, &[State::Ignored, State::Enforced]),
            (&[true, false], None, false, &[State::Enforced, State::Enforced]),
            (&[true], None, true, &[State::Withheld, State::Enforced]),
        ] {
            let listener = |&follows_rules: &bool| v1::ListenerUse {
                service: "db".into(),
                follows_rules,
                allow: any(),
                nodes: vec!["db-1".into()],
                ..Default::default()
            };
            let rules = vec![v1::AccessRule { to: "db".into(), from: any(), until }];
            let list = v1::AccessList {
                rules,
                withheld,
                listeners: follows.iter().map(listener).collect(),
                ..Default::default()
            };
            assert_eq!(
                Vec::from_iter(rows(&list, UnixTime::from_secs(5)).iter().map(|row| row.state)),
                expected,
                "{list:?}"
            );
        }
    }
}
