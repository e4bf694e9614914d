//! The persisted records of nodes, certificates, tokens, issuers and roots.

use std::net::IpAddr;

use certus_pki::{
    CertId, ClusterName, Directive, Epoch, ErrorCode, Grant, Lifetime, NodeId, PublicUrl, Reason, Role, San,
    Sha256, SpiffeId, TokenId, TrustedRoots, UnixTime,
};

use crate::command::Settings;
use crate::format::{Persist, Times};

mod admission;
mod adopted;
mod authorization;
mod checklist;
mod company;
pub(crate) mod history;
mod journal;
mod life_cycle;
pub(crate) mod meta;
pub(crate) mod policy;
mod service;
pub(crate) mod settings;
mod token_options;
mod user_names;
mod withdrawal;
mod workload;

pub use admission::{Admission, AdmissionRule, Condition, Login, RuleIssuer, RuleRecord, TokenSubject};
pub(crate) use admission::{LostId, UsedToken};
pub use adopted::{AdoptedCa, AdoptedCert, AdoptedIssuer};
pub use authorization::{AuthorizationId, AuthorizationOutcome};
pub use checklist::Cause;
pub(crate) use checklist::{OpenTask, Task};
pub use company::RootSignature;
pub(crate) use company::RootSignatures;
pub use journal::{
    Allowance, CertOrigin, Hold, JournalEntry, JournalRow, Receipt, Remainder, Report, Restore, Withdrawal,
    Witness,
};
pub(crate) use journal::{JournalHead, LastCommitted, RevokedHolders};
pub(crate) use life_cycle::{ChainRoot, IssuerEnd, Origin, SharedKey, Since, TimeCorrection, Until};
pub use life_cycle::{
    Compromise, IssuerCert, LifeCycleEvent, LifeCycleState, RootPlace, Selection, Terms, Webhook,
};
pub use policy::{Policy, Setting};
pub use service::{
    AccountId, AccountIdError, FailedProof, NameProof, OrderId, ServiceAccount, ServiceCert, ServiceEvent,
    ServiceHolder, ServiceIssuer, ServiceProfile, ServiceToken,
};
pub use token_options::{IpRange, TokenName, TokenNameError, TokenOptions};
pub(crate) use user_names::Absences;
pub use user_names::{Absence, LoginClient, NameSource};
pub use withdrawal::{AddressClaims, Block, BlockTarget, Incident, Suspendable};
pub(crate) use withdrawal::{Addresses, Suspension};
pub(crate) use workload::DayCount;
pub use workload::{RuleId, WorkloadRule};

/// A credential that admits a holder, or lets it get certificates. An approval is a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Credential {
    /// A token for nodes.
    Token(TokenId),
    /// A token for ACME accounts.
    ServiceToken(TokenId),
    /// An ACME account.
    Account(AccountId),
    /// A rule for a workload.
    Rule(RuleId),
    /// An admission rule, by [`AdmissionRule::id_of`](crate::AdmissionRule::id_of).
    Admission(Sha256),
}

/// The cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    /// The cluster's name.
    pub name: ClusterName,
    /// The lifetimes of its certificates.
    pub settings: Settings,
    /// The URLs at which the cluster publishes its CRLs.
    pub urls: PublicUrls,
    /// The time at which the cluster was initialised.
    pub founded_at: UnixTime,
    /// The current epoch.
    pub epoch: Epoch,
    /// The time of the last change. Later commands never get an earlier time.
    pub last_at: UnixTime,
    /// `None` until the cluster uses the feature `life-cycle`.
    pub life_cycle: Option<LifeCycleState>,
}

/// The base URLs at which the cluster publishes what other programs need to check its certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x24)]
pub struct PublicUrls {
    /// The address in certificates that are signed now.
    pub current: Option<PublicUrl>,
    /// The previous address: a manager may have signed a certificate just before it applied the change.
    pub former: Option<PublicUrl>,
}

impl PublicUrls {
    /// Returns the addresses that a new certificate may contain, the current one first.
    pub(crate) fn accepted(&self) -> [Option<&PublicUrl>; 2] {
        [self.current.as_ref(), self.former.as_ref()]
    }
}

/// A node: its identity, its grant, and the certificates with which it may renew.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x11, events(state, admitted_at, window_from))]
pub struct NodeRecord {
    /// The node's identity.
    pub identity: SpiffeId,
    /// The node's grant for the managers' API.
    pub grant: Grant,
    /// The node's state: active or revoked.
    pub state: NodeState,
    /// DNS names and addresses for its certificates.
    pub sans: Vec<San>,
    /// The node's newest certificate.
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

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum NodeState {
    /// The node belongs to the cluster.
    Active = 1,
    /// The node was revoked.
    Revoked {
        /// The time of the revocation.
        at: UnixTime,
        /// The reason.
        reason: Reason,
    } = 2,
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
    /// The certificate's node.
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

impl RootRecord {
    /// Returns true if the root's key is stored outside the cluster.
    pub fn is_offline(&self) -> bool {
        self.key_sealed.is_empty()
    }

    /// Returns the identifier by which the certificates that the root signs name its key.
    pub fn key_id(&self) -> Vec<u8> {
        certus_pki::Certificate::from_der(&self.der)
            .map_or_else(|_| self.key_hash.key_id().to_vec(), |root| root.key_id())
    }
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
    /// Unknown: the certificate was seen and revoked after a restore, and its content is not on record.
    Unrecorded = 50,
}

/// A token. Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x13, events(created_at, revoked_at), fixed(expires_at))]
pub struct TokenRecord {
    /// The token's public id.
    pub token: TokenId,
    /// The SHA-256 of the token's secret.
    pub secret_hash: Sha256,
    /// The key of the root that the token pins.
    pub root: Sha256,
    /// The role that the token admits.
    pub role: Role,
    /// The only id that the token admits; `None` for any.
    pub id: Option<NodeId>,
    /// DNS names and addresses for the certificates of its nodes.
    pub sans: Vec<San>,
    /// The time at which the token was created.
    pub created_at: UnixTime,
    /// The time at which the token expires.
    pub expires_at: UnixTime,
    /// The number of uses that the token allows.
    pub uses: u32,
    /// The number of uses so far.
    pub used: u32,
    /// The time at which the token was revoked.
    pub revoked_at: Option<UnixTime>,
    /// The token's creator.
    pub by: SpiffeId,
    /// True if the token may replace an existing node of this id that has another key.
    pub replace: bool,
    /// The grant of a client that joins with the token.
    pub grant: Grant,
}

impl TokenRecord {
    /// Returns true if the token can be used at `at`.
    pub fn is_live(&self, at: UnixTime) -> bool {
        self.revoked_at.is_none() && at < self.expires_at && self.used < self.uses
    }

    /// Returns true if `node` has the token's role, and its id if it has one.
    pub(crate) fn admits(&self, node: &SpiffeId) -> bool {
        self.role == node.role && self.id.as_ref().is_none_or(|id| *id == node.id)
    }

    /// Returns the only node that the token admits.
    pub(crate) fn named(&self) -> Option<SpiffeId> {
        Some(SpiffeId { cluster: self.by.cluster.clone(), role: self.role, id: self.id.clone()? })
    }

    /// Returns true if the token admits only `node`.
    pub fn names(&self, node: &SpiffeId) -> bool {
        self.role == node.role && self.id.as_ref() == Some(&node.id)
    }
}

/// A manager: its member number and its issuers. Its node record says whether it is active.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x1c, events(joined_at, removed_at))]
pub struct ManagerRecord {
    /// The manager's member number. Never reused, not even for the same manager with an empty log.
    pub member: u64,
    /// The manager's node.
    pub node: SpiffeId,
    /// The address for managers, workers and operators, `host:port`.
    pub address: String,
    /// True if the manager is, or is to become, a voter.
    pub voter: bool,
    /// The time at which the manager got its member number.
    pub joined_at: UnixTime,
    /// The time at which the manager was removed.
    pub removed_at: Option<UnixTime>,
    /// The manager's current and former issuers, by key.
    pub issuers: Vec<Sha256>,
}

/// An issuer of leaf certificates.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x14, events(added_at), fixed(not_after))]
pub struct IssuerRecord {
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The issuer's certificate.
    pub der: Vec<u8>,
    /// The issuer's subject in DER: the issuer name in its leaf certificates.
    pub subject_der: Vec<u8>,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// True if the issuer's leaf certificates are accepted.
    pub active: bool,
    /// The time at which the issuer was added.
    pub added_at: UnixTime,
}

/// A root.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x15, fixed(not_after))]
pub struct RootRecord {
    /// The SHA-256 of the key's SubjectPublicKeyInfo, which tokens pin.
    pub key_hash: Sha256,
    /// The root's certificate.
    pub der: Vec<u8>,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// True if the root is trusted and can be pinned.
    pub active: bool,
    /// The root's key, encrypted by a manager; empty while it is offline.
    pub key_sealed: Vec<u8>,
}

/// The last replacement of the root. A cluster that never replaced its root has no such record.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x20, events(began_at), fixed(finish_at))]
pub struct RootRotation {
    /// The root that signs issuers.
    pub signing: Sha256,
    /// The root that it replaced, while the rotation can be finished or undone. It is still trusted.
    pub replaced: Option<Sha256>,
    /// The time at which the rotation began.
    pub began_at: UnixTime,
    /// The time at which the rotation finishes by itself.
    pub finish_at: UnixTime,
    /// The root that nodes of the first released version trust for good: the cluster's first one, or the one that
    /// replaced a compromised root. `None` if it is not known.
    pub first: Option<Sha256>,
    /// The root in whose name managers seal the key that decrypts the signing root's key on their disks.
    pub data_key: Sha256,
    /// The trusted roots, and the certificates that lead to them.
    pub trusted: TrustedRoots,
    /// The roots that were trusted before, kept while the rotation can be undone.
    pub before: Option<TrustedRoots>,
}

/// A node and its renewal deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueNode {
    /// The node.
    pub node: SpiffeId,
    /// The deadline.
    pub renew_by: UnixTime,
}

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
    /// The error code if it was refused.
    pub refused: Option<ErrorCode>,
    /// The address from which it was requested; `None` if a manager acted by itself, and in records of older
    /// versions.
    pub from: Option<IpAddr>,
}

/// The subject of an audit record.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Event {
    /// The cluster was initialised.
    Initialised {
        /// The cluster's name.
        cluster: ClusterName,
        /// The key of the cluster's root.
        root: Sha256,
    } = 1,
    /// A token was created.
    TokenCreated {
        /// The token.
        token: TokenId,
        /// The role that the token admits.
        role: Role,
        /// The only id that the token admits.
        id: Option<NodeId>,
        /// The grant of its clients.
        grant: Grant,
        /// The number of uses that the token allows.
        uses: u32,
    } = 2,
    /// A token was revoked.
    TokenRevoked {
        /// The token.
        token: TokenId,
    } = 3,
    /// A node joined.
    Joined {
        /// The node.
        node: SpiffeId,
        /// The token the node used.
        token: TokenId,
        /// The node's certificate.
        cert: CertId,
        /// The number of revoked certificates of the replaced node.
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
    NodeRevoked {
        /// The node.
        node: SpiffeId,
        /// The reason.
        reason: Reason,
    } = 6,
    /// A certificate was revoked.
    CertRevoked {
        /// The certificate.
        cert: CertId,
        /// The reason.
        reason: Reason,
    } = 7,
    /// A manager got its member number and its issuer.
    ManagerRegistered {
        /// The node.
        node: SpiffeId,
        /// The manager's member number; zero if it was refused.
        member: u64,
    } = 10,
    /// A manager set its address.
    ManagerAddressSet {
        /// The manager.
        node: SpiffeId,
    } = 11,
    /// A learner is to become a voter.
    ManagerPromoted {
        /// The manager.
        node: SpiffeId,
    } = 12,
    /// A manager was removed.
    ManagerRemoved {
        /// The manager.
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
    Directed {
        /// The node.
        node: SpiffeId,
        /// The directive.
        directive: Directive,
    } = 8,
    /// An issuer was added.
    IssuerAdded {
        /// SHA-256 of its certificate.
        fingerprint: Sha256,
    } = 9,
    /// The root's key was taken offline.
    RootTakenOffline {
        /// The root's key.
        root: Sha256,
    } = 30,
    /// The root's key was brought back.
    RootBroughtOnline {
        /// The root's key.
        root: Sha256,
    } = 31,
    /// A new root signs.
    RootReplaced {
        /// The former root's key.
        from: Sha256,
        /// The new root's key.
        to: Sha256,
        /// True if the former root was compromised, and is no longer trusted.
        compromised: bool,
    } = 40,
    /// The former root is no longer trusted.
    RootRotationFinished {
        /// The root that signs.
        root: Sha256,
    } = 41,
    /// The former root signs again.
    RootRotationUndone {
        /// The root that is no longer trusted.
        root: Sha256,
    } = 42,
    /// Certificates of a CA outside the cluster are accepted.
    CaAdopted {
        /// The adopted CA's root's key.
        root: Sha256,
        /// The number of its certificates on record.
        certs: u64,
    } = 45,
    /// The cluster publishes the CRL of an adopted CA.
    AdoptedListPublished {
        /// The CA's key.
        ca: Sha256,
        /// True if the cluster has that key.
        has_key: bool,
    } = 44,
    /// Certificates of the adopted CA are no longer accepted.
    AdoptedCaDistrusted {
        /// The adopted CA's root's key; `None` if there was none.
        root: Option<Sha256>,
    } = 46,
    /// A worker renewed with an expired certificate.
    RenewedAfterExpiry {
        /// The expired certificate.
        from: CertId,
        /// The new certificate.
        cert: CertId,
        /// The time at which the old certificate expired.
        expired_at: UnixTime,
    } = 47,
    /// The cluster's policy was changed.
    PolicyChanged {
        /// See [`Policy::recover_within`].
        recover_within: Lifetime,
        /// See [`Policy::forget_after`].
        forget_after: Option<Lifetime>,
    } = 48,
    /// The cluster's policy was changed, since the feature `safe-defaults`.
    PolicySet(Vec<Setting>) = 55,
    /// The cluster publishes its revocation lists elsewhere.
    PublicUrlChanged {
        /// The address in later certificates; `None` if they have none.
        url: Option<PublicUrl>,
    } = 54,
    /// An operator's grant was changed.
    GrantChanged {
        /// The operator.
        node: SpiffeId,
        /// The operator's new grant.
        grant: Grant,
    } = 49,
    /// The cluster was restored from a backup.
    Restored {
        /// The time at which the backup was made.
        made_at: UnixTime,
        /// The epoch of the backup.
        from: Epoch,
        /// The first epoch afterwards.
        to: Epoch,
        /// The number of revoked tokens.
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
    FeatureUsed {
        /// The feature's name.
        feature: String,
    } = 60,
    /// A single manager was started.
    Resumed {
        /// The manager's last epoch.
        from: Epoch,
        /// The epoch at which it continues.
        to: Epoch,
    } = 53,
    /// An unknown certificate was revoked.
    UnrecordedRevoked {
        /// The certificate.
        cert: CertId,
        /// The node that the certificate claimed to belong to.
        node: SpiffeId,
        /// The reason.
        reason: Reason,
    } = 52,
    /// A change concerning services.
    Service(ServiceEvent) = 80,
    /// An event that needs the feature `life-cycle`.
    LifeCycle(LifeCycleEvent) = 90,
}
