//! What the entries of the directory mean to an operator.

use certus_pki::UnixTime;
use certus_wire::v1;
use serde::Serialize;

use super::format::{at, count};

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// It accepts calls.
    Up,
    /// Its service fails its check, or its worker is not a member.
    Down,
    /// An operator has drained its node.
    Drained,
    /// Its worker is not connected to a manager. Callers use it for as long as it works.
    Offline,
}

impl ReplicaState {
    /// Returns the state of `replica`.
    pub fn of(replica: &v1::Replica) -> ReplicaState {
        match (&replica.down, replica.left_at) {
            (_, Some(_)) => ReplicaState::Offline,
            _ if replica.is_drained() => ReplicaState::Drained,
            (Some(_), None) => ReplicaState::Down,
            (None, None) => ReplicaState::Up,
        }
    }
}

/// Returns the state of a replica in words, with its reason.
pub fn state_text(replica: &v1::Replica, now: UnixTime) -> String {
    let connections = count(replica.connections.into(), "connection");
    let since = |time| at(time).relative_to(now);
    match ReplicaState::of(replica) {
        ReplicaState::Up => format!("up, {connections}"),
        ReplicaState::Drained => format!("drained {}, {connections}", since(replica.down_since)),
        ReplicaState::Offline => {
            format!("offline: its worker left {}", since(replica.left_at.unwrap_or_default()))
        }
        ReplicaState::Down => {
            let why = replica.down.as_ref().map_or("", |why| &why.message);
            let time = since(replica.down_since);
            format!(
                "down{}: {why}",
                time.strip_suffix(" ago").map(|time| format!(" for {time}")).unwrap_or_default()
            )
        }
    }
}

/// Returns the callers of a service, as far as they are named.
pub fn callers_text(service: &v1::ServiceState) -> String {
    let v1::Names { count, names } = service.callers.clone().unwrap_or_default();
    match count.saturating_sub(names.len() as u64) {
        _ if names.is_empty() => "none".to_owned(),
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
