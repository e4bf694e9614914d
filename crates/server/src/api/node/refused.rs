//! A worker that the managers refuse after a restore gets the bundle and the CRLs, and nothing else.
//!
//! Such a worker and its programs still serve, and would accept a stolen manager's certificates. The caller may be that
//! thief, and learns only what is public.

use certus_pki::{Diagnostic, Features, Role, error_code};
use certus_wire::rpc::Outgoing;
use certus_wire::v1;
use tonic::Status;

use super::watcher::compatible_bundle;
use crate::api::refuse;
use crate::context::ManagerContext;

/// The refusal of a call that reaches the service all the same.
#[derive(Clone)]
pub(in crate::api) struct RefusedWorker(Diagnostic);

impl RefusedWorker {
    /// Returns `None` unless a restore may have lost the worker's certificate, and an issuer is distrusted.
    pub(in crate::api) fn of(
        context: &ManagerContext,
        call: &str,
        role: Role,
        refusal: &Diagnostic,
    ) -> Option<RefusedWorker> {
        let trust = context.publisher.current();
        let is_due = matches!(call, "/certus.v1.Node/Watch" | "/certus.v1.Cluster/RevocationLists")
            && role == Role::Worker
            && [error_code::UNKNOWN_NODE, error_code::ISSUER_NOT_ACTIVE].contains(&refusal.code)
            && trust.epoch().generation > 0
            && trust.bundle().distrusted().len() > 0;
        is_due.then(|| RefusedWorker(refusal.clone()))
    }

    /// Answers a watch with the bundle and then the refusal; only the refusal if the worker is up to date.
    pub(super) async fn answer(
        self,
        context: &ManagerContext,
        first: &v1::WatchReport,
    ) -> Result<Outgoing<v1::WatchUpdate>, Status> {
        let refusal = refuse(&self.0);
        context.pacer.wait_turn().await;
        let trust = context.publisher.current();
        if certus_wire::epoch(first.enforced.as_ref()) >= trust.epoch() {
            return Err(refusal);
        }
        let bundle = compatible_bundle(context, trust.bundle(), &Features::of_names(&first.understands));
        let kind = Some(v1::watch_update::Kind::Bundle(bundle.map_err(|error| refuse(&error))?));
        let update = v1::WatchUpdate { kind, now: context.state.now().secs(), ..v1::WatchUpdate::default() };
        Ok(Box::pin(tokio_stream::iter([Ok(update), Err(refusal)])))
    }
}
