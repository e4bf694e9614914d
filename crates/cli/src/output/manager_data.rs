//! A manager as `--json` prints it.

use certus_pki::UnixTime;
use certus_wire::v1;
use serde::Serialize;

use crate::output::format;

/// A manager as data.
#[derive(Serialize)]
pub struct ManagerData {
    member: u64,
    identity: String,
    address: String,
    voter: bool,
    leader: bool,
    /// The number of log entries that the manager lacks, as the leader sees it.
    behind: Option<u64>,
    joined_at: Option<String>,
    /// The leader's last contact with the manager, if it does not answer.
    away_since: Option<String>,
    /// True if the manager does not answer.
    away: bool,
    /// `None` if the manager does not answer.
    version: Option<String>,
}

/// Converts the record of a manager.
pub fn data(manager: &v1::Manager) -> ManagerData {
    ManagerData {
        member: manager.member,
        identity: manager.node.clone(),
        address: manager.address.clone(),
        voter: manager.voter,
        leader: manager.leader,
        behind: manager.behind,
        joined_at: joined(manager).map(|at| at.to_string()),
        away_since: manager.away_since.map(format::rfc3339),
        away: manager.away || manager.away_since.is_some(),
        version: Some(manager.version.clone()).filter(|version| !version.is_empty()),
    }
}

/// Returns the managers with the versions that the status has for them.
pub fn with_versions(managers: &[v1::Manager], status: &v1::ClusterStatus) -> Vec<v1::Manager> {
    let with_version = |manager: &v1::Manager| {
        let state = status.manager_states.iter().find(|state| state.node == manager.node);
        v1::Manager {
            version: state.map(|state| state.version.clone()).unwrap_or_default(),
            ..manager.clone()
        }
    };
    managers.iter().map(with_version).collect()
}

/// Returns the time of joining, if it is known.
pub fn joined(manager: &v1::Manager) -> Option<UnixTime> {
    (manager.joined_at != 0).then(|| format::at(manager.joined_at))
}
