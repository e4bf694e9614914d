//! The watch of a worker that the managers refuse after a restore.

use certus_wire::rpc::Outgoing;
use certus_wire::v1;
use tonic::Status;

use crate::api::auth_layer::RefusedWorker;
use crate::api::refuse;
use crate::context::ManagerContext;

/// Answers a watch with the bundle and then the refusal; only the refusal if the worker is up to date.
pub(super) async fn answer(
    RefusedWorker(refusal): RefusedWorker,
    context: &ManagerContext,
    first: &v1::WatchReport,
) -> Result<Outgoing<v1::WatchUpdate>, Status> {
    let refusal = refuse(&refusal);
    context.pacer.wait_turn().await;
    let trust = context.publisher.current();
    if certus_wire::epoch(first.enforced.as_ref()) >= trust.epoch() {
        return Err(refusal);
    }
    let kind = Some(v1::watch_update::Kind::Bundle(certus_wire::bundle_to_wire(trust.bundle())));
    let update = v1::WatchUpdate { kind, now: context.state.now().secs(), ..v1::WatchUpdate::default() };
    Ok(Box::pin(tokio_stream::iter([Ok(update), Err(refusal)])))
}
