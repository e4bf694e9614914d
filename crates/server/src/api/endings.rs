//! Looks up the subjects of alarms that have vanished, so that the webhook calls only those resolved that are well.

use std::collections::BTreeSet;

use certus_ca::Standings;
use certus_client::view::alarms::{About, Alarm, Ending, Kind, route_parties};
use certus_client::view::flows::{self, Row};
use certus_client::view::format::of_service;
use certus_client::view::judgement::{NodeState, State};
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::view::Seen;
use certus_wire::v1;

use super::cluster::Cluster;
use super::node_list::node_record;
use super::{reports, resolve_name, services};
use crate::webhook::Observer;
use crate::webhook::failed_pairs::FailedPairs;

impl Observer for Cluster {
    async fn status(&self) -> Option<v1::ClusterStatus> {
        self.current_status().await.ok()
    }

    async fn endings(
        &self,
        vanished: &[(Kind, String)],
        alarms: &[Alarm],
        failed: &mut FailedPairs,
    ) -> Vec<Ending> {
        let (cluster, now) = (self.context.identity.cluster.as_str(), self.context.state.now());
        let of_routes = alarms.iter().filter(|alarm| alarm.kind.about() == About::Route);
        let failing: BTreeSet<&str> =
            of_routes.flat_map(|alarm| &alarm.subjects).map(String::as_str).collect();
        if !failing.is_empty()
            && let Ok(list) = reports::failing_by(&self.context, false).await
        {
            failed.add(&flows::rows(&list, cluster, now), cluster);
        }
        failed
            .retain(|route| failing.contains(route) || vanished.iter().any(|(_, subject)| subject == route));
        if vanished.is_empty() {
            return Vec::new();
        }
        let pairs = vanished.iter().filter(|(_, subject)| !failing.contains(subject.as_str()));
        let pairs = Vec::from_iter(pairs.flat_map(|(_, subject)| failed.of(subject)).map(|(pair, _)| pair));
        let (seen, list) = tokio::join!(self.context.view.seen_everywhere(), self.flows_of(&pairs));
        let rows = list.as_ref().ok().map(|list| flows::rows(list, cluster, now));
        let ending = |(kind, subject): &(Kind, String)| match kind.about() {
            About::Node => self.node_ending(subject, &seen, alarms).ok(),
            About::Program => self.node_ending(subject.rsplit(' ').next()?, &seen, alarms).ok(),
            About::Certificate => self.certificate_ending(*kind, subject, alarms).ok(),
            About::Route if failing.contains(subject.as_str()) => None,
            About::Route => self.route_ending(subject, failed, rows.as_ref()?, &seen, alarms).ok(),
            About::Cluster | About::Service | About::Task => Some(Ending::of_kind(*kind)),
        };
        vanished.iter().map(|one| ending(one).unwrap_or(Ending::Pending)).collect()
    }
}

impl Cluster {
    fn node_ending(&self, id: &str, seen: &Seen, alarms: &[Alarm]) -> Result<Ending, StateError> {
        let now = self.context.state.now();
        let Ok(parsed) = id.parse() else { return Ok(Ending::Over) };
        let states = self.context.state.scan(|view| {
            let standings = Standings::read(view, now)?;
            let mut nodes = certus_ca::find_node(view, &parsed)?;
            if nodes.is_empty() && resolve_name::blocked(view, id)?.is_some() {
                return Ok(vec![NodeState::Revoked]);
            }
            // No alarm is about an operator's expiry, so one with the same id must not hold up a worker's.
            if nodes.len() > 1 {
                nodes.retain(|node| node.identity.role != certus_pki::Role::Client);
            }
            let state = |node| Ok(NodeState::of(&node_record(view, &standings, node, seen, true)?, now));
            nodes.iter().map(state).collect::<Result<Vec<_>, _>>()
        })?;
        Ok(Ending::of_node(id, &states, alarms))
    }

    /// Returns the fate of a route from the `rows` of the pairs that have failed. A new leader may know none.
    fn route_ending(
        &self,
        route: &str,
        failed: &FailedPairs,
        rows: &[Row<'_>],
        seen: &Seen,
        alarms: &[Alarm],
    ) -> Result<Ending, StateError> {
        let cluster = self.context.identity.cluster.as_str();
        let of_party = |party: &str| self.party_ending(party, seen, alarms);
        let mut pairs = Vec::new();
        for (pair, failure) in failed.of(route) {
            let row = rows.iter().find(|row| [&row.flow.caller, &row.flow.server] == pair.each_ref());
            let [caller, server] = pair.each_ref().map(|name| of_party(&flows::label(name, cluster)));
            pairs.push(Ending::of_route(row.map(|row| failure.judge(row)), &[caller?, server?]));
        }
        match Ending::of_pairs(&pairs) {
            Some(ending) => Ok(ending),
            None => Ok(Ending::of_route(
                None,
                &route_parties(route).map(of_party).collect::<Result<Vec<_>, _>>()?,
            )),
        }
    }

    /// Returns the fate of one end of a route: of its node, or of the nodes of its service that are away.
    fn party_ending(&self, party: &str, seen: &Seen, alarms: &[Alarm]) -> Result<Ending, StateError> {
        let cluster = self.context.identity.cluster.as_str();
        let is_member = |id: &String| {
            id == party
                || party.contains('*')
                    && flows::label(&flows::service_of(&format!("spiffe://{cluster}/worker/{id}")), cluster)
                        == party
        };
        let mut absent =
            alarms.iter().filter(|alarm| [Kind::Away, Kind::Expired, Kind::Refused].contains(&alarm.kind));
        if absent.any(|alarm| alarm.subjects.iter().any(is_member)) {
            return Ok(Ending::Pending);
        }
        // A pod that has ended is away without an alarm, and does not come back.
        let ending = self.node_ending(party, seen, alarms)?;
        Ok(if ending == Ending::Pending { Ending::Over } else { ending })
    }

    fn certificate_ending(&self, kind: Kind, name: &str, alarms: &[Alarm]) -> Result<Ending, StateError> {
        let now = self.context.state.now();
        let states = self.context.state.scan(|view| {
            let standings = Standings::read(view, now)?;
            let mut certs = resolve_name::same_name(view, &format!("service/{name}"), now)?.services;
            if certs.is_empty() {
                certs = certus_ca::find_service_certs(view, name, 1)?;
            }
            let state =
                |cert| Ok(State::of(&of_service(&services::cert_to_wire(&standings, cert, true)?), now));
            certs.into_iter().map(state).collect::<Result<Vec<_>, _>>()
        })?;
        Ok(Ending::of_certificates(kind, name, &states, alarms))
    }

    /// Returns the flows of these callers and servers.
    async fn flows_of(&self, pairs: &[&[String; 2]]) -> Result<v1::FlowList, StateError> {
        if pairs.is_empty() {
            return Ok(v1::FlowList::default());
        }
        let only = pairs.iter().take(reports::FAILING_MAX as usize).map(|[caller, server]| v1::Flow {
            caller: caller.clone(),
            server: server.clone(),
            ..Default::default()
        });
        reports::flows(&self.context, &v1::ListFlowsRequest { only: only.collect(), ..Default::default() })
            .await
    }
}
