//! Replaces a lost operator identity: a user who can open the manager's admin socket gets a token for a new
//! one.
//!
//! The socket has mode 0600 in a directory of 0700, so the caller is the manager's own user, who can read
//! every key there anyway. The token is an ordinary one: it is on record and in the audit log.

mod replacement;

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{JoinToken, Lifetime, NodeId, Role, error_code};
use certus_server_core::issuing::tokens::replacing_token;
use tracing::warn;

use crate::admin_socket::answer;
use crate::context::ManagerContext;

/// The lifetime of the token, which the requesting command uses at once.
const TTL: Lifetime = Lifetime::from_minutes(5);

/// Returns the route `POST /operator/{id}`, which creates a token for one client with this id and grant
/// `admin`. The token replaces a client that has the id. `POST /operator/{id}/check` refuses if that would destroy an
/// identity or end a block; its body describes the identity in the user's home.
pub(crate) fn router(context: Arc<ManagerContext>) -> Router {
    Router::new()
        .route("/operator/{id}", post(operator))
        .route("/operator/{id}/check", post(check))
        .with_state(context)
}

async fn check(State(context): State<Arc<ManagerContext>>, Path(id): Path<String>, body: Bytes) -> Response {
    let checked = async { replacement::check(&context, parse_id(&id)?, &body).await };
    answer(checked.await.map(|()| serde_json::Value::Null))
}

async fn operator(State(context): State<Arc<ManagerContext>>, Path(id): Path<String>) -> Response {
    match token(&context, &id).await {
        Ok(token) => {
            warn!(%id, token = %token.id(), "a token for an operator was created at the admin socket");
            format!("{}\n", token.reveal().as_str()).into_response()
        }
        Err(refused) => (StatusCode::CONFLICT, format!("{refused}\n")).into_response(),
    }
}

async fn token(context: &ManagerContext, id: &str) -> Result<JoinToken, Diagnostic> {
    replacing_token(&context.state, &context.identity, Role::Client, parse_id(id)?, TTL).await
}

fn parse_id(id: &str) -> Result<NodeId, Diagnostic> {
    id.parse().map_err(|error: certus_pki::name::NameError| {
        Diagnostic::new(error_code::BAD_NAME, error.to_string())
    })
}
