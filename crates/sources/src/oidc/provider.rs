//! A person's login at an OpenID Connect provider: in the browser (RFC 8252, with PKCE), or by the device flow (RFC 8628).

use std::net::Ipv4Addr;
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, Uri, header};
use axum::routing::get;
use base64ct::{Base64UrlUnpadded, Encoding};
use bytes::Bytes;
use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, Sha256};
use certus_runtime::clock::system_clock;
use http::Request;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use zeroize::Zeroizing;

use super::{encoded, no_token, with_query};
use crate::bearer::jwt_keys::DISCOVERY;
use crate::https::{HttpsClient, broken};

/// How long a person may take.
const LOGIN_WITHIN: Duration = Duration::from_secs(600);
/// The scopes that are requested if the rule names none and the provider lists them.
const USUAL_SCOPES: [&str; 3] = ["email", "profile", "groups"];
/// RFC 8628 3.2 and 3.5: the default pause between two polls, and its growth at `slow_down`.
const POLL_SECS: u64 = 5;

/// The registration of Certus at a provider.
#[derive(Clone, Debug, Default)]
pub struct ProviderClient {
    /// The provider's URL.
    pub issuer: String,
    /// The roots of its server in PEM; empty for those of the system.
    pub roots: String,
    /// The client id.
    pub id: String,
    /// The client secret, which is not confidential; may be empty.
    pub secret: String,
    /// The scopes beside `openid`; empty for the usual ones.
    pub scopes: Vec<String>,
}

/// A provider, with its discovery document.
pub struct Provider {
    client: ProviderClient,
    https: HttpsClient,
    document: Value,
}

/// A login that waits for the browser. No `Debug` (I7).
pub struct BrowserLogin<'a> {
    /// The address that the person opens.
    pub url: String,
    provider: &'a Provider,
    redirect: String,
    verifier: Zeroizing<String>,
    answers: mpsc::Receiver<Vec<(String, String)>>,
    _server: DropGuard,
}

/// A login that waits for a person at another device. No `Debug` (I7).
pub struct DeviceLogin<'a> {
    /// The address that the person opens.
    pub url: String,
    /// The code that the person types or compares.
    pub code: String,
    provider: &'a Provider,
    answer: Value,
}

impl Provider {
    /// Reads the provider's discovery document.
    ///
    /// # Errors
    /// The provider does not answer, or names another issuer.
    pub async fn discover(client: ProviderClient) -> Result<Provider, Diagnostic> {
        let https = HttpsClient::for_issuer(&client.issuer, &client.roots, system_clock())?;
        let request =
            Request::get(format!("{}{DISCOVERY}", client.issuer.trim_end_matches('/'))).body(Bytes::new());
        let answer = https.send(request.map_err(|error| broken(&error))?).await.map_err(|error| *error.0)?;
        let document: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
        if document["issuer"] != client.issuer {
            let actual = document["issuer"].as_str().map_or_else(
                || format!("none, with status {}", answer.status()),
                |issuer| shorten(issuer, 200),
            );
            return Err(no_token("the provider's discovery document does not name this issuer")
                .compared(&client.issuer, actual));
        }
        Ok(Provider { client, https, document })
    }

    /// Begins a login in a browser on this machine. The token will have `nonce`.
    ///
    /// # Errors
    /// The provider has no such login, or no port is free.
    pub async fn in_browser(&self, nonce: &str) -> Result<BrowserLogin<'_>, Diagnostic> {
        let no_port = |error| {
            no_token("cannot listen for the browser").fact("the system says", error).hint("add --no-browser")
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(no_port)?;
        let redirect = format!("http://{}/callback", listener.local_addr().map_err(no_port)?);
        let (state, verifier) = (random()?, random()?);
        let challenge = Base64UrlUnpadded::encode_string(Sha256::of(verifier.as_bytes()).as_bytes());
        let parameters = [
            ("response_type", "code"),
            ("client_id", &self.client.id),
            ("redirect_uri", &redirect),
            ("scope", &self.scope()),
            ("state", &state),
            ("nonce", nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        let url = with_query(&self.url_for_browser(&self.document, "authorization_endpoint")?, &parameters);
        let (sender, answers) = mpsc::channel(1);
        let expected = ("state".to_owned(), state.to_string());
        let callback = async move |uri: Uri| {
            let answer: Vec<(String, String)> =
                form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
            // Any page may call this port. Only the provider knows the state.
            if !answer.contains(&expected) {
                return (StatusCode::BAD_REQUEST, "This is not the login that Certus waits for.\n");
            }
            let _ = sender.try_send(answer);
            (StatusCode::OK, "Certus has the provider's answer. Close this page, and see your terminal.\n")
        };
        let stop = CancellationToken::new();
        tokio::spawn(certus_runtime::net::http1::serve(
            listener,
            Router::new().route("/callback", get(callback)),
            stop.clone(),
        ));
        Ok(BrowserLogin { url, provider: self, redirect, verifier, answers, _server: stop.drop_guard() })
    }

    /// Begins a login at another device.
    ///
    /// # Errors
    /// The provider has no device flow, or refuses the client.
    pub async fn at_device(&self) -> Result<DeviceLogin<'_>, Diagnostic> {
        let answer = self.post("device_authorization_endpoint", &[("scope", &self.scope())]).await?;
        let code = answer["user_code"].as_str().ok_or_else(|| refusal(&answer))?.to_owned();
        // Google has another name for it.
        let names = ["verification_uri_complete", "verification_url"];
        let url = self.url_for_browser(
            &answer,
            names.into_iter().find(|name| answer[name].is_string()).unwrap_or("verification_uri"),
        )?;
        Ok(DeviceLogin { url, code, provider: self, answer })
    }

    fn scope(&self) -> String {
        let is_offered = |scope: &&str| {
            self.document["scopes_supported"]
                .as_array()
                .map_or(*scope != "groups", |all| all.contains(&(*scope).into()))
        };
        let usual = USUAL_SCOPES.into_iter().filter(is_offered).filter(|_| self.client.scopes.is_empty());
        let own = self.client.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        ["openid"].into_iter().chain(usual).chain(own).collect::<Vec<_>>().join(" ")
    }

    /// Returns a web address. A program that opens it would also open files and other programs.
    fn url_for_browser(&self, document: &Value, name: &str) -> Result<String, Diagnostic> {
        let is_web = |url: &&str| {
            url.starts_with("https://")
                || (url.starts_with("http://") && self.client.issuer.starts_with("http://"))
        };
        document[name].as_str().filter(is_web).map(str::to_owned).ok_or_else(|| self.lacks(name))
    }

    fn lacks(&self, name: &str) -> Diagnostic {
        let why = no_token(format!("the provider names no `{name}`")).fact("issuer", &self.client.issuer);
        if name.starts_with("device") {
            why.hint("it has no device flow: leave out --no-browser")
        } else {
            why
        }
    }

    async fn post(&self, endpoint: &str, form: &[(&str, &str)]) -> Result<Value, Diagnostic> {
        let url = self.document[endpoint].as_str().ok_or_else(|| self.lacks(endpoint))?;
        let client = [("client_id", self.client.id.as_str()), ("client_secret", &self.client.secret)];
        let form: Vec<_> =
            client.into_iter().filter(|(_, value)| !value.is_empty()).chain(form.iter().copied()).collect();
        let request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json");
        let request = request.body(encoded(&form).into()).map_err(|error| broken(&error))?;
        let answer = self.https.send(request).await.map_err(|error| *error.0)?;
        serde_json::from_slice(answer.body())
            .map_err(|_| no_token("the provider's answer is not JSON").fact("status", answer.status()))
    }
}

impl BrowserLogin<'_> {
    /// Waits for the person, and returns the ID token.
    ///
    /// # Errors
    /// The person or the provider refuses, or nobody logs in.
    pub async fn token(mut self) -> Result<Zeroizing<String>, Diagnostic> {
        let answer = tokio::time::timeout(LOGIN_WITHIN, self.answers.recv())
            .await
            .ok()
            .flatten()
            .ok_or_else(too_late)?;
        let answer = Value::from_iter(answer);
        let code = answer["code"].as_str().ok_or_else(|| refusal(&answer))?;
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect),
            ("code_verifier", &self.verifier),
        ];
        id_token(&self.provider.post("token_endpoint", &form).await?)
    }
}

impl DeviceLogin<'_> {
    /// Waits for the person, and returns the ID token.
    ///
    /// # Errors
    /// The person or the provider refuses, or nobody logs in.
    pub async fn token(self) -> Result<Zeroizing<String>, Diagnostic> {
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", self.answer["device_code"].as_str().unwrap_or_default()),
        ];
        let mut pause = self.answer["interval"].as_u64().unwrap_or(POLL_SECS).clamp(1, 60);
        let end = Instant::now() + LOGIN_WITHIN;
        while Instant::now() < end {
            tokio::time::sleep(Duration::from_secs(pause)).await;
            let answer = self.provider.post("token_endpoint", &form).await;
            match answer.as_ref().map(|answer| answer["error"].as_str()) {
                Ok(Some("authorization_pending")) => {}
                Ok(Some("slow_down")) | Err(_) => pause += POLL_SECS,
                Ok(_) => return id_token(&answer?),
            }
        }
        Err(too_late())
    }
}

fn id_token(answer: &Value) -> Result<Zeroizing<String>, Diagnostic> {
    answer["id_token"].as_str().map(|token| Zeroizing::new(token.to_owned())).ok_or_else(|| refusal(answer))
}

fn refusal(answer: &Value) -> Diagnostic {
    let said: Vec<&str> =
        ["error", "error_description"].iter().filter_map(|name| answer[name].as_str()).collect();
    let said = if said.is_empty() { "nothing".to_owned() } else { shorten(&said.join(": "), 300) };
    no_token("the provider has given no ID token").fact("it says", said).hint("try again. An admin checks that the client is public, and may redirect to http://127.0.0.1/callback with any port")
}

fn too_late() -> Diagnostic {
    no_token(format!("nobody has logged in within {} minutes", LOGIN_WITHIN.as_secs() / 60))
        .hint("run the command again; --no-browser works where the browser is on another machine")
}

fn random() -> Result<Zeroizing<String>, Diagnostic> {
    let mut bytes = Zeroizing::new([0; 32]);
    aws_lc_rs::rand::fill(&mut *bytes).map_err(|_| no_token("the system gave no randomness"))?;
    Ok(Zeroizing::new(Base64UrlUnpadded::encode_string(&*bytes)))
}
