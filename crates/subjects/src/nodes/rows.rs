//! The rows of nodes and their certificates.

use certus_pki::{CertId, Revocation, Sha256, SpiffeId, UnixTime};

use super::{CertRecord, NodeRecord};
use crate::tables::{Nul, rows};

rows! {
    NODES[SpiffeId]: NodeRecord = Table::Nodes;
    /// The renewal deadlines of active managers and workers.
    DUE[UnixTime, SpiffeId]: () = Table::Due;
    /// The nodes that were deleted by the cluster's policy.
    FORGOTTEN[SpiffeId]: () = "forgotten/";
    /// By the expiry of the pod's last certificate.
    REVOKED_PODS[UnixTime, SpiffeId]: () = "revoked pod/";
    CERTS[CertId]: CertRecord = Table::Certs;
    CERTS_BY_EXPIRY[UnixTime, CertId]: () = Table::ByExpiry;
    /// By the time of issuance.
    CERTS_BY_NODE[Nul<SpiffeId>, UnixTime, CertId]: () = Table::ByNode;
    /// By the hashes of a join token's secret and of a public key. `REVOKED_KEY` in place of the first marks a revoked key.
    CERTS_BY_KEY[Sha256, Sha256]: CertId = Table::ByKey;
    /// The revocations of all kinds of certificates.
    REVOKED[CertId]: Revocation = Table::Revoked;
    REVOKED_BY_EXPIRY[UnixTime, CertId]: Revocation = "revocation/";
}

/// A hash that no token has. Marks revoked keys in `CERTS_BY_KEY`.
pub(crate) const REVOKED_KEY: Sha256 = Sha256::from_bytes([0; 32]);
