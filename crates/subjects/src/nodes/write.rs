//! Writes the rows of nodes and of their certificates.

use certus_pki::{CertId, Change, Reason, Revocation};

use super::{CERTS, CERTS_BY_KEY, CertRecord, REVOKED, REVOKED_BY_EXPIRY, REVOKED_KEY};
use crate::cluster::replay;
use crate::decision::ChangeSet;

impl ChangeSet<'_> {
    /// Revokes one certificate, and notifies watchers.
    pub fn revoke(&mut self, record: &CertRecord, reason: Reason) -> CertId {
        let cert = record.cert;
        let at = self.at;
        let not_after = record.not_after;
        let revocation = Revocation { cert, at, reason, not_after };
        let record = CertRecord { revoked: Some((at, reason)), ..record.clone() };
        self.put(CERTS.at(cert), &record);
        self.put(CERTS_BY_KEY.at((REVOKED_KEY, record.key_hash)), &cert);
        self.put_revocation(revocation);
        cert
    }

    /// Records the revocation of a certificate of any kind, and notifies watchers.
    pub fn put_revocation(&mut self, revocation: Revocation) {
        self.put(REVOKED.at(revocation.cert), &revocation);
        if replay::has_life_cycle(&self.cluster) {
            self.put(REVOKED_BY_EXPIRY.at((revocation.not_after, revocation.cert)), &revocation);
        }
        self.change(Change::Revoked(revocation));
    }
}
