//! The steps that operators have left after an incident or a root rotation, in the order in which to take them.
//!
//! A step follows from an open task, or from the state itself. The status, the dashboard and each event print this list.

mod company;

use certus_pki::UnixTime;

use super::outstanding::Outstanding;
use crate::read::company::CompanyState;
use crate::read::{self, journal};
use crate::record::{Cause, OpenTask, RootSignature, Task};
use crate::store::{StoreError, View};

/// The most names in the text of a step.
const NAMED_MAX: usize = 5;

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The step's name, which never changes.
    pub name: String,
    /// What to do, and why.
    pub text: String,
    /// The commands that do it, in order. Words in capitals are placeholders.
    pub commands: Vec<String>,
    /// True if only a person can tell that it is done. Its last command ticks it off.
    pub needs_tick: bool,
    /// The event that has left it, if that is on record.
    pub cause: Option<Cause>,
    /// True if it belongs to planned work.
    pub is_planned: bool,
}

/// What the tables do not tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Circumstances {
    /// True if the root's key is in a PKCS#11 token.
    pub is_root_in_token: bool,
    /// True if nodes report what a restore or a recovery has lost.
    pub has_reports: bool,
    /// The new address of a restored manager, which records it only when it starts.
    pub moved_to: Option<std::net::SocketAddr>,
}

/// Returns the remaining steps.
pub fn checklist(
    view: &dyn View,
    outstanding: &Outstanding,
    circumstances: Circumstances,
    now: UnixTime,
) -> Result<Vec<Step>, StoreError> {
    let mut managers = read::managers(view)?;
    managers.retain(|manager| manager.removed_at.is_none());
    let company = read::company::company(view, now)?;
    let mut unneeded = Vec::new();
    for signature in read::company::unneeded_signatures(view, now)? {
        let is_stolen = read::company::is_stolen(view, &signature.root)?;
        unneeded.push((signature, is_stolen));
    }
    let mut list = List {
        view,
        circumstances,
        tasks: read::open_tasks(view)?,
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
        has_stray_root: read::has_stray_root(view)?,
        steps: Vec::new(),
    };
    // The intruder is shut out first. Then what is down comes back, and the cluster regains its strength.
    list.add_tasks(|task| matches!(task, Task::StopLost(_)));
    list.add_restore()?;
    list.add_tasks(|task| *task == Task::CheckManagers);
    list.add_root_key()?;
    list.add_revocation(false)?;
    // A confirmed rule would serve the intruder's nodes too.
    list.add_tasks(|task| *task == Task::Review);
    list.add_confirmations(outstanding);
    list.add_tasks(|task| matches!(task, Task::RootFiles | Task::Urls));
    list.add_request()?;
    list.add_services(outstanding);
    list.add_chains(outstanding);
    list.add_tasks(|task| *task == Task::Pods);
    list.add_tasks(|task| matches!(task, Task::RepeatLost | Task::RepeatMistimed));
    list.add_tasks(|task| matches!(task, Task::Rejoin { .. }));
    list.add_tasks(|task| matches!(task, Task::Operators(_) | Task::Tokens | Task::Webhook));
    list.add_tasks(|task| *task == Task::TakeOffline);
    list.add_tasks(|task| *task == Task::Backup);
    list.add_tasks(|task| *task == Task::OldBackups);
    // These may wait for weeks.
    list.add_revocation(true)?;
    list.add_rotation(outstanding);
    Ok(list.steps)
}

struct List<'a> {
    view: &'a dyn View,
    circumstances: Circumstances,
    tasks: Vec<OpenTask>,
    /// The ids of the present managers, and the address of one.
    managers: Vec<String>,
    address: String,
    company: Option<CompanyState>,
    /// True while a rotation waits for the company.
    is_awaited: bool,
    /// The signatures that the company should revoke, each with true if its root was stolen.
    unneeded: Vec<(RootSignature, bool)>,
    has_stray_root: bool,
    steps: Vec<Step>,
}

impl List<'_> {
    /// Adds a step that follows from the state, unless the list has one of that name.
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
                    "once the workers are back, approve the restore. Until then rules and ACME accounts get no certificates"
                }
                false => "check and record what only nodes know of the lost time",
            };
            self.add("approve", text, &["certus approve --restored"]);
        }
        let (admins, rules) = journal::unconfirmed_admins(self.view)?;
        if !admins.is_empty() {
            let ids = Vec::from_iter(admins.iter().map(|admin| admin.id.to_string()));
            let text = format!(
                "confirm each admin of the backup who has not left ({}), and remove the others: certus cluster operators remove ID",
                named(&ids)
            );
            let grants = Vec::from_iter(
                ids.iter().take(NAMED_MAX).map(|id| format!("certus cluster operators grant {id} admin")),
            );
            self.add("admins", text, &Vec::from_iter(grants.iter().map(String::as_str)));
        }
        if !rules.is_empty() {
            let text = format!(
                "confirm the admins who log in by a rule ({}): repeat its `certus admit add` with --replace",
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
        let is_offline = read::signing_root(self.view)?.is_some_and(|root| root.is_offline());
        let needs_key = |open: &&OpenTask| matches!(open.task, Task::SignList | Task::Rejoin { .. });
        if let Some(open) = self.tasks.iter().find(needs_key).filter(|_| is_offline).cloned() {
            self.add_task(&Task::SignList, &open.cause);
            self.tasks.push(OpenTask { task: Task::TakeOffline, ..open });
        }
        Ok(())
    }

    fn add_confirmations(&mut self, outstanding: &Outstanding) {
        let kinds = [
            (
                "admit",
                "admission rules",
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
            (
                "acme",
                "ACME accounts",
                named(&outstanding.suspended_accounts),
                "accounts",
                "certus cert revoke --account ID",
            ),
        ];
        for (command, noun, names, list, remove) in kinds.into_iter().filter(|kind| !kind.2.is_empty()) {
            let text = format!(
                "confirm the suspended {noun} ({names}). TIME is the earliest at which the intruder can have come. End what stays suspended and is not yours: {remove}"
            );
            let commands = [
                format!("certus {command} {list}"),
                format!("certus {command} confirm --unchanged-since TIME"),
            ];
            self.add(&format!("confirm-{command}"), text, &[&commands[0], &commands[1]]);
        }
    }

    fn add_services(&mut self, outstanding: &Outstanding) {
        if !outstanding.refused_services.is_empty() {
            let text = format!(
                "check the refused certificates ({}). End those that are not yours, or that nothing uses: certus cert revoke NAME. Replace the others: run each ACME client with its option to force a renewal, and issue those by hand again",
                named(&outstanding.refused_services)
            );
            self.add("services", text, &["certus cert list --services"]);
        }
    }

    fn add_rotation(&mut self, outstanding: &Outstanding) {
        let Some(finish_at) = outstanding.finish_at else { return };
        let mut waits_for = Vec::from_iter(outstanding.finish_waits_for.iter().map(read::Holder::name));
        waits_for.sort();
        waits_for.dedup();
        let after = if self.is_awaited { "after the company's answer, " } else { "" };
        let renew = match waits_for.is_empty() {
            true => String::new(),
            false => format!("renew what is below the former root ({}), then ", named(&waits_for)),
        };
        let undo = if self.company == Some(CompanyState::Signed) { "" } else { ". --undo takes it back" };
        let text = format!(
            "{after}{renew}finish the rotation, or wait until it finishes by itself after {finish_at}{undo}"
        );
        if let Some(step) = self.add("finish", text, &["certus cluster root rotate --finish"]) {
            step.is_planned = true;
        }
    }

    /// Returns the text and the commands of a task.
    fn describe(&self, task: &Task, cause: &Cause) -> (String, Vec<String>) {
        let in_token = self.circumstances.is_root_in_token;
        let replace_root = match in_token {
            true => "certus cluster root rotate --compromised --yes --new-root-key URI --data-dir DIR",
            false => "certus cluster root rotate --compromised --yes",
        };
        let step = |text: &str, command: &str| {
            (text.to_owned(), Vec::from_iter(Some(command.to_owned()).filter(|one| !one.is_empty())))
        };
        match task {
            Task::StopLost(ids) => step(
                &format!(
                    "keep the lost managers ({}) from starting with their old data: delete it, or run `systemctl disable --now certus-manager` there. Leave one that has joined anew as it is. Report a stolen one: certus manager remove ID --compromised",
                    named(ids)
                ),
                "",
            ),
            Task::CheckManagers => step(
                &format!(
                    "check that you know each manager ({}). Remove any other: certus manager remove ID --compromised",
                    named(&self.managers)
                ),
                "certus manager list",
            ),
            Task::ReplaceRoot if self.has_stray_root => step(
                "replace the root, even if its key was offline: the intruder may have the key from an undone or lost rotation, and other programs accept that too",
                replace_root,
            ),
            Task::ReplaceRoot => step("replace the root: the intruder may have its key", replace_root),
            Task::JudgeRoot => step(
                &format!(
                    "decide whether the intruder can have the root's key: yes if the theft can have begun before the key went offline, or if the stolen manager was down at that time. Tick this off only if not. Otherwise run: {replace_root}"
                ),
                "",
            ),
            Task::SignList => step(
                "on a manager's machine, bring the root's key online: it signs the issuers of new managers, and the list that tells other programs of distrusted ones",
                if in_token {
                    "certus cluster root bring-online URI --data-dir DIR"
                } else {
                    "certus cluster root bring-online FILE --data-dir DIR"
                },
            ),
            Task::Review => (
                "look for nodes, certificates, names in tokens, settings and ended blocks that the intruder has made; PERIOD, such as 3d, goes back to the intrusion. End them: certus node remove NODE, certus cert revoke SERIAL, certus token set ID --remove-san NAME, certus cluster set, certus block add NAME".to_owned(),
                vec!["certus node list".to_owned(), "certus cluster audit --all --since PERIOD".to_owned()],
            ),
            Task::RepeatLost => step(
                "repeat the changes that were lost: rules, workloads, names, tokens and ACME accounts, and each withdrawal that no node has returned. Your --audit-log has them",
                "certus approve --restored --dry-run",
            ),
            Task::RepeatMistimed => (
                "repeat what you did while the clocks were ahead: tokens and certificates by hand from then are useless, and tokens that seemed to have expired stay closed. Nodes that are `untrusted` are refused until they have connected and renewed".to_owned(),
                vec!["certus cluster audit --all --since PERIOD".to_owned(), "certus node list".to_owned()],
            ),
            Task::RevokeSignatures => step(&self.revocation_text(cause), ""),
            Task::RootFiles if cause.is_planned() && self.company.is_some() => step(
                "give the current roots to the other programs that have neither the company's root nor a file that a worker keeps. No chain leads to a former root once the company has signed a new one",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::RootFiles if cause.is_planned() => step(
                "give the current roots to the other programs whose file no worker keeps. After a planned rotation, they have time until the former root expires",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::RootFiles => step(
                "give the current root to the other programs whose file no worker keeps, and to each ConfigMap certus-root that the managers do not publish. Until then an intruder can deceive them",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::Urls => step(
                "a URL with the pin of an ended root no longer works: give CI jobs and machines with --oidc the current one, which `certus cluster status` prints",
                "",
            ),
            Task::Pods => step(
                "restart the pods with a podCertificate, which may be refused: kubectl delete pod -n NAMESPACE NAME",
                "",
            ),
            Task::Rejoin { id, address } => (
                format!(
                    "let a manager join in place of {id}. Run the second command on its machine, with an empty data directory"
                ),
                vec![
                    format!(
                        "(umask 077; certus token create --role manager --id {id} --replace > {id}.token)"
                    ),
                    format!(
                        "certus manager join --manager {} --token-file {id}.token --data-dir DIR --listen {}",
                        self.address,
                        listen_of(address)
                    ),
                ],
            ),
            Task::Operators(ids) => step(
                &format!(
                    "the other operators were revoked ({}). Each real one runs `certus login URL --force --id NEW-ID` with the URL of `certus cluster status`, and you approve it: certus approve CODE --grant GRANT. Those with --sso or --oidc only log in again, once their rule is confirmed",
                    named(ids)
                ),
                "",
            ),
            Task::Tokens => step(
                "tokens were closed. Create those again that you still need: certus token create",
                "",
            ),
            Task::Webhook => step(
                "the intruder knows the webhook's URL and secret, or has set them: make the receiver refuse both, and write the new URL to FILE",
                "certus cluster set --notify-file FILE",
            ),
            Task::TakeOffline => step(
                "on a manager's machine, take the root's key offline again",
                if in_token {
                    "certus cluster root take-offline --data-dir DIR"
                } else {
                    "certus cluster root take-offline FILE --data-dir DIR"
                },
            ),
            Task::Backup => step(
                match cause {
                    Cause::Rotation(_) => {
                        "on a manager's machine, make a backup: an older one can restore another root"
                    }
                    _ => "on a manager's machine, make a backup. One from before the steps above does not count",
                },
                "certus cluster backup FILE --data-dir DIR",
            ),
            Task::OldBackups if cause.is_planned() => step(
                &format!(
                    "destroy the undone root's key: the backups from during its rotation, and any copy in a file or a PKCS#11 token. Other programs still accept what it signs. If somebody may have it, run: {replace_root}"
                ),
                "",
            ),
            Task::OldBackups => step("destroy the backups from before this incident: they restore the stolen keys", ""),
        }
    }
}

/// Returns the arguments of `--listen` for a manager that had this advertised address.
fn listen_of(address: &str) -> String {
    match address.parse::<core::net::SocketAddr>() {
        Ok(_) => address.to_owned(),
        Err(_) => format!("IP:PORT --advertise {address}"),
    }
}

fn named(all: &[impl ToString]) -> String {
    let first = Vec::from_iter(all.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
