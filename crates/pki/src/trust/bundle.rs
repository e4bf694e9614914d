//! The trust bundle of a node: roots, issuers, revocations, and an epoch that only grows.

mod kept;
mod lineage;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use self::kept::KeptTrust;
pub use self::lineage::Lineage;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::names::name::{ClusterName, SpiffeId};
pub use crate::trust::root::Root;
use crate::trust::trusted_roots::TrustedRoots;
use crate::trust::verify::RevocationLists;
use crate::x509::cert::Certificate;
use crate::x509::revocation::{CertId, Revocation};

/// The version of a trust bundle: the cluster's generation, and the revision of its last change. It only
/// grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// Grows with each restore or recovery.
    pub generation: u64,
    /// The revision of the last change.
    pub revision: u64,
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.generation, self.revision)
    }
}

/// An issuer whose leaves are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IssuerRef {
    /// The SHA-256 of its SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The end of the validity period.
    pub not_after: UnixTime,
}

/// The roots, issuers and revocations that a node trusts. Only [`Bundle::apply`] changes it; bundles are
/// compared by epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bundle {
    /// `None` outside clusters, where peers need no identity of a cluster.
    cluster: Option<ClusterName>,
    epoch: Epoch,
    trusted: TrustedRoots,
    /// Roots of CAs outside the cluster.
    adopted: Vec<Root>,
    issuers: BTreeSet<IssuerRef>,
    /// Issuers that were distrusted before their expiry. Callers that verify managers by the root alone must
    /// know them.
    distrusted: BTreeSet<IssuerRef>,
    revoked: BTreeMap<CertId, Revocation>,
    kept: KeptTrust,
    /// The CRLs, which are used only outside clusters.
    lists: Option<Arc<RevocationLists>>,
}

impl Bundle {
    /// Returns the bundle that a manager distributes.
    pub fn new(
        cluster: ClusterName,
        epoch: Epoch,
        roots: Vec<Root>,
        issuers: impl IntoIterator<Item = IssuerRef>,
        revoked: impl IntoIterator<Item = Revocation>,
    ) -> Bundle {
        Bundle {
            cluster: Some(cluster),
            epoch,
            trusted: TrustedRoots { roots, intermediates: Vec::new() },
            adopted: Vec::new(),
            issuers: issuers.into_iter().collect(),
            distrusted: BTreeSet::new(),
            revoked: revoked.into_iter().map(|revocation| (revocation.cert, revocation)).collect(),
            kept: KeptTrust::default(),
            lists: None,
        }
    }

    /// Returns a bundle outside clusters: every chain to one of these roots is trusted. Without roots, no
    /// peer is verified.
    pub fn of_authorities(
        epoch: Epoch,
        roots: Vec<Root>,
        revoked: impl IntoIterator<Item = Revocation>,
    ) -> Bundle {
        Bundle {
            cluster: None,
            epoch,
            trusted: TrustedRoots { roots, intermediates: Vec::new() },
            adopted: Vec::new(),
            issuers: BTreeSet::new(),
            distrusted: BTreeSet::new(),
            revoked: revoked.into_iter().map(|revocation| (revocation.cert, revocation)).collect(),
            kept: KeptTrust::default(),
            lists: None,
        }
    }

    /// Adds distrusted issuers that have not expired.
    #[must_use]
    pub fn with_distrusted(mut self, distrusted: impl IntoIterator<Item = IssuerRef>) -> Bundle {
        self.distrusted = distrusted.into_iter().collect();
        self
    }

    /// Adds the CA certificates that lead to the roots after one was replaced.
    #[must_use]
    pub fn with_intermediates(mut self, intermediates: Vec<Certificate>) -> Bundle {
        self.trusted.intermediates = intermediates;
        self
    }

    /// Adds the roots of CAs that the cluster adopted.
    #[must_use]
    pub fn with_adopted(mut self, adopted: Vec<Root>) -> Bundle {
        self.adopted = adopted;
        self
    }

    /// Sets the revocation lists that peers are checked against.
    #[must_use]
    pub fn with_lists(mut self, lists: Option<Arc<RevocationLists>>) -> Bundle {
        self.lists = lists;
        self
    }

    /// Returns the revocation lists that peers are checked against.
    pub fn lists(&self) -> Option<&Arc<RevocationLists>> {
        self.lists.as_ref()
    }

    /// Returns true if an outdated revocation list rejects its peers. Earlier decisions about peers may then be wrong.
    pub fn has_outdated_list(&self, now: UnixTime) -> bool {
        self.lists.as_ref().is_some_and(|lists| lists.refuses_outdated(now))
    }

    /// Returns the cluster, or `None` outside clusters.
    pub fn cluster(&self) -> Option<&ClusterName> {
        self.cluster.as_ref()
    }

    /// Returns the cluster's name for display, or that there is none.
    pub fn domain(&self) -> String {
        self.cluster.as_ref().map_or_else(|| "no cluster".to_owned(), ClusterName::to_string)
    }

    /// Returns the epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the trusted roots.
    pub fn roots(&self) -> &[Root] {
        &self.trusted.roots
    }

    /// Returns the trusted roots with the certificates that lead to them.
    pub fn trusted_roots(&self) -> &TrustedRoots {
        &self.trusted
    }

    /// Returns the roots of CAs that the cluster adopted. Their certificates are accepted by the names in them.
    /// They never prove the identity of a node.
    pub fn adopted(&self) -> &[Root] {
        &self.adopted
    }

    /// Returns true if every root that anchors chains here also does so in `next`.
    pub fn keeps_roots_in(&self, next: &Bundle) -> bool {
        self.roots().iter().all(|root| next.roots().contains(root))
            && self.adopted.iter().all(|root| next.adopted.contains(root))
    }

    /// Returns true if a manager may replace the trusted roots by `next`. Either these roots lead there, or the
    /// issuer of the manager's certificate is accepted here. Then there are two reasons for other roots:
    ///
    /// - A compromised root was replaced. The new one signed the manager's issuer too.
    /// - The cluster was restored from a backup that is older than its root. The roots in the backup were trusted
    ///   until a planned rotation replaced them. Another rotation may have begun since.
    pub fn may_replace_roots(
        &self,
        next: &TrustedRoots,
        manager_issuer: Option<&Sha256>,
        now: UnixTime,
    ) -> bool {
        let is_known = |key: &Sha256| self.issuers.iter().any(|issuer| issuer.key_hash == *key);
        next.follow_from(self.roots(), now)
            || manager_issuer.is_some_and(|issuer| {
                // The compromised root has signed that issuer too, and a backup may prove it.
                let is_successor = next.have_signed(issuer) && !self.trusted.have_abandoned(&next.roots);
                is_known(issuer) && (is_successor || self.trusted.have_replaced(&next.roots))
            })
    }

    /// Returns true if a node recognises a manager by the issuer of its certificate. If all issuers that the
    /// node knows have expired, this returns true for every issuer.
    ///
    /// The trusted roots alone prove less: a stolen root key can sign a new issuer, and with it a manager's
    /// certificate.
    pub fn recognises_manager(&self, issuer: &Sha256, now: UnixTime) -> bool {
        let mut live = self.issuers.iter().filter(|known| now <= known.not_after).peekable();
        live.peek().is_none() || live.any(|known| known.key_hash == *issuer)
    }

    /// Returns the issuers whose leaves are accepted.
    pub fn issuers(&self) -> impl ExactSizeIterator<Item = &IssuerRef> {
        self.issuers.iter()
    }

    /// Returns true if leaves of the issuer with this key are accepted, provided that it leads to a root. A
    /// cluster names its issuers; outside clusters, every issuer is accepted that was not distrusted.
    pub fn has_issuer(&self, key_hash: &Sha256) -> bool {
        match self.cluster {
            Some(_) => self.issuers.iter().any(|issuer| issuer.key_hash == *key_hash),
            None => !self.has_distrusted(key_hash),
        }
    }

    /// Returns the issuers that were distrusted before their expiry.
    pub fn distrusted(&self) -> impl ExactSizeIterator<Item = &IssuerRef> {
        self.distrusted.iter()
    }

    /// Returns true if the issuer with this key was distrusted. An unknown issuer is not distrusted.
    pub fn has_distrusted(&self, key_hash: &Sha256) -> bool {
        self.distrusted.iter().any(|issuer| issuer.key_hash == *key_hash)
    }

    /// Returns the revocations in force.
    pub fn revocations(&self) -> impl ExactSizeIterator<Item = &Revocation> {
        self.revoked.values()
    }

    /// Returns the revocation of `cert`, if it was revoked.
    pub fn revocation(&self, cert: &CertId) -> Option<&Revocation> {
        self.revoked.get(cert)
    }

    /// Applies a delta. A delta whose epoch is not newer changes nothing (I5).
    pub fn apply(&mut self, delta: &Delta) {
        if delta.epoch <= self.epoch {
            return;
        }
        self.epoch = delta.epoch;
        for change in &delta.changes {
            self.kept.settle(change);
            match change {
                Change::Revoked(revocation) => {
                    self.revoked.insert(revocation.cert, *revocation);
                }
                // Restored managers do not know that the issuer was distrusted.
                Change::IssuerAdded(issuer) if self.kept.distrusts(&issuer.key_hash) => {}
                Change::IssuerAdded(issuer) => {
                    self.distrusted.remove(issuer);
                    self.issuers.insert(*issuer);
                }
                Change::IssuerRemoved(key_hash) => {
                    let removed = |issuer: &&IssuerRef| issuer.key_hash == *key_hash;
                    let gone: Vec<IssuerRef> = self.issuers.iter().filter(removed).copied().collect();
                    for issuer in gone {
                        self.issuers.remove(&issuer);
                        self.distrusted.insert(issuer);
                    }
                }
                Change::RootsReplaced(trusted) => self.trusted = trusted.clone(),
                Change::AdoptedRoots(adopted) => self.adopted.clone_from(adopted),
                Change::Direct { .. } => {}
            }
        }
    }

    /// Removes revocations and distrusted issuers that expired before `now`: the expiry itself rejects them.
    ///
    /// An entry stays if it had not expired when the newest revocation was made. That moment is the cluster's
    /// time: a clock that runs ahead, and is corrected later, must not make a revoked peer valid again.
    pub fn forget_expired(&mut self, now: UnixTime) {
        let Some(newest) = self.revoked.values().map(|revocation| revocation.at).max() else { return };
        let now = now.min(newest);
        self.revoked.retain(|_, revocation| revocation.not_after >= now);
        self.distrusted.retain(|issuer| issuer.not_after >= now);
        self.kept = self.kept.live(now, usize::MAX);
    }
}

/// All changes of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The epoch at which the changes are in force.
    pub epoch: Epoch,
    /// The changes.
    pub changes: Vec<Change>,
}

/// A change of trust, or a directive for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A certificate was revoked.
    Revoked(Revocation),
    /// Leaves of this issuer are accepted from this revision on.
    IssuerAdded(IssuerRef),
    /// Leaves of the issuer with this key are rejected from this revision on.
    IssuerRemoved(Sha256),
    /// Only these roots are trusted from this revision on.
    RootsReplaced(TrustedRoots),
    /// From this revision on, these are the roots of adopted CAs.
    AdoptedRoots(Vec<Root>),
    /// A directive for one node.
    Direct {
        /// The node.
        node: SpiffeId,
        /// The directive.
        directive: Directive,
    },
}

/// An instruction of the managers for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directive {
    /// Renew now, with a new key.
    RenewNow,
    /// The node was removed from the cluster, and its certificates were revoked.
    Removed,
}
