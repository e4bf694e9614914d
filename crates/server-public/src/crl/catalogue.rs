//! A cache of the CAs that have CRLs, with their revocations.
//!
//! The tables are scanned after a change of trust, never for an unauthenticated request.

use std::collections::HashMap;
use std::sync::Arc;

use certus_ca::store::{StoreError, View};
use certus_ca::{ClusterState, IssuerView, ListingCa, Restore, RootRecord, journal};
use certus_pki::{CertId, Sha256, UnixTime};
use certus_server_core::issuing::error::MaintenanceError;
use parking_lot::{Mutex, RwLock};

use super::RevocationLists;
use super::responder::ResponderKeys;

/// The maximum age of a catalogue: CAs and revocations expire without a change of the tables.
const FRESH_SECS: u64 = 15;

/// The CAs whose CRLs are served.
pub struct Catalogue {
    pub cas: Vec<ListingCa>,
    pub(super) responder_keys: ResponderKeys,
    /// For each issuer's key hash, the chain from its OCSP responder to the roots.
    pub(super) chains: HashMap<Sha256, Vec<Vec<u8>>>,
    /// The certificates in the reports that an admin has rejected.
    pub(super) rejected: Vec<CertId>,
    /// True after a restore or recovery, while workers are expected and none has returned its journal.
    pub(super) awaits_workers: bool,
    /// True after a recovery, until an operator has repeated the lost changes.
    pub(super) is_recovered: bool,
    source: Source,
    read_at: UnixTime,
}

/// The few rows that show whether a catalogue is stale. Each revocation changes the epoch in `cluster`.
#[derive(PartialEq)]
struct Source {
    cluster: ClusterState,
    roots: Vec<RootRecord>,
    issuers: Vec<IssuerView>,
    restore: Option<Restore>,
}

/// The last catalogue.
#[derive(Default)]
pub(super) struct CatalogueCache {
    last: RwLock<Option<Arc<Catalogue>>>,
    /// Held while the tables are read, so that an older catalogue never replaces a newer one.
    reading: Mutex<()>,
}

impl Catalogue {
    pub(super) fn cluster(&self) -> &ClusterState {
        &self.source.cluster
    }

    /// Returns the restore or recovery that began the current generation.
    pub(super) fn restore(&self) -> Option<&Restore> {
        self.source.restore.as_ref()
    }

    pub(super) fn is_fresh(&self, now: UnixTime) -> bool {
        now.secs_since(self.read_at).unsigned_abs() < FRESH_SECS
    }

    pub(super) fn ca(&self, key_hash: &Sha256) -> Option<&ListingCa> {
        self.cas.iter().find(|ca| ca.key_hash == *key_hash)
    }

    /// Returns true for a recorded CA that no longer needs a CRL.
    pub(super) fn has_ended(&self, key_hash: &Sha256) -> bool {
        let Source { roots, issuers, .. } = &self.source;
        let is_on_record = roots.iter().any(|root| root.key_hash == *key_hash)
            || issuers.iter().any(|issuer| issuer.key_hash == *key_hash);
        is_on_record && self.ca(key_hash).is_none()
    }

    /// Returns true if managers share the keys of such issuers now.
    pub(super) fn shares_keys_of(&self, issuer: &ListingCa) -> bool {
        issuer.for_services || self.source.roots.iter().any(|root| root.active && !root.is_offline())
    }

    /// Returns true for a root whose key is not in the cluster.
    pub fn is_offline_root(&self, key_hash: &Sha256) -> bool {
        self.source.roots.iter().any(|root| root.key_hash == *key_hash && root.is_offline())
    }
}

impl Source {
    fn read(view: &dyn View, now: UnixTime) -> Result<Option<Source>, StoreError> {
        let Some(cluster) = certus_ca::cluster_state(view)? else { return Ok(None) };
        // Ignore `last_at`, which changes with every command.
        let cluster = ClusterState { last_at: cluster.founded_at, ..cluster };
        Ok(Some(Source {
            cluster,
            roots: certus_ca::all_roots(view)?,
            issuers: certus_ca::all_issuers(view, now)?,
            restore: journal::last_restore(view)?.filter(|restore| !restore.is_drill),
        }))
    }
}

impl RevocationLists {
    /// Returns the catalogue for the present state of the tables.
    pub(super) fn catalogue(&self) -> Result<Arc<Catalogue>, MaintenanceError> {
        let _one_at_a_time = self.catalogue.reading.lock();
        let state = &self.managers.state;
        let now = state.agreed_time().unwrap_or_else(|| state.now());
        let source = state.read(|view| Source::read(view, now)).map_err(MaintenanceError::State)?;
        let source = source.ok_or(MaintenanceError::NoIdentity)?;
        let last = self.catalogue.last.read().clone();
        let is_fresh = |last: &&Arc<Catalogue>| last.source == source && last.is_fresh(now);
        if let Some(last) = last.as_ref().filter(is_fresh) {
            return Ok(last.clone());
        }
        // If the tables changed after `source` was read, the next call reads them again.
        let cas = state.scan(|view| certus_ca::listing_cas(view, now)).map_err(MaintenanceError::State)?;
        let reports = state.read(|view| journal::reports(view)).map_err(MaintenanceError::State)?;
        let rejected = reports.iter().filter(|one| !one.counts).flat_map(|one| &one.report.revocations);
        let rejected = rejected.map(|one| one.cert).collect();
        let responder_keys =
            ResponderKeys::derive(&self.dir, &source.cluster).map_err(MaintenanceError::Keys)?;
        let chains = state.read(|view| {
            let chain =
                |ca: &ListingCa| Ok((ca.key_hash, certus_ca::issuer_chain(view, &ca.certificate.der)?));
            cas.iter().filter(|ca| !ca.is_root).map(chain).collect()
        });
        let chains = chains.map_err(MaintenanceError::State)?;
        let unheard = source.restore.as_ref().filter(|restore| restore.witnesses.is_empty());
        let away = unheard.map(|restore| state.scan(|view| journal::not_returned(view, restore)));
        let awaits_workers =
            away.transpose().map_err(MaintenanceError::State)?.is_some_and(|away| !away.is_empty());
        let is_recovered = state.read(|view| journal::is_recovered(view)).map_err(MaintenanceError::State)?;
        let catalogue = Arc::new(Catalogue {
            cas,
            responder_keys,
            chains,
            rejected,
            awaits_workers,
            is_recovered,
            source,
            read_at: now,
        });
        *self.catalogue.last.write() = Some(catalogue.clone());
        if last.is_none_or(|last| last.cas != catalogue.cas || last.awaits_workers != awaits_workers) {
            self.changes.send_modify(|count| *count += 1);
        }
        Ok(catalogue)
    }

    /// Returns the last catalogue without reading the tables. [`keep`](Self::keep) replaces it after each
    /// change.
    pub fn last_catalogue(&self) -> Result<Arc<Catalogue>, MaintenanceError> {
        let last = self.catalogue.last.read().clone();
        last.map_or_else(|| self.catalogue(), Ok)
    }
}
