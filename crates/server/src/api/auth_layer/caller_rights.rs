//! Reads a caller's rights from the cluster's state, and decides its call by the table of `authorise`.

use std::time::Instant;

use certus_ca::store::StoreError;
use certus_ca::{BlockTarget, NodeRecord, NodeState};
use certus_pki::{Diagnostic, Grant, Peer, Role, Sha256, SpiffeId, error_code};
use certus_raft::storage::StateView;
use certus_server_core::issuing::unknown_certificates::{OnRecord, UnknownCertificates};
use certus_tls::PeerIdentity;
use tracing::warn;

use crate::api::authorise::{self, CallerRights};
use crate::api::raft_sender::is_newer_than_state;
use crate::api::{Caller, restored};
use crate::context::ManagerContext;

/// Decides by the applied state, which may lack committed entries.
pub(super) fn decide(
    context: &ManagerContext,
    call: &str,
    caller: Option<&Caller>,
) -> Result<(), Diagnostic> {
    let no_caller = || Diagnostic::new(error_code::UNAVAILABLE, "the connection has no peer information");
    let caller = caller.ok_or_else(no_caller)?;
    // Applies to every call: even a refusal costs a log line.
    if caller.peer.is_none() {
        let allowed = context.rate.take(caller.address.ip(), Instant::now());
        allowed.map_err(|wait| {
            Diagnostic::new(
                error_code::RATE_LIMITED,
                "too many calls without a certificate from this address",
            )
            .fact("address", caller.address.ip())
            .fact("again in", format!("{} ms", wait.as_millis().max(1)))
        })?;
    }
    let mut unknown = None;
    let rights = match &caller.peer {
        None => None,
        Some(peer) => {
            let identity = peer.peer.identity.clone().ok_or_else(|| {
                Diagnostic::new(error_code::NO_IDENTITY, "the certificate has no identity of the cluster")
            })?;
            let read = context.state.read(|view| {
                let record = certus_ca::node(view, &identity)?;
                if identity.role == Role::Worker && is_stranger_to_drill(view, context, &peer.peer)? {
                    let message = "this manager is a restore drill, and serves no node of the real cluster";
                    return Ok(Err(Diagnostic::new(error_code::UNAVAILABLE, message)));
                }
                note_unknown_certificate(view, context, caller, peer)?;
                let is_operator = identity.role == Role::Client;
                if record.is_none() || (is_operator && !is_on_record(view, &peer.peer)?) {
                    let refusal = unknown_node(&identity, &peer.peer, certus_ca::epoch(view)?.generation > 0);
                    unknown = Some(match certus_ca::block(view, &BlockTarget::Id(identity.clone()))? {
                        Some(block) => {
                            refusal.hint(format!("it is blocked ({}): certus block list", block.reason))
                        }
                        None => refusal,
                    });
                }
                if needs_confirmed_certificate(call)
                    && context.unknown_certificates.kept.has_revoked(view, &peer.peer.cert)?
                {
                    return Ok(Err(reported_as_revoked(&identity)));
                }
                if let Some(authorise::Requirement::Grant(needed)) = authorise::requirement(call)
                    && needed > Grant::Read
                    && unknown.is_none()
                    && let Some(record) = record.as_ref().filter(|record| record.grant >= needed)
                    && let Some(why) = restored::hold_on(view, context, record, &peer.peer.cert, needed)?
                {
                    return Ok(Err(why));
                }
                caller_rights(view, context, identity, &peer.peer, record)
            });
            let rights = read??;
            let is_expired = peer.peer.expired && !caller.is_valid_now(context);
            Some(CallerRights { expired_at: is_expired.then_some(peer.peer.not_after), ..rights })
        }
    };
    let decided = authorise::decide(call, rights.as_ref());
    decided.map_err(|refused| unknown.unwrap_or(refused))
}

/// Returns true if this is a drill, and has not issued the caller's certificate.
fn is_stranger_to_drill(view: &StateView, context: &ManagerContext, peer: &Peer) -> Result<bool, StoreError> {
    let restore = certus_ca::journal::restore_of(view, context.publisher.current().epoch().generation)?;
    let Some(drill) = restore.filter(|restore| restore.is_drill) else { return Ok(false) };
    Ok(certus_ca::cert(view, &peer.cert)?.is_none_or(|cert| cert.issued_at <= drill.data_at))
}

/// Returns true for the calls that are refused if nodes report the caller's certificate as revoked. `Watch`
/// stays allowed: a false report must not cut a worker off from revocations.
fn needs_confirmed_certificate(call: &str) -> bool {
    matches!(call, "/certus.v1.Node/Renew" | "/certus.v1.Node/Certify")
        || matches!(authorise::requirement(call), Some(authorise::Requirement::Grant(_)))
}

fn reported_as_revoked(identity: &SpiffeId) -> Diagnostic {
    let message =
        format!("nodes report that the certificate of {identity} was revoked after the restored backup");
    Diagnostic::new(error_code::PERMISSION_DENIED, message)
        .hint("another admin confirms that with `certus approve --restored`, or removes the node that reports it falsely")
}

/// Records a caller whose certificate is not in the cluster's state.
fn note_unknown_certificate(
    view: &StateView,
    context: &ManagerContext,
    caller: &Caller,
    peer: &PeerIdentity,
) -> Result<(), StoreError> {
    if context.publisher.current().epoch().generation == 0 {
        return Ok(());
    }
    let now = context.state.now();
    let standing = UnknownCertificates::standing(view, &peer.peer, &caller.chain, now)?;
    if standing == OnRecord::Yes {
        return Ok(());
    }
    if context.unknown_certificates.note(&peer.peer, &caller.chain, standing, caller.address.ip(), now) {
        let node = peer.peer.name();
        let serial = peer.peer.cert.serial;
        let address = caller.address;
        warn!(%node, %serial, %address,
            "unknown certificate: issued after the restored backup was made");
    }
    Ok(())
}

/// Returns the refusal for a node that is not on record, or for an operator whose certificate is not. Without
/// a restore or a recovery, the cause is an older copy of a manager's data.
fn unknown_node(identity: &SpiffeId, peer: &Peer, is_restored: bool) -> Diagnostic {
    let SpiffeId { role, id, .. } = identity;
    let by_token = format!(
        "certus token create --role {role} --id {id}, then start this node again with --token-file FILE"
    );
    let hint = match (role, is_restored) {
        (Role::Client, true) => format!(
            "an admin runs: certus approve --restored {id} --grant GRANT --key {:.8}; or certus cluster \
             operators create --id {id}, on a manager's machine. A person who logs in through a join rule \
             runs: certus login",
            peer.key_hash.to_string()
        ),
        (Role::Client, false) => certus_client::readmission::readmission_hint(identity),
        (Role::Worker, true) => format!("an admin runs: certus approve --restored; or {by_token}"),
        (Role::Worker | Role::Manager, _) => by_token,
    };
    Diagnostic::new(
        error_code::UNKNOWN_NODE,
        format!("the cluster does not know this certificate of {identity}"),
    )
    .compared("a certificate in the database", "one that was issued after the restored backup was made")
    .hint(hint)
}

/// Returns the refusal for a forged certificate: it was never recorded, and its issuer is distrusted or is
/// about to be.
pub(in crate::api) fn forged(identity: &SpiffeId, peer: &Peer) -> Diagnostic {
    let message =
        "the certificate's intermediate CA is distrusted, and the certificate is not in the database";
    Diagnostic::new(error_code::ISSUER_NOT_ACTIVE, message)
        .fact("identity", identity)
        .fact("issuer", peer.cert.issuer.short())
        .hint("certus token create --id ID --replace, and join again")
}

/// Returns the refusal for a manager's certificate that another manager's distrusted issuer signed. The other
/// manager could record a certificate for any manager while it was a member; a genuine manager renews with
/// its own issuer.
fn foreign_issuer(identity: &SpiffeId, peer: &Peer) -> Diagnostic {
    let message = "the certificate's intermediate CA is distrusted and cannot authenticate a manager";
    Diagnostic::new(error_code::ISSUER_NOT_ACTIVE, message)
        .fact("identity", identity)
        .fact("issuer", peer.cert.issuer.short())
        .hint(format!("certus manager remove {}, and join again", identity.id))
}

/// Returns true if exactly the certificate that `peer` presented was recorded when it was issued.
pub(in crate::api) fn is_on_record(view: &StateView, peer: &Peer) -> Result<bool, StoreError> {
    let known = certus_ca::cert(view, &peer.cert)?;
    Ok(known.is_some_and(|known| Sha256::of(&known.der) == peer.fingerprint))
}

/// Collects what authorisation needs to know of a caller; `record` is the caller's node record.
fn caller_rights(
    view: &StateView,
    context: &ManagerContext,
    identity: SpiffeId,
    peer: &Peer,
    record: Option<NodeRecord>,
) -> Result<Result<CallerRights, Diagnostic>, StoreError> {
    let issuer = &peer.cert.issuer;
    let now = context.state.now();
    let distrusted = context.publisher.current().bundle().has_distrusted(issuer);
    // A stolen key of a distrusted issuer can sign certificates, but cannot record them.
    if (distrusted || context.distrusted.includes_issuer(issuer)) && !is_on_record(view, peer)? {
        return Ok(Err(forged(&identity, peer)));
    }
    let manager = identity.role == Role::Manager;
    // Bundles list no expired certificates, so a removal does not cut this connection. The caller must learn
    // of it here.
    let is_removed = record.as_ref().is_some_and(|node| node.state != NodeState::Active);
    if manager && peer.expired && is_removed && is_on_record(view, peer)? {
        return Ok(Err(Diagnostic::new(
            error_code::REVOKED,
            format!("{identity} was removed from the cluster"),
        )));
    }
    // An expired issuer is distrusted too: its manager was offline for that long.
    if distrusted && manager && certus_ca::issuer(view, issuer)?.is_some_and(|known| known.not_after >= now) {
        return Ok(Err(foreign_issuer(&identity, peer)));
    }
    if record.is_none() && certus_ca::cluster_state(view)?.is_none() {
        // This manager has just joined and its state is empty. It accepts Raft messages from every manager
        // whose certificate its own bundle accepts; TLS has checked that.
        let grant = manager.then_some(Grant::None);
        return Ok(Ok(CallerRights { identity, grant, is_manager: manager, expired_at: None }));
    }
    let lagging = manager && !context.state.replica.leads() && is_newer_than_state(view, peer)?;
    // The key of a lost manager's issuer can sign any identity, but cannot record it. A worker may go on
    // watching: it has no grant, and its renewal needs the record.
    let is_proven = identity.role == Role::Worker || lagging || is_on_record(view, peer)?;
    let active = record.filter(|node| is_proven && node.state == NodeState::Active);
    // A lagging manager may not know the current leader, or that the leader joined again: both facts are in
    // log entries that are missing here. Meanwhile a manager's certificate that is newer than the local state
    // is enough, since only managers issue those.
    let is_manager = lagging || manager && is_proven && certus_ca::manager(view, &identity)?.is_some();
    let grant = active.map(|node| node.grant).or(lagging.then_some(Grant::None));
    Ok(Ok(CallerRights { identity, grant, is_manager, expired_at: None }))
}
