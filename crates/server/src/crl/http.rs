//! Revocation lists and CA certificates over plain HTTP, as RFC 5280 8 recommends: they are signed.
//!
//! `/crl/all.pem` has every list, and `/crl/ID.crl` one of them; `/ca/ID.crt` is the certificate of a CA. `ID` is the
//! hash of the CA's public key, or its first 20 bytes, as in the URLs of certificates. `/ocsp` answers whether a
//! certificate was revoked (RFC 6960 appendix A).

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::handler::Handler;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get_service, post_service};
use base64ct::{Base64, Encoding};
use certus_pki::Sha256;
use certus_pki::ocsp::OCSP_REQUEST_BYTES_MAX;

use super::RevocationLists;

/// How long caches may keep an answer: a revocation is to be known soon.
const CACHED: &str = "max-age=60";
/// Key identifiers in certificates have 20 bytes.
const KEY_ID_DIGITS: usize = 40;

/// The paths of revocation lists and CA certificates.
pub(crate) fn router(lists: Arc<RevocationLists>) -> Router {
    Router::new()
        .route("/crl/all.pem", get_service(all.with_state(lists.clone())))
        .route("/crl/{name}", get_service(one.with_state(lists.clone())))
        .route("/ca/{name}", get_service(certificate.with_state(lists.clone())))
        .route("/ocsp", post_service(ask.with_state(lists.clone())))
        .route("/ocsp/{*request}", get_service(ask_by_path.with_state(lists)))
        .layer(DefaultBodyLimit::max(OCSP_REQUEST_BYTES_MAX))
}

async fn all(State(lists): State<Arc<RevocationLists>>, headers: HeaderMap) -> Response {
    let Ok(current) = lists.current() else { return StatusCode::SERVICE_UNAVAILABLE.into_response() };
    if !current.has_roots() {
        let why = "the root has not signed a revocation list: certus cluster root bring-online\n";
        return (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
    }
    let numbers: Vec<String> = current.lists.iter().map(|list| format!("{:x}", list.number)).collect();
    let text = current.lists.iter().map(|list| list.crl.to_pem()).collect::<String>();
    answer(&headers, &numbers.join("-"), "application/x-pem-file", text.into_bytes())
}

async fn one(
    State(lists): State<Arc<RevocationLists>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Response {
    let list = name.strip_suffix(".crl").and_then(|id| lists.find(|ca| is_named(ca, id)));
    let Some(list) = list else { return StatusCode::NOT_FOUND.into_response() };
    answer(&headers, &format!("{:x}", list.number), "application/pkix-crl", list.crl.der.clone())
}

async fn certificate(
    State(lists): State<Arc<RevocationLists>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Response {
    let state = &lists.managers.state;
    let cas = state.read(|view| certus_ca::listing_cas(view, state.now())).unwrap_or_default();
    let ca = name.strip_suffix(".crt").and_then(|id| cas.into_iter().find(|ca| is_named(&ca.key_hash, id)));
    let Some(ca) = ca else { return StatusCode::NOT_FOUND.into_response() };
    let tag = ca.certificate.fingerprint().to_string();
    answer(&headers, &tag, "application/pkix-cert", ca.certificate.der)
}

async fn ask(State(lists): State<Arc<RevocationLists>>, body: Bytes) -> Response {
    ([(CONTENT_TYPE, "application/ocsp-response")], lists.status(&body)).into_response()
}

async fn ask_by_path(State(lists): State<Arc<RevocationLists>>, Path(request): Path<String>) -> Response {
    let request = Base64::decode_vec(&request).unwrap_or_default();
    let cached = (CACHE_CONTROL, "max-age=60");
    ([(CONTENT_TYPE, "application/ocsp-response"), cached], lists.status(&request)).into_response()
}

fn is_named(ca: &Sha256, id: &str) -> bool {
    id.len() >= KEY_ID_DIGITS && ca.to_string().starts_with(id)
}

fn answer(headers: &HeaderMap, tag: &str, kind: &'static str, body: Vec<u8>) -> Response {
    let tag = format!("\"{tag}\"");
    let is_known = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let common = [(ETAG, tag), (CACHE_CONTROL, CACHED.to_owned())];
    if is_known {
        return (StatusCode::NOT_MODIFIED, common).into_response();
    }
    (common, [(CONTENT_TYPE, kind)], body).into_response()
}
