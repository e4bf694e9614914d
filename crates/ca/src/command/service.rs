//! Commands about services, which get their certificates over ACME, and their replies.

use certus_pki::{
    CertId, Feature, Lifetime, NodeId, PublicKey, Reason, San, Sha256, SpiffeId, TokenId, UnixTime,
};

use crate::format::Persist;
use crate::record::{
    AccountId, AuthorizationId, AuthorizationOutcome, OrderId, ServiceHolder, ServiceProfile, TokenOptions,
};

/// One change about services. All of them need the feature
/// [`Services`](certus_pki::Feature::Services).
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum ServiceCommand {
    /// Creates a token for ACME accounts.
    CreateToken(CreateServiceToken) = 1,
    /// Creates a token for ACME accounts that has options, or no expiry.
    CreateTokenWith {
        /// The properties that every token has.
        create: CreateServiceToken,
        /// The options.
        options: TokenOptions,
        /// True if the token does not expire. Its `ttl` is ignored then.
        until_revoked: bool,
    } = 12,
    /// Adds a manager's issuer for services, or replaces its certificate after the root was replaced.
    AddIssuer {
        /// The issuer's certificate, signed by the root that signs now.
        der: Vec<u8>,
        /// The manager.
        by: SpiffeId,
    } = 2,
    /// Creates an account. Has no effect if an account with this key exists.
    CreateAccount {
        /// The token that admits it.
        token: TokenId,
        /// The account's key, which has signed the request.
        public_key: PublicKey,
        /// The account's contact URLs.
        contacts: Vec<String>,
        /// The manager that has checked the request.
        by: SpiffeId,
    } = 3,
    /// Changes an account.
    ChangeAccount {
        /// The account.
        account: AccountId,
        /// The change.
        change: AccountChange,
        /// The manager that has checked the request, or an operator.
        by: SpiffeId,
    } = 4,
    /// Records the outcome of a validation: whether an account controls a name.
    RecordProof {
        /// The account.
        account: AccountId,
        /// The order for which the name was validated.
        order: OrderId,
        /// The name.
        name: San,
        /// The outcome.
        outcome: ProofOutcome,
        /// The manager that validated the name.
        by: SpiffeId,
    } = 5,
    /// Records the outcome of an authorization, and with it whether the account controls the name. With the feature
    /// `life-cycle` this replaces [`RecordProof`](Self::RecordProof).
    RecordAuthorization {
        /// The authorization.
        id: AuthorizationId,
        /// The outcome.
        outcome: AuthorizationOutcome,
        /// The manager that has checked the request.
        by: SpiffeId,
    } = 9,
    /// Records the certificate of a service.
    Issue {
        /// The request.
        request: ServiceRequest,
        /// The time at which the certificate was planned.
        planned_at: UnixTime,
        /// The signed certificate.
        der: Vec<u8>,
        /// The manager that has signed it.
        by: SpiffeId,
    } = 6,
    /// Asks the holder of a certificate to renew it now.
    RequestRenewal {
        /// The certificate.
        cert: CertId,
        /// The requesting identity.
        by: SpiffeId,
    } = 7,
    /// Revokes a certificate at the request of its holder.
    Revoke {
        /// The certificate.
        cert: CertId,
        /// The reason.
        reason: Reason,
        /// The account that requests it; `None` if the certificate's own key does.
        account: Option<AccountId>,
        /// The manager that has checked the request.
        by: SpiffeId,
    } = 8,
    /// Adds rules for a workload, and confirms those of them that are suspended.
    AllowWorkload {
        /// The workload.
        workload: NodeId,
        /// The patterns of the workers' ids.
        nodes: Vec<String>,
        /// The operator.
        by: SpiffeId,
    } = 10,
    /// Confirms the suspended rules of all workloads that were allowed before a time.
    ConfirmRules {
        /// The earliest time of the intrusion.
        unchanged_since: UnixTime,
        /// The admin.
        by: SpiffeId,
    } = 13,
    /// Removes rules of a workload, and revokes its certificates on the workers that no rule is left for.
    ForbidWorkload {
        /// The workload.
        workload: NodeId,
        /// The patterns of these rules; empty for all.
        nodes: Vec<String>,
        /// The operator.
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
            | ServiceCommand::Revoke { by, .. } => by,
        }
    }
}

/// The properties of a new token for services.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct CreateServiceToken {
    /// The token's random id.
    pub token: TokenId,
    /// The names that its accounts may have.
    pub names: Vec<San>,
    /// True if the accounts get certificates for these names without validation.
    pub proven: bool,
    /// The period in which the token admits accounts.
    pub ttl: Lifetime,
    /// The number of accounts that the token admits.
    pub uses: u32,
    /// The requesting identity.
    pub by: SpiffeId,
}

/// A change of an account.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum AccountChange {
    /// Replaces the account key.
    Key(PublicKey) = 1,
    /// Replaces the contacts.
    Contacts(Vec<String>) = 2,
    /// Deactivates the account.
    Deactivate = 3,
}

/// The outcome of a validation.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum ProofOutcome {
    /// The account controls the name.
    Proven {
        /// The time at which the validation expires.
        until: UnixTime,
    } = 1,
    /// The validation failed.
    Failed {
        /// The reason, for the owner of the account.
        why: String,
    } = 2,
}

impl ProofOutcome {
    /// Converts the outcome of an authorization at `at` to that of its name. A deactivation ends the name's validation.
    pub fn of(outcome: &AuthorizationOutcome, at: UnixTime) -> ProofOutcome {
        match outcome {
            AuthorizationOutcome::Proven { until, .. } => ProofOutcome::Proven { until: *until },
            AuthorizationOutcome::Failed { why, .. } => ProofOutcome::Failed { why: why.clone() },
            AuthorizationOutcome::Deactivated => {
                ProofOutcome::Proven { until: at.minus(Lifetime::from_secs(1)) }
            }
        }
    }
}

/// The request for a service's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct ServiceRequest {
    /// The holder of the certificate.
    pub holder: ServiceHolder,
    /// The certificate's names.
    pub names: Vec<San>,
    /// The certificate's profile.
    pub profile: ServiceProfile,
    /// The certificate's public key, with proof of possession.
    pub public_key: PublicKey,
    /// The time at which the certificate is to expire; `None` for the longest lifetime.
    pub not_after: Option<UnixTime>,
    /// The certificate that it replaces.
    pub replaces: Option<CertId>,
}

/// The reply to a [`ServiceCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum ServiceReply {
    /// The token was created.
    TokenCreated {
        /// The token's id.
        token: TokenId,
        /// The time until which the token admits accounts.
        expires_at: UnixTime,
    } = 1,
    /// The manager may sign with this issuer.
    IssuerAdded {
        /// The issuer's key.
        key_hash: Sha256,
    } = 2,
    /// The account was created, existed before, or was changed.
    Account {
        /// The account.
        account: AccountId,
        /// True if this command created the account.
        created: bool,
    } = 3,
    /// The outcome of a validation is recorded.
    ProofRecorded = 4,
    /// The certificate is on record, and may be sent (I4).
    Issued {
        /// The certificate's issuer and serial.
        cert: CertId,
        /// The certificate.
        der: Vec<u8>,
        /// True if an earlier attempt of the same request already got this certificate.
        existing: bool,
    } = 5,
    /// The holder sees the request at its next ARI poll.
    RenewalRequested {
        /// The certificate.
        cert: CertId,
    } = 6,
    /// The certificate was revoked.
    Revoked {
        /// The certificate.
        cert: CertId,
        /// The revision of the change.
        revision: u64,
    } = 7,
    /// The rules of a workload were changed.
    RulesChanged {
        /// The revision of the change.
        revision: u64,
    } = 8,
}
