//! The state of a node in words, and what to do about it.

use certus_pki::{SpiffeId, UnixTime, error_code};
use certus_wire::v1;

use super::format;
pub use super::judgement::NodeState;
use super::judgement::{Contact, Node};

/// Returns the facts in the record of a node.
pub fn facts_of(node: &v1::NodeRecord) -> Node {
    // Only workers stay connected: managers use the log, and clients connect for each command.
    let is_missing =
        node.is_silent || node.connected_since.is_none() && format::role(&node.identity) == "worker";
    let facts = Node {
        is_revoked: node.revoked,
        certificate: node.newest.as_ref().map(format::facts_of),
        contact: match (node.refused.is_some(), is_missing) {
            (true, _) => Contact::Refused,
            (false, true) => Contact::Missing,
            (false, false) => Contact::AsExpected,
        },
        is_copied: node.copied.is_some(),
        is_ahead: node.later_generation.is_some(),
        has_failing_program: !node.program_failures.is_empty(),
        ..Node::default()
    };
    node.gaps.iter().fold(facts, with_gaps)
}

/// Adds a node's report of its gaps to the facts about it.
pub(super) fn with_gaps(node: Node, gaps: &v1::Gaps) -> Node {
    let cannot_store = gaps.unsaved_trust.is_some() || gaps.unsaved_certificate.is_some();
    Node {
        keeps_revoked_peer: gaps.kept > 0,
        cannot_store,
        has_refused_reload: gaps.refused_reload.is_some(),
        ..node
    }
}

impl NodeState {
    /// Returns the state of `node` at `now`.
    pub fn of(node: &v1::NodeRecord, now: UnixTime) -> NodeState {
        facts_of(node).state(now)
    }

    /// Returns the word of the JSON output.
    pub fn name(self) -> String {
        self.as_str().replace(' ', "_")
    }

    /// Returns the text for lists.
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
            NodeState::ConnectionKept => "connection kept",
            NodeState::CannotStore => "cannot store",
            NodeState::ReloadRefused => "reload refused",
            NodeState::ProgramFails => "program fails",
            NodeState::Revoked => "revoked",
        }
    }

    /// Returns what an operator should do, if anything.
    pub fn advice(self, node: &str) -> Option<String> {
        let back = || node.parse::<SpiffeId>().ok().map(|node| crate::readmission::readmission_hint(&node));
        match self {
            NodeState::Ok | NodeState::Revoked => None,
            NodeState::ConnectionKept | NodeState::CannotStore | NodeState::ReloadRefused | NodeState::ProgramFails => Some(format!(
                "`certus explain {}/{}` has the reason",
                format::role(node),
                format::short_node(node)
            )),
            NodeState::Away if format::role(node) == "manager" => Some(format!(
                "start it. If it is lost for good: `certus manager remove {}`",
                format::short_node(node)
            )),
            NodeState::Away => Some(
                "check that it runs and reaches a manager: run `certus doctor --data-dir DIR` on its machine"
                    .to_owned(),
            ),
            // Operators and programs have no schedule.
            NodeState::Overdue if format::role(node) == "client" => {
                Some("any certus command of this operator renews the certificate. After it has expired: certus login".to_owned())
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
NodeState::Expired if format::role(node) == "manager" => Some(
"start it: it renews by itself once the cluster can issue, which may need `certus cluster root bring-online`".to_owned()),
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

/// Returns how to readmit a rejected node. For one that a restore has lost, the manager's hint says so.
pub fn refusal_advice(refused: &v1::RefusedNode) -> Option<String> {
    let lost = refused.why.as_ref().filter(|why| why.code == u32::from(error_code::UNKNOWN_NODE.number()));
    lost.and_then(|why| why.hint.clone()).or_else(|| NodeState::Refused.advice(&refused.node))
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
        assert!(advice.contains("any certus command of this operator renews the certificate"), "{advice}");
    }
}
