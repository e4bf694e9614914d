//! The result of a manager's trials (`life_cycle/trials.rs`).

use std::time::Instant;

use certus_pki::{Diagnostic, UnixTime};
use certus_server_public::crl::ListFault;
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use parking_lot::Mutex;

/// The state of the trials between two calls.
#[derive(Default)]
pub(crate) struct Trials {
    pub(crate) last: Mutex<Option<(Instant, Health)>>,
    /// Why the token with the issuer's key does not sign. A background task tries that, because a token may hang.
    pub(crate) token_fault: Mutex<Option<Diagnostic>>,
}

/// What does not work.
#[derive(Clone, Default)]
pub(crate) struct Health {
    pub(crate) now: UnixTime,
    pub(crate) cluster_time: UnixTime,
    pub(crate) clock: Option<Diagnostic>,
    pub(crate) issuing: Option<Diagnostic>,
    pub(crate) root: Option<Diagnostic>,
    pub(crate) lists: Option<ListFault>,
    /// The manager works until it stops, so it stays ready.
    pub(crate) files: Option<Diagnostic>,
}

impl Health {
    /// Returns the faults of this manager itself. The list of another one must not take all of them out of service.
    pub(crate) fn own_faults(self) -> impl Iterator<Item = Diagnostic> {
        let lists = self.lists.filter(|fault| fault.is_own).map(|fault| fault.why);
        [self.clock, self.issuing, self.root, lists].into_iter().flatten()
    }

    pub(crate) fn to_wire(&self) -> v1::Health {
        v1::Health {
            now: self.now.secs(),
            cluster_time: self.cluster_time.secs(),
            clock_fault: self.clock.as_ref().map(explanation_to_wire),
            issuing_fault: self.issuing.as_ref().map(explanation_to_wire),
            root_fault: self.root.as_ref().map(explanation_to_wire),
            files_fault: self.files.as_ref().map(explanation_to_wire),
            list_fault: self.lists.as_ref().map(|fault| explanation_to_wire(&fault.why)),
        }
    }
}
