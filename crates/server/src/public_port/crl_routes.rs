//! Serves CRLs, OCSP and CA certificates over plain HTTP, as RFC 5280 8 recommends. HTTPS has the same paths,
//! because HSTS upgrades clients that have seen the ACME directory.
//!
//! `/crl/all.pem` has every CRL, and `/crl/ID.crl` one of them; `/ca/ID.crt` is the certificate of a CA. `ID`
//! is the hash of the CA's public key, or its first 20 bytes, as in the URLs of certificates. `/ocsp` is the
//! OCSP responder (RFC 6960 appendix A). `/roots.pem` has the roots that nodes trust. `/` lists all paths.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, EXPIRES, IF_NONE_MATCH, LAST_MODIFIED};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use base64ct::{Base64, Encoding};
use certus_ca::ListingCa;
use certus_pki::ocsp::OCSP_REQUEST_BYTES_MAX;
use certus_pki::{Sha256, UnixTime, pem};
use certus_server_public::crl::catalogue::Catalogue;
use certus_server_public::crl::{AllLists, RevocationLists};

use crate::context::ManagerContext;

/// The path of the roots. It stays the same when they are replaced.
pub(crate) const ROOTS_PATH: &str = "/roots.pem";
/// `Cache-Control`: short, so that clients learn of a revocation soon.
const CRL_CACHE_CONTROL: &str = "max-age=60";
/// The `max-age` of an OCSP response, unless the response expires earlier.
const OCSP_CACHED_SECS: i64 = 60;
/// Key identifiers in certificates have 20 bytes.
const KEY_ID_DIGITS: usize = 40;

type Context = State<Arc<ManagerContext>>;

/// Returns the routes of CRLs, OCSP and CA certificates.
pub(crate) fn router(context: Arc<ManagerContext>) -> Router {
    Router::new()
        .route("/", get(index))
        .route(ROOTS_PATH, get(roots))
        .route("/ca", get(index))
        .route("/ca/", get(index))
        .route("/crl", get(index))
        .route("/crl/", get(index))
        .route("/crl/all.pem", get(all_crls))
        .route("/crl/{name}", get(one_crl))
        .route("/ca/{name}", get(certificate))
        .route("/ocsp", post(ocsp))
        .route("/ocsp/", post(ocsp))
        .route("/ocsp/{*request}", get(ocsp_by_get))
        .layer(DefaultBodyLimit::max(OCSP_REQUEST_BYTES_MAX))
        .with_state(context)
}

/// Lists every path.
async fn index(State(context): Context) -> Response {
    let Ok(catalogue) = context.revocation_lists.last_catalogue() else { return unavailable() };
    let mut text = String::from(
        "/roots.pem        the roots, as PEM; compare them with `certus cluster bundle` before you trust them\n\
         /crl/all.pem      every CRL, as PEM, for the file of nginx, HAProxy or PostgreSQL\n\
         /ocsp             OCSP, by POST or GET\n\
         /acme/directory   ACME, over HTTPS only\n",
    );
    for ca in &catalogue.cas {
        let name = &ca.certificate.subject;
        let id = key_id_of(ca);
        text.push_str(&format!("\n{name}\n/ca/{id}.crt\n/crl/{id}.crl\n"));
    }
    ([(CACHE_CONTROL, CRL_CACHE_CONTROL)], text).into_response()
}

/// Returns the same bytes as `certus cluster bundle`.
async fn roots(State(context): Context, headers: HeaderMap) -> Response {
    let current = context.publisher.current();
    let roots: String =
        current.bundle().roots().iter().map(|root| pem::encode(pem::CERTIFICATE, root.der())).collect();
    answer(&headers, &Sha256::of(roots.as_bytes()).to_string(), "application/x-pem-file", roots.into())
}

async fn all_crls(State(context): Context, headers: HeaderMap) -> Response {
    if let Some(refusal) = refuse_incomplete(&context.revocation_lists) {
        return refusal;
    }
    match context.revocation_lists.all_lists() {
        Some(AllLists { tag, pem: Some(pem), .. }) => answer(&headers, &tag, "application/x-pem-file", pem),
        Some(_) => {
            let why = "the root has not signed a CRL: certus cluster root bring-online\n";
            (StatusCode::SERVICE_UNAVAILABLE, why).into_response()
        }
        None => unavailable(),
    }
}

/// Returns the short-lived CRL of a CA, or the long-lived one if no new short-lived CRL can be expected.
async fn one_crl(State(context): Context, Path(name): Path<String>, headers: HeaderMap) -> Response {
    let lists = &context.revocation_lists;
    if let Some(refusal) = refuse_incomplete(lists) {
        return refusal;
    }
    let Ok(catalogue) = lists.last_catalogue() else { return unavailable() };
    let list = ca_of_file_name(&catalogue, &name, ".crl").and_then(|ca| lists.store.list(&ca.key_hash));
    let Some(list) = list else { return not_found() };
    let short = list.short.as_ref().filter(|short| {
        certus_ca::short_list_is_usable(short, context.state.now()) && !catalogue.is_offline_root(&list.ca)
    });
    let crl = short.unwrap_or(&list.long);
    answer(
        &headers,
        crl.number.as_deref().unwrap_or_default(),
        "application/pkix-crl",
        crl.der.clone().into(),
    )
}

async fn certificate(State(context): Context, Path(name): Path<String>, headers: HeaderMap) -> Response {
    let Ok(catalogue) = context.revocation_lists.last_catalogue() else { return unavailable() };
    let Some(ca) = ca_of_file_name(&catalogue, &name, ".crt") else { return not_found() };
    let tag = ca.certificate.fingerprint().to_string();
    answer(&headers, &tag, "application/pkix-cert", ca.certificate.der.clone().into())
}

/// Answers an OCSP request, with the headers of RFC 5019 6.2.
async fn ocsp(State(context): Context, request: Bytes) -> Response {
    let kind = [(CONTENT_TYPE, "application/ocsp-response")];
    let status = match context.revocation_lists.status(&request, &context.contact).await {
        Ok(status) => status,
        Err(failure) => return (kind, [(CACHE_CONTROL, "no-store")], failure.to_der()).into_response(),
    };
    let max_age = (status.next_update.secs_since(status.produced_at) - 1).clamp(0, OCSP_CACHED_SECS);
    let headers = [
        (LAST_MODIFIED, http_date(status.this_update)),
        (EXPIRES, http_date(status.next_update)),
        (ETAG, format!("\"{}\"", Sha256::of(&status.der))),
        (CACHE_CONTROL, format!("max-age={max_age}, public, no-transform, must-revalidate")),
    ];
    (kind, headers, status.der).into_response()
}

/// Answers an OCSP request over GET. Clients append a slash to a URL that already ends with a slash, and some
/// proxies decode `+` to a space.
async fn ocsp_by_get(context: Context, Path(request): Path<String>) -> Response {
    let request = Base64::decode_vec(&request.trim_start_matches('/').replace(' ', "+"));
    ocsp(context, request.unwrap_or_default().into()).await
}

fn http_date(at: UnixTime) -> String {
    httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + Duration::from_secs(at.secs().unsigned_abs()))
}

/// Finds the CA of a file name.
fn ca_of_file_name<'a>(catalogue: &'a Catalogue, name: &str, extension: &str) -> Option<&'a ListingCa> {
    let id = name.strip_suffix(extension).filter(|id| id.len() >= KEY_ID_DIGITS)?;
    catalogue.cas.iter().find(|ca| ca.key_hash.to_string().starts_with(id) || key_id_of(ca) == id)
}

fn key_id_of(ca: &ListingCa) -> String {
    ca.certificate.key_id().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn refuse_incomplete(lists: &RevocationLists) -> Option<Response> {
    let why = lists.require_complete(&*lists.last_catalogue().ok()?).err()?;
    Some((StatusCode::SERVICE_UNAVAILABLE, why.message + "\n").into_response())
}

fn not_found() -> Response {
    (StatusCode::NOT_FOUND, "this manager has no such file: / lists those that exist\n").into_response()
}

fn unavailable() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "this manager cannot read its store: see its log\n").into_response()
}

fn answer(headers: &HeaderMap, tag: &str, kind: &'static str, body: Bytes) -> Response {
    let tag = format!("\"{tag}\"");
    let is_known = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let common = [(ETAG, tag), (CACHE_CONTROL, CRL_CACHE_CONTROL.to_owned())];
    if is_known {
        return (StatusCode::NOT_MODIFIED, common).into_response();
    }
    (common, [(CONTENT_TYPE, kind)], body).into_response()
}
