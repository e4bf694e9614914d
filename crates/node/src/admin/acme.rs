//! The certificates of ACME CAs: their state, and renewal on request.

use axum::Router;
use axum::extract::State;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get_service, post_service};
use certus_node_proxy::credentials::credential_store::CredentialStore;
use certus_sources::acme::report;
use serde_json::json;

use super::connections::json_response;

/// Returns the routes `GET /acme`, and `POST /acme`, whose body is a name of the certificate to renew, or
/// empty for all.
pub(crate) fn acme(store: CredentialStore) -> Router {
    Router::new()
        .route("/acme", get_service(status.with_state(store.clone())))
        .route("/acme", post_service(renew.with_state(store)))
}

async fn status(State(store): State<CredentialStore>) -> Response {
    let keepers = store.keepers();
    let statuses: Vec<_> = keepers.iter().map(|keeper| keeper.status().borrow().clone()).collect();
    json_response(StatusCode::OK, &report(&statuses))
}

async fn renew(State(store): State<CredentialStore>, name: String) -> Response {
    let keepers = store.keepers();
    let selected =
        keepers.iter().filter(|keeper| name.is_empty() || keeper.status().borrow().names.contains(&name));
    let renewing = selected.map(|keeper| keeper.renew()).count();
    json_response(StatusCode::OK, &json!({ "renewing": renewing }))
}
