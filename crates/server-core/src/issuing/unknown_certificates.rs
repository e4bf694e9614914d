//! Certificates with a valid signature that are not on record: issued after the backup from which the cluster
//! was restored.
//!
//! Local to this manager, and never replicated. A call with such a certificate is a request for approval: an
//! admin records or revokes it (`api/restored.rs`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use certus_ca::store::{StoreError, View};
use certus_ca::{IssueReason, UnrecordedCert};
use certus_pki::{CertId, Lifetime, Peer, Role, Serial, Sha256, UnixTime};
use parking_lot::{Mutex, MutexGuard};

use super::kept_reports::KeptReports;

/// The maximum number of tracked certificates: a whole fleet may have renewed after the backup. The least
/// recently seen certificate is evicted first.
const SEEN_MAX: usize = 20_000;
/// The record of a younger certificate may not have reached this manager yet, so there is no warning.
const RECORDED_WITHIN_SECS: i64 = 60;
/// A node may still call with its former certificate for this long after it has got a new one.
const CALLS_UNDER_WAY: Lifetime = Lifetime::from_secs(2);

/// The unrecorded certificates that callers have presented.
#[derive(Default)]
pub struct UnknownCertificates {
    seen: Mutex<BTreeMap<CertId, Seen>>,
    /// The revocations and issuers that nodes report and the record lacks.
    pub kept: KeptReports,
}

/// A certificate that is not on record, and its calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    pub cert: UnrecordedCert,
    /// SHA-256 of the certificate.
    pub fingerprint: Sha256,
    /// The chain that the holder presented, leaf first.
    pub chain: Arc<[Vec<u8>]>,
    pub address: IpAddr,
    pub first_seen: UnixTime,
    pub last_seen: UnixTime,
    warned: bool,
}

/// The result of looking up a certificate in the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnRecord {
    Yes,
    /// The certificate is so new that its record may not have reached this manager.
    PerhapsSoon,
    No,
}

impl UnknownCertificates {
    /// Checks whether the certificate of `peer` is on record. Only a cluster that was restored from a backup
    /// can lack a record.
    pub fn standing(
        view: &dyn View,
        peer: &Peer,
        chain: &[Vec<u8>],
        now: UnixTime,
    ) -> Result<OnRecord, StoreError> {
        let is_known = peer.identity.is_none() || certus_ca::cert(view, &peer.cert)?.is_some();
        if is_known || certus_ca::cluster_state(view)?.is_none() {
            return Ok(OnRecord::Yes);
        }
        let leaf = chain.first().and_then(|der| certus_pki::Certificate::from_der(der).ok());
        let issued_at = leaf.map(|leaf| leaf.not_before.plus(certus_pki::defaults::BACKDATE));
        let young = issued_at.is_some_and(|at| now.secs_since(at) < RECORDED_WITHIN_SECS);
        Ok(if young { OnRecord::PerhapsSoon } else { OnRecord::No })
    }

    /// Tracks a caller whose certificate is not on record. Returns true if a warning is due, which happens
    /// once for each certificate.
    pub fn note(
        &self,
        peer: &Peer,
        chain: &Arc<[Vec<u8>]>,
        standing: OnRecord,
        address: IpAddr,
        now: UnixTime,
    ) -> bool {
        let Some(node) = peer.identity.clone() else { return false };
        let warned = standing == OnRecord::No;
        let mut seen = self.lock();
        if let Some(known) = seen.get_mut(&peer.cert) {
            known.address = address;
            known.last_seen = now;
            return warned && !std::mem::replace(&mut known.warned, true);
        }
        if seen.len() >= SEEN_MAX {
            let oldest = seen.values().min_by_key(|seen| seen.last_seen).map(|seen| seen.cert.cert);
            oldest.map(|oldest| seen.remove(&oldest));
        }
        let key_hash = peer.key_hash;
        let not_after = peer.not_after;
        let cert = UnrecordedCert { cert: peer.cert, node, key_hash, not_after };
        let fingerprint = peer.fingerprint;
        let first_seen = now;
        let last_seen = now;
        seen.insert(
            peer.cert,
            Seen { cert, fingerprint, chain: chain.clone(), address, first_seen, last_seen, warned },
        );
        warned
    }

    /// Returns the certificates that are valid, in use, and still not on record.
    pub fn list(&self, view: &dyn View, now: UnixTime) -> Result<Vec<Seen>, StoreError> {
        let all: Vec<Seen> = self.lock().values().cloned().collect();
        let backup_at = certus_ca::journal::last_restore(view)?.map(|restore| restore.data_at);
        let mut left = Vec::new();
        for seen in all {
            // Its holder has joined again, and calls with the new certificate.
            // An operator's renewal may be from the key that this one has replaced.
            let record = certus_ca::node(view, &seen.cert.node)?;
            // A token is for a replacement, and nothing has revoked an operator's former key. Peers still accept it.
            let is_by_token = record.as_ref().is_some_and(|record| {
                record.identity.role == Role::Client
                    && record.admitted_by.is_some()
                    && seen.first_seen <= record.admitted_at
            });
            let may_have_joined = record.is_none_or(|record| {
                record.identity.role != Role::Client || seen.first_seen < record.admitted_at
            });
            let is_replaced = certus_ca::latest_cert(view, &seen.cert.node)?.is_some_and(|newest| {
                let has_joined = newest.how != IssueReason::Renewed;
                // A worker calls, is refused and joins again within one second.
                let is_at_once = has_joined
                    && seen.cert.node.role == Role::Worker
                    && seen.first_seen == newest.issued_at
                    && backup_at.is_some_and(|at| at < newest.issued_at);
                (may_have_joined || has_joined)
                    && (seen.first_seen < newest.issued_at || is_at_once)
                    && seen.last_seen <= newest.issued_at.plus(CALLS_UNDER_WAY)
            });
            let is_over =
                seen.cert.not_after < now || certus_ca::revocation(view, &seen.cert.cert)?.is_some();
            if (is_by_token || !is_replaced) && !is_over && certus_ca::cert(view, &seen.cert.cert)?.is_none()
            {
                left.push(seen);
            }
        }
        left.sort_by_key(|seen| (seen.cert.node.clone(), seen.first_seen));
        Ok(left)
    }

    /// Finds the certificate with this serial.
    pub fn find(&self, serial: &Serial) -> Option<UnrecordedCert> {
        self.lock().values().find(|seen| seen.cert.cert.serial == *serial).map(|seen| seen.cert.clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<CertId, Seen>> {
        self.seen.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use certus_pki::KeyType;

    fn peer(number: u16) -> Peer {
        let mut random = [0x11; 16];
        random[..2].copy_from_slice(&number.to_be_bytes());
        Peer {
            identity: Some(format!("spiffe://prod/worker/w{number}").parse().unwrap()),
            subject: String::new(),
            sans: Vec::new(),
            cert: CertId { issuer: Sha256::of(b"issuer"), serial: Serial::from_random(random) },
            key_hash: Sha256::of(b"key"),
            key_type: KeyType::P256,
            fingerprint: Sha256::of(&number.to_be_bytes()),
            not_after: UnixTime::from_secs(1_000_000),
            root: Sha256::of(b"root"),
            chain_not_after: UnixTime::from_secs(1_000_000),
            expired: false,
        }
    }

    #[test]
    fn i6_unrecorded_certificates_are_noted_once_and_within_bounds() {
        let unknown = UnknownCertificates::default();
        let address = IpAddr::from([127, 0, 0, 1]);
        let chain = Arc::default();
        let at = |secs: i64| UnixTime::from_secs(secs);
        assert!(!unknown.note(&peer(0), &chain, OnRecord::PerhapsSoon, address, at(1)));
        for warn in [true, false] {
            assert_eq!(unknown.note(&peer(0), &chain, OnRecord::No, address, at(5)), warn, "once");
        }
        for number in 1..=20_000 {
            assert!(unknown.note(&peer(number), &chain, OnRecord::No, address, at(10 + i64::from(number))));
        }
        assert_eq!(unknown.lock().len(), SEEN_MAX);
        assert_eq!(unknown.find(&peer(0).cert.serial), None, "the oldest is forgotten");
        let store = certus_ca::store::MemStore::default();
        let listed = unknown.list(&store, at(30_000)).unwrap();
        assert_eq!(listed.len(), SEEN_MAX);
        assert!(unknown.list(&store, at(1_000_001)).unwrap().is_empty(), "expired ones are left out");
        assert_eq!(unknown.find(&peer(7).cert.serial).unwrap().node, peer(7).identity.unwrap());
    }
}
