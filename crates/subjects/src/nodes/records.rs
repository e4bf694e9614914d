//! The records of nodes and of their certificates.

use certus_pki::{CertId, Grant, Reason, San, Sha256, SpiffeId, TokenId, UnixTime};

use crate::format::{Persist, Times};

/// A node: its identity, its grant, and the certificates with which it may renew.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x11, events(state, admitted_at, window_from))]
pub struct NodeRecord {
    pub identity: SpiffeId,
    /// The node's grant for the managers' API.
    pub grant: Grant,
    /// The node's state: active or revoked.
    pub state: NodeState,
    /// The SANs of the node's certificates.
    pub sans: Vec<San>,
    pub newest: CertId,
    /// The certificate with which the newest was requested; `None` after a join. It can still renew, so that
    /// a lost response does not lock the node out.
    pub previous: Option<CertId>,
    /// The time at which the node joined or was last replaced.
    pub admitted_at: UnixTime,
    /// The token with which the node joined; `None` for the nodes of a new cluster.
    pub admitted_by: Option<TokenId>,
    /// The start of the period for [`window_count`](NodeRecord::window_count).
    pub window_from: UnixTime,
    /// The number of certificates issued in this period, limited by
    /// [`CERTS_PER_NODE_MAX`](crate::limits::CERTS_PER_NODE_MAX).
    pub window_count: u32,
}

impl NodeRecord {
    /// Returns the record of an active node that has got its first certificate at `at`, by no join token.
    pub fn new(identity: SpiffeId, grant: Grant, sans: Vec<San>, cert: CertId, at: UnixTime) -> NodeRecord {
        NodeRecord {
            identity,
            grant,
            state: NodeState::Active,
            sans,
            newest: cert,
            previous: None,
            admitted_at: at,
            admitted_by: None,
            window_from: at,
            window_count: 1,
        }
    }
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum NodeState {
    /// The node belongs to the cluster.
    Active = 1,
    /// The node was revoked.
    Revoked { at: UnixTime, reason: Reason } = 2,
}

impl Times for NodeState {
    fn set_back(&mut self, to: UnixTime) {
        if let NodeState::Revoked { at, .. } = self {
            at.set_back(to);
        }
    }
}

/// An issued certificate.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x12, events(issued_at, revoked), fixed(not_after, renew_by))]
pub struct CertRecord {
    /// The certificate's issuer and serial.
    pub cert: CertId,
    pub node: SpiffeId,
    /// The certificate.
    pub der: Vec<u8>,
    /// The time at which the certificate was recorded.
    pub issued_at: UnixTime,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The latest time at which its node should renew.
    pub renew_by: UnixTime,
    /// The reason why the certificate was issued.
    pub how: IssueReason,
    /// The time and reason of the certificate's revocation.
    pub revoked: Option<(UnixTime, Reason)>,
}

impl CertRecord {
    /// Returns true if the certificate is neither revoked nor expired at `at`.
    pub fn is_live(&self, at: UnixTime) -> bool {
        self.revoked.is_none() && at <= self.not_after
    }
}

/// The reason why a certificate was issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
pub enum IssueReason {
    /// The cluster was initialised.
    Initialised = 1,
    /// A join.
    Joined = 2,
    /// A renewal.
    Renewed = 3,
    /// Unknown: the certificate was seen and revoked after a restore, and its content is not in the database.
    Unrecorded = 50,
}

/// A node and its renewal deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueNode {
    pub node: SpiffeId,
    /// The deadline.
    pub renew_by: UnixTime,
}
