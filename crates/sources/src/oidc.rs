//! OpenID Connect: how a joining node gets its token, how a person logs in, and how a manager verifies such tokens.

mod issuer;
mod provider;
mod redirect;
mod token_review;
mod token_source;
mod userinfo;

pub use issuer::Issuer;
pub use provider::{BrowserLogin, DeviceLogin, Provider, ProviderClient, Tokens};
pub use redirect::Redirect;
pub use token_review::{Review, TokenReview};
pub use token_source::{OidcSource, TokenSource};
pub use userinfo::with_userinfo;

use certus_pki::{Diagnostic, error_code};

fn no_token(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::NO_OIDC_TOKEN, message)
}

/// Encodes parameters for a query or a form.
fn encoded(parameters: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish()
}

/// Adds parameters to a URL that may have some.
fn with_query(url: &str, parameters: &[(&str, &str)]) -> String {
    format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, encoded(parameters))
}
