//! Tells nodes the current holder of a certificate, so that connections stay open while their peers renew.

use certus_ca::Successor;
use certus_pki::{CertId, UnixTime};
use certus_wire::{cert_id_to_wire, v1};

use crate::issuing::issuance::{Issuance, IssueError};
use crate::issuing::trust_updates::TrustUpdates;
use crate::state::replicated_state::StateError;

impl Issuance {
    /// Returns the current holders of these certificates.
    pub fn holders(&self, certs: &[CertId]) -> Result<Vec<(CertId, Successor)>, StateError> {
        self.state
            .read(|view| certs.iter().map(|cert| Ok((*cert, certus_ca::successor(view, cert)?))).collect())
    }

    /// Converts a holder to the protocol's message. Its chain is the one that it presents: an issuer below an undone root
    /// needs that root's cross-certificate.
    pub fn holder_to_wire(
        &self,
        cert: CertId,
        holder: Successor,
        trust: &TrustUpdates,
    ) -> Result<v1::Holder, IssueError> {
        let mut wire = v1::Holder { cert: Some(cert_id_to_wire(cert)), ..v1::Holder::default() };
        match holder {
            Successor::Has(newest) => wire.chain = trust.current_chain(&self.chain_of(newest.der)?),
            Successor::Revoked { at, reason } => {
                wire.revoked_at = Some(at.secs());
                wire.reason = reason.number().into();
            }
            Successor::Unknown => {}
        }
        Ok(wire)
    }
}

/// Returns true if the holder has a certificate that is valid at `now`.
pub fn is_live(holder: &Successor, now: UnixTime) -> bool {
    matches!(holder, Successor::Has(newest) if now <= newest.not_after)
}
