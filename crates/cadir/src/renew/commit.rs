//! Commits planned renewals, each in one transaction with its revocations.

use std::collections::HashMap;

use certus_pki::{Reason, Serial, UnixTime};

use super::plan::PlannedRenewal;
use crate::authority::Signing;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::revoke::record_revocations;
use crate::issue::{MadeLeaf, PER_CHANGE_MAX};
use crate::ledger::Issued;
use crate::transaction::Transaction;

impl CaDir {
    /// Carries out the renewals of a plan, like [`CaDir::issue`]. With `revokes`, the transaction that replaces a certificate
    /// also revokes it, and the former ones of its file and name. Returns the new certificates, and the revoked ones.
    pub fn renew(
        &mut self,
        signing: &Signing,
        renewals: &[PlannedRenewal],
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
        let mut made = Vec::with_capacity(renewals.len());
        let mut revoked = Vec::new();
        for some in renewals.chunks(PER_CHANGE_MAX) {
            let mut transaction = Transaction::default();
            let first = revoked.len();
            for PlannedRenewal { old, .. } in some.iter().filter(|_| revokes) {
                let former = valid.get(&(&old.file[..], &old.name[..])).into_iter().flatten().copied();
                revoked.extend(former.filter(|leaf| !leaf.is_same(old)).chain([old]).cloned());
            }
            // These records come first, because the last record of a file describes its certificate.
            record_revocations(&mut transaction, &inventory, &revoked[first..], Reason::Superseded, at);
            for leaf in some.iter().map(|planned| &planned.renewal.leaf) {
                made.push(self.issue_one(
                    &mut transaction,
                    &issuing,
                    leaf,
                    self.files_of(leaf)?,
                    serial(),
                )?);
            }
            self.commit(transaction, at)?;
        }
        Ok((made, revoked))
    }
}
