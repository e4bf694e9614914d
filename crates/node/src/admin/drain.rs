//! Drains the node on request of this machine's user, at the admin socket.

use std::sync::Weak;

use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use certus_node_proxy::running::Proxy;
use serde_json::json;
use tokio::sync::RwLock;

use super::connections::json_response;

/// Returns the routes `POST /drain`, `/drain/idle` and `/undrain`. Each can be repeated, and answers with the state of the listeners.
pub(crate) fn drain(proxy: &Weak<RwLock<Proxy>>) -> Router {
    let route = |is_drained, close_idle| {
        let proxy = proxy.clone();
        post(move || set_drained(proxy.clone(), is_drained, close_idle))
    };
    Router::new()
        .route("/drain", route(true, false))
        .route("/drain/idle", route(true, true))
        .route("/undrain", route(false, false))
}

async fn set_drained(proxy: Weak<RwLock<Proxy>>, is_drained: bool, close_idle: bool) -> Response {
    let mut listeners = Vec::new();
    if let Some(proxy) = proxy.upgrade() {
        let proxy = proxy.read().await;
        proxy.set_drained(is_drained, close_idle);
        listeners.extend(proxy.offers().into_iter().map(|offer| {
            json!({
                "service": offer.spec.service.map(|name| name.to_string()),
                "address": offer.spec.address,
                "down": offer.down.map(|down| down.why.message),
                "connections": offer.connections,
            })
        }));
    }
    json_response(StatusCode::OK, &json!({ "listeners": listeners }))
}
