//! The OCSP responder (RFC 6960): every manager responds for every issuer, from its own tables.
//!
//! `thisUpdate` is the manager's last contact with a majority, so a response never claims to be fresher than
//! the tables.

use std::sync::Arc;
use std::time::Duration;

use certus_ca::ListingCa;
use certus_ca::store::{StoreError, View};
use certus_pki::defaults::BACKDATE;
use certus_pki::ocsp::{AskedCert, OcspFailure, OcspRequest, OcspResponder, OcspStatus};
use certus_pki::{CertId, Certificate, Diagnostic, Lifetime, Sha256, UnixTime};
use certus_server_core::state::contact::Contact;

use super::RevocationLists;
use super::catalogue::Catalogue;

/// How long clients may cache a response, and so how long they may accept a revoked certificate.
const ANSWER_LIFETIME: Lifetime = Lifetime::from_minutes(10);
/// How long to wait for the responder certificate of a new issuer.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(1);

/// A signed OCSP response, and its times.
pub struct SignedStatus {
    pub der: Vec<u8>,
    pub produced_at: UnixTime,
    pub this_update: UnixTime,
    pub next_update: UnixTime,
}

impl RevocationLists {
    /// Answers an OCSP request.
    pub async fn status(&self, request: &[u8], contact: &Contact) -> Result<SignedStatus, OcspFailure> {
        let request = OcspRequest::from_der(request).map_err(|_| OcspFailure::MalformedRequest)?;
        self.signed_status(&request, contact).await.map_err(|unanswered| match unanswered {
            Unanswered::Failure(failure) => failure,
            Unanswered::Error(why) => {
                tracing::warn!(code = %why.code, %why, "an OCSP request could not be answered");
                OcspFailure::InternalError
            }
        })
    }

    async fn signed_status(
        &self,
        request: &OcspRequest,
        contact: &Contact,
    ) -> Result<SignedStatus, Unanswered> {
        let mut catalogue = self.last_catalogue().map_err(Diagnostic::from)?;
        if issuer_of(&catalogue, request).is_none() {
            // The issuer may be newer than the cached catalogue.
            catalogue = self.catalogue().map_err(Diagnostic::from)?;
        }
        let issuer = issuer_of(&catalogue, request).ok_or(OcspFailure::Unauthorized)?;
        let certificate = self.responder_of(issuer).await.ok_or(OcspFailure::TryLater)?;
        let (_, key) = catalogue.responder_keys.of(&certificate).ok_or(OcspFailure::TryLater)?;
        let state = &self.managers.state;
        // Without a leader, a clock that was not found wrong is the best there is.
        let now = state.agreed_time().or_else(|| state.check_clock().ok().map(|()| state.now()));
        let now = now.ok_or(OcspFailure::TryLater)?;
        let statuses = state.read(|view| {
            let statuses = request.certs.iter().map(|cert| status_of(view, issuer.key_hash, cert));
            statuses.collect::<Result<Vec<_>, _>>()
        });
        let statuses = statuses.map_err(Diagnostic::from)?;
        // A revocation is final, so reporting it needs no contact with a majority.
        let is_final = statuses.iter().all(|status| matches!(status, OcspStatus::Revoked { .. }));
        let confirmed_at = || contact.known_at(now).filter(|_| self.require_complete(&catalogue).is_ok());
        let known_at = if is_final { Some(now) } else { confirmed_at() };
        let times =
            times(known_at, now).filter(|_| certificate.not_after > now).ok_or(OcspFailure::TryLater)?;
        let responder = OcspResponder { certificate: &certificate.der, key };
        let chain = catalogue.chains.get(&issuer.key_hash).map_or(&[][..], Vec::as_slice);
        let der =
            responder.answer_with_chain(request, &statuses, times, now, chain).map_err(Diagnostic::from)?;
        Ok(SignedStatus { der, produced_at: now, this_update: times.0, next_update: times.1 })
    }

    /// Returns the responder's certificate, after a short wait if it is being signed or copied.
    async fn responder_of(&self, issuer: &ListingCa) -> Option<Arc<Certificate>> {
        let mut changes = self.changes.subscribe();
        let arrived = async {
            while self.store.responder(&issuer.key_hash).is_none() && changes.changed().await.is_ok() {}
        };
        let _ = tokio::time::timeout(CERTIFIED_WITHIN, arrived).await;
        self.store.responder(&issuer.key_hash)
    }
}

/// Finds the issuer of a request. A response has one signature, so all certificates must have the same
/// issuer.
fn issuer_of<'a>(catalogue: &'a Catalogue, request: &OcspRequest) -> Option<&'a ListingCa> {
    let mut issuers = catalogue.cas.iter().filter(|ca| !ca.is_root);
    issuers.find(|ca| request.certs.iter().all(|cert| cert.is_issued_by(&ca.certificate)))
}

fn status_of(view: &dyn View, issuer: Sha256, cert: &AskedCert) -> Result<OcspStatus, StoreError> {
    let Some(serial) = cert.serial() else { return Ok(OcspStatus::Unknown) };
    let id = CertId { issuer, serial };
    Ok(match certus_ca::revocation(view, &id)? {
        Some(revoked) => OcspStatus::Revoked { at: revoked.at, reason: revoked.reason },
        None if certus_ca::cert(view, &id)?.is_some() => OcspStatus::Good,
        None if certus_ca::service_cert(view, &id)?.is_some() => OcspStatus::Good,
        None => OcspStatus::Unknown,
    })
}

/// Returns `thisUpdate` and `nextUpdate` for a status that was correct at `known_at`; `None` if that response
/// has expired.
fn times(known_at: Option<UnixTime>, now: UnixTime) -> Option<(UnixTime, UnixTime)> {
    let times = known_at.map(|at| (at.minus(BACKDATE), at.plus(ANSWER_LIFETIME)));
    times.filter(|(_, next_update)| *next_update > now)
}

/// Why an OCSP request gets no signed response.
enum Unanswered {
    Failure(OcspFailure),
    Error(Diagnostic),
}

impl From<OcspFailure> for Unanswered {
    fn from(failure: OcspFailure) -> Unanswered {
        Unanswered::Failure(failure)
    }
}

impl From<Diagnostic> for Unanswered {
    fn from(why: Diagnostic) -> Unanswered {
        Unanswered::Error(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_expires_ten_minutes_after_the_last_contact() {
        let now = UnixTime::from_secs(1_800_000_000);
        let ago = |minutes| Some(now.minus(Lifetime::from_minutes(minutes)));
        let left = |known_at| times(known_at, now).map(|(_, next_update)| next_update.secs_since(now));
        assert_eq!([ago(0), ago(9), ago(10), None].map(left), [Some(600), Some(60), None, None]);
    }
}
