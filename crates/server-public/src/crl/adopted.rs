//! The CRLs of adopted CAs whose keys the cluster lacks. An operator supplies them, and workers return them after a restore.

use certus_ca::ListingCa;
use certus_ca::journal::recent_restores;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::renewal::overdue_at;
use certus_pki::{CertId, Crl, RevokedCert, Serial, Sha256, SpiffeId, error_code};
use certus_server_core::issuing::error::MaintenanceError;
use certus_server_core::state::replicated_state::StateError;

use super::RevocationLists;
use super::catalogue::Catalogue;
use super::store::SignedList;

/// How a list reaches the managers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Supply {
    /// An operator adds it. It must be current, and have every revocation.
    Added,
    /// A worker returns it after a restore. It must lose no revocation of the published list. If it has expired, programs refuse that
    /// CA's certificates, as they did before the restore.
    Returned,
}

/// A caller's one upload.
pub struct Upload<'a>(&'a RevocationLists, SpiffeId);

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        self.0.uploads.lock().remove(&self.1);
    }
}

fn lacks_key(ca: &ListingCa) -> bool {
    ca.adopted_after.is_some() && ca.is_frozen
}

impl RevocationLists {
    /// Returns true for the adopted root while a CA below it has no CRL. Workers deliver that root only with its list, and
    /// OpenVPN would accept every certificate of that CA.
    pub(super) fn is_withheld(&self, catalogue: &Catalogue, ca: &ListingCa) -> bool {
        ca.adopted_after.is_some()
            && ca.certificate.issuer_der == ca.certificate.subject_der
            && catalogue
                .cas
                .iter()
                .any(|other| lacks_key(other) && self.store.list(&other.key_hash).is_none())
    }

    /// Returns the CAs whose CRL is missing, lacks a revocation, or is in the last third of its lifetime, each with that reason.
    pub fn adopted_due(&self) -> Result<Vec<String>, Diagnostic> {
        let catalogue = self.last_catalogue()?;
        let now = self.managers.state.now();
        let mut due = Vec::new();
        for ca in self.without_key(&catalogue)? {
            let Some(list) = self.store.list(&ca.key_hash) else {
                due.push(format!("{}: no CRL", ca.certificate.subject));
                continue;
            };
            let unlisted = self.first_valid(ca, certus_ca::unlisted(ca, &list.long))?;
            let why = match list.long.next_update.filter(|end| *end < ca.certificate.not_after) {
                Some(end) if end < now => Some(format!("expired at {end}")),
                Some(end) if overdue_at(list.long.this_update, end) <= now => {
                    Some(format!("expires at {end}"))
                }
                _ => unlisted.map(|(_, name)| format!("lacks {name}")),
            };
            due.extend(why.map(|why| format!("{}: {why}", ca.certificate.subject)));
        }
        Ok(due)
    }

    /// Returns the CAs that need lists from an operator. After the trust has ended, the last lists are final: their records are
    /// gone, so nothing would show that a later one lacks a revocation.
    fn without_key<'a>(&self, catalogue: &'a Catalogue) -> Result<Vec<&'a ListingCa>, StateError> {
        let adopted = self.managers.state.read(|view| certus_ca::adopted_ca(view))?;
        Ok(catalogue.cas.iter().filter(|ca| adopted.is_some() && lacks_key(ca)).collect())
    }

    /// Returns the CAs whose newest lists a recent restore may have lost.
    pub fn returnable(&self) -> Result<Vec<Sha256>, MaintenanceError> {
        let (catalogue, state) = (self.catalogue()?, &self.managers.state);
        let restores =
            state.read(|view| recent_restores(view, state.now())).map_err(MaintenanceError::State)?;
        if restores.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self
            .without_key(&catalogue)
            .map_err(MaintenanceError::State)?
            .iter()
            .map(|ca| ca.key_hash)
            .collect())
    }

    /// Allows each caller one upload at a time, which bounds the memory that it can take.
    pub fn begin_upload(&self, caller: &SpiffeId) -> Result<Upload<'_>, Diagnostic> {
        let is_first = self.uploads.lock().insert(caller.clone());
        is_first.then(|| Upload(self, caller.clone())).ok_or_else(|| {
            Diagnostic::new(error_code::UNAVAILABLE, format!("{caller} is already sending CRLs"))
                .hint("try again when it has finished")
        })
    }

    /// Returns those of `lists` that such a CA has signed.
    ///
    /// # Errors
    /// One of them has expired, is older than the published one, or lacks a revocation.
    pub fn check_adopted(&self, lists: Vec<Crl>, supply: Supply) -> Result<Vec<SignedList>, Diagnostic> {
        let catalogue = self.catalogue()?;
        let cas = self.without_key(&catalogue)?;
        let mut accepted = Vec::new();
        for list in lists {
            let Some(ca) = cas.iter().find(|ca| list.check_signed_by(&ca.certificate).is_ok()) else {
                continue;
            };
            let refused = |why: &str| {
                Diagnostic::new(
                    error_code::LIST_MISSING,
                    format!("the CRL of {} {why}", ca.certificate.subject),
                )
            };
            let now = self.managers.state.now();
            let at = if supply == Supply::Returned { now.min(list.this_update) } else { now };
            list.check_current(at)?;
            if !list.is_for_all() {
                return Err(refused("is a delta CRL, or covers only a part of its certificates"));
            }
            let last = self.store.list(&ca.key_hash);
            let is_published = |serial| last.as_ref().is_some_and(|last| last.long.entry(serial).is_some());
            let lacking = certus_ca::unlisted(ca, &list)
                .filter(|one| supply == Supply::Added || is_published(&one.serial));
            if let Some((serial, name)) = self.first_valid(ca, lacking)? {
                let why =
                    refused("lacks a revocation").fact("certificate", format!("{name}, serial {serial}"));
                return Err(why.hint("revoke it at that CA too, and sign a new CRL"));
            }
            let new = SignedList::new(ca.key_hash, list, None)
                .ok_or_else(|| refused("has a CRL number above 64 bits"))?;
            if let Some(last) = last.filter(|last| last.number >= new.number && last.long != new.long) {
                let why = refused("is not newer than the published one")
                    .compared(format!("a CRL number above {}", last.number), new.number);
                return Err(why.hint("sign it again, or raise the number in the CA's file `crlnumber`: the import may have used one"));
            }
            accepted.push(new);
        }
        Ok(accepted)
    }

    /// Returns the serial number and the name of the first of `revoked` that has not expired. One that was only ever an entry of
    /// a list may have expired.
    fn first_valid<'a>(
        &self,
        ca: &ListingCa,
        revoked: impl Iterator<Item = &'a RevokedCert>,
    ) -> Result<Option<(Serial, String)>, StateError> {
        let state = &self.managers.state;
        for revoked in revoked {
            let cert = CertId { issuer: ca.key_hash, serial: revoked.serial };
            let record = state.read(|view| certus_ca::adopted_cert(view, &cert))?;
            if let Some(record) =
                record.filter(|record| !record.name.is_empty() && state.now() <= record.not_after)
            {
                return Ok(Some((revoked.serial, record.name)));
            }
        }
        Ok(None)
    }
}
