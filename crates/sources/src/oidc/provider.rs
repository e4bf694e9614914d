//! A person's login at an OpenID Connect provider: in the browser (RFC 8252) or by the device flow (RFC 8628), both with PKCE.

use std::time::Duration;

use base64ct::{Base64UrlUnpadded, Encoding};
use bytes::Bytes;
use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, Sha256, error_code};
use certus_runtime::clock::system_clock;
use http::{Request, Response, StatusCode, header};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

use super::code::{Code, OauthError, Redeemer, TokenResponse, Tokens};
use super::redirect::{Callback, Redirect};
use super::{encoded, no_token, with_query};
use crate::bearer::jwt_keys::DISCOVERY;
use crate::https::{HttpsClient, broken};

/// How long a person may take, unless a device code has its own lifetime; and the limit of that lifetime.
const LOGIN_SECS: u64 = 600;
const DEVICE_CODE_SECS_MAX: u64 = 1800;
/// The scopes that are requested if the rule names none and the provider lists them.
const USUAL_SCOPES: [&str; 3] = ["email", "profile", "groups"];
/// RFC 8628 3.2 and 3.5: the default pause between two polls, and its growth at `slow_down`.
const POLL_SECS: u64 = 5;
/// Documents no PKCE for the device flow, and its token endpoint refuses a verifier that it does not expect.
const GOOGLE: &str = "https://accounts.google.com";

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
    /// True if the usual scopes are requested beside `scopes`.
    pub adds_usual_scopes: bool,
    /// The redirect URIs to try in turn; empty for the default.
    pub redirects: Vec<Redirect>,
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
    verifier: Zeroizing<String>,
    callback: Callback,
}

/// A login that waits for a person at another device. No `Debug` (I7).
pub struct DeviceLogin<'a> {
    /// The address that the person opens.
    pub url: String,
    /// The code that the person types or compares.
    pub code: String,
    provider: &'a Provider,
    verifier: Zeroizing<String>,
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
        if !answer.status().is_success() {
            return Err(unexpected(answer.status())
                .fact("request", format!("the discovery document of {}", client.issuer)));
        }
        let mut document: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
        if document["issuer"] != client.issuer {
            let actual = shorten(document["issuer"].as_str().unwrap_or("none"), 200);
            return Err(no_token("the provider's discovery document does not name this issuer")
                .compared(&client.issuer, actual));
        }
        // GitLab lists the grant, and not its endpoint.
        let has_grant = document["grant_types_supported"]
            .as_array()
            .is_some_and(|all| all.contains(&"device_code".into()));
        if has_grant
            && document["device_authorization_endpoint"].is_null()
            && let Some(url) =
                document["authorization_endpoint"].as_str().filter(|url| url.ends_with("/oauth/authorize"))
        {
            document["device_authorization_endpoint"] = format!("{url}_device").into();
        }
        Ok(Provider { client, https, document })
    }

    /// Begins a login in a browser on this machine. The token will have `nonce`.
    ///
    /// # Errors
    /// The provider has no such login, or no port is free.
    pub async fn in_browser(&self, nonce: &str) -> Result<BrowserLogin<'_>, Diagnostic> {
        let (state, verifier) = (random()?, random()?);
        let callback = Redirect::listen(&self.client.redirects, &state).await?;
        let parameters = [
            ("response_type", "code"),
            ("client_id", &self.client.id),
            ("redirect_uri", &callback.uri),
            ("scope", &self.scope()),
            ("state", &state),
            ("nonce", nonce),
            ("code_challenge", &challenge(&verifier)),
            ("code_challenge_method", "S256"),
        ];
        let url = with_query(&self.url_for_browser(&self.document, "authorization_endpoint")?, &parameters);
        Ok(BrowserLogin { url, provider: self, verifier, callback })
    }

    /// Begins a login at another device.
    ///
    /// # Errors
    /// The provider has no device flow, or refuses the client.
    pub async fn at_device(&self) -> Result<DeviceLogin<'_>, Diagnostic> {
        let mut verifier = random()?;
        let form = [
            ("scope", &*self.scope()),
            ("code_challenge", &challenge(&verifier)),
            ("code_challenge_method", "S256"),
        ];
        if self.client.issuer == GOOGLE {
            verifier.clear();
        }
        let answer = self
            .post("device_authorization_endpoint", if verifier.is_empty() { &form[..1] } else { &form })
            .await?;
        let code = answer["user_code"]
            .as_str()
            .ok_or_else(|| self.refusal(&OauthError::of(&answer), None))?
            .to_owned();
        // Google has another name for it.
        let names = ["verification_uri_complete", "verification_url"];
        let url = self.url_for_browser(
            &answer,
            names.into_iter().find(|name| answer[name].is_string()).unwrap_or("verification_uri"),
        )?;
        Ok(DeviceLogin { url, code, provider: self, verifier, answer })
    }

    fn scope(&self) -> String {
        let is_offered = |scope: &&str| {
            self.document["scopes_supported"]
                .as_array()
                .map_or(*scope != "groups", |all| all.contains(&(*scope).into()))
        };
        let usual = USUAL_SCOPES
            .into_iter()
            .filter(is_offered)
            .filter(|_| self.client.scopes.is_empty() || self.client.adds_usual_scopes);
        let own = self.client.scopes.iter().map(String::as_str);
        let mut seen = std::collections::BTreeSet::new();
        ["openid"]
            .into_iter()
            .chain(usual)
            .chain(own)
            .filter(|scope| seen.insert(*scope))
            .collect::<Vec<_>>()
            .join(" ")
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
            why.hint("it has no device flow: run `certus login --sso` without --no-browser")
        } else {
            why
        }
    }

    pub(super) fn endpoint(&self, name: &str) -> Result<&str, Diagnostic> {
        self.document[name].as_str().ok_or_else(|| self.lacks(name))
    }

    pub(super) async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Diagnostic> {
        self.https.send(request).await.map_err(|error| *error.0)
    }

    /// Posts the parameters that are not empty. Returns an OAuth error like a result: providers differ in its status.
    pub(super) async fn post(&self, endpoint: &str, form: &[(&str, &str)]) -> Result<Value, Diagnostic> {
        let url = self.endpoint(endpoint)?;
        let client = [("client_id", self.client.id.as_str()), ("client_secret", &self.client.secret)];
        let form: Vec<_> =
            client.iter().chain(form).copied().filter(|(_, value)| !value.is_empty()).collect();
        let request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json");
        let response =
            self.send(request.body(encoded(&form).into()).map_err(|error| broken(&error))?).await?;
        let status = response.status();
        let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let is_refusal = status.is_client_error()
            && status != StatusCode::TOO_MANY_REQUESTS
            && answer["error"].is_string();
        if status.is_success() && answer.is_object() || is_refusal || answer["error"] == "slow_down" {
            return Ok(answer);
        }
        // A successful response may have tokens (I7).
        let text = if status.is_success() {
            "something that is not JSON".into()
        } else {
            String::from_utf8_lossy(response.body())
        };
        Err(unexpected(status).fact("URL", shorten(url, 200)).fact("it says", shorten(text.trim(), 200)))
    }

    /// Returns true if UserInfo may have claims that the ID token lacks. That of Entra ID has none, and its conditional
    /// access would judge a manager's address.
    pub(super) fn has_more_claims(&self) -> bool {
        self.document["userinfo_endpoint"].is_string() && self.document["msgraph_host"].is_null()
    }

    /// Explains an error response. `redirect` is `None` in the device flow.
    fn refusal(&self, error: &OauthError, redirect: Option<&str>) -> Diagnostic {
        let said: Vec<&str> =
            [&*error.code, &error.description].into_iter().filter(|text| !text.is_empty()).collect();
        let client = &self.client.id;
        let hint = match (error.code.as_str(), redirect) {
            ("invalid_scope", _) => format!(
                "an admin allows the scopes `{}` for the client {client}, or gives the rule others with --scope",
                self.scope()
            ),
            ("access_denied" | "authorization_declined", _) => format!(
                "if you did not decline, ask an admin of the provider for access to the client {client}"
            ),
            ("expired_token" | "server_error" | "temporarily_unavailable", _) => {
                "run the command again".to_owned()
            }
            ("invalid_grant", _) => "the code has expired or was used, perhaps because the provider was slow: run the command again".to_owned(),
("invalid_client", _) => format!(
                "an admin checks that the client {client} exists, is public and may use this flow. Google needs --public-client-secret in the rule"
            ),
            ("", _) => format!("an admin checks that the client {client} may have the scope `openid`"),
            (_, Some(uri)) => format!(
                "try again. An admin checks that the client {client} is public, and may redirect to {uri}"
            ),
            (_, None) => format!(
                "run `certus login --sso` without --no-browser, or let an admin enable the device flow for the client {client}"
            ),
        };
        let said = if said.is_empty() { "nothing".to_owned() } else { shorten(&said.join(": "), 500) };
        no_token("the provider has given no ID token").fact("it says", said).hint(hint)
    }
}

impl BrowserLogin<'_> {
    /// Waits for the person. `manager` redeems the code, if it can.
    ///
    /// # Errors
    /// The person or the provider refuses, or nobody logs in.
    pub async fn tokens<F: Future<Output = Option<TokenResponse>>>(
        mut self,
        manager: impl Fn(Code) -> F,
    ) -> Result<Tokens, Diagnostic> {
        let provider = self.provider;
        let redirect = self.callback.uri.as_str();
        let Ok(Some(answer)) = timeout(Duration::from_secs(LOGIN_SECS), self.callback.answers.recv()).await
        else {
            return Err(no_token(format!("nobody has logged in within {} minutes", LOGIN_SECS / 60)).fact("redirect", redirect).hint(
                "if the provider refuses this redirect, an admin gives the rule the registered one with --redirect-uri. If the \
                 browser is on another machine, add --no-browser",
            ));
        };
        // RFC 9207.
        if let Some(issuer) = answer["iss"].as_str().filter(|issuer| *issuer != provider.client.issuer) {
            return Err(no_token("the browser has brought the answer of another provider")
                .compared(&provider.client.issuer, shorten(issuer, 200)));
        }
        let refusal = |error| provider.refusal(&error, Some(redirect));
        let value = answer["code"].as_str().ok_or_else(|| refusal(OauthError::of(&answer)))?;
        let code = Code {
            value: value.to_owned().into(),
            verifier: self.verifier,
            redirect: Some(redirect.to_owned()),
        };
        Redeemer::new(provider, code, manager).attempt().await?.map_err(refusal)
    }
}

impl DeviceLogin<'_> {
    /// Waits for the person. `manager` redeems the code, if it can. `show` gets each new failure of the provider that may pass.
    ///
    /// # Errors
    /// The person or the provider refuses, or the code expires.
    pub async fn tokens<F: Future<Output = Option<TokenResponse>>>(
        self,
        manager: impl Fn(Code) -> F,
        show: impl Fn(&Diagnostic),
    ) -> Result<Tokens, Diagnostic> {
        let value = self.answer["device_code"].as_str().unwrap_or_default().to_owned().into();
        let mut redeemer =
            Redeemer::new(self.provider, Code { value, verifier: self.verifier, redirect: None }, manager);
        let secs =
            |name: &str| self.answer[name].as_u64().or_else(|| self.answer[name].as_str()?.parse().ok());
        let mut pause = secs("interval").unwrap_or(POLL_SECS).clamp(1, DEVICE_CODE_SECS_MAX);
        let end = Instant::now()
            + Duration::from_secs(secs("expires_in").unwrap_or(LOGIN_SECS).min(DEVICE_CODE_SECS_MAX));
        let mut failure = None;
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            sleep(Duration::from_secs(pause).min(left)).await;
            let last = failure.take();
            match redeemer.attempt().await {
                Ok(Err(error)) if error.code == "authorization_pending" => {}
                Ok(Err(error)) if error.code == "slow_down" => pause += POLL_SECS,
                Err(why) if why.code == error_code::UNREACHABLE => {
                    if last.as_ref() != Some(&why) {
                        show(&why);
                    }
                    failure = Some(why);
                    pause += POLL_SECS;
                }
                answer => return answer?.map_err(|error| self.provider.refusal(&error, None)),
            }
        }
        Err(failure.unwrap_or_else(|| {
            no_token("the code has expired, and nobody has logged in").hint("run the command again")
        }))
    }
}

/// Returns the error for a response that is not one of OAuth. Its code is `UNREACHABLE` if the status may pass.
pub(super) fn unexpected(status: StatusCode) -> Diagnostic {
    let may_pass = status.is_server_error()
        || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT);
    let code = if may_pass { error_code::UNREACHABLE } else { error_code::NO_OIDC_TOKEN };
    Diagnostic::new(code, "the provider gives no valid answer")
        .fact("status", status)
        .hint("check the provider, and any proxy or firewall on the way to it")
}

/// RFC 7636 4.2.
fn challenge(verifier: &str) -> String {
    Base64UrlUnpadded::encode_string(Sha256::of(verifier.as_bytes()).as_bytes())
}

fn random() -> Result<Zeroizing<String>, Diagnostic> {
    let mut bytes = Zeroizing::new([0; 32]);
    aws_lc_rs::rand::fill(&mut *bytes).map_err(|_| no_token("the system gave no randomness"))?;
    Ok(Zeroizing::new(Base64UrlUnpadded::encode_string(&*bytes)))
}
