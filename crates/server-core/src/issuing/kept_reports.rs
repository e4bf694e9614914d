//! The revocations and issuers that nodes report, and that the record has lost in a restore.
//!
//! A worker can lie, so a report changes no record until an admin confirms it. Meanwhile a certificate that is reported as revoked
//! gives no grant and no renewal. The journal has each withdrawal with its first reporter. This manager's memory has all reporters,
//! the accepted issuers, and what the journal has no room for: nodes repeat their reports when they connect.

use std::collections::BTreeSet;

use certus_ca::journal::{self, RecordedReport};
use certus_ca::store::{StoreError, View};
use certus_ca::{NodeState, Report};
use certus_pki::{KeptTrust, SpiffeId, UnixTime};
use certus_wire::{kept_from_wire, kept_to_wire, v1};
use parking_lot::Mutex;

/// The maximum number of distinct reports. Honest nodes differ only by when they were connected last, and
/// each node has one report.
const REPORTS_MAX: usize = 256;

/// The reports, each with the nodes that sent it.
#[derive(Default)]
pub struct KeptReports(Mutex<Vec<(KeptTrust, BTreeSet<SpiffeId>)>>);

impl KeptReports {
    /// Replaces the report of `node`.
    pub fn report(&self, node: &SpiffeId, kept: &KeptTrust) {
        let mut reports = self.0.lock();
        reports.retain_mut(|(_, nodes)| {
            nodes.remove(node);
            !nodes.is_empty()
        });
        if let Some((_, nodes)) = reports.iter_mut().find(|(known, _)| known == kept) {
            nodes.insert(node.clone());
        } else if !kept.is_empty() && reports.len() < REPORTS_MAX {
            reports.push((kept.clone(), BTreeSet::from([node.clone()])));
        }
    }

    /// Returns true if a node that is not withdrawn reports `cert` as revoked.
    pub fn has_revoked(&self, view: &dyn View, cert: &certus_pki::CertId) -> Result<bool, StoreError> {
        let names_it = |report: &Report| report.revocations.iter().any(|revocation| revocation.cert == *cert);
        if journal::reports(view)?.iter().any(|one| one.counts && names_it(&one.report)) {
            return Ok(true);
        }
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

    /// Returns the reports that count, without what is on record by now.
    pub fn list(&self, view: &dyn View, now: UnixTime) -> Result<Vec<v1::KeptReport>, StoreError> {
        let mut listed = Vec::new();
        for RecordedReport { report, .. } in journal::reports(view)?.into_iter().filter(|one| one.counts) {
            let kept = certus_ca::unconfirmed(view, now, &report.kept())?;
            listed.extend(to_wire(view, &kept, vec![report.node.to_string()])?);
        }
        let reports = self.0.lock().clone();
        for (kept, reporters) in reports {
            let kept = certus_ca::unconfirmed(view, now, &kept)?;
            let mut nodes = Vec::new();
            for node in reporters.iter().filter(|_| !kept.is_empty()) {
                let is_active =
                    certus_ca::node(view, node)?.is_some_and(|node| node.state == NodeState::Active);
                nodes.extend(
                    (is_active || journal::is_known_by_receipt(view, node)?).then(|| node.to_string()),
                );
            }
            listed.extend(to_wire(view, &kept, nodes)?);
        }
        Ok(listed)
    }
}

fn to_wire(
    view: &dyn View,
    kept: &KeptTrust,
    nodes: Vec<String>,
) -> Result<Option<v1::KeptReport>, StoreError> {
    if kept.is_empty() || nodes.is_empty() {
        return Ok(None);
    }
    let mut holders = Vec::new();
    for revocation in &kept.revocations {
        holders.push(holder_name(view, &revocation.cert)?.unwrap_or_default());
    }
    Ok(Some(v1::KeptReport { kept: Some(kept_to_wire(kept)), holders, nodes }))
}

/// Returns the holders whose revocations are in the CRLs now, and in none of the `counted` reports.
pub fn rejected(
    view: &dyn View,
    now: UnixTime,
    counted: &[v1::KeptReport],
) -> Result<BTreeSet<String>, StoreError> {
    let counted = counted.iter().filter_map(|report| kept_from_wire(report.kept.as_ref()?).ok());
    let counted: BTreeSet<_> = counted.flat_map(|kept| kept.revocations).map(|one| one.cert).collect();
    let mut holders = BTreeSet::new();
    for one in journal::listed_by_report(view, now)?.iter().filter(|one| !counted.contains(&one.cert)) {
        holders.insert(holder_name(view, &one.cert)?.unwrap_or_else(|| one.cert.serial.to_string()));
    }
    Ok(holders)
}

/// Returns the name of the holder of a certificate of any kind, if it is on record.
pub fn holder_name(view: &dyn View, cert: &certus_pki::CertId) -> Result<Option<String>, StoreError> {
    if let Some(record) = certus_ca::cert(view, cert)? {
        return Ok(Some(record.node.to_string()));
    }
    if let Some(record) = certus_ca::service_cert(view, cert)? {
        return Ok(Some(record.name()));
    }
    Ok(certus_ca::adopted_cert(view, cert)?.map(|record| record.name))
}
