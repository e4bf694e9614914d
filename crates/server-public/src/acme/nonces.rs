//! Nonces across managers. Each manager tracks its own nonces, and the others call it to redeem one.
//!
//! Several managers may share one DNS name, so a client can get a nonce from one manager and send it to
//! another.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aws_lc_rs::rand::fill;
use certus_acme::Problem;
use certus_acme::nonce::{Nonce, Nonces};
use certus_wire::v1;
use parking_lot::Mutex;

use super::AcmeServer;

/// The timeout of a call to another manager. After it, the client retries with a new nonce.
const REDEEM_TIMEOUT: Duration = Duration::from_secs(1);

/// The nonces that this manager issued.
pub(super) struct NonceStore {
    member: u64,
    nonces: Mutex<Nonces>,
    /// The percentage of valid nonces that are rejected: zero except in tests of clients.
    rejected_percent: u8,
    /// The number of valid nonces so far, for those tests.
    valid_count: AtomicUsize,
}

impl NonceStore {
    pub(super) fn new(member: u64, rejected_percent: u8) -> NonceStore {
        let mut start = [0; 8];
        // Ignore the error: without randomness, nonces of an earlier start could be replayed once, but no key
        // can be generated either.
        let _ = fill(&mut start);
        let nonces = Mutex::new(Nonces::new(member, start));
        NonceStore { member, nonces, rejected_percent, valid_count: AtomicUsize::new(0) }
    }

    /// Returns true if this valid nonce is to be rejected. The first is, and further ones are evenly spaced,
    /// because some clients retry only once.
    fn rejects_valid_nonce(&self) -> bool {
        let rejected_percent = usize::from(self.rejected_percent);
        let before = self.valid_count.fetch_add(1, Ordering::Relaxed);
        before % 100 * rejected_percent % 100 < rejected_percent
    }
}

impl AcmeServer {
    /// Issues a nonce for the client's next request.
    pub(super) fn new_nonce(&self) -> Option<String> {
        let key = self.seal_key().ok()?;
        Some(self.nonces.nonces.lock().issue(&key))
    }

    /// Redeems the nonce of a request.
    pub(super) async fn use_nonce(&self, nonce: Option<&str>) -> Result<(), Problem> {
        let text = nonce.ok_or_else(Problem::bad_nonce)?;
        let nonce = Nonce::open(&*self.seal_key()?, text).ok_or_else(Problem::bad_nonce)?;
        let is_accepted = match nonce.member == self.nonces.member {
            true => self.nonces.nonces.lock().redeem(&nonce),
            false => self.redeem_at_issuing_manager(nonce.member, text).await,
        };
        if is_accepted && !self.nonces.rejects_valid_nonce() { Ok(()) } else { Err(Problem::bad_nonce()) }
    }

    /// Redeems one of this manager's nonces on behalf of another manager.
    pub fn redeem(&self, text: &str) -> bool {
        let nonce = self.seal_key().ok().and_then(|key| Nonce::open(&key, text));
        nonce.is_some_and(|nonce| self.nonces.nonces.lock().redeem(&nonce))
    }

    async fn redeem_at_issuing_manager(&self, member: u64, nonce: &str) -> bool {
        let client = self.state().clients().and_then(|clients| clients.client(member, None));
        let Some(mut client) = client else { return false };
        let call = client.redeem(v1::RedeemRequest { nonce: nonce.to_owned() });
        let answer = tokio::time::timeout(REDEEM_TIMEOUT, call).await;
        matches!(answer, Ok(Ok(reply)) if reply.get_ref().accepted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_nonces_are_refused_in_tests_only() {
        let refused = |of_hundred| {
            let store = NonceStore::new(1, of_hundred);
            (0..200).map(|_| store.rejects_valid_nonce()).collect::<Vec<_>>()
        };
        assert!(!refused(0).contains(&true));
        let some = refused(15);
        assert_eq!(some.iter().filter(|refused| **refused).count(), 30);
        assert!(some.windows(2).all(|two| two != [true, true]));
    }
}
