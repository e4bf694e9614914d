//! CRLs (RFC 5280) and OCSP for external clients, such as nginx.
//!
//! The leader signs the CRLs of the root and of the issuers whose keys are in the log. Each manager signs those of its
//! other issuers. Managers copy each other's CRLs, so that each has
//! them all. Nodes do not use them, because managers push revocations to nodes.

mod adopted;
pub(crate) mod answer;
pub mod catalogue;
mod copy;
mod fault;
mod ocsp;
mod responder;
mod sign;
mod store;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use certus_pki::{Sha256, SpiffeId};
use certus_raft::MemberId;
use certus_server_core::keys::ManagerDir;
use certus_server_core::metrics::ManagerMetrics;
use certus_server_core::state::group::Managers;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::catalogue::CatalogueCache;
use self::store::ListStore;

pub use self::adopted::Supply;
pub use self::copy::WithoutSigner;
pub use self::fault::ListFault;

/// The time after its start in which every node that runs has called a manager again.
pub const NODES_RETURN_WITHIN: Duration = Duration::from_secs(35);

/// The CRLs that this manager has.
pub struct RevocationLists {
    managers: Arc<Managers>,
    dir: ManagerDir,
    metrics: ManagerMetrics,
    started: Instant,
    catalogue: CatalogueCache,
    pub store: ListStore,
    /// The number of changes of the catalogue and the store.
    pub changes: watch::Sender<u64>,
    /// The cached response to `/crl/all.pem`.
    pub all: Mutex<Option<AllLists>>,
    /// Why the last attempt to sign the due CRLs has failed.
    signing_fault: Mutex<Option<certus_pki::Diagnostic>>,
    /// The managers whose CRLs cannot be fetched now.
    away: Mutex<BTreeSet<MemberId>>,
    /// The issuers of revoked certificates whose keys are in PKCS#11 tokens, and whose CRLs were waited for.
    in_tokens: Mutex<BTreeSet<Sha256>>,
    /// The callers that are sending lists of adopted CAs.
    uploads: Mutex<BTreeSet<SpiffeId>>,
}

impl RevocationLists {
    pub fn new(managers: Arc<Managers>, dir: ManagerDir, metrics: ManagerMetrics) -> RevocationLists {
        let changes = watch::Sender::new(0);
        RevocationLists {
            store: ListStore::open(&dir, changes.clone()),
            started: Instant::now(),
            catalogue: CatalogueCache::default(),
            all: Mutex::default(),
            signing_fault: Mutex::default(),
            away: Mutex::default(),
            in_tokens: Mutex::default(),
            uploads: Mutex::default(),
            managers,
            dir,
            metrics,
            changes,
        }
    }
}

/// The response to `/crl/all.pem`.
#[derive(Clone)]
pub struct AllLists {
    /// The value of the change counter when the response was built.
    pub changes: u64,
    pub tag: String,
    /// `None` if the root's CRL is missing: clients that check the whole chain would reject every
    /// certificate.
    pub pem: Option<Bytes>,
}

impl RevocationLists {
    /// Returns the long-lived CRLs of all CAs. They are encoded once after each change.
    pub fn all_lists(&self) -> Option<AllLists> {
        let changes = *self.changes.borrow();
        let mut cached = self.all.lock();
        if cached.as_ref().is_none_or(|all| all.changes < changes) {
            let catalogue = self.last_catalogue().ok()?;
            let lists = self.served(&catalogue, false);
            let has_roots =
                self.awaited(&catalogue).all(|ca| !ca.is_root || self.store.list(&ca.key_hash).is_some());
            let pem: String = lists.iter().map(|list| list.long.to_pem()).collect();
            let tag = Sha256::of(pem.as_bytes()).to_string();
            *cached = Some(AllLists { changes, tag, pem: has_roots.then(|| pem.into()) });
        }
        cached.clone()
    }
}
