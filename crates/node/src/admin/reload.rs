//! Reloads the configuration on request of this machine's user, at the admin socket, and answers with the result.

use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use certus_node_proxy::reload::Reloaded;
use certus_pki::{Diagnostic, error_code};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use super::connections::{diagnostic_json, json_response};

/// The result of a reload: what has changed, and the settings that wait for a restart.
pub type ReloadResult = Result<(Reloaded, Option<Diagnostic>), Diagnostic>;

/// The queue of requests for a reload. The program that has started the node knows its file, and so answers them.
pub type ReloadRequests = mpsc::Sender<oneshot::Sender<ReloadResult>>;

/// Returns the route `POST /reload`.
pub(crate) fn reload(requests: ReloadRequests) -> Router {
    Router::new().route("/reload", post(move || answer(requests.clone())))
}

async fn answer(requests: ReloadRequests) -> Response {
    let (waiter, result) = oneshot::channel();
    // If this fails, so does the wait below.
    let _ = requests.send(waiter).await;
    let stopping = |_| Err(Diagnostic::new(error_code::UNAVAILABLE, "the node is stopping"));
    match result.await.unwrap_or_else(stopping) {
        Ok((Reloaded { added, changed, removed, cut, .. }, waiting)) => json_response(
            StatusCode::OK,
            &json!({
                "added": added,
                "changed": changed,
                "removed": removed,
                "cut": cut,
                "needs_restart": waiting.as_ref().map(diagnostic_json),
            }),
        ),
        Err(why) => json_response(StatusCode::CONFLICT, &json!({ "error": diagnostic_json(&why) })),
    }
}
