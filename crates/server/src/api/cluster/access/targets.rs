//! Tells a caller what it may connect to, or which groups it lacks. The listeners decide; this only predicts them.

use std::collections::{BTreeMap, BTreeSet};

use certus_ca::access;
use certus_ca::store::{StoreError, View};
use certus_pki::{AccessRule, Allow, ClusterName, OtherNames, Peer, San, ServiceName, UnixTime};
use certus_wire::{parsed, v1};
use tonic::Status;

use super::Cluster;
use super::callers::{Known, rules_of};
use crate::api::refuse;

impl Cluster {
    pub(in crate::api::cluster) async fn targets(
        &self,
        to: &str,
        peer: &Peer,
    ) -> Result<v1::TargetList, Status> {
        let (state, cluster) = (&self.context.state, &self.context.identity.cluster);
        let service = to.parse::<ServiceName>().ok();
        let listeners =
            self.listeners(service.iter().map(ToString::to_string).collect(), false, &mut Vec::new()).await;
        let caller = Caller {
            known: Known::Certified(Box::new((peer.clone(), OtherNames::default()))),
            cluster,
            now: state.now(),
        };
        if let Some((account, host)) = to.rsplit_once('@') {
            let (account, host) = (parsed("account", account)?, parsed("host", host)?);
            let target = state.scan(|view| {
                super::logins::target(view, |rules| caller.judge(rules), &account, &host, &listeners)
            })?;
            return Ok(v1::TargetList { targets: vec![target.map_err(refuse)?] });
        }
        let mut targets = state.scan(|view| {
            let mut targets = Vec::new();
            let mut services = BTreeMap::from_iter(service.clone().map(|service| (service, Vec::new())));
            for listener in &listeners {
                match listener.service.parse::<ServiceName>() {
                    Ok(service) => services.entry(service).or_default().push(listener),
                    Err(_) => targets.extend(caller.at_listener(view, listener, to)?),
                }
            }
            for (service, listeners) in services {
                targets.push(caller.at_service(view, &service, &listeners)?);
            }
            Ok(targets)
        })?;
        targets.retain(|target| if to.is_empty() { !target.is_refused } else { target.to == to });
        for target in targets.iter_mut().filter(|target| !target.is_refused && target.transport.is_empty()) {
            target.replicas = self.context.directory.listing(target.to.clone()).replicas;
        }
        Ok(v1::TargetList { targets })
    }
}

struct Caller<'a> {
    known: Known,
    cluster: &'a ClusterName,
    now: UnixTime,
}

impl Caller<'_> {
    fn at_service(
        &self,
        view: &dyn View,
        service: &ServiceName,
        listeners: &[&v1::ListenerUse],
    ) -> Result<v1::Target, StoreError> {
        let is_withheld = access::is_withheld(view)?;
        let follows_rules = listeners.is_empty() || listeners.iter().any(|listener| listener.follows_rules);
        let mut rules = match follows_rules && (!is_withheld || listeners.is_empty()) {
            true => {
                access::enforced(view, std::slice::from_ref(service))?.of(&service.clone().into()).to_vec()
            }
            false => Vec::new(),
        };
        rules.extend(
            listeners
                .iter()
                .filter(|listener| is_withheld || !listener.follows_rules)
                .flat_map(|own| rules_of(own)),
        );
        let target = self.judge(&rules);
        // A replica that has not reported may have its own `allow`.
        let is_refused = target.is_refused && !listeners.is_empty();
        Ok(v1::Target { to: service.to_string(), follows_rules, is_refused, ..target })
    }

    /// Returns the target of a listener without a service: at the host of `wanted`, or else at its worker's first name.
    fn at_listener(
        &self,
        view: &dyn View,
        listener: &v1::ListenerUse,
        wanted: &str,
    ) -> Result<Option<v1::Target>, StoreError> {
        let worker = listener.nodes.first().and_then(|node| node.parse().ok());
        let (Some(worker), Some((_, port))) = (worker, listener.address.rsplit_once(':')) else {
            return Ok(None);
        };
        let names = certus_ca::node(view, &worker)?.map(|record| record.sans).unwrap_or_default();
        let mut addresses = names.iter().filter_map(|name| match name {
            San::Dns(name) if name.ends_with(".invalid") || name.starts_with('*') => None,
            San::Dns(name) => Some(format!("{name}:{port}")),
            San::Ip(address) if address.is_ipv6() => Some(format!("[{address}]:{port}")),
            San::Ip(address) => Some(format!("{address}:{port}")),
        });
        let to = addresses.find(|address| wanted.is_empty() || address == wanted);
        Ok(to.map(|to| v1::Target {
            to,
            transport: listener.transport.clone(),
            ..self.judge(&rules_of(listener))
        }))
    }

    /// Returns the verdict of these rules. Of several that match, the one that lasts longest counts.
    fn judge(&self, rules: &[AccessRule]) -> v1::Target {
        let matches = |from: &Allow| self.known.matches(from, self.cluster);
        let best = rules
            .iter()
            .filter(|rule| matches(&rule.from))
            .max_by_key(|rule| rule.until.map_or(i64::MAX, UnixTime::secs));
        let until = best.and_then(|rule| rule.until).map(UnixTime::secs);
        let groups = |rule: &AccessRule, is_own: bool| {
            let groups = required_groups(&rule.from).into_iter().filter(|group| matches(group) == is_own);
            Vec::from_iter(groups.map(ToString::to_string))
        };
        match best.filter(|rule| rule.is_valid_at(self.now)) {
            Some(rule) => v1::Target { group: groups(rule, true).join(" "), until, ..Default::default() },
            None => {
                let valid = rules.iter().filter(|rule| rule.is_valid_at(self.now));
                let lacks =
                    BTreeSet::from_iter(valid.flat_map(|rule| groups(rule, false))).into_iter().collect();
                v1::Target { is_refused: true, until, lacks, ..Default::default() }
            }
        }
    }
}

/// Returns the groups that a condition names outside `not`.
fn required_groups(allow: &Allow) -> Vec<&Allow> {
    match allow {
        Allow::Group(..) => vec![allow],
        Allow::Any(parts) | Allow::All(parts) => parts.iter().flat_map(required_groups).collect(),
        _ => Vec::new(),
    }
}
