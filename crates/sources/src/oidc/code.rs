//! Redeems the code of a login at the token endpoint.
//!
//! A manager does that if it can. Only then does it know that an opaque access token is for the client of its rule.

use std::time::Duration;

use certus_pki::Diagnostic;
use certus_pki::escape::shorten;
use serde_json::Value;
use zeroize::Zeroizing;

use super::provider::{Provider, ProviderClient};
use super::within;

/// A manager that cannot reach the provider gives up early: a code may expire after a minute.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
const TOKEN_TIMEOUT: Duration = Duration::from_secs(25);

/// An authorization code or a device code. No `Debug` (I7).
#[derive(Clone)]
pub struct Code {
    /// The code.
    pub value: Zeroizing<String>,
    /// Its PKCE verifier; empty without PKCE.
    pub verifier: Zeroizing<String>,
    /// The redirect URI; `None` in the device flow.
    pub redirect: Option<String>,
}

/// The tokens of a login. No `Debug` (I7).
pub struct Tokens {
    /// The ID token.
    pub id: Zeroizing<String>,
    /// The access token, for the UserInfo endpoint; may be empty.
    pub access: Zeroizing<String>,
    /// The tag of the manager that has redeemed the code; otherwise empty.
    pub tag: Vec<u8>,
    /// The granted scopes; empty if they are not known.
    pub scope: String,
}

/// An error response (RFC 6749 4.1.2.1 and 5.2). A missing field is empty.
#[derive(Debug)]
pub struct OauthError {
    /// The field `error`.
    pub code: String,
    /// The field `error_description`.
    pub description: String,
}

/// A response of the token endpoint.
pub type TokenResponse = Result<Tokens, OauthError>;

impl OauthError {
    pub(super) fn of(answer: &Value) -> OauthError {
        let text = |name: &str| shorten(answer[name].as_str().unwrap_or_default(), 500);
        OauthError { code: text("error"), description: text("error_description") }
    }

    /// Returns false if the device flow goes on.
    pub fn is_final(&self) -> bool {
        !matches!(self.code.as_str(), "authorization_pending" | "slow_down")
    }
}

/// Redeems a code on a manager.
///
/// # Errors
/// The provider gives no OAuth response.
pub async fn redeem(client: ProviderClient, code: &Code) -> Result<TokenResponse, Diagnostic> {
    let provider = within(DISCOVERY_TIMEOUT, || Provider::discover(client.clone())).await?;
    within(TOKEN_TIMEOUT, || post(&provider, code)).await
}

async fn post(provider: &Provider, code: &Code) -> Result<TokenResponse, Diagnostic> {
    let (grant, name) = match code.redirect {
        Some(_) => ("authorization_code", "code"),
        None => ("urn:ietf:params:oauth:grant-type:device_code", "device_code"),
    };
    let form = [
        ("grant_type", grant),
        (name, &code.value),
        ("redirect_uri", code.redirect.as_deref().unwrap_or_default()),
        ("code_verifier", &code.verifier),
    ];
    let answer = provider.post("token_endpoint", &form).await?;
    let token = |name: &str| answer[name].as_str().map(|token| Zeroizing::new(token.to_owned()));
    let access = token("access_token").filter(|_| provider.has_more_claims()).unwrap_or_default();
    Ok(token("id_token")
        .map(|id| Tokens {
            id,
            access,
            tag: Vec::new(),
            scope: answer["scope"].as_str().unwrap_or_default().to_owned(),
        })
        .ok_or_else(|| OauthError::of(&answer)))
}

/// Redeems a code from the person's machine: through a manager, or else directly.
pub(super) struct Redeemer<'a, M> {
    provider: &'a Provider,
    code: Code,
    manager: Option<M>,
}

impl<'a, M: Fn(Code) -> F, F: Future<Output = Option<TokenResponse>>> Redeemer<'a, M> {
    pub(super) fn new(provider: &'a Provider, code: Code, manager: M) -> Self {
        Redeemer { provider, code, manager: provider.has_more_claims().then_some(manager) }
    }

    pub(super) async fn attempt(&mut self) -> Result<TokenResponse, Diagnostic> {
        let relayed = match &self.manager {
            Some(manager) => manager(self.code.clone()).await,
            None => None,
        };
        match relayed {
            None => post(self.provider, &self.code).await,
            // The provider may refuse only the managers' network. If not, its first refusal has the reason.
            Some(Err(first)) if first.is_final() => {
                self.manager = None;
                let own = post(self.provider, &self.code).await.ok();
                Ok(own.filter(|own| !own.as_ref().is_err_and(OauthError::is_final)).unwrap_or(Err(first)))
            }
            Some(response) => Ok(response),
        }
    }
}
