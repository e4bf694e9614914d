//! The records of join rules, which enrol nodes by JWTs from OIDC providers or Kubernetes, and of the enrolled nodes.

use std::collections::BTreeSet;
use std::fmt;

use certus_pki::jwt::{JwtKey, JwtKeys};
use certus_pki::{
    Feature, Grant, GroupName, Lifetime, NodeId, Role, Sha256, SpiffeId, UnixTime, defaults, escape,
};

use crate::blocks::AddressClaims;
use crate::cluster::ClusterState;
use crate::format::Persist;

/// A join rule: it accepts the JWTs of one issuer by their claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdmissionRule {
    pub name: NodeId,
    /// The issuer of the JWTs.
    pub issuer: RuleIssuer,
    /// The PEM roots for TLS to the identity provider; `None` for the system's roots.
    pub roots: Option<String>,
    /// A fixed JWK set; `None` if the managers fetch the issuer's keys.
    pub keys: Option<String>,
    /// The value that `aud` must contain. For people, that is the client id.
    pub audience: String,
    /// Set if people log in by this rule.
    pub login: Option<Login>,
    /// The conditions that must all hold.
    pub claims: Vec<Condition>,
    /// The longest lifetime of a JWT.
    pub token_lifetime_max: Lifetime,
    /// Worker or client.
    pub role: Role,
    /// The grant of a client.
    pub grant: Grant,
    /// The pattern of ids, with claims in braces. `None` for pods, whose id is `POD.NAMESPACE`.
    pub id: Option<String>,
    /// The patterns of a worker's DNS names and addresses.
    pub names: Vec<String>,
    /// The groups of a client. A group may have several entries, of which one must match.
    pub groups: Vec<GroupMapping>,
    /// The lifetime of certificates; `None` for the default.
    pub lifetime: Option<Lifetime>,
}

/// The issuer of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleIssuer {
    /// The managers' own Kubernetes.
    Pods,
    /// An OpenID Connect issuer, as in the claim `iss`.
    Oidc(String),
}

impl RuleIssuer {
    const PODS: &str = "kubernetes";

    /// Returns the issuer's name in records and in the protocol.
    pub fn as_str(&self) -> &str {
        match self {
            RuleIssuer::Pods => RuleIssuer::PODS,
            RuleIssuer::Oidc(url) => url,
        }
    }

    /// Returns the subject `sub` of this issuer.
    pub fn subject(&self, sub: &str) -> TokenSubject {
        TokenSubject { issuer: self.as_str().to_owned(), sub: sub.to_owned() }
    }
}

impl From<&str> for RuleIssuer {
    fn from(name: &str) -> RuleIssuer {
        if name == RuleIssuer::PODS { RuleIssuer::Pods } else { RuleIssuer::Oidc(name.to_owned()) }
    }
}

/// A claim and its allowed values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The claim's name, its path with dots, or a JSON pointer.
    pub claim: String,
    /// The allowed values. Each may end in `*`.
    pub values: Vec<String>,
}

impl Condition {
    /// Returns a condition with one value.
    pub fn new(claim: &str, value: &str) -> Condition {
        Condition { claim: claim.to_owned(), values: vec![value.to_owned()] }
    }

    /// Returns true if `value` is allowed.
    pub fn allows(&self, value: &str) -> bool {
        self.values.iter().any(|allowed| {
            allowed.strip_suffix('*').map_or(allowed == value, |start| value.starts_with(start))
        })
    }

    /// Returns the allowed values as one text.
    pub fn expected(&self) -> String {
        self.values.join(" or ")
    }

    fn includes(&self, other: &Condition) -> bool {
        self.claim == other.claim && other.values.iter().all(|value| self.values.contains(value))
    }
}

/// A group, and the claim that gives it.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct GroupMapping {
    pub name: GroupName,
    pub condition: Condition,
}

/// What `certus login --sso` needs besides the issuer and the client id. Everybody may read these settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// The secret that some providers demand even of public clients.
    pub client_secret: String,
    /// The scopes to request besides `openid`; empty for the default scopes.
    pub scopes: Vec<String>,
    /// The redirect URIs to try in turn; empty for the default.
    pub redirects: Vec<String>,
    /// The claims with the person's e-mail address, which each login must have; `None` for the
    /// [default](crate::blocks::address_claims).
    pub address_claims: Option<AddressClaims>,
    /// Read only in the replay of logs from before the feature `safe-defaults`.
    pub has_all_user_names: bool,
}

impl Login {
    /// Returns the `scopes` whose claims OpenID Connect Core does not define. Each of them may yield a user name.
    pub fn custom_scopes(scopes: &[String]) -> impl Iterator<Item = &str> {
        let all = scopes.iter().flat_map(|scope| scope.split_whitespace());
        all.filter(|scope| !["openid", "offline_access", "email", "profile"].contains(scope))
    }
}

impl AdmissionRule {
    /// Returns this rule's OIDC client, with the custom scopes of all `rules` that share the client.
    pub fn client_among<'a>(&self, rules: impl IntoIterator<Item = &'a AdmissionRule>) -> LoginClient {
        let scopes = self.logins_among(rules).flat_map(|login| Login::custom_scopes(&login.scopes));
        LoginClient {
            issuer: self.issuer.as_str().to_owned(),
            id: self.audience.clone(),
            scopes: BTreeSet::from_iter(scopes).into_iter().map(str::to_owned).collect(),
        }
    }

    /// Returns true if a login also requests the default scopes, because one of `rules` with the same client names no scopes.
    pub fn has_default_scopes_among<'a>(&self, rules: impl IntoIterator<Item = &'a AdmissionRule>) -> bool {
        self.logins_among(rules).any(|login| login.scopes.is_empty())
    }

    fn logins_among<'a>(
        &self,
        rules: impl IntoIterator<Item = &'a AdmissionRule>,
    ) -> impl Iterator<Item = &'a Login> {
        let of_client =
            rules.into_iter().filter(|rule| rule.issuer == self.issuer && rule.audience == self.audience);
        of_client.flat_map(|rule| &rule.login)
    }

    /// Returns [`Login::has_all_user_names`].
    pub fn has_all_user_names(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.has_all_user_names)
    }

    /// The suffix of the id pattern if many nodes share a subject. Each node has its own text in place of `*`.
    pub const SHARED: &str = "_*";

    /// Returns the address claims that the rule names itself.
    pub fn named_address_claims(&self) -> Option<AddressClaims> {
        self.login.as_ref()?.address_claims
    }

    /// Returns the groups that some subject may have by `former`, and not by this rule.
    pub(crate) fn groups_lost_from<'a>(
        &self,
        former: &'a AdmissionRule,
    ) -> impl Iterator<Item = &'a GroupName> {
        let is_kept = |old: &GroupMapping| {
            self.groups.iter().any(|new| new.name == old.name && new.condition.includes(&old.condition))
        };
        former.groups.iter().filter(move |old| !is_kept(old)).map(|old| &old.name)
    }

    /// Returns the id of the rule with this name, for a [`Credential`](crate::suspensions::Credential).
    pub fn id_of(name: &NodeId) -> Sha256 {
        Sha256::of(name.as_str().as_bytes())
    }

    /// Returns true if the rule enrols pods.
    pub fn is_for_pods(&self) -> bool {
        self.issuer == RuleIssuer::Pods
    }

    /// Returns true if many nodes may have the same subject, and the same JWT.
    pub fn is_shared(&self) -> bool {
        self.id.as_ref().is_some_and(|id| id.ends_with(AdmissionRule::SHARED))
    }

    /// Returns the feature without which a manager cannot read or enforce this rule.
    pub fn feature(&self) -> Feature {
        let has_no_grant = self.role == Role::Client && self.grant == Grant::None;
        if has_no_grant || !self.groups.is_empty() || self.named_address_claims().is_some() {
            return Feature::SafeDefaults;
        }
        let has_options = self.is_shared()
            || self.claims.iter().any(|condition| condition.values.len() > 1)
            || self
                .login
                .as_ref()
                .is_some_and(|login| !login.redirects.is_empty() || login.has_all_user_names);
        if has_options { Feature::RuleOptions } else { Feature::AdmissionRules }
    }

    /// Returns the lifetime of certificates issued through this rule. It never exceeds the cluster's lifetime.
    pub fn lifetime_in(&self, cluster: &ClusterState) -> Lifetime {
        let usual = match (self.role, &self.login) {
            (Role::Client, Some(_)) => defaults::RULE_PERSON_LIFETIME,
            (Role::Client, None) => defaults::RULE_PROGRAM_LIFETIME,
            _ => defaults::RULE_WORKER_LIFETIME,
        };
        self.lifetime.unwrap_or(usual).min(cluster.lifetime_of(self.role))
    }

    /// Returns true if this rule may refuse a subject that `former` has enrolled, or gives that subject fewer SANs.
    pub(crate) fn is_narrower_than(&self, former: &AdmissionRule) -> bool {
        (&self.issuer, &self.audience, self.role) != (&former.issuer, &former.audience, former.role)
            || !self
                .claims
                .iter()
                .all(|condition| former.claims.iter().any(|other| condition.includes(other)))
            || !former.names.iter().all(|name| self.names.contains(name))
            || self.named_address_claims().is_some_and(|claims| {
                !former.named_address_claims().unwrap_or(AddressClaims::EMAIL).covers(claims)
            })
    }

    /// Returns true if this rule evidently accepts every JWT that `other` accepts, and grants at least as much.
    pub(crate) fn includes(&self, other: &AdmissionRule, cluster: &ClusterState) -> bool {
        let AdmissionRule { keys, claims, token_lifetime_max, grant, names, groups, lifetime, .. } =
            other.clone();
        // Redirect URIs grant nothing.
        let redirects = other.login.iter().flat_map(|login| login.redirects.clone()).collect();
        let has_all_user_names = self.has_all_user_names() && other.has_all_user_names();
        let login = self.login.clone().map(|login| Login { redirects, has_all_user_names, ..login });
        self.claims.iter().all(|condition| claims.iter().any(|other| condition.includes(other)))
            && names.iter().all(|name| self.names.contains(name))
            && self.groups_lost_from(other).next().is_none()
            && self.token_lifetime_max >= token_lifetime_max
            && self.grant >= grant
            && (self.keys == keys
                || self.keys.as_ref().zip(keys.as_ref()).is_some_and(|(jwks, other)| has_keys(jwks, other)))
            && self.lifetime_in(cluster) >= other.lifetime_in(cluster)
            && *other
                == AdmissionRule {
                    keys,
                    login,
                    claims,
                    token_lifetime_max,
                    grant,
                    names,
                    groups,
                    lifetime,
                    ..self.clone()
                }
    }
}

/// A join rule in the database.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x59, events(set_at, suspended_at))]
pub struct RuleRecord {
    pub rule: AdmissionRule,
    /// The number of the audit record that set the rule. Each change gives a new version.
    pub version: u64,
    /// The admin who set the rule.
    pub by: SpiffeId,
    /// The time of that command.
    pub set_at: UnixTime,
    /// The start of the rule's suspension after a compromise.
    pub suspended_at: Option<UnixTime>,
}

/// The subject of a JWT. The issuer and `sub` together identify it uniquely.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x6c)]
pub struct TokenSubject {
    /// The rule's issuer.
    pub issuer: String,
    /// The JWT's `sub`.
    pub sub: String,
}

/// The origin of a node that a join rule has enrolled.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x5a)]
pub struct Admission {
    /// The rule that gave the node its newest certificate; `None` for a service account in a manager's options.
    pub rule: Option<NodeId>,
    /// The subject of the node's JWTs.
    pub subject: TokenSubject,
    /// True if the node was revoked with its rule or with all operators. That does not block its subject.
    pub is_released: bool,
}

impl Admission {
    /// Returns true if the node is a pod.
    pub fn is_pod(&self) -> bool {
        self.subject.issuer == RuleIssuer::PODS
    }
}

/// The certificate that was issued for a JWT, which identifies the key that joined with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x5b)]
pub struct UsedToken {
    pub cert: certus_pki::CertId,
}

/// The OIDC client through which people log in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
pub struct LoginClient {
    /// The identity provider.
    pub issuer: String,
    pub id: String,
    /// The custom scopes of its rules, sorted.
    pub scopes: Vec<String>,
}

impl LoginClient {
    /// The one default scope that OpenID Connect Core does not define. Providers need not grant it.
    pub const GROUPS: &str = "groups";

    /// Adds the scope [`Self::GROUPS`] if `has_it`.
    #[must_use]
    pub fn with_groups(mut self, has_it: bool) -> LoginClient {
        self.scopes.extend(has_it.then(|| Self::GROUPS.to_owned()));
        self.scopes.sort_unstable();
        self.scopes.dedup();
        self
    }

    /// Returns true if this client has the provider and all scopes of `other`.
    pub(crate) fn has_scopes_of(&self, other: &LoginClient) -> bool {
        self.issuer == other.issuer && other.scopes.iter().all(|scope| self.scopes.contains(scope))
    }

    /// Returns true if this client gets every claim that `other` gets.
    pub(crate) fn covers(&self, other: &LoginClient) -> bool {
        self.id == other.id && self.has_scopes_of(other)
    }
}

impl fmt::Display for LoginClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the client {}", escape::line(&self.id))?;
        if !self.scopes.is_empty() {
            write!(f, " with the scope {}", escape::line(&self.scopes.join(",")))?;
        }
        Ok(())
    }
}

/// Returns true if the key set `own` has every key of `other`, with the same ids and algorithm.
fn has_keys(own: &str, other: &str) -> bool {
    let (Ok(own), Ok(other)) = (JwtKeys::read(own, None), JwtKeys::read(other, None)) else { return false };
    let described = |key: &JwtKey| (key.ids().to_vec(), JwtKeys::new(vec![key.clone()]).to_jwks());
    let own = Vec::from_iter(own.keys().iter().map(described));
    other.keys().iter().all(|key| own.contains(&described(key)))
}
