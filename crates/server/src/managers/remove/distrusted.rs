//! Managers that were reported as compromised, while their removal is being decided.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_pki::{Peer, Sha256, SpiffeId, UnixTime};
use certus_server_core::state::group::Managers;
use parking_lot::Mutex;

/// How long a report lasts: longer than an election. The removing manager repeats its report until the
/// manager is off the record.
pub(crate) const DISTRUSTED_FOR: Duration = Duration::from_secs(5);

/// The distrusted managers. Local to this manager, and never replicated.
pub(crate) struct Distrusted {
    managers: Arc<Managers>,
    known: Mutex<HashMap<SpiffeId, Suspect>>,
}

/// A manager that was reported as compromised.
struct Suspect {
    since: Instant,
    /// The same moment on the clock of the log.
    reported_at: UnixTime,
    /// Its issuers, also those of former numbers.
    issuers: Vec<Sha256>,
}

impl Distrusted {
    pub(crate) fn new(managers: Arc<Managers>) -> Distrusted {
        Distrusted { managers, known: Mutex::default() }
    }

    /// Rejects requests of `node` that only managers send, for [`DISTRUSTED_FOR`]: it may be compromised, and
    /// must neither lead nor accuse others while its removal is decided. If a majority does so, another
    /// manager is elected.
    pub(crate) fn add(&self, node: &SpiffeId) {
        if *node == self.managers.own {
            return;
        }
        let state = &self.managers.state;
        let issuers =
            state.read(|view| certus_ca::all_issuers(view, state.now())).unwrap_or_default().into_iter();
        let issuers = issuers
            .filter(|issuer| issuer.manager.as_ref() == Some(node))
            .map(|issuer| issuer.key_hash)
            .collect();
        let mut distrusted = self.known.lock();
        distrusted.retain(|_, suspect| suspect.since.elapsed() < DISTRUSTED_FOR);
        let reported_at = self.managers.state.now();
        distrusted.insert(node.clone(), Suspect { since: Instant::now(), reported_at, issuers });
    }

    /// Returns true if `peer` is a distrusted manager, under its own name or under another name that it
    /// certified itself.
    pub(crate) fn includes(&self, peer: &Peer) -> bool {
        self.any(|node, suspect| {
            suspect.issuers.contains(&peer.cert.issuer)
                || (peer.identity.as_ref() == Some(node) && !self.is_readmitted(node, suspect))
        })
    }

    /// Returns true if an operator has admitted `node` again after the report.
    fn is_readmitted(&self, node: &SpiffeId, suspect: &Suspect) -> bool {
        let known = self.managers.state.read(|view| certus_ca::node(view, node));
        known.ok().flatten().is_some_and(|known| known.admitted_at > suspect.reported_at)
    }

    /// Returns true if the issuer with this key belongs to a distrusted manager.
    pub(crate) fn includes_issuer(&self, issuer: &Sha256) -> bool {
        self.any(|_, suspect| suspect.issuers.contains(issuer))
    }

    fn any(&self, matches: impl Fn(&SpiffeId, &Suspect) -> bool) -> bool {
        let distrusted = self.known.lock();
        let mut now = distrusted.iter().filter(|(_, suspect)| suspect.since.elapsed() < DISTRUSTED_FOR);
        now.any(|(node, suspect)| matches(node, suspect))
    }
}
