//! Finds the newest certificate of the node that an older certificate was issued to. Nodes use it to keep
//! connections open after the certificate from the handshake has expired.

use certus_pki::{CertId, Reason, UnixTime};

use super::{cert, node};
use crate::record::{CertRecord, IssueReason, NodeState};
use crate::store::{StoreError, View};
use crate::tables::nodes::CERTS;

/// The current state of the node that a certificate was issued to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The holder's newest certificate, which may have expired.
    Has(CertRecord),
    /// The holder has no valid certificate: it was revoked, or replaced by a node with another key.
    Revoked {
        /// The time.
        at: UnixTime,
        /// The reason.
        reason: Reason,
    },
    /// The certificate is not on record.
    Unknown,
}

/// Looks up the node that the certificate `id` was issued to.
pub fn successor(view: &dyn View, id: &CertId) -> Result<Successor, StoreError> {
    let Some(given) = cert(view, id)?.filter(|given| given.how != IssueReason::Unrecorded) else {
        return Ok(Successor::Unknown);
    };
    let Some(node) = node(view, &given.node)? else { return Ok(Successor::Unknown) };
    let newest = CERTS.at(node.newest).required(view)?;
    let revoked = match node.state {
        NodeState::Revoked { at, reason } => Some((at, reason)),
        // The node was replaced: older certificates belong to the former one.
        NodeState::Active if given.issued_at < node.admitted_at => {
            Some((node.admitted_at, Reason::Superseded))
        }
        NodeState::Active => given.revoked.or(newest.revoked),
    };
    Ok(revoked.map_or(Successor::Has(newest), |(at, reason)| Successor::Revoked { at, reason }))
}

#[cfg(test)]
mod tests {
    use certus_pki::Lifetime;

    use super::*;
    use crate::Target;
    use crate::tests::{World, key as new_key};

    fn newest(world: &World, id: &CertId) -> Option<CertId> {
        match successor(&world.store, id).unwrap() {
            Successor::Has(newest) => Some(newest.cert),
            Successor::Revoked { .. } | Successor::Unknown => None,
        }
    }

    #[test]
    fn a_holder_is_found_by_each_of_its_certificates() {
        let mut world = World::initialised();
        let held = world.worker(1, "web-1");
        assert_eq!(newest(&world, &held.cert), Some(held.cert));
        let mut last = held.cert;
        for _ in 0..3 {
            world.wait(Lifetime::from_days(60));
            last = world.renew(&held.identity, last, &new_key()).unwrap().cert;
            assert_eq!(newest(&world, &held.cert), Some(last));
        }
        let unknown = CertId { issuer: certus_pki::Sha256::of(b"nobody"), ..held.cert };
        assert_eq!(successor(&world.store, &unknown).unwrap(), Successor::Unknown);
        world.revoke(Target::Node(held.identity)).unwrap();
        for cert in [held.cert, last] {
            assert!(matches!(successor(&world.store, &cert).unwrap(), Successor::Revoked { .. }));
        }
    }

    /// The certificates of the former key had expired, so none of them was revoked.
    #[test]
    fn a_replaced_key_is_not_treated_as_the_new_holder() {
        let mut world = World::initialised();
        let held = world.worker(1, "web-1");
        world.wait(Lifetime::from_days(91));
        assert_eq!(newest(&world, &held.cert), Some(held.cert));
        let next = world.replacement(2, "web-1");
        assert_eq!(newest(&world, &next.cert), Some(next.cert));
        assert!(matches!(
            successor(&world.store, &held.cert).unwrap(),
            Successor::Revoked { reason: Reason::Superseded, .. }
        ));
    }

    #[test]
    fn a_node_that_cannot_renew_is_not_a_holder() {
        let mut world = World::initialised();
        let held = world.worker(1, "web-1");
        world.wait(Lifetime::from_days(60));
        let renewed = world.renew(&held.identity, held.cert, &new_key()).unwrap();
        world.revoke(Target::Cert(renewed.cert)).unwrap();
        assert!(matches!(successor(&world.store, &held.cert).unwrap(), Successor::Revoked { .. }));
    }
}
