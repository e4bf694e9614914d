//! The events about applications and ACME clients.

use certus_pki::{CertId, NodeId, Reason, San, Sha256, TokenId, UnixTime};

use crate::apps::{AccountId, AuthorizationOutcome, ServiceHolder};
use crate::format::Persist;
use crate::tokens::TokenOptions;

/// A change concerning applications or ACME clients, or a refused attempt.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum ServiceEvent {
    /// EAB credentials were created.
    TokenCreated {
        token: TokenId,
        /// The names that its accounts may have.
        names: Vec<San>,
        /// True if the names need no validation.
        proven: bool,
    } = 1,
    /// EAB credentials were created with options, or without an expiry.
    TokenCreatedWith {
        token: TokenId,
        /// The names that its accounts may have, beside its ranges.
        names: Vec<San>,
        /// True if the names need no validation.
        proven: bool,
        options: TokenOptions,
        /// True if the token does not expire.
        until_revoked: bool,
    } = 13,
    /// A manager got an issuer for applications, or a new certificate for that issuer.
    IssuerAdded {
        /// SHA-256 of its certificate.
        fingerprint: Sha256,
    } = 2,
    /// An account was created.
    AccountCreated {
        /// The token with which the account was created.
        token: TokenId,
        /// The account's id; `None` if it was refused.
        account: Option<AccountId>,
    } = 3,
    /// The key or the contacts of an account were changed.
    AccountChanged { account: AccountId } = 4,
    /// An account was deactivated.
    AccountDeactivated { account: AccountId } = 5,
    /// The validation of a name succeeded or failed.
    NameChecked {
        account: AccountId,
        name: San,
        /// True if the validation succeeded.
        proven: bool,
    } = 6,
    /// An authorization got its outcome. With the feature `life-cycle` this replaces [`NameChecked`](Self::NameChecked).
    AuthorizationDecided { account: AccountId, name: San, outcome: AuthorizationOutcome } = 10,
    /// A certificate was issued.
    CertIssued {
        /// The certificate's owner.
        holder: ServiceHolder,
        name: Option<San>,
        /// The certificate; `None` if it was refused.
        cert: Option<CertId>,
    } = 7,
    /// The owner of a certificate is asked to renew it.
    RenewalRequested { cert: CertId } = 8,
    /// A certificate was revoked over ACME.
    CertRevoked {
        cert: CertId,
        /// The account that requested it; `None` if the certificate's own key did.
        account: Option<AccountId>,
        reason: Reason,
    } = 9,
    /// A workload was allowed on workers.
    WorkloadAllowed {
        workload: NodeId,
        /// The patterns of the workers' ids.
        nodes: Vec<String>,
    } = 11,
    /// The suspended rules from before a time were confirmed.
    RulesConfirmed { unchanged_since: UnixTime } = 14,
    /// Rules of a workload were removed.
    WorkloadForbidden {
        workload: NodeId,
        /// The patterns of these rules; empty for all.
        nodes: Vec<String>,
    } = 12,
}
