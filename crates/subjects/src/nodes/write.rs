//! Writes the rows of nodes and of their certificates.

use certus_pki::{CertId, Change, Reason, Revocation, UnixTime};

use super::{CERTS, CERTS_BY_KEY, CertRecord, REVOKED, REVOKED_BY_EXPIRY, REVOKED_KEY};
use crate::cluster::replay;
use crate::decision::ChangeSet;

impl ChangeSet<'_> {
    /// Revokes one certificate, and notifies watchers.
    pub fn revoke(&mut self, record: &CertRecord, reason: Reason) -> CertId {
        let CertRecord { cert, key_hash, not_after, .. } = *record;
        self.put(CERTS.at(cert), &CertRecord { revoked: Some((self.at, reason)), ..record.clone() });
        self.put(CERTS_BY_KEY.at((REVOKED_KEY, key_hash)), &cert);
        self.revoke_now(cert, not_after, reason);
        cert
    }

    /// Revokes a certificate of any kind now. The caller changes its record, if it has one.
    pub fn revoke_now(&mut self, cert: CertId, not_after: UnixTime, reason: Reason) {
        self.put_revocation(Revocation { cert, at: self.at, reason, not_after });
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
