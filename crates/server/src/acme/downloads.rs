//! Remembers which certificates were fetched here, in a bounded amount of memory.

use std::collections::{HashSet, VecDeque};

use certus_pki::CertId;
use parking_lot::Mutex;

/// Certificates that are remembered. The oldest ones are forgotten.
const REMEMBERED: usize = 10_000;

/// The certificates that clients fetched since the start.
#[derive(Default)]
pub(super) struct Downloads(Mutex<(HashSet<CertId>, VecDeque<CertId>)>);

impl Downloads {
    /// Notes that a client has fetched the certificate.
    pub(super) fn note(&self, cert: CertId) {
        let (known, order) = &mut *self.0.lock();
        if known.insert(cert) {
            order.push_back(cert);
            if order.len() > REMEMBERED {
                order.pop_front().map(|oldest| known.remove(&oldest));
            }
        }
    }

    /// Whether a client has fetched the certificate here.
    pub(super) fn contain(&self, cert: &CertId) -> bool {
        self.0.lock().0.contains(cert)
    }
}
