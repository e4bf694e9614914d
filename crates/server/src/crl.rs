//! Revocation lists (RFC 5280) for programs that are not nodes, such as nginx: one for each CA of the cluster.
//!
//! Each manager signs the lists of its own issuers, and the leader that of the root. Managers copy each other's
//! lists, so that each has them all. Nodes do not use them, because managers push revocations to them.

pub(crate) mod answer;
mod copy;
mod files;
pub(crate) mod http;
mod ocsp;
mod sign;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use certus_ca::ListingCa;
use certus_pki::{Crl, Sha256};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::ocsp::Responder;
use crate::issuing::keys::ManagerDir;
use crate::managers::group::Managers;
use crate::metrics::ManagerMetrics;
use crate::raft::MemberId;

/// The lists that this manager has.
pub(crate) struct RevocationLists {
    managers: Arc<Managers>,
    dir: ManagerDir,
    metrics: ManagerMetrics,
    /// By the key of the CA.
    lists: Mutex<HashMap<Sha256, Arc<SignedList>>>,
    /// The number of changes of `lists`.
    changes: watch::Sender<u64>,
    /// The managers whose lists cannot be fetched now.
    away: Mutex<BTreeSet<MemberId>>,
    ocsp: Responder,
}

/// A revocation list.
pub(crate) struct SignedList {
    /// SHA-256 of the public key of the CA that signed it.
    pub(crate) ca: Sha256,
    pub(crate) number: u64,
    pub(crate) crl: Crl,
}

impl SignedList {
    /// `None` if the list has no number that fits: then it is none of ours.
    fn new(ca: Sha256, crl: Crl) -> Option<SignedList> {
        let number = u64::from_str_radix(crl.number.as_deref()?, 16).ok()?;
        Some(SignedList { ca, number, crl })
    }

    /// Whether it names every certificate that `ca` revoked.
    fn is_complete(&self, ca: &ListingCa) -> bool {
        ca.revoked.iter().all(|revoked| self.crl.entry(&revoked.serial).is_some())
    }
}

impl RevocationLists {
    pub(crate) fn new(managers: Arc<Managers>, dir: ManagerDir, metrics: ManagerMetrics) -> RevocationLists {
        let changes = watch::Sender::new(0);
        let (lists, away, ocsp) = (Mutex::default(), Mutex::default(), Responder::default());
        RevocationLists { managers, dir, metrics, lists, changes, away, ocsp }
    }

    /// The list of the CA with this key.
    pub(crate) fn get(&self, ca: &Sha256) -> Option<Arc<SignedList>> {
        self.lists.lock().get(ca).cloned()
    }

    /// The first list whose CA has a key with such a hash.
    pub(crate) fn find(&self, is_sought: impl Fn(&Sha256) -> bool) -> Option<Arc<SignedList>> {
        let lists = self.lists.lock();
        lists.iter().find(|(ca, _)| is_sought(ca)).map(|(_, list)| list.clone())
    }

    /// Takes a list if it is newer than the present one. Returns whether it is.
    fn put(&self, list: SignedList) -> bool {
        let mut lists = self.lists.lock();
        if lists.get(&list.ca).is_some_and(|present| present.number >= list.number) {
            return false;
        }
        if let Err(error) = files::write(&self.dir, &list) {
            // It is signed or copied again after a restart.
            tracing::warn!(%error, "a revocation list could not be stored");
        }
        lists.insert(list.ca, Arc::new(list));
        drop(lists);
        self.changes.send_modify(|count| *count += 1);
        true
    }

    /// Removes the lists of CAs that are not trusted any more.
    fn keep_only(&self, cas: &[ListingCa]) {
        let mut lists = self.lists.lock();
        lists.retain(|key_hash, _| {
            let is_listed = cas.iter().any(|ca| ca.key_hash == *key_hash);
            if !is_listed {
                files::remove(&self.dir, key_hash);
            }
            is_listed
        });
    }
}
