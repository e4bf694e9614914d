//! Refusals of commands: the expected and the actual value, a stable code, and what to do next.
//!
//! A refusal is a regular reply, equal on every replica. A damaged store is a
//! [`StoreError`](crate::store::StoreError).

use certus_pki::defaults::ISSUER_OVER_LEAF;
use certus_pki::{
    CertId, ClusterName, Diagnostic, ErrorCode, Explain, Lifetime, NodeId, Reason, Role, Sha256, SpiffeId,
    TokenId, UnixTime, error_code,
};

use super::{RuleRefusal, ServiceRefusal};
use crate::format::Persist;

/// The reason why a command was refused. Exhaustive on purpose: refusals are sent between managers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Persist)]
#[record(kind = 0x03)]
#[repr(u8)]
pub enum Refusal {
    /// The token does not exist.
    #[error("the cluster has no token {token}")]
    UnknownToken { token: TokenId } = 1,
    /// The token has expired.
    #[error("the token expired {}", .expired_at.relative_to(*.now))]
    TokenExpired {
        /// The current time.
        now: UnixTime,
        created_at: UnixTime,
        expired_at: UnixTime,
        /// The token's creator.
        by: SpiffeId,
        role: Role,
        id: NodeId,
    } = 2,
    /// The token has no uses left.
    #[error("the token was already used {}", times(*.uses))]
    TokenUsedUp { uses: u32, role: Role, id: NodeId } = 3,
    /// The token was revoked.
    #[error("the token was revoked")]
    TokenRevoked { token: TokenId, at: UnixTime } = 4,
    /// The token is for another role.
    #[error("the token is for a {expected}, not a {actual}")]
    TokenWrongRole {
        /// The role of the token.
        expected: Role,
        /// The requested role.
        actual: Role,
    } = 5,
    /// The token is for another id.
    #[error("the token is for {expected} only")]
    TokenWrongId {
        /// The id of the token.
        expected: NodeId,
        /// The requested id.
        actual: NodeId,
    } = 6,
    /// A node with this id and another key exists.
    #[error("the id {} belongs to another key", .node.id)]
    IdInUse {
        node: SpiffeId,
        /// The time at which the node joined.
        since: UnixTime,
        /// The node's newest key.
        key: Sha256,
    } = 7,
    /// The cluster is not initialised.
    #[error("the cluster is not initialised yet")]
    NotInitialised = 8,
    /// The cluster is already initialised.
    #[error("the cluster {cluster} is already initialised")]
    AlreadyInitialised { cluster: ClusterName, at: UnixTime } = 9,
    /// The node does not exist.
    #[error("the cluster has no node {node}")]
    UnknownNode { node: SpiffeId } = 10,
    /// The certificate does not exist.
    #[error("the cluster has issued no certificate {}", .cert.serial)]
    UnknownCertificate { cert: CertId } = 11,
    /// The node must not renew.
    #[error("{node} may not renew: {why}")]
    RenewalRefused { node: SpiffeId, why: RenewalDenied } = 12,
    /// The issuers' lifetime is too short for that of the leaf certificates.
    #[error(
        "an intermediate CA must live {ISSUER_OVER_LEAF} times as long as the certificates that it signs"
    )]
    IssuerTooShort {
        /// The issuers' lifetime.
        issuer_lifetime: Lifetime,
        /// The leaves' lifetime.
        leaf_lifetime: Lifetime,
    } = 13,
    /// The certificate would outlive its signer.
    #[error("the {signer} expires before the certificate that it signs")]
    SignerExpiresFirst {
        signer: String,
        /// The end of the validity period.
        signer_ends: UnixTime,
        /// The end of the certificate's validity.
        signed_ends: UnixTime,
    } = 14,
    /// The issuer is not an active issuer of the cluster.
    #[error("the certificate was not signed by an active intermediate CA of the cluster")]
    IssuerNotActive {
        /// The key identifier in the certificate, in hexadecimal digits.
        actual: String,
    } = 15,
    /// The pinned root is not an active root of the cluster.
    #[error("a token can only contain the fingerprint of an active root")]
    RootNotActive {
        /// The pinned key.
        actual: Sha256,
    } = 16,
    /// A signed certificate differs from its plan.
    #[error("the {what} differs from the plan")]
    PlanMismatch {
        /// The part that differs.
        what: String,
        /// The planned value.
        expected: String,
        /// The actual value.
        actual: String,
    } = 17,
    /// The plan is too old or too new.
    #[error("the certificate was planned too long before or after its log entry")]
    StalePlan {
        planned_at: UnixTime,
        /// The time of the log entry.
        at: UnixTime,
    } = 18,
    /// The serial number is already in use.
    #[error("the serial number {} is already in use", .cert.serial)]
    SerialInUse { cert: CertId } = 19,
    /// The object was already revoked.
    #[error("{what} was already revoked ({reason})")]
    AlreadyRevoked { what: String, since: UnixTime, reason: Reason } = 20,
    /// The request exceeds a limit.
    #[error("{what} is out of bounds: {actual}")]
    OutOfBounds {
        what: String,
        allowed: String,
        /// The actual value.
        actual: String,
    } = 21,
    /// The object already exists.
    #[error("{what} already exists")]
    AlreadyExists { what: String } = 22,
    /// The identity has no permission.
    #[error("{by} may not do this: {why}")]
    NotPermitted { by: SpiffeId, why: String } = 23,
    /// The cluster needs at least one such node.
    #[error("{node} is the last {what} of the cluster")]
    LastNode {
        node: SpiffeId,
        /// The node's function: `admin` or `manager`.
        what: String,
    } = 24,
    /// The node is not a manager of the cluster.
    #[error("{node} is not a manager of the cluster")]
    NotAManager { node: SpiffeId } = 25,
    /// A manager does not support a feature that is in use, or has not stated that it does.
    #[error("{node} does not support the feature `{feature}`, which the managers' log uses")]
    FeatureUnknown { node: SpiffeId, feature: String } = 60,
    /// The root's key is already offline.
    #[error("the key of root {} is offline", .root.short())]
    RootOffline { root: Sha256 } = 40,
    /// A rotation of the root is not in the state that the command needs.
    #[error("the root rotation does not allow this step now")]
    RotationState {
        /// The needed state.
        expected: String,
        /// The actual state.
        actual: String,
    } = 42,
    /// A name is outside the name constraints of the external CA that has signed the root.
    #[error("the name constraints of the external CA exclude {name}")]
    OutsideCompany {
        name: String,
        /// The names that the constraints permit.
        expected: String,
    } = 43,
    /// The root's key is online.
    #[error("the key of root {} is not offline", .root.short())]
    RootOnline { root: Sha256 } = 41,
    /// A refusal of a command about an application or an ACME client.
    #[error(transparent)]
    Service(ServiceRefusal) = 80,
    /// A refusal that concerns a join rule.
    #[error(transparent)]
    Rule(RuleRefusal) = 81,
    #[error("the rules have changed since the plan was made")]
    PlanOutdated = 120,
}

/// The reason why a renewal was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Persist)]
#[repr(u8)]
pub enum RenewalDenied {
    /// The node was revoked.
    #[error("the node was revoked at {at} ({reason})")]
    NodeRevoked { at: UnixTime, reason: Reason } = 1,
    /// The certificate that the node authenticated with was revoked.
    #[error("its certificate was revoked at {at} ({reason})")]
    CertRevoked { at: UnixTime, reason: Reason } = 2,
    /// The certificate that the node authenticated with has expired.
    #[error("its certificate expired at {not_after}")]
    CertExpired { not_after: UnixTime } = 3,
    /// The certificate that the node authenticated with belongs to another node.
    #[error("the certificate belongs to another node")]
    CertOfOtherNode = 4,
    /// The node renews with an outdated certificate: its keys were copied, or an older copy of
    /// its disk was restored.
    #[error("it has newer certificates, the latest issued at {newest_at}")]
    OutdatedCert {
        /// The time at which the newest certificate was issued.
        newest_at: UnixTime,
    } = 5,
    /// The new key was used before.
    #[error("the new key was used before")]
    KeyReused = 6,
    /// The new key was revoked.
    #[error("the new key was revoked at {at} ({reason})")]
    KeyRevoked { at: UnixTime, reason: Reason } = 7,
    /// The certificate was issued after the backup from which the cluster was restored.
    #[error("its certificate is unknown here: it was issued after the restored backup was made")]
    NotOnRecord = 50,
}

impl From<ServiceRefusal> for Refusal {
    fn from(refusal: ServiceRefusal) -> Refusal {
        Refusal::Service(refusal)
    }
}

impl Refusal {
    pub fn out_of_bounds(
        what: &str,
        allowed: impl std::fmt::Display,
        actual: impl std::fmt::Display,
    ) -> Refusal {
        Refusal::OutOfBounds {
            what: what.to_owned(),
            allowed: allowed.to_string(),
            actual: actual.to_string(),
        }
    }

    pub fn mismatch(what: &str, expected: impl std::fmt::Display, actual: impl std::fmt::Display) -> Refusal {
        Refusal::PlanMismatch {
            what: what.to_owned(),
            expected: expected.to_string(),
            actual: actual.to_string(),
        }
    }

    /// Returns the refusal's error code.
    pub fn code(&self) -> ErrorCode {
        match self {
            Refusal::UnknownToken { .. } => error_code::UNKNOWN_TOKEN,
            Refusal::TokenExpired { .. } => error_code::TOKEN_EXPIRED,
            Refusal::TokenUsedUp { .. } => error_code::TOKEN_USED_UP,
            Refusal::TokenRevoked { .. } => error_code::TOKEN_REVOKED,
            Refusal::TokenWrongRole { .. } => error_code::TOKEN_WRONG_ROLE,
            Refusal::TokenWrongId { .. } => error_code::TOKEN_WRONG_ID,
            Refusal::IdInUse { .. } => error_code::ID_IN_USE,
            Refusal::FeatureUnknown { .. } => error_code::VERSIONS_DIFFER,
            Refusal::PlanOutdated => error_code::PLAN_OUTDATED,
            Refusal::NotInitialised => error_code::NOT_FOUNDED,
            Refusal::AlreadyInitialised { .. } => error_code::ALREADY_FOUNDED,
            Refusal::NotAManager { .. } | Refusal::UnknownNode { .. } => error_code::UNKNOWN_NODE,
            Refusal::UnknownCertificate { .. } => error_code::UNKNOWN_CERTIFICATE,
            Refusal::RenewalRefused { .. } => error_code::RENEWAL_BARRED,
            Refusal::IssuerTooShort { .. } | Refusal::SignerExpiresFirst { .. } => {
                error_code::ISSUER_TOO_SHORT
            }
            Refusal::IssuerNotActive { .. } => error_code::ISSUER_NOT_ACTIVE,
            Refusal::RootNotActive { .. } => error_code::WRONG_PIN,
            Refusal::PlanMismatch { .. } | Refusal::StalePlan { .. } => error_code::PLAN_MISMATCH,
            Refusal::SerialInUse { .. } => error_code::SERIAL_REPEATED,
            Refusal::AlreadyRevoked { .. } => error_code::ALREADY_REVOKED,
            Refusal::OutOfBounds { .. } => error_code::OUT_OF_BOUNDS,
            Refusal::AlreadyExists { .. } => error_code::ALREADY_EXISTS,
            Refusal::NotPermitted { .. } | Refusal::LastNode { .. } => error_code::PERMISSION_DENIED,
            Refusal::RootOffline { .. } => error_code::ROOT_OFFLINE,
            Refusal::RootOnline { .. } => error_code::ROOT_ONLINE,
            Refusal::RotationState { .. } => error_code::ROOT_ROTATION,
            Refusal::OutsideCompany { .. } => error_code::OUTSIDE_CONSTRAINTS,
            Refusal::Service(refusal) => refusal.code(),
            Refusal::Rule(refusal) => refusal.code(),
        }
    }
}

impl Explain for Refusal {
    fn explain(&self) -> Diagnostic {
        let new = Diagnostic::new(self.code(), self.to_string());
        match self {
            Refusal::UnknownToken { .. } => new.hint("certus token list"),
            Refusal::TokenExpired { now, created_at, expired_at, by, role, id } => {
                let secs = u32::try_from(expired_at.secs_since(*created_at)).unwrap_or(0);
                let made =
                    format!("{expired_at}, created by {by} with --lifetime {}", Lifetime::from_secs(secs));
                new.fact("now", now)
                    .fact("expired", made)
                    .hint(format!("certus token create --role {role} --id {id}"))
            }
            Refusal::TokenUsedUp { uses, role, id } => new
                .compared(format!("an unused one of {uses} uses"), "none left")
                .hint(format!("certus token create --role {role} --id {id}")),
            Refusal::TokenRevoked { at, .. } => new
                .fact("revoked", at)
                .hint("certus token create --id ID, with --replace if this node has joined before"),
            Refusal::TokenWrongRole { expected, actual } => {
                new.compared(expected, actual).hint(format!("certus token create --role {actual}"))
            }
            Refusal::TokenWrongId { expected, actual } => new
                .compared(expected, actual)
                .hint(format!("certus token create --role worker --id {actual}")),
            Refusal::IdInUse { node, since, key } => new
                .compared(format!("a new id, or key {}", key.short()), "another key")
                .fact("in use since", since)
                .hint(RuleRefusal::replacement(node)),
            Refusal::NotInitialised => new.hint("certus cluster init --name NAME --data-dir DIR"),
            Refusal::AlreadyInitialised { at, .. } => {
                new.fact("initialised", at).hint("certus manager start --data-dir DIR")
            }
            Refusal::FeatureUnknown { .. } => {
                new.hint("install the version of the other managers on it: certus manager list")
            }
            Refusal::NotAManager { .. } => new.hint("certus manager list"),
            Refusal::PlanOutdated => {
                new.hint("run the command again, to compare the file with the new rules")
            }
            Refusal::UnknownNode { .. } => new.hint("certus node list"),
            Refusal::UnknownCertificate { .. } => new.hint("certus cert list"),
            Refusal::RenewalRefused { node, why } => explain_renewal(new, node, why),
            _ => self.explain_rest(new),
        }
    }
}

certus_pki::into_diagnostic!(Refusal);

impl Refusal {
    /// Explains refusals caused by managers or operators.
    fn explain_rest(&self, new: Diagnostic) -> Diagnostic {
        match self {
            Refusal::IssuerTooShort { issuer_lifetime, leaf_lifetime } => {
                let needed = u64::from(leaf_lifetime.secs()) * u64::from(ISSUER_OVER_LEAF);
                let needed = u32::try_from(needed)
                    .map_or_else(|_| format!("{needed}s"), |secs| Lifetime::from_secs(secs).to_string());
                new.compared(format!("an intermediate CA lifetime of at least {needed}"), issuer_lifetime)
                    .fact("leaf lifetime", leaf_lifetime)
                    .hint(format!("choose a shorter lifetime, or give `cluster init` or `cluster set` --issuer-lifetime {needed}"))
            }
            Refusal::SignerExpiresFirst { signer, signer_ends, signed_ends } => new
                .fact(&format!("{signer} expires"), signer_ends)
                .fact("certificate would expire", signed_ends)
                .hint("the manager needs a new intermediate CA: certus cluster status shows when each one expires"),
            Refusal::IssuerNotActive { actual } => new
                .compared("the key of an active intermediate CA", actual)
                .hint("certus cluster status lists the intermediate CAs"),
            Refusal::RootNotActive { actual } => {
                new.compared("an active root of the cluster", actual.short())
            }
            Refusal::PlanMismatch { expected, actual, .. } => new.compared(expected, actual),
            Refusal::StalePlan { planned_at, at } => new
                .fact("planned", planned_at)
                .fact("recorded", at)
                .hint("try again; if it persists, compare the managers' clocks: date -u"),
            Refusal::AlreadyRevoked { since, .. } => new.fact("revoked", since),
            Refusal::OutOfBounds { allowed, actual, .. } => new.compared(allowed, actual),
            Refusal::OutsideCompany { name, expected } => new.compared(expected, name).hint(
                "use another name (without a DNS name, the common name counts as one), or ask the external \
                 CA for wider constraints. If applications that trust the external root CA need not accept \
                 this certificate: certus cluster root complete FILE --allow-other-names",
            ),
            Refusal::RotationState { expected, actual } => new
                .compared(expected, actual)
                .hint("a rotation finishes by itself when it is due, so nothing may be left to do: certus cluster status"),
            Refusal::LastNode { node, what } => {
                new.compared(format!("another active {what}"), "none").hint(format!(
                    "add another {what} first; if only a key of {} has leaked, renew its certificate, then \
                     revoke the old serial",
                    node.id
                ))
            }
            Refusal::RootOffline { .. } => {
                new.hint("on a manager's machine: certus cluster root bring-online FILE --data-dir DIR")
            }
            Refusal::RootOnline { .. } => new.hint("certus cluster root take-offline FILE"),
            Refusal::Service(refusal) => refusal.explain(new),
Refusal::Rule(refusal) => refusal.explain(new),
            Refusal::NotPermitted { by, .. } if by.role == Role::Client => {
                new.hint(format!("ask an admin to do it, or to raise your permission level: certus cluster operators grant {} GRANT", by.id))
            }
            Refusal::NotPermitted { .. } => {
                new.hint("use another identity (certus --home DIR), or get a token from an admin")
            }
            _ => new,
        }
    }
}

fn explain_renewal(new: Diagnostic, node: &SpiffeId, why: &RenewalDenied) -> Diagnostic {
    let command = format!("certus token create --role {} --id {} --replace", node.role, node.id);
    match why {
        RenewalDenied::NodeRevoked { at, .. } | RenewalDenied::CertRevoked { at, .. } => {
            new.fact("revoked", at).hint(format!("to enrol it again with a new key: {command}"))
        }
        RenewalDenied::CertExpired { not_after } => new.fact("expired", not_after).hint(command),
        RenewalDenied::CertOfOtherNode => new.compared(node, "a certificate of another node"),
        RenewalDenied::OutdatedCert { newest_at } => new
            .compared("its newest certificate", "an older one")
            .fact("newest issued", newest_at)
            .hint(format!(
                "another process renews as {0}: its data directory or machine was copied, or restored from a \
                 backup. `certus node info {0}` shows the addresses of both while they run; stop the copy. \
                 To keep the copy, join it with its own token and id in a new data directory. If you did not \
                 make it: certus cert revoke {0} --reason key-compromise",
                node.id
            )),
        RenewalDenied::NotOnRecord => {
            new.compared("a certificate in the database", "an unknown one").hint(format!(
                "certus approve --restored; or {command}, then start the node again with --token-file FILE"
            ))
        }
        RenewalDenied::KeyReused | RenewalDenied::KeyRevoked { .. } => new
            .compared("a key made for this certificate", "a key that was used before")
            .hint("remove the node's key, so that it generates a new one"),
    }
}

fn times(count: u32) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        count => format!("{count} times"),
    }
}
