//! Revocation lists (RFC 5280) and OCSP for programs that are not nodes, such as nginx.
//!
//! Each manager signs the lists of its own issuers, and the leader those of the root. Managers copy each other's
//! lists, so that each has them all. Nodes do not use them, because managers push revocations to them.

pub(crate) mod answer;
mod catalogue;
mod copy;
pub(crate) mod http;
mod ocsp;
mod responder;
mod sign;
mod store;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use certus_pki::Sha256;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::catalogue::CatalogueCache;
use self::http::AllLists;
use self::store::ListStore;
use crate::issuing::keys::ManagerDir;
use crate::managers::group::Managers;
use crate::metrics::ManagerMetrics;
use crate::raft::MemberId;

/// The lists that this manager has.
pub(crate) struct RevocationLists {
    managers: Arc<Managers>,
    dir: ManagerDir,
    metrics: ManagerMetrics,
    catalogue: CatalogueCache,
    store: ListStore,
    /// The number of changes of the catalogue and the store.
    changes: watch::Sender<u64>,
    /// The last answer to `/crl/all.pem`.
    all: Mutex<Option<AllLists>>,
    /// The managers whose lists cannot be fetched now.
    away: Mutex<BTreeSet<MemberId>>,
    /// When each issuer was last asked to certify the responder's key.
    asked: Mutex<HashMap<Sha256, Instant>>,
}

impl RevocationLists {
    pub(crate) fn new(managers: Arc<Managers>, dir: ManagerDir, metrics: ManagerMetrics) -> RevocationLists {
        let changes = watch::Sender::new(0);
        RevocationLists {
            store: ListStore::open(&dir, changes.clone()),
            catalogue: CatalogueCache::default(),
            all: Mutex::default(),
            away: Mutex::default(),
            asked: Mutex::default(),
            managers,
            dir,
            metrics,
            changes,
        }
    }
}
