//! Refusals that concern admission rules.

use certus_pki::{Diagnostic, ErrorCode, NodeId, SpiffeId, UnixTime, error_code};

use super::Refusal;

/// Why a command about a rule, or a request by a rule, is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleRefusal {
    /// There is no such rule.
    #[error("the cluster has no admission rule {name}")]
    Unknown {
        /// The rule.
        name: NodeId,
    },
    /// A rule has this name already.
    #[error("the rule {name} exists already")]
    Exists {
        /// The rule.
        name: NodeId,
    },
    /// The rule has changed since the token was compared with it, or the token has expired since.
    #[error("the rule or the token changed during this request")]
    Outdated,
    /// The rule waits for a confirmation.
    #[error("the rule that admits this token is suspended")]
    Suspended {
        /// The start of the suspension.
        since: UnixTime,
    },
    /// Another key has joined with the token.
    #[error("another key has joined with this token")]
    TokenUsed,
    /// The node renews only with a token of its subject.
    #[error("{} was admitted by a rule, and renews only with a fresh token of the same subject", .node.id)]
    NeedsToken {
        /// The node.
        node: SpiffeId,
    },
    /// The node was revoked.
    #[error("{} was revoked, and no rule admits it", .node.id)]
    Blocked {
        /// The node.
        node: SpiffeId,
        /// The time of the revocation.
        since: UnixTime,
    },
    /// The id is that of a node with another origin.
    #[error("the id {} belongs to a node that this token's subject has not admitted", .node.id)]
    OfAnother {
        /// The node.
        node: SpiffeId,
    },
}

impl RuleRefusal {
    pub(super) fn code(&self) -> ErrorCode {
        match self {
            RuleRefusal::Unknown { .. } => error_code::UNKNOWN_RULE,
            RuleRefusal::Exists { .. } => error_code::ALREADY_EXISTS,
            RuleRefusal::Outdated => error_code::UNAVAILABLE,
            RuleRefusal::Suspended { .. } | RuleRefusal::NeedsToken { .. } => error_code::NO_RULE_ADMITS,
            RuleRefusal::TokenUsed => error_code::TOKEN_USED_UP,
            RuleRefusal::Blocked { .. } | RuleRefusal::OfAnother { .. } => error_code::ID_IN_USE,
        }
    }

    pub(super) fn explain(&self, new: Diagnostic) -> Diagnostic {
        let pass_on = |node: &SpiffeId| {
            format!(
                "to let it join, {} runs: certus token create --role {} --id {} --replace. Nobody needs that token",
                if node.role == certus_pki::Role::Client { "an admin" } else { "an operator" },
                node.role,
                node.id
            )
        };
        match self {
            RuleRefusal::Unknown { .. } => new.hint("certus admit list"),
            RuleRefusal::Exists { .. } => new.hint("add --replace to change it"),
            RuleRefusal::Outdated => new.hint("try again"),
            RuleRefusal::Suspended { since } => new.fact("suspended", since).hint("an admin checks it, then runs: certus admit confirm --unchanged-since TIME. If no admin is left: certus cluster operators create, on a manager's machine"),
            RuleRefusal::TokenUsed => new.hint("each token admits one key: get a new token, and keep the data directory between starts"),
            RuleRefusal::NeedsToken { .. } => new.hint("start the worker with --oidc or --service-account-token; an operator runs `certus login` again"),
            RuleRefusal::Blocked { node, since } => new.fact("revoked", since).hint(pass_on(node)),
            RuleRefusal::OfAnother { node } => new.hint(pass_on(node)),
        }
    }
}

impl From<RuleRefusal> for Refusal {
    fn from(refusal: RuleRefusal) -> Refusal {
        Refusal::Rule(refusal)
    }
}
