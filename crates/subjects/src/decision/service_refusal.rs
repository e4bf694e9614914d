//! Refusals of commands about applications and ACME clients.

use certus_pki::{Diagnostic, ErrorCode, NodeId, San, TokenId, UnixTime, error_code};

use crate::apps::{AccountId, ServiceProfile};
use crate::format::Persist;

/// The reason why a command about an application or an ACME client was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Persist)]
#[repr(u8)]
pub enum ServiceRefusal {
    /// The account does not exist.
    #[error("the cluster has no ACME account {account}")]
    UnknownAccount { account: AccountId } = 1,
    /// The account was deactivated, or its token was revoked.
    #[error("the ACME account {account} was deactivated")]
    AccountEnded {
        account: AccountId,
        /// The time of the deactivation or revocation.
        at: UnixTime,
    } = 2,
    /// Another account has the key.
    #[error("the key belongs to the ACME account {account}")]
    KeyInUse { account: AccountId } = 3,
    /// The EAB credentials can create no more accounts.
    #[error("the EAB credentials cannot create another ACME account: {why}")]
    TokenClosed { token: TokenId, why: String } = 4,
    /// The token of the account does not permit the name.
    #[error("the account may not have the name {name}")]
    NameNotPermitted {
        name: San,
        /// The names that the account may have.
        permitted: Vec<San>,
    } = 5,
    /// The account has no valid authorization for the name.
    #[error("the account has not proven that it controls {name}")]
    NotProven { name: San } = 6,
    /// A certificate with this key was revoked for `keyCompromise`.
    #[error("the key was revoked with an earlier certificate")]
    KeyRevoked = 7,
    /// The order has a certificate for another key.
    #[error("the order has a certificate for another key")]
    OrderClosed = 8,
    /// The account has reached its daily limit of records.
    #[error("the ACME account {account} has reached its limit for a day")]
    TooManyRecords {
        account: AccountId,
        /// The time at which the limit resets.
        again_at: UnixTime,
    } = 9,
    /// The account gets no certificate until an admin confirms it.
    #[error("the ACME account {account} is suspended: an attacker may have created or changed it")]
    AccountSuspended {
        account: AccountId,
        /// The start of the suspension.
        since: UnixTime,
    } = 10,
    /// The terms of the account's token exclude this profile.
    #[error("the account's EAB credentials do not permit the profile {}", .profile.name())]
    ProfileNotPermitted {
        profile: ServiceProfile,
        /// The profiles that the token permits.
        permitted: Vec<ServiceProfile>,
    } = 11,
    /// A worker requests a certificate with a name that its own certificate does not have.
    #[error("{name} is not among the SANs of the worker {node}")]
    NameNotOwn { name: San, node: NodeId, own: Vec<San> } = 12,
    /// No rule in force allows the workload on the worker.
    #[error("the workload {workload} is {} on {node}", if *.is_suspended { "suspended" } else { "not allowed" })]
    WorkloadNotAllowed {
        workload: NodeId,
        node: NodeId,
        /// True if a suspended rule would allow the workload.
        is_suspended: bool,
    } = 13,
    /// The name was removed from the worker's token or rule.
    #[error("the SAN {name} was removed from {node}")]
    NameWithdrawn { name: San, node: NodeId } = 17,
    /// The rule that allowed the workload on the worker was removed.
    #[error("the workload {workload} is no longer allowed on {node}")]
    WorkloadWithdrawn { workload: NodeId, node: NodeId } = 18,
    /// The worker has reached a limit on the certificates that it requests for applications and workloads.
    #[error("{node} has requested too many certificates for applications")]
    TooManyDependents {
        node: NodeId,
        /// The time from which the worker gets another certificate.
        again_at: UnixTime,
    } = 14,
    /// The workload has no rule, or none with this pattern.
    #[error("the workload {workload} has no {}", if .known.is_empty() { "rule" } else { "such rule" })]
    UnknownRule {
        workload: NodeId,
        /// The patterns of its rules.
        known: Vec<String>,
    } = 15,
    /// An operator without the permission level `admin` requests a name that no EAB credentials permit.
    #[error("no EAB credentials permit the name {name}, so it requires the permission level admin")]
    NameNeedsAdmin {
        /// The name, or the subject.
        name: String,
    } = 16,
}

impl ServiceRefusal {
    /// Returns the refusal's error code.
    pub fn code(&self) -> ErrorCode {
        match self {
            ServiceRefusal::UnknownAccount { .. } | ServiceRefusal::AccountEnded { .. } => {
                error_code::UNKNOWN_ACCOUNT
            }
            ServiceRefusal::KeyInUse { .. } | ServiceRefusal::OrderClosed => error_code::ALREADY_EXISTS,
            ServiceRefusal::TokenClosed { .. } => error_code::TOKEN_USED_UP,
            ServiceRefusal::NameNotPermitted { .. }
            | ServiceRefusal::NameNotOwn { .. }
            | ServiceRefusal::NameWithdrawn { .. } => error_code::NAME_NOT_ALLOWED,
            ServiceRefusal::UnknownRule { .. } => error_code::UNKNOWN_NODE,
            ServiceRefusal::NotProven { .. }
            | ServiceRefusal::AccountSuspended { .. }
            | ServiceRefusal::WorkloadNotAllowed { .. }
            | ServiceRefusal::WorkloadWithdrawn { .. }
            | ServiceRefusal::NameNeedsAdmin { .. }
            | ServiceRefusal::ProfileNotPermitted { .. } => error_code::PERMISSION_DENIED,
            ServiceRefusal::KeyRevoked => error_code::REVOKED,
            ServiceRefusal::TooManyRecords { .. } | ServiceRefusal::TooManyDependents { .. } => {
                error_code::OUT_OF_BOUNDS
            }
        }
    }

    /// Adds facts and a hint to a diagnostic.
    pub(crate) fn explain(&self, new: Diagnostic) -> Diagnostic {
        match self {
            ServiceRefusal::UnknownAccount { .. } => new.hint("certus acme accounts"),
            ServiceRefusal::AccountEnded { at, .. } => new
                .fact("ended", at)
                .hint("create EAB credentials, and register the client with them: certus token create --service"),
            ServiceRefusal::TokenClosed { .. } => {
                new.hint("create new ones: certus token create --service. With --uses N they create several accounts. Revoked credentials also count as expired")
            }
            ServiceRefusal::NameNotPermitted { name, permitted } => {
                let permitted: Vec<String> = permitted.iter().map(San::to_string).collect();
                new.compared(permitted.join(", "), name)
                    .hint(format!("certus token create --service --san {name}"))
            }
            ServiceRefusal::AccountSuspended { account, since } => {
                new.fact("since", since).hint(format!("an admin confirms it: certus acme confirm {account}"))
            }
            ServiceRefusal::ProfileNotPermitted { profile, permitted } => {
                let permitted: Vec<&str> = permitted.iter().map(|profile| profile.name()).collect();
                new.compared(permitted.join(", "), profile.name()).hint("order one of these profiles")
            }
            ServiceRefusal::NameNotOwn { name, node, own } => {
                let own: Vec<String> = own.iter().map(San::to_string).collect();
                let own = if own.is_empty() { "none: its certificate has no SANs".to_owned() } else { own.join(", ") };
                new.compared(own, name).hint(format!(
                    "add the SAN to the worker's join token (certus node info {node} shows its id): certus token set ID --san {name}; then: certus cert rotate --node {node}"
                ))
            }
            ServiceRefusal::WorkloadNotAllowed { workload, node, is_suspended: false } => {
                new.hint(format!("certus workload allow {workload} --on {node}"))
            }
            ServiceRefusal::WorkloadNotAllowed { workload, .. } => new.hint(format!(
                "an attacker may have made its rule. Check the rule (certus workload list), and confirm it: certus workload allow {workload} --on PATTERN"
            )),
            ServiceRefusal::NameWithdrawn { node, .. } => {
                new.hint(format!("remove it from `certificates` in the configuration of {node}"))
            }
            ServiceRefusal::WorkloadWithdrawn { node, .. } => {
                new.hint(format!("remove it from `workloads` in the configuration of {node}"))
            }
            ServiceRefusal::TooManyDependents { again_at, .. } => new
                .fact("again at", again_at)
                .hint("give its certificates a longer `lifetime`, and check that the worker does not restart in a loop"),
            ServiceRefusal::UnknownRule { known, .. } if known.is_empty() => new.hint("certus workload list"),
            ServiceRefusal::UnknownRule { known, .. } => {
                new.fact("allowed on", known.join(", ")).hint("name one of these patterns, or none for all")
            }
            ServiceRefusal::NameNeedsAdmin { .. } => {
                new.hint("ask an admin, or use only names that existing EAB credentials permit (certus token list), one of them as --cn")
            }
            ServiceRefusal::TooManyRecords { again_at, .. } => new.fact("again at", again_at),
            ServiceRefusal::KeyRevoked => new.hint("make a new key, and a CSR for it"),
            ServiceRefusal::KeyInUse { .. }
            | ServiceRefusal::NotProven { .. }
            | ServiceRefusal::OrderClosed => new,
        }
    }
}
