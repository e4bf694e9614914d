//! Takes the oldest audit records for a segment.
//!
//! The segment gets them all. The response to a compromise must still find what an operator did years ago, so only the
//! routine records leave the store.

use certus_pki::{Role, SpiffeId, UnixTime};

use crate::apps::DEPENDENTS_COUNTS;
use crate::audit::{AUDIT, AuditRecord, Event, LifeCycleEvent, ServiceEvent, corrected_time};
use crate::cluster;
use crate::decision::ChangeSet;
use crate::history::{Enrolment, TENURES};
use crate::nodes::NODES;
use crate::store::StoreError;
use crate::tables::{Nul, decode};

/// Returns the encoded records after the number `after` that are older than `cutoff` and fit into `room`, and their latest time.
pub(super) fn take(
    change_set: &mut ChangeSet<'_>,
    after: u64,
    cutoff: UnixTime,
    room: &mut usize,
) -> Result<(Vec<Vec<u8>>, Option<UnixTime>), StoreError> {
    let corrections = cluster::time_corrections(change_set.view)?;
    let (mut taken, mut until) = (Vec::new(), None);
    for (number, row) in (after + 1..).zip(AUDIT.span().since(after + 1).encoded(change_set.view)) {
        let (row, bytes) = row?;
        let record: AuditRecord = decode(row.table, &bytes)?;
        // A gap stays in the store, where `cluster audit` reports it.
        if *room == 0 || record.number != number || corrected_time(&corrections, &record) >= cutoff {
            break;
        }
        if is_routine(change_set, &record)? {
            change_set.delete(row);
        }
        if let (Event::LifeCycle(LifeCycleEvent::Forgotten { node }), None) = (&record.event, record.refused)
        {
            forget_history(change_set, node, number)?;
        }
        *room = room.saturating_sub(bytes.len());
        until = until.max(Some(record.at));
        taken.push(bytes);
    }
    Ok((taken, until))
}

/// Returns true if no caller of [`each_change`](crate::audit::each_change) needs the record.
fn is_routine(change_set: &ChangeSet<'_>, record: &AuditRecord) -> Result<bool, StoreError> {
    let view = change_set.view;
    Ok(match &record.event {
        _ if record.refused.is_some() => true,
        // Another rule or another subject begins another tenure.
        Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, .. }) if node.role == Role::Worker => {
            !TENURES.at((Nul(node), !record.number)).exists(view)?
        }
        Event::Directed { .. } => record.by.as_ref().is_some_and(|by| by.role == Role::Manager),
        Event::Renewed { .. }
        | Event::RenewedAfterExpiry { .. }
        | Event::LifeCycle(LifeCycleEvent::Forgotten { .. } | LifeCycleEvent::BackupMade)
        | Event::Service(
            ServiceEvent::CertIssued { .. }
            | ServiceEvent::NameChecked { .. }
            | ServiceEvent::AuthorizationDecided { .. },
        ) => true,
        _ => false,
    })
}

/// Deletes the last traces of a worker that a join rule had enrolled, and that the record `number` has deleted.
fn forget_history(change_set: &mut ChangeSet<'_>, node: &SpiffeId, number: u64) -> Result<(), StoreError> {
    if node.role != Role::Worker {
        return Ok(());
    }
    for row in TENURES.under(Nul(node)).rows(change_set.view) {
        let (row, tenure) = row?;
        if tenure.number < number && matches!(tenure.enrolment, Enrolment::Rule { .. }) {
            change_set.delete(row);
            change_set.delete(AUDIT.at(tenure.first_number));
        }
    }
    if !NODES.at(node).exists(change_set.view)? {
        change_set.delete(DEPENDENTS_COUNTS.at(node));
    }
    Ok(())
}
