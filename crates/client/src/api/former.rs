//! Calls the managers that a restore or a recovery leaves behind, whose root may be unknown here.

use certus_pki::pin::PinError;
use certus_pki::token::Pin;
use certus_pki::{ClusterName, Sha256};
use certus_runtime::boxed;
use certus_runtime::net::lookup_timeout;
use certus_tls::{Clock, HandshakeError, connect_pinned};
use certus_wire::v1;

use super::dial::{ALPN, connect_manager};
use super::failover::DIAL_MAX;
use super::join::connect_bootstrap;

/// Sends `request` to the manager of `cluster` at `address`. Returns `None` if none answers there, and an empty reply for
/// one of a version without this call.
///
/// Its root may be one that the caller has lost, so any is accepted. The request is of no use to anybody else.
pub async fn ask_to_give_way(
    address: &str,
    cluster: &ClusterName,
    request: v1::GiveWayRequest,
    clock: &Clock,
) -> Option<v1::GiveWayReply> {
    let ask = async {
        for pin in presented_pins(address, clock).await {
            let tcp = connect_manager(address).await.ok()?;
            let Ok((mut client, manager)) = connect_bootstrap(tcp, address, pin, clock()).await else {
                continue;
            };
            if manager.cluster != *cluster {
                return None;
            }
            return Some(client.give_way(request).await.map(tonic::Response::into_inner).unwrap_or_default());
        }
        None
    };
    lookup_timeout::timeout(DIAL_MAX, ask).await.ok().flatten()
}

/// Returns true if a manager of a cluster with this name answers at `address`, below whatever root. A
/// certificate that is not valid now counts too. Sends no request and presents no certificate.
#[boxed]
pub async fn is_manager_of(address: &str, cluster: &ClusterName, clock: &Clock) -> bool {
    let handshake = async |pin: Pin| {
        let tcp = connect_manager(address).await.ok()?;
        Some(connect_pinned(tcp, pin, vec![ALPN.to_vec()], clock()).await.map(|(_, manager)| manager))
    };
    for pin in presented_pins(address, clock).await {
        match handshake(pin).await {
            Some(Ok(manager)) => return manager.cluster == *cluster,
            Some(Err(HandshakeError::NotPinned(PinError::Rejected(_)))) => return true,
            Some(Err(_)) | None => {}
        }
    }
    false
}

/// Returns the pins of the roots that the peer at `address` presents.
async fn presented_pins(address: &str, clock: &Clock) -> Vec<Pin> {
    let Ok(tcp) = connect_manager(address).await else { return Vec::new() };
    // No root has this pin, so the error names them.
    match connect_pinned(tcp, Pin::from(&Sha256::from_bytes([0; 32])), vec![ALPN.to_vec()], clock()).await {
        Err(HandshakeError::NotPinned(PinError::WrongPin { came, .. })) => {
            came.iter().map(Pin::from).collect()
        }
        _ => Vec::new(),
    }
}
