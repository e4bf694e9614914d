//! Keeps `all.crl` in step with the ledger, once a directory has that file.

use certus_pki::{Certificate, Lifetime, UnixTime};

use super::{ListLifetimes, has_leaves};
use crate::authority::certificate::may_sign_lists;
use crate::dir::CaDir;
use crate::inventory::{Inventory, LatestList};
use crate::layout::{ALL_LISTS, Pair, Role};
use crate::read::read_lists;

impl CaDir {
    /// Returns the CAs whose CRL is missing from `all.crl`, or lacks a revocation there. Returns `None` if the directory does
    /// not publish all revocations in that file.
    pub fn cas_behind_ledger(&self, inventory: &Inventory, at: UnixTime) -> Option<Vec<Pair>> {
        if !self.has(ALL_LISTS) || inventory.is_adopted() || inventory.check_complete().is_err() {
            return None;
        }
        let lists = read_lists(&self.file(ALL_LISTS)).unwrap_or_default();
        let is_behind = |ca: Certificate| {
            let revoked = inventory.revocations_of(&ca.key_hash());
            let mut own = lists.iter().filter(|list| list.names(&ca) && list.check_signed_by(&ca).is_ok());
            let is_used = ca.not_after >= at && inventory.is_trusted(&ca.key_hash()) && may_sign_lists(&ca);
            is_used && !own.any(|list| revoked.iter().all(|revoked| list.entry(&revoked.serial).is_some()))
        };
        Some(
            self.cas()
                .into_iter()
                .filter(|files| self.first_in(&files.cert).is_some_and(is_behind))
                .collect(),
        )
    }

    /// Returns the lifetimes of the latest CRLs. With shorter ones, a CRL could expire before the user's timer runs.
    pub fn former_list_lifetimes(
        &self,
        inventory: &Inventory,
        default: Lifetime,
        at: UnixTime,
    ) -> ListLifetimes {
        let lifetime = |list: &LatestList| {
            u32::try_from(list.next_update.secs_since(list.at))
                .ok()
                .filter(|secs| *secs > 0)
                .map(Lifetime::from_secs)
        };
        // The number 0 is that of the list which a new root signs for its issuer's lifetime.
        let signed = || inventory.lists.iter().filter(|(_, list)| list.number > 0);
        let root = self.root().ok();
        let of_root = signed().find(|(key, _)| root.as_ref().is_some_and(|root| root.key_hash() == **key));
        let is_root = |key| inventory.authorities.iter().any(|ca| ca.role == Role::Root && ca.issuer == key);
        let of_issuer =
            signed().filter(|(key, _)| !is_root(**key)).max_by_key(|(_, list)| (list.at, list.next_update));
        let signs_leaves = root.as_ref().is_some_and(|root| has_leaves(inventory, root, at));
        let usual = of_issuer.or(of_root.filter(|_| signs_leaves)).and_then(|(_, list)| lifetime(list));
        let usual = usual.unwrap_or(default);
        // A root without issuers has a list of the usual kind, also after a rotation.
        let previous = || {
            let newest = signed().max_by_key(|(_, list)| list.at);
            newest.filter(|_| self.issuers().is_empty())
        };
        ListLifetimes { usual, root: of_root.or_else(previous).and_then(|(_, list)| lifetime(list)) }
    }
}
