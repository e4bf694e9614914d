//! The text and the commands of each task.

use super::{List, named};
use crate::record::{Cause, Task};

impl List<'_> {
    /// Returns the text and the commands of a task.
    pub(super) fn describe(&self, task: &Task, cause: &Cause) -> (String, Vec<String>) {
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
                    "decide whether the intruder can have a root's key: yes if the theft can have begun before that key went offline, if the stolen manager was down at that time, or if it held a backup with that key{}. Tick this off only if not. Otherwise run: {replace_root}",
                    if self.is_restored { ". Also yes if a restore has lost a rotation, or a time in which the key was online" } else { "" }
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
            Task::LostWorkers => step(
                "start each worker that a distrusted issuer has signed in the lost time with its data directory and a new token: certus token create --id ID. That includes the issuers of all managers on no record, and workers that are off, expired or waiting for approval. The managers may not know them, and they may have the only copy of withdrawals. For one that stays away, repeat these from your --audit-log",
                "certus approve --restored --dry-run",
            ),
            Task::Unblocked(node) => step(
                &format!(
                    "{name} was blocked in the lost time, and has joined since by a token with --replace, which ends a block. Tick this off if that was meant. Otherwise first run: certus block add {name}",
                    name = format_args!("{}/{}", node.role, node.id)
                ),
                "",
            ),
            Task::RepeatLost => step(
                "repeat the changes that were lost: rules, workloads, names, tokens and ACME accounts, and each withdrawal that no node has returned. Your --audit-log has them. Begin with each theft of a manager or the root, which nodes may be unable to report: certus manager remove ID --compromised, certus cluster root rotate --compromised",
                "certus approve --restored --dry-run",
            ),
            Task::RepeatMistimed => (
                "repeat what you did while the clocks were ahead: tokens and certificates by hand from then are useless, and tokens that seemed to have expired stay closed. Nodes that are `untrusted` are refused until they have connected and renewed".to_owned(),
                vec!["certus cluster audit --all --since PERIOD".to_owned(), "certus node list".to_owned()],
            ),
            Task::RevokeSignatures => step(&self.revocation_text(cause), ""),
            Task::RootFiles
                if matches!(cause, Cause::Rotation(root) if !self.lineage.contains(root)) =>
            {
                step(
                    "give the current roots to the other programs whose file no worker keeps. Those with only the root of an undone or lost rotation refuse the cluster",
                    "certus cluster bundle --output ca.crt --force",
                )
            }
            Task::RootFiles if cause.is_planned() && self.company.is_some() => step(
                "give the current roots to the other programs that have neither the company's root nor a file that a worker keeps. No chain leads to a former root once the company has signed a new one",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::RootFiles if cause.is_planned() => step(
                "give the current roots to the other programs whose file no worker keeps. After a planned rotation, they have time until the former root expires",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::RootFiles => step(
                "give the current root to the other programs whose file no worker keeps, and to each ConfigMap certus-root that the managers do not publish. Replace their files of lists too, from `certus cluster crl`. Until then an intruder can deceive them",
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
                        "certus token create --role manager --id {id} --replace > {id}.token"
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
            Task::OldBackups => {
                // One tick ends the tasks of both causes.
                let open = self.tasks.iter().filter(|open| open.task == Task::OldBackups);
                let texts = open.map(|open| match open.cause.is_planned() {
                    true => format!(
                        "destroy the undone root's key, or that of a lost rotation: the backups from its time, and any copy in a file or a PKCS#11 token. Other programs still accept what it signs. If somebody may have it, run: {replace_root}"
                    ),
                    false => "destroy the backups from before this incident: they restore the stolen keys".to_owned(),
                });
                step(&Vec::from_iter(texts).join(". Also "), "")
            }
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
