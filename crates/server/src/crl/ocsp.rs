//! OCSP: every manager answers for every issuer, with a key that each issuer certified for that (RFC 6960 4.2.2.2).
//!
//! These certificates identify nobody and are accepted for nothing else, so they are on no record.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use certus_ca::ListingCa;
use certus_pki::defaults::BACKDATE;
use certus_pki::diagnostic::Explain;
use certus_pki::ocsp::{OcspFailure, OcspRequest, OcspResponder, OcspStatus};
use certus_pki::{
    CertId, Certificate, Diagnostic, KeyType, Lifetime, PrivateKey, PublicKey, Sha256, Signer, UnixTime,
    Validity,
};
use parking_lot::Mutex;

use super::RevocationLists;
use crate::issuing::keys::fresh_serial;
use crate::raft::MemberId;
use crate::state::replicated_state::StateError;

/// Renewed when half of it is over.
const RESPONDER_LIFETIME: Lifetime = Lifetime::from_days(30);
/// A manager that did not certify the key is asked again after this.
const ASKED_EVERY: Duration = Duration::from_secs(60);
/// How long clients may use an answer again: a revoked certificate can be accepted for so long.
const ANSWER_LIFETIME: Lifetime = Lifetime::from_minutes(10);

/// This manager's key for answers, and its certificates.
#[derive(Default)]
pub(super) struct Responder {
    /// Made at the first use, and never stored.
    key: OnceLock<PrivateKey>,
    /// By the key of the issuer.
    certificates: Mutex<HashMap<Sha256, Certificate>>,
    /// When each manager was asked for certificates last.
    asked: Mutex<HashMap<MemberId, Instant>>,
}

impl Responder {
    fn key(&self) -> Option<&PrivateKey> {
        if let Some(key) = self.key.get() {
            return Some(key);
        }
        let key = PrivateKey::generate(KeyType::P256).ok()?;
        Some(self.key.get_or_init(|| key))
    }

    /// Whether a certificate of this issuer will be needed soon.
    fn lacks(&self, issuer: &Sha256, now: UnixTime) -> bool {
        let half = Lifetime::from_secs(RESPONDER_LIFETIME.secs() / 2);
        let certificates = self.certificates.lock();
        certificates.get(issuer).is_none_or(|one| one.not_before.plus(half) <= now)
    }
}

impl RevocationLists {
    /// This manager's key, if it needs certificates of the issuers of another manager.
    pub(super) fn ocsp_key_for(&self, member: MemberId) -> Option<Vec<u8>> {
        let state = &self.managers.state;
        let now = state.now();
        let read = state.read(|view| Ok((certus_ca::managers(view)?, certus_ca::issuers(view)?)));
        let (managers, issuers) = read.ok()?;
        let manager = managers.into_iter().find(|manager| manager.member == member)?;
        // An issuer that was signed ahead signs nothing yet.
        let is_used = |issuer: &Sha256| {
            let record = issuers.iter().find(|record| record.key_hash == *issuer);
            record.is_some_and(|record| record.active && record.not_after >= now)
        };
        let lacks = manager.issuers.iter().any(|issuer| is_used(issuer) && self.ocsp.lacks(issuer, now));
        let mut asked = self.ocsp.asked.lock();
        if !lacks || asked.get(&member).is_some_and(|last| last.elapsed() < ASKED_EVERY) {
            return None;
        }
        asked.insert(member, Instant::now());
        Some(self.ocsp.key()?.public_key().spki_der().to_vec())
    }

    /// Takes certificates that other managers' issuers signed.
    pub(super) fn take_ocsp_certificates(&self, certificates: Vec<Vec<u8>>) {
        let Some(own) = self.ocsp.key().map(|key| key.public_key().hash()) else { return };
        let state = &self.managers.state;
        let issuers = state.read(|view| certus_ca::active_issuers(view, state.now())).unwrap_or_default();
        for certificate in certificates.iter().filter_map(|der| Certificate::from_der(der).ok()) {
            let issuer = issuers.iter().find(|issuer| certificate.verify_signed_by(issuer));
            if let Some(issuer) = issuer.filter(|_| certificate.key_hash() == own) {
                self.ocsp.certificates.lock().insert(issuer.key_hash(), certificate);
            }
        }
    }

    /// Certifies this manager's key by its own issuers.
    pub(super) fn certify_own_responder(&self) {
        let now = self.managers.state.now();
        let Some(key) = self.ocsp.key().map(|key| key.public_key().spki_der().to_vec()) else { return };
        let own = self.own_issuers().unwrap_or_default();
        if own.iter().any(|issuer| self.ocsp.lacks(&issuer.key_hash, now)) {
            let certificates = self.certify_responder(&key);
            self.take_ocsp_certificates(certificates);
        }
    }

    /// Certifies a manager's key by each issuer of this one.
    pub(super) fn certify_responder(&self, spki: &[u8]) -> Vec<Vec<u8>> {
        let certify = |ca: &ListingCa| {
            let now = self.managers.state.now();
            let cluster = self.managers.state.read(|view| certus_ca::cluster(view)).ok().flatten()?;
            let (issuer, key) = self.key_of(&cluster, ca).ok().flatten()?;
            let mut validity = Validity::starting(now, RESPONDER_LIFETIME);
            validity.not_after = validity.not_after.min(ca.certificate.not_after);
            let public_key = PublicKey::from_spki_der(spki).ok()?;
            issuer.sign_ocsp_responder(&public_key, validity, fresh_serial().ok()?, &key).ok()
        };
        self.own_issuers().unwrap_or_default().iter().filter_map(certify).collect()
    }

    /// The issuers whose key is here.
    fn own_issuers(&self) -> Result<Vec<ListingCa>, StateError> {
        let state = &self.managers.state;
        let mut cas = state.scan(|view| certus_ca::listing_cas(view, state.now()))?;
        let own = &self.managers.own;
        cas.retain(|ca| {
            self.dir.has_issuer_key(&ca.key_hash) || (ca.for_services && ca.manager.as_ref() == Some(own))
        });
        Ok(cas)
    }

    /// Answers an OCSP request.
    pub(super) fn status(&self, request: &[u8]) -> Vec<u8> {
        let Ok(request) = OcspRequest::from_der(request) else {
            return OcspFailure::MalformedRequest.to_der();
        };
        match self.signed_status(&request) {
            Ok(answer) => answer,
            Err(Unanswered::Failure(failure)) => failure.to_der(),
            Err(Unanswered::Error(why)) => {
                tracing::warn!(code = %why.code, %why, "an OCSP request could not be answered");
                OcspFailure::InternalError.to_der()
            }
        }
    }

    fn signed_status(&self, request: &OcspRequest) -> Result<Vec<u8>, Unanswered> {
        let state = &self.managers.state;
        let now = state.now();
        let issuers =
            state.read(|view| certus_ca::active_issuers(view, now)).map_err(|error| error.explain())?;
        // One answer has one signature, so all certificates must have the same issuer.
        let issues_all = |ca: &&Certificate| request.certs.iter().all(|cert| cert.is_issued_by(ca));
        let issuer = issuers.iter().find(issues_all).ok_or(Unanswered::Failure(OcspFailure::Unauthorized))?;
        let certificate = self.ocsp.certificates.lock().get(&issuer.key_hash()).cloned();
        // Its manager was away since this one started.
        let certificate = certificate.filter(|certificate| certificate.not_after > now);
        let certificate = certificate.ok_or(Unanswered::Failure(OcspFailure::TryLater))?;
        let key = self.ocsp.key().ok_or(Unanswered::Failure(OcspFailure::InternalError))?;
        let statuses = state.read(|view| {
            let status = |cert: &certus_pki::ocsp::AskedCert| {
                let Some(serial) = cert.serial() else { return Ok(OcspStatus::Unknown) };
                let id = CertId { issuer: issuer.key_hash(), serial };
                Ok(match certus_ca::revocation(view, &id)? {
                    Some(revoked) => OcspStatus::Revoked { at: revoked.at, reason: revoked.reason },
                    None if certus_ca::cert(view, &id)?.is_some() => OcspStatus::Good,
                    None if certus_ca::service_cert(view, &id)?.is_some() => OcspStatus::Good,
                    None => OcspStatus::Unknown,
                })
            };
            request.certs.iter().map(status).collect::<Result<Vec<_>, _>>()
        });
        let statuses = statuses.map_err(|error| error.explain())?;
        let responder = OcspResponder { certificate: &certificate.der, key };
        let times = (now.minus(BACKDATE), now.plus(ANSWER_LIFETIME));
        Ok(responder.answer(request, &statuses, times).map_err(|error| error.explain())?)
    }
}

/// Why a request has no signed answer.
enum Unanswered {
    Failure(OcspFailure),
    Error(Diagnostic),
}

impl From<Diagnostic> for Unanswered {
    fn from(why: Diagnostic) -> Unanswered {
        Unanswered::Error(why)
    }
}
