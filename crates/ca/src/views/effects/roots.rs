//! The effects of an event on applications that trust one root: the current root, a previous root or an external root CA.

use std::collections::BTreeSet;

use certus_pki::{Certificate, UnixTime};
use certus_subjects::roots::{self, Company, CompanyState, ROOT_SIGNATURES, ROOTS};
use certus_subjects::store::{StoreError, View};

use super::{Comparison, Suspects};
use crate::views::report::{Outcome, Subject};

impl Comparison<'_> {
    /// Reports the effects on those applications. Returns false if there are none.
    pub(super) fn roots(&mut self, suspects: &Suspects) -> Result<bool, StoreError> {
        let now = self.now;
        let (was, is) = (roots::company(self.before, now)?, roots::company(self.after, now)?);
        let outcome = self.after_new_roots()?;
        let has_other_signature = self.after.has_written(ROOT_SIGNATURES.span());
        if has_other_signature || outcome == Some(Outcome::Follows) {
            let remaining = reached(self.after, now)?;
            for (root, _) in reached(self.before, now)?.difference(&remaining) {
                self.report.add(Subject::Verifier, Outcome::LosesRoot, root, now);
            }
        } else if outcome.is_some() {
            let root = was
                .as_ref()
                .filter(|was| was.is_presented())
                .and_then(|was| was.signature.certificates().pop());
            root.into_iter()
                .for_each(|root| self.report.add(Subject::Verifier, Outcome::LosesRoot, root.subject, now));
        }
        if suspects.has_manager || outcome == Some(Outcome::ReplacesRoot) {
            // An attacker who has compromised a manager has the keys of the trusted roots too.
            let has_root =
                outcome.is_none() && roots::signing_root(self.after)?.is_some_and(|root| !root.is_offline());
            let signatures = if has_root { roots::valid_signatures } else { roots::unneeded_signatures };
            for signature in signatures(self.after, now)? {
                self.report.add(Subject::Verifier, Outcome::TrustsSignature, signature, now);
            }
        }
        // Root files from before the rotation stopped working when the external root CA's signature was installed.
        if let Some(outcome) = outcome.filter(|_| !(is_signed(was) && is_signed(is))) {
            self.report.note(Subject::Verifier, outcome);
        }
        Ok(has_other_signature || outcome.is_some())
    }

    fn after_new_roots(&self) -> Result<Option<Outcome>, StoreError> {
        let (Some(was), Some(is)) = (roots::signing_root(self.before)?, roots::root_rotation(self.after)?)
        else {
            return Ok(None);
        };
        let is_known = roots::root(self.before, &is.signing)?.is_some();
        Ok(match self.after.written(ROOTS.span()).next() {
            None => None,
            Some(_) if is.replaced.is_none() && !is_known && is.signing != was.key_hash => {
                Some(Outcome::ReplacesRoot)
            }
            Some(_) => Some(Outcome::Follows),
        })
    }
}

/// A CA's subject and key identifier. An external root CA may keep its subject when it replaces its key.
type Authority = (String, Option<Vec<u8>>);

fn is_signed(company: Option<Company>) -> bool {
    company.is_some_and(|company| company.state == CompanyState::Signed)
}

/// Returns the CAs to which chains lead.
fn reached(view: &dyn View, now: UnixTime) -> Result<BTreeSet<Authority>, StoreError> {
    let mut trusted = roots::current_roots(view, now)?.without_expired(now);
    if is_signed(roots::company(view, now)?) {
        trusted.roots.truncate(1);
    }
    // Starts from each trusted root, because a preview has no real cross-certificate for the new root.
    let mut all = BTreeSet::new();
    for root in &trusted.roots {
        let crosses = trusted.crosses_above(root).into_iter();
        all.extend(crosses.map(|cross| (cross.issuer.clone(), cross.authority_key_id.clone())));
        all.extend(Certificate::from_der(root.der()).ok().map(|root| (root.subject, root.subject_key_id)));
    }
    Ok(all)
}
