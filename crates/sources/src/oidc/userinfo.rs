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
use serde_json::Value;

use super::no_token;
use super::provider::{Provider, ProviderClient, unexpected};
use crate::https::broken;

/// The person's machine waits ten seconds for the manager.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The claims in which an access token names its client: RFC 9068, Keycloak and Auth0, Okta, Entra ID.
const CLIENT_CLAIMS: [&str; 4] = ["client_id", "azp", "cid", "appid"];

/// Returns the verified `claims` of an ID token for `client`, with those of the UserInfo endpoint.
///
/// # Errors
/// The access token is not of the same login, or the endpoint gives no claims. The code is `UNREACHABLE` if a later
/// attempt may succeed.
pub async fn with_userinfo(
    client: ProviderClient,
    claims: &TokenClaims,
    access_token: &str,
) -> Result<TokenClaims, Diagnostic> {
    if access_token.len() > RULE_TOKEN_BYTES_MAX
        || !is_of_login(access_token, &claims.values("at_hash"), &client.id)
    {
        return Err(no_token("the access token does not belong to this ID token"));
    }
    let ask = async {
        let provider = Provider::discover(client).await?;
        let request = Request::get(provider.endpoint("userinfo_endpoint")?)
            .header(AUTHORIZATION, format!("Bearer {access_token}"))
            .header(ACCEPT, "application/json");
        provider.send(request.body(Bytes::new()).map_err(|error| broken(&error))?).await
    };
    let timed_out =
        |_| Diagnostic::new(error_code::UNREACHABLE, format!("no answer within {} s", TIMEOUT.as_secs()));
    let answer = tokio::time::timeout(TIMEOUT, ask).await.map_err(timed_out)??;
    if !answer.status().is_success() {
        return Err(unexpected(answer.status()));
    }
    claims
        .clone()
        .with_userinfo(answer.body())
        .ok_or_else(|| no_token("the response is not plain JSON about the subject of the ID token"))
}

/// Returns false if either token shows that the access token is of another login. Another client of the provider may
/// give the same person other claims.
fn is_of_login(access_token: &str, at_hash: &[String], client_id: &str) -> bool {
    let hashes = [&SHA256, &SHA384, &SHA512].map(|algorithm| {
        Base64UrlUnpadded::encode_string(
            &digest(algorithm, access_token.as_bytes()).as_ref()[..algorithm.output_len / 2],
        )
    });
    // The provider verifies the signature.
    let payload = access_token.split('.').nth(1).and_then(|text| Base64UrlUnpadded::decode_vec(text).ok());
    let own: Value = payload.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default();
    at_hash.iter().all(|hash| hashes.contains(hash))
        && CLIENT_CLAIMS.iter().filter_map(|name| own.get(name)).all(|client| client == client_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_access_token_of_another_login_is_refused() {
        // OpenID Connect Core, A.3.
        let at_hash = ["77QmUPtjPfzWtF2AnpK9RQ".to_owned()];
        assert!(is_of_login("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y", &at_hash, "certus"));
        assert!(!is_of_login("other", &at_hash, "certus"));
        let jwt = format!("a.{}.c", Base64UrlUnpadded::encode_string(br#"{"azp":"wiki"}"#));
        assert!(is_of_login(&jwt, &[], "wiki") && !is_of_login(&jwt, &[], "certus"));
    }
}
