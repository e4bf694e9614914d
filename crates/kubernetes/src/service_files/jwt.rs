//! The JWT with which a pod calls other services. It has the same claims as one of `certus jwt create`.

use certus_os::files::generations::{Generations, NewFile};
use certus_pki::jwt::{JwtClaims, JwtKey, JwtKeys, JwtPolicy, JwtSigner};
use certus_pki::renewal::overdue_at;
use certus_pki::{Diagnostic, Lifetime, PrivateKey, Signer, UnixTime};
use zeroize::Zeroizing;

use super::JWT;

/// The claims that a pod's JWT must have.
pub struct JwtRequest {
    /// The claim `iss`.
    pub issuer: String,
    /// The claim `sub`.
    pub subject: String,
    /// The claim `aud`.
    pub audience: Vec<String>,
    /// The time from `iat` to `exp`.
    pub lifetime: Lifetime,
}

/// The JWT that belongs in the output directory.
pub(super) struct Jwt {
    pub(super) file: NewFile,
    pub(super) due: UnixTime,
    pub(super) expires_at: UnixTime,
    /// True if the file has yet to be written.
    pub(super) is_new: bool,
}

impl Jwt {
    /// Returns the existing JWT, or a new one if it is due or if the key or the request has changed.
    pub(super) fn current(
        request: &JwtRequest,
        out: &Generations,
        key: &PrivateKey,
        now: UnixTime,
    ) -> Result<Jwt, Diagnostic> {
        if let Some(existing) = Jwt::existing(request, out, key, now) {
            return Ok(existing);
        }
        let claims = JwtClaims {
            audience: request.audience.clone(),
            ..JwtClaims::new(&request.issuer, &request.subject, "", now, request.lifetime)
        };
        let text = claims.sign(&JwtSigner::Key(key))?;
        Ok(Jwt { is_new: true, ..Jwt::of(&text, now, claims.expires_at) })
    }

    fn existing(request: &JwtRequest, out: &Generations, key: &PrivateKey, now: UnixTime) -> Option<Jwt> {
        let text = out.read(JWT).ok()?;
        let mut policy = JwtPolicy::new(&request.issuer, request.audience.first()?);
        policy.lifetime_max = policy.lifetime_max.max(request.lifetime);
        let claims = verification_keys(key).verify(text.trim(), &policy, now).ok()?;
        let issued_at = claims.issued_at?;
        let is_as_requested = claims.subject == request.subject
            && claims.audience == request.audience
            && claims.expires_at == issued_at.plus(request.lifetime);
        let jwt = Jwt::of(text.trim(), issued_at, claims.expires_at);
        (is_as_requested && jwt.due > now).then_some(jwt)
    }

    fn of(text: &str, issued_at: UnixTime, expires_at: UnixTime) -> Jwt {
        let file = NewFile::secret(JWT, Zeroizing::new(format!("{text}\n")));
        Jwt { file, due: overdue_at(issued_at, expires_at), expires_at, is_new: false }
    }
}

/// Returns the key set that verifies the JWTs of `key`.
pub(super) fn verification_keys(key: &PrivateKey) -> JwtKeys {
    JwtKeys::new(vec![JwtKey::new(key.public_key().clone())])
}
