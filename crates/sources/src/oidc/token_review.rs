//! Asks Kubernetes whether the pod of a token still exists. A signature cannot tell that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use certus_pki::{Diagnostic, EndpointUrl, error_code};
use certus_tls::Clock;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, StatusCode};
use serde_json::{Value, json};

use crate::https::{HttpsClient, broken};
use crate::read_token;

const PATH: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
/// The pod's own call waits ten seconds.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A client of the TokenReview API.
pub struct TokenReview {
    server: EndpointUrl,
    clock: Clock,
    /// True if the API server has forbidden the last review.
    is_forbidden: AtomicBool,
}

impl TokenReview {
    /// Returns a client of the API server at `server`.
    pub fn new(server: EndpointUrl, clock: Clock) -> TokenReview {
        TokenReview { server, clock, is_forbidden: AtomicBool::new(false) }
    }

    /// Checks a token whose signature is verified. Succeeds also if the managers may not ask.
    ///
    /// # Errors
    /// Kubernetes refuses the token, or cannot say.
    pub async fn check(&self, token: &str, audiences: &[String]) -> Result<(), Diagnostic> {
        let answer = tokio::time::timeout(TIMEOUT, self.ask(token, audiences))
            .await
            .unwrap_or_else(|error| Err(broken(&error)));
        let unavailable = |because: &dyn std::fmt::Display| {
            Diagnostic::new(error_code::UNAVAILABLE, "Kubernetes cannot say whether this pod exists")
                .fact("because", because)
        };
        let (status, body) = answer.map_err(|why| unavailable(&why))?;
        let is_forbidden = matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND);
        if !self.is_forbidden.swap(is_forbidden, Ordering::Relaxed) && is_forbidden {
            tracing::info!(
                hint = "in the chart: tokenReview=true",
                "this manager may not ask TokenReview, so the token of a deleted pod is accepted until it expires"
            );
        }
        match status {
            _ if is_forbidden => Ok(()),
            _ if !status.is_success() => Err(unavailable(&status)),
            _ if body["status"]["authenticated"] == true => Ok(()),
            _ => Err(Diagnostic::new(
                error_code::BEARER_REJECTED,
                "Kubernetes refuses this token: its pod or its service account was deleted",
            )),
        }
    }

    async fn ask(&self, token: &str, audiences: &[String]) -> Result<(StatusCode, Value), Diagnostic> {
        let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": { "token": token, "audiences": audiences } });
        let mut request = Request::post(format!("https://{}{PATH}", self.server.address))
            .header(CONTENT_TYPE, "application/json");
        if let Some(file) = &self.server.token_file {
            request = request.header(AUTHORIZATION, format!("Bearer {}", *read_token(file)?));
        }
        let request = request.body(review.to_string().into()).map_err(|error| broken(&error))?;
        let https = HttpsClient::new(self.server.ca_bundle.as_deref(), self.clock.clone())?;
        let answer = https.send(request).await.map_err(|error| *error.0)?;
        Ok((answer.status(), serde_json::from_slice(answer.body()).unwrap_or_default()))
    }
}
