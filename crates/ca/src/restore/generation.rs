//! Begins a new generation, after a restore from a backup or a recovery with one manager, and revokes unknown
//! certificates that appear afterwards.

use certus_pki::{Epoch, Feature, Reason, SpiffeId, UnixTime};
use certus_subjects::audit::Event;
use certus_subjects::checklist::{self, Task};
use certus_subjects::cluster::{self, CHANGES, COUNTERS, Counters, LAST_BACKUP, Since, replay};
use certus_subjects::decision::{Abort, ChangeSet, Refusal, Reply};
use certus_subjects::issuers;
use certus_subjects::journal::{self, Hold, RESTORES, Restore};
use certus_subjects::limits::GENERATION_MAX;
use certus_subjects::managers::{self, MANAGERS, ManagerRecord};
use certus_subjects::nodes::{self, CERTS_BY_EXPIRY, CERTS_BY_NODE, CertRecord, IssueReason, NodeState};
use certus_subjects::store::{StoreError, View};
use certus_subjects::tables::Nul;
use certus_subjects::tokens::{self, AnyToken, TOKENS, TokenRecord};

use crate::command::UnrecordedCert;
use crate::command::life_cycle::BeginGeneration;

/// Returns the generation that `begin` asks for, or one from the time of the command.
pub(crate) fn next_generation(change_set: &ChangeSet<'_>, begin: &BeginGeneration) -> Result<u64, Abort> {
    let current = change_set.cluster.epoch.generation;
    let by_time = u64::try_from(change_set.at.secs()).unwrap_or(0).max(current.saturating_add(1));
    let generation = begin.generation.unwrap_or(by_time);
    if generation <= current || begin.generation > Some(GENERATION_MAX) {
        let allowed = format!("more than {current}, and at most {GENERATION_MAX}");
        return Err(Refusal::out_of_bounds("generation", allowed, generation).into());
    }
    Ok(generation)
}

/// Begins the next generation as earlier versions did, to replay their logs. Their generation repeats if an
/// older backup is restored.
pub(crate) fn begin_next(
    change_set: &mut ChangeSet<'_>,
    backup_made_at: Option<UnixTime>,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    enter_generation(change_set, change_set.cluster.epoch.generation + 1, backup_made_at, by)
}

pub(crate) fn enter_generation(
    change_set: &mut ChangeSet<'_>,
    generation: u64,
    backup_made_at: Option<UnixTime>,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    let from = change_set.cluster.epoch;
    let data_at = backup_made_at.unwrap_or(change_set.cluster.last_at);
    remove_other_managers(change_set, by)?;
    if replay::has_life_cycle(&change_set.cluster) {
        nodes::revoke_joining_managers(change_set, Some(by))?;
    }
    let to = set_epoch(change_set, generation)?;
    if replay::has(change_set.view, Feature::Journal)? {
        let managers = managers::all_managers(change_set.view)?
            .into_iter()
            .filter(|manager| manager.removed_at.is_none());
        let before = journal::restore_of(change_set.view, from.generation)?;
        let former = managers.map(|manager| (manager.node, manager.address)).collect();
        let at = change_set.at;
        let hold = before.as_ref().map(|before| inherited_hold(change_set, before)).transpose()?.flatten();
        let restore = match before.filter(|_| backup_made_at.is_none()) {
            // A recovery does not approve a pending restore.
            Some(before) if before.is_pending => Restore { from, generation, at, former, ..before },
            before => Restore {
                from,
                generation,
                at,
                data_at,
                is_pending: backup_made_at.is_some(),
                approved_revision: to.revision,
                is_drill: before.as_ref().is_some_and(|before| before.is_drill),
                former,
                witnesses: Vec::new(),
                hold,
                salted: None,
                misused_by: Vec::new(),
            },
        };
        change_set.put(RESTORES.at(generation), &restore);
    }
    let Some(made_at) = backup_made_at else {
        change_set.audit_by(by, Event::Recovered { from, to });
        return Ok(Reply::Recovered { epoch: to });
    };
    if replay::has_life_cycle(&change_set.cluster) {
        change_set.put(LAST_BACKUP, &Since { at: made_at });
    }
    let tokens = revoke_all_tokens(change_set)?;
    tokens::close_matching(change_set, |token| matches!(token, AnyToken::Service(_)))?;
    change_set.audit_by(by, Event::Restored { made_at, from, to, tokens });
    Ok(Reply::Restored { epoch: to, tokens })
}

/// Returns the hold of an earlier restore, with the gap in its data. Reports to a new generation cannot close that gap.
fn inherited_hold(change_set: &ChangeSet<'_>, before: &Restore) -> Result<Option<Hold>, StoreError> {
    let Some(hold) = &before.hold else { return Ok(None) };
    let best = before.witnesses.first().filter(|best| best.is_complete);
    let is_recent = change_set.at <= hold.since.plus(change_set.cluster.longest_lifetime());
    // Even if all workers have reported, an admin must repeat the changes made after their last contact.
    let is_unrepeated = before.is_pending
        || checklist::open_tasks(change_set.view)?.iter().any(|open| open.task == Task::RepeatLost);
    let has_gap =
        is_unrepeated || best.is_none() || !journal::not_returned(change_set.view, before)?.is_empty();
    let known = best.map_or(before.data_at, |best| best.heard_at.max(before.data_at));
    let earlier_gap = hold.earlier_gap.or(has_gap.then_some(known)).filter(|_| is_recent);
    Ok(Some(Hold { earlier_gap, ..hold.clone() }))
}

/// Returns the audit event of a refused command.
pub(crate) fn refusal_event(view: &dyn View, backup_made_at: Option<UnixTime>) -> Result<Event, StoreError> {
    let from = cluster::epoch(view)?;
    Ok(match backup_made_at {
        Some(made_at) => Event::Restored { made_at, from, to: from, tokens: 0 },
        None => Event::Recovered { from, to: from },
    })
}

/// Returns a revision that was never used: the time in seconds if that is greater than the last revision.
///
/// Lost changes have used revisions, and so has any other restore of the same backup. No cluster changes once
/// a second over its whole lifetime, so none of those revisions is reused (I5).
pub(super) fn unused_revision(change_set: &ChangeSet<'_>) -> u64 {
    let seconds = u64::try_from(change_set.at.secs()).unwrap_or(0);
    change_set.cluster.epoch.revision.max(seconds) + 1
}

fn set_epoch(change_set: &mut ChangeSet<'_>, generation: u64) -> Result<Epoch, Abort> {
    let epoch = Epoch { generation, revision: unused_revision(change_set) };
    // Changes are never sent across generations.
    change_set.delete_all(CHANGES.span())?;
    change_set.cluster.epoch = epoch;
    // The counters are written even if no other row is.
    change_set.put(COUNTERS, &Counters { epoch, last_at: change_set.at });
    Ok(change_set.next_epoch())
}

/// Removes all other managers. A manager that was only offline must not act for what is now another cluster: it has
/// to join again.
fn remove_other_managers(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<(), Abort> {
    for manager in managers::all_managers(change_set.view)? {
        if manager.removed_at.is_some() || manager.node == *by {
            continue;
        }
        let active =
            nodes::node(change_set.view, &manager.node)?.filter(|node| node.state == NodeState::Active);
        if let Some(node) = active {
            nodes::revoke_and_block(change_set, &node, Reason::CessationOfOperation)?;
        }
        let record = ManagerRecord { removed_at: Some(change_set.at), ..manager };
        change_set.put(MANAGERS.at(record.member), &record);
    }
    Ok(())
}

/// Revokes every token: what happened to them after the backup is unknown.
fn revoke_all_tokens(change_set: &mut ChangeSet<'_>) -> Result<u64, Abort> {
    let live = TOKENS.span().filter(change_set.view, |token| token.revoked_at.is_none())?;
    let count = live.len() as u64;
    for token in live {
        change_set.put_token(&TokenRecord { revoked_at: Some(change_set.at), ..token });
    }
    Ok(count)
}

pub(crate) fn revoke_unrecorded(
    change_set: &mut ChangeSet<'_>,
    unrecorded: &UnrecordedCert,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let UnrecordedCert { cert, node, .. } = unrecorded.clone();
    if nodes::cert(change_set.view, &cert)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("certificate {}", cert.serial) }.into());
    }
    // No node trusts certificates of other issuers.
    if issuers::issuer(change_set.view, &cert.issuer)?.is_none() {
        return Err(Refusal::IssuerNotActive { actual: cert.issuer.short() }.into());
    }
    if node.cluster != change_set.cluster.name {
        return Err(Refusal::UnknownNode { node }.into());
    }
    put_revoked(change_set, unrecorded, reason);
    change_set.audit_by(by, Event::UnrecordedRevoked { cert, node: node.clone(), reason });
    Ok(Reply::Revoked { node, certs: vec![cert], revision: change_set.next_revision() })
}

/// Records a node's certificate as revoked, without its content.
pub(super) fn put_revoked(change_set: &mut ChangeSet<'_>, unrecorded: &UnrecordedCert, reason: Reason) {
    let UnrecordedCert { cert, node, key_hash, not_after } = unrecorded.clone();
    let at = change_set.at;
    let record = CertRecord {
        cert,
        node: node.clone(),
        der: Vec::new(),
        issued_at: at,
        not_after,
        key_hash,
        renew_by: not_after,
        how: IssueReason::Unrecorded,
        revoked: None,
    };
    change_set.mark(CERTS_BY_EXPIRY.at((not_after, cert)));
    change_set.mark(CERTS_BY_NODE.at((Nul(&node), at, cert)));
    change_set.revoke(&record, reason);
}
