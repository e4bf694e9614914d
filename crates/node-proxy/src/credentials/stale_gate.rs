//! Refuses new peers while revocation data is stale and the policy is `on_revocation_stale: closed`.
//!
//! The credential task sets it; every new connection and stream checks it. It does not affect open
//! connections.

use std::sync::Arc;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{UnixTime, error_code};
use parking_lot::Mutex;

/// The last contact of a node that has had none since it started.
pub const NEVER: UnixTime = UnixTime::from_secs(0);

/// The switch that refuses new peers. Open by default; clones share it.
#[derive(Clone, Default)]
pub struct StaleGate(pub Arc<Mutex<Option<UnixTime>>>);

impl StaleGate {
    /// Refuses all peers from now on. The last contact with a manager was at `last_contact`.
    pub fn close(&self, last_contact: UnixTime) {
        *self.0.lock() = Some(last_contact);
    }

    /// Accepts peers again.
    pub fn open(&self) {
        *self.0.lock() = None;
    }

    /// Checks whether peers are accepted.
    ///
    /// # Errors
    /// Revocation data is stale.
    pub fn check(&self) -> Result<(), Diagnostic> {
        match *self.0.lock() {
            None => Ok(()),
            Some(last_contact) => Err(explain(last_contact)),
        }
    }
}

fn explain(last_contact: UnixTime) -> Diagnostic {
    let when = if last_contact == NEVER {
        "not since this node started".to_owned()
    } else {
        last_contact.to_string()
    };
    Diagnostic::new(
        error_code::TRUST_STALE,
        "revocation data is stale: no contact with a manager for too long",
    )
    .fact("last contact", when)
    .hint("restore the managers: certus cluster status; on_revocation_stale: open accepts peers without them")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i9_it_refuses_only_while_it_is_closed() {
        let gate = StaleGate::default();
        assert!(gate.check().is_ok());
        gate.clone().close(NEVER);
        let why = gate.check().unwrap_err();
        assert_eq!(why.code, error_code::TRUST_STALE);
        assert!(why.to_string().contains("revocation data is stale"), "{why}");
        gate.open();
        assert!(gate.check().is_ok());
    }
}
