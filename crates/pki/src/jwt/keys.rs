//! Verification keys for JWTs, and JWK sets.

use std::fmt;

use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::algorithm::{KeyKind, VerifyingKey};
use super::jws::{self, SECRET_BYTES_MIN, Unverified};
use super::{JwtClaims, JwtPolicy, JwtRejection, jwk};
use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::encoding::pem;
use crate::key::{KeyError, PublicKey};
use crate::names::name::shown;
use crate::x509::cert::Certificate;

/// A verification key for JWTs.
#[derive(Clone)]
pub struct JwtKey {
    /// The `kid` values that select this key.
    ids: Vec<String>,
    material: Material,
}

#[derive(Clone)]
enum Material {
    /// A public key, and its only allowed algorithm if its JWK has `alg` (RFC 8725 §3.1).
    Public(VerifyingKey, Option<&'static str>),
    Secret(Zeroizing<Vec<u8>>),
}

impl JwtKey {
    /// Returns a public key whose `kid` is its JWK thumbprint (RFC 7638).
    pub fn new(key: PublicKey) -> JwtKey {
        JwtKey::public((&key).into(), None)
    }

    fn public(key: VerifyingKey, algorithm: Option<&'static str>) -> JwtKey {
        JwtKey { ids: vec![jwk::thumbprint_of(&key)], material: Material::Public(key, algorithm) }
    }

    /// Reads a JWK. Returns `None` if it is not for signatures, or of an unsupported type or algorithm.
    fn from_jwk(entry: &Map<String, Value>) -> Option<JwtKey> {
        let verifies =
            |operations: &Value| operations.as_array().is_some_and(|all| all.contains(&"verify".into()));
        let signs = entry.get("use").is_none_or(|purpose| purpose == "sig")
            && entry.get("key_ops").is_none_or(verifies);
        let key = VerifyingKey::from_spki(&jwk::spki_of(entry).filter(|_| signs)?).ok()?;
        let algorithm = match entry.get("alg") {
            Some(declared) => Some(key.kind.algorithms().find(|name| declared == name)?),
            None => None,
        };
        // Only RSA keys have a choice of algorithms: `EdDSA` and `Ed25519` are the same one.
        let algorithm = algorithm.filter(|_| key.kind == KeyKind::Rsa);
        let mut key = JwtKey::public(key, algorithm);
        key.ids.extend(entry.get("kid").and_then(Value::as_str).map(str::to_owned));
        Some(key)
    }

    /// Returns a shared secret for HS256. Every verifier that has the secret can also sign tokens.
    ///
    /// # Errors
    /// [`JwtKeyError::ShortSecret`].
    pub fn secret(id: &str, secret: &[u8]) -> Result<JwtKey, JwtKeyError> {
        if secret.len() < SECRET_BYTES_MIN {
            return Err(JwtKeyError::ShortSecret { came: secret.len() });
        }
        Ok(JwtKey { ids: vec![id.to_owned()], material: Material::Secret(Zeroizing::new(secret.to_vec())) })
    }

    /// Adds a `kid` that selects this key.
    #[must_use]
    pub fn known_as(mut self, id: &str) -> JwtKey {
        self.ids.push(id.to_owned());
        self
    }

    /// Returns the `kid` values that select this key.
    pub fn ids(&self) -> &[String] {
        &self.ids
    }

    /// Returns the SHA-256 of the key material, which does not depend on `kid`.
    pub fn fingerprint(&self) -> Sha256 {
        match &self.material {
            Material::Public(key, _) => Sha256::of(&key.bytes),
            Material::Secret(secret) => Sha256::of(secret),
        }
    }

    fn algorithm(&self) -> &'static str {
        match &self.material {
            Material::Public(key, only) => only.unwrap_or(key.kind.default_algorithm()),
            Material::Secret(_) => "HS256",
        }
    }

    fn allows(&self, algorithm: &str) -> bool {
        match &self.material {
            Material::Public(key, None) => key.kind.algorithms().any(|name| name == algorithm),
            _ => self.algorithm() == algorithm,
        }
    }

    fn verifies(&self, token: &Unverified<'_>) -> bool {
        match &self.material {
            Material::Public(key, _) => token.is_signed_by(key),
            Material::Secret(secret) => token.is_signed_with(secret),
        }
    }
}

impl fmt::Debug for JwtKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JwtKey({} {:?})", self.algorithm(), self.ids)
    }
}

/// The verification keys of one issuer. During a rotation there are several.
#[derive(Clone, Debug, Default)]
pub struct JwtKeys {
    keys: Vec<JwtKey>,
    /// The `kid` of each JWK that cannot verify tokens, for error messages.
    unusable: Vec<String>,
}

impl JwtKeys {
    /// Returns a set of these keys.
    pub fn new(keys: Vec<JwtKey>) -> JwtKeys {
        JwtKeys { keys, unusable: Vec::new() }
    }

    /// Reads at least one public key: a JWK set, a JWK, or PEM with public keys or certificates. If the PEM
    /// text has exactly one key, `name` becomes an additional `kid` of that key.
    pub fn read(text: &str, name: Option<&str>) -> Result<JwtKeys, JwtKeyError> {
        let text = trim_bom(text);
        let read = if text.starts_with('{') {
            let object = jws::object(text.as_bytes()).ok_or(JwtKeyError::NotASet)?;
            if object.contains_key("keys") {
                JwtKeys::read_set(text)?
            } else {
                JwtKeys::from_jwks(&[object.into()])
            }
        } else if text.contains("\"kty\"") && !text.contains("-----BEGIN") {
            // JSON has no comments.
            return Err(JwtKeyError::NotASet);
        } else {
            let mut read = JwtKeys::from_pem(text)?;
            if let [only] = &mut read.keys[..] {
                only.ids.extend(name.map(str::to_owned));
            }
            read
        };
        if read.keys.is_empty() { Err(JwtKeyError::None) } else { Ok(read) }
    }

    /// Reads a JWK set (RFC 7517 §5), which may be empty. Keys for other purposes and of unknown types are left out.
    pub fn read_set(text: &str) -> Result<JwtKeys, JwtKeyError> {
        let set = jws::object(trim_bom(text).as_bytes()).ok_or(JwtKeyError::NotASet)?;
        let list = set.get("keys").and_then(Value::as_array).ok_or(JwtKeyError::NotASet)?;
        Ok(JwtKeys::from_jwks(list))
    }

    fn from_jwks(list: &[Value]) -> JwtKeys {
        let mut read = JwtKeys::default();
        for entry in list.iter().filter_map(Value::as_object) {
            match JwtKey::from_jwk(entry) {
                Some(key) => read.keys.push(key),
                None => read.unusable.extend(entry.get("kid").and_then(Value::as_str).map(str::to_owned)),
            }
        }
        read
    }

    fn from_pem(text: &str) -> Result<JwtKeys, JwtKeyError> {
        let blocks = pem::decode(text).map_err(JwtKeyError::Pem)?;
        let keys = blocks.iter().map(|block| match block.label.as_str() {
            pem::PUBLIC_KEY => VerifyingKey::from_spki(&block.der).map_err(JwtKeyError::Key),
            pem::CERTIFICATE => match Certificate::from_der(&block.der) {
                Ok(cert) => Ok((&cert.public_key).into()),
                Err(_) => Err(JwtKeyError::Label { came: "CERTIFICATE that cannot be read".to_owned() }),
            },
            label => Err(JwtKeyError::Label { came: shown(label) }),
        });
        keys.map(|key| Ok(JwtKey::public(key?, None))).collect::<Result<_, _>>().map(JwtKeys::new)
    }

    /// Returns the public keys as a JWK set. Shared secrets are left out.
    pub fn to_jwks(&self) -> String {
        let keys = self.keys.iter().filter_map(|key| match &key.material {
            Material::Public(public, _) => Some(jwk::to_jwk(public, key.algorithm())),
            Material::Secret(_) => None,
        });
        json!({ "keys": keys.collect::<Vec<_>>() }).to_string()
    }

    /// Returns the keys.
    pub fn keys(&self) -> &[JwtKey] {
        &self.keys
    }

    /// Adds the keys of `others`.
    pub fn extend(&mut self, others: JwtKeys) {
        self.keys.extend(others.keys);
        self.unusable.extend(others.unusable);
    }

    /// Verifies a token, and returns its claims.
    ///
    /// # Errors
    /// [`JwtRejection`].
    pub fn verify(&self, token: &str, policy: &JwtPolicy, now: UnixTime) -> Result<JwtClaims, JwtRejection> {
        self.verify_with_key(token, policy, now).map(|(claims, _)| claims)
    }

    /// Verifies a token, and returns its claims and the key that verified it.
    ///
    /// # Errors
    /// [`JwtRejection`].
    pub fn verify_with_key(
        &self,
        token: &str,
        policy: &JwtPolicy,
        now: UnixTime,
    ) -> Result<(JwtClaims, &JwtKey), JwtRejection> {
        if token.len() > policy.bytes_max {
            return Err(JwtRejection::TooLarge);
        }
        let token = Unverified::read(token)?;
        // Several keys may have the same `kid`: some issuers reuse it when they rotate a key.
        let mut known = self.keys.iter().filter(|key| key.ids.contains(&token.key_id)).peekable();
        let Some(first) = known.peek() else {
            let kid = shown(&token.key_id);
            let is_unusable = self.unusable.contains(&token.key_id);
            return Err(if is_unusable {
                JwtRejection::UnusableKey { kid }
            } else {
                JwtRejection::UnknownKey { kid }
            });
        };
        let expected = first.algorithm();
        let mut candidates = known.filter(|key| key.allows(&token.algorithm)).peekable();
        if candidates.peek().is_none() {
            return Err(JwtRejection::Algorithm { expected, came: shown(&token.algorithm) });
        }
        let key = candidates.find(|key| key.verifies(&token)).ok_or(JwtRejection::Signature)?;
        Ok((policy.check(&token.claims()?, now)?, key))
    }
}

/// Skips white space, and the byte order mark that Windows editors write.
fn trim_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_start()
}

/// The reason why verification keys cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwtKeyError {
    /// The text is not PEM.
    #[error("the keys are neither PEM nor a JWK set")]
    Pem(#[source] pem::PemError),
    /// A key cannot be read.
    #[error(transparent)]
    Key(KeyError),
    /// A PEM block is neither a public key nor a certificate.
    #[error("expected PUBLIC KEY or CERTIFICATE, got {came}")]
    Label {
        /// The label of the block.
        came: String,
    },
    /// The JSON is not a JWK set.
    #[error("the text is not a JWK set: one JSON object, without comments")]
    NotASet,
    /// There is no usable key.
    #[error("there is no public key of a supported type")]
    None,
    /// A shared secret is shorter than [`SECRET_BYTES_MIN`].
    #[error("a shared secret needs at least {SECRET_BYTES_MIN} bytes, got {came}")]
    ShortSecret {
        /// The length of the secret in bytes.
        came: usize,
    },
}

impl Explain for JwtKeyError {
    fn explain(&self) -> Diagnostic {
        match self {
            JwtKeyError::Pem(error) => error.explain(),
            JwtKeyError::Key(error) => error.explain(),
            _ => Diagnostic::new(error_code::BAD_KEY, self.to_string()),
        }
    }
}

crate::into_diagnostic!(JwtKeyError);
