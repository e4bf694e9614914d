//! Accepts the managers' clocks on an operator's word, and sets the cluster's time back if it is ahead of them.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::post;
use certus_ca::{Command, LifeCycleCommand};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{SpiffeId, UnixTime};
use certus_server_core::state::migration::{migrate, migrate_alone};
use certus_server_core::state::replicated_state::{ReplicatedState, StateError};
use certus_tls::Clock;
use certus_wire::v1;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::admin_socket::answer;
use crate::context::ManagerContext;
use crate::managers::recover::open_only_voter;

/// The longest wait for a leader: managers whose clocks have jumped elect none.
const LEADER_WITHIN: Duration = Duration::from_secs(8);
const TRY_AGAIN: Duration = Duration::from_millis(200);

/// The result of accepting the clocks. Times are Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedClocks {
    /// The accepted time.
    pub now: i64,
    /// The cluster's time before, if it was set back.
    pub set_back_from: Option<i64>,
}

/// Accepts the clocks of all managers that answer. `by` is an admin, or this manager.
pub(crate) async fn accept(context: &ManagerContext, by: &SpiffeId) -> Result<AcceptedClocks, Diagnostic> {
    let state = &context.state;
    let before = state.cluster_time()?;
    warn!(%by, now = %state.now(), "an operator has accepted the managers' clocks");
    state.replica.accept_clock();
    let until = Instant::now() + LEADER_WITHIN;
    loop {
        let request = v1::RollCallRequest { accept_clock: true, ..Default::default() };
        context.managers.poll_with(request).await?;
        let has_leader = state.catch_up().await;
        let outcome = match state.signing_time() {
            Ok(now) if has_leader => {
                let set_back_from =
                    (state.cluster_time().is_ok_and(|after| after < before)).then_some(before.secs());
                return Ok(AcceptedClocks { now: now.secs(), set_back_from });
            }
            _ if has_leader && is_ahead(state) && can_propose(context) => match set_back(context, by).await {
                Ok(()) => continue,
                Err(error) => return Err(not_set_back(&error)),
            },
            Ok(_) => StateError::Behind,
            Err(error) => error,
        };
        if Instant::now() >= until {
            return Err(not_set_back(&outcome));
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}

/// Accepts this manager's clock for another manager. One whose certificate is from the future can send no command, so the
/// leader then sets the time back itself.
pub(crate) async fn accept_for_manager(context: &Arc<ManagerContext>, cannot_propose: bool) {
    let state = &context.state;
    state.replica.accept_clock();
    if cannot_propose && state.replica.leads() && is_ahead(state) {
        let context = context.clone();
        // The caller's timeout must not end it.
        let _ = tokio::spawn(async move { set_back(&context, &context.identity).await }).await;
    }
}

/// Sets the time back in the data of a single manager that is stopped: it does not start while the time is ahead.
///
/// # Errors
/// The data cannot be opened, the manager has other voters, or the log refuses the time.
pub async fn accept_clock_of_stopped(data_dir: &Path, clock: Clock) -> Result<AcceptedClocks, Diagnostic> {
    let (state, manager, _lock) = open_only_voter(data_dir, clock).await?;
    let now = state.now();
    let set_back = async {
        let Some(from) = state.time_ahead_of(now)? else { return Ok(None) };
        migrate_alone(&state, &manager).await?;
        state.propose(&command(from, &manager)).await.map(|_| Some(from.secs()))
    };
    let set_back_from: Result<_, StateError> = set_back.await;
    // The log has the change, whatever happens here.
    let _ = state.replica.shutdown().await;
    Ok(AcceptedClocks { now: now.secs(), set_back_from: set_back_from? })
}

/// Returns the route `POST /clock/accept`, for operators whom certificates from the future lock out.
pub(crate) fn router(context: Arc<ManagerContext>) -> Router {
    let accept = move || async move {
        let accepted = accept(&context, &context.identity).await;
        answer(accepted.map(|accepted| serde_json::json!(accepted)))
    };
    Router::new().route("/clock/accept", post(accept))
}

fn is_ahead(state: &ReplicatedState) -> bool {
    state.agreed_time().is_some_and(|now| matches!(state.time_ahead_of(now), Ok(Some(_))))
}

fn can_propose(context: &ManagerContext) -> bool {
    context.state.replica.leads() || context.publisher.current().check(context.state.now()).is_ok()
}

async fn set_back(context: &ManagerContext, by: &SpiffeId) -> Result<(), StateError> {
    migrate(&context.managers).await?;
    let from = context.state.cluster_time()?;
    context.state.propose(&command(from, by)).await?;
    warn!(%from, %by, "the cluster's time was set back");
    Ok(())
}

fn command(from: UnixTime, by: &SpiffeId) -> Command {
    LifeCycleCommand::SetTimeBack { from, by: by.clone() }.into()
}

fn not_set_back(error: &StateError) -> Diagnostic {
    let why = error.explain();
    let message = format!("the clocks are accepted, but the cluster cannot use them yet: {}", why.message);
    let hint = match error {
        StateError::Behind => {
            "start a quorum of the managers, check that their clocks agree, and repeat this".to_owned()
        }
        _ => {
            why.hint.clone().unwrap_or_else(|| "check the clocks of all managers, and repeat this".to_owned())
        }
    };
    Diagnostic { message, ..why }.hint(hint)
}
