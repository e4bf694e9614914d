//! Peers that are accepted with an expired certificate because their public key is pinned.
//!
//! For connections to managers only. If all managers were offline until their certificates expired, none could
//! renew another's; and a node that was offline for long must be able to renew. The same holds for a certificate from
//! the future. Everything but the validity period is checked as for other peers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use certus_pki::defaults::BACKDATE;
use certus_pki::{
    Certificate, Issuers, Lifetime, Peer, PeerQuery, Reason, Rejection, Sha256, SpiffeId, UnixTime,
    VerifiedPeer,
};
use parking_lot::Mutex;

/// How long a connection with an expired certificate lives. Afterwards the peer must connect again, with the
/// certificate that it has by then.
const CONNECTION_LIFETIME: Lifetime = Lifetime::from_minutes(10);

/// The pinned keys by identity. Clones share the same table.
#[derive(Clone, Default)]
pub struct PinnedPeerKeys {
    table: Arc<Mutex<BTreeMap<SpiffeId, PinnedPeer>>>,
    find: Arc<OnceLock<FindPeer>>,
}

/// Finds the keys of a peer that is not in the table, by its identity and certificate.
type FindPeer = Box<dyn Fn(&Peer) -> Option<PinnedPeer> + Send + Sync>;

impl fmt::Debug for PinnedPeerKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PinnedPeerKeys").field(&self.table.lock()).finish()
    }
}

/// The pinned keys of one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PinnedPeer {
    /// SHA-256 of the SubjectPublicKeyInfo of each key.
    pub keys: Vec<Sha256>,
    /// The time and reason of the peer's revocation, if any.
    pub revoked: Option<(UnixTime, Reason)>,
}

impl PinnedPeerKeys {
    /// Replaces the table. Live connections are not closed; those with an expired certificate reach their time
    /// limit anyway.
    pub fn know(&self, known: BTreeMap<SpiffeId, PinnedPeer>) {
        *self.table.lock() = known;
    }

    /// Sets where to find peers that are not in the table: there may be too many to keep. Only the first call has
    /// an effect.
    pub fn find_others(&self, find: impl Fn(&Peer) -> Option<PinnedPeer> + Send + Sync + 'static) {
        let _ = self.find.set(Box::new(find));
    }

    fn of(&self, peer: &Peer) -> Option<PinnedPeer> {
        let known = self.table.lock().get(peer.identity.as_ref()?).cloned();
        known.or_else(|| self.find.get()?(peer))
    }

    /// Verifies a peer that was rejected with `expired` again, without regard to expiry, and accepts it if
    /// its key is pinned.
    pub(crate) fn verify_expired<C: AsRef<[u8]>>(
        &self,
        query: PeerQuery<'_>,
        chain: &[C],
        expired: Rejection,
    ) -> Result<VerifiedPeer, Rejection> {
        let Rejection::Expired { not_after, .. } = &expired else { return Err(expired) };
        let expired_for = u32::try_from(query.now.secs_since(*not_after)).unwrap_or(u32::MAX);
        let grace = Lifetime::from_secs(expired_for.saturating_add(CONNECTION_LIFETIME.secs()));
        // The pin is for the peer's key, so the issuer may have been removed or distrusted since.
        let peer = PeerQuery { grace: Some(grace), issuers: Issuers::IncludingDistrusted, ..query }
            .verify_names(chain)?;
        self.require_pinned(peer, expired)
    }

    /// Does the same for a certificate that a clock which was ahead has signed. The peer counts as expired.
    pub(crate) fn verify_early<C: AsRef<[u8]>>(
        &self,
        query: PeerQuery<'_>,
        chain: &[C],
        early: Rejection,
    ) -> Result<VerifiedPeer, Rejection> {
        let leaf = chain.first().and_then(|der| Certificate::from_der(der.as_ref()).ok());
        let Some(now) = leaf.map(|leaf| leaf.not_before.plus(BACKDATE)).filter(|signed| query.now < *signed)
        else {
            return Err(early);
        };
        let query = PeerQuery { now, issuers: Issuers::IncludingDistrusted, ..query };
        let Ok(mut peer) = query.verify_names(chain) else { return Err(early) };
        Arc::make_mut(&mut peer.peer).expired = true;
        self.require_pinned(peer, early)
    }

    fn require_pinned(&self, peer: VerifiedPeer, otherwise: Rejection) -> Result<VerifiedPeer, Rejection> {
        let pinned = self.of(&peer).filter(|pinned| pinned.keys.contains(&peer.key_hash)).ok_or(otherwise)?;
        match pinned.revoked {
            Some((at, reason)) => Err(Rejection::Revoked { serial: peer.cert.serial, at, reason }),
            None => Ok(peer),
        }
    }
}
