//! Takes the records of expired certificates for a segment, and deletes the rows that refer to them.

use certus_pki::{CertId, Reason, Role, UnixTime};

use crate::apps::{self, CHAIN_ROOTS, SERVICE_CERTS, SERVICE_CERTS_BY_EXPIRY};
use crate::decision::ChangeSet;
use crate::format::Document;
use crate::limits::ROWS_READ_MAX;
use crate::nodes::{
    self, CERTS, CERTS_BY_EXPIRY, CERTS_BY_KEY, CERTS_BY_NODE, CertRecord, REVOKED, REVOKED_BY_EXPIRY,
    REVOKED_KEY,
};
use crate::store::{StoreError, View};
use crate::tables::Nul;

/// Returns the encoded records of applications that expired before `cutoff` and fit into `room`.
pub(super) fn take_of_services(
    change_set: &mut ChangeSet<'_>,
    cutoff: UnixTime,
    room: &mut usize,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut taken = Vec::new();
    for row in SERVICE_CERTS_BY_EXPIRY.span().before(cutoff).keys(change_set.view) {
        if *room == 0 {
            break;
        }
        let record = SERVICE_CERTS.at(row?.cert()?).required(change_set.view)?;
        apps::delete_cert(change_set, &record, cutoff)?;
        delete_shared_rows(change_set, record.cert, record.not_after, record.revoked.is_some());
        let bytes = record.encode();
        *room = room.saturating_sub(bytes.len());
        taken.push(bytes);
    }
    Ok(taken)
}

/// Encoded records, and the position after them if more may follow.
type Taken = (Vec<Vec<u8>>, Option<Vec<u8>>);

/// Like [`take_of_services`] for nodes, from the key `position` on.
pub(super) fn take_of_nodes(
    change_set: &mut ChangeSet<'_>,
    position: Vec<u8>,
    cutoff: UnixTime,
    room: &mut usize,
) -> Result<Taken, StoreError> {
    let (view, mut taken) = (change_set.view, Vec::new());
    if *room == 0 {
        return Ok((taken, Some(position)));
    }
    for (read, row) in CERTS_BY_EXPIRY.span().before(cutoff).since(&position).keys(view).enumerate() {
        let row = row?;
        if *room == 0 || read == ROWS_READ_MAX {
            return Ok((taken, Some(row.suffix().to_vec())));
        }
        let record = CERTS.at(row.cert()?).required(view)?;
        if is_needed(view, &record)? {
            continue;
        }
        let CertRecord { cert, ref node, issued_at, not_after, key_hash, revoked, .. } = record;
        change_set.delete(row);
        change_set.delete(CERTS.at(cert));
        change_set.delete(CERTS_BY_NODE.at((Nul(node), issued_at, cert)));
        if revoked.is_some() && CERTS_BY_KEY.at((REVOKED_KEY, key_hash)).get(view)? == Some(cert) {
            change_set.delete(CERTS_BY_KEY.at((REVOKED_KEY, key_hash)));
        }
        delete_shared_rows(change_set, cert, not_after, revoked.is_some());
        let bytes = record.encode();
        *room = room.saturating_sub(bytes.len());
        taken.push(bytes);
    }
    Ok((taken, None))
}

/// Returns true if a decision may still read this expired certificate.
fn is_needed(view: &dyn View, record: &CertRecord) -> Result<bool, StoreError> {
    // A stolen key stays refused.
    if record.revoked.is_some_and(|(_, reason)| reason == Reason::KeyCompromise) {
        return Ok(true);
    }
    Ok(match nodes::node(view, &record.node)? {
        Some(node) => node.newest == record.cert || node.previous == Some(record.cert),
        // An operator whose login has ended can still be reported as compromised.
        None => {
            record.node.role == Role::Client && nodes::last_cert_of(view, &record.node)? == Some(record.cert)
        }
    })
}

/// Deletes the rows that both kinds of certificates can have.
fn delete_shared_rows(change_set: &mut ChangeSet<'_>, cert: CertId, not_after: UnixTime, is_revoked: bool) {
    change_set.delete(CHAIN_ROOTS.at(cert));
    if is_revoked {
        change_set.delete(REVOKED.at(cert));
        change_set.delete(REVOKED_BY_EXPIRY.at((not_after, cert)));
    }
}
