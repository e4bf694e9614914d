//! The commands of the replicated log, and their replies.
//!
//! A command contains everything it needs: its proposer adds times, serials and signed certificates, so that
//! every replica reaches the same decision (I2).

mod amendment;
mod life_cycle;
mod requester;
mod service;
mod settings;

use certus_pki::{
    CertId, ClusterName, Directive, Epoch, Feature, Grant, LeafPlan, Lifetime, NodeId, PublicKey, PublicUrl,
    Reason, Role, San, Sha256, SpiffeId, TokenId, UnixTime,
};

use crate::format::Persist;
use crate::record::{AdoptedCert, AdoptedIssuer, Policy};

pub use crate::record::settings::Settings;
pub use amendment::Amendment;
pub use life_cycle::{BeginGeneration, LifeCycleCommand, RuleRequest};
pub use service::{
    AccountChange, CreateServiceToken, ProofOutcome, ServiceCommand, ServiceReply, ServiceRequest,
};
pub use settings::check_settings;

/// One change of the cluster's state, decided by [`decide`](crate::decide) on every replica. Exhaustive on
/// purpose: it lists everything that the log can contain.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x01)]
#[repr(u8)]
pub enum Command {
    /// Initialises the cluster. Must be the first command and cannot be repeated.
    Genesis(Genesis) = 1,
    /// Creates a token.
    CreateToken(CreateToken) = 2,
    /// Revokes a token.
    RevokeToken {
        /// The token.
        token: TokenId,
        /// The requesting identity.
        by: SpiffeId,
    } = 3,
    /// Records the certificate of a joining node.
    Admit {
        /// The node's request.
        request: JoinRequest,
        /// The time at which its certificate was planned.
        planned_at: UnixTime,
        /// The signed certificate.
        der: Vec<u8>,
    } = 4,
    /// Records a renewed certificate.
    Renew {
        /// The node's request.
        request: RenewRequest,
        /// The time at which its certificate was planned.
        planned_at: UnixTime,
        /// The signed certificate.
        der: Vec<u8>,
    } = 5,
    /// Revokes a node with all its certificates, or one certificate.
    Revoke {
        /// The node or certificate.
        target: Target,
        /// The reason.
        reason: Reason,
        /// The requesting identity.
        by: SpiffeId,
    } = 6,
    /// Sends a directive to a node.
    Direct {
        /// The node.
        node: SpiffeId,
        /// The directive.
        directive: Directive,
        /// The requesting identity.
        by: SpiffeId,
    } = 7,
    /// Adds an issuer whose leaf certificates are accepted.
    AddIssuer {
        /// The issuer's certificate, signed by an active root.
        der: Vec<u8>,
        /// The requesting identity.
        by: SpiffeId,
    } = 8,
    /// Gives a node of role manager its member number and its issuer. It may then replicate and sign.
    RegisterManager(RegisterManager) = 9,
    /// Sets the address of a manager. The first such command gives the first manager its member number.
    SetManagerAddress {
        /// The manager, which sends this itself.
        node: SpiffeId,
        /// The address for the other managers, `host:port`.
        address: String,
    } = 10,
    /// Makes a learner a voter.
    Promote {
        /// The manager.
        node: SpiffeId,
        /// The requesting identity.
        by: SpiffeId,
    } = 11,
    /// Removes a manager: revokes its node and ends its membership.
    RemoveManager {
        /// The manager.
        node: SpiffeId,
        /// True if the manager's keys may have leaked. Its issuers are then distrusted at once.
        compromised: bool,
        /// The requesting identity.
        by: SpiffeId,
    } = 12,
    /// Distrusts the issuers of a removed manager.
    DistrustIssuers {
        /// The manager's former member number.
        member: u64,
        /// The requesting identity.
        by: SpiffeId,
    } = 13,
    /// Deletes the encrypted key of the root, which the operator then keeps in a file.
    TakeRootOffline {
        /// The root's key.
        root: Sha256,
        /// The requesting identity.
        by: SpiffeId,
    } = 30,
    /// Stores the root's key again, newly encrypted.
    BringRootOnline {
        /// The root's key.
        root: Sha256,
        /// The root's private key, encrypted by the manager that received it; never decrypted here.
        key_sealed: Vec<u8>,
        /// The requesting identity.
        by: SpiffeId,
    } = 31,
    /// Replaces the root.
    RotateRoot(RotateRoot) = 40,
    /// Finishes the last root rotation: ends the trust in the replaced root.
    FinishRootRotation {
        /// The new root of the rotation. The command is refused if another root signs by then.
        signing: Sha256,
        /// The requesting identity.
        by: SpiffeId,
    } = 41,
    /// Undoes the last root rotation: the replaced root signs again.
    UndoRootRotation {
        /// The new root of the rotation. The command is refused if another root signs by then.
        signing: Sha256,
        /// The requesting identity.
        by: SpiffeId,
    } = 42,
    /// Accepts certificates of a CA outside the cluster, and records those that it issued. Repeated for more
    /// certificates than fit into one command.
    AdoptCa(AdoptCa) = 45,
    /// Publishes the CRL of the adopted root, or of a CA below it.
    AdoptIssuer {
        /// The CA.
        issuer: AdoptedIssuer,
        /// The requesting identity.
        by: SpiffeId,
    } = 54,
    /// Ends the trust in the adopted CA.
    DistrustAdoptedCa {
        /// The requesting identity.
        by: SpiffeId,
    } = 46,
    /// Changes the cluster's policy.
    SetPolicy {
        /// The whole policy.
        policy: Policy,
        /// The requesting identity.
        by: SpiffeId,
    } = 47,
    /// Changes the address at which the cluster publishes its revocation lists.
    SetPublicUrl {
        /// The address in later certificates; `None` if they have none.
        url: Option<PublicUrl>,
        /// The requesting identity.
        by: SpiffeId,
    } = 49,
    /// Changes an operator's grant.
    SetGrant {
        /// The operator.
        node: SpiffeId,
        /// The operator's grant.
        grant: Grant,
        /// The requesting identity.
        by: SpiffeId,
    } = 48,
    /// A restore, as earlier versions wrote it. See [`BeginGeneration`].
    Restore {
        /// The time at which the backup was made.
        made_at: UnixTime,
        /// The restored manager.
        by: SpiffeId,
    } = 50,
    /// A recovery, as earlier versions wrote it. See [`BeginGeneration`].
    Recover {
        /// The manager.
        by: SpiffeId,
    } = 51,
    /// Permits the log and the state to use a feature.
    UseFeature {
        /// The feature's name.
        feature: String,
        /// The member numbers of the managers that support it. Refused unless these are all managers.
        members: Vec<u64>,
        /// The manager that asked the others.
        by: SpiffeId,
    } = 60,
    /// [`Command::RegisterManager`] for a manager that states its features. Required once any feature is in
    /// use.
    RegisterManagerWithFeatures {
        /// The manager.
        registration: RegisterManager,
        /// The names of its features.
        features: Vec<String>,
    } = 61,
    /// Skips every revision that a single manager may have used before an older copy of its data was
    /// restored.
    Resume {
        /// The manager.
        by: SpiffeId,
    } = 53,
    /// Revokes an unknown certificate: one issued after the backup from which the cluster was restored.
    RevokeUnrecorded {
        /// The known facts about the certificate.
        cert: UnrecordedCert,
        /// The reason.
        reason: Reason,
        /// The requesting identity.
        by: SpiffeId,
    } = 52,
    /// A command about external clients, which get their certificates over ACME.
    Service(ServiceCommand) = 80,
    /// An event in the life of the cluster.
    LifeCycle(LifeCycleCommand) = 90,
    /// Changes a part of a record, and keeps the rest.
    Amend {
        /// The change.
        amendment: Amendment,
        /// The requesting identity.
        by: SpiffeId,
    } = 91,
}

impl Command {
    /// Returns the feature that a manager needs in order to decode this command; `None` if the first released
    /// version can. The command is not proposed before the feature is in use. A new kind of command names its
    /// feature here.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Command::Resume { .. } => Some(Feature::Resume),
            Command::RotateRoot(_)
            | Command::FinishRootRotation { .. }
            | Command::UndoRootRotation { .. } => Some(Feature::RootRotation),
            Command::AdoptCa(_) | Command::DistrustAdoptedCa { .. } => Some(Feature::AdoptedCa),
            Command::AdoptIssuer { .. } => Some(Feature::AdoptedLists),
            Command::SetPolicy { .. } | Command::SetGrant { .. } => Some(Feature::ClusterPolicy),
            Command::SetPublicUrl { .. } => Some(Feature::PublicUrl),
            Command::Amend { .. } => Some(Feature::SafeDefaults),
            Command::Service(command) => Some(command.feature()),
            Command::LifeCycle(command) => command.feature(),
            // These two enable features: the first is only proposed if every manager supports features, and
            // the second only after it.
            Command::UseFeature { .. } | Command::RegisterManagerWithFeatures { .. } => None,
            Command::Genesis(_)
            | Command::CreateToken(_)
            | Command::RevokeToken { .. }
            | Command::Admit { .. }
            | Command::Renew { .. }
            | Command::Revoke { .. }
            | Command::Direct { .. }
            | Command::AddIssuer { .. }
            | Command::RegisterManager(_)
            | Command::SetManagerAddress { .. }
            | Command::Promote { .. }
            | Command::RemoveManager { .. }
            | Command::DistrustIssuers { .. }
            | Command::TakeRootOffline { .. }
            | Command::BringRootOnline { .. }
            | Command::Restore { .. }
            | Command::Recover { .. }
            | Command::RevokeUnrecorded { .. } => None,
        }
    }
}

/// A node of role manager that is to replicate and sign.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RegisterManager {
    /// The node.
    pub node: SpiffeId,
    /// The address for the other managers, `host:port`.
    pub address: String,
    /// The manager's issuer's certificate, signed by an active root.
    pub issuer_der: Vec<u8>,
    /// True if the manager becomes a voter after it has caught up.
    pub voter: bool,
    /// The manager that signed the issuer.
    pub by: SpiffeId,
}

/// A new root, with the certificates that the new and the former root signed.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RotateRoot {
    /// The key of the replaced root. The command is refused if another root signs by then.
    pub replaces: Sha256,
    /// The new root.
    pub root_der: Vec<u8>,
    /// The root's private key, encrypted by a manager; never decrypted here.
    pub key_sealed: Vec<u8>,
    /// True if the new root's key is encrypted under another data key than the former root's key.
    pub has_new_data_key: bool,
    /// The cross-certificate: the new root, signed by the former one. `None` if the former root is compromised: then it
    /// is distrusted, and tokens that pin it are revoked.
    pub cross: Option<Vec<u8>>,
    /// The issuers whose leaves are accepted, signed by the new root.
    pub issuers: Vec<Vec<u8>>,
    /// The time at which the rotation finishes by itself.
    pub finish_at: UnixTime,
    /// The requesting identity.
    pub by: SpiffeId,
}

/// A CA outside the cluster, with certificates that it issued.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct AdoptCa {
    /// The adopted CA's root.
    pub root_der: Vec<u8>,
    /// The cross-certificate: the cluster's root, signed by the adopted root. External clients that trust only the
    /// adopted CA then accept the cluster's nodes.
    pub cross: Option<Vec<u8>>,
    /// The certificates that the CA issued.
    pub certs: Vec<AdoptedCert>,
    /// The requesting identity.
    pub by: SpiffeId,
}

/// A certificate that one of the cluster's issuers signed but that is not on record; a manager saw it in a
/// handshake.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct UnrecordedCert {
    /// The certificate's issuer and serial.
    pub cert: CertId,
    /// The node that the certificate claims to belong to.
    pub node: SpiffeId,
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The end of the validity period.
    pub not_after: UnixTime,
}

/// The initial content of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Genesis {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// The lifetimes of its certificates.
    pub settings: Settings,
    /// The cluster's root.
    pub root_der: Vec<u8>,
    /// The root's key, encrypted by the first manager; never decrypted here.
    pub root_key_sealed: Vec<u8>,
    /// The first manager's issuer.
    pub issuer_der: Vec<u8>,
    /// The first manager's leaf certificate.
    pub manager_der: Vec<u8>,
    /// The operator's client certificate, with the grant `admin`.
    pub operator_der: Vec<u8>,
    /// Incremented by every restore from a backup; zero for a new cluster.
    pub generation: u64,
}

/// The properties of a new token.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct CreateToken {
    /// The SHA-256 of the token's secret.
    pub secret_hash: Sha256,
    /// The key of the active root that the token pins.
    pub root: Sha256,
    /// The role that the token admits.
    pub role: Role,
    /// The only id that the token admits; `None` for any.
    pub id: Option<NodeId>,
    /// DNS names and addresses for the certificates of its nodes.
    pub sans: Vec<San>,
    /// The token's lifetime.
    pub ttl: Lifetime,
    /// The number of uses that the token allows.
    pub uses: u32,
    /// True if the token may replace an existing node of this id that has another key.
    pub replace: bool,
    /// The grant of a client that joins with the token.
    pub grant: Grant,
    /// The requesting identity.
    pub by: SpiffeId,
}

/// The request of a joining node.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct JoinRequest {
    /// The SHA-256 of the token's secret.
    pub secret_hash: Sha256,
    /// The requested role.
    pub role: Role,
    /// The requested id.
    pub id: NodeId,
    /// The node's public key, with proof of possession.
    pub public_key: PublicKey,
}

/// The request of a renewing node.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RenewRequest {
    /// The node.
    pub node: SpiffeId,
    /// The certificate that the node authenticated with.
    pub from: CertId,
    /// The node's new public key, with proof of possession.
    pub public_key: PublicKey,
}

/// The object of a revocation.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Target {
    /// A node with all its certificates.
    Node(SpiffeId) = 1,
    /// One certificate.
    Cert(CertId) = 2,
}

/// The decision on a certificate request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IssueDecision {
    /// A new certificate, to be signed according to this plan.
    New(LeafPlan),
    /// The certificate that was issued for the same request before.
    Existing {
        /// The certificate.
        der: Vec<u8>,
    },
}

/// The reply to a command that was carried out.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x02)]
#[repr(u8)]
pub enum Reply {
    /// The cluster is initialised.
    Initialised {
        /// The cluster's first epoch.
        epoch: Epoch,
    } = 1,
    /// The token was created.
    TokenCreated {
        /// The token's public id.
        token: TokenId,
        /// The time at which the token expires.
        expires_at: UnixTime,
    } = 2,
    /// The token was revoked.
    TokenRevoked {
        /// The token.
        token: TokenId,
    } = 3,
    /// The node was admitted with this certificate.
    Admitted(Issued) = 4,
    /// The node got this new certificate.
    Renewed(Issued) = 5,
    /// A certificate of the adopted CA was revoked.
    AdoptedCertRevoked {
        /// The certificate.
        cert: CertId,
        /// The revision of the change.
        revision: u64,
    } = 45,
    /// The policy, the public address or a grant was changed.
    PolicyChanged = 47,
    /// Certificates were revoked.
    Revoked {
        /// The node of the certificates.
        node: SpiffeId,
        /// The certificates.
        certs: Vec<CertId>,
        /// The revision of the change.
        revision: u64,
    } = 6,
    /// The directive was recorded.
    Directed {
        /// The revision of the change.
        revision: u64,
    } = 7,
    /// Leaf certificates of the issuer are accepted.
    IssuerAdded {
        /// The issuer's key.
        key_hash: Sha256,
        /// The revision of the change.
        revision: u64,
    } = 8,
    /// The manager has a member number, and its issuer is accepted.
    ManagerRegistered {
        /// The manager's member number, which is never reused.
        member: u64,
        /// The revision of the change.
        revision: u64,
    } = 9,
    /// The manager's address was set.
    ManagerAddressSet {
        /// The manager's member number.
        member: u64,
    } = 10,
    /// The manager will become a voter.
    Promoted {
        /// The manager's member number.
        member: u64,
    } = 11,
    /// The manager was removed.
    ManagerRemoved {
        /// The manager's member number, if it had one.
        member: Option<u64>,
        /// The manager's revoked certificates.
        certs: Vec<CertId>,
        /// The revision of the change.
        revision: u64,
    } = 12,
    /// Issuers were distrusted.
    IssuersDistrusted {
        /// The issuers.
        issuers: Vec<Sha256>,
        /// The revision of the change.
        revision: u64,
    } = 13,
    /// The cluster has deleted the root's key.
    RootTakenOffline {
        /// The root's key.
        root: Sha256,
    } = 30,
    /// The cluster has the root's key again.
    RootBroughtOnline {
        /// The root's key.
        root: Sha256,
    } = 31,
    /// Other roots are trusted.
    RootsReplaced {
        /// The root that signs now.
        signing: Sha256,
        /// The revision of the change.
        revision: u64,
        /// The number of revoked tokens.
        tokens: u64,
    } = 40,
    /// A new generation began after a restore.
    Restored {
        /// The new generation's first epoch.
        epoch: Epoch,
        /// The number of revoked tokens.
        tokens: u64,
    } = 50,
    /// A new generation began with a single manager.
    Recovered {
        /// The new generation's first epoch.
        epoch: Epoch,
    } = 51,
    /// The log and the state may use a feature.
    FeatureUsed {
        /// The feature's name.
        feature: String,
    } = 60,
    /// A single manager continues.
    Resumed {
        /// The epoch at which it continues.
        epoch: Epoch,
    } = 53,
    /// The reply to a [`ServiceCommand`].
    Service(ServiceReply) = 80,
    /// A [`LifeCycleCommand`] was carried out. [`preview`](crate::preview) returns its effects.
    Done {
        /// The revision after the command.
        revision: u64,
    } = 90,
}

/// A recorded certificate, which may be sent (I4).
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Issued {
    /// The certificate's node.
    pub node: SpiffeId,
    /// The certificate's issuer and serial.
    pub cert: CertId,
    /// The certificate.
    pub der: Vec<u8>,
    /// True if the certificate was issued for an earlier attempt of the same request. The certificate in the
    /// current command is then not on record and must not be sent.
    pub existing: bool,
}
