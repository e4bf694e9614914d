//! The calls about access: the list of rules, grants, the access log, and a cluster's file.

mod callers;
mod file;
mod grants;
mod log;
mod logins;
mod plan;
mod provider_keys;
mod steps;
mod targets;
#[cfg(test)]
mod tests;

use certus_ca::access;
use certus_client::view::format::{named, short_node};
use certus_pki::{AccessTarget, Epoch, ServiceName, SpiffeId};
use certus_server_core::state::group::REPLY_WITHIN;
use certus_server_core::state::manager_clients::ManagerClient;
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::reports::sum_listeners;
use certus_server_core::state::view::Connected;
use certus_wire::access::rule_to_wire;
use certus_wire::traffic::condition_to_wire;
use certus_wire::{epoch_to_wire, v1};
use tonic::Status;

use super::Cluster;
use crate::api::enforcement;

impl Cluster {
    pub(super) async fn access_list(
        &self,
        request: &v1::ListAccessRequest,
    ) -> Result<v1::AccessList, Status> {
        let service = (!request.service.is_empty())
            .then(|| certus_wire::parsed::<ServiceName>("service", &request.service));
        let service = service.transpose()?;
        let state = &self.context.state;
        let is_current = !state.may_lag() || state.catch_up().await;
        let (rules, mut grants, withheld) = state.scan(|view| {
            let rules = match &service {
                Some(service) => access::rules_of(view, std::slice::from_ref(service))?,
                None => access::all_rules(view)?,
            };
            Ok((rules, access::all_grants(view)?, access::is_withheld(view)?))
        })?;
        grants.retain(|grant| {
            state.now() < grant.until && service.as_ref().is_none_or(|own| grant.to.service == *own)
        });
        let mut list = v1::AccessList {
            rules: rules.iter().map(rule_to_wire).collect(),
            grants: grants.iter().map(grants::to_wire).collect(),
            withheld,
            ..Default::default()
        };
        list.notes.extend(
            (!is_current).then(|| "this manager has no quorum, so the rules may have changed".to_owned()),
        );
        if request.rules_only {
            return Ok(list);
        }
        let services = service.iter().map(ToString::to_string).collect();
        let (mut listeners, connected, unconfirmed) = tokio::join!(
            self.listeners(services, request.suggest, &mut list.notes),
            self.context.view.connected_everywhere(),
            self.unconfirmed(service.as_ref())
        );
        list.notes.extend(unconfirmed?);
        let away = self.offline_members(&connected, &request.service)?;
        list.notes.extend(
            (!away.is_empty())
                .then(|| format!("the listeners of offline workers are missing: {}", named(&away))),
        );
        for other in listeners.extract_if(.., |one| service.is_some() && one.service.is_empty()) {
            let nodes = named(&Vec::from_iter(other.nodes.iter().map(|node| short_node(node))));
            list.notes.push(format!("the replica {nodes} also has the listener `{}` without `service`; the whole list has its callers", other.name));
        }
        if request.suggest {
            // A listener that follows the rules has admitted nobody else, but its report may be older than they are.
            listeners.retain(|listener| withheld || !listener.follows_rules);
            let (cluster, now) = (&self.context.identity.cluster, state.now());
            let known = state.scan(|view| callers::identify(view, cluster, &listeners, now))?;
            let traffic = plan::Traffic { cluster, listeners: &listeners, known: &known, now };
            // Temporary access must not become a lasting rule.
            let granted = grants.iter().map(|grant| (grant.to.clone(), grant.rule()));
            let rules = rules.iter().map(|(to, rule)| (to.clone(), rule.clone())).chain(granted).collect();
            list.suggested = traffic.suggest(&rules, &mut list.notes).iter().map(rule_to_wire).collect();
        } else {
            list.listeners = listeners;
        }
        Ok(list)
    }

    /// Returns a note for the members of services, or of `service`, that may enforce earlier rules.
    async fn unconfirmed(&self, service: Option<&ServiceName>) -> Result<Vec<String>, Status> {
        let state = &self.context.state;
        let version = state.read(|view| access::version(view))?;
        if version == Epoch::default() {
            return Ok(Vec::new());
        }
        let request = v1::EnforcementRequest { epoch: Some(epoch_to_wire(version)), wait_ms: 0 };
        let Ok(reply) = enforcement::cluster_wide(&self.context, request).await else {
            return Ok(vec!["the managers cannot tell which workers enforce these rules".to_owned()]);
        };
        let offline = reply.offline.into_iter().map(|offline| offline.node).collect();
        let mut notes = Vec::new();
        for (nodes, why) in [(offline, "offline"), (reply.pending, "not confirmed yet")] {
            let members = self.members_among(&nodes, |own| service.is_none_or(|service| own == service))?;
            notes.extend(
                (!members.is_empty())
                    .then(|| format!("{} may enforce earlier rules: {why}", named(&members))),
            );
        }
        Ok(notes)
    }

    /// Returns the ids of the offline members of `service`, or of all offline workers if that is empty.
    fn offline_members(&self, connected: &Connected, service: &str) -> Result<Vec<String>, Status> {
        let away =
            Vec::from_iter(enforcement::offline(&self.context, connected)?.0.into_iter().map(|one| one.node));
        Ok(match service {
            "" => away.iter().map(|node| short_node(node)).collect(),
            service => self.members_among(&away, |own| own.as_str() == service)?,
        })
    }

    /// Returns the ids of those `nodes` that are members of a wanted service.
    fn members_among(
        &self,
        nodes: &[String],
        is_wanted: impl Fn(&ServiceName) -> bool,
    ) -> Result<Vec<String>, StateError> {
        let mut members = Vec::new();
        for node in nodes.iter().filter_map(|node| node.parse::<SpiffeId>().ok()) {
            let record = self.context.state.read(|view| certus_ca::node(view, &node))?;
            let is_member =
                record.is_some_and(|record| ServiceName::all_in(&record.sans).any(|own| is_wanted(&own)));
            members.extend(is_member.then(|| node.id.to_string()));
        }
        Ok(members)
    }

    /// Puts the current rules into the report of a connected worker, whose own copy can be seconds older.
    pub(super) fn with_current_rules(
        &self,
        mut report: v1::NodeReport,
    ) -> Result<v1::NodeReport, StateError> {
        let (state, is_connected) = (&self.context.state, report.left_at.is_none());
        for endpoint in report.traffic.iter_mut().flat_map(|traffic| &mut traffic.endpoints) {
            let Some(settings) = endpoint.settings.as_mut().filter(|one| is_connected && one.follows_rules)
            else {
                continue;
            };
            let Ok(to) = settings.service.parse::<AccessTarget>() else { continue };
            state.read(|view| {
                let grants = access::grants_of(view, &to.service)?.into_iter();
                let granted = grants.filter(|grant| grant.to == to).map(|grant| grant.at);
                let Some(changed_at) = granted.chain(access::last_applied(view)?.map(|last| last.at)).max()
                else {
                    return Ok(());
                };
                let allow =
                    access::enforced(view, std::slice::from_ref(&to.service))?.allow(&to, state.now());
                let allow = Some(condition_to_wire(&if settings.uses_tokens {
                    allow.requiring_tokens()
                } else {
                    allow
                }));
                if allow != endpoint.allow && !access::is_withheld(view)? {
                    (endpoint.allow, settings.since) = (allow, settings.since.max(changed_at.secs()));
                }
                Ok(())
            })?;
        }
        Ok(report)
    }

    /// Returns the listeners at all managers, and adds to `notes` which ones are missing.
    async fn listeners(
        &self,
        services: Vec<String>,
        with_callers: bool,
        notes: &mut Vec<String>,
    ) -> Vec<v1::ListenerUse> {
        let request = v1::ListenersRequest { services, with_callers };
        let call = |mut client: ManagerClient| {
            let request = request.clone();
            async move { client.listeners_here(request).await }
        };
        let (managers, log) = (&self.context.managers, &self.context.access_log);
        let copy = async {
            if with_callers {
                drop(log.copy(managers, i64::MAX, REPLY_WITHIN).await)
            }
        };
        let ((mut lists, missing), ()) = tokio::join!(managers.request_except(&[], call, REPLY_WITHIN), copy);
        lists.push(certus_raft::storage::blocking(|| self.context.reports.listeners(&request)));
        let v1::ListenerList { mut listeners, unknown } = sum_listeners(lists);
        if with_callers {
            self.add_last_day(&mut listeners);
        }
        for (nodes, whose) in [
            (missing, "the workers of the managers that do not answer"),
            (unknown, "the workers whose reports are off or incomplete"),
        ] {
            let nodes = Vec::from_iter(nodes.iter().map(|node| short_node(node)));
            notes.extend(
                (!nodes.is_empty())
                    .then(|| format!("listeners and callers may be missing for {whose}: {}", named(&nodes))),
            );
        }
        listeners
    }
}
