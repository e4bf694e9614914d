//! Lets a named operator read at a manager that has no majority to confirm her grant.
//!
//! The request comes over the admin socket, from a user who can read the manager's store anyway.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::post;
use certus_ca::NodeState;
use certus_pki::{Diagnostic, Explain, Grant, Lifetime, Role, SpiffeId, error_code};
use certus_runtime::clock::duration;
use certus_server_core::state::replicated_state::StateError;
use serde_json::{Value, json};
use tracing::warn;

use crate::admin_socket::answer;
use crate::context::ManagerContext;

/// The longest period: a removal in this time would not reach the manager.
const PERIOD_MAX: Lifetime = Lifetime::from_hours(24);

/// Returns the route `POST /allow-reads/{id}/{secs}`. Zero seconds end the permission.
pub(super) fn router(context: Arc<ManagerContext>) -> Router {
    Router::new().route("/allow-reads/{id}/{secs}", post(request)).with_state(context)
}

async fn request(
    State(context): State<Arc<ManagerContext>>,
    Path((id, secs)): Path<(String, u32)>,
) -> Response {
    answer(allow(&context, &id, Lifetime::from_secs(secs)).await)
}

async fn allow(context: &ManagerContext, id: &str, period: Lifetime) -> Result<Value, Diagnostic> {
    if period > PERIOD_MAX {
        return Err(Diagnostic::new(error_code::OUT_OF_BOUNDS, "the time is too long")
            .compared(format!("at most {PERIOD_MAX}"), period)
            .hint("give a shorter --for, and repeat the command when that time is over"));
    }
    let operator = active_operator(context, id)?;
    let until = (period.secs() > 0).then(|| context.state.now().plus(period).to_string());
    if until.is_some() && context.state.catch_up().await {
        return Err(Diagnostic::new(
            error_code::USAGE,
            "this manager has a quorum, so all operators can read",
        )
        .hint("run this command at the manager that an error CT-3305 names"));
    }
    context.contact.allow_reads(operator.clone(), duration(period));
    match &until {
        Some(until) => warn!(%operator, %until, "reads without a quorum were allowed at the admin socket"),
        None => warn!(%operator, "reads without a quorum were ended at the admin socket"),
    }
    Ok(json!({ "manager": context.identity.to_string(), "operator": operator.to_string(), "until": until }))
}

/// Finds the operator by the whole log.
fn active_operator(context: &ManagerContext, id: &str) -> Result<SpiffeId, Diagnostic> {
    let unknown = || {
        Diagnostic::new(error_code::UNKNOWN_NODE, format!("this manager knows no active operator `{id}`"))
            .hint("give the id that the operator's error CT-3305 names")
    };
    let id = id.parse().map_err(|_| unknown())?;
    let operator = SpiffeId { role: Role::Client, id, ..context.identity.clone() };
    let log = context.state.replay_log()?;
    let record =
        certus_ca::node(&log.whole, &operator).map_err(|error| StateError::Store(error).explain())?;
    let is_active =
        record.is_some_and(|record| record.state == NodeState::Active && record.grant >= Grant::Read);
    is_active.then_some(operator).ok_or_else(unknown)
}
