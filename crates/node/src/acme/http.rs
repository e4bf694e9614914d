//! The HTTP client of the ACME protocol, for one order or question. It remembers how long the CA wants to be left alone.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use certus_pki::diagnostic::Diagnostic;
use certus_tls::Clock;
use http::header::RETRY_AFTER;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};

use super::error::is;
use super::schedule::PAUSE_SECS_MAX;
use crate::https::HttpsClient;

/// When to ask again what the CA suggests, if it does not say: after six hours.
const ASK_AGAIN_SECS: &str = "21600";

#[derive(Clone)]
pub(super) struct AcmeHttp {
    https: HttpsClient,
    /// The longest pause that a refusal asked for, in seconds.
    pause: Arc<AtomicU64>,
    /// Whether the last answer was `badNonce`.
    has_lost_nonce: Arc<AtomicBool>,
}

impl AcmeHttp {
    /// Trusts the roots in the file `ca`, or else those of the system. Both may change, so they are read each time.
    ///
    /// # Errors
    /// There is no root.
    pub(super) fn new(ca: Option<&Path>, clock: Clock) -> Result<AcmeHttp, Diagnostic> {
        Ok(AcmeHttp {
            https: HttpsClient::new(ca, clock)?,
            pause: Arc::default(),
            has_lost_nonce: Arc::default(),
        })
    }

    /// Returns whether the CA did not know the nonce of the last request, and nothing else is wrong.
    pub(super) fn has_lost_nonce(&self) -> bool {
        self.has_lost_nonce.load(Ordering::Relaxed)
    }

    /// Returns how long the CA wants to be left alone.
    pub(super) fn pause(&self) -> Option<Duration> {
        let secs = self.pause.load(Ordering::Relaxed);
        (secs > 0).then(|| Duration::from_secs(secs))
    }
}

impl HttpClient for AcmeHttp {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let is_question = head.method == Method::GET;
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            let response = client.https.send(Request::from_parts(head, body)).await;
            let refusal = response.as_ref().ok().filter(|response| !response.status().is_success());
            let problem =
                refusal.and_then(|response| serde_json::from_slice::<Problem>(response.body()).ok());
            client
                .has_lost_nonce
                .store(problem.is_some_and(|problem| is(&problem, "badNonce")), Ordering::Relaxed);
            let mut response = response.map_err(|error| Error::Other(Box::new(error)))?;
            let is_refusal =
                matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
            if let Some(secs) = response.headers().get(RETRY_AFTER).filter(|_| is_refusal).and_then(seconds) {
                client.pause.fetch_max(secs.min(PAUSE_SECS_MAX), Ordering::Relaxed);
            }
            if is_question && response.status().is_success() {
                // Without this header, `instant_acme` drops the answer.
                response.headers_mut().entry(RETRY_AFTER).or_insert(HeaderValue::from_static(ASK_AGAIN_SECS));
            }
            Ok(BytesResponse::from(response.map(Full::new)))
        })
    }
}

/// CAs send seconds. A date would need a clock that agrees with theirs, so it counts as an hour.
fn seconds(value: &HeaderValue) -> Option<u64> {
    let text = value.to_str().ok()?.trim();
    Some(text.parse().unwrap_or(3_600))
}
