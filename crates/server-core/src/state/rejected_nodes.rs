//! Nodes on record whose certificates or versions this manager rejects. They call, and yet count as offline.
//!
//! Local to this manager, never replicated, and only for reports.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use certus_pki::{Diagnostic, ErrorCode, Role, SpiffeId, UnixTime, error_code};
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use parking_lot::{Mutex, MutexGuard};

/// The maximum number of tracked nodes, as many as one reply lists. The node with the oldest last call is
/// dropped first.
const NODES_MAX: usize = 1000;
/// A rejected node retries every 30 s at the latest. Without a call for this long, it is off.
const RECENT_SECS: i64 = 120;
/// Rejections of the certificate or the version: retrying cannot succeed.
const LASTING_ERRORS: [ErrorCode; 4] = [
    error_code::REVOKED,
    error_code::ISSUER_NOT_ACTIVE,
    error_code::UNKNOWN_NODE,
    error_code::VERSIONS_DIFFER,
];

/// The rejected nodes.
#[derive(Default)]
pub struct RejectedNodes {
    rejected: Mutex<BTreeMap<SpiffeId, Rejection>>,
    /// Their number: accepted calls read only this.
    count: AtomicUsize,
}

struct Rejection {
    why: Diagnostic,
    since: UnixTime,
    last: UnixTime,
    address: SocketAddr,
}

impl RejectedNodes {
    /// Records that a call of `node` was rejected. Only workers are connected all the time, so only they are
    /// reported.
    pub fn rejected(&self, node: &SpiffeId, why: &Diagnostic, address: SocketAddr, now: UnixTime) {
        if node.role != Role::Worker || !LASTING_ERRORS.contains(&why.code) {
            return;
        }
        let mut rejected = self.lock();
        if let Some(known) = rejected.get_mut(node) {
            known.last = now;
            known.address = address;
            known.why = why.clone();
            return;
        }
        if rejected.len() >= NODES_MAX {
            let oldest = rejected.iter().min_by_key(|(_, known)| known.last).map(|(node, _)| node.clone());
            oldest.map(|oldest| rejected.remove(&oldest));
        }
        rejected.insert(node.clone(), Rejection { why: why.clone(), since: now, last: now, address });
        self.count.store(rejected.len(), Ordering::Relaxed);
    }

    /// Records that a call of `node` was accepted.
    pub fn accepted(&self, node: &SpiffeId) {
        if self.count.load(Ordering::Relaxed) > 0 {
            let mut rejected = self.lock();
            rejected.remove(node);
            self.count.store(rejected.len(), Ordering::Relaxed);
        }
    }

    /// Returns the rejected nodes that called recently.
    pub fn list(&self, now: UnixTime) -> Vec<v1::RefusedNode> {
        let rejected = self.lock();
        let recent = rejected.iter().filter(|(_, known)| now.secs_since(known.last) <= RECENT_SECS);
        let to_wire = |(node, known): (&SpiffeId, &Rejection)| v1::RefusedNode {
            node: node.to_string(),
            why: Some(explanation_to_wire(&known.why)),
            since: known.since.secs(),
            address: known.address.to_string(),
        };
        recent.map(to_wire).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SpiffeId, Rejection>> {
        self.rejected.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i6_a_refused_node_is_listed_until_it_is_accepted_or_silent() {
        let (nodes, at) = (RejectedNodes::default(), UnixTime::from_secs);
        let node = |number: usize| format!("spiffe://prod/worker/w{number}").parse::<SpiffeId>().unwrap();
        let why = Diagnostic::new(error_code::ISSUER_NOT_ACTIVE, "the issuer is not active");
        let address = SocketAddr::from(([127, 0, 0, 1], 7));
        nodes.rejected(&node(1), &why, address, at(100));
        nodes.rejected(&node(1), &why, address, at(150));
        nodes.rejected(&node(2), &Diagnostic::new(error_code::UNAVAILABLE, "not now"), address, at(150));
        nodes.rejected(&"spiffe://prod/client/ann".parse().unwrap(), &why, address, at(150));
        let listed = nodes.list(at(200));
        assert_eq!(listed.len(), 1, "{listed:?}");
        assert_eq!((listed[0].since, listed[0].node.as_str()), (100, "spiffe://prod/worker/w1"));
        assert!(nodes.list(at(300)).is_empty(), "it is off by now");
        nodes.accepted(&node(1));
        assert!(nodes.list(at(200)).is_empty());
        for number in 0..=NODES_MAX {
            nodes.rejected(&node(number), &why, address, at(200));
        }
        assert_eq!(nodes.list(at(200)).len(), NODES_MAX);
    }
}
