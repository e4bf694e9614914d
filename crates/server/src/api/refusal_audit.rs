//! Puts refusals for a missing grant on the audit record.
//!
//! The layer inspects the responses, so it does not matter which check has refused. It never records a caller
//! that is not an active node, and records a bounded number of refusals for each caller (I6).

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use certus_ca::{LifeCycleCommand, NodeState};
use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, Explain, SpiffeId, error_code};
use certus_server_core::state::requester;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};
use tracing::debug;

use super::Caller;
use super::auth_layer::is_on_record;
use super::authorise::{Requirement, requirement};
use crate::context::ManagerContext;

/// Refusals that a manager records in [`PERIOD`] for one caller and one call. The bound is for each call, so
/// that harmless attempts cannot hide others.
const RECORDS_MAX: u32 = 10;
const PERIOD: Duration = Duration::from_secs(3600);
/// How long the answer waits for the record. Without a majority, the caller is refused all the same.
const RECORDED_WITHIN: Duration = Duration::from_secs(2);
/// The maximum length of a recorded reason, which names at most two identities.
const WHY_CHARS_MAX: usize = 400;

/// Adds an [`AuditService`] before the authorisation.
#[derive(Clone)]
pub(crate) struct RefusalAudit {
    context: Arc<ManagerContext>,
    counts: Arc<Mutex<Counts>>,
}

impl RefusalAudit {
    pub(crate) fn new(context: Arc<ManagerContext>) -> RefusalAudit {
        RefusalAudit { context, counts: Arc::default() }
    }

    async fn record(self, caller: Caller, call: String, refusal: Diagnostic) {
        let Some((peer, (by, _))) = caller.peer.as_ref().zip(caller.node()) else { return };
        let is_active = self.context.state.read(|view| {
            let is_active = certus_ca::node(view, by)?.is_some_and(|node| node.state == NodeState::Active);
            Ok(is_active && is_on_record(view, &peer.peer)?)
        });
        if !is_active.unwrap_or(false) {
            return;
        }
        let count = self.counts.lock().add(by, &call, Instant::now());
        if count > RECORDS_MAX {
            return;
        }
        let facts = refusal.facts.iter().filter(|(_, value)| *value != call);
        let why = facts.fold(refusal.message, |why, (label, value)| format!("{why}; {label} {value}"));
        let mut why = shorten(&why, WHY_CHARS_MAX);
        if count == RECORDS_MAX {
            why += "; further ones within the hour are not recorded";
        }
        let call = call.rsplit('/').next().unwrap_or_default().to_owned();
        let command = LifeCycleCommand::RecordRefusal { call, why, by: by.clone() }.into();
        let recorded = requester::serve(Some(caller.requester()), self.context.state.propose(&command)).await;
        if let Err(failed) = recorded {
            debug!(%by, explanation = %failed.explain(), "a refusal was not written to the audit log");
        }
    }
}

impl<S> Layer<S> for RefusalAudit {
    type Service = AuditService<S>;

    fn layer(&self, inner: S) -> AuditService<S> {
        AuditService { inner, audit: self.clone() }
    }
}

/// Passes on all calls, and records those that are refused for their caller's grant.
#[derive(Clone)]
pub(crate) struct AuditService<S> {
    inner: S,
    audit: RefusalAudit,
}

impl<S, B> Service<Request<B>> for AuditService<S>
where
    S: Service<Request<B>, Response = Response<Body>, Error = !>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, !>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let needs_grant = matches!(requirement(request.uri().path()), Some(Requirement::Grant(_)));
        let Some(caller) = request.extensions().get::<Caller>().filter(|_| needs_grant).cloned() else {
            return Box::pin(self.inner.call(request));
        };
        let audit = self.audit.clone();
        let call = request.uri().path().to_owned();
        let answer = self.inner.call(request);
        Box::pin(async move {
            let (Ok(response), is_recorded) = requester::watch_refusals(answer).await;
            let refusal = Status::from_header_map(response.headers());
            let refusal = refusal.map(|status| certus_wire::status::from_status(&status));
            if let Some(refusal) =
                refusal.filter(|why| why.code == error_code::PERMISSION_DENIED && !is_recorded)
            {
                // In a task, so that the caller cannot prevent the record by closing its connection.
                let _ =
                    tokio::time::timeout(RECORDED_WITHIN, tokio::spawn(audit.record(caller, call, refusal)))
                        .await;
            }
            Ok(response)
        })
    }
}

/// The refusals of the current period.
#[derive(Default)]
struct Counts {
    since: Option<Instant>,
    by_call: HashMap<(SpiffeId, String), u32>,
}

impl Counts {
    /// Counts a refusal. Returns its number among those of this caller and call.
    fn add(&mut self, by: &SpiffeId, call: &str, now: Instant) -> u32 {
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= PERIOD) {
            *self = Counts { since: Some(now), by_call: HashMap::new() };
        }
        let count = self.by_call.entry((by.clone(), call.to_owned())).or_default();
        *count = count.saturating_add(1);
        *count
    }
}
