//! The audit log's records, and the events of the first features.

use std::net::IpAddr;

use certus_pki::{
    CertId, ClusterName, Directive, Epoch, ErrorCode, Grant, Lifetime, NodeId, PublicUrl, Reason, Role,
    Sha256, SpiffeId, TokenId, UnixTime,
};

use super::{LifeCycleEvent, ServiceEvent};
use crate::format::Persist;
use crate::settings::Setting;

/// An authenticated change of the state, or a refused attempt.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x16, fixed(at), appended(from))]
pub struct AuditRecord {
    /// The record's number; the first is 1.
    pub number: u64,
    /// The time.
    pub at: UnixTime,
    /// SHA-256 of the previous record; zeros for the first one.
    pub previous: Sha256,
    /// The requesting identity; `None` if a token authorised the request.
    pub by: Option<SpiffeId>,
    /// The change or the attempt.
    pub event: Event,
    /// The error code if the request was refused.
    pub refused: Option<ErrorCode>,
    /// The source address of the request; `None` if a manager acted by itself, and in records of older
    /// versions.
    pub from: Option<IpAddr>,
}

/// The subject of an audit record.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Event {
    /// The cluster was initialised.
    Initialised { cluster: ClusterName, root: Sha256 } = 1,
    /// A token was created.
    TokenCreated {
        token: TokenId,
        role: Role,
        /// The only id that the token enrols.
        id: Option<NodeId>,
        /// The grant of its clients.
        grant: Grant,
        uses: u32,
    } = 2,
    /// A token was revoked.
    TokenRevoked { token: TokenId } = 3,
    /// A node joined.
    Joined {
        node: SpiffeId,
        /// The token the node used.
        token: TokenId,
        cert: CertId,
        replaced: u32,
    } = 4,
    /// A node renewed.
    Renewed {
        /// The certificate with which the node renewed.
        from: CertId,
        /// The new certificate; `None` if the renewal was refused.
        cert: Option<CertId>,
    } = 5,
    /// A node was revoked.
    NodeRevoked { node: SpiffeId, reason: Reason } = 6,
    /// A certificate was revoked.
    CertRevoked { cert: CertId, reason: Reason } = 7,
    /// A manager got its member number and its issuer.
    ManagerRegistered {
        node: SpiffeId,
        /// The manager's member number; zero if it was refused.
        member: u64,
    } = 10,
    /// A manager set its address.
    ManagerAddressSet { node: SpiffeId } = 11,
    /// A learner is to become a voter.
    ManagerPromoted { node: SpiffeId } = 12,
    /// A manager was removed.
    ManagerRemoved {
        node: SpiffeId,
        /// True if the manager's keys may have leaked.
        compromised: bool,
    } = 13,
    /// The issuers of a removed manager were distrusted.
    IssuersDistrusted {
        /// The manager's former member number.
        member: u64,
    } = 14,
    /// A node got a directive.
    Directed { node: SpiffeId, directive: Directive } = 8,
    /// An issuer was added.
    IssuerAdded {
        /// SHA-256 of its certificate.
        fingerprint: Sha256,
    } = 9,
    /// The root's key was taken offline.
    RootTakenOffline { root: Sha256 } = 30,
    /// The root's key was brought back.
    RootBroughtOnline { root: Sha256 } = 31,
    /// A new root signs.
    RootReplaced {
        /// The previous root's key.
        from: Sha256,
        /// The new root's key.
        to: Sha256,
        /// True if the previous root was compromised, and is no longer trusted.
        compromised: bool,
    } = 40,
    /// The previous root is no longer trusted.
    RootRotationFinished {
        /// The root that signs.
        root: Sha256,
    } = 41,
    /// The previous root signs again.
    RootRotationUndone {
        /// The root that is no longer trusted.
        root: Sha256,
    } = 42,
    /// A CA was imported, so its certificates are accepted.
    CaAdopted {
        root: Sha256,
        /// The number of its certificates in the database.
        certs: u64,
    } = 45,
    /// The cluster publishes the CRL of an imported CA.
    AdoptedListPublished {
        ca: Sha256,
        /// True if the cluster has that CA's key.
        has_key: bool,
    } = 44,
    /// Certificates of the imported CA are no longer accepted.
    AdoptedCaDistrusted {
        /// The key of the imported CA's root; `None` if there was none.
        root: Option<Sha256>,
    } = 46,
    /// A worker renewed with an expired certificate.
    RenewedAfterExpiry {
        /// The expired certificate.
        from: CertId,
        cert: CertId,
        /// The time at which the old certificate expired.
        expired_at: UnixTime,
    } = 47,
    /// The cluster's policy was changed.
    PolicyChanged { recover_within: Lifetime, forget_after: Option<Lifetime> } = 48,
    /// The cluster's policy was changed, since the feature `safe-defaults`.
    PolicySet(Vec<Setting>) = 55,
    /// The URL at which the cluster publishes its CRLs was changed.
    PublicUrlChanged {
        /// The address in later certificates; `None` if they have none.
        url: Option<PublicUrl>,
    } = 54,
    /// An operator's grant was changed.
    GrantChanged { node: SpiffeId, grant: Grant } = 49,
    /// The cluster was restored from a backup.
    Restored {
        /// The time at which the backup was made.
        made_at: UnixTime,
        /// The epoch of the backup.
        from: Epoch,
        /// The first epoch afterwards.
        to: Epoch,
        tokens: u64,
    } = 50,
    /// The cluster was recovered from one manager.
    Recovered {
        /// The last epoch of that manager.
        from: Epoch,
        /// The first epoch afterwards.
        to: Epoch,
    } = 51,
    /// A feature is in use from now on.
    FeatureUsed { feature: String } = 60,
    /// A single manager was started.
    Resumed {
        /// The manager's last epoch.
        from: Epoch,
        /// The epoch at which it continues.
        to: Epoch,
    } = 53,
    /// An unknown certificate was revoked.
    UnrecordedRevoked {
        cert: CertId,
        /// The node that the certificate claimed to belong to.
        node: SpiffeId,
        reason: Reason,
    } = 52,
    /// A change concerning applications or ACME clients.
    Service(ServiceEvent) = 80,
    /// An event that needs the feature `life-cycle`.
    LifeCycle(LifeCycleEvent) = 90,
}
