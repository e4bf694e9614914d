//! CRLs (RFC 5280) and OCSP for external clients, such as nginx.
//!
//! The leader signs the CRLs of the root and of the issuers whose keys are in the log. Each manager signs those of its
//! other issuers. Managers copy each other's CRLs, so that each has
//! them all. Nodes do not use them, because managers push revocations to nodes.

mod adopted;
pub(crate) mod answer;
pub(crate) mod catalogue;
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
use parking_lot::Mutex;
use tokio::sync::watch;

pub(crate) use self::adopted::Supply;
use self::catalogue::CatalogueCache;
pub(crate) use self::copy::WithoutSigner;
pub(crate) use self::fault::ListFault;
use self::store::ListStore;
use crate::keys::ManagerDir;
use crate::metrics::ManagerMetrics;
use crate::state::group::Managers;

/// The time after its start in which every node that runs has called a manager again.
pub(crate) const NODES_RETURN_WITHIN: Duration = Duration::from_secs(35);

/// The CRLs that this manager has.
pub(crate) struct RevocationLists {
    managers: Arc<Managers>,
    dir: ManagerDir,
    metrics: ManagerMetrics,
    started: Instant,
    catalogue: CatalogueCache,
    pub(crate) store: ListStore,
    /// The number of changes of the catalogue and the store.
    pub(crate) changes: watch::Sender<u64>,
    /// The cached response to `/crl/all.pem`.
    pub(crate) all: Mutex<Option<AllLists>>,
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
    pub(crate) fn new(managers: Arc<Managers>, dir: ManagerDir, metrics: ManagerMetrics) -> RevocationLists {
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
pub(super) struct AllLists {
    /// The value of the change counter when the response was built.
    pub(crate) changes: u64,
    pub(crate) tag: String,
    /// `None` if the root's CRL is missing: clients that check the whole chain would reject every
    /// certificate.
    pub(crate) pem: Option<Bytes>,
}
