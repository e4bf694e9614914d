//! Requests to Vault's HTTP API.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{KeyType, error_code};
use certus_tls::Clock;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::login_lockout::LoginAttempt;
use super::login_retry::REFUSED_LOGIN_PAUSE;
use super::{VaultAuth, VaultSecret, VaultSpec};
use crate::https::{HttpsClient, REDIRECTS_MAX, redirect_target, shown, too_many_redirects};
use crate::read_token;

/// Longer error texts of the server are truncated.
const DETAIL_CHARS_MAX: usize = 500;
/// How many different warnings of the server are logged.
const WARNINGS_MAX: usize = 20;
/// The longest `Retry-After` that is obeyed, in seconds.
const RETRY_AFTER_SECS_MAX: u64 = 300;
/// The pauses while a replica does not know a new token yet. Another login would meet the same delay.
const REPLICATION_PAUSES_MS: [u64; 4] = [100, 500, 1_000, 2_000];

/// A key and its certificates, as PEM.
pub(super) struct Issued {
    pub(super) key: Zeroizing<String>,
    /// The certificate, its issuers, and usually the root.
    pub(super) certificates: String,
}

/// A failed request.
pub(super) struct VaultError {
    pub(super) why: Box<Diagnostic>,
    /// The HTTP status, if the server responded.
    pub(super) status: Option<StatusCode>,
    pub(super) reason: Reason,
    /// The shortest time before the next request.
    pub(super) retry_after: Duration,
}

/// The cause in the `errors` of a response. Vault's API has no error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// There is no response, or it lists no error.
    None,
    /// The role requires another algorithm. This is its usual key type.
    KeyAlgorithm(KeyType),
    /// The role requires a key of at least this many bits.
    KeyBits(u32),
    /// The issuer has no CRL, because the mount lacks its key or the issuer may not sign one.
    NoCrl,
    Other,
}

impl Reason {
    /// Classifies Vault's error text. No other code decides by that text.
    fn of(text: &str) -> Reason {
        let word_after = |start: &str| text.split_once(start)?.1.split(|c: char| !c.is_alphanumeric()).next();
        let bits = word_after("requires a minimum of a ").and_then(|bits| bits.parse().ok());
        match (word_after("requires keys of type "), bits) {
            (Some("ec"), _) => Reason::KeyAlgorithm(KeyType::P256),
            (Some("rsa"), _) => Reason::KeyAlgorithm(KeyType::Rsa(2048)),
            (Some("ed25519"), _) => Reason::KeyAlgorithm(KeyType::Ed25519),
            (None, Some(bits)) => Reason::KeyBits(bits),
            _ if text.contains("unable to find CRL for issuer") => Reason::NoCrl,
            _ if text.is_empty() => Reason::None,
            _ => Reason::Other,
        }
    }
}

impl VaultError {
    /// Returns whether the same request may succeed a little later: the server is not reached, or not ready.
    pub(super) fn is_transient(&self) -> bool {
        match self.status {
            Some(_) if self.reason == Reason::NoCrl => false,
            // 412: a replica lags behind. 472 and 473: a standby.
            Some(status) => matches!(status.as_u16(), 408 | 412 | 425 | 429 | 472 | 473 | 500..),
            None => matches!(self.why.code, error_code::UNREACHABLE | error_code::HANDSHAKE_TIMEOUT),
        }
    }
}

impl From<Diagnostic> for VaultError {
    fn from(why: Diagnostic) -> VaultError {
        VaultError { why: Box::new(why), status: None, reason: Reason::None, retry_after: Duration::ZERO }
    }
}

pub(super) struct VaultClient {
    pub(super) spec: VaultSpec,
    pub(super) clock: Clock,
    /// The directory in which refused logins are recorded.
    dir: PathBuf,
    /// The warnings that were logged, without their numbers.
    warned: Mutex<BTreeSet<String>>,
}

/// A series of requests with one token or without one. It uses the roots that were read when it was created.
pub(super) struct Session<'a> {
    pub(super) client: &'a VaultClient,
    https: HttpsClient,
    token: Option<Zeroizing<String>>,
}

impl VaultClient {
    pub(super) fn new(spec: VaultSpec, dir: &Path, clock: Clock) -> VaultClient {
        VaultClient { spec, clock, dir: dir.to_owned(), warned: Mutex::default() }
    }

    /// Logs in, requests the configured secret, and revokes the login's token. `last_key` is the type of the key that
    /// the server signed last.
    pub(super) async fn obtain(&self, last_key: Option<KeyType>) -> Result<Issued, VaultError> {
        let session = self.log_in().await?;
        let issued = match &self.spec.secret {
            VaultSecret::Pki { mount, role, names, ttl } => {
                let path = format!("{}/sign/{role}", mount.trim_matches('/'));
                session.sign(&path, names, *ttl, last_key).await
            }
            VaultSecret::Kv { path, cert, key, ca } => {
                session.read(path.trim_matches('/'), [cert, key, ca]).await
            }
        };
        if matches!(self.spec.auth, VaultAuth::AppRole { .. } | VaultAuth::Jwt { .. }) {
            // A failure is harmless, because the token expires. Until then it counts as a lease on the server.
            let revoked = session.call(Method::POST, "auth/token/revoke-self", None).await;
            if let Err(VaultError { why, .. }) = revoked {
                tracing::debug!(code = %why.code, %why, "a Vault token was not given back");
            }
        }
        issued
    }

    /// Returns a session without a token. Reads the roots each time, because other programs replace them.
    pub(super) fn anonymous(&self) -> Result<Session<'_>, VaultError> {
        let https = match VaultSpec::is_local_http(&self.spec.address) {
            true => HttpsClient::local(self.clock.clone()),
            false => HttpsClient::new(self.spec.ca.as_deref(), self.clock.clone())?,
        };
        Ok(Session { client: self, https, token: None })
    }

    /// Logs in. Reads the secret each time, because other programs replace it.
    pub(super) async fn log_in(&self) -> Result<Session<'_>, VaultError> {
        let mut session = self.anonymous()?;
        session.token = match &self.spec.auth {
            VaultAuth::Agent => None,
            VaultAuth::TokenFile(path) => Some(read_token(path)?),
            VaultAuth::AppRole { mount, role_id, secret_id_file } => {
                let secret = read_token(secret_id_file)?;
                let role = format!("{} {:?} {mount} {role_id}", self.spec.address, self.spec.namespace);
                let attempt = LoginAttempt::begin(&self.dir, role, &secret, &self.clock).await?;
                let body = json!({ "role_id": role_id, "secret_id": secret.as_str() });
                Some(attempt.end(session.token_for(mount, body).await, (self.clock)())?)
            }
            VaultAuth::Jwt { mount, role, token_file } => {
                let body = json!({ "role": role, "jwt": read_token(token_file)?.as_str() });
                Some(session.token_for(mount, body).await?)
            }
        };
        Ok(session)
    }

    /// Logs the server's warnings, each once: they come with every response.
    fn log_warnings(&self, path: &str, answer: &Value, is_expected: impl Fn(&str) -> bool) {
        let warnings = answer["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
        for warning in warnings.filter(|warning| !is_expected(warning)) {
            let kind = shortened(warning).chars().filter(|c| !c.is_ascii_digit()).collect();
            let mut warned = self.warned.lock();
            if warned.len() < WARNINGS_MAX && warned.insert(kind) {
                tracing::warn!(path, "Vault warns: {}", shortened(warning));
            }
        }
    }
}

impl Session<'_> {
    /// Sets the token, and the size limit of response bodies.
    pub(super) fn with_token(self, token: Option<Zeroizing<String>>, body_bytes_max: usize) -> Self {
        Session { token, https: self.https.with_body_limit(body_bytes_max), ..self }
    }

    /// Logs in with the auth method at `mount`, and returns the token.
    async fn token_for(&self, mount: &str, body: Value) -> Result<Zeroizing<String>, VaultError> {
        let path = format!("auth/{}/login", mount.trim_matches('/'));
        let answer = self.call(Method::POST, &path, Some(body)).await.map_err(|mut error| {
            if error.status.is_some() && !error.is_transient() {
                "Vault refused the login".clone_into(&mut error.why.message);
                error.why.hint =
                    Some("check the role, the mount of the method, and the token in the file".to_owned());
                error.retry_after = REFUSED_LOGIN_PAUSE;
            }
            error
        })?;
        let token =
            answer["auth"]["client_token"].as_str().ok_or_else(|| refused("a login gave no token"))?;
        Ok(Zeroizing::new(token.to_owned()))
    }

    /// Reads certificate, key and roots from the fields of a secret.
    async fn read(&self, path: &str, fields: [&str; 3]) -> Result<Issued, VaultError> {
        let answer = self.call(Method::GET, path, None).await?;
        // KV version 2 nests the fields in a second `data`, beside `metadata`.
        let data = match &answer["data"] {
            data if data["metadata"].is_object() => &data["data"],
            data => data,
        };
        if data.is_null() {
            return Err(refused("the secret was deleted").fact("path", path).into());
        }
        let [cert, key, ca] = fields.map(|field| data[field].as_str().map(str::trim));
        let absent = |field: &str| {
            let has = data.as_object().map(|data| data.keys().cloned().collect::<Vec<_>>().join(", "));
            let why = Diagnostic::new(error_code::VAULT, "the secret lacks a field").fact("path", path);
            why.compared(field, has.unwrap_or_default()).hint("name its fields with `cert`, `key` and `ca`")
        };
        let cert = cert.ok_or_else(|| absent(fields[0]))?;
        let key = key.ok_or_else(|| absent(fields[1]))?;
        let certificates = format!("{cert}\n{}\n", ca.unwrap_or_default());
        Ok(Issued { key: Zeroizing::new(format!("{key}\n")), certificates })
    }

    /// Sends a request, and reads the JSON of its answer.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, VaultError> {
        // Without a requested TTL, a warning that the TTL was capped is expected.
        let asks_for_ttl = body.as_ref().is_some_and(|body| !body["ttl"].is_null());
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let answer = match &self.fetch(method, path, body).await?[..] {
            [] => Value::Null,
            json => serde_json::from_slice(json).map_err(|_| unlike_vault(path))?,
        };
        // The CSR and the fields of the request both have the names, so Vault warns that the role ignores one of the
        // two.
        let is_expected =
            |warning: &str| !asks_for_ttl && warning.contains("TTL") || warning.contains("use_csr_");
        self.client.log_warnings(path, &answer, is_expected);
        Ok(answer)
    }

    /// Sends a request, and returns the body of its answer.
    pub(super) async fn fetch(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, VaultError> {
        let url = format!("{}/v1/{path}", self.client.spec.address.trim_end_matches('/'));
        let url: Uri = url.parse().map_err(|_| invalid("the address or a path of the Vault server"))?;
        let mut response = self.follow(&method, &url, &body).await?;
        for pause in REPLICATION_PAUSES_MS {
            if response.status() != StatusCode::PRECONDITION_FAILED {
                break;
            }
            tokio::time::sleep(Duration::from_millis(pause)).await;
            response = self.follow(&method, &url, &body).await?;
        }
        body_of(&url, response)
    }

    /// Follows redirects with the token and the body, because a standby redirects to the active server.
    async fn follow(
        &self,
        method: &Method,
        first: &Uri,
        body: &Bytes,
    ) -> Result<Response<Bytes>, Diagnostic> {
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let request = self.request(method, &url, body.clone())?;
            let response = self.https.send_once(request).await.map_err(|error| match error.0.code {
                error_code::UNKNOWN_AUTHORITY => {
                    error.0.hint("name the root of the Vault server with `ca` in `vault`")
                }
                _ => *error.0,
            })?;
            match redirect_target(&url, &response) {
                Some(target) => url = target,
                None => return Ok(response),
            }
        }
        Err(too_many_redirects().fact("URL", shown(first)))
    }

    fn request(&self, method: &Method, url: &Uri, body: Bytes) -> Result<Request<Bytes>, Diagnostic> {
        let mut request = Request::builder()
            .method(method)
            .uri(url)
            // Vault's own agents demand this header, as a guard against forged requests.
            .header("x-vault-request", "true")
            .header(CONTENT_TYPE, "application/json");
        if let Some(namespace) = &self.client.spec.namespace {
            request = request.header("x-vault-namespace", namespace);
        }
        if let Some(token) = &self.token {
            let mut value = HeaderValue::from_str(token).map_err(|_| invalid("the Vault token"))?;
            value.set_sensitive(true);
            request = request.header("x-vault-token", value);
        }
        request.body(body).map_err(|_| invalid("the namespace of the Vault server"))
    }
}

/// Returns the body of a successful response. A deleted KV secret counts as one: it has status 404 and a body with
/// `data`.
fn body_of(url: &Uri, response: Response<Bytes>) -> Result<Bytes, VaultError> {
    let status = response.status();
    let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    if status.is_success() || status == StatusCode::NOT_FOUND && json["data"].is_object() {
        return Ok(response.into_body());
    }
    let errors = json["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let error_text = shortened(&errors.collect::<Vec<_>>().join("; "));
    let why = refused("Vault refused the request").fact("URL", shown(url)).fact("status", status.as_u16());
    let why = if error_text.is_empty() { why } else { why.fact("Vault says", &error_text) };
    let why = match status {
        StatusCode::FORBIDDEN => {
            why.hint("the Vault token has expired, or its policy does not allow this path")
        }
        StatusCode::NOT_FOUND => why.hint("check the path and the mount"),
        StatusCode::SERVICE_UNAVAILABLE => why.hint("unseal the server"),
        _ => why,
    };
    let secs = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let retry_after = Duration::from_secs(secs.unwrap_or(0).min(RETRY_AFTER_SECS_MAX));
    Err(VaultError { why: Box::new(why), status: Some(status), reason: Reason::of(&error_text), retry_after })
}

pub(super) fn unlike_vault(path: &str) -> Diagnostic {
    refused("the server does not answer like Vault").fact("path", path)
}

fn invalid(what: &str) -> Diagnostic {
    Diagnostic::new(error_code::CONFIGURATION, format!("{what} is not valid"))
}

fn shortened(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(DETAIL_CHARS_MAX).collect()
}

pub(super) fn refused(message: &str) -> Diagnostic {
    Diagnostic::new(error_code::VAULT, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_that_mean_try_again_are_passing_and_their_pause_is_bounded() {
        let error = |status: u16, retry_after: &str| {
            let response =
                Response::builder().status(status).header(RETRY_AFTER, retry_after).body(Bytes::new());
            body_of(&"https://vault.internal/v1/pki".parse().unwrap(), response.unwrap()).err().unwrap()
        };
        for status in [408, 412, 429, 473, 500, 501, 502, 503] {
            assert!(error(status, "").is_transient(), "{status}");
        }
        for status in [400, 403, 404] {
            assert!(!error(status, "").is_transient(), "{status}");
        }
        assert_eq!(
            ["", "7", "99999"].map(|retry_after| error(429, retry_after).retry_after.as_secs()),
            [0, 7, 300]
        );
    }
}
