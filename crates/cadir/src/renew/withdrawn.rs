//! Keeps a renewal from undoing the revocation of another certificate with the same key or holder.

use std::collections::{HashMap, HashSet};

use certus_pki::{Reason, Sha256, UnixTime};

use super::{Renewal, RenewalError};
use crate::dir::CaDir;
use crate::inventory::Inventory;
use crate::issue::LeafKey;
use crate::layout::IMPORTED;
use crate::ledger::Issued;

/// The keys and holders that revocations have ended.
pub(super) struct Withdrawn<'a> {
    /// The compromised keys.
    keys: HashSet<Sha256>,
    /// The latest issuance of a revoked certificate for each issuer and name. An imported one has another file than the valid ones.
    holders: HashMap<(Sha256, &'a str), UnixTime>,
}

impl<'a> Withdrawn<'a> {
    pub(super) fn of(dir: &CaDir, inventory: &'a Inventory) -> Withdrawn<'a> {
        let mut withdrawn = Withdrawn { keys: dir.compromised_keys(inventory), holders: HashMap::new() };
        for (leaf, revoked) in
            inventory.leaves.iter().filter_map(|leaf| Some((leaf, inventory.revocation(leaf)?)))
        {
            if revoked.reason != Reason::Superseded && leaf.file.starts_with(IMPORTED) {
                let latest = withdrawn.holders.entry((leaf.issuer, &leaf.name)).or_insert(leaf.at);
                *latest = leaf.at.max(*latest);
            }
        }
        withdrawn
    }

    /// Checks the renewal of `old`. A user who names it has decided about its holder.
    pub(super) fn check(&self, old: &Issued, renewal: &Renewal, is_named: bool) -> Result<(), RenewalError> {
        if matches!(&renewal.leaf.key, LeafKey::Theirs(key) if self.keys.contains(&key.hash())) {
            return Err(RenewalError::KeyCompromised);
        }
        let has_later = self.holders.get(&(old.issuer, &old.name[..])).is_some_and(|at| *at > old.at);
        if has_later && !is_named { Err(RenewalError::LaterRevoked) } else { Ok(()) }
    }
}
