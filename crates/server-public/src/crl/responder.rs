//! The key of the delegated OCSP responder, and its certificates (RFC 6960 4.2.2.2).
//!
//! All managers derive the same key. Each issuer certifies it whenever it signs a CRL, so every manager can
//! respond for an issuer whose manager is gone. These certificates are valid for OCSP signing only, so they
//! are not recorded.

use certus_ca::{ClusterState, ListingCa};
use certus_pki::defaults::BACKDATE;
use certus_pki::{Certificate, PrivateKey, PublicKey, Signer, UnixTime, Validity};
use certus_server_core::keys::{IssuingKey, KeysError, ManagerDir, fresh_serial};
use zeroize::Zeroizing;

use super::RevocationLists;
use super::catalogue::Catalogue;

/// A PKCS#8 document (RFC 5958) with an ECPrivateKey on P-256 (RFC 5915), up to the 32 bytes of its scalar.
const P256_DOCUMENT: [u8; 35] = [
    0x30, 0x41, 0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06,
    0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x04, 0x27, 0x30, 0x25, 0x02, 0x01, 0x01, 0x04,
    0x20,
];

/// The responder keys: the cluster's first, and one more for each compromise. A retiring issuer can certify
/// no later key.
pub(super) struct ResponderKeys {
    former: Vec<PrivateKey>,
    current: PrivateKey,
}

impl ResponderKeys {
    pub(super) fn derive(dir: &ManagerDir, cluster: &ClusterState) -> Result<ResponderKeys, KeysError> {
        let cluster_key = dir.cluster_key()?;
        let derive = |compromises: usize| {
            let name = cluster.name.as_str().as_bytes();
            let salts = &cluster.salts()[..compromises];
            let scalar = cluster_key.derived_secret("certus ocsp responder", name, salts);
            let mut scalar = scalar.map_err(KeysError::Seal)?;
            // The order of P-256 begins with 32 one bits, so clearing this bit keeps the scalar below it.
            scalar[3] &= 0xfe;
            let document = Zeroizing::new([&P256_DOCUMENT[..], &scalar[..]].concat());
            PrivateKey::from_pkcs8_der(&document).map_err(KeysError::Key)
        };
        let compromises = cluster.salts().len();
        let former = (0..compromises).map(derive).collect::<Result<_, _>>()?;
        Ok(ResponderKeys { former, current: derive(compromises)? })
    }

    pub(super) fn current(&self) -> &PublicKey {
        self.current.public_key()
    }

    /// Returns the responder key that a certificate certifies, with its index. Later keys have higher
    /// indexes.
    pub(super) fn of(&self, certificate: &Certificate) -> Option<(usize, &PrivateKey)> {
        let mut keys = self.former.iter().chain([&self.current]).enumerate();
        keys.find(|(_, key)| *key.public_key() == certificate.public_key)
    }
}

/// Certifies a responder's key until `until`, or until the issuer expires.
pub(super) fn certify(
    issuing: &IssuingKey,
    key: &PublicKey,
    now: UnixTime,
    until: UnixTime,
) -> Result<Vec<u8>, KeysError> {
    let not_after = until.min(issuing.issuer.certificate().not_after);
    let validity = Validity { not_before: now.minus(BACKDATE), not_after };
    let serial = fresh_serial()?;
    issuing.key.sign(|signer| issuing.issuer.sign_ocsp_responder(key, validity, serial, signer))
}

impl RevocationLists {
    /// Stores a certificate if an issuer of the cluster signed it for one of the responder's keys.
    pub(super) fn accept_responder(&self, catalogue: &Catalogue, der: &[u8]) {
        let Ok(certificate) = Certificate::from_der(der) else { return };
        let keys = &catalogue.responder_keys;
        let has_signed = |ca: &&ListingCa| {
            certificate.authority_key_id == ca.certificate.subject_key_id
                && certificate.verify_signed_by(&ca.certificate)
        };
        let Some(ca) = catalogue.cas.iter().find(has_signed) else { return };
        if keys.of(&certificate).is_some() {
            let now = self.managers.state.agreed_time().unwrap_or_else(|| self.managers.state.now());
            let rank = |one: &Certificate| {
                (keys.of(one).map(|(number, _)| number), one.not_before <= now, one.not_before, one.not_after)
            };
            self.store.put_responder(ca.key_hash, certificate, rank);
        }
    }

    /// Returns true if an issuer has not certified the current key, or that certificate is past half its
    /// lifetime. The CRL of an issuer that is no longer shared must not outlast that certificate.
    pub(super) fn lacks_responder(&self, catalogue: &Catalogue, ca: &ListingCa, now: UnixTime) -> bool {
        let is_good = |one: &Certificate| {
            let is_young = now.secs_since(one.not_before) < one.not_after.secs_since(now);
            let is_too_short = !catalogue.shares_keys_of(ca)
                && self
                    .store
                    .list(&ca.key_hash)
                    .is_some_and(|list| Some(one.not_after) < list.long.next_update);
            let lasts = (is_young && !is_too_short) || one.not_after >= ca.certificate.not_after;
            lasts && one.not_before <= now && one.public_key == *catalogue.responder_keys.current()
        };
        !ca.is_root && !self.store.responder(&ca.key_hash).is_some_and(|one| is_good(&one))
    }
}
