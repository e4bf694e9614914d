//! JSON Web Tokens (RFC 7519), the bearer tokens that authenticate callers without a certificate.
//!
//! The key determines the allowed algorithms, not the token's `alg` header (RFC 8725 §3.1). A token must have
//! `iss`, `aud`, `sub`, `exp` and `kid`. Time, keys and expectations are arguments:
//!
//! ```
//! use certus_pki::jwt::{JwtClaims, JwtKey, JwtKeys, JwtPolicy, JwtSigner};
//! use certus_pki::{KeyType, Lifetime, PrivateKey, Signer, UnixTime};
//!
//! let now = UnixTime::from_secs(1_800_000_000);
//! let key = PrivateKey::generate(KeyType::P256)?;
//! let claims = JwtClaims::new("https://login.internal", "reports", "db", now, Lifetime::from_hours(1));
//! let token = claims.sign(&JwtSigner::Key(&key))?;
//!
//! let keys = JwtKeys::new(vec![JwtKey::new(key.public_key().clone())]);
//! let policy = JwtPolicy::new("https://login.internal", "db");
//! assert_eq!(keys.verify(&token, &policy, now)?.subject, "reports");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod algorithm;
mod claims;
mod flattened;
mod jwk;
mod jws;
mod keys;
mod service_account;
#[cfg(test)]
mod tests;

use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::time::{Lifetime, UnixTime};
use crate::base::{defaults, error_code};
use crate::key::SigningError;
use crate::names::name::shown;
use jws::Unverified;

pub use claims::TokenClaims;
pub use flattened::FlattenedJws;
pub use jwk::{from_jwk, thumbprint};
pub use jws::{JwtSigner, SECRET_BYTES_MIN};
pub use keys::{JwtKey, JwtKeyError, JwtKeys};
pub use service_account::{PodToken, ServiceAccount, ServiceAccountError};

/// The default size limit of a token, in bytes.
pub const TOKEN_BYTES_MAX: usize = defaults::BEARER_BYTES_MAX;

/// The leeway for clock skew.
const LEEWAY: Lifetime = Lifetime::from_secs(60);

/// Some issuers backdate `iat`, Entra ID by five minutes. This much is not counted against the lifetime limit.
const BACKDATING_MAX: Lifetime = Lifetime::from_secs(600);

/// The registered claims of a JWT (RFC 7519 §4.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtClaims {
    /// `iss`: the issuer.
    pub issuer: String,
    /// `sub`: the subject.
    pub subject: String,
    /// `aud`: the intended recipients.
    pub audience: Vec<String>,
    /// `iat`: the time of issue.
    pub issued_at: Option<UnixTime>,
    /// `exp`: the expiry.
    pub expires_at: UnixTime,
    /// `jti`: the token's unique id.
    pub id: Option<String>,
}

impl JwtClaims {
    /// Returns the claims of a token for one audience, issued at `now`.
    pub fn new(issuer: &str, subject: &str, audience: &str, now: UnixTime, lifetime: Lifetime) -> JwtClaims {
        JwtClaims {
            issuer: issuer.to_owned(),
            subject: subject.to_owned(),
            audience: vec![audience.to_owned()],
            issued_at: Some(now),
            expires_at: now.plus(lifetime),
            id: None,
        }
    }

    /// Signs the claims and returns the compact JWT. It is a secret: any holder can authenticate as the
    /// subject.
    pub fn sign(&self, signer: &JwtSigner<'_>) -> Result<Zeroizing<String>, SigningError> {
        let mut claims = Map::new();
        claims.insert("iss".to_owned(), self.issuer.clone().into());
        claims.insert("sub".to_owned(), self.subject.clone().into());
        let audience = match &self.audience[..] {
            [one] => one.clone().into(),
            several => several.to_vec().into(),
        };
        claims.insert("aud".to_owned(), audience);
        claims.extend(self.issued_at.map(|at| ("iat".to_owned(), at.secs().into())));
        claims.insert("exp".to_owned(), self.expires_at.secs().into());
        claims.extend(self.id.clone().map(|id| ("jti".to_owned(), id.into())));
        jws::sign(&Value::Object(claims), signer)
    }

    fn read(claims: &Map<String, Value>) -> Result<JwtClaims, JwtRejection> {
        let text = |name: &'static str| match claims.get(name) {
            Some(Value::String(text)) if !text.is_empty() => Ok(text.clone()),
            None => Err(JwtRejection::Missing { claim: name }),
            Some(_) => Err(JwtRejection::Malformed { part: name }),
        };
        let audience = match claims.get("aud") {
            Some(Value::Array(list)) => {
                let texts = list.iter().map(|one| one.as_str().map(str::to_owned));
                texts.collect::<Option<_>>().ok_or(JwtRejection::Malformed { part: "aud" })?
            }
            _ => vec![text("aud")?],
        };
        Ok(JwtClaims {
            issuer: text("iss")?,
            subject: text("sub")?,
            audience,
            issued_at: time(claims, "iat")?,
            expires_at: time(claims, "exp")?.ok_or(JwtRejection::Missing { claim: "exp" })?,
            id: claims.get("jti").and_then(Value::as_str).map(str::to_owned),
        })
    }
}

/// Reads a NumericDate claim, which may have a fraction (RFC 7519 §2).
fn time(claims: &Map<String, Value>, name: &'static str) -> Result<Option<UnixTime>, JwtRejection> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    let secs = value.as_i64().or_else(|| value.as_f64().map(|secs| secs as i64));
    secs.map(UnixTime::from_secs).map(Some).ok_or(JwtRejection::Malformed { part: name })
}

/// The unverified claims and key id of a token, for logs only. No decision may depend on them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JwtLabels {
    /// `iss`: the issuer.
    pub issuer: String,
    /// `sub`: the subject.
    pub subject: String,
    /// `jti`: the token's unique id.
    pub id: String,
    /// `kid`: the id of the signing key.
    pub key_id: String,
}

impl JwtLabels {
    /// Reads the labels, in a form that is safe to print. Missing values are empty.
    pub fn of(token: &str) -> JwtLabels {
        let Ok(token) = Unverified::read(token) else { return JwtLabels::default() };
        let claims = token.claims().unwrap_or_default();
        let text = |name| shown(claims.get(name).and_then(Value::as_str).unwrap_or_default());
        JwtLabels { issuer: text("iss"), subject: text("sub"), id: text("jti"), key_id: shown(&token.key_id) }
    }
}

/// The requirements on the claims and the size of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JwtPolicy {
    /// The only accepted issuer.
    pub issuer: String,
    /// The name of this service, which `aud` must contain.
    pub audience: String,
    /// The longest accepted lifetime. It is limited because a token cannot be revoked.
    pub lifetime_max: Lifetime,
    /// The size limit of a token in bytes, at most [`JwtPolicy::BYTES_LIMIT`].
    pub bytes_max: usize,
}

impl JwtPolicy {
    /// The longest lifetime that is accepted by default.
    pub const LIFETIME_MAX: Lifetime = defaults::BEARER_LIFETIME_MAX;
    /// The hard size limit of a token. Over QUIC, the length field has 16 bits.
    pub const BYTES_LIMIT: usize = 60 << 10;

    /// Accepts tokens of `issuer` for `audience`.
    pub fn new(issuer: &str, audience: &str) -> JwtPolicy {
        JwtPolicy {
            issuer: issuer.to_owned(),
            audience: audience.to_owned(),
            lifetime_max: JwtPolicy::LIFETIME_MAX,
            bytes_max: TOKEN_BYTES_MAX,
        }
    }

    fn check(&self, claims: &Map<String, Value>, now: UnixTime) -> Result<JwtClaims, JwtRejection> {
        let token = JwtClaims::read(claims)?;
        if token.issuer != self.issuer {
            return Err(JwtRejection::Issuer { expected: self.issuer.clone(), came: shown(&token.issuer) });
        }
        if !token.audience.contains(&self.audience) {
            let actual = token.audience.iter().take(5).map(|one| shown(one)).collect::<Vec<_>>().join(", ");
            return Err(JwtRejection::Audience { expected: self.audience.clone(), came: actual });
        }
        if now >= token.expires_at.plus(LEEWAY) {
            return Err(JwtRejection::Expired { now, expired_at: token.expires_at });
        }
        let begins = time(claims, "nbf")?.max(token.issued_at);
        if let Some(begins) = begins.filter(|begins| now.plus(LEEWAY) < *begins) {
            return Err(JwtRejection::NotYetValid { now, begins });
        }
        let lifetime = token.expires_at.secs_since(token.issued_at.unwrap_or(now));
        let is_beyond = |secs: i64, margin: Lifetime| {
            secs > i64::from(self.lifetime_max.secs()) + i64::from(margin.secs())
        };
        if is_beyond(lifetime, BACKDATING_MAX) || is_beyond(token.expires_at.secs_since(now), LEEWAY) {
            return Err(JwtRejection::TooLong { most: self.lifetime_max, came_secs: lifetime });
        }
        Ok(token)
    }
}

/// The reason for rejecting a token. No variant contains the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwtRejection {
    /// The token is malformed.
    #[error("the JWT cannot be read: its {part} is malformed")]
    Malformed {
        /// The part or claim.
        part: &'static str,
    },
    /// The token exceeds the size limit.
    #[error("the JWT is too large")]
    TooLarge,
    /// A required claim or header parameter is missing.
    #[error("the JWT has no `{claim}`")]
    Missing {
        /// The claim.
        claim: &'static str,
    },
    /// The header has `crit`, and no extension is supported (RFC 7515 §4.1.11).
    #[error("the JWT demands an extension with `crit`")]
    Extension,
    /// No known key has the token's `kid`.
    #[error("the JWT is signed with an unknown key")]
    UnknownKey {
        /// The `kid` of the token.
        kid: String,
    },
    /// The key is in the issuer's JWK set, but cannot verify tokens.
    #[error("the JWT's key is not for signatures, or of an unsupported type or size")]
    UnusableKey {
        /// The `kid` of the token.
        kid: String,
    },
    /// The key does not allow the token's `alg`.
    #[error("the JWT is signed with an algorithm that does not match its key")]
    Algorithm {
        /// The algorithm of the key.
        expected: &'static str,
        /// The token's `alg`.
        came: String,
    },
    /// The signature is invalid.
    #[error("the JWT's signature is wrong")]
    Signature,
    /// `iss` is not the accepted issuer.
    #[error("the JWT is from another issuer")]
    Issuer {
        /// The accepted issuer.
        expected: String,
        /// The token's `iss`.
        came: String,
    },
    /// `aud` does not contain this service.
    #[error("the JWT is for another audience")]
    Audience {
        /// The name of this service.
        expected: String,
        /// The token's `aud`.
        came: String,
    },
    /// `exp` has passed.
    #[error("the JWT expired {}", .expired_at.relative_to(*.now))]
    Expired {
        /// The time of the check.
        now: UnixTime,
        /// The token's `exp`.
        expired_at: UnixTime,
    },
    /// `nbf` or `iat` is in the future.
    #[error("the JWT is valid {}", .begins.relative_to(*.now))]
    NotYetValid {
        /// The time of the check.
        now: UnixTime,
        /// The later of `nbf` and `iat`.
        begins: UnixTime,
    },
    /// The token's lifetime exceeds the policy's limit.
    #[error("the JWT's lifetime is too long")]
    TooLong {
        /// The longest accepted lifetime.
        most: Lifetime,
        /// The token's lifetime in seconds.
        came_secs: i64,
    },
}

impl JwtRejection {
    /// Returns a stable label for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            JwtRejection::Expired { .. } => "token_expired",
            JwtRejection::NotYetValid { .. } => "token_not_yet_valid",
            JwtRejection::Audience { .. } => "token_audience",
            JwtRejection::Issuer { .. } => "token_issuer",
            JwtRejection::UnknownKey { .. } | JwtRejection::UnusableKey { .. } => "token_unknown_key",
            JwtRejection::Signature | JwtRejection::Algorithm { .. } => "token_signature",
            _ => "token_malformed",
        }
    }
}

impl Explain for JwtRejection {
    fn explain(&self) -> Diagnostic {
        let diagnostic = Diagnostic::new(error_code::BEARER_REJECTED, self.to_string());
        match self {
            JwtRejection::UnknownKey { kid } | JwtRejection::UnusableKey { kid } => {
                diagnostic.fact("kid", kid)
            }
            JwtRejection::Algorithm { expected, came } => diagnostic.compared(*expected, came),
            JwtRejection::Issuer { expected, came } | JwtRejection::Audience { expected, came } => {
                diagnostic.compared(expected, came)
            }
            JwtRejection::Expired { now, expired_at } => {
                diagnostic.fact("now", now).fact("expired at", expired_at)
            }
            JwtRejection::NotYetValid { now, begins } => diagnostic
                .fact("now", now)
                .fact("valid from", begins)
                .hint("compare the clocks of both machines"),
            JwtRejection::TooLong { most, came_secs } => {
                diagnostic.compared(format!("at most {most}"), format!("{came_secs} s"))
            }
            _ => diagnostic,
        }
    }
}

crate::into_diagnostic!(JwtRejection);
