//! Refusals that concern join rules, blocks, suspensions and restores.

use certus_pki::diagnostic::in_shell;
use certus_pki::{Diagnostic, ErrorCode, NodeId, SpiffeId, UnixTime, error_code, escape};

use super::Refusal;
use crate::blocks::{Block, BlockTarget};
use crate::format::Persist;
use crate::suspensions::Incident;

/// Why a command about a join rule, or a request through a join rule, is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Persist)]
#[repr(u8)]
pub enum RuleRefusal {
    /// There is no such rule.
    #[error("the cluster has no join rule {name}")]
    Unknown { name: NodeId } = 1,
    /// A rule has this name already.
    #[error("the rule {name} exists already")]
    Exists { name: NodeId } = 2,
    /// The rule has changed since the JWT was compared with it, or the JWT has expired since.
    #[error("the rule or the token changed during this request")]
    Outdated = 3,
    /// The rule waits for a confirmation.
    #[error("the join rule that matches this JWT is suspended")]
    Suspended {
        /// The start of the suspension.
        since: UnixTime,
    } = 4,
    /// Another key has joined with the JWT.
    #[error("another key has joined with this JWT")]
    TokenUsed = 5,
    /// The node renews only with a JWT of its subject.
    #[error("{} joined through a join rule, so it renews only with a fresh JWT of the same subject", .node.id)]
    NeedsToken { node: SpiffeId } = 6,
    /// The id is blocked.
    #[error("{} is blocked", .node.id)]
    Blocked { node: SpiffeId, since: UnixTime } = 7,
    /// The id belongs to a node with another origin.
    #[error("the id {} was given to another subject, or to a node with a join token", .node.id)]
    OfAnother { node: SpiffeId } = 8,
    /// The JWT's subject or e-mail address is blocked.
    #[error("{} is blocked", escape::line(&.target.to_string()))]
    SubjectBlocked {
        /// The target of the block.
        target: BlockTarget,
        /// The start of the block.
        since: UnixTime,
    } = 20,
    /// There is no block with this target.
    #[error("there is no block for {}", escape::line(&.target.to_string()))]
    NotBlocked { target: BlockTarget } = 21,
    /// A confirmation names no single incident.
    #[error("it is not clear which incident is meant")]
    WhichIncident {
        /// The incidents that have suspensions of this kind.
        open: Vec<Incident>,
    } = 22,
    /// A restore is not approved yet.
    #[error(
        "the cluster was restored from a backup: rules, ACME accounts and expired certificates are suspended until an admin approves"
    )]
    AwaitsApproval {
        /// The time of the restore.
        since: UnixTime,
    } = 30,
    /// An admin from before a restore needs a confirmation.
    #[error("the managers were restored, so {} has only the permission level operate until another admin confirms the level admin", .admin.id)]
    Unconfirmed { admin: SpiffeId } = 32,
    /// An unrecorded certificate has a shorter lifetime than the cluster's, and its origin is unknown.
    #[error("it is not known how {} got this short-lived certificate", .node.id)]
    OriginUnknown { node: SpiffeId } = 31,
    /// An unrecorded certificate may come from a join token whose nodes were revoked.
    #[error("{} may have joined with the token {token}, and everything that enrolled with that token was revoked", .node.id)]
    HoldersRevoked { node: SpiffeId, token: certus_pki::TokenId } = 33,
}

impl RuleRefusal {
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            RuleRefusal::Unknown { .. } => error_code::UNKNOWN_RULE,
            RuleRefusal::Exists { .. } => error_code::ALREADY_EXISTS,
            RuleRefusal::Outdated | RuleRefusal::AwaitsApproval { .. } => error_code::UNAVAILABLE,
            RuleRefusal::Unconfirmed { .. } => error_code::RESTORE_WAITS,
            RuleRefusal::OriginUnknown { .. } | RuleRefusal::HoldersRevoked { .. } => {
                error_code::PERMISSION_DENIED
            }
            RuleRefusal::Suspended { .. } | RuleRefusal::NeedsToken { .. } => error_code::NO_RULE_ADMITS,
            RuleRefusal::TokenUsed => error_code::TOKEN_USED_UP,
            RuleRefusal::Blocked { .. }
            | RuleRefusal::SubjectBlocked { .. }
            | RuleRefusal::OfAnother { .. } => error_code::ID_IN_USE,
            RuleRefusal::NotBlocked { .. } => error_code::UNKNOWN_NODE,
            RuleRefusal::WhichIncident { .. } => error_code::USAGE,
        }
    }

    pub(crate) fn explain(&self, new: Diagnostic) -> Diagnostic {
        match self {
            RuleRefusal::Unknown { .. } => new.hint("certus admit list"),
            RuleRefusal::Exists { .. } => new.hint("add --replace to change it"),
            RuleRefusal::Outdated => new.hint("try again"),
            RuleRefusal::Suspended { since } => new.fact("suspended", since).hint("an admin checks the rule, then runs: certus admit confirm --unchanged-since TIME. If no admin is left: certus cluster operators create, on a manager's machine"),
            RuleRefusal::TokenUsed => new.hint("each JWT enrols one key, so get a new JWT. Keep the data directory between starts, and make the rule's --lifetime longer than a JWT's. Machines that get the same JWT need a rule with --shared"),
            RuleRefusal::NeedsToken { .. } => new.hint("start the worker with --oidc or --service-account-token; an operator runs `certus login` again"),
            RuleRefusal::Blocked { node, since } => new.fact("blocked", since).hint(format!(
                "to let it join, {} runs: certus block remove {}/{}",
                who(node), node.role, node.id
            )),
            RuleRefusal::SubjectBlocked { since, .. } => new.fact("blocked", since).hint("an admin sees why with `certus block list`, and removes the block with `certus block remove`"),
            RuleRefusal::NotBlocked { .. } => new.hint("certus block list"),
            RuleRefusal::WhichIncident { open } => {
                let fact = |new: Diagnostic, one: &Incident| new.fact("open", format!("{one}, reported {}", one.at));
                open.iter().fold(new, fact).hint("select it with --incident NUMBER, and give the earliest time at which that compromise can have begun")
            }
            RuleRefusal::AwaitsApproval { since } => new.fact("restored", since).hint("an admin runs: certus approve --restored"),
            RuleRefusal::Unconfirmed { admin } => new.hint(format!(
                "another admin, who is confirmed or was created since the restore, runs: certus cluster operators grant {} admin. If there is none, first create one on a manager's machine: certus cluster operators create",
                admin.id
            )),
            RuleRefusal::OriginUnknown { node } => new.hint(format!(
                "a node that joined through a join rule only has to join or log in again. For any other node: {}", Self::replacement(node)
            )),
            RuleRefusal::HoldersRevoked { node, .. } => new.hint(format!("to let this node join again: {}", Self::replacement(node))),
            RuleRefusal::OfAnother { node } => new.hint(Self::hand_over_hint(node, "ISS", "SUB")),
        }
    }

    /// Returns the command for a token that replaces the key of `node`.
    pub(crate) fn replacement(node: &SpiffeId) -> String {
        let grant = if node.role == certus_pki::Role::Client { " --grant GRANT" } else { "" };
        format!("certus token create --role {} --id {} --replace{grant}", node.role, node.id)
    }

    /// Returns the next step for a subject whose claims give the id of another node.
    pub fn hand_over_hint(node: &SpiffeId, issuer: &str, sub: &str) -> String {
        format!(
            "to let this subject take over that id, {} runs: certus token create --role {} --id {} --replace --issuer {} --subject {}",
            who(node),
            node.role,
            node.id,
            in_shell(issuer),
            in_shell(sub)
        )
    }
}

impl Block {
    /// Returns the refusal that the blocked party gets. The refusal reveals neither the operator nor the message.
    pub fn refusal(&self) -> Refusal {
        match self.target.clone() {
            BlockTarget::Id(node) => RuleRefusal::Blocked { node, since: self.at }.into(),
            target => RuleRefusal::SubjectBlocked { target, since: self.at }.into(),
        }
    }
}

impl From<RuleRefusal> for Refusal {
    fn from(refusal: RuleRefusal) -> Refusal {
        Refusal::Rule(refusal)
    }
}

/// Names the kind of operator who may enrol `node`.
fn who(node: &SpiffeId) -> &'static str {
    if node.role == certus_pki::Role::Worker { "an operator" } else { "an admin" }
}
