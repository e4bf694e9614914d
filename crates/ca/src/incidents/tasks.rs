//! Opens the checklist tasks that follow from an event, and closes each task when a command completes it.

use std::collections::BTreeSet;

use certus_pki::{Feature, Grant, NodeId, Reason, Role, Sha256, SpiffeId, UnixTime};
use certus_subjects::audit::{self, Event, LifeCycleEvent};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::checklist::{self, Cause, Task, ends_urls, open_tasks};
use certus_subjects::cluster::{self, replay};
use certus_subjects::decision::{Abort, ChangeSet, Reply};
use certus_subjects::issuers::{self};
use certus_subjects::journal::{self, Withdrawal};
use certus_subjects::managers::{self, Compromise};
use certus_subjects::nodes::{Holder, HolderKind, grant_of};
use certus_subjects::roots::{self, REVOKED_SIGNATURES, RootRotation, RotateRoot, unneeded_signatures};
use certus_subjects::{access, apps, settings, suspensions};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;

/// Updates the tasks after a command was applied. The responses to a compromise open their own tasks.
pub(crate) fn note_tasks(
    change_set: &mut ChangeSet<'_>,
    command: &Command,
    reply: &Reply,
) -> Result<(), Abort> {
    match command {
        Command::RotateRoot(rotate) => root_replaced(change_set, rotate, reply),
        Command::FinishRootRotation { signing, .. } => {
            former_root_ended(change_set)?;
            checklist::add_tasks(
                change_set,
                &Cause::Rotation(*signing),
                [Task::Backup, Task::RevokeSignatures],
            )
        }
        Command::UndoRootRotation { signing, .. } => rotation_undone(change_set, &Cause::Rotation(*signing)),
        Command::DistrustIssuers { .. } => issuers_distrusted(change_set),
        Command::TakeRootOffline { .. } => {
            checklist::close_tasks(change_set, |open| open.task == Task::TakeOffline)
        }
        Command::BringRootOnline { .. } => root_brought_online(change_set),
        Command::RegisterManager(registration)
        | Command::RegisterManagerWithFeatures { registration, .. } => {
            manager_joined(change_set, &registration.node)
        }
        Command::LifeCycle(command) => match command {
            LifeCycleCommand::BeginGeneration(begin) => {
                generation_begun(change_set, begin.backup_made_at.is_some(), &begin.by)
            }
            LifeCycleCommand::SetRootSignature { .. } | LifeCycleCommand::ExpireSignatures { .. } => {
                checklist::add_tasks(change_set, &Cause::Signature, [Task::RevokeSignatures])
            }
            // The approval may have recorded revocations and blocks that the last backup lacks.
            LifeCycleCommand::ApproveRestore { .. } => {
                let restore = journal::last_restore(change_set.view)?;
                checklist::add_tasks(
                    change_set,
                    &Cause::Restore,
                    restore.filter(|restore| !restore.is_drill).map(|_| Task::Backup),
                )
            }
            LifeCycleCommand::ConfirmKept { distrusted, .. }
            | LifeCycleCommand::ConfirmKeptWithSalt { distrusted, .. }
                if !distrusted.is_empty() =>
            {
                issuers_distrusted(change_set)
            }
            LifeCycleCommand::DistrustIssuer { .. } => {
                let is_offline = roots::signing_root(change_set.view)?.is_some_and(|root| root.is_offline());
                checklist::add_tasks(
                    change_set,
                    &Cause::Issuer,
                    is_offline.then_some(Task::SignList).into_iter().chain([Task::Backup]),
                )
            }
            LifeCycleCommand::DoubtRoot { .. } => {
                checklist::add_tasks(change_set, &Cause::Restore, [Task::ReplaceRoot])
            }
            LifeCycleCommand::Apply { access: Some(_), .. } => {
                checklist::close_tasks(change_set, |open| open.task == Task::Apply)
            }
            LifeCycleCommand::BeginDrill { .. } => checklist::close_tasks(change_set, |_| true),
            LifeCycleCommand::RecordBackup { .. } => backup_made(change_set),
            LifeCycleCommand::SetTimeBack { .. } => {
                checklist::add_tasks(change_set, &Cause::Clock, [Task::RepeatMistimed, Task::Backup])
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Opens the tasks after the compromise of a manager.
pub(super) fn manager_compromised(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    compromise: &Compromise,
) -> Result<(), Abort> {
    let view = change_set.view;
    let mut tasks = after_theft_of_keys(change_set, true)?;
    if is_unrecorded(change_set, &node.id)? {
        skip_judgement(&mut tasks);
    }
    let address = managers::manager(view, node)?.map(|manager| manager.address);
    tasks.extend(address.map(|address| Task::Rejoin { id: node.id.clone(), address }));
    tasks.extend(operators(change_set, compromise.operators.iter())?);
    tasks.extend((compromise.tokens > 0).then_some(Task::Tokens));
    tasks.extend(pods(change_set)?);
    checklist::add_tasks(change_set, &Cause::Manager(node.id.clone()), tasks)
}

/// Opens the tasks after the compromise of an operator who has given rights to `traced`. `change_set` has their revocations.
pub(super) fn operator_compromised(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    traced: &BTreeSet<SpiffeId>,
) -> Result<(), Abort> {
    let mut tasks = vec![Task::Review, Task::Backup];
    let is_admin = grant_of(change_set.view, node)? == Grant::Admin;
    let applied = access::last_applied(change_set.view)?;
    tasks.extend(
        applied.filter(|last| is_admin || last.by == *node || traced.contains(&last.by)).map(|_| Task::Apply),
    );
    tasks.extend(doubt_revocations(change_set, |by| by == node || traced.contains(by))?);
    tasks.extend(
        settings::webhook(change_set.view)?.filter(|hook| traced.contains(&hook.by)).map(|_| Task::Webhook),
    );
    let revoked =
        change_set.revoked_nodes.iter().filter(|other| other.role == Role::Client && *other != node);
    tasks.extend(operators(change_set, revoked)?);
    if replay::has(change_set.view, Feature::Checklist)? {
        journal::disown_backups(change_set)?;
    }
    checklist::add_tasks(change_set, &Cause::Operator(node.id.clone()), tasks)
}

/// Stops assuming that the external root CA has revoked its signatures, if a suspect has marked that task as done.
fn doubt_revocations(
    change_set: &mut ChangeSet<'_>,
    is_suspect: impl Fn(&SpiffeId) -> bool,
) -> Result<Option<Task>, Abort> {
    let (view, task) = (change_set.view, Task::RevokeSignatures);
    let (all, mut has_ended) = (roots::signatures_on_record(view)?, false);
    if all.iter().next().is_some() {
        audit::each_change(view, |record| {
            has_ended |= record.by.as_ref().is_some_and(&is_suspect)
                && matches!(record.event, Event::LifeCycle(LifeCycleEvent::StepEnded { name, .. }) if name == task.name());
        })?;
    }
    for signature in all.iter().filter(|_| has_ended) {
        // Only a restore brings back the root of such a signature.
        let is_back = all.is_installed(&signature.id())
            && roots::root(view, &signature.root)?.is_some_and(|root| root.active);
        let is_listed = roots::adopted_signer(view, signature)?.is_some_and(|ca| !ca.key_sealed.is_empty());
        if !is_back && !is_listed && roots::is_signature_revoked(view, &signature.id())? {
            change_set.delete(REVOKED_SIGNATURES.at(signature.id()));
        }
    }
    Ok(has_ended.then_some(task))
}

/// Reopens the tasks of a compromise that a node has reported after the restore at `lost_at`.
pub(crate) fn withdrawal_returned(
    change_set: &mut ChangeSet<'_>,
    withdrawal: &Withdrawal,
    lost_at: UnixTime,
) -> Result<(), Abort> {
    let cause = match withdrawal {
        Withdrawal::Block { target: BlockTarget::Id(node), block: Some(block) }
            if block.reason == Reason::KeyCompromise =>
        {
            match node.role {
                Role::Manager => Cause::Manager(node.id.clone()),
                Role::Client => {
                    return checklist::add_tasks(
                        change_set,
                        &Cause::Operator(node.id.clone()),
                        [Task::Review, Task::Backup],
                    );
                }
                _ => return Ok(()),
            }
        }
        // The journal entry that blocked the issuer's manager is gone if that id has joined again.
        Withdrawal::Issuer { .. } => Cause::Restore,
        Withdrawal::Signature { .. }
        | Withdrawal::SignaturesRemoved { .. }
        | Withdrawal::SignatureRevoked { .. } => {
            return checklist::add_tasks(change_set, &Cause::Restore, [Task::RevokeSignatures]);
        }
        Withdrawal::RootEnded { root, .. } => {
            if roots::root_rotation(change_set.view)?.is_some_and(|rotation| rotation.replaced == Some(*root))
            {
                former_root_ended(change_set)?;
            }
            root_returned(change_set, root)?;
            return checklist::add_tasks(change_set, &Cause::Restore, [Task::RevokeSignatures]);
        }
        Withdrawal::Root { signing } => return root_returned(change_set, signing),
        Withdrawal::Signed { .. } => return issuer_returned(change_set, lost_at),
        _ => return Ok(()),
    };
    let had_root_key = match &cause {
        Cause::Manager(id) => is_unrecorded(change_set, id)?,
        _ => matches!(withdrawal, Withdrawal::Issuer { had_root_key: true, .. }),
    };
    theft_before_restore(change_set, cause, lost_at, had_root_key)
}

/// Opens the same tasks for a root that a restore has lost as for an undone rotation.
fn root_returned(change_set: &mut ChangeSet<'_>, root: &Sha256) -> Result<(), Abort> {
    match roots::root(change_set.view, root)? {
        Some(_) => Ok(()),
        None => checklist::add_tasks(change_set, &Cause::Rotation(*root), AFTER_STRAY_ROOT),
    }
}

/// Opens the task to replace the root if an issuer reveals a lost root after a manager's compromise was reported.
fn issuer_returned(change_set: &mut ChangeSet<'_>, lost_at: UnixTime) -> Result<(), Abort> {
    let view = change_set.view;
    let has_theft = suspensions::all_incidents(view)?
        .iter()
        .any(|incident| incident.is_of_manager() && incident.at >= lost_at)
        || journal::last_restore(view)?.is_some_and(|restore| restore.salted.is_some());
    let is_needed =
        has_theft && !issuers::has_stray_root(view)? && issuers::has_stray_root(&change_set.after())?;
    checklist::add_tasks(change_set, &Cause::Restore, is_needed.then_some(Task::ReplaceRoot))
}

/// Opens the tasks for a manager that was compromised before the restore at `lost_at`.
pub(crate) fn theft_before_restore(
    change_set: &mut ChangeSet<'_>,
    cause: Cause,
    lost_at: UnixTime,
    had_root_key: bool,
) -> Result<(), Abort> {
    let is_new = |rotation: RootRotation| rotation.began_at > lost_at && rotation.replaced.is_none();
    let mut tasks =
        after_theft_of_keys(change_set, !roots::root_rotation(change_set.view)?.is_some_and(is_new))?;
    if had_root_key {
        skip_judgement(&mut tasks);
    }
    // An open task keeps its cause, which names the manager.
    let earlier = open_tasks(change_set.view)?;
    tasks.retain(|task| {
        cause != Cause::Restore || !earlier.iter().any(|open| open.task == *task && !open.cause.is_planned())
    });
    checklist::add_tasks(change_set, &cause, tasks)
}

/// Opens the task for a node whose join token has removed a block that the token's creator may not have known about.
pub(crate) fn block_overtaken(change_set: &mut ChangeSet<'_>, node: &SpiffeId) -> Result<(), Abort> {
    checklist::add_tasks(change_set, &Cause::Restore, [Task::Unblocked(node.clone())])
}

/// Opens the task for the tokens that were revoked because of a compromise before the restore.
pub(crate) fn tokens_closed(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    checklist::add_tasks(change_set, &Cause::Restore, [Task::Tokens])
}

/// Returns the tasks after any compromise of a manager. `had_root`: the manager was a member while a trusted root existed.
fn after_theft_of_keys(change_set: &ChangeSet<'_>, had_root: bool) -> Result<Vec<Task>, Abort> {
    let view = change_set.view;
    let mut tasks =
        vec![Task::CheckManagers, Task::Review, Task::Backup, Task::OldBackups, Task::RevokeSignatures];
    let is_offline = roots::signing_root(view)?.is_some_and(|root| root.is_offline());
    if (had_root && !is_offline) || issuers::has_stray_root(view)? {
        tasks.push(Task::ReplaceRoot);
    } else {
        tasks.extend(had_root.then_some(Task::JudgeRoot));
        // The attacker may have the keys of previous roots, whose CRLs can no longer be updated.
        tasks.extend((!issuers::former_roots(view, change_set.at)?.is_empty()).then_some(Task::RootFiles));
    }
    tasks.extend(is_offline.then_some(Task::SignList));
    // The managers know a refused worker only while it calls, and an attacker could call in any name.
    let restore = journal::last_restore(view)?.filter(|restore| !restore.is_drill);
    let lifetime = change_set.cluster.longest_lifetime();
    tasks.extend(
        restore.filter(|restore| change_set.at <= restore.at.plus(lifetime)).map(|_| Task::LostWorkers),
    );
    tasks.extend(settings::webhook(view)?.map(|_| Task::Webhook));
    tasks.extend(access::last_applied(view)?.map(|_| Task::Apply));
    Ok(tasks)
}

/// An unrecorded manager had the root's key when it joined. It may have issuers that no worker has seen and no CRL can list.
fn is_unrecorded(change_set: &ChangeSet<'_>, id: &NodeId) -> Result<bool, Abort> {
    Ok(managers::all_managers(change_set.view)?.iter().all(|manager| manager.node.id != *id))
}

fn skip_judgement(tasks: &mut [Task]) {
    tasks.iter_mut().filter(|task| **task == Task::JudgeRoot).for_each(|task| *task = Task::ReplaceRoot);
}

/// Returns the task for these revoked operators, merged with the operators of an earlier incident.
fn operators<'a>(
    change_set: &ChangeSet<'_>,
    revoked: impl Iterator<Item = &'a SpiffeId>,
) -> Result<Option<Task>, Abort> {
    let mut ids: Vec<NodeId> = revoked.map(|operator| operator.id.clone()).collect();
    for earlier in open_tasks(change_set.view)? {
        if let Task::Operators(earlier) = earlier.task {
            ids.extend(earlier);
        }
    }
    ids.truncate(NAMED_MAX);
    Ok((!ids.is_empty()).then_some(Task::Operators(ids)))
}

/// Closes the backup task, unless an open task can still change what the backup must hold. A timer may back up at any time.
fn backup_made(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    if open_tasks(change_set.view)?.iter().any(|open| open.task.precedes_backup()) {
        return Ok(());
    }
    checklist::close_tasks(change_set, |open| open.task == Task::Backup)
}

fn root_replaced(change_set: &mut ChangeSet<'_>, rotate: &RotateRoot, reply: &Reply) -> Result<(), Abort> {
    let Reply::RootsReplaced { signing, tokens, .. } = *reply else { return Ok(()) };
    let view = change_set.view;
    let is_compromised = rotate.cross.is_none();
    let mut tasks = vec![Task::RootFiles, Task::Backup];
    tasks.extend(ends_urls(view, is_compromised, change_set.at)?.then_some(Task::Urls));
    tasks.extend(roots::signing_root(view)?.filter(|former| former.is_offline()).map(|_| Task::TakeOffline));
    if !is_compromised {
        // Chains have no room for a path to the external root CA through one more previous root.
        let at = change_set.at;
        if unneeded_signatures(&change_set.after(), at)?.len() > unneeded_signatures(view, at)?.len() {
            checklist::add_tasks(change_set, &Cause::Signature, [Task::RevokeSignatures])?;
        }
        // Undoing this rotation must not close the tasks of an earlier rotation.
        let earlier = open_tasks(view)?;
        tasks.retain(|task| !earlier.iter().any(|open| open.task == *task && open.cause.is_planned()));
        return checklist::add_tasks(change_set, &Cause::Rotation(signing), tasks);
    }
    checklist::close_tasks(change_set, |open| {
        matches!(open.task, Task::ReplaceRoot | Task::JudgeRoot | Task::SignList)
    })?;
    tasks.extend([Task::OldBackups, Task::RevokeSignatures]);
    tasks.extend((tokens > 0).then_some(Task::Tokens));
    tasks.extend(pods(change_set)?);
    checklist::add_tasks(change_set, &Cause::Root, tasks)
}

/// Applications that trust both roots must drop the previous root if it signed a compromised manager's issuers.
fn former_root_ended(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let theft = checklist::theft_below_former_root(change_set.view, change_set.at)?;
    theft.map_or(Ok(()), |theft| checklist::add_tasks(change_set, &theft, [Task::RootFiles]))
}

fn rotation_undone(change_set: &mut ChangeSet<'_>, cause: &Cause) -> Result<(), Abort> {
    let view = change_set.view;
    // The undo keeps the root whose key an attacker may have.
    if let Some(judge) = open_tasks(view)?.into_iter().find(|open| open.task == Task::JudgeRoot) {
        checklist::add_tasks(change_set, &judge.cause, [Task::ReplaceRoot])?;
    }
    checklist::close_tasks(change_set, |open| open.cause == *cause)?;
    let began_at = roots::root_rotation(view)?.map(|rotation| rotation.began_at);
    let backup = (cluster::last_backup(view)? >= began_at).then_some(Task::Backup);
    checklist::add_tasks(change_set, cause, AFTER_STRAY_ROOT.into_iter().chain(backup))
}

/// Applications learn of a distrusted issuer only from the root's CRL.
fn issuers_distrusted(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let view = change_set.view;
    let is_needed = roots::signing_root(view)?.is_some_and(|root| root.is_offline())
        && open_tasks(view)?.iter().all(|open| open.task != Task::SignList);
    checklist::add_tasks(change_set, &Cause::Restore, is_needed.then_some(Task::SignList))
}

/// If a task needed the root's key, opens the task to take the key offline again.
fn root_brought_online(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let mut all = open_tasks(change_set.view)?.into_iter();
    let needed =
        all.find(|open| matches!(open.task, Task::SignList | Task::Rejoin { .. } | Task::RepeatLost));
    checklist::close_tasks(change_set, |open| open.task == Task::SignList)?;
    needed.map_or(Ok(()), |needed| checklist::add_tasks(change_set, &needed.cause, [Task::TakeOffline]))
}

/// Closes a task to replace a manager: the task with the new manager's id, or else the first.
fn manager_joined(change_set: &mut ChangeSet<'_>, node: &SpiffeId) -> Result<(), Abort> {
    let mut missing = open_tasks(change_set.view)?;
    missing.retain(|open| matches!(open.task, Task::Rejoin { .. }));
    if managers::manager(change_set.view, node)?.is_some() {
        return Ok(());
    }
    let own = missing.iter().find(|open| matches!(&open.task, Task::Rejoin { id, .. } if *id == node.id));
    let replaced = own.or(missing.first());
    checklist::close_tasks(change_set, |open| Some(open) == replaced)
}

fn generation_begun(change_set: &mut ChangeSet<'_>, is_restore: bool, by: &SpiffeId) -> Result<(), Abort> {
    let mut lost = managers::all_managers(change_set.view)?;
    lost.retain(|manager| manager.removed_at.is_none() && manager.node != *by);
    let mut tasks = vec![Task::RepeatLost, Task::Backup];
    tasks.extend((access::version(change_set.view)? != certus_pki::Epoch::default()).then_some(Task::Apply));
    if !lost.is_empty() {
        tasks.push(Task::StopLost(lost.iter().map(|manager| manager.node.id.clone()).collect()));
    }
    tasks.extend(lost.into_iter().map(|lost| Task::Rejoin { id: lost.node.id, address: lost.address }));
    checklist::add_tasks(change_set, if is_restore { &Cause::Restore } else { &Cause::Recovery }, tasks)
}

fn pods(change_set: &ChangeSet<'_>) -> Result<Option<Task>, Abort> {
    let mut certs = apps::live_service_certs(change_set.view, change_set.at)?.into_iter();
    Ok(certs.any(|cert| Holder::Service(cert).kind() == HolderKind::PodCertificate).then_some(Task::Pods))
}

/// Applications and URLs may refer to an undone or lost root, and backups may contain its key.
const AFTER_STRAY_ROOT: [Task; 3] = [Task::RootFiles, Task::Urls, Task::OldBackups];

/// The maximum number of operators that a task names.
const NAMED_MAX: usize = 20;
