//! Commits planned renewals, each in one transaction with its revocations.

use std::collections::HashMap;

use certus_pki::{Reason, Serial, UnixTime};

use super::plan::{PlannedRenewal, RenewalPlan, SkipReason};
use crate::authority::Signing;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::revoke::record_revocations;
use crate::issue::MadeLeaf;
use crate::ledger::Issued;

impl CaDir {
    /// Carries out the renewals of a plan, like [`CaDir::issue`]. With `revokes`, the transaction that replaces a certificate
    /// also revokes it, and the former ones of its file and name. Returns the new certificates, and the revoked ones.
    /// A renewal whose files cannot be written fails alone, and joins the skipped ones of the plan.
    pub fn renew(
        &mut self,
        signing: &Signing,
        plan: &mut RenewalPlan,
        revokes: bool,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<(Vec<MadeLeaf>, Vec<Issued>), CaDirError> {
        let issuing = self.issuing(signing, at)?;
        let inventory = self.inventory()?;
        let mut valid: HashMap<(&str, &str), Vec<&Issued>> = HashMap::new();
        for leaf in inventory.leaves.iter().filter(|leaf| inventory.needs_revocation(leaf, at)) {
            valid.entry((&leaf.file, &leaf.name)).or_default().push(leaf);
        }
        let renewals = std::mem::take(&mut plan.renewals);
        let replaced_by = |PlannedRenewal { old, .. }: &PlannedRenewal| {
            let former = valid.get(&(&old.file[..], &old.name[..])).into_iter().flatten().copied();
            Vec::from_iter(former.filter(|leaf| !leaf.is_same(old)).chain([old]).filter(|_| revokes).cloned())
        };
        let outcomes = self.commit_each(&renewals, at, |dir, transaction, some| {
            // These records come first, because the last record of a file describes its certificate.
            let replaced = Vec::from_iter(some.iter().flat_map(replaced_by));
            record_revocations(transaction, &inventory, &replaced, Reason::Superseded, at);
            let leaves = some.iter().map(|planned| &planned.renewal.leaf);
            leaves
                .map(|leaf| dir.issue_one(transaction, &issuing, leaf, dir.files_of(leaf)?, serial()))
                .collect()
        })?;
        let (mut made, mut revoked) = (Vec::new(), Vec::new());
        for (planned, outcome) in outcomes {
            if matches!(outcome, Ok(_) | Err(CaDirError::NotReplaced { .. })) {
                revoked.extend(replaced_by(planned));
            }
            match outcome {
                Ok(leaf) => made.push(leaf),
                Err(error) => plan.skipped.push((planned.old.clone(), SkipReason::Unwritten(error))),
            }
        }
        Ok((made, revoked))
    }
}
