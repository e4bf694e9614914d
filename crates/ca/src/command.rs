//! The commands of the replicated log, and their replies.
//!
//! A command contains everything it needs: its proposer adds times, serials and signed certificates, so that
//! every replica reaches the same decision (I2).

pub(crate) mod amendment;
pub(crate) mod file_step;
pub(crate) mod life_cycle;
mod requester;
pub(crate) mod service;

use certus_pki::{
    CertId, ClusterName, Directive, Feature, Grant, PublicUrl, Reason, Sha256, SpiffeId, TokenId, UnixTime,
};
use certus_subjects::format::Persist;
use certus_subjects::managers::RegisterManager;
use certus_subjects::nodes::{JoinRequest, RenewRequest, Target};
use certus_subjects::roots::{AdoptCa, AdoptedIssuer, RotateRoot};
use certus_subjects::settings::{Policy, Settings};
use certus_subjects::tokens::CreateToken;

use amendment::Amendment;
use life_cycle::LifeCycleCommand;
use service::ServiceCommand;

/// One change of the cluster's state, decided by [`decide`](crate::decide::decide) on every replica. Exhaustive on
/// purpose: it lists everything that the log can contain.
///
/// In all commands and events, `by` is the requester, and a root or an issuer is named by the hash of its public key.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x01)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names of most fields say all")]
pub enum Command {
    /// Initialises the cluster. Must be the first command and cannot be repeated.
    Genesis(Genesis) = 1,
    /// Creates a token.
    CreateToken(CreateToken) = 2,
    /// Revokes a token.
    RevokeToken { token: TokenId, by: SpiffeId } = 3,
    /// Records the certificate of a joining node.
    Admit {
        request: JoinRequest,
        planned_at: UnixTime,
        /// The signed certificate.
        der: Vec<u8>,
    } = 4,
    /// Records a renewed certificate.
    Renew {
        request: RenewRequest,
        planned_at: UnixTime,
        /// The signed certificate.
        der: Vec<u8>,
    } = 5,
    /// Revokes a node with all its certificates, or one certificate.
    Revoke {
        /// The node or certificate.
        target: Target,
        reason: Reason,
        by: SpiffeId,
    } = 6,
    /// Sends a directive to a node.
    Direct { node: SpiffeId, directive: Directive, by: SpiffeId } = 7,
    /// Adds an issuer, so that its leaf certificates are accepted.
    AddIssuer {
        /// The issuer's certificate, signed by an active root.
        der: Vec<u8>,
        by: SpiffeId,
    } = 8,
    /// Gives a node of role manager its member number and its issuer. The manager may then replicate and sign.
    RegisterManager(RegisterManager) = 9,
    /// Sets the address of a manager. The first such command gives the first manager its member number.
    SetManagerAddress {
        /// The manager, which is also the requester.
        node: SpiffeId,
        /// The address for the other managers, `host:port`.
        address: String,
    } = 10,
    /// Makes a learner a voter.
    Promote { node: SpiffeId, by: SpiffeId } = 11,
    /// Removes a manager: revokes its node and ends its membership.
    RemoveManager {
        node: SpiffeId,
        /// True if the manager's keys may have leaked. Its issuers are then distrusted at once.
        compromised: bool,
        by: SpiffeId,
    } = 12,
    /// Distrusts the issuers of a removed manager.
    DistrustIssuers {
        /// The member number that the manager had.
        member: u64,
        by: SpiffeId,
    } = 13,
    /// Deletes the encrypted key of the root, which the operator then keeps in a file.
    TakeRootOffline { root: Sha256, by: SpiffeId } = 30,
    /// Stores the root's key again, newly encrypted.
    BringRootOnline {
        root: Sha256,
        /// The root's private key, encrypted by the manager that received it; never decrypted here.
        key_sealed: Vec<u8>,
        by: SpiffeId,
    } = 31,
    /// Replaces the root.
    RotateRoot(RotateRoot) = 40,
    /// Finishes the last root rotation: ends the trust in the previous root.
    FinishRootRotation {
        /// The new root of the rotation. The command is refused if another root signs by then.
        signing: Sha256,
        by: SpiffeId,
    } = 41,
    /// Undoes the last root rotation: the previous root signs again.
    UndoRootRotation {
        /// The new root of the rotation. The command is refused if another root signs by then.
        signing: Sha256,
        by: SpiffeId,
    } = 42,
    /// Imports a CA: accepts its certificates, and records those that it has issued. The command is repeated if the
    /// certificates do not fit into one.
    AdoptCa(AdoptCa) = 45,
    /// Publishes the CRL of the imported root, or of a CA below that root.
    AdoptIssuer { issuer: AdoptedIssuer, by: SpiffeId } = 54,
    /// Distrusts the imported CA.
    DistrustAdoptedCa { by: SpiffeId } = 46,
    /// Changes the cluster's policy.
    SetPolicy { policy: Policy, by: SpiffeId } = 47,
    /// Changes the URL at which the cluster publishes its CRLs.
    SetPublicUrl {
        /// The URL in later certificates; `None` for no URL.
        url: Option<PublicUrl>,
        by: SpiffeId,
    } = 49,
    /// Changes an operator's grant.
    SetGrant { node: SpiffeId, grant: Grant, by: SpiffeId } = 48,
    /// A restore, as earlier versions wrote it. See [`LifeCycleCommand::BeginGeneration`]. By a manager.
    Restore {
        /// The time at which the backup was made.
        made_at: UnixTime,
        by: SpiffeId,
    } = 50,
    /// A recovery, as earlier versions wrote it. See [`LifeCycleCommand::BeginGeneration`]. By a manager.
    Recover { by: SpiffeId } = 51,
    /// Permits the log and the state to use a feature.
    UseFeature {
        feature: String,
        /// The member numbers of the managers that support the feature. The command is refused if a manager is missing.
        members: Vec<u64>,
        /// The manager that asked the others.
        by: SpiffeId,
    } = 60,
    /// [`Command::RegisterManager`] for a manager that states its features. Required once any feature is in
    /// use.
    RegisterManagerWithFeatures { registration: RegisterManager, features: Vec<String> } = 61,
    /// Skips every revision that a single manager may have used before an older copy of its data was
    /// restored. By a manager.
    Resume { by: SpiffeId } = 53,
    /// Revokes an unknown certificate: one issued after the backup from which the cluster was restored.
    RevokeUnrecorded {
        /// The known facts about the certificate.
        cert: UnrecordedCert,
        reason: Reason,
        by: SpiffeId,
    } = 52,
    /// A command about applications and ACME clients.
    Service(ServiceCommand) = 80,
    /// A life-cycle command.
    LifeCycle(LifeCycleCommand) = 90,
    /// Changes some fields of a record, and keeps the others.
    Amend { amendment: Amendment, by: SpiffeId } = 91,
}

impl Command {
    /// Returns the feature that a manager needs in order to decode this command; `None` if the first released
    /// version can. The command is not proposed before the feature is in use. A new kind of command must name its
    /// feature here.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Command::Resume { .. } => Some(Feature::Resume),
            Command::RotateRoot(_)
            | Command::FinishRootRotation { .. }
            | Command::UndoRootRotation { .. } => Some(Feature::RootRotation),
            Command::AdoptCa(_) | Command::DistrustAdoptedCa { .. } => Some(Feature::AdoptedCa),
            Command::AdoptIssuer { .. } => Some(Feature::AdoptedLists),
            Command::CreateToken(create) if create.is_for_client_without_grant() => {
                Some(Feature::SafeDefaults)
            }
            Command::SetGrant { grant: Grant::None, .. } => Some(Feature::SafeDefaults),
            Command::SetPolicy { .. } | Command::SetGrant { .. } => Some(Feature::ClusterPolicy),
            Command::SetPublicUrl { .. } => Some(Feature::PublicUrl),
            Command::Amend { .. } => Some(Feature::SafeDefaults),
            Command::Service(command) => Some(command.feature()),
            Command::LifeCycle(command) => command.feature(),
            // These two commands enable features. The first is proposed only if every manager supports features, and
            // the second only after the first.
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

/// A certificate that one of the cluster's issuers signed but that is not in the database. A manager saw it in a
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
    /// The lifetimes of the cluster's certificates.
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
