//! Commits planned renewals, each in one transaction with its revocations.

use std::collections::{HashMap, VecDeque};
use std::path::PathBuf;

use certus_pki::{Reason, Serial, UnixTime};

use super::plan::{PlannedRenewal, RenewalPlan, SkipReason};
use crate::authority::Signing;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::revoke::record_revocations;
use crate::issue::{MadeLeaf, PER_CHANGE_MAX};
use crate::ledger::Issued;
use crate::transaction::{Transaction, has_failed_at_output};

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
        let (mut made, mut revoked) = (Vec::with_capacity(renewals.len()), Vec::new());
        let mut batches = VecDeque::from_iter(renewals.chunks(PER_CHANGE_MAX));
        while let Some(batch) = batches.pop_front() {
            let mut transaction = Transaction::default();
            let mut replaced = Vec::new();
            for PlannedRenewal { old, .. } in batch.iter().filter(|_| revokes) {
                let former = valid.get(&(&old.file[..], &old.name[..])).into_iter().flatten().copied();
                replaced.extend(former.filter(|leaf| !leaf.is_same(old)).chain([old]).cloned());
            }
            // These records come first, because the last record of a file describes its certificate.
            record_revocations(&mut transaction, &inventory, &replaced, Reason::Superseded, at);
            let mut leaves = Vec::new();
            for leaf in batch.iter().map(|planned| &planned.renewal.leaf) {
                leaves.push(self.issue_one(
                    &mut transaction,
                    &issuing,
                    leaf,
                    self.files_of(leaf)?,
                    serial(),
                )?);
            }
            let not_replaced = match self.commit(transaction, at) {
                Ok(()) => Vec::new(),
                Err(CaDirError::NotReplaced { files }) => files,
                Err(error) if has_failed_at_output(self.path(), &error) => {
                    match batch {
                        [only] => plan.skipped.push((only.old.clone(), SkipReason::Unwritten(error))),
                        _ => batches.extend(batch.chunks(1)),
                    }
                    continue;
                }
                Err(error) => return Err(error),
            };
            revoked.extend(replaced);
            for (planned, leaf) in batch.iter().zip(leaves) {
                let own = || {
                    leaf.cert
                        .iter()
                        .chain(&leaf.key)
                        .flat_map(|path| [Some(path.clone()), path.canonicalize().ok()])
                };
                let is_own = |(path, _): &&(PathBuf, String)| own().flatten().any(|own| own == *path);
                match Vec::from_iter(not_replaced.iter().filter(is_own).cloned()) {
                    files if files.is_empty() => made.push(leaf),
                    files => plan.skipped.push((
                        planned.old.clone(),
                        SkipReason::Unwritten(CaDirError::NotReplaced { files }),
                    )),
                }
            }
        }
        Ok((made, revoked))
    }
}
