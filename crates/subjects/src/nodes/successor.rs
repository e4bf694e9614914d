//! Finds the newest certificate of the node that an older certificate was issued to. Nodes use it to keep
//! connections open after the certificate from the handshake has expired.

use certus_pki::{CertId, Reason, UnixTime};

use super::{CERTS, CertRecord, IssueReason, NodeState, cert, node};
use crate::store::{StoreError, View};

/// The current state of the node that a certificate was issued to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The holder's newest certificate, which may have expired.
    Has(CertRecord),
    /// The holder has no valid certificate: it was revoked, or replaced by a node with another key.
    Revoked { at: UnixTime, reason: Reason },
    /// The certificate is not in the database.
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
        // The node was replaced: older certificates belong to its predecessor.
        NodeState::Active if given.issued_at < node.admitted_at => {
            Some((node.admitted_at, Reason::Superseded))
        }
        NodeState::Active => given.revoked.or(newest.revoked),
    };
    Ok(revoked.map_or(Successor::Has(newest), |(at, reason)| Successor::Revoked { at, reason }))
}
