//! Commands about applications and ACME clients.

use certus_pki::{CertId, Feature, NodeId, PublicKey, Reason, San, SpiffeId, TokenId, UnixTime};
use certus_subjects::apps::{
    AccountChange, AccountId, AuthorizationId, AuthorizationOutcome, OrderId, ProofOutcome, ServiceHolder,
    ServiceRequest,
};
use certus_subjects::format::Persist;
use certus_subjects::tokens::{CreateServiceToken, TokenOptions};

/// A command about applications or ACME clients. Every such command needs the feature
/// [`Services`](certus_pki::Feature::Services).
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names of most fields say all")]
pub enum ServiceCommand {
    /// Creates EAB credentials.
    CreateToken(CreateServiceToken) = 1,
    /// Creates EAB credentials that have options, or no expiry.
    CreateTokenWith {
        /// The properties that every token has.
        create: CreateServiceToken,
        options: TokenOptions,
        /// True if the token does not expire. Its `ttl` is ignored then.
        until_revoked: bool,
    } = 12,
    /// Adds a manager's issuer for applications, or replaces its certificate after a root rotation. By a manager.
    AddIssuer {
        /// The issuer's certificate, signed by the root that signs now.
        der: Vec<u8>,
        by: SpiffeId,
    } = 2,
    /// Creates an account. Has no effect if an account with this key exists.
    CreateAccount {
        token: TokenId,
        public_key: PublicKey,
        /// The account's contact URLs.
        contacts: Vec<String>,
        /// The manager that has checked the request.
        by: SpiffeId,
    } = 3,
    /// Changes an account.
    ChangeAccount {
        account: AccountId,
        change: AccountChange,
        /// The manager that has checked the request, or an operator.
        by: SpiffeId,
    } = 4,
    /// Records the outcome of a validation: whether an account controls a name.
    RecordProof {
        account: AccountId,
        /// The order for which the name was validated.
        order: OrderId,
        name: San,
        outcome: ProofOutcome,
        /// The manager that validated the name.
        by: SpiffeId,
    } = 5,
    /// Records the outcome of an authorization, and with it whether the account controls the name. With the feature
    /// `life-cycle` this replaces [`RecordProof`](Self::RecordProof).
    RecordAuthorization {
        id: AuthorizationId,
        outcome: AuthorizationOutcome,
        /// The manager that has checked the request.
        by: SpiffeId,
    } = 9,
    /// Records the certificate of an application.
    Issue {
        request: ServiceRequest,
        planned_at: UnixTime,
        /// The signed certificate.
        der: Vec<u8>,
        by: SpiffeId,
    } = 6,
    /// Asks the owner of a certificate to renew it now.
    RequestRenewal { cert: CertId, by: SpiffeId } = 7,
    /// Revokes a certificate at the request of its owner.
    Revoke {
        cert: CertId,
        reason: Reason,
        /// The requesting account; `None` if the request is signed with the certificate's key.
        account: Option<AccountId>,
        /// The manager that has checked the request.
        by: SpiffeId,
    } = 8,
    /// Revokes all valid certificates with a name or an e-mail address, in one revision. There may be none left.
    RevokeNamed {
        name: String,
        /// The newest of them when the command was proposed, for the audit record of a refusal.
        newest: CertId,
        reason: Reason,
        by: SpiffeId,
    } = 14,
    /// Adds rules for a workload, and confirms those that exist and are suspended.
    AllowWorkload {
        workload: NodeId,
        /// The patterns of the workers' ids.
        nodes: Vec<String>,
        by: SpiffeId,
    } = 10,
    /// Confirms the suspended rules of all workloads that were allowed before a time. By an admin.
    ConfirmRules {
        /// The earliest time at which the compromise can have begun.
        unchanged_since: UnixTime,
        by: SpiffeId,
    } = 13,
    /// Removes rules of a workload, and revokes its certificates on the workers that no remaining rule matches.
    ForbidWorkload {
        workload: NodeId,
        /// The patterns of these rules; empty for all.
        nodes: Vec<String>,
        by: SpiffeId,
    } = 11,
}

impl ServiceCommand {
    /// Returns the newest feature that the command needs.
    pub(crate) fn feature(&self) -> Feature {
        match self {
            ServiceCommand::Issue { request, .. } if matches!(request.holder, ServiceHolder::Pod { .. }) => {
                Feature::PodCertificates
            }
            ServiceCommand::Issue { request, .. } if !request.holder.emails().is_empty() => {
                Feature::EmailNames
            }
            ServiceCommand::Issue { request, .. } if request.holder.requester().is_some() => {
                Feature::OtherPrograms
            }
            ServiceCommand::CreateTokenWith { .. }
            | ServiceCommand::AllowWorkload { .. }
            | ServiceCommand::ConfirmRules { .. }
            | ServiceCommand::ForbidWorkload { .. } => Feature::OtherPrograms,
            ServiceCommand::RecordAuthorization { .. } => Feature::LifeCycle,
            ServiceCommand::RevokeNamed { .. } => Feature::SafeDefaults,
            _ => Feature::Services,
        }
    }

    /// Returns the requesting identity.
    pub(crate) fn by(&self) -> &SpiffeId {
        match self {
            ServiceCommand::CreateToken(create) | ServiceCommand::CreateTokenWith { create, .. } => {
                &create.by
            }
            ServiceCommand::Issue { request, by, .. } => request.holder.requester().unwrap_or(by),
            ServiceCommand::AddIssuer { by, .. }
            | ServiceCommand::CreateAccount { by, .. }
            | ServiceCommand::ChangeAccount { by, .. }
            | ServiceCommand::RecordProof { by, .. }
            | ServiceCommand::RecordAuthorization { by, .. }
            | ServiceCommand::AllowWorkload { by, .. }
            | ServiceCommand::ConfirmRules { by, .. }
            | ServiceCommand::ForbidWorkload { by, .. }
            | ServiceCommand::RequestRenewal { by, .. }
            | ServiceCommand::RevokeNamed { by, .. }
            | ServiceCommand::Revoke { by, .. } => by,
        }
    }
}
