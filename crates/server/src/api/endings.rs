//! Looks up the subjects of alarms that have vanished, so that the webhook calls only those resolved that are well.

use std::collections::BTreeMap;

use certus_ca::Standings;
use certus_client::view::alarms::{About, Alarm, Ending, Kind, route_name, route_parties};
use certus_client::view::flows;
use certus_client::view::format::of_service;
use certus_client::view::judgement::{Judged, NodeState, State};
use certus_wire::v1;

use super::cluster::Cluster;
use super::node_list::node_record;
use super::{reports, resolve_name, services};
use crate::state::replicated_state::StateError;
use crate::state::view::Seen;
use crate::webhook::Observer;

impl Observer for Cluster {
    async fn status(&self) -> Option<v1::ClusterStatus> {
        self.current_status().await.ok()
    }

    async fn endings(&self, vanished: &[(Kind, String)], alarms: &[Alarm]) -> Vec<Ending> {
        let seen = self.context.view.seen_everywhere().await;
        let has_routes = vanished.iter().any(|(kind, _)| kind.about() == About::Route);
        let routes = if has_routes { self.routes().await.ok() } else { None };
        let ending = |(kind, subject): &(Kind, String)| match kind.about() {
            About::Node => self.node_ending(subject, &seen, alarms).ok(),
            About::Program => self.node_ending(subject.rsplit(' ').next()?, &seen, alarms).ok(),
            About::Certificate => self.certificate_ending(*kind, subject, alarms).ok(),
            About::Route => {
                let parties = route_parties(subject).map(|party| self.party_ending(party, &seen, alarms));
                let parties = parties.collect::<Result<Vec<_>, _>>().ok()?;
                Some(Ending::of_route(routes.as_ref()?.get(subject).copied(), &parties))
            }
            About::Cluster | About::Task => Some(Ending::of_kind(*kind)),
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
            // No alarm is about an operator's expiry, so one with the same id must not hold up a worker's.
            if nodes.len() > 1 {
                nodes.retain(|node| node.identity.role != certus_pki::Role::Client);
            }
            let state = |node| Ok(NodeState::of(&node_record(view, &standings, node, seen, true)?, now));
            nodes.iter().map(state).collect::<Result<Vec<_>, _>>()
        })?;
        Ok(Ending::of_node(id, &states, alarms))
    }

    /// Returns the fate of one end of a route: of its node, or of the nodes of its service that are away.
    fn party_ending(&self, party: &str, seen: &Seen, alarms: &[Alarm]) -> Result<Ending, StateError> {
        let cluster = self.context.identity.cluster.as_str();
        let is_member = |id: &String| {
            flows::label(&flows::service_of(&format!("spiffe://{cluster}/worker/{id}")), cluster) == party
        };
        let mut absent = alarms.iter().filter(|alarm| [Kind::Away, Kind::Expired].contains(&alarm.kind));
        if absent.any(|alarm| alarm.subjects.iter().any(is_member)) {
            return Ok(Ending::Pending);
        }
        self.node_ending(party, seen, alarms)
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

    /// Returns the first routes between services, by the names that alarms give them.
    async fn routes(&self) -> Result<BTreeMap<String, Judged>, StateError> {
        let request = v1::ListFlowsRequest { by_service: true, ..Default::default() };
        let list = reports::flows(&self.context, &request).await?;
        let cluster = self.context.identity.cluster.as_str();
        let rows = flows::rows(&list, cluster, self.context.state.now());
        Ok(rows.iter().map(|row| (route_name(row, cluster), row.judged)).collect())
    }
}
