//! This manager leaves the cluster and deletes its keys.
//!
//! The request comes over the admin socket, from a user who can read the manager's keys anyway.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use certus_ca::Command;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_server_core::state::replicated_state::StateError;
use tokio::sync::watch;
use tracing::info;

use crate::admin_socket::answer;
use crate::effects::EffectReport;
use crate::managers::remove::removal::Removal;

/// The timeout of the request: the command waits ten seconds for the answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(9);

/// Returns the routes. `POST /leave` responds once the manager is removed; then the manager stops.
/// `GET /leave` previews the effects.
pub(crate) fn router(removal: Arc<Removal>, left: watch::Sender<bool>) -> Router {
    Router::new().route("/leave", post(leave).get(preview)).with_state((removal, left))
}

async fn preview(State((removal, _)): State<(Arc<Removal>, watch::Sender<bool>)>) -> Response {
    let effects = async {
        refuse_last(&removal)?;
        let node = removal.managers.own.clone();
        removal.require_possible(&node).await?;
        let command = Command::RemoveManager { node: node.clone(), compromised: false, by: node.clone() };
        let effects = removal.managers.state.preview(&[command]).await?;
        let mut effects = EffectReport::all(&effects);
        effects.extend(removal.loss_of_root_token(&node).await);
        Ok(serde_json::json!(effects))
    };
    answer(effects.await)
}

async fn leave(State((removal, left)): State<(Arc<Removal>, watch::Sender<bool>)>) -> Response {
    // Spawn a task, so that the removal continues if the client disconnects.
    let leaving = tokio::spawn(async move {
        let removed = remove_own(&removal).await;
        if removed.is_ok() {
            left.send_replace(true);
        }
        removed
    });
    let stopped = |_| Err(Diagnostic::new(error_code::UNAVAILABLE, "the manager stops"));
    let removed = match tokio::time::timeout(ANSWER_WITHIN, leaving).await {
        Ok(removed) => removed.unwrap_or_else(stopped),
        Err(_) => Err(not_decided_yet()),
    };
    match removed {
        Ok(text) => text.into_response(),
        Err(refused) => answer(Err(refused)),
    }
}

async fn remove_own(removal: &Removal) -> Result<String, Diagnostic> {
    let node = removal.managers.own.clone();
    let refuse = |error: StateError| error.explain();
    let leaves = removal.managers.leaves_of(&node).map_err(refuse)?;
    refuse_last(removal)?;
    info!(%node, "this manager asks to leave the cluster");
    removal.remove(&node, false, &node).await.map_err(refuse)?;
    info!(%node, "this manager left the cluster");
    let renewals = format!("the other managers renew the node certificates that it signed ({leaves})");
    let kept = match removal.dir.keys_left_in_tokens(&node.cluster).join(", ") {
        keys if keys.is_empty() => keys,
        keys => format!("; it cannot destroy these keys, so delete them with the vendor's tool: {keys}"),
    };
    Ok(format!("{node} is no longer a manager, and {renewals}. Make a new backup on another manager{kept}\n"))
}

fn refuse_last(removal: &Removal) -> Result<(), Diagnostic> {
    let present = removal.managers.present()?;
    if present.iter().any(|manager| manager.node != removal.managers.own) {
        return Ok(());
    }
    let message = "this is the cluster's only manager, and the cluster would end with it";
    Err(Diagnostic::new(error_code::PERMISSION_DENIED, message)
        .compared("another manager", "none")
        .hint("certus manager join on another machine first; or stop this one and remove its data"))
}

fn not_decided_yet() -> Diagnostic {
    let message = "the managers have not agreed yet: this one may still be removed, and then stops by itself";
    Diagnostic::new(error_code::UNAVAILABLE, message)
        .fact("waited", format!("{} s", ANSWER_WITHIN.as_secs()))
        .hint("certus manager list")
}
