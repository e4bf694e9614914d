//! The alarms about services that lack replicas.

use super::{Found, Kind, own};
use crate::view::format::short_node;
use crate::view::replicas::{ReplicaState, callers_text, state_text};

impl Found<'_> {
    pub(super) fn replicas(&mut self) {
        for service in &self.status.degraded_services {
            let name = &service.name;
            let is_called = service.callers.as_ref().is_some_and(|callers| callers.count > 0);
            // A drain is planned, and an offline worker has its own alarm.
            let has_fault =
                service.replicas.iter().any(|replica| ReplicaState::of(replica) == ReplicaState::Down);
            let (kind, message) = match (service.up, service.total) {
                (0, 0) if is_called => {
                    (Kind::ServiceDown, format!("the service {name} is called, but has no replica"))
                }
                (0, _) if is_called => {
                    (Kind::ServiceDown, format!("the service {name} has no healthy replica"))
                }
                (up, total) if has_fault => {
                    (Kind::ReplicaDown, format!("the service {name} has {up} of {total} replicas up"))
                }
                _ => continue,
            };
            let mut why = own(kind, message).fact("callers", callers_text(service));
            why.facts.extend(
                service.replicas.iter().map(|one| (short_node(&one.node), state_text(one, self.now))),
            );
            self.add(kind, vec![name.clone()], true, why.hint(format!("run `certus service info {name}`")));
        }
    }
}
