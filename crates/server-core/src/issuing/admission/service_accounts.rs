//! The tokens and the names of Kubernetes pods, and the service accounts in a manager's options.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use certus_ca::{AdmissionRule, Candidate, Condition, RuleIssuer};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::jwt::{PodToken, ServiceAccount, ServiceAccountError, TokenClaims};
use certus_pki::name::NameError;
use certus_pki::{ClusterName, Grant, JoinToken, Role, San, UnixTime, defaults, error_code};
use certus_sources::bearer::service_account_keys::{KeySetSource, ServiceAccountKeys};
use certus_sources::oidc::TokenReview;
use certus_tls::Clock;

use super::review::Reviews;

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
pub struct ServiceAccounts {
    /// The names for each account in the options.
    allowed: BTreeMap<ServiceAccount, Vec<String>>,
    keys: ServiceAccountKeys,
    pub(super) reviews: Reviews,
    audiences: Vec<String>,
    domain: String,
}

/// Returns the service account token, if a join request has one instead of a join token's 16-byte secret.
pub fn token_in(secret: &[u8]) -> Option<&str> {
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
    pub fn new(options: ServiceAccountOptions, cluster: &ClusterName, clock: &Clock) -> ServiceAccounts {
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
        ServiceAccounts { allowed, keys, reviews: Reviews::new(review), audiences, domain: options.domain }
    }

    /// Returns the service accounts in the options.
    pub fn admitted(&self) -> Vec<String> {
        self.allowed.keys().map(ToString::to_string).collect()
    }

    /// Returns a rule for each service account in the options.
    pub(super) fn candidates(&self) -> impl Iterator<Item = Candidate> {
        self.allowed.iter().map(|(account, names)| {
            let rule = AdmissionRule {
                name: "service-account".parse().expect("a valid name"),
                issuer: RuleIssuer::Pods,
                roots: None,
                keys: None,
                audience: String::new(),
                login: None,
                claims: vec![
                    Condition::new("namespace", &account.namespace),
                    Condition::new("account", &account.name),
                ],
                token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
                role: Role::Worker,
                grant: Grant::None,
                groups: Vec::new(),
                id: None,
                names: names.clone(),
                lifetime: None,
            };
            Candidate { rule, version: None, suspended_at: None }
        })
    }

    /// Verifies the token of a pod, and asks Kubernetes whether that pod still exists. Also returns why the manager
    /// may not ask, if that is so.
    pub(super) async fn verify(
        &self,
        token: &str,
        now: UnixTime,
    ) -> Result<(PodToken, Option<Diagnostic>), Diagnostic> {
        let pod = self.keys.verify(token, now).await?;
        Ok((pod, self.reviews.check(token, &self.audiences).await?))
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
