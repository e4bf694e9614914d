//! The rows of roots, of their signatures by an external root CA, and of an imported CA.

use certus_pki::{CertId, Epoch, Sha256, SpiffeId};

use super::{
    AdoptedCa, AdoptedCert, AdoptedIssuer, ChainRoot, RootPlace, RootRecord, RootRotation, RootSignatures,
};
use crate::tables::rows;

rows! {
    ROOTS[Sha256]: RootRecord = Table::Roots;
    ROOT_ROTATION: RootRotation = "root rotation";
    /// The roots that a planned rotation replaced or undid.
    FORMER_ROOTS[Sha256]: () = "former root/";
    /// By the key identifier of an undone root: the root that signed it.
    UNDONE_ROOTS[Vec<u8>]: ChainRoot = "undone root/";
    /// The new roots whose CRL applications have not loaded yet.
    HELD_ROOTS[Sha256]: () = "held root/";
    /// By worker: the newest root that its applications trust.
    FOLLOWED_ROOTS[SpiffeId]: ChainRoot = "followed root/";
    /// The managers that have deleted their copy of the root's data key since a root was last online.
    ROOT_KEY_DELETED[SpiffeId]: () = "root key deleted/";
    ROOT_PLACES[Sha256]: RootPlace = "root place/";
    ROOT_SIGNATURES: RootSignatures = "root signatures";
    /// The epoch in which an admin last removed all signatures.
    SIGNATURES_REMOVED: Epoch = "signatures removed";
    /// The signatures that the external CA has revoked, according to an admin.
    REVOKED_SIGNATURES[Sha256]: () = "revoked signature/";
    /// The signatures whose expiry has changed the chains.
    EXPIRED_SIGNATURES[Sha256]: () = "expired signature/";
    ADOPTED_CA: AdoptedCa = "adopted ca";
    ADOPTED_CERTS[CertId]: AdoptedCert = "adopted cert/";
    /// The imported CAs whose CRLs the cluster publishes.
    ADOPTED_ISSUERS[Sha256]: AdoptedIssuer = "adopted issuer/";
}
