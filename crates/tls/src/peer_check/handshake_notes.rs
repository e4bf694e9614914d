//! The facts that our verifier and session store record during one handshake.
//!
//! rustls calls the certificate verifier and the session store while the handshake is polled, and its errors
//! cannot carry the expected and the actual value of a failed check. So both write into the notes of the
//! handshake that is being polled, and the caller of the handshake reads them when it has finished.

use std::future::Future;
use std::sync::Arc;

use certus_pki::{Rejection, VerifiedPeer};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;

use crate::Chain;
use crate::trust::snapshot::View;

/// The notes of one handshake.
#[derive(Default)]
pub(crate) struct HandshakeNotes {
    /// The peer, if a full handshake verified it, and the view that it was checked against.
    pub(crate) verified: Option<(View, VerifiedPeer)>,
    /// True if rustls called the certificate verifier. It does so in full handshakes only, if the peer
    /// presented a certificate.
    pub(crate) verifier_called: bool,
    /// The reason why the peer was rejected.
    pub(crate) rejection: Option<Rejection>,
    /// The name of the rejected peer, if a trusted CA has certified it.
    pub(crate) refused: Option<String>,
    /// The peer of the session that was offered for resumption.
    pub(crate) session_peer: Option<VerifiedPeer>,
    /// The chain that was accepted, or the one that the session started with.
    pub(crate) chain: Option<Chain>,
}

impl HandshakeNotes {
    /// Returns the chain of the finished handshake. Reuses the noted one if it is equal to `shown`, so that
    /// the connection and its sessions share one copy.
    pub(crate) fn chain_of(&self, shown: &[CertificateDer<'_>]) -> Chain {
        let noted = self.chain.as_ref().filter(|noted| noted.iter().eq(shown.iter().map(AsRef::as_ref)));
        noted.cloned().unwrap_or_else(|| shown.iter().map(|der| der.to_vec()).collect())
    }
}

tokio::task_local! {
    static NOTES: Arc<Mutex<HandshakeNotes>>;
}

/// Runs a handshake and returns its notes.
pub(crate) async fn with_notes<F: Future>(handshake: F) -> (F::Output, HandshakeNotes) {
    let notes = Arc::new(Mutex::new(HandshakeNotes::default()));
    let output = NOTES.scope(notes.clone(), handshake).await;
    let notes = std::mem::take(&mut *notes.lock());
    (output, notes)
}

/// Runs one synchronous step of a handshake that writes into `notes`.
pub(crate) fn with_shared_notes<T>(notes: &Arc<Mutex<HandshakeNotes>>, step: impl FnOnce() -> T) -> T {
    NOTES.sync_scope(notes.clone(), step)
}

/// Calls `update` with the notes of the current handshake. Returns `None` outside a handshake.
pub(crate) fn update_notes<T>(update: impl FnOnce(&mut HandshakeNotes) -> T) -> Option<T> {
    NOTES.try_with(|notes| update(&mut notes.lock())).ok()
}
