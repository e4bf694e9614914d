//! The authorisation layer before every service: checks each call against the table of `authorise`.

mod caller_rights;
mod refused_worker;
pub(super) mod unconfirmed;

pub(super) use self::caller_rights::{forged, is_on_record};
pub(super) use self::refused_worker::RefusedWorker;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, Explain, Role, error_code};
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::{hurry, requester};
use certus_wire::status::to_status;
use certus_wire::{HURRY_HEADER, OUTDATED_HEADER};
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::{Code, Status};
use tower::{Layer, Service};
use tracing::info;

use self::caller_rights::decide;
use self::unconfirmed::Access;
use super::Caller;
use super::authorise::{self, IfOutdated};
use crate::context::ManagerContext;

/// Adds an [`AuthService`] before a service.
#[derive(Clone)]
pub(crate) struct AuthLayer {
    pub(crate) context: Arc<ManagerContext>,
}

impl<S> Layer<S> for AuthLayer {
    type Service = AuthService<S>;

    fn layer(&self, inner: S) -> AuthService<S> {
        AuthService { inner, context: self.context.clone() }
    }
}

/// Passes on the calls that the caller is authorised to make.
#[derive(Clone)]
pub(crate) struct AuthService<S> {
    inner: S,
    context: Arc<ManagerContext>,
}

impl<S, B> Service<Request<B>> for AuthService<S>
where
    S: Service<Request<B>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send,
    B: Send + 'static,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, !>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // The caller chooses the path, so truncate it for the log.
        let call = shorten(request.uri().path(), CALL_CHARS_MAX);
        let caller = request.extensions().get::<Caller>().cloned();
        if let Some(refusal) = refuse_distrusted(&self.context, &call, caller.as_ref()) {
            self.context.metrics.refused(error_code::PERMISSION_DENIED);
            return Box::pin(std::future::ready(Ok(refusal.into_http())));
        }
        if is_poll(&call) && self.context.stopping.is_cancelled() {
            return Box::pin(std::future::ready(Ok(super::stopping().into_http())));
        }
        let requester = caller.as_ref().map(Caller::requester);
        let is_hurried = request.headers().contains_key(HURRY_HEADER) && authorise::only_reads(&call);
        let first = decide(&self.context, &call, caller.as_ref());
        let awaits_migration =
            !self.context.state.is_migrated() && !is_served_before_migration(&call, caller.as_ref());
        if first.is_ok() && !awaits_migration && !may_lag(&self.context, &call) {
            accepted(&self.context, &call, caller.as_ref());
            let context = is_paced(&call).then(|| self.context.clone());
            let answer = self.inner.call(request);
            return Box::pin(async move {
                if let Some(context) = context {
                    context.pacer.wait_turn().await;
                }
                hurry::serve(is_hurried, requester::serve(requester, answer)).await
            });
        }
        let context = self.context.clone();
        // Tower requires calling the service that was polled ready; the clone serves the next call.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        Box::pin(hurry::serve(is_hurried, async move {
            if awaits_migration && let Err(why) = context.state.await_migration().await {
                return Ok(to_status(&why).into_http());
            }
            let mut request = Some(request);
            let (answered, is_outdated) = {
                let answer = async {
                    accepted(&context, &call, caller.as_ref());
                    match request.take() {
                        Some(request) => requester::serve(requester, inner.call(request)).await,
                        None => Ok(Status::internal("the call was answered before").into_http()),
                    }
                };
                match (caller.as_ref().filter(|caller| caller.peer.is_some()), first) {
                    (Some(caller), first) => decide_again(&context, &call, caller, first, answer).await,
                    (None, Ok(())) => (Ok(answer.await), false),
                    (None, Err(refusal)) => (Err(refusal), false),
                }
            };
            let mut answer = match answered {
                Ok(answer) => answer?,
                Err(refusal) => {
                    context.metrics.refused(refusal.code);
                    if let Some((node, address)) = caller.as_ref().and_then(Caller::node) {
                        context.rejected_nodes.rejected(node, &refusal, address, context.state.now());
                    }
                    let from = caller.as_ref().map(|caller| caller.address);
                    if context.rejections.should_log(refusal.code, from.map(|from| from.ip())) {
                        let peer = caller.as_ref().and_then(|caller| caller.peer.as_ref());
                        let peer = peer.map(|peer| peer.peer.name());
                        let from = from.map(tracing::field::display);
                        info!(%call, from, peer, %refusal, "call refused");
                    }
                    let role = caller.as_ref().and_then(Caller::node).map(|(node, _)| node.role);
                    match role
                        .and_then(|role| RefusedWorker::of(&context, &call, role, &refusal))
                        .zip(request)
                    {
                        Some((refused, mut request)) => {
                            request.extensions_mut().insert(refused);
                            inner.call(request).await?
                        }
                        None => to_status(&refusal).into_http(),
                    }
                }
            };
            // Nodes change their manager when it ends their watch.
            let is_operator =
                caller.as_ref().and_then(Caller::node).is_some_and(|(node, _)| node.role == Role::Client);
            if is_outdated && is_operator {
                answer.headers_mut().insert(OUTDATED_HEADER, HeaderValue::from_static("1"));
            }
            Ok(answer)
        }))
    }
}

/// Returns true for the calls of managers, and for those with which an operator finds and removes the manager that holds up the migration.
fn is_served_before_migration(call: &str, caller: Option<&Caller>) -> bool {
    caller.and_then(Caller::node).is_some_and(|(node, _)| node.role == Role::Manager)
        || matches!(
            call.rsplit('/').next(),
            Some("Info" | "Bundle" | "ListManagers" | "Preview" | "RemoveManager" | "AcceptClocks")
        )
}

/// Returns true for the calls that catch up even if the local state permits them.
fn may_lag(context: &ManagerContext, call: &str) -> bool {
    call.starts_with("/certus.v1.Cluster/") && context.state.may_lag()
}

/// Catches up, and decides again: a follower, or a new or replaced leader, may not know the caller or the object of the
/// call yet. Returns the `answer` if the call is permitted, and true if the result rests on an unconfirmed state and has
/// changed nothing.
async fn decide_again<T>(
    context: &ManagerContext,
    call: &str,
    caller: &Caller,
    first: Result<(), Diagnostic>,
    answer: impl Future<Output = T>,
) -> (Result<T, Diagnostic>, bool) {
    let behind = || (Err(StateError::Behind.explain()), true);
    let kind = authorise::if_outdated(call);
    let is_current = match first {
        // A client would mistake a partial list for the whole.
        _ if may_lag(context, call) && context.state.is_partial() => return behind(),
        Ok(()) if kind == IfOutdated::Fails => match context.managers.require_current().await {
            Ok(()) => true,
            Err(error) => return (Err(error.explain()), true),
        },
        _ if context.state.catch_up().await => true,
        Err(refusal) if may_be_outdated(&refusal) => return behind(),
        Err(refusal) => return (Err(refusal), false),
        Ok(()) => false,
    };
    let reads_outdated = !is_current && kind == IfOutdated::Reads;
    let decided = match (decide(context, call, Some(caller)), Access::of(call, caller)) {
        (Ok(()), Some(access)) if is_current => access.check_applied(context),
        (Ok(()), Some(access)) if reads_outdated => {
            return (access.read(context, answer).await, true);
        }
        (Ok(()), Some(access)) => access.require_majority(context).await,
        (decided, _) => decided,
    };
    match decided {
        Ok(()) => {
            let answer = answer.await;
            // A manager that has left the group during its poll knows no leader, so the client must ask another one.
            let lost_contact = call.ends_with("/Status") && context.state.fails_to_catch_up();
            (Ok(answer), reads_outdated || lost_contact)
        }
        Err(refusal) => (Err(refusal), !is_current),
    }
}

/// Returns true for the calls that a whole fleet may make at once. Those of operators and of Raft overtake them.
fn is_paced(call: &str) -> bool {
    call.starts_with("/certus.v1.Node/") || call.starts_with("/certus.v1.Bootstrap/")
}

/// Returns true for the calls between managers that are not Raft's. A stopping manager has sent its nodes away, so its
/// answer would wrongly complete a count of them.
fn is_poll(call: &str) -> bool {
    call.strip_prefix("/certus.v1.Quorum/")
        .is_some_and(|name| !matches!(name, "Replicate" | "Propose" | "ReadIndex"))
}

fn accepted(context: &ManagerContext, call: &str, caller: Option<&Caller>) {
    if let Some((node, _)) = caller.and_then(Caller::node).filter(|_| !call.ends_with("/ReturnJournal")) {
        context.rejected_nodes.accepted(node);
    }
}

/// Returns true if a newer state could overturn the refusal.
fn may_be_outdated(refusal: &Diagnostic) -> bool {
    [error_code::UNKNOWN_NODE, error_code::PERMISSION_DENIED, error_code::ISSUER_NOT_ACTIVE]
        .contains(&refusal.code)
}

/// The length to which a call's path is truncated: longer than any valid path.
const CALL_CHARS_MAX: usize = 80;

/// Refuses Raft calls of a manager that may be compromised. Does not catch up first: that would send a
/// request to the leader, which may be that manager.
fn refuse_distrusted(context: &ManagerContext, call: &str, caller: Option<&Caller>) -> Option<Status> {
    let peer = &caller?.peer.as_ref().filter(|_| call.starts_with("/certus.v1.Quorum/"))?.peer;
    if !context.distrusted.includes(peer) {
        return None;
    }
    let message = format!("{} may be compromised and is being removed: its calls are refused", peer.name());
    let diagnostic = to_status(&Diagnostic::new(error_code::PERMISSION_DENIED, message).fact("call", call));
    // The error is retryable, like a missing leader: a compromised manager may have falsely accused the
    // caller.
    Some(Status::with_details(
        Code::FailedPrecondition,
        diagnostic.message(),
        diagnostic.details().to_vec().into(),
    ))
}
