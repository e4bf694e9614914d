//! Serves CRLs over gRPC: to other managers, to nodes, and to `certus cluster crl`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use certus_ca::ListingCa;
use certus_ca::journal::recent_restores;
use certus_pki::{CertId, Diagnostic, Reason, Role, SpiffeId, UnixTime, error_code};
use certus_server_core::issuing::error::MaintenanceError;
use certus_server_core::issuing::kept_reports::holder_name;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1;

use super::catalogue::Catalogue;
use super::store::SignedList;
use super::{NODES_RETURN_WITHIN, RevocationLists};

/// How long to wait for a CRL that is being signed or copied. That takes less than a second.
const SETTLED_WITHIN: Duration = Duration::from_secs(2);
/// The longest wait of a long poll.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Names the signer of a CA's CRL: nobody if the leader signs, and the issuer itself if no manager is recorded for it.
pub(super) fn signer_of(ca: &ListingCa) -> String {
    match &ca.manager {
        _ if ca.is_shared => String::new(),
        Some(manager) => manager.to_string(),
        None if ca.is_root => String::new(),
        None => ca.certificate.common_name().to_owned(),
    }
}

impl RevocationLists {
    /// Returns the CRLs of the CAs in the catalogue. Only managers get those that are withheld.
    pub fn served(&self, catalogue: &Catalogue, is_manager: bool) -> Vec<Arc<SignedList>> {
        let cas = catalogue.cas.iter().filter(|ca| is_manager || !self.is_withheld(catalogue, ca));
        cas.filter_map(|ca| self.store.list(&ca.key_hash)).collect()
    }

    /// Returns the CAs that can still sign, and whose CRL is missing, lacks a revocation, or ends before a certificate.
    pub fn awaited<'a>(&self, catalogue: &'a Catalogue) -> impl Iterator<Item = &'a ListingCa> {
        catalogue.cas.iter().filter(|ca| {
            let is_complete = |list: Arc<SignedList>| {
                certus_ca::unlisted(ca, &list.long).next().is_none()
                    && ca.signed_until <= list.long.next_update
            };
            !ca.is_frozen && !self.store.list(&ca.key_hash).is_some_and(is_complete)
        })
    }

    /// Fails while the CRLs may lack revocations that a restore or recovery has lost, and that workers are about to return.
    /// Applications then keep their last CRLs, as they do without a manager.
    pub fn require_complete(&self, catalogue: &Catalogue) -> Result<(), Diagnostic> {
        // A recovery has no approval that would end the wait.
        let is_open = catalogue.restore().is_some_and(|restore| restore.is_pending)
            || (catalogue.is_recovered && self.started.elapsed() < NODES_RETURN_WITHIN);
        if !is_open || (!catalogue.awaits_workers && self.awaited(catalogue).all(|ca| ca.is_root)) {
            return Ok(());
        }
        let message =
            "the managers were restored, and publish CRLs once a worker has returned the lost revocations";
        Err(Diagnostic::new(error_code::RESTORE_WAITS, message)
            .hint("start a worker, and try again. If none will come back: certus approve --restored"))
    }

    /// Returns the retiring issuers whose CRL is missing or lacks a revocation. The certificate of the
    /// issuer's own manager does not count: the removal revoked it, so it is always missing.
    fn outdated<'a>(&self, catalogue: &'a Catalogue) -> impl Iterator<Item = &'a ListingCa> {
        catalogue.cas.iter().filter(|ca| {
            let is_complete = |list: Arc<SignedList>| {
                certus_ca::unlisted(ca, &list.long).all(|revoked| {
                    revoked.reason == Reason::CessationOfOperation && self.is_of_manager(ca, revoked.serial)
                })
            };
            ca.is_frozen && !ca.is_root && !self.store.list(&ca.key_hash).is_some_and(is_complete)
        })
    }

    /// Returns true if the final CRL of this issuer lacks a revocation.
    pub fn is_outdated(&self, issuer: &certus_pki::Sha256) -> bool {
        self.catalogue().is_ok_and(|catalogue| self.outdated(&catalogue).any(|ca| ca.key_hash == *issuer))
    }

    /// Returns the valid certificates that are revoked, and missing in the last CRL of a removed manager.
    pub fn never_listed(&self) -> Result<Vec<v1::UnlistedRevocations>, MaintenanceError> {
        let (catalogue, state) = (self.catalogue()?, &self.managers.state);
        let managers = state.read(|view| certus_ca::all_managers(view)).map_err(MaintenanceError::State)?;
        let lost =
            Vec::from_iter(managers.into_iter().filter(|one| one.removed_at.is_some()).map(|one| one.node));
        let mut all = BTreeMap::<&SpiffeId, (Vec<v1::Issuer>, BTreeSet<String>, UnixTime)>::new();
        let reported = state.read(|view| certus_ca::journal::listed_by_report(view, state.now()));
        let reported = reported.map_err(MaintenanceError::State)?;
        for ca in self.outdated(&catalogue) {
            let manager = ca.manager.as_ref().filter(|manager| lost.contains(manager));
            // Programs refuse every certificate of an issuer that has no list.
            let Some((manager, list)) = manager.zip(self.store.list(&ca.key_hash)) else { continue };
            let issuer = v1::Issuer {
                key_hash: ca.key_hash.as_bytes().to_vec(),
                not_after: ca.certificate.not_after.secs(),
            };
            for revoked in certus_ca::unlisted(ca, &list.long) {
                let id = CertId { issuer: ca.key_hash, serial: revoked.serial };
                let found =
                    state.read(|view| Ok((certus_ca::revocation(view, &id)?, holder_name(view, &id)?)));
                let (revocation, holder) = found.map_err(MaintenanceError::State)?;
                let revocation = revocation.or_else(|| reported.iter().find(|one| one.cert == id).copied());
                let holder = holder.unwrap_or_else(|| id.serial.to_string());
                // The root's CRL ends the certificates of the managers themselves.
                let is_lost = revoked.reason == Reason::CessationOfOperation
                    && lost.iter().any(|one| one.to_string() == holder);
                if let Some(revocation) = revocation.filter(|one| state.now() <= one.not_after && !is_lost) {
                    let (issuers, holders, until) = all.entry(manager).or_default();
                    issuers.extend((!issuers.contains(&issuer)).then(|| issuer.clone()));
                    holders.insert(holder);
                    *until = revocation.not_after.max(*until);
                }
            }
        }
        let all = all.into_iter().map(|(manager, (issuers, holders, until))| v1::UnlistedRevocations {
            manager: manager.to_string(),
            issuers,
            holders: Some(certus_wire::names(holders)),
            until: until.secs(),
        });
        Ok(all.collect())
    }

    fn is_of_manager(&self, ca: &ListingCa, serial: certus_pki::Serial) -> bool {
        let id = certus_pki::CertId { issuer: ca.key_hash, serial };
        let record = self.managers.state.read(|view| certus_ca::cert(view, &id));
        record.is_ok_and(|record| record.is_some_and(|record| Some(record.node) == ca.manager))
    }

    /// Waits briefly for CRLs that are being signed or copied.
    pub async fn settle(&self) {
        let mut changes = self.changes.subscribe();
        let is_awaited = || self.catalogue().is_ok_and(|catalogue| self.awaited(&catalogue).next().is_some());
        let settled = async { while is_awaited() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(SETTLED_WITHIN, settled).await;
    }

    /// Answers the call `Cluster/RevocationLists`.
    pub async fn answer(
        &self,
        request: &v1::RevocationListsRequest,
        role: Role,
    ) -> Result<v1::RevocationListSet, MaintenanceError> {
        let is_manager = role == Role::Manager;
        let have: HashMap<&[u8], u64> = request.have.iter().map(|list| (&list.ca[..], list.number)).collect();
        let is_newer = |list: &Arc<SignedList>| {
            have.get(&list.ca.as_bytes()[..]).is_none_or(|number| *number < list.number)
        };
        if request.wait_secs == 0 {
            self.settle().await;
        } else {
            let wait = Duration::from_secs(request.wait_secs.into()).min(WAIT_MAX);
            let mut changes = self.changes.subscribe();
            let ends_wait = |catalogue: &Catalogue, ca: &ListingCa| {
                (is_manager || !self.is_withheld(catalogue, ca))
                    && self.store.list(&ca.key_hash).is_some_and(|list| is_newer(&list))
            };
            let has_newer_list = || {
                self.last_catalogue()
                    .is_ok_and(|catalogue| catalogue.cas.iter().any(|ca| ends_wait(&catalogue, ca)))
            };
            let newer_list = async { while !has_newer_list() && changes.changed().await.is_ok() {} };
            let _ = tokio::time::timeout(wait, newer_list).await;
        }
        let catalogue = self.catalogue()?;
        // A worker delivers no CRL that lacks a revocation that it knows.
        if role == Role::Client {
            self.require_complete(&catalogue)
                .map_err(|why| MaintenanceError::State(StateError::Explained(why)))?;
        }
        let lists = self.served(&catalogue, is_manager).into_iter().filter(is_newer);
        let incomplete = self.awaited(&catalogue).chain(self.outdated(&catalogue));
        let incomplete = incomplete.map(|ca| v1::IncompleteRevocationList {
            ca: ca.key_hash.as_bytes().to_vec(),
            manager: signer_of(ca),
            missing: self.store.list(&ca.key_hash).is_none(),
            retiring: ca.is_frozen,
        });
        let state = &self.managers.state;
        let restores =
            state.read(|view| recent_restores(view, state.now())).map_err(MaintenanceError::State)?;
        Ok(v1::RevocationListSet {
            generation: catalogue.cluster().epoch.generation,
            revision: catalogue.cluster().epoch.revision,
            lost_from: restores.iter().map(|restore| restore.data_at.secs()).min().unwrap_or(0),
            lost_until: restores.last().map_or(0, |restore| restore.at.secs()),
            returnable: self.returnable()?.iter().map(|ca| ca.as_bytes().to_vec()).collect(),
            lists: lists.map(|list| self.to_wire(&list, is_manager)).collect(),
            incomplete: incomplete.collect(),
        })
    }

    /// Converts a CRL to the protocol's message. Only managers get the short-lived CRL and the responder
    /// certificate.
    fn to_wire(&self, list: &SignedList, is_manager: bool) -> v1::RevocationList {
        let short = list.short.as_ref().filter(|_| is_manager);
        let responder = self.store.responder(&list.ca).filter(|_| is_manager);
        v1::RevocationList {
            ca: list.ca.as_bytes().to_vec(),
            number: list.number,
            der: list.long.der.clone(),
            short_der: short.map(|short| short.der.clone()).unwrap_or_default(),
            responder: responder.map(|responder| responder.der.clone()).unwrap_or_default(),
        }
    }
}
