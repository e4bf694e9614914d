//! The replies to commands.

use certus_pki::{CertId, Epoch, LeafPlan, Sha256, SpiffeId, TokenId, UnixTime};

use super::Refusal;
use crate::apps::AccountId;
use crate::format::{Document, Persist};

/// The decision on a certificate request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IssueDecision {
    /// A new certificate, to be signed according to this plan.
    New(LeafPlan),
    /// The certificate that was issued for the same request before.
    Existing { der: Vec<u8> },
}

/// The reply to a command that was carried out.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x02)]
#[repr(u8)]
pub enum Reply {
    /// The cluster is initialised.
    Initialised { epoch: Epoch } = 1,
    /// The token was created.
    TokenCreated { token: TokenId, expires_at: UnixTime } = 2,
    /// The token was revoked.
    TokenRevoked { token: TokenId } = 3,
    /// The node was enrolled with this certificate.
    Admitted(Issued) = 4,
    /// The node got this new certificate.
    Renewed(Issued) = 5,
    /// A certificate of the imported CA was revoked.
    AdoptedCertRevoked { cert: CertId, revision: u64 } = 45,
    /// The policy, the public address or a grant was changed.
    PolicyChanged = 47,
    /// Certificates were revoked.
    Revoked { node: SpiffeId, certs: Vec<CertId>, revision: u64 } = 6,
    /// The directive was recorded.
    Directed { revision: u64 } = 7,
    /// Leaf certificates of the issuer are accepted.
    IssuerAdded { key_hash: Sha256, revision: u64 } = 8,
    /// The manager has a member number, and its issuer is accepted.
    ManagerRegistered {
        /// The manager's member number, which is never reused.
        member: u64,
        revision: u64,
    } = 9,
    /// The manager's address was set.
    ManagerAddressSet { member: u64 } = 10,
    /// The manager will become a voter.
    Promoted { member: u64 } = 11,
    /// The manager was removed.
    ManagerRemoved {
        /// The manager's member number, if it had one.
        member: Option<u64>,
        certs: Vec<CertId>,
        revision: u64,
    } = 12,
    /// Issuers were distrusted.
    IssuersDistrusted { issuers: Vec<Sha256>, revision: u64 } = 13,
    /// The cluster has deleted the root's key.
    RootTakenOffline { root: Sha256 } = 30,
    /// The cluster has the root's key again.
    RootBroughtOnline { root: Sha256 } = 31,
    /// Other roots are trusted.
    RootsReplaced {
        /// The root that signs now.
        signing: Sha256,
        revision: u64,
        tokens: u64,
    } = 40,
    /// A new generation began after a restore.
    Restored {
        /// The new generation's first epoch.
        epoch: Epoch,
        tokens: u64,
    } = 50,
    /// A new generation began with a single manager.
    Recovered {
        /// The new generation's first epoch.
        epoch: Epoch,
    } = 51,
    /// The log and the state may use a feature.
    FeatureUsed { feature: String } = 60,
    /// A single manager continues.
    Resumed {
        /// The epoch at which it continues.
        epoch: Epoch,
    } = 53,
    /// The reply to a `ServiceCommand`.
    Service(ServiceReply) = 80,
    /// A `LifeCycleCommand` was carried out. `preview` returns its effects.
    Done {
        /// The revision after the command.
        revision: u64,
    } = 90,
}

/// A recorded certificate, which may be sent (I4).
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Issued {
    pub node: SpiffeId,
    /// The certificate's issuer and serial.
    pub cert: CertId,
    /// The certificate.
    pub der: Vec<u8>,
    /// True if the certificate was issued for an earlier attempt of the same request. The certificate in the
    /// current command is then not recorded and must not be sent.
    pub existing: bool,
}

/// The reply to a `ServiceCommand`.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum ServiceReply {
    /// The token was created.
    TokenCreated {
        token: TokenId,
        /// The time until which the token can create accounts.
        expires_at: UnixTime,
    } = 1,
    /// The manager may sign with this issuer.
    IssuerAdded { key_hash: Sha256 } = 2,
    /// The account was created, existed before, or was changed.
    Account {
        account: AccountId,
        /// True if this command created the account.
        created: bool,
    } = 3,
    /// The outcome of a validation is recorded.
    ProofRecorded = 4,
    /// The certificate is recorded, and may be sent (I4).
    Issued {
        /// The certificate's issuer and serial.
        cert: CertId,
        der: Vec<u8>,
        /// True if an earlier attempt of the same request already got this certificate.
        existing: bool,
    } = 5,
    /// The certificate's owner sees the request at its next ARI poll.
    RenewalRequested { cert: CertId } = 6,
    /// The certificate was revoked.
    Revoked { cert: CertId, revision: u64 } = 7,
    /// The rules of a workload were changed.
    RulesChanged { revision: u64 } = 8,
    /// The valid certificates with a name were revoked, the newest first.
    NameRevoked { certs: Vec<CertId>, revision: u64 } = 9,
}

impl Document for Result<Reply, Refusal> {
    const KIND: u8 = 0x04;
}
