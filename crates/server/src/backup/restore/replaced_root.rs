//! Predicts how nodes treat a restored cluster whose root was replaced after the backup.

use certus_pki::{Bundle, Epoch, TrustedRoots, UnixTime};
use serde::Serialize;

use super::Restored;

/// The reaction of nodes to the root of a backup, if that root was replaced later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RootReplaced {
    /// Nodes trust the root again as soon as they reach the restored manager.
    NodesFollow,
    /// Nodes refuse the restored cluster until they join again.
    NodesRefuse,
}

impl Restored {
    /// Compares the restored roots with an operator's bundle. Returns `None` if the root was not replaced after the
    /// backup, or if the bundle is too old to tell.
    pub fn root_replaced(&self, own: &Bundle) -> Option<RootReplaced> {
        let epoch = Epoch { generation: self.backup.generation, revision: self.backup.revision };
        RootReplaced::find(own, epoch, &self.trusted, self.new_issuer, self.at)
    }

    /// Returns true if the backup has an unfinished rotation, and an operator's bundle only one of its roots.
    pub fn has_rotation_ended(&self, own: &Bundle) -> bool {
        self.root_replaced(own).is_some() && own.roots().iter().all(|root| self.trusted.roots.contains(root))
    }
}

impl RootReplaced {
    /// Nodes go back to a former root only for a manager that has the issuer of the backup.
    pub(super) fn find(
        own: &Bundle,
        epoch: Epoch,
        trusted: &TrustedRoots,
        has_new_issuer: bool,
        now: UnixTime,
    ) -> Option<RootReplaced> {
        let roots = &trusted.roots;
        if own.epoch() <= epoch || roots.iter().all(|root| own.roots().contains(root)) {
            return None;
        }
        let is_followed = trusted.follow_from(own.roots(), now)
            || (own.trusted_roots().have_replaced(roots) && !has_new_issuer);
        Some(if is_followed { RootReplaced::NodesFollow } else { RootReplaced::NodesRefuse })
    }
}

#[cfg(test)]
mod tests {
    use certus_pki::{CaPlan, Issuer, KeyType, Lifetime, PrivateKey, Root, Serial, Validity};

    use super::*;

    fn root(number: u8) -> Issuer {
        let key = PrivateKey::generate(KeyType::P256).unwrap();
        let validity = Validity::starting(UnixTime::from_secs(1_800_000_000), Lifetime::from_days(1));
        let plan = CaPlan::root(&"prod".parse().unwrap(), validity);
        Issuer::self_signed(&plan, Serial::from_random([number; 16]), &key).unwrap()
    }

    #[test]
    fn a_backup_that_is_older_than_the_root_is_recognised() {
        let [old, stolen, new] = [1, 2, 3].map(root);
        let roots = |of: &Issuer| vec![Root::from_der(&of.certificate().der).unwrap()];
        let at = |revision| Epoch { generation: 0, revision };
        let own = Bundle::new("prod".parse().unwrap(), at(9), roots(&new), [], []);
        let own = own.with_intermediates(vec![old.certificate().clone()]);
        let find = |revision, of, has_new_issuer| {
            let trusted = TrustedRoots { roots: roots(of), intermediates: Vec::new() };
            RootReplaced::find(
                &own,
                at(revision),
                &trusted,
                has_new_issuer,
                UnixTime::from_secs(1_800_000_000),
            )
        };
        assert_eq!(find(5, &new, false), None);
        assert_eq!(find(5, &old, false), Some(RootReplaced::NodesFollow));
        assert_eq!(find(5, &old, true), Some(RootReplaced::NodesRefuse));
        assert_eq!(find(5, &stolen, false), Some(RootReplaced::NodesRefuse));
        assert_eq!(find(10, &stolen, false), None, "this user's knowledge is older than the backup");
    }
}
