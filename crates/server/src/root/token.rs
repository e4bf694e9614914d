//! Lets all managers sign with a root whose PKCS#11 token only some of them have.
//!
//! That gives a manager less than a root in files does, whose key each of them can decrypt.

use std::sync::Arc;
use std::time::Duration;

use certus_pki::{Diagnostic, Explain, SpiffeId, error_code};
use certus_raft::storage::blocking;
use certus_server_core::keys::signing_key::AskOthers;
use certus_server_core::keys::{KeysError, ManagerDir};
use certus_server_core::state::group::Managers;
use certus_wire::v1;
use certus_wire::v1::root_key_request::Action;
use tracing::info;

/// A little longer than a token may take for a signature.
const REPLY_WITHIN: Duration = Duration::from_secs(6);

/// Returns the function that asks the other managers. It blocks, as each signature does.
pub(crate) fn ask_others(managers: &Arc<Managers>) -> AskOthers {
    let managers = Arc::downgrade(managers);
    Arc::new(move |request| {
        let managers = managers.upgrade()?;
        blocking(|| tokio::runtime::Handle::current().block_on(ask(&managers, request)))
    })
}

async fn ask(
    managers: &Managers,
    request: v1::RootKeyRequest,
) -> Option<Result<v1::RootKeyReply, Diagnostic>> {
    let clients = managers.state.clients()?;
    let mut failures = Vec::new();
    let attempt = |manager: certus_ca::ManagerRecord| {
        let client = clients.client(manager.member, Some(&manager.address));
        let request = request.clone();
        async move {
            match tokio::time::timeout(REPLY_WITHIN, client.ok_or(None)?.use_root_key(request)).await {
                Ok(Ok(reply)) if *reply.get_ref() != v1::RootKeyReply::default() => Ok(reply.into_inner()),
                Ok(Err(status)) if !status.details().is_empty() => {
                    Err(Some(certus_wire::status::from_status(&status).fact("manager", &manager.node.id)))
                }
                _ => Err(None),
            }
        }
    };
    let reply = certus_runtime::net::connect::first_of(managers.others(), attempt, &mut failures).await;
    reply.map(Ok).or_else(|| failures.into_iter().flatten().next().map(Err))
}

/// Answers another manager's request.
pub(crate) async fn answer(
    managers: &Managers,
    dir: &ManagerDir,
    caller: &SpiffeId,
    request: v1::RootKeyRequest,
) -> Result<v1::RootKeyReply, Diagnostic> {
    let root = certus_wire::hash("root", &request.root)?;
    let mut reply = v1::RootKeyReply::default();
    let Some(key) = dir.attached_root(&root)? else { return Ok(reply) };
    // The caller may have been removed, or the root taken offline, while this manager was cut off.
    if !managers.state.catch_up().await {
        return Err(certus_server_core::state::replicated_state::StateError::Behind.explain());
    }
    if managers.others().iter().all(|manager| manager.node != *caller) {
        return Err(Diagnostic::new(
            error_code::PERMISSION_DENIED,
            "only the cluster's managers use the root's key",
        ));
    }
    // A root without a record is the next one, which signs itself and the issuers first.
    let record = managers.state.read(|view| certus_ca::root(view, &root))?;
    if record.is_some_and(|record| record.is_offline()) {
        return Err(KeysError::RootOffline { root }.explain());
    }
    match request.action {
        Some(Action::Sign(message)) => reply.signature = key.sign(&message)?,
        Some(Action::Generate(key_type)) => {
            let key_type = certus_wire::parsed("generate", &key_type)?;
            reply.generated = Some(dir.attach_next_root(&key, key_type)?);
        }
        None => return Err(Diagnostic::new(error_code::BAD_MESSAGE, "the request names no action")),
    }
    info!(root = %root.short(), %caller, "the root's token was used for another manager");
    Ok(reply)
}
