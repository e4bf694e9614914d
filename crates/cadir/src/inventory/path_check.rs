//! Checks a verified path against the revocations in a ledger.

use certus_pki::Certificate;
use certus_pki::chain::ChainRejection;

use super::Inventory;

impl Inventory {
    /// Checks that no certificate of `path`, leaf first, is revoked.
    pub fn check_revocations(&self, path: &[Certificate]) -> Result<(), ChainRejection> {
        // Another tool may have revoked its root.
        let root = path.last().filter(|last| last.issuer_der == last.subject_der);
        for (certificate, issuer) in path.iter().zip(path.iter().skip(1).chain(root)) {
            let serial = certificate.serial;
            if let Some(revoked) = self.revocation_of(issuer.key_hash(), serial) {
                let which = certificate.subject.clone();
                return Err(ChainRejection::Revoked {
                    which,
                    serial,
                    at: revoked.at,
                    reason: revoked.reason,
                });
            }
        }
        Ok(())
    }
}
