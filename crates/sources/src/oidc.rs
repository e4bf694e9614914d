//! OpenID Connect: how a joining node gets its token, how a person logs in, and how a manager verifies such tokens.

mod code;
mod issuer;
mod provider;
mod redirect;
mod token_review;
mod token_source;
mod userinfo;

pub use code::{Code, OauthError, TokenResponse, Tokens, redeem};
pub use issuer::Issuer;
pub use provider::{BrowserLogin, DeviceLogin, Provider, ProviderClient};
pub use redirect::Redirect;
pub use token_review::{Review, TokenReview};
pub use token_source::{OidcSource, TokenSource};
pub use userinfo::with_userinfo;

use std::time::Duration;

use certus_pki::{Diagnostic, error_code};

fn no_token(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::NO_OIDC_TOKEN, message)
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Diagnostic>>,
) -> Result<T, Diagnostic> {
    let timed_out =
        |_| Diagnostic::new(error_code::UNREACHABLE, format!("no answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, request).await.map_err(timed_out)?
}

/// Encodes parameters for a query or a form.
fn encoded(parameters: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish()
}

/// Adds parameters to a URL that may have some.
fn with_query(url: &str, parameters: &[(&str, &str)]) -> String {
    format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, encoded(parameters))
}
