//! The effects of an event on an imported CA.

use certus_pki::CertId;
use certus_subjects::roots::{self, ROOT_SIGNATURES};
use certus_subjects::store::StoreError;

use super::{Comparison, Suspects};
use crate::views::report::{Outcome, Subject};

impl Comparison<'_> {
    /// Reports an imported CA that is now distrusted, or that an attacker may have imported. Returns true if it is distrusted.
    pub(super) fn adopted_ca(&mut self, suspects: &Suspects) -> Result<bool, StoreError> {
        let (outcome, adopted) = match (roots::adopted_ca(self.before)?, roots::adopted_ca(self.after)?) {
            (Some(ca), None) if suspects.has_manager => (Outcome::Distrusted, ca),
            (Some(ca), None) => (Outcome::Closed, ca),
            (_, Some(ca)) if suspects.since.is_some_and(|since| ca.adopted_at >= since) => {
                (Outcome::Listed, ca)
            }
            _ => return Ok(false),
        };
        self.report.add(
            Subject::AdoptedCa,
            outcome,
            format!("of {}", adopted.adopted_at),
            adopted.adopted_at,
        );
        Ok(outcome != Outcome::Listed)
    }

    /// Returns true for a new external signature of the root. With an imported CA, it is revoked for nodes, not applications.
    pub(super) fn is_new_root_signature(&self, cert: &CertId) -> Result<bool, StoreError> {
        if !self.after.has_written(ROOT_SIGNATURES.span()) {
            return Ok(false);
        }
        Ok(roots::root_signatures(self.after)?.iter().any(|signature| signature.cert_id() == Some(*cert)))
    }
}
