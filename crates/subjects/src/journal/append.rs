//! Writes the journal of withdrawals, such as revocations, blocks and removals. It compares the rows that give rights before
//! and after a command, so commands do not have to declare their withdrawals.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{CertId, Epoch, NodeId, Revocation, Role, Sha256, SpiffeId};

use super::{
    JOURNAL, JOURNAL_HEAD, JOURNAL_ORDER, JournalEntry, JournalHead, JournalRow, Rights, Withdrawal,
    after_deletion, last_restore, row, walk_after,
};
use crate::blocks::{BLOCKS, Block, BlockTarget};
use crate::decision::ChangeSet;
use crate::format::Document;
use crate::limits::{
    JOURNAL_BYTES_MAX, JOURNAL_ENTRY_BYTES_MAX, JOURNAL_ENTRY_OVERHEAD, JOURNAL_REVOCATION_SLOTS,
    JOURNAL_REVOCATIONS_PER_SLOT,
};
use crate::nodes::{self, CERTS, CertRecord, NODES, NodeRecord, NodeState, REVOKED_KEY};
use crate::roots::{self, ROOT_SIGNATURES, RootSignatures};
use crate::store::{StoreError, Table, View};
use crate::tables::{Overlay, Write, decode};
use crate::{rules, tokens};

/// Adds the withdrawals of the command to the journal, if the cluster keeps one.
pub fn note_withdrawals(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    let Some(mut head) = super::head(change_set.view)? else { return Ok(()) };
    let entries = withdrawals(change_set, &mut head)?;
    append(change_set, head, entries.into_iter().map(|entry| (entry, None)).collect())
}

/// Returns the entries for the rows that the command has written so far.
pub fn withdrawals(
    change_set: &ChangeSet<'_>,
    head: &mut JournalHead,
) -> Result<Vec<JournalEntry>, StoreError> {
    let (view, generation) = (change_set.view, change_set.cluster.epoch.generation);
    let mut found = BTreeMap::new();
    let mut changed = BTreeSet::new();
    let nodes = change_set.rows().iter().filter_map(|write| match write {
        Write::Put { table: Table::Nodes, key, .. } | Write::Delete { table: Table::Nodes, key } => {
            Some(&key[..])
        }
        _ => None,
    });
    let mut nodes: BTreeSet<&[u8]> = nodes.collect();
    let singles = single_revocations(change_set, &nodes)?;
    // A blocked node is not a routine change, and its block may be removed before a restore.
    for write in change_set.rows() {
        if let Write::Put { table, key, value } = write
            && BLOCKS.suffix_of(*table, key).is_some()
            && let BlockTarget::Id(node) = decode::<Block>(Table::Meta, value)?.target
        {
            nodes.remove(NODES.at(node).suffix());
        }
    }
    for write in change_set.rows() {
        let (Write::Put { table, key, .. } | Write::Delete { table, key }) = write;
        changed.extend(Rights::of(*table, key));
        changed.extend(signatures_in(view, write)?);
        found.extend(ended_keys(change_set, write, &nodes)?.map(|keys| (keys.subject(), keys)));
    }
    for (node, revocation) in singles {
        if !found.contains_key(&Withdrawal::Keys { node }.subject()) {
            let own =
                Withdrawal::Revocations { slot: own_slot(&revocation.cert), revocations: vec![revocation] };
            found.insert(own.subject(), own);
        }
    }
    let mut after = Overlay::new(view);
    if !changed.is_empty() {
        after.write(change_set.rows().to_vec());
    }
    for rights in changed {
        let withdrawal = match (rights.read(view)?, rights.read(&after)?) {
            (before, after) if before == after => None,
            (Some(before), None) => after_deletion(before),
            (
                Some(Withdrawal::AdmissionRule { name, left: Some(was) }),
                Some(Withdrawal::AdmissionRule { left: Some(is), .. }),
            ) if was.incidents == is.incidents && is_widened(change_set, &after, &name)? => None,
            (None, Some(new)) => {
                // A new row removes no right, but it may cancel an earlier entry.
                let counts = matches!(
                    new,
                    Withdrawal::Block { .. }
                        | Withdrawal::Id { .. }
                        | Withdrawal::UserNames { .. }
                        | Withdrawal::Token { is_revoked: true, .. }
                        | Withdrawal::Holders { .. }
                        | Withdrawal::RootEnded { .. }
                        | Withdrawal::Issuer { .. }
                        | Withdrawal::Signed { .. }
                        | Withdrawal::Signature { .. }
                        | Withdrawal::SignaturesRemoved { .. }
                        | Withdrawal::SignatureRevoked { .. }
                ) || row(view, &new.subject(), generation)?.is_some();
                counts.then_some(new)
            }
            (_, after) => after,
        };
        found.extend(withdrawal.map(|withdrawal| (withdrawal.subject(), withdrawal)));
    }
    // A node that rejoins through a join rule revokes its earlier certificates. Such routine revocations are not journalled.
    let is_routine = change_set.by.is_none() && found.is_empty();
    let revocations = if is_routine { Vec::new() } else { revocations(change_set, head)? };
    let (epoch, at) = (Epoch { generation, revision: change_set.next_revision() }, change_set.at);
    Ok(found
        .into_values()
        .chain(revocations)
        .map(|withdrawal| JournalEntry { epoch, at, withdrawal })
        .collect())
}

/// Returns the external CA's signatures before and after `write`. They share one row.
fn signatures_in(view: &dyn View, write: &Write) -> Result<Vec<Rights>, StoreError> {
    let after: RootSignatures = match write {
        Write::Put { table, key, value } if ROOT_SIGNATURES.is(*table, key) => decode(Table::Meta, value)?,
        _ => return Ok(Vec::new()),
    };
    Ok(roots::signatures_on_record(view)?
        .iter()
        .chain(after.iter())
        .map(|signature| Rights::Signature(signature.id()))
        .collect())
}

/// Returns true if the command has only widened a join rule. A journal entry would remove the rule after a restore.
fn is_widened(change_set: &ChangeSet<'_>, after: &dyn View, name: &NodeId) -> Result<bool, StoreError> {
    let rules = rules::admission_rule(change_set.view, name)?.zip(rules::admission_rule(after, name)?);
    Ok(rules.is_some_and(|(was, is)| is.rule.includes(&was.rule, &change_set.cluster)))
}

/// Adds the command's revocations to their ring buffer, and returns the slots that have changed.
fn revocations(change_set: &ChangeSet<'_>, head: &mut JournalHead) -> Result<Vec<Withdrawal>, StoreError> {
    let mut slots = BTreeMap::<u64, Vec<Revocation>>::new();
    for write in change_set.rows() {
        let Write::Put { table: Table::Revoked, value, .. } = write else { continue };
        let slot = head.revocations / JOURNAL_REVOCATIONS_PER_SLOT % JOURNAL_REVOCATION_SLOTS;
        if head.revocations.is_multiple_of(JOURNAL_REVOCATIONS_PER_SLOT) {
            slots.insert(slot, Vec::new());
        } else if slots.is_empty() {
            let subject = Withdrawal::Revocations { slot, revocations: Vec::new() }.subject();
            let begun = row(change_set.view, &subject, change_set.cluster.epoch.generation)?;
            if let Some(Withdrawal::Revocations { revocations, .. }) = begun.map(|row| row.entry.withdrawal) {
                slots.insert(slot, revocations);
            }
        }
        slots.entry(slot).or_default().push(decode(Table::Revoked, value)?);
        head.revocations += 1;
    }
    Ok(slots.into_iter().map(|(slot, revocations)| Withdrawal::Revocations { slot, revocations }).collect())
}

/// Returns the revocations of certificates whose nodes are not in `changed`. Such a certificate may be a backup's newest,
/// and could renew after a restore. Nodes drop a revocation at its expiry, so its entry must outlast the ring buffer.
fn single_revocations(
    change_set: &ChangeSet<'_>,
    changed: &BTreeSet<&[u8]>,
) -> Result<Vec<(SpiffeId, Revocation)>, StoreError> {
    let mut found = Vec::new();
    for write in change_set.rows() {
        let Write::Put { table: Table::Revoked, value, .. } = write else { continue };
        let revocation: Revocation = decode(Table::Revoked, value)?;
        let node = nodes::cert(change_set.view, &revocation.cert)?.map(|record| record.node);
        let node =
            node.filter(|node| node.role != Role::Manager && !changed.contains(NODES.at(node).suffix()));
        found.extend(node.map(|node| (node, revocation)));
    }
    Ok(found)
}

/// Returns the slot beyond the ring buffer that belongs to this certificate alone.
fn own_slot(cert: &CertId) -> u64 {
    let hash = Sha256::of(CERTS.at(cert).suffix());
    u64::from_be_bytes(std::array::from_fn(|place| hash.as_bytes()[place])).max(JOURNAL_REVOCATION_SLOTS)
}

/// Returns the entry for a node that `write` revokes or replaces, or whose newest certificate it revokes. Nodes of join rules
/// are short-lived and renew only with a JWT, so they get no entry if their record is in `changed`.
/// After a restore, an id without a record may have keys too.
fn ended_keys(
    change_set: &ChangeSet<'_>,
    write: &Write,
    changed: &BTreeSet<&[u8]>,
) -> Result<Option<Withdrawal>, StoreError> {
    let (view, now) = (change_set.view, change_set.at);
    let of_lost = |node: SpiffeId| {
        let may_be_lost = node.role != Role::Manager && last_restore(view)?.is_some();
        Ok(may_be_lost.then_some(Withdrawal::Keys { node }))
    };
    let ended = match write {
        Write::Put { table: Table::Nodes, key, value } => {
            let after: NodeRecord = decode(Table::Nodes, value)?;
            let before = NODES.raw(key).get(view)?;
            // An approval records an earlier enrolment, whose own entry has the right time.
            let is_new = after.admitted_at == now;
            if is_new && before.is_none() {
                let token = after.admitted_by.map(|id| tokens::token(view, &id)).transpose()?.flatten();
                return if token.is_some_and(|token| token.replace) {
                    of_lost(after.identity)
                } else {
                    Ok(None)
                };
            }
            before.filter(|before| after.state != NodeState::Active || is_new && before.admitted_at != now)
        }
        Write::Put { table, key, value } if BLOCKS.suffix_of(*table, key).is_some() => {
            return match decode(Table::Meta, value)? {
                Block { target: BlockTarget::Id(node), at, .. } if at == now => of_lost(node),
                _ => Ok(None),
            };
        }
        Write::Put { table: Table::ByKey, key: row, value } if row.starts_with(REVOKED_KEY.as_bytes()) => {
            let revoked: CertId = decode(Table::ByKey, value)?;
            let Some(CertRecord { node, .. }) = nodes::cert(view, &revoked)? else { return Ok(None) };
            nodes::node(view, &node)?.filter(|before| before.newest == revoked)
        }
        _ => None,
    };
    let Some(NodeRecord { identity: node, state: NodeState::Active, .. }) = ended else { return Ok(None) };
    let is_routine = changed.contains(NODES.at(&node).suffix()) && rules::admission(view, &node)?.is_some();
    Ok((node.role != Role::Manager && !is_routine).then_some(Withdrawal::Keys { node }))
}

/// Writes entries, each with its [`returned_by`](JournalRow::returned_by), and deletes the oldest to make room. No two
/// entries have the same subject and generation. Nodes receive the entries with the next revision.
pub fn append(
    change_set: &mut ChangeSet<'_>,
    mut head: JournalHead,
    entries: Vec<(JournalEntry, Option<SpiffeId>)>,
) -> Result<(), StoreError> {
    if entries.is_empty() {
        return Ok(());
    }
    change_set.wake_watchers();
    let (view, position) = (change_set.view, change_set.next_revision());
    let size = |entry: &JournalEntry| entry.encode().len() as u64 + JOURNAL_ENTRY_OVERHEAD;
    let key_of = |entry: &JournalEntry| (entry.withdrawal.subject(), entry.epoch.generation);
    let mut deleted = BTreeSet::new();
    let mut delete = |change_set: &mut ChangeSet<'_>, head: &mut JournalHead, old: &JournalRow| {
        let (subject, generation) = key_of(&old.entry);
        let is_new = deleted.insert((subject, generation));
        if is_new {
            head.bytes = head.bytes.saturating_sub(size(&old.entry));
            change_set.delete(JOURNAL_ORDER.at((old.position, subject, generation)));
            change_set.delete(JOURNAL.at((subject, generation)));
        }
        is_new
    };
    let mut added = 0;
    for (entry, returned_by) in entries {
        let (subject, generation) = key_of(&entry);
        if let Some(old) = row(view, &subject, generation)? {
            delete(change_set, &mut head, &old);
        }
        let bytes = size(&entry);
        if bytes > JOURNAL_ENTRY_BYTES_MAX || added + bytes > JOURNAL_BYTES_MAX {
            head.complete_from = head.complete_from.max(entry.epoch);
            continue;
        }
        added += bytes;
        change_set.mark(JOURNAL_ORDER.at((position, subject, generation)));
        change_set.put(JOURNAL.at((subject, generation)), &JournalRow { entry, position, returned_by });
    }
    if head.bytes + added > JOURNAL_BYTES_MAX {
        walk_after(view, 0, |old| {
            if delete(change_set, &mut head, &old) {
                head.complete_from = head.complete_from.max(old.entry.epoch);
            }
            head.bytes + added > JOURNAL_BYTES_MAX
        })?;
    }
    head.bytes += added;
    change_set.put(JOURNAL_HEAD, &head);
    Ok(())
}
