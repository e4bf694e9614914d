//! Signs CRLs. The leader signs those of the CAs whose keys are in the log, and each manager those of its other issuers.
//!
//! `certus_ca::plan_lists` decides their content. A manager without contact to a majority signs nothing,
//! because a new `thisUpdate` would claim that it knows the latest revocations. The time is the majority's, whatever this
//! manager's clock says.

use std::sync::Arc;
use std::time::Duration;

use certus_ca::{ClusterState, IssuerPurpose, ListingCa};
use certus_hsm::CaKey;
use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::Explain;
use certus_pki::{CertId, Crl, CrlPlan, Issuer, UnixTime};
use certus_server_core::issuing::error::MaintenanceError;
use certus_server_core::keys::sealing::Purpose;
use certus_server_core::keys::signing_root::{SigningRoot, active_root};
use certus_server_core::keys::{IssuingKey, KeysError};
use certus_server_core::state::contact::Contact;
use tokio::time::{Instant, sleep, sleep_until};

use super::catalogue::Catalogue;
use super::store::SignedList;
use super::{RevocationLists, responder};

/// The pause after each check, so that a burst of revocations leads to one CRL.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// How often to check for CRLs that are due because of their age.
const CHECK_EVERY: Duration = Duration::from_secs(15);
/// The backoff while a CRL cannot be signed. A manager that starts does not lead yet.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(7_500));

impl RevocationLists {
    /// Signs each CRL that is due; runs until the manager stops.
    pub async fn keep(&self, contact: &Contact) {
        let mut applied = self.managers.state.replica.applied();
        let mut failures = 0;
        loop {
            applied.mark_unchanged();
            let catalogue = self.catalogue();
            let seen = catalogue.as_ref().ok().cloned();
            let signed = catalogue.and_then(|catalogue| self.sign_due(&catalogue, contact));
            *self.signing_fault.lock() = signed.as_ref().err().map(Explain::explain);
            failures = match signed {
                Ok(true) => 0,
                Ok(false) => failures + 1,
                Err(failed) => {
                    if (failures + 1_u32).is_power_of_two() {
                        tracing::warn!(explanation = %failed.explain(), "the CRLs could not be signed");
                    }
                    failures + 1
                }
            };
            let pause = if failures == 0 { CHECK_EVERY } else { RETRY.pause(failures) };
            let changed = async {
                let mut next_check = Instant::now() + DEBOUNCE;
                while applied.changed().await.is_ok() {
                    sleep_until(next_check).await;
                    applied.mark_unchanged();
                    // Most log entries change no CRL.
                    let both = self.catalogue().ok().zip(seen.as_ref());
                    if both.is_some_and(|(catalogue, seen)| !Arc::ptr_eq(&catalogue, seen)) {
                        return;
                    }
                    next_check = Instant::now() + DEBOUNCE;
                }
                std::future::pending().await
            };
            tokio::select! {
                () = changed => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Signs each CRL that is due and whose key is here. Returns true if this manager has an up-to-date CRL
    /// of every CA that can sign.
    fn sign_due(&self, catalogue: &Catalogue, contact: &Contact) -> Result<bool, MaintenanceError> {
        let state = &self.managers.state;
        // The clock may have been corrected since the catalogue was read.
        let is_of_now = |now: &UnixTime| catalogue.is_fresh(*now);
        let now = state.agreed_time().filter(is_of_now).filter(|_| contact.is_current());
        let has_contact = now.is_some();
        // A token that fails must not hold up the lists of other keys.
        let mut signed = Ok(());
        let mut has_root = true;
        if let Some(now) = now {
            self.forget_ended(catalogue, now)?;
            for ca in catalogue.cas.iter().filter(|ca| self.is_due(catalogue, ca, now)) {
                if let Some(issuing) = self.key_of(catalogue.cluster(), ca)? {
                    match self.sign(catalogue, ca, &issuing, now) {
                        // The status reports the root's token. Every leader would fail alike, and each can still issue.
                        Err(_) if ca.is_root && issuing.key.in_memory().is_none() => has_root = false,
                        result => signed = signed.and(result),
                    }
                }
            }
        }
        let awaited = self.awaited(catalogue).count();
        self.metrics.incomplete_revocation_lists(awaited);
        signed.map_err(MaintenanceError::Keys)?;
        Ok(has_contact && has_root && awaited == 0)
    }

    fn is_due(&self, catalogue: &Catalogue, ca: &ListingCa, now: UnixTime) -> bool {
        let Some(last) = self.store.list(&ca.key_hash) else { return true };
        let is_surplus = |id: &CertId| {
            id.issuer == ca.key_hash
                && last.long.entry(&id.serial).is_some()
                && ca.revoked.iter().all(|revoked| revoked.serial != id.serial)
        };
        last.is_from_disk
            || catalogue.rejected.iter().any(is_surplus)
            || last.short.is_none()
            || self.lacks_responder(catalogue, ca, now)
            || certus_ca::list_is_due(ca, catalogue.cluster(), &last.long, now)
    }

    /// Signs the long-lived and the short-lived CRL of a CA. An issuer also certifies the OCSP responder's key.
    fn sign(
        &self,
        catalogue: &Catalogue,
        ca: &ListingCa,
        issuing: &IssuingKey,
        now: UnixTime,
    ) -> Result<(), KeysError> {
        let previous = self.store.list(&ca.key_hash).map(|last| last.number);
        let mut plans = certus_ca::plan_lists(ca, catalogue.cluster(), previous, now);
        // Either the clock is behind or the cluster's time is ahead. The list must be valid in both cases.
        if let Ok(Some(ahead)) = self.managers.state.time_ahead_of(now) {
            plans.long.next_update =
                certus_ca::plan_lists(ca, catalogue.cluster(), previous, ahead).long.next_update;
        }
        if !ca.is_root {
            // Every manager has the responder's key. A long certificate is only for issuers whose signer may be lost.
            let can_be_shared = catalogue.shares_keys_of(ca) && issuing.key.in_memory().is_some();
            let until = if can_be_shared { plans.short.next_update } else { plans.long.next_update };
            let der = responder::certify(issuing, catalogue.responder_keys.current(), now, until)?;
            self.accept_responder(catalogue, &der);
        }
        let sign = |plan: &CrlPlan| {
            let der = issuing.key.sign(|key| issuing.issuer.sign_crl(plan, key))?;
            Ok::<_, KeysError>(Crl::from_der(&der).expect("a list that was just signed can be read"))
        };
        let long = sign(&plans.long)?;
        let short = Some(sign(&plans.short)?);
        self.store.put_list(SignedList {
            ca: ca.key_hash,
            number: plans.long.number,
            long,
            short,
            is_from_disk: false,
        });
        Ok(())
    }

    /// Deletes the keys and CRLs of CAs that have ended. An unrecorded CA keeps both: it may be the next
    /// issuer, or the tables may lag behind the log.
    fn forget_ended(&self, catalogue: &Catalogue, now: UnixTime) -> Result<(), MaintenanceError> {
        for list in self.store.lists().iter().filter(|list| catalogue.ca(&list.ca).is_none()) {
            if catalogue.has_ended(&list.ca) || list.long.next_update.is_none_or(|end| end < now) {
                self.store.remove(&list.ca);
            }
        }
        self.dir
            .forget_former_issuers(&catalogue.cluster().name, |key| catalogue.has_ended(key))
            .map_err(MaintenanceError::Keys)
    }

    /// Returns the CA and its key, if this manager signs its CRLs.
    pub(super) fn key_of(
        &self,
        cluster: &ClusterState,
        ca: &ListingCa,
    ) -> Result<Option<IssuingKey>, MaintenanceError> {
        if ca.is_frozen {
            return Ok(None);
        }
        let cluster_key = self.dir.cluster_key().map_err(MaintenanceError::Keys)?;
        let issuer = Issuer::from_der(&ca.certificate.der).map_err(KeysError::Issuer);
        let issuer = issuer.map_err(MaintenanceError::Keys)?;
        let purpose = if ca.for_services { IssuerPurpose::Services } else { IssuerPurpose::Nodes };
        if !ca.is_root && !ca.is_shared {
            if !self.dir.has_issuer_key(purpose, &ca.key_hash) {
                return Ok(None);
            }
            let issuing = self.dir.issuing_key_of(purpose, &cluster.name, &cluster_key, issuer);
            return issuing.map(Some).map_err(MaintenanceError::Keys);
        }
        if !self.managers.state.replica.leads() {
            return Ok(None);
        }
        if ca.adopted_after.is_some() {
            let record = self.managers.state.read(|view| certus_ca::adopted_issuer(view, &ca.key_hash));
            let Some(record) = record.map_err(MaintenanceError::State)? else { return Ok(None) };
            let key = cluster_key.open(Purpose::AdoptedKey, &cluster.name, &ca.key_hash, &record.key_sealed);
            let key = key
                .map_err(KeysError::Seal)
                .and_then(|key| CaKey::from_document(&key).map_err(KeysError::Explained));
            return Ok(Some(IssuingKey { issuer, key: key.map_err(MaintenanceError::Keys)?.into() }));
        }
        let key = self.managers.state.read(|view| {
            let Some(signing) = active_root(view)? else { return Ok(None) };
            if ca.is_shared {
                let sealed = certus_ca::shared_key(view, &ca.key_hash)?;
                return Ok(sealed.map(|sealed| {
                    self.dir.open_shared_key(purpose, &cluster.name, &signing, &ca.key_hash, &sealed)
                }));
            }
            let root =
                certus_ca::root(view, &ca.key_hash)?.map(|record| SigningRoot::new(record, signing.data_key));
            Ok(root.map(|root| self.dir.root_key(&cluster.name, &cluster_key, &root)))
        });
        let Some(key) = key.map_err(MaintenanceError::State)? else { return Ok(None) };
        match key {
            Ok(key) => Ok(Some(IssuingKey { issuer, key })),
            // The root's last CRL is valid until the root expires.
            Err(KeysError::RootOffline { .. } | KeysError::RootNotHere { .. }) => Ok(None),
            Err(error) => Err(MaintenanceError::Keys(error)),
        }
    }
}
