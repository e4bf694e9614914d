//! Derives the indexes of applications' certificates from their records, so that no decision has to update them.

use std::collections::BTreeSet;

use certus_pki::{CertId, UnixTime};

use super::{
    CHAIN_ROOTS, INDEXED, SERVICE_CERTS, SERVICE_CERTS_BY_KEY, SERVICE_CERTS_BY_NAME,
    SERVICE_CERTS_BY_WARNING, ServiceHolder, service_cert,
};
use crate::cluster::{Since, Until};
use crate::decision::ChangeSet;
use crate::store::{StoreError, View};
use crate::tables::{Nul, Overlay, Write};

/// Updates the indexes for the certificates that the command has written.
pub fn update_indexes(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    let is_source = |write: &&Write| {
        let (Write::Put { table, key, .. } | Write::Delete { table, key }) = write;
        SERVICE_CERTS.suffix_of(*table, key).or(CHAIN_ROOTS.suffix_of(*table, key)).is_some()
    };
    let written = Vec::from_iter(change_set.rows().iter().filter(is_source).cloned());
    if written.is_empty() || !INDEXED.exists(change_set.view)? {
        return Ok(());
    }
    let mut after = Overlay::new(change_set.view);
    after.write(written);
    let records = after.written(SERVICE_CERTS.span()).map(|(row, _)| row.cert());
    let chains = after.written(CHAIN_ROOTS.span()).map(|(row, _)| row.cert());
    for id in records.chain(chains).collect::<Result<BTreeSet<_>, _>>()? {
        let (old, new) = (index_rows(change_set.view, id)?, index_rows(&after, id)?);
        let deleted = old.iter().filter(|row| !new.contains(row)).map(|row| {
            let (Write::Put { table, key, .. } | Write::Delete { table, key }) = row;
            Write::Delete { table: *table, key: key.clone() }
        });
        let added = new.iter().filter(|row| !old.contains(row)).cloned();
        change_set.write(deleted.chain(added).collect());
    }
    Ok(())
}

/// Writes the indexes for the certificates of earlier versions.
pub fn begin_indexes(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    let view = change_set.view;
    for row in SERVICE_CERTS.span().keys(view) {
        change_set.write(index_rows(view, row?.cert()?)?);
    }
    change_set.put(INDEXED, &Since { at: change_set.at });
    Ok(())
}

fn index_rows(view: &dyn View, id: CertId) -> Result<Vec<Write>, StoreError> {
    let Some(cert) = service_cert(view, &id)?.filter(|cert| cert.revoked.is_none()) else {
        return Ok(Vec::new());
    };
    let mut rows = Overlay::new(view);
    for name in cert.all_names() {
        rows.mark(SERVICE_CERTS_BY_NAME.at((Nul(name.to_lowercase()), cert.not_after, id)));
    }
    rows.mark(SERVICE_CERTS_BY_KEY.at((cert.key_hash, id)));
    let may_be_reported = match cert.holder {
        ServiceHolder::Account { .. } => cert.replaced_by.is_none(),
        // It counts again if its successor is revoked.
        ServiceHolder::Manual { .. } => true,
        _ => false,
    };
    if may_be_reported {
        // A certificate with a chain from before a root rotation can lose its root at any time.
        let is_special = cert.renewal_requested_at.is_some() || CHAIN_ROOTS.at(id).exists(view)?;
        let from =
            if is_special { UnixTime::from_secs(i64::MIN) } else { cert.warns_at().min(cert.not_after) };
        rows.put(SERVICE_CERTS_BY_WARNING.at((id.issuer, from, id)), &Until { at: cert.not_after });
    }
    Ok(rows.into_writes())
}
