//! Converts the ledger of an adopted CA to the records of the cluster.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use certus_cadir::{CertStatus, Inventory, Issued, Role};
use certus_pki::{CertId, UnixTime};
use certus_server::AdoptedCert;

/// Returns one record for each issuer and serial number that is valid or revoked, and the number of valid leaves.
pub(super) fn of(inventory: &Inventory, now: UnixTime) -> (Vec<AdoptedCert>, u64) {
    let statuses = inventory.statuses(now).into_iter();
    let leaves =
        statuses.filter(|(issued, status)| issued.not_after >= now && *status != CertStatus::Untrusted);
    let leaves: Vec<&Issued> = leaves.map(|(issued, _)| issued).collect();
    let is_issuer =
        |ca: &&Issued| ca.role == Role::Issuer && ca.not_after >= now && inventory.is_current(&ca.issuer);
    let mut records = BTreeMap::new();
    for issued in leaves.iter().copied().chain(inventory.authorities.iter().filter(is_issuer)) {
        let cert = CertId { issuer: issued.issuer, serial: issued.serial };
        let (name, names) = (issued.name.clone(), issued.names.clone());
        match records.entry(cert) {
            Entry::Vacant(entry) => {
                entry.insert(AdoptedCert {
                    cert,
                    name,
                    names,
                    issued_at: issued.at,
                    not_after: issued.not_after,
                    revoked: None,
                });
            }
            // Another tool has repeated the serial number.
            Entry::Occupied(mut entry) => {
                let first = entry.get_mut();
                first
                    .names
                    .extend(names.into_iter().chain((name != first.name).then(|| format!("cn:{name}"))));
                first.not_after = first.not_after.max(issued.not_after);
            }
        }
    }
    for revoked in inventory.revocations() {
        let cert = CertId { issuer: revoked.issuer, serial: revoked.serial };
        if revoked.not_after >= now || records.contains_key(&cert) {
            // A CRL may name a serial number of which nothing else is known.
            let (name, names, issued_at, not_after) =
                (String::new(), Vec::new(), revoked.at, revoked.not_after);
            let record = records.entry(cert).or_insert(AdoptedCert {
                cert,
                name,
                names,
                issued_at,
                not_after,
                revoked: None,
            });
            record.not_after = record.not_after.max(not_after);
            record.revoked = Some((revoked.at, revoked.reason));
        }
    }
    (records.into_values().collect(), leaves.len() as u64)
}
