//! The tokens and the names of Kubernetes pods, and the service accounts in a manager's options.
//!
//! A sidecar of an earlier version cannot renew with a token, and older managers cannot record a rule. Then the manager
//! creates a join token for this pod only, and the pod has the terms of a machine.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use certus_ca::store::{StoreError, View};
use certus_ca::{
    AdmissionRule, Command, CreateToken, Holder, HolderKind, JoinRequest, NodeState, Refusal, Reply,
    RuleRefusal,
};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::jwt::{PodToken, ServiceAccount, ServiceAccountError, TokenClaims};
use certus_pki::name::NameError;
use certus_pki::{
    ClusterName, Grant, JoinToken, Lifetime, PublicKey, Role, San, Sha256, SpiffeId, TokenId, UnixTime,
    defaults, error_code,
};
use certus_sources::bearer::service_account_keys::{KeySetSource, ServiceAccountKeys};
use certus_sources::oidc::TokenReview;
use certus_tls::Clock;

use super::admission::{Candidate, Judgement, require_gone};
use crate::context::ManagerContext;
use crate::state::replicated_state::StateError;

/// A service account whose pods may join, as `shop/web` or `shop/web=web.shop.svc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdmittedAccount {
    /// The service account.
    pub account: ServiceAccount,
    /// A SAN for the certificates of its pods. Callers reach any pod of a Deployment by the name of its
    /// Service.
    pub name: Option<San>,
}

/// Why a text is not a valid `AdmittedAccount`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
#[non_exhaustive]
pub enum AdmittedAccountError {
    /// The service account is not valid.
    Account(#[from] ServiceAccountError),
    /// The name is not valid.
    Name(#[from] NameError),
}

impl FromStr for AdmittedAccount {
    type Err = AdmittedAccountError;

    fn from_str(text: &str) -> Result<AdmittedAccount, AdmittedAccountError> {
        let (account, name) =
            text.split_once('=').map_or((text, None), |(account, name)| (account, Some(name)));
        Ok(AdmittedAccount { account: account.parse()?, name: name.map(str::parse).transpose()? })
    }
}

/// The service accounts whose pods may join, and the keys that verify their tokens.
#[derive(Clone, Debug)]
pub struct ServiceAccountOptions {
    /// The service accounts. An account with several names has one entry for each.
    pub allowed: Vec<AdmittedAccount>,
    /// The keys of their tokens.
    pub keys: KeySetSource,
    /// The cluster domain of Kubernetes, such as `cluster.local`.
    pub domain: String,
}

/// Verifies the tokens of pods.
pub(crate) struct ServiceAccounts {
    /// The names for each account in the options.
    allowed: BTreeMap<ServiceAccount, Vec<String>>,
    keys: ServiceAccountKeys,
    review: Option<TokenReview>,
    audiences: Vec<String>,
    domain: String,
}

/// The shortest lifetime of a join token made here: a service account's token is accepted until shortly after
/// its end.
const LIFETIME_MIN: Lifetime = Lifetime::from_minutes(2);

/// Returns the service account token, if a join request has one instead of a join token's 16-byte secret.
pub(crate) fn token_in(secret: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(secret).ok()?;
    (secret.len() > JoinToken::HALF && text.matches('.').count() == 2).then_some(text)
}

/// Returns true if a token claims to be that of a service account.
pub(super) fn is_of_pod(claims: &TokenClaims) -> bool {
    claims.registered.subject.starts_with("system:serviceaccount:")
}

pub(super) fn not_admitted(account: &ServiceAccount) -> Diagnostic {
    let hint = format!("certus admit add {}.{} --service-account {account}", account.name, account.namespace);
    Diagnostic::new(error_code::PERMISSION_DENIED, format!("the service account {account} may not join"))
        .hint(hint)
}

impl ServiceAccounts {
    pub(crate) fn new(
        options: ServiceAccountOptions,
        cluster: &ClusterName,
        clock: &Clock,
    ) -> ServiceAccounts {
        let mut allowed: BTreeMap<ServiceAccount, Vec<String>> = BTreeMap::new();
        for AdmittedAccount { account, name } in options.allowed {
            allowed.entry(account).or_default().extend(name.map(|name| name.to_string()));
        }
        let review = match &options.keys {
            KeySetSource::ApiServer(server) => Some(TokenReview::new(server.clone(), clock.clone())),
            _ => None,
        };
        let keys = ServiceAccountKeys::new(options.keys, clock.clone()).also_for(cluster);
        let audiences = vec![PodToken::AUDIENCE.to_owned(), PodToken::audience_of(cluster)];
        ServiceAccounts { allowed, keys, review, audiences, domain: options.domain }
    }

    /// Returns the service accounts in the options.
    pub(crate) fn admitted(&self) -> Vec<String> {
        self.allowed.keys().map(ToString::to_string).collect()
    }

    /// Returns a rule for each service account in the options.
    pub(super) fn candidates(&self) -> impl Iterator<Item = Candidate> {
        self.allowed.iter().map(|(account, names)| {
            let rule = AdmissionRule {
                name: "service-account".parse().expect("a valid name"),
                issuer: AdmissionRule::KUBERNETES.to_owned(),
                roots: String::new(),
                keys: String::new(),
                audience: String::new(),
                login: None,
                claims: vec![
                    ("namespace".to_owned(), account.namespace.clone()),
                    ("account".to_owned(), account.name.clone()),
                ],
                token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
                role: Role::Worker,
                grant: Grant::None,
                id: String::new(),
                names: names.clone(),
                lifetime: None,
            };
            Candidate { rule, version: None, suspended_at: None }
        })
    }

    /// Verifies the token of a pod, and asks Kubernetes whether that pod still exists.
    pub(super) async fn verify(&self, token: &str, now: UnixTime) -> Result<PodToken, Diagnostic> {
        let pod = self.keys.verify(token, now).await?;
        if let Some(review) = &self.review {
            review.check(token, &self.audiences).await?;
        }
        Ok(pod)
    }

    /// Adds to the `names` that `rule` gives: the other names of each Service, and the name of the pod's account.
    pub(super) fn all_names(&self, pod: &PodToken, rule: &AdmissionRule, mut names: Vec<San>) -> Vec<San> {
        let ServiceAccount { namespace, name: account, .. } = &pod.account;
        let mut more = Vec::new();
        for name in names.iter().map(ToString::to_string) {
            let Some(service) = name.strip_suffix(&format!(".{namespace}.svc")) else { continue };
            more.push(format!("{name}.{}", self.domain));
            more.extend((!service.contains('.')).then(|| format!("{service}.{namespace}")));
            // The short name is the same in all namespaces, so only an admin may choose it.
            more.extend(
                (!service.contains(['.', '*']) && rule.names.contains(&name)).then(|| service.to_owned()),
            );
        }
        more.push(format!("{account}.{namespace}.{}", ServiceAccount::DOMAIN));
        names.extend(more.iter().filter_map(|name| name.parse().ok()));
        let mut seen = BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        names.truncate(San::PER_CERTIFICATE_MAX);
        names
    }
}

/// Admits a pod of an account in the options with a join token that is made for it. Returns its chain.
pub(crate) async fn join_by_token(
    context: &ManagerContext,
    judgement: &Judgement,
    node: &SpiffeId,
    public_key: PublicKey,
) -> Result<Vec<Vec<u8>>, Diagnostic> {
    let state = &context.state;
    let of_options = judgement.verdicts.iter().filter(|verdict| verdict.candidate.version.is_none());
    let granted = of_options.filter_map(|verdict| verdict.matched.as_ref().ok()).next();
    let Some((pod, granted)) = judgement.pod.as_ref().zip(granted) else {
        let why = Diagnostic::new(
            error_code::VERSIONS_DIFFER,
            "a rule admits only nodes that can renew with a token",
        );
        return Err(why.hint(
            "upgrade this node's image, or start the managers with --service-account for its account",
        ));
    };
    if node.id != pod.id {
        let message = "the token of the service account is for another node";
        return Err(Diagnostic::new(error_code::TOKEN_WRONG_ID, message).compared(&pod.id, &node.id));
    }
    let secret_hash = admission_hash(pod);
    // The decision needs every revocation that was committed before the call (I10).
    if !state.catch_up().await {
        return Err(StateError::Behind.explain());
    }
    let read = state.read(|view| {
        let exists = has_join_token(view, pod)?;
        Ok((
            certus_ca::signing_root(view)?.filter(|_| !exists),
            may_replace(view, node, &judgement.claims)?,
            certus_ca::is_token_used(view, pod.expires_at, &pod.hash)?,
        ))
    });
    let (root, replace, is_used) = read.map_err(|error| error.explain())?;
    if is_used {
        return Err(Refusal::from(RuleRefusal::TokenUsed).explain());
    }
    if let Some(root) = root {
        if replace {
            require_gone(context, node).await?;
        }
        let left = u32::try_from(pod.expires_at.secs_since(state.now()).max(0)).unwrap_or(u32::MAX);
        let create = CreateToken {
            secret_hash,
            root: root.key_hash,
            role: Role::Worker,
            id: Some(node.id.clone()),
            sans: granted.names.clone(),
            ttl: Lifetime::from_secs(left).max(LIFETIME_MIN),
            uses: 1,
            replace,
            grant: Grant::None,
            by: context.identity.clone(),
        };
        match state.propose(&Command::CreateToken(create)).await {
            // The token also exists if another attempt of the same pod created it first.
            Ok(Reply::TokenCreated { .. }) | Err(StateError::Refused(Refusal::AlreadyExists { .. })) => {}
            Ok(_) => return Err(StateError::Mismatched { request: "new token" }.explain()),
            Err(error) => return Err(error.explain()),
        }
    }
    let request = JoinRequest { secret_hash, role: Role::Worker, id: node.id.clone(), public_key };
    context.issuance.join(request).await.map_err(|error| match error.explain() {
        why if why.code == error_code::TOKEN_USED_UP => why.hint(LOST_IDENTITY),
        why => why,
    })
}

/// The hint for a pod that joins again: each token of its service account admits the pod only once.
const LOST_IDENTITY: &str = "this pod has joined, and lost its identity: keep --data-dir in a volume, such as an \
                             emptyDir. It can join again when Kubernetes has replaced the token";

/// Returns true if a join token was made for this token of a pod.
pub(super) fn has_join_token(view: &dyn View, pod: &PodToken) -> Result<bool, StoreError> {
    Ok(certus_ca::token(view, &TokenId::from(admission_hash(pod)))?.is_some())
}

/// Returns the hash of the join token for a pod. It cannot collide with a real token's, whose secret has 16
/// bytes.
fn admission_hash(pod: &PodToken) -> Sha256 {
    Sha256::of(&[b"certus.v1 service account", &pod.hash.as_bytes()[..]].concat())
}

/// Returns true if a pod may replace the node with its id. A pod of a StatefulSet replaces its predecessor,
/// but never another kind of node, nor a pod that an operator removed (I10).
fn may_replace(view: &dyn View, node: &SpiffeId, claims: &TokenClaims) -> Result<bool, StoreError> {
    if certus_ca::admission(view, node)?.is_some_and(|known| known.subject.sub != claims.registered.subject) {
        return Ok(false);
    }
    let Some(holder) = certus_ca::node(view, node)? else { return Ok(false) };
    let is_present = holder.state == NodeState::Active || certus_ca::is_forgotten(view, node)?;
    Ok(is_present && Holder::of_node(view, holder)?.kind() == HolderKind::Pod)
}

#[cfg(test)]
mod tests;
