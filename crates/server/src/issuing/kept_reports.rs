//! The revocations and issuers that nodes report, and that the record has lost in a restore.
//!
//! Local to this manager: nodes repeat their reports when they connect. A worker can lie, so a report changes
//! no record until an admin confirms it. Meanwhile a certificate that is reported as revoked gives no grant
//! and no renewal.

use std::collections::BTreeSet;

use certus_ca::NodeState;
use certus_ca::store::{StoreError, View};
use certus_pki::{KeptTrust, Revocation, SpiffeId, UnixTime};
use certus_wire::{KEPT_AT_ONCE, kept_from_wire, kept_to_wire, v1};
use parking_lot::Mutex;

/// The maximum number of distinct reports. Honest nodes differ only by when they were connected last, and
/// each node has one report.
const REPORTS_MAX: usize = 256;

/// The reports, each with the nodes that sent it.
#[derive(Default)]
pub(crate) struct KeptReports(Mutex<Vec<(KeptTrust, BTreeSet<SpiffeId>)>>);

impl KeptReports {
    /// Replaces the report of `node`. A malformed one counts as empty. Returns true if no other node has sent the same.
    pub(crate) fn report(&self, node: &SpiffeId, kept: &v1::KeptTrust, now: UnixTime) -> bool {
        let kept = kept_from_wire(kept).unwrap_or_default().live(now, KEPT_AT_ONCE);
        let mut reports = self.0.lock();
        reports.retain_mut(|(_, nodes)| {
            nodes.remove(node);
            !nodes.is_empty()
        });
        if let Some((_, nodes)) = reports.iter_mut().find(|(known, _)| *known == kept) {
            nodes.insert(node.clone());
        } else if !kept.is_empty() && reports.len() < REPORTS_MAX {
            reports.push((kept, BTreeSet::from([node.clone()])));
            return true;
        }
        false
    }

    /// Returns the revocations of all reports, each once.
    pub(crate) fn revocations(&self) -> Vec<Revocation> {
        let mut all: Vec<Revocation> =
            self.0.lock().iter().flat_map(|(kept, _)| kept.revocations.clone()).collect();
        all.sort_by_key(|revocation| revocation.cert);
        all.dedup_by_key(|revocation| revocation.cert);
        all
    }

    /// Returns true if an active node reports `cert` as revoked.
    pub(crate) fn has_revoked(&self, view: &dyn View, cert: &certus_pki::CertId) -> Result<bool, StoreError> {
        let reports = self.0.lock();
        let naming = reports
            .iter()
            .filter(|(kept, _)| kept.revocations.iter().any(|revocation| revocation.cert == *cert));
        for node in naming.flat_map(|(_, nodes)| nodes) {
            if certus_ca::node(view, node)?.is_some_and(|node| node.state == NodeState::Active) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the reports of active nodes and of workers from after the backup, without what is on record by now.
    pub(crate) fn list(&self, view: &dyn View, now: UnixTime) -> Result<Vec<v1::KeptReport>, StoreError> {
        let reports = self.0.lock().clone();
        let mut listed = Vec::new();
        for (kept, reporters) in reports {
            let kept = certus_ca::unconfirmed(view, now, &kept)?;
            let mut nodes = Vec::new();
            for node in reporters.iter().filter(|_| !kept.is_empty()) {
                let is_active =
                    certus_ca::node(view, node)?.is_some_and(|node| node.state == NodeState::Active);
                nodes.extend(
                    (is_active || certus_ca::journal::is_known_by_receipt(view, node)?)
                        .then(|| node.to_string()),
                );
            }
            if nodes.is_empty() {
                continue;
            }
            let mut holders = Vec::new();
            for revocation in &kept.revocations {
                holders.push(holder_name(view, &revocation.cert)?.unwrap_or_default());
            }
            listed.push(v1::KeptReport { kept: Some(kept_to_wire(&kept)), holders, nodes });
        }
        Ok(listed)
    }
}

/// Returns the name of the holder of a certificate of any kind, if it is on record.
pub(crate) fn holder_name(view: &dyn View, cert: &certus_pki::CertId) -> Result<Option<String>, StoreError> {
    if let Some(record) = certus_ca::cert(view, cert)? {
        return Ok(Some(record.node.to_string()));
    }
    if let Some(record) = certus_ca::service_cert(view, cert)? {
        return Ok(Some(record.name()));
    }
    Ok(certus_ca::adopted_cert(view, cert)?.map(|record| record.name))
}
