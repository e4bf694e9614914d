//! HTTP responses to ACME clients: a body, and the headers of RFC 8555.

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, LINK, LOCATION, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use certus_acme::Problem;
use serde_json::Value;

const REPLAY_NONCE: HeaderName = HeaderName::from_static("replay-nonce");

/// A response that is being built.
pub(super) struct Answer {
    status: u16,
    headers: Vec<(HeaderName, String)>,
    body: String,
}

impl Answer {
    /// Creates a response with a JSON body.
    pub(super) fn json(document: Value) -> Answer {
        Answer::text(200, "application/json", document.to_string())
    }

    /// Creates a response with a PEM certificate chain (RFC 8555 §7.4.2).
    pub(super) fn pem(chain: String) -> Answer {
        Answer::text(200, "application/pem-certificate-chain", chain)
    }

    /// Creates a response without a body.
    pub(super) fn empty(status: u16) -> Answer {
        Answer { status, headers: Vec::new(), body: String::new() }
    }

    fn text(status: u16, kind: &str, body: String) -> Answer {
        Answer { status, headers: vec![(CONTENT_TYPE, kind.to_owned())], body }
    }

    /// Sets the status.
    pub(super) fn with_status(mut self, status: u16) -> Answer {
        self.status = status;
        self
    }

    /// Sets the `Location` header.
    pub(super) fn with_location(self, url: String) -> Answer {
        self.with(LOCATION, url)
    }

    /// Adds a `Link` header.
    pub(super) fn with_link(self, url: &str, relation: &str) -> Answer {
        self.with(LINK, format!("<{url}>;rel=\"{relation}\""))
    }

    /// Sets the `Retry-After` header.
    pub(super) fn retry_after(self, secs: u32) -> Answer {
        self.with(RETRY_AFTER, secs.to_string())
    }

    /// Sets the `Replay-Nonce` header, if there is a nonce.
    pub(super) fn with_nonce(self, nonce: Option<String>) -> Answer {
        match nonce {
            Some(nonce) => self.with(REPLAY_NONCE, nonce),
            None => self,
        }
    }

    fn with(mut self, name: HeaderName, value: String) -> Answer {
        self.headers.push((name, value));
        self
    }

    pub(super) fn into_response(self) -> Response {
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        // A cached nonce would be refused (RFC 8555 §7.2).
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        for (name, value) in self.headers {
            if let Ok(value) = HeaderValue::try_from(value) {
                response.headers_mut().append(name, value);
            }
        }
        response
    }
}

impl From<Problem> for Answer {
    fn from(problem: Problem) -> Answer {
        let answer = Answer::text(problem.status, "application/problem+json", problem.to_json().to_string());
        let answer = problem.retry_after_secs.into_iter().fold(answer, Answer::retry_after);
        problem.location.into_iter().fold(answer, Answer::with_location)
    }
}
