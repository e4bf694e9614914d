//! `bearer` of a listener: which JWTs it accepts, and where their verification keys are.

use certus_node::{ListenerSpec, Mtls, Transport};
use certus_pki::jwt::JwtPolicy;
use certus_pki::{Diagnostic, Lifetime};
use certus_sources::bearer::BearerSpec;

use super::proxy::tls_keys;
use crate::choices::BEARER_ALGORITHMS;
use crate::doc::Doc;
use crate::keys::{RawBearer, RawListener, ShownBearer};
use crate::reader::Reader;

/// The minimum interval between JWKS requests. Identity providers have rate limits.
const REFRESH_MIN: Lifetime = Lifetime::from_secs(2);

impl Reader<'_> {
    pub(super) fn bearer(&self, raw: &RawBearer) -> Result<BearerSpec, Diagnostic> {
        let issuer = self.value(&raw.issuer)?.text;
        let audience = self.value(&raw.audience)?.text;
        let mut spec =
            BearerSpec::new(self.path_of(raw.keys.as_ref().unwrap_or(&raw.issuer))?, issuer, audience);
        spec.shared_secret =
            self.one_of_or("algorithm", raw.algorithm.as_ref(), &BEARER_ALGORITHMS, false)?;
        spec.ca = raw.ca.as_ref().map(|raw| self.needed_file("bearer.ca", raw, false)).transpose()?;
        spec.token_file =
            raw.token_file.as_ref().map(|raw| self.token_file("bearer.token_file", raw)).transpose()?;
        spec.refresh = self.optional("refresh", raw.refresh.as_ref())?.unwrap_or(spec.refresh);
        spec.lifetime_max =
            self.optional("max_lifetime", raw.max_lifetime.as_ref())?.unwrap_or(spec.lifetime_max);
        if let Some(raw) = &raw.max_bytes {
            spec.bytes_max = self.number("max_bytes", raw, JwtPolicy::BYTES_LIMIT as u32)? as usize;
        }
        if let Some(raw) = raw.refresh.as_ref().filter(|_| spec.refresh < REFRESH_MIN) {
            return Err(self
                .error_at(raw, "refresh: too short")
                .fact("expected", format!("at least {REFRESH_MIN}")));
        }
        self.check_keys(raw, &spec)?;
        Ok(spec)
    }

    /// Refuses a JWKS URL that cannot be fetched safely, and URL settings if the keys are in files.
    fn check_keys(&self, raw: &RawBearer, spec: &BearerSpec) -> Result<(), Diagnostic> {
        let keys_value = raw.keys.as_ref().unwrap_or(&raw.issuer);
        if let Some(url) = spec.keys_url() {
            let host = url.split('/').nth(2).unwrap_or_default();
            if host.is_empty() || host.contains('@') || !url.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(self
                    .error_at(keys_value, "bearer: not a valid URL")
                    .fact("expected", "https://HOST[:PORT]/PATH"));
            }
            return match raw.algorithm.as_ref() {
                Some(raw) => {
                    Err(self.error_at(raw, "algorithm: shared secrets are never fetched from a URL"))
                }
                None => Ok(()),
            };
        }
        if raw.keys.is_none() || spec.keys.to_string_lossy().contains("://") {
            let error = self.error_at(keys_value, "bearer: keys are fetched only from an https:// URL");
            return Err(error.hint("keys: DIR, or keys: https://HOST/PATH"));
        }
        match [&raw.ca, &raw.token_file, &raw.refresh].into_iter().flatten().next() {
            Some(raw) => {
                Err(self.error_at(raw, "bearer: `ca`, `token_file` and `refresh` are for keys at a URL"))
            }
            None => Ok(()),
        }
    }

    /// Refuses `bearer` on a listener that cannot receive tokens, and `allow` conditions on tokens without `bearer`.
    pub(super) fn check_bearer(&self, raw: &RawListener, spec: &ListenerSpec) -> Result<(), Diagnostic> {
        let Some(bearer) = &raw.bearer else {
            let tree = raw.allow.as_ref().filter(|_| spec.allow.mentions_bearers());
            return tree.map_or(Ok(()), |tree| {
                let error = self.error_at(tree, "allow: jwt, but this listener accepts no bearer tokens");
                Err(error.hint("bearer: {keys: DIR, issuer: NAME, audience: NAME}"))
            });
        };
        if matches!(spec.transport, Transport::Tcp | Transport::Postgres) {
            let error = self.error_at(&bearer.issuer, "bearer: a tcp connection cannot carry a bearer token");
            return Err(error.compared("transport: h2, ws or quic", spec.transport));
        }
        if spec.plaintext || spec.tls.mtls != Mtls::Off {
            let error = self
                .error_at(&bearer.issuer, "bearer: callers present a bearer token instead of a certificate");
            return Err(error.compared("mtls: false", tls_keys(spec.plaintext, &spec.tls)));
        }
        Ok(())
    }
}

/// Returns the section as `config info` prints it.
pub(super) fn shown(spec: &BearerSpec) -> Doc {
    let shown = ShownBearer {
        keys: Some(Doc::text(spec.keys.display())),
        issuer: Some(Doc::text(&spec.issuer)),
        audience: Some(Doc::text(&spec.audience)),
        algorithm: spec.shared_secret.then(|| Doc::text("HS256")),
        ca: spec.ca.as_ref().map(|path| Doc::text(path.display())),
        token_file: spec.token_file.as_ref().map(|path| Doc::text(path.display())),
        refresh: spec.keys_url().map(|_| Doc::text(spec.refresh)),
        max_lifetime: Some(Doc::text(spec.lifetime_max)),
        max_bytes: Some(Doc::Number(spec.bytes_max as u64)),
    };
    shown.into()
}
