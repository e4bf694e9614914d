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
use certus_runtime::net::lookup_timeout;

fn no_token(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::NO_OIDC_TOKEN, message)
}

/// Sends a manager's request to a provider, and repeats it once after a failure that may pass. Both share `limit`.
async fn within<T, F: Future<Output = Result<T, Diagnostic>>>(
    limit: Duration,
    request: impl Fn() -> F,
) -> Result<T, Diagnostic> {
    const PAUSE: Duration = Duration::from_millis(500);
    let attempts = async {
        match request().await {
            Err(why) if why.code == error_code::UNREACHABLE => {}
            result => return result,
        }
        tokio::time::sleep(PAUSE).await;
        request().await
    };
    let timed_out =
        |_| Diagnostic::new(error_code::UNREACHABLE, format!("no answer within {} s", limit.as_secs()));
    lookup_timeout::timeout(limit, attempts).await.map_err(timed_out)?
}

/// Encodes parameters for a query or a form.
fn encoded(parameters: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish()
}

/// Adds parameters to a URL that may have some.
fn with_query(url: &str, parameters: &[(&str, &str)]) -> String {
    format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, encoded(parameters))
}
