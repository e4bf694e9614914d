//! The calls about services: the reports of workers, the lists for operators, and drains.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use certus_client::view::format::short_node;
use certus_pki::{Peer, Role, ServiceName, SpiffeId, UnixTime};
use certus_server_core::state::directory::Service;
use certus_server_core::state::group::REPLY_WITHIN;
use certus_server_core::state::manager_clients::ManagerClient;
use certus_wire::v1;

use super::reports::is_revoked;
use crate::context::ManagerContext;

/// The most replicas and callers that a list names for each service.
const NAMED_MAX: usize = 4;
/// The most callers that are named for a single service, and the most services in a status.
const LISTED_MAX: usize = 100;

/// A worker's stream, as far as the directory needs it.
pub(super) struct Reporter<'a> {
    pub(super) node: &'a SpiffeId,
    pub(super) peer: &'a Peer,
    pub(super) from: Option<IpAddr>,
    pub(super) since: UnixTime,
}

impl Reporter<'_> {
    /// Replaces everything in a report that a worker must not decide.
    pub(super) fn complete(
        &self,
        context: &ManagerContext,
        mut report: v1::NodeServices,
    ) -> v1::NodeServices {
        certus_wire::directory::bound(&mut report);
        let node = self.node.to_string();
        for replica in &mut report.offered {
            (replica.node, replica.left_at) = (node.clone(), None);
            replica.down_since = replica.down_since.min(context.state.now().secs());
            if let Some(bound) =
                replica.address.parse().ok().filter(|bound: &SocketAddr| bound.ip().is_unspecified())
            {
                replica.address = self.address(context, bound.port()).unwrap_or_default();
            }
        }
        let services = ServiceName::all_in(&self.peer.sans).filter(|_| self.node.role == Role::Worker);
        let member_of = services.map(|name| name.to_string()).collect();
        v1::NodeServices { node, member_of, since: self.since.secs(), left_at: None, ..report }
    }

    /// Returns the worker's address. One that connects over loopback is on this manager's machine.
    fn address(&self, context: &ManagerContext, port: u16) -> Option<String> {
        let from = self.from?.to_canonical();
        if !from.is_loopback() {
            return Some(SocketAddr::new(from, port).to_string());
        }
        let own = context.managers.present().ok()?.into_iter().find(|one| one.node == context.identity)?;
        Some(format!("{}:{port}", own.address.rsplit_once(':')?.0))
    }
}

/// Returns all services, or only `name` with all its replicas. That one is there even if nobody offers or calls it.
pub(super) fn list(context: &ManagerContext, name: &str) -> v1::ServiceList {
    let mut found = context.directory.services(|own| name.is_empty() || own == name);
    if found.is_empty() && !name.is_empty() {
        found.push(Service { name: name.to_owned(), offering: Vec::new(), calling: Vec::new() });
    }
    v1::ServiceList {
        services: found.iter().map(|service| state(context, service, !name.is_empty())).collect(),
    }
}

/// Returns the listeners of one worker, as a service without a name.
pub(super) fn of_node(context: &ManagerContext, node: &SpiffeId) -> v1::ServiceList {
    let replicas = context.directory.offered_by(&node.to_string());
    v1::ServiceList { services: vec![v1::ServiceState { replicas, ..Default::default() }] }
}

/// Returns the number of services, and the first of those that lack a replica, the worst first.
pub(super) fn degraded(context: &ManagerContext) -> (u32, Vec<v1::ServiceState>) {
    let mut services = list(context, "").services;
    let count = u32::try_from(services.len()).unwrap_or(u32::MAX);
    services.retain(|service| service.up < service.total || service.up == 0);
    services.sort_by_key(|service| service.up > 0);
    services.truncate(LISTED_MAX);
    (count, services)
}

fn state(context: &ManagerContext, service: &Service, is_whole: bool) -> v1::ServiceState {
    let is_removed = |node: &str| context.state.read(|view| is_revoked(view, node)).unwrap_or(false);
    let offering = service.offering.iter().filter(|one| one.left_at.is_none() || !is_removed(&one.node));
    let offered = offering.flat_map(|one| {
        let is_member = one.member_of.contains(&service.name);
        // A worker that is no member is shown only with its own reason for refusing calls.
        one.offered
            .iter()
            .filter(move |replica| replica.service == service.name && (is_member || replica.down.is_some()))
    });
    let mut replicas = Vec::from_iter(offered);
    let (total, up) = (replicas.len(), replicas.iter().filter(|replica| replica.is_up()).count());
    if !is_whole {
        replicas.retain(|replica| !replica.is_up());
        replicas.sort_by_key(|replica| (replica.left_at.is_some(), replica.is_drained()));
        replicas.truncate(NAMED_MAX);
    }
    let caller =
        |one: &v1::NodeServices| one.member_of.first().cloned().unwrap_or_else(|| short_node(&one.node));
    let callers: BTreeSet<String> = service.calling.iter().map(|one| caller(one)).collect();
    let count = callers.len() as u64;
    let names = callers.into_iter().take(if is_whole { LISTED_MAX } else { NAMED_MAX }).collect();
    v1::ServiceState {
        name: service.name.clone(),
        up: u32::try_from(up).unwrap_or(u32::MAX),
        total: u32::try_from(total).unwrap_or(u32::MAX),
        replicas: replicas.into_iter().cloned().collect(),
        callers: Some(v1::Names { count, names }),
        similar: if total == 0 && is_whole { similar(context, &service.name) } else { Vec::new() },
    }
}

/// Returns the services with replicas whose names differ from `name` by a typing error, or contain it.
fn similar(context: &ManagerContext, name: &str) -> Vec<String> {
    let is_similar = |own: &str| own != name && (own.contains(name) || strsim::osa_distance(own, name) <= 2);
    let found =
        context.directory.services(is_similar).into_iter().filter(|service| !service.offering.is_empty());
    found.map(|service| service.name).take(NAMED_MAX).collect()
}

/// Passes a drain to the manager that its node is connected to.
pub(super) async fn drain(context: &ManagerContext, request: v1::DrainRequest) -> v1::DrainReply {
    let call = |mut client: ManagerClient| {
        let request = request.clone();
        async move { client.drain_here(request).await }
    };
    // A manager may not know yet that the worker has moved to another.
    let is_here = context.directory.drain(&request);
    let elsewhere = context.managers.request_others(call, REPLY_WITHIN).await;
    v1::DrainReply { is_sent: is_here || elsewhere.iter().any(|reply| reply.is_sent) }
}
