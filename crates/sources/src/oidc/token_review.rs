//! Asks Kubernetes whether the pod of a token still exists. A signature cannot tell that.

use std::time::Duration;

use certus_pki::{Diagnostic, EndpointUrl};
use certus_runtime::net::lookup_timeout;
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
}

/// The API server's answer about a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Review {
    /// Its pod and its service account exist.
    Confirmed,
    /// It is not valid any more.
    Refused,
    /// The caller has no right to ask, by this status.
    Forbidden(StatusCode),
    /// The API server cannot say, for this reason.
    Failed(String),
}

impl TokenReview {
    /// Returns a client of the API server at `server`.
    pub fn new(server: EndpointUrl, clock: Clock) -> TokenReview {
        TokenReview { server, clock }
    }

    /// Asks about a token.
    pub async fn check(&self, token: &str, audiences: &[String]) -> Review {
        let answer = lookup_timeout::timeout(TIMEOUT, self.ask(token, audiences))
            .await
            .unwrap_or_else(|error| Err(broken(&error)));
        match answer {
            Err(why) => Review::Failed(why.to_string()),
            Ok((status @ (StatusCode::FORBIDDEN | StatusCode::NOT_FOUND), _)) => Review::Forbidden(status),
            Ok((status, _)) if !status.is_success() => Review::Failed(status.to_string()),
            Ok((_, body)) if body["status"]["authenticated"] == true => Review::Confirmed,
            Ok((_, body)) if body["status"].is_object() => Review::Refused,
            Ok(_) => Review::Failed("the answer is no TokenReview".to_owned()),
        }
    }

    /// Asks about the caller's own token, which shows whether it may ask.
    pub async fn probe(&self) -> Review {
        match self.server.token_file.as_deref().map(read_token) {
            Some(Ok(token)) => self.check(&token, &[]).await,
            Some(Err(why)) => Review::Failed(why.to_string()),
            None => self.check("none", &[]).await,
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
