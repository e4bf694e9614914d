//! The checklist: the steps that remain for operators after an incident or a root rotation, in the order of execution.
//!
//! A step follows from an open task, or from the state itself. The status, the dashboard and each event print the checklist.

mod company;
mod tasks;

use certus_pki::{Sha256, UnixTime};
use certus_subjects::checklist::{self, Cause, OpenTask, Task, theft_below_former_root};

use certus_subjects::roots::{self, CompanyState, RootSignature};
use certus_subjects::store::{StoreError, View};
use certus_subjects::{issuers, journal, managers, suspensions};

use super::outstanding::Outstanding;

/// One step of the checklist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The step's name, which never changes.
    pub name: String,
    /// What to do, and why.
    pub text: String,
    /// The commands that perform the step, in order. Words in capitals are placeholders.
    pub commands: Vec<String>,
    /// True if only a person can tell that the step is done. Its last command marks it as done.
    pub needs_tick: bool,
    /// The event that caused the step, if that event is recorded.
    pub cause: Option<Cause>,
    /// True if the step belongs to planned work.
    pub is_planned: bool,
}

/// The facts that the checklist needs and the database lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Circumstances {
    /// True if the root's key is in an HSM.
    pub is_root_in_token: bool,
    /// True if nodes report what a restore or a recovery has lost.
    pub has_reports: bool,
    /// The new address of a restored manager. The manager records that address only when it starts.
    pub moved_to: Option<std::net::SocketAddr>,
}

struct List<'a> {
    view: &'a dyn View,
    circumstances: Circumstances,
    tasks: Vec<OpenTask>,
    /// The ids of the current managers. `address` is that of one of them.
    managers: Vec<String>,
    address: String,
    company: Option<CompanyState>,
    /// True while a rotation waits for the external root CA.
    is_awaited: bool,
    /// The signatures that the external root CA should revoke, each with true if the signed root was compromised.
    unneeded: Vec<(RootSignature, bool)>,
    has_stray_root: bool,
    is_restored: bool,
    /// The key hashes of the current and the previous roots, without undone and lost roots.
    lineage: Vec<Sha256>,
    steps: Vec<Step>,
}

impl List<'_> {
    /// Adds a step that follows from the state, unless the checklist has a step of that name.
    fn add(&mut self, name: &str, text: impl Into<String>, commands: &[&str]) -> Option<&mut Step> {
        if self.steps.iter().any(|step| step.name == name) {
            return None;
        }
        self.steps.push(Step {
            name: name.to_owned(),
            text: text.into(),
            commands: commands.iter().map(|command| (*command).to_owned()).collect(),
            needs_tick: false,
            cause: None,
            is_planned: false,
        });
        self.steps.last_mut()
    }

    fn add_tasks(&mut self, is_wanted: impl Fn(&Task) -> bool) {
        for open in self.tasks.clone().iter().filter(|open| is_wanted(&open.task)) {
            self.add_task(&open.task, &open.cause);
        }
    }

    fn add_task(&mut self, task: &Task, cause: &Cause) {
        let (text, mut commands) = self.describe(task, cause);
        let name = task.name();
        commands.extend(task.needs_tick().then(|| format!("certus cluster done {name}")));
        if let Some(step) = self.add(&name, text, &[]) {
            step.commands = commands;
            step.needs_tick = task.needs_tick();
            step.is_planned = cause.is_planned();
            step.cause = Some(cause.clone());
        }
    }

    fn add_restore(&mut self) -> Result<(), StoreError> {
        let Some(restore) = journal::last_restore(self.view)?.filter(|restore| !restore.is_drill) else {
            return Ok(());
        };
        let returned = journal::returned_roots(self.view)?;
        if returned.iter().any(|(_, is_stolen)| *is_stolen) {
            self.add_task(&Task::ReplaceRoot, &Cause::Restore);
        }
        if restore.is_pending || self.circumstances.has_reports {
            let text = match restore.is_pending {
                true => {
                    "once the workers are back, approve the restore. Until then no certificates are issued through rules or to ACME accounts. If you may not approve, first make yourself an admin on the manager's machine: certus cluster operators create --data-dir DIR"
                }
                false => {
                    "check and record the lost changes that only nodes know. Then act on each line `left` of the output: a refused node needs a join token"
                }
            };
            self.add("approve", text, &["certus approve --restored"]);
        }
        let (admins, rules) = journal::unconfirmed_admins(self.view)?;
        if !admins.is_empty() {
            let ids = Vec::from_iter(admins.iter().map(|admin| admin.id.to_string()));
            let text = format!(
                "confirm the admins from the backup ({}), or remove them: certus cluster operators remove ID. If you may not, first make a new admin on a manager's machine: certus cluster operators create",
                named(&ids)
            );
            let grants = Vec::from_iter(
                ids.iter().take(NAMED_MAX).map(|id| format!("certus cluster operators grant {id} admin")),
            );
            self.add("admins", text, &Vec::from_iter(grants.iter().map(String::as_str)));
        }
        if !rules.is_empty() {
            let text = format!(
                "confirm the admins who log in through a join rule ({}): repeat the rule's `certus admit add` with --replace",
                named(&rules)
            );
            self.add("admin-rules", text, &["certus admit list"]);
        }
        Ok(())
    }

    fn add_root_key(&mut self) -> Result<(), StoreError> {
        self.add_tasks(|task| *task == Task::ReplaceRoot);
        let is_decided = self.tasks.iter().any(|open| open.task == Task::ReplaceRoot);
        self.add_tasks(|task| *task == Task::JudgeRoot && !is_decided);
        let is_offline = roots::signing_root(self.view)?.is_some_and(|root| root.is_offline());
        let needs_key = |open: &&OpenTask| matches!(open.task, Task::SignList | Task::Rejoin { .. });
        if let Some(open) = self.tasks.iter().find(needs_key).filter(|_| is_offline).cloned() {
            self.add_task(&Task::SignList, &open.cause);
            self.tasks.push(OpenTask { task: Task::TakeOffline, ..open });
        }
        Ok(())
    }

    fn add_confirmations(&mut self, outstanding: &Outstanding) -> Result<(), StoreError> {
        let (mut stolen, mut accounts) = (Vec::new(), Vec::new());
        for account in &outstanding.suspended_accounts {
            if suspensions::is_stolen_account(self.view, *account)? { &mut stolen } else { &mut accounts }
                .push(*account);
        }
        if let Some(first) = stolen.first() {
            let text = format!(
                "deactivate the accounts of compromised ACME clients ({}). If only a certificate's key has leaked, let the account order again instead: certus acme confirm ID",
                named(&stolen)
            );
            self.add("confirm-stolen-acme", text, &[&format!("certus cert revoke --account {first}")]);
        }
        let kinds = [
            (
                "admit",
                "join rules",
                named(&outstanding.suspended_admission_rules),
                "list",
                "certus admit remove NAME --revoke",
            ),
            (
                "workload",
                "workload rules",
                named(&outstanding.suspended_rules),
                "list",
                "certus workload forbid NAME --on PATTERN",
            ),
            ("acme", "ACME accounts", named(&accounts), "accounts", "certus cert revoke --account ID"),
        ];
        for (command, noun, names, list, remove) in kinds.into_iter().filter(|kind| !kind.2.is_empty()) {
            let text = format!(
                "confirm the suspended {noun} ({names}). TIME is the earliest time at which the compromise can have begun. Then remove any that stay suspended and are not yours: {remove}"
            );
            let commands = [
                format!("certus {command} {list}"),
                format!("certus {command} confirm --unchanged-since TIME"),
            ];
            self.add(&format!("confirm-{command}"), text, &[&commands[0], &commands[1]]);
        }
        Ok(())
    }

    fn add_services(&mut self, outstanding: &Outstanding) {
        if !outstanding.refused_services.is_empty() {
            let text = format!(
                "check the refused certificates ({}). Revoke those that are not yours or are unused: certus cert revoke NAME. Replace the others: force a renewal in each ACME client, and reissue the manually issued certificates",
                named(&outstanding.refused_services)
            );
            self.add("services", text, &["certus cert list --services"]);
        }
    }

    /// Adds the step for a signing root whose planned replacement a restore has lost. Returns true if an undo was lost.
    fn add_returned_root(&mut self) -> Result<bool, StoreError> {
        let returned = journal::returned_roots(self.view)?;
        let Some(root) =
            roots::signing_root(self.view)?.filter(|root| returned.contains(&(root.key_hash, false)))
        else {
            return Ok(false);
        };
        let is_undone = roots::root_rotation(self.view)?.is_some_and(|rotation| rotation.replaced.is_some());
        if is_undone {
            let text = "undo the rotation again: the backup was made before you undid it";
            self.add("undo", text, &["certus cluster root rotate --undo"]);
        } else {
            let company =
                if self.company.is_some() { ". The external CA may have revoked its signature" } else { "" };
            let key = if root.is_offline() { " --root-key KEY" } else { "" };
            let text = format!("replace the root that the restore has brought back{company}");
            self.add("replace-root", text, &[&format!("certus cluster root rotate{key}")]);
        }
        Ok(is_undone)
    }

    /// Adds the step that finishes a rotation. After a compromise (`theft`) the step is urgent.
    fn add_rotation(&mut self, outstanding: &Outstanding, theft: Option<Cause>) {
        let Some(finish_at) = outstanding.finish_at else { return };
        let mut waits_for = Vec::from_iter(&outstanding.finish_waits_for);
        waits_for.dedup();
        let after = if self.is_awaited { "after the external CA has answered, " } else { "" };
        let renew = match waits_for.is_empty() {
            true => String::new(),
            false => format!(
                "renew the certificates that still depend on the previous root ({}), then ",
                named(&waits_for)
            ),
        };
        let undo = if self.company == Some(CompanyState::Signed) {
            ""
        } else {
            ". To go back to the previous root, use --undo"
        };
        let when = match theft {
            Some(_) => {
                ": the previous root's CRL can no longer be updated, so applications still accept the distrusted intermediate CAs that it signed"
                    .to_owned()
            }
            None => format!(", or wait until it finishes by itself after {finish_at}{undo}"),
        };
        let text = format!("{after}{renew}finish the rotation{when}");
        if let Some(step) = self.add("finish", text, &["certus cluster root rotate --finish"]) {
            step.is_planned = theft.is_none();
            step.cause = theft;
        }
    }
}

/// The maximum number of names in the text of a step.
const NAMED_MAX: usize = 5;

/// Returns the remaining steps.
pub fn checklist(
    view: &dyn View,
    outstanding: &Outstanding,
    circumstances: Circumstances,
    now: UnixTime,
) -> Result<Vec<Step>, StoreError> {
    let mut managers = managers::all_managers(view)?;
    managers.retain(|manager| manager.removed_at.is_none());
    let company = roots::company(view, now)?;
    let mut unneeded = Vec::new();
    for signature in roots::unneeded_signatures(view, now)? {
        let is_stolen = roots::is_stolen_root(view, &signature.root)?;
        unneeded.push((signature, is_stolen));
    }
    let mut lineage = Vec::new();
    for root in roots::all_roots(view)? {
        lineage.extend(issuers::above_undone(view, &root.key_id())?.is_none().then_some(root.key_hash));
    }
    let mut list = List {
        view,
        circumstances,
        tasks: checklist::open_tasks(view)?,
        managers: managers.iter().map(|manager| manager.node.id.to_string()).collect(),
        address: match circumstances.moved_to {
            Some(listen) if listen.ip().is_unspecified() => format!("HOST:{}", listen.port()),
            Some(listen) => listen.to_string(),
            None => {
                managers.first().map_or_else(|| "HOST:PORT".to_owned(), |manager| manager.address.clone())
            }
        },
        is_awaited: company.as_ref().is_some_and(|company| company.is_awaited),
        company: company.map(|company| company.state),
        unneeded,
        has_stray_root: issuers::has_stray_root(view)?,
        is_restored: journal::last_restore(view)?.is_some(),
        lineage,
        steps: Vec::new(),
    };
    // First shut the attacker out, then bring back what is down, then restore the cluster's redundancy.
    list.add_tasks(|task| matches!(task, Task::StopLost(_)));
    list.add_tasks(|task| matches!(task, Task::Unblocked(_)));
    list.add_restore()?;
    list.add_tasks(|task| *task == Task::CheckManagers);
    list.add_root_key()?;
    list.add_revocation(false)?;
    // The review comes first, because a confirmed rule would serve the attacker's nodes too.
    list.add_tasks(|task| *task == Task::Review);
    list.add_tasks(|task| *task == Task::Apply);
    list.add_confirmations(outstanding)?;
    // An urgent rotation finishes before applications get their roots.
    let is_undone = list.add_returned_root()?;
    if let Some(theft) = theft_below_former_root(view, now)?.filter(|_| !is_undone) {
        list.add_rotation(outstanding, Some(theft));
    }
    list.add_tasks(|task| matches!(task, Task::RootFiles | Task::Urls));
    list.add_request()?;
    list.add_services(outstanding);
    list.add_chains(outstanding);
    list.add_tasks(|task| *task == Task::Pods);
    list.add_tasks(|task| *task == Task::LostWorkers);
    list.add_tasks(|task| matches!(task, Task::RepeatLost | Task::RepeatMistimed));
    list.add_tasks(|task| matches!(task, Task::Rejoin { .. }));
    list.add_tasks(|task| matches!(task, Task::Operators(_) | Task::Tokens | Task::Webhook));
    list.add_tasks(|task| *task == Task::TakeOffline);
    list.add_tasks(|task| *task == Task::Backup);
    list.add_tasks(|task| *task == Task::OldBackups);
    // These steps may wait for weeks.
    list.add_revocation(true)?;
    if !is_undone {
        list.add_rotation(outstanding, None);
    }
    Ok(list.steps)
}

fn named(all: &[impl ToString]) -> String {
    let first = Vec::from_iter(all.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
