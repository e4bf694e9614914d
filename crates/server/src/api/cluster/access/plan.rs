//! Compares access rules with the reported traffic: what a change would do, and which rules the callers need.

use std::collections::{BTreeMap, BTreeSet};

use certus_client::view::format::{named, short_node};
use certus_pki::{
    AccessChange, AccessRule, AccessRules, AccessTarget, Allow, ClusterName, Role, San, ServiceName, UnixTime,
};
use certus_server_core::state::reports::sum_callers;
use certus_wire::access::rule_to_wire;
use certus_wire::traffic::condition_from_wire;
use certus_wire::v1;

use super::callers::Known;

/// The most unknown services that a plan names.
const UNKNOWN_MAX: usize = 20;

/// The listeners that workers report, and their callers of the last day.
pub(super) struct Traffic<'a> {
    pub(super) cluster: &'a ClusterName,
    /// Sorted by service, and those without one last.
    pub(super) listeners: &'a [v1::ListenerUse],
    pub(super) known: &'a BTreeMap<String, Known>,
    pub(super) now: UnixTime,
}

impl Traffic<'_> {
    /// Returns each removed and added rule, with the callers that would notice.
    pub(super) fn effects(&self, changes: &[AccessChange], wanted: &AccessRules) -> Vec<v1::PlannedRule> {
        let mut planned = Vec::new();
        for AccessChange { to: service, removed, added } in changes {
            let allow = wanted.allow(service, self.now);
            let following = self.of(service).filter(|one| one.follows_rules);
            let callers = sum_callers(following.flat_map(|one| one.callers.clone()).collect());
            let is_in = |caller: &&v1::CallerUse| caller.live > 0 || caller.last_at > 0 && !caller.refused;
            // A listener with its own roots sees other names of a node, so a connection may match no rule here.
            let is_unexplained = |caller: &v1::CallerUse| {
                caller.live > 0
                    && !self.matches(caller, &allow)
                    && !removed.iter().any(|rule| self.matches(caller, &rule.from))
            };
            let unknown = callers
                .iter()
                .filter(is_in)
                .filter(|caller| !self.known.contains_key(&caller.name) || is_unexplained(caller));
            let unknown = Vec::from_iter(unknown.map(|caller| caller.name.clone()));
            let shut_out =
                Vec::from_iter(callers.iter().filter(is_in).filter(|caller| !self.matches(caller, &allow)));
            let refused = Vec::from_iter(callers.iter().filter(|caller| caller.refused));
            for (rules, added, callers) in [(removed, false, &shut_out), (added, true, &refused)] {
                planned.extend(rules.iter().map(|rule| {
                    let is_valid = rule.is_valid_at(self.now);
                    let callers =
                        callers.iter().filter(|caller| is_valid && self.matches(caller, &rule.from));
                    v1::PlannedRule {
                        rule: Some(rule_to_wire((service, rule))),
                        added,
                        callers: callers.map(|caller| (*caller).clone()).collect(),
                        unknown: if is_valid && !added { unknown.clone() } else { Vec::new() },
                    }
                }));
            }
        }
        planned
    }

    /// Returns a note for each way in which a change may do less than it seems to. `services` have a member.
    pub(super) fn notes(
        &self,
        changes: &[AccessChange],
        wanted: &AccessRules,
        services: &BTreeSet<ServiceName>,
    ) -> Vec<String> {
        let (mut notes, mut unknown) = (Vec::new(), BTreeSet::new());
        for AccessChange { to: service, removed, added } in changes {
            notes.extend(self.of(service).filter(|one| !one.follows_rules).map(|one| {
                let nodes = named(&Vec::from_iter(one.nodes.iter().map(|node| short_node(node))));
                format!("listener `{}` of {nodes} has its own `allow`, and ignores the rules of service:{service}", one.name)
            }));
            let is_known = services.contains(&service.service);
            notes.extend(
                super::logins::without_host(service, self.listeners)
                    .filter(|_| is_known && !added.is_empty()),
            );
            if service.account.is_none()
                && !removed.is_empty()
                && is_known
                && self.of(service).next().is_none()
            {
                notes.push(format!("no replica of service:{service} reports, so its callers are not known"));
            }
            unknown.extend(added.first().map(|_| &service.service).filter(|_| !is_known));
            for rule in added {
                unknown.extend(rule.from.conditions().into_iter().filter_map(|condition| match condition {
                    Allow::Service(name, _) if !services.contains(name) => Some(name),
                    _ => None,
                }));
                notes.extend(
                    self.doubt(rule, wanted.of(service))
                        .map(|doubt| format!("the rule `{rule}` of service:{service} {doubt}")),
                );
            }
        }
        notes.extend(unknown.iter().take(UNKNOWN_MAX).map(|name| {
            let distance = |known: &&ServiceName| strsim::osa_distance(known.as_str(), name.as_str());
            let meant = services
                .iter()
                .min_by_key(distance)
                .filter(|known| distance(known) <= name.as_str().len().min(6) / 3);
            let meant = meant.map(|known| format!("; did you mean service:{known}?")).unwrap_or_default();
            format!("no worker is a member of service:{name}{meant}")
        }));
        let more = unknown.len().saturating_sub(UNKNOWN_MAX);
        notes.extend((more > 0).then(|| format!("{more} more services have no member")));
        notes
    }

    /// Returns why `rule` may not do what its author means, beside `all` rules of its service.
    fn doubt(&self, rule: &AccessRule, all: &[AccessRule]) -> Option<String> {
        let other_cluster = rule.from.conditions().into_iter().find_map(|condition| match condition {
            Allow::Id(pattern) if pattern.cluster != *self.cluster => Some(&pattern.cluster),
            _ => None,
        });
        let is_outlasted = || all.iter().any(|other| other.from == rule.from && other.until.is_none());
        Some(match other_cluster {
            _ if !rule.is_valid_at(self.now) => "has ended".to_owned(),
            _ if matches!(rule.from, Allow::Not(_)) => {
                "admits all others, because any entry of a list suffices; to narrow a rule, use `all`"
                    .to_owned()
            }
            _ if rule.until.is_some() && is_outlasted() => {
                "ends nothing, because the same rule is there without `until`".to_owned()
            }
            Some(other) => format!("names the cluster {other}, and this is {}", self.cluster),
            None => return None,
        })
    }

    /// Returns a note for each service whose replicas enforce other rules than `wanted`, which a restore may have lost.
    pub(super) fn lost_in_restore(&self, wanted: &AccessRules) -> Vec<String> {
        let rules = |service: &AccessTarget, from| {
            AccessRules::from_iter([(service.clone(), AccessRule { from, until: None })])
        };
        let mut notes = BTreeSet::new();
        for listener in self.listeners.iter().filter(|one| one.follows_rules) {
            let enforced = listener.allow.as_ref().and_then(condition_from_wire);
            let Some((service, enforced)) = listener.service.parse().ok().zip(enforced) else { continue };
            for change in
                rules(&service, enforced).changes_to(&rules(&service, wanted.allow(&service, self.now)))
            {
                for (rules, verb, now) in
                    [(change.added, "admits", "refuse"), (change.removed, "refuses", "admit")]
                {
                    let note = |rule: &AccessRule| {
                        format!("the file {verb} {rule} at service:{service}, which its replicas {now} now")
                    };
                    notes.extend(rules.iter().map(note));
                }
            }
        }
        notes.into_iter().collect()
    }

    /// Returns rules for the callers that their listeners admit and `rules` do not. Adds the others to `notes`.
    pub(super) fn suggest(&self, rules: &AccessRules, notes: &mut Vec<String>) -> AccessRules {
        let (mut suggested, mut left_out) = (Vec::new(), BTreeSet::new());
        for listener in self.listeners {
            let callers = Vec::from_iter(
                listener.callers.iter().filter(|caller| caller.live > 0 || caller.last_at > 0),
            );
            let Ok(service) = listener.service.parse::<AccessTarget>() else {
                let nodes = listener.nodes.iter().filter(|_| !callers.is_empty());
                left_out.extend(nodes.map(|node| {
                    format!(
                        "listener `{}` of {} has no `service`, so no rule can name it",
                        listener.name,
                        short_node(node)
                    )
                }));
                continue;
            };
            let (allow, enforced) =
                (rules.allow(&service, self.now), listener.allow.as_ref().and_then(condition_from_wire));
            for caller in callers.into_iter().filter(|caller| !self.matches(caller, &allow)) {
                // A caller that was shut out since its last call stays out.
                let is_out = |known: &Known| match &enforced {
                    Some(enforced) => !known.matches(enforced, self.cluster),
                    None => caller.refused || matches!(known, Known::Revoked),
                };
                match self.known.get(&caller.name) {
                    Some(known) if is_out(known) => {}
                    Some(known) if let Some(from) = self.condition_for(&caller.name, known) => {
                        suggested.push((service.clone(), AccessRule { from, until: None }));
                    }
                    _ => _ = left_out.insert(format!("write the rule for {} -> service:{service} yourself: the managers cannot identify that caller", caller.name)),
                }
            }
        }
        notes.extend(left_out);
        suggested.into_iter().collect()
    }

    /// Returns the condition that names a caller: its service if it is a member of only one, so that new replicas need no rule.
    fn condition_for(&self, name: &str, known: &Known) -> Option<Allow> {
        let Known::Certified(certified) = known else {
            return name.parse().ok().filter(|_| !name.contains('*'));
        };
        let peer = &certified.0;
        let is_worker = peer.identity.as_ref().is_some_and(|node| node.role == Role::Worker);
        let text = match &Vec::from_iter(ServiceName::all_in(&peer.sans))[..] {
            [service] if is_worker => format!("{}{service}", ServiceName::PREFIX),
            _ if name.starts_with("spiffe://") => name.to_owned(),
            _ => match peer.sans.first() {
                Some(San::Ip(address)) => format!("ip:{address}"),
                Some(San::Dns(name)) => format!("dns:{name}"),
                None => format!("cn:{}", certified.1.common_name().filter(|name| !name.contains('*'))?),
            },
        };
        text.parse().ok().filter(|from| known.matches(from, self.cluster))
    }

    fn of(&self, to: &AccessTarget) -> impl Iterator<Item = &v1::ListenerUse> {
        let to = to.to_string();
        let first = self.listeners.partition_point(|one| !one.service.is_empty() && one.service < to);
        self.listeners[first..].iter().take_while(move |one| one.service == to)
    }

    fn matches(&self, caller: &v1::CallerUse, allow: &Allow) -> bool {
        self.known.get(&caller.name).is_some_and(|known| known.matches(allow, self.cluster))
    }
}
