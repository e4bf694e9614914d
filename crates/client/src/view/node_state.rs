//! The state of a node, from the managers' record and observations. Every output uses this one.

use certus_pki::{SpiffeId, UnixTime};
use certus_wire::v1;
use serde::Serialize;

use super::format::{self, State};

/// The state of a node; if several apply, the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// Valid certificate; connected to a manager if it is a worker.
    Ok,
    /// A worker without a connection to a manager: stopped, or disconnected.
    Away,
    /// Not renewed in time, but its certificate is still valid.
    Overdue,
    /// Its certificate has expired.
    Expired,
    /// The issuer of its newest certificate is no longer trusted.
    Untrusted,
    /// Its newest certificate was revoked, but not the node.
    CertificateRevoked,
    /// Several installations use its identity at the same time.
    InUseTwice,
    /// The node connects, but the managers reject its certificate.
    Refused,
    /// The node is in a later generation than the cluster, and ignores every change of trust.
    LaterGeneration,
    /// The node was revoked or removed.
    Revoked,
}

impl NodeState {
    /// Returns the state of `node` at `now`.
    pub fn of(node: &v1::NodeRecord, now: UnixTime) -> NodeState {
        if node.revoked {
            return NodeState::Revoked;
        }
        if node.later_generation.is_some() {
            return NodeState::LaterGeneration;
        }
        if node.refused.is_some() {
            return NodeState::Refused;
        }
        if node.copied.is_some() {
            return NodeState::InUseTwice;
        }
        match node.newest.as_ref().map(|cert| State::of(cert, now)) {
            Some(State::Revoked) => NodeState::CertificateRevoked,
            Some(State::Expired) => NodeState::Expired,
            Some(State::Untrusted) => NodeState::Untrusted,
            Some(State::Overdue) => NodeState::Overdue,
            Some(State::Ok | State::Replaced) | None => {
                // Only workers stay connected: managers use the log, and clients connect for each command.
                let is_away = node.connected_since.is_none() && format::role(&node.identity) == "worker";
                if is_away { NodeState::Away } else { NodeState::Ok }
            }
        }
    }

    /// Returns the text for lists: the word of the JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            NodeState::Ok => "ok",
            NodeState::Away => "away",
            NodeState::Overdue => "overdue",
            NodeState::Expired => "expired",
            NodeState::CertificateRevoked => "certificate revoked",
            NodeState::Untrusted => "untrusted",
            NodeState::InUseTwice => "in use twice",
            NodeState::Refused => "refused",
            NodeState::LaterGeneration => "later generation",
            NodeState::Revoked => "revoked",
        }
    }

    /// Returns what an operator should do, if anything.
    pub fn advice(self, node: &str) -> Option<String> {
        let back = || node.parse::<SpiffeId>().ok().map(|node| crate::readmission::readmission_hint(&node));
        match self {
            NodeState::Ok | NodeState::Revoked => None,
            NodeState::Away => Some(
                "check that it runs and reaches a manager: run `certus doctor --data-dir DIR` on its machine"
                    .to_owned(),
            ),
            // Operators and programs have no schedule.
            NodeState::Overdue if format::role(node) == "client" => {
                Some("any command that it runs renews it; after its end: certus login".to_owned())
            }
            NodeState::Overdue => {
                Some("check the node's log for the reason of each failed renewal".to_owned())
            }
            NodeState::LaterGeneration => {
                Some("it ignores every revocation: `certus cluster status` shows the remedy".to_owned())
            }
            NodeState::Untrusted => Some(
                "other nodes refuse it until it has renewed, which it does when it reaches a manager"
                    .to_owned(),
            ),
            NodeState::InUseTwice => Some("stop the copy".to_owned()),
            NodeState::Expired if format::role(node) == "worker" => Some(format!(
                "start it: it renews by itself; if it is too late for that, certus approve {}",
                format::short_node(node)
            )),
            NodeState::Expired | NodeState::CertificateRevoked | NodeState::Refused => back(),
        }
    }
}

/// Formats the connected nodes that are in a later generation than `cluster`, and the remedy. `None` if there are none.
pub fn ahead(connected: &[v1::Presence], cluster: u64) -> Option<[String; 2]> {
    let generation = |node: &v1::Presence| node.enforced.unwrap_or_default().generation;
    let ahead: Vec<&v1::Presence> = connected.iter().filter(|node| generation(node) > cluster).collect();
    let latest = ahead.iter().map(|node| generation(node)).max()?;
    let names: Vec<String> = ahead.iter().map(|node| format::short_node(&node.node)).collect();
    Some([
        format!("{}: in a later generation, so every revocation is ignored there", names.join(", ")),
        format!(
            "make a backup, stop the managers, then: certus cluster restore FILE --generation {}",
            latest.saturating_add(1)
        ),
    ])
}

/// Formats why a node is rejected, on one line.
pub fn refusal(refused: &v1::RefusedNode, now: UnixTime) -> String {
    let why = refused.why.as_ref().map_or("its certificate is not accepted", |why| why.message.as_str());
    format!("since {}, from {}: {why}", format::clock_time(format::at(refused.since), now), refused.address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_state_is_shown_with_advice() {
        let now = format::at(1000);
        let cert = |not_after, renew_by| v1::Cert { not_after, renew_by, newest: true, ..Default::default() };
        let node = |newest| v1::NodeRecord { newest: Some(newest), ..v1::NodeRecord::default() };
        let state = |node: &v1::NodeRecord| NodeState::of(node, now);
        assert_eq!(state(&node(cert(2000, 1500))), NodeState::Ok);
        let worker =
            v1::NodeRecord { identity: "spiffe://prod/worker/web-1".into(), ..node(cert(2000, 1500)) };
        assert_eq!(state(&worker), NodeState::Away);
        assert_eq!(state(&v1::NodeRecord { connected_since: Some(900), ..worker }), NodeState::Ok);
        assert_eq!(state(&node(cert(2000, 900))), NodeState::Overdue);
        let expired = node(cert(900, 800));
        assert_eq!(state(&expired), NodeState::Expired);
        let revoked = v1::Cert { revoked_at: Some(1), ..cert(2000, 1500) };
        assert_eq!(state(&node(revoked)), NodeState::CertificateRevoked);
        let refused = v1::NodeRecord { refused: Some(v1::RefusedNode::default()), ..expired };
        assert_eq!(state(&refused), NodeState::Refused);
        assert_eq!(state(&v1::NodeRecord { revoked: true, ..refused }), NodeState::Revoked);
        let advice = NodeState::Expired.advice("spiffe://prod/worker/web-1").unwrap();
        assert!(advice.starts_with("start it") && advice.ends_with("certus approve web-1"), "{advice}");
        let advice = NodeState::Refused.advice("spiffe://prod/client/ann").unwrap();
        assert!(advice.starts_with("certus login, and an operator approves it"), "{advice}");
        let advice = NodeState::Overdue.advice("spiffe://prod/client/ann").unwrap();
        assert!(advice.contains("any command that it runs renews it"), "{advice}");
    }
}
