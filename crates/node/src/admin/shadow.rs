//! Reports what a candidate configuration would do to live connections.

use std::path::Path;

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post_service;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::connections::{diagnostic_json, json_response, shadow_response};
use crate::config_handle::ConfigHandle;

/// The largest configuration, encoded as JSON.
const CANDIDATE_BYTES_MAX: usize = 16 << 20;

/// Builds the body for `/shadow/config`: a configuration, and the path it was read from, which errors
/// mention. The body may contain a private key; only this user can open the socket.
pub fn candidate_of(path: &Path, text: &str) -> String {
    json!({ "path": path.to_string_lossy(), "text": text }).to_string()
}

/// Returns the route `POST /shadow/config`, which takes the body of [`candidate_of`].
pub(crate) fn candidate(config: ConfigHandle) -> Router {
    let route = Router::new().route("/shadow/config", post_service(shadow.with_state(config)));
    route.layer(DefaultBodyLimit::max(CANDIDATE_BYTES_MAX))
}

async fn shadow(State(config): State<ConfigHandle>, body: String) -> Response {
    let bad_request =
        |why: &Diagnostic| json_response(StatusCode::BAD_REQUEST, &json!({ "error": diagnostic_json(why) }));
    let body = Zeroizing::new(body);
    let Some((path, text)) = read(&body) else {
        return bad_request(&Diagnostic::new(error_code::BAD_MESSAGE, "expected a path and a text"));
    };
    match config.shadow_of_text(&text, Path::new(&path)).await {
        Ok(shadow) => shadow_response(&shadow),
        Err(why) => bad_request(&why),
    }
}

fn read(body: &str) -> Option<(String, Zeroizing<String>)> {
    let mut body: Value = serde_json::from_str(body).ok()?;
    let mut take = |key| match body.get_mut(key)?.take() {
        Value::String(text) => Some(text),
        _ => None,
    };
    Some((take("path")?, Zeroizing::new(take("text")?)))
}
