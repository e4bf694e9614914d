//! Tokens of Kubernetes service accounts, by which pods join a cluster.

use std::fmt;
use std::str::FromStr;

use serde_json::{Map, Value};

use super::jws::Unverified;
use super::{JwtClaims, JwtKeys, JwtPolicy, JwtRejection};
use crate::base::hash::{Sha256, hex};
use crate::base::time::UnixTime;
use crate::names::name::{ClusterName, NodeId, shown};

/// A service account of a Kubernetes cluster, written `NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ServiceAccount {
    /// The namespace.
    pub namespace: String,
    /// The name of the account.
    pub name: String,
}

impl ServiceAccount {
    /// The last label of the DNS name that says which account a pod has: `NAME.NAMESPACE.serviceaccount`.
    pub const DOMAIN: &str = "serviceaccount";
}

impl FromStr for ServiceAccount {
    type Err = ServiceAccountError;

    fn from_str(text: &str) -> Result<ServiceAccount, ServiceAccountError> {
        let is_name = |name: &str| {
            !name.is_empty()
                && name
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.'))
        };
        match text.split_once('/') {
            Some((namespace, name)) if is_name(namespace) && is_name(name) => {
                Ok(ServiceAccount { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(ServiceAccountError { came: shown(text) }),
        }
    }
}

impl fmt::Display for ServiceAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A text that does not name a service account.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not a service account, expected NAMESPACE/NAME")]
pub struct ServiceAccountError {
    came: String,
}

/// The verified claims of a service account token that is bound to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PodToken {
    /// The service account.
    pub account: ServiceAccount,
    /// The pod's id as a Certus node, `POD.NAMESPACE`.
    pub id: NodeId,
    /// The time at which the token expires.
    pub expires_at: UnixTime,
    /// The SHA-256 of the JWS signing input. The signature is left out, because the same claims can have
    /// several valid signatures.
    pub hash: Sha256,
}

impl PodToken {
    /// The audience of tokens that every Certus cluster accepts.
    pub const AUDIENCE: &str = "certus";

    /// Returns the audience of tokens that only this Certus cluster accepts: its trust domain.
    pub fn audience_of(cluster: &ClusterName) -> String {
        format!("spiffe://{cluster}")
    }

    /// Verifies a token whose audience is [`PodToken::AUDIENCE`], with the keys of the Kubernetes cluster.
    ///
    /// # Errors
    /// The token is invalid, or not bound to a pod.
    pub fn verify(keys: &JwtKeys, token: &str, now: UnixTime) -> Result<PodToken, JwtRejection> {
        PodToken::verify_for(&[PodToken::AUDIENCE.to_owned()], keys, token, now)
    }

    /// Verifies a token for one of these audiences with the keys of the Kubernetes cluster.
    ///
    /// # Errors
    /// The token is invalid, or not bound to a pod.
    pub fn verify_for(
        audiences: &[String],
        keys: &JwtKeys,
        token: &str,
        now: UnixTime,
    ) -> Result<PodToken, JwtRejection> {
        let unverified = Unverified::read(token)?;
        let claims = unverified.claims()?;
        let registered = JwtClaims::read(&claims)?;
        let audience = audiences.iter().find(|audience| registered.audience.contains(audience));
        let audience = audience.map_or(PodToken::AUDIENCE, String::as_str);
        // `iss` is not compared: the keys already identify the Kubernetes cluster.
        let verified = keys.verify(token, &JwtPolicy::new(&registered.issuer, audience), now);
        let verified = verified.map_err(|why| match why {
            JwtRejection::Audience { came, .. } => {
                JwtRejection::Audience { expected: audiences.join(" or "), came }
            }
            why => why,
        })?;
        let malformed = JwtRejection::Malformed { part: "sub" };
        let account = verified.subject.strip_prefix("system:serviceaccount:").ok_or(malformed.clone())?;
        let account: ServiceAccount = account.replacen(':', "/", 1).parse().map_err(|_| malformed)?;
        let id = id_of(&claims, &account.namespace)?;
        let signed = token.rsplit_once('.').map_or(token, |(signed, _)| signed);
        Ok(PodToken { account, id, expires_at: verified.expires_at, hash: Sha256::of(signed.as_bytes()) })
    }

    /// Returns the pod's node id without verifying the token. Only the pod itself may rely on the result.
    ///
    /// # Errors
    /// The token is malformed, or not bound to a pod.
    pub fn unverified_id(token: &str) -> Result<NodeId, JwtRejection> {
        let claims = Unverified::read(token)?.claims()?;
        let namespace = claims.get(KUBERNETES).and_then(|bound| bound.get("namespace"));
        id_of(&claims, namespace.and_then(Value::as_str).unwrap_or_default())
    }
}

/// The claim with the object to which the API server has bound a token.
const KUBERNETES: &str = "kubernetes.io";

/// The digits of the hash in a shortened id.
const HASH_DIGITS: usize = 16;

/// Returns `POD.NAMESPACE`. If that is too long, an underscore and a hash replace its end. Kubernetes names
/// have no underscore, so a shortened id never equals the full id of another pod.
fn id_of(claims: &Map<String, Value>, namespace: &str) -> Result<NodeId, JwtRejection> {
    let pod = claims.get(KUBERNETES).and_then(|bound| bound.get("pod")).and_then(|pod| pod.get("name"));
    let pod = pod.and_then(Value::as_str).ok_or(JwtRejection::Missing { claim: "kubernetes.io/pod" })?;
    let malformed = JwtRejection::Malformed { part: KUBERNETES };
    let mut id = format!("{pod}.{namespace}");
    if id.contains('_') {
        return Err(malformed);
    }
    if id.len() > NodeId::CHARS_MAX {
        let hash = hex(&Sha256::of(id.as_bytes()).as_bytes()[..HASH_DIGITS / 2]);
        let kept = id.get(..NodeId::CHARS_MAX - HASH_DIGITS - 1).ok_or(malformed.clone())?;
        id = format!("{kept}_{hash}");
    }
    id.parse().map_err(|_| malformed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::jws;
    use super::*;
    use crate::jwt::{JwtKey, JwtSigner};
    use crate::{KeyType, PrivateKey, Signer};

    const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

    /// A token as the API server makes it.
    fn token(key: &PrivateKey, audience: &str, pod: &str) -> String {
        let bound = json!({ "namespace": "shop", "pod": { "name": pod, "uid": "5f1c" } });
        let claims = json!({
            "aud": [audience], "exp": NOW.secs() + 3600, "iat": NOW.secs(), "nbf": NOW.secs(),
            "iss": "https://kubernetes.default.svc.cluster.local", "sub": "system:serviceaccount:shop:web",
            "kubernetes.io": bound,
        });
        jws::sign(&claims, &JwtSigner::Key(key)).unwrap().to_string()
    }

    #[test]
    fn a_token_names_its_account_and_its_pod() {
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let keys = JwtKeys::new(vec![JwtKey::new(key.public_key().clone())]);
        let verify = |token: &str| PodToken::verify(&keys, token, NOW);
        let web = token(&key, "certus", "web-7d9f");
        let pod = verify(&web).unwrap();
        assert_eq!((pod.account.to_string(), pod.id.as_str()), ("shop/web".to_owned(), "web-7d9f.shop"));
        assert_eq!(PodToken::unverified_id(&web).unwrap(), pod.id);
        assert!(matches!(verify(&token(&key, "vault", "web")), Err(JwtRejection::Audience { .. })));
        assert!(matches!(verify(&token(&key, "certus", "a_b")), Err(JwtRejection::Malformed { .. })));
        let other = PrivateKey::generate(KeyType::P256).ok().unwrap();
        assert!(matches!(verify(&token(&other, "certus", "web")), Err(JwtRejection::UnknownKey { .. })));
    }

    #[test]
    fn a_token_can_be_for_one_cluster() {
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let keys = JwtKeys::new(vec![JwtKey::new(key.public_key().clone())]);
        let audiences = [PodToken::AUDIENCE.to_owned(), PodToken::audience_of(&"prod".parse().unwrap())];
        let verify = |audience| {
            PodToken::verify_for(&audiences, &keys, &token(&key, audience, "web"), NOW).map(|pod| pod.id)
        };
        assert_eq!(verify("spiffe://prod").unwrap(), verify("certus").unwrap());
        let Err(JwtRejection::Audience { expected, came }) = verify("spiffe://test") else { panic!() };
        assert_eq!((expected.as_str(), came.as_str()), ("certus or spiffe://prod", "spiffe://test"));
    }

    #[test]
    fn long_names_end_with_a_hash() {
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let id = |pod: &str| PodToken::unverified_id(&token(&key, "certus", pod)).unwrap();
        let (one, other) = (id(&format!("{}1", "a".repeat(80))), id(&format!("{}2", "a".repeat(80))));
        assert_eq!((one.as_str().len(), &one.as_str()[..48]), (64, &*format!("{}_", "a".repeat(47))));
        assert_ne!(one, other);
        assert_eq!(id(&"a".repeat(59)).as_str().len(), 64);
    }

    #[test]
    fn accounts_are_read_from_text() {
        assert_eq!("shop/web".parse::<ServiceAccount>().unwrap().to_string(), "shop/web");
        for wrong in ["web", "shop/", "/web", "shop/web/x", "Shop/web", "shop/*"] {
            assert!(wrong.parse::<ServiceAccount>().is_err(), "{wrong}");
        }
    }
}
