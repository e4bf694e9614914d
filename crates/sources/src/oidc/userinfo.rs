//! Asks a provider for the claims that it leaves out of an ID token (OpenID Connect Core 5.3).
//!
//! The response is not signed, so the manager asks, and not the person's machine.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, SHA384, SHA512, digest};
use base64ct::{Base64UrlUnpadded, Encoding};
use bytes::Bytes;
use certus_pki::defaults::RULE_TOKEN_BYTES_MAX;
use certus_pki::jwt::TokenClaims;
use certus_pki::{Diagnostic, error_code};
use http::Request;
use http::header::{ACCEPT, AUTHORIZATION};

use super::provider::{Provider, ProviderClient, unexpected};
use super::{no_token, within};
use crate::https::broken;

/// The person's machine waits ten seconds for the manager.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the verified `claims` of an ID token for `client`, with those of the UserInfo endpoint. `is_redeemed_by_manager`
/// says that a manager has got both tokens in one response.
///
/// # Errors
/// The access token is not of the same login, or the endpoint gives no claims. The code is `UNREACHABLE` if a later
/// attempt may succeed.
pub async fn with_userinfo(
    client: ProviderClient,
    claims: &TokenClaims,
    access_token: &str,
    is_redeemed_by_manager: bool,
) -> Result<TokenClaims, Diagnostic> {
    if access_token.len() > RULE_TOKEN_BYTES_MAX {
        return Err(no_token("the access token is too long"));
    }
    // Another client of the provider may give the same person other claims.
    if !is_redeemed_by_manager && !has_hash(access_token, &claims.values("at_hash")) {
        return Err(Diagnostic::new(
            error_code::UNREACHABLE,
            "not asked: no manager has got this access token from the provider",
        ));
    }
    let ask = || async {
        let provider = Provider::discover(client.clone()).await?;
        let request = Request::get(provider.endpoint("userinfo_endpoint")?)
            .header(AUTHORIZATION, format!("Bearer {access_token}"))
            .header(ACCEPT, "application/json");
        let answer = provider.send(request.body(Bytes::new()).map_err(|error| broken(&error))?).await?;
        if answer.status().is_success() { Ok(answer) } else { Err(unexpected(answer.status())) }
    };
    let answer = within(TIMEOUT, ask).await?;
    claims
        .clone()
        .with_userinfo(answer.body())
        .ok_or_else(|| no_token("the response is not plain JSON about the subject of the ID token"))
}

/// Returns true if the claim `at_hash` binds the access token to the ID token (OpenID Connect Core 3.1.3.8).
fn has_hash(access_token: &str, at_hash: &[String]) -> bool {
    let hashes = [&SHA256, &SHA384, &SHA512].map(|algorithm| {
        Base64UrlUnpadded::encode_string(
            &digest(algorithm, access_token.as_bytes()).as_ref()[..algorithm.output_len / 2],
        )
    });
    matches!(at_hash, [hash] if hashes.contains(hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_access_token_of_another_login_is_refused() {
        // OpenID Connect Core, A.3.
        let at_hash = ["77QmUPtjPfzWtF2AnpK9RQ".to_owned()];
        assert!(has_hash("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y", &at_hash));
        assert!(!has_hash("other", &at_hash) && !has_hash("other", &[]));
    }
}
