//! Requests to Vault's HTTP API.

use std::collections::BTreeSet;

use bytes::Bytes;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{AltName, Csr, KeyType, Names, PrivateKey, Subject, error_code, pem};
use certus_tls::Clock;
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{VaultAuth, VaultSecret, VaultSpec};
use crate::https::HttpsClient;
use crate::sources::read_token;

/// A standby server sends clients to the active one.
const REDIRECTS_MAX: usize = 2;
/// Longer texts of the server are cut off.
const DETAIL_CHARS_MAX: usize = 500;
/// How many different warnings of the server are logged.
const WARNINGS_MAX: usize = 20;

/// What the server provided, as PEM texts.
pub(super) struct Provided {
    pub(super) key: Zeroizing<String>,
    /// The certificate, its issuers, and usually the root.
    pub(super) certificates: String,
}

/// A failed request.
pub(super) struct VaultError {
    pub(super) why: Diagnostic,
    /// Whether the same request may succeed a little later: the server is not reached, or not ready.
    pub(super) is_passing: bool,
}

impl From<Diagnostic> for VaultError {
    fn from(why: Diagnostic) -> VaultError {
        let is_passing = matches!(why.code, error_code::UNREACHABLE | error_code::HANDSHAKE_TIMEOUT);
        VaultError { why, is_passing }
    }
}

pub(super) struct VaultClient {
    spec: VaultSpec,
    clock: Clock,
    /// The warnings that were logged, without their numbers.
    warned: Mutex<BTreeSet<String>>,
}

/// Requests with one token, to a server that the roots verify as they are now.
struct Session<'a> {
    client: &'a VaultClient,
    https: HttpsClient,
    token: Option<Zeroizing<String>>,
}

impl VaultClient {
    pub(super) fn new(spec: VaultSpec, clock: Clock) -> VaultClient {
        VaultClient { spec, clock, warned: Mutex::default() }
    }

    /// Logs in, asks for what the specification names, and gives the token back.
    pub(super) async fn obtain(&self) -> Result<Provided, VaultError> {
        let session = self.log_in().await?;
        let provided = match &self.spec.secret {
            VaultSecret::Pki { mount, role, names, ttl } => {
                let path = format!("{mount}/sign/{role}");
                session.sign(&path, names, ttl.map(|ttl| ttl.secs())).await
            }
            VaultSecret::Kv { path, cert, key, ca } => session.read(path, [cert, key, ca]).await,
        };
        if !self.has_own_token() {
            // It would end by itself. Until then it counts in the server's lists.
            let revoked = session.call(Method::POST, "auth/token/revoke-self", None).await;
            if let Err(VaultError { why, .. }) = revoked {
                tracing::debug!(code = %why.code, %why, "a Vault token was not given back");
            }
        }
        provided
    }

    /// Whether something else provides the token.
    pub(super) fn has_own_token(&self) -> bool {
        matches!(self.spec.auth, VaultAuth::TokenFile(_))
    }

    /// Extends the token in the file. Returns the seconds until it ends; 0 if it never does.
    pub(super) async fn renew_token(&self) -> Result<u64, VaultError> {
        let session = self.log_in().await?;
        let answer = session.call(Method::POST, "auth/token/renew-self", Some(json!({}))).await?;
        Ok(answer["auth"]["lease_duration"].as_u64().unwrap_or(0))
    }

    /// Reads the files with the roots and the secret each time, because others replace them.
    async fn log_in(&self) -> Result<Session<'_>, VaultError> {
        let https = match self.spec.address.starts_with("http://") {
            true => HttpsClient::local(self.clock.clone()),
            false => HttpsClient::new(self.spec.ca.as_deref(), self.clock.clone())?,
        };
        let mut session = Session { client: self, https, token: None };
        let (mount, body) = match &self.spec.auth {
            VaultAuth::TokenFile(path) => {
                session.token = Some(read_token(path)?);
                return Ok(session);
            }
            VaultAuth::AppRole { mount, role_id, secret_id_file } => {
                let secret = read_token(secret_id_file)?;
                (mount, json!({ "role_id": role_id, "secret_id": secret.trim() }))
            }
            VaultAuth::Jwt { mount, role, token_file } => {
                let token = read_token(token_file)?;
                (mount, json!({ "role": role, "jwt": token.trim() }))
            }
        };
        let answer = session.call(Method::POST, &format!("auth/{mount}/login"), Some(body)).await;
        let answer = answer.map_err(|mut error| {
            if error.why.code == error_code::VAULT {
                "Vault refused the login".clone_into(&mut error.why.message);
            }
            error
        })?;
        let token =
            answer["auth"]["client_token"].as_str().ok_or_else(|| refused("a login gave no token"))?;
        session.token = Some(Zeroizing::new(token.to_owned()));
        Ok(session)
    }

    /// Logs the server's warnings, each once: they come with every answer.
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
    /// Makes a key, and has a certificate signed for it.
    async fn sign(&self, path: &str, names: &[AltName], ttl: Option<u32>) -> Result<Provided, VaultError> {
        let key = PrivateKey::generate(KeyType::P256).map_err(|error| error.explain())?;
        let first = names.iter().find(|name| matches!(name, AltName::Dns(_)));
        let common_name = first.map(AltName::value).unwrap_or_default();
        // Most roles demand a common name.
        let subject = match common_name.as_str() {
            "" => Subject::empty(),
            name => Subject::common_name(name).unwrap_or_else(|_| Subject::empty()),
        };
        let all = Names::new(names.to_vec()).map_err(|error| error.explain())?;
        let csr = Csr::make_for(&key, &subject, &all).map_err(|error| error.explain())?;
        let mut body = json!({ "csr": pem::encode("CERTIFICATE REQUEST", &csr) });
        if let Some(secs) = ttl {
            body["ttl"] = json!(format!("{secs}s"));
        }
        let answer = self.call(Method::POST, path, Some(body)).await?;
        let data = &answer["data"];
        let certificate = data["certificate"].as_str().ok_or_else(|| refused("there is no certificate"))?;
        let mut certificates = vec![certificate];
        match data["ca_chain"].as_array().filter(|chain| !chain.is_empty()) {
            Some(chain) => certificates.extend(chain.iter().filter_map(Value::as_str)),
            None => certificates.extend(data["issuing_ca"].as_str()),
        }
        let certificates = certificates.into_iter().map(|pem| format!("{}\n", pem.trim())).collect();
        Ok(Provided { key: key.to_pem().map_err(|error| error.explain())?, certificates })
    }

    /// Reads certificate, key and roots from the fields of a secret.
    async fn read(&self, path: &str, fields: [&str; 3]) -> Result<Provided, VaultError> {
        let answer = self.call(Method::GET, path, None).await?;
        // Version 2 of the engine has another `data` inside, and beside it what it knows of the version.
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
        Ok(Provided { key: Zeroizing::new(format!("{key}\n")), certificates })
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, VaultError> {
        // Otherwise the lifetime is the server's own, and being shortened is no surprise.
        let asks_for_ttl = body.as_ref().is_some_and(|body| !body["ttl"].is_null());
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let mut url = format!("{}/v1/{path}", self.client.spec.address.trim_end_matches('/'));
        for _ in 0..=REDIRECTS_MAX {
            let request = self.request(&method, &url, body.clone())?;
            let response = self.https.send_once(request).await.map_err(|error| match error.0.code {
                error_code::UNKNOWN_AUTHORITY => {
                    error.0.hint("name the root of the Vault server with `ca` in `vault`")
                }
                _ => *error.0,
            })?;
            let moved = response.headers().get(LOCATION).and_then(|url| url.to_str().ok());
            if let Some(next) = moved.filter(|_| response.status().is_redirection()) {
                next.clone_into(&mut url);
                continue;
            }
            let status = response.status();
            let is_passing = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            let answer =
                answer(path, status, response.body()).map_err(|why| VaultError { why, is_passing })?;
            let is_expected = |warning: &str| !asks_for_ttl && warning.contains("TTL");
            self.client.log_warnings(path, &answer, is_expected);
            return Ok(answer);
        }
        Err(refused("the servers send requests in a circle").into())
    }

    fn request(&self, method: &Method, url: &str, body: Bytes) -> Result<Request<Bytes>, Diagnostic> {
        let invalid = |what: &str| Diagnostic::new(error_code::CONFIGURATION, format!("{what} is not valid"));
        let mut request = Request::builder()
            .method(method)
            .uri(url)
            // Vault's own agents demand it, as a guard against forged requests.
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
        request.body(body).map_err(|_| invalid("the address or the namespace of the Vault server"))
    }
}

/// Reads an answer. That of a deleted secret has the status 404 and yet a body with `data`.
fn answer(path: &str, status: StatusCode, body: &[u8]) -> Result<Value, Diagnostic> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    if status.is_success() || status == StatusCode::NOT_FOUND && json["data"].is_object() {
        return Ok(json);
    }
    let errors = json["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let said = shortened(&errors.collect::<Vec<_>>().join("; "));
    let why = refused("Vault refused the request").fact("path", path).fact("status", status.as_u16());
    let why = if said.is_empty() { why } else { why.fact("Vault says", &said) };
    Err(match status {
        _ if said.contains("requires keys of type") => {
            why.hint("keys are P-256 here: allow them with key_type=ec or key_type=any in the role")
        }
        StatusCode::FORBIDDEN if path.ends_with("/login") => why.hint("check the address and the mount"),
        StatusCode::FORBIDDEN => why.hint("the token has ended, or its policy does not allow this path"),
        StatusCode::NOT_FOUND => why.hint("check the path and the mount"),
        StatusCode::SERVICE_UNAVAILABLE => why.hint("unseal the server"),
        _ => why,
    })
}

fn shortened(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(DETAIL_CHARS_MAX).collect()
}

pub(super) fn refused(message: &str) -> Diagnostic {
    Diagnostic::new(error_code::VAULT, message)
}
