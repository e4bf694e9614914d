//! Opens and closes tasks.

use certus_pki::{Feature, Grant, SpiffeId};

use super::{Cause, OpenTask, TASKS, Task, open_tasks};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::nodes::require_grant;
use crate::roots::{REVOKED_SIGNATURES, unneeded_signatures};
use crate::tables::{Row, Slash};

/// Marks a task as done or skipped at an admin's request.
pub fn end_task(change_set: &mut ChangeSet<'_>, name: &str, skip: bool, by: &SpiffeId) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let all = open_tasks(change_set.view)?;
    let may_end = |open: &OpenTask| skip || open.task.needs_tick();
    if !all.iter().any(|open| open.task.name() == name && may_end(open)) {
        let names = Vec::from_iter(all.iter().filter(|open| may_end(open)).map(|open| open.task.name()));
        let allowed = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        return Err(Refusal::out_of_bounds("task to mark as done", allowed, name).into());
    }
    if name == Task::RevokeSignatures.name() && !skip {
        for signature in unneeded_signatures(change_set.view, change_set.at)? {
            change_set.mark(REVOKED_SIGNATURES.at(signature.id()));
        }
        // The CRL of an imported CA may have new entries.
        change_set.wake_watchers();
    }
    close_tasks(change_set, |open| open.task.name() == name)
}

pub fn add_tasks(
    change_set: &mut ChangeSet<'_>,
    cause: &Cause,
    tasks: impl IntoIterator<Item = Task>,
) -> Result<(), Abort> {
    if replay::has(change_set.view, Feature::Checklist)? {
        for task in tasks {
            if task == Task::RevokeSignatures
                && unneeded_signatures(&change_set.after(), change_set.at)?.is_empty()
            {
                close_tasks(change_set, |open| open.task == task)?;
                continue;
            }
            let open = OpenTask { task, cause: cause.clone(), since: change_set.at };
            change_set.put(row_of(&open), &open);
        }
    }
    Ok(())
}

pub fn close_tasks(change_set: &mut ChangeSet<'_>, is_done: impl Fn(&OpenTask) -> bool) -> Result<(), Abort> {
    for open in open_tasks(change_set.view)?.into_iter().filter(is_done) {
        change_set.delete(row_of(&open));
    }
    Ok(())
}

fn row_of(open: &OpenTask) -> Row<OpenTask> {
    TASKS.at((Slash(open.task.name()), open.cause.is_planned()))
}
