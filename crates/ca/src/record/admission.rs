//! The rules that admit nodes by the tokens of OpenID Connect issuers and of Kubernetes, and what they have admitted.

use certus_pki::{Grant, Lifetime, NodeId, Role, Sha256, SpiffeId, UnixTime, defaults};

use super::ClusterState;

/// A rule that admits the tokens of one issuer by their claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdmissionRule {
    /// The rule's name.
    pub name: NodeId,
    /// The issuer's URL, or [`AdmissionRule::KUBERNETES`].
    pub issuer: String,
    /// The roots of the issuer's server in PEM; empty for those of the system.
    pub roots: String,
    /// A fixed JWK set; empty if the managers fetch the issuer's keys.
    pub keys: String,
    /// The value that `aud` must contain. For people, that is the client id.
    pub audience: String,
    /// Set if people log in by this rule.
    pub login: Option<Login>,
    /// The names and values of claims that must all match. A value may end in `*`.
    pub claims: Vec<(String, String)>,
    /// The longest lifetime of a token.
    pub token_lifetime_max: Lifetime,
    /// Worker or client.
    pub role: Role,
    /// The grant of a client.
    pub grant: Grant,
    /// The pattern of ids, with claims in braces. Empty for pods, whose id is `POD.NAMESPACE`.
    pub id: String,
    /// The patterns of a worker's DNS names and addresses.
    pub names: Vec<String>,
    /// The lifetime of certificates, unless it is the default.
    pub lifetime: Option<Lifetime>,
}

/// What `certus login --sso` needs beside the issuer and the client id. Everybody may read it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// The secret that some providers demand even of public clients.
    pub client_secret: String,
    /// The scopes to request beside `openid`; empty for the usual ones.
    pub scopes: Vec<String>,
}

impl AdmissionRule {
    /// The issuer of rules for the pods of the managers' own Kubernetes.
    pub const KUBERNETES: &str = "kubernetes";

    /// Returns the id of the rule with this name, for a [`Credential`](crate::Credential).
    pub fn id_of(name: &NodeId) -> Sha256 {
        Sha256::of(name.as_str().as_bytes())
    }

    /// Returns true if the rule admits pods.
    pub fn is_for_pods(&self) -> bool {
        self.issuer == AdmissionRule::KUBERNETES
    }

    /// Returns the lifetime of the certificates by this rule. It is never longer than the cluster's.
    pub fn lifetime_in(&self, cluster: &ClusterState) -> Lifetime {
        let usual = match (self.role, &self.login) {
            (Role::Client, Some(_)) => defaults::RULE_PERSON_LIFETIME,
            (Role::Client, None) => defaults::RULE_PROGRAM_LIFETIME,
            _ => defaults::RULE_WORKER_LIFETIME,
        };
        self.lifetime.unwrap_or(usual).min(cluster.lifetime_of(self.role))
    }

    /// Returns true if this rule plainly admits all that `other` does, and gives them no less.
    pub(crate) fn includes(&self, other: &AdmissionRule, cluster: &ClusterState) -> bool {
        let AdmissionRule { claims, token_lifetime_max, grant, names, lifetime, .. } = other.clone();
        self.claims.iter().all(|claim| claims.contains(claim))
            && names.iter().all(|name| self.names.contains(name))
            && self.token_lifetime_max >= token_lifetime_max
            && self.grant >= grant
            && self.lifetime_in(cluster) >= other.lifetime_in(cluster)
            && *other == AdmissionRule { claims, token_lifetime_max, grant, names, lifetime, ..self.clone() }
    }
}

/// A rule on record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleRecord {
    /// The rule.
    pub rule: AdmissionRule,
    /// The number of the audit record that has set it. Each change gives another.
    pub version: u64,
    /// The admin who has set it.
    pub by: SpiffeId,
    /// The time of that command.
    pub set_at: UnixTime,
    /// The start of its suspension after a compromise.
    pub suspended_at: Option<UnixTime>,
}

/// The subject of a token. Its issuer and `sub` together never mean another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSubject {
    /// The rule's issuer.
    pub issuer: String,
    /// The token's `sub`.
    pub sub: String,
}

/// The origin of a node that a rule has admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The rule that gave it its newest certificate; `None` for a service account in a manager's options.
    pub rule: Option<NodeId>,
    /// The subject of its tokens.
    pub subject: TokenSubject,
    /// True if the node was revoked with its rule or with all operators. That does not block its subject.
    pub is_released: bool,
}

impl Admission {
    /// Returns true if the node is a pod.
    pub fn is_pod(&self) -> bool {
        self.subject.issuer == AdmissionRule::KUBERNETES
    }
}

/// The key that has used a token to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UsedToken {
    pub(crate) cert: certus_pki::CertId,
}
