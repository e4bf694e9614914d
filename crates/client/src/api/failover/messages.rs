//! Buffers the request and the answer of a call, so that failover can repeat the one and judge the other.

use bytes::Bytes;
use certus_pki::error_code;
use certus_wire::status::from_status;
use certus_wire::{MESSAGE_BYTES_MAX, OUTDATED_HEADER};
use http::request::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt, Collected, Full, Limited};
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::api::dial::{Connection, FailedCall};
use crate::api::retry_policy::Repeat;

/// A request or an answer is one message with a few bytes of framing.
const BODY_BYTES_MAX: usize = MESSAGE_BYTES_MAX + 1024;

/// The request, stored for repeated attempts.
pub(super) struct StoredRequest {
    repeatable: Option<(Parts, Bytes)>,
    once: Option<Request<Body>>,
}

impl StoredRequest {
    pub(super) async fn of(request: Request<Body>, repeat: Repeat) -> Result<StoredRequest, Status> {
        if repeat == Repeat::Stream {
            return Ok(StoredRequest { repeatable: None, once: Some(request) });
        }
        let (parts, body) = request.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|_| Status::out_of_range("the request is too large"))?.to_bytes();
        Ok(StoredRequest { repeatable: Some((parts, body)), once: None })
    }

    pub(super) fn next(&mut self) -> Option<Request<Body>> {
        if let Some((parts, body)) = &self.repeatable {
            return Some(Request::from_parts(parts.clone(), Body::new(Full::new(body.clone()))));
        }
        self.once.take()
    }

    pub(super) fn give_back(&mut self, request: Request<Body>) {
        if self.repeatable.is_none() {
            self.once = Some(request);
        }
    }
}

/// Reads the whole answer, with its status moved to the headers. An incomplete answer is an error.
pub(super) async fn read_response(
    connection: &Connection,
    answer: Response<Incoming>,
) -> Result<Response<Body>, FailedCall> {
    let (mut parts, body) = answer.into_parts();
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
    let body: Collected<Bytes> =
        body.map_err(|error| FailedCall { cause: connection.cause(&*error), request: None })?;
    let trailers = body.trailers().cloned().unwrap_or_default();
    // Only for an error status: with any status in the headers, tonic would treat the answer as empty.
    if Status::from_header_map(&trailers).is_some_and(|status| status.code() != Code::Ok) {
        parts.headers.extend(trailers);
    }
    Ok(Response::from_parts(parts, Body::new(body)))
}

pub(super) fn is_outdated(answer: &Response<Body>) -> bool {
    answer.headers().contains_key(OUTDATED_HEADER)
}

pub(super) fn code_of(answer: &Response<Body>) -> Code {
    Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code())
}

pub(super) fn lacks_majority(answer: &Response<Body>) -> bool {
    Status::from_header_map(answer.headers())
        .is_some_and(|status| from_status(&status).code == error_code::QUORUM)
}
