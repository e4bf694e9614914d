//! The text and the commands of each task.

use certus_subjects::checklist::{Cause, Task};

use super::{List, named};

impl List<'_> {
    /// Returns the text and the commands of a task.
    pub(super) fn describe(&self, task: &Task, cause: &Cause) -> (String, Vec<String>) {
        let in_token = self.circumstances.is_root_in_token;
        let replace_root = match in_token {
            true => "certus cluster root rotate --compromised --yes --new-root-key URI --data-dir DIR",
            false => "certus cluster root rotate --compromised --yes",
        };
        let step = |text: &str, command: &str| {
            (text.to_owned(), Vec::from_iter(Some(command.to_owned()).filter(|command| !command.is_empty())))
        };
        match task {
            Task::StopLost(ids) => step(
                &format!(
                    "keep the lost managers ({}) from starting with their old data: delete the data, or run `systemctl disable --now certus-manager` on their machines. Skip a manager that has joined again. If one is compromised: certus manager remove ID --compromised",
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
                "replace the root, even if its key was offline. The attacker may have the key from an undone or lost rotation, and applications accept that key too",
                replace_root,
            ),
            Task::ReplaceRoot => step("replace the root: the attacker may have its key", replace_root),
            Task::JudgeRoot => step(
                &format!(
                    "decide whether the attacker can have a root key. Assume so if any of these is true: the compromise may have begun before that key went offline; the compromised manager was down when the key went offline; it held a backup with that key{}. If none is true, mark this task as done. Otherwise run: {replace_root}",
                    if self.is_restored { "; a restore lost a rotation, or a period in which the key was online" } else { "" }
                ),
                "",
            ),
            Task::SignList => step(
                "on a manager's machine, bring the root's key online. It must sign new intermediate CAs, and the CRL that tells applications which ones are distrusted. Until then, the cluster may issue no application certificates",
                if in_token {
                    "certus cluster root bring-online URI --data-dir DIR"
                } else {
                    "certus cluster root bring-online FILE --data-dir DIR"
                },
            ),
            Task::Review => (
                "find what the attacker changed. For PERIOD, give the time since the compromise, such as 3d. Undo each change with certus node remove NODE, certus cert revoke SERIAL, certus token set ID --remove-san NAME, certus cluster set, certus block add NAME".to_owned(),
                vec!["certus node list".to_owned(), "certus cluster audit --all --since PERIOD".to_owned()],
            ),
            Task::LostWorkers => step(
                "bring back each worker that got a certificate from a distrusted intermediate CA after the backup. Start it with its data directory and a new join token: certus token create --id ID. The intermediate CAs of managers that are not in the database count too. Include workers that are off, expired or waiting for approval. The managers may not know these workers, which may have the only copy of revocations and blocks. If a worker does not come back, repeat those from your --audit-log",
                "certus approve --restored --dry-run",
            ),
            Task::Unblocked(node) => step(
                &format!(
                    "{name} was blocked after the backup. It has since joined with a --replace token, which removes a block. If you intended that, mark this task as done. Otherwise first run: certus block add {name}",
                    name = format_args!("{}/{}", node.role, node.id)
                ),
                "",
            ),
            Task::RepeatLost => step(
                "repeat the lost changes; your audit log has them. Repeat the response to a compromise first, and then revocations and blocks",
                "certus approve --restored --dry-run",
            ),
            Task::RepeatMistimed => (
                "repeat what you did while the clocks were ahead. Recreate the tokens and manually issued certificates from that time, and the tokens that expired in it. Nodes in the state `untrusted` renew when they connect".to_owned(),
                vec!["certus cluster audit --all --since PERIOD".to_owned(), "certus node list".to_owned()],
            ),
            Task::RevokeSignatures => step(&self.revocation_text(cause), ""),
            Task::RootFiles
                if matches!(cause, Cause::Rotation(root) if !self.lineage.contains(root)) =>
            {
                step(
                    "give the current roots to each application that does not get its files from a worker. Applications that trust only the root of an undone or lost rotation refuse the cluster's certificates",
                    "certus cluster bundle --output ca.crt --force",
                )
            }
            Task::RootFiles if cause.is_planned() && self.company.is_some() => step(
                "give the current roots to your applications, because chains no longer lead to the previous root. Skip those that trust the external root CA, or get their files from a worker",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::RootFiles if cause.is_planned() => step(
                "give the current roots to each application that does not get its files from a worker. That is not urgent: the previous root works there until it expires",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::RootFiles => step(
                "give the current root to each application that does not get its files from a worker, and to each ConfigMap certus-root that the managers do not publish. Also replace their CRL files with the output of `certus cluster crl`. Until then the attacker can present certificates that they accept",
                "certus cluster bundle --output ca.crt --force",
            ),
            Task::Urls => step(
                "give CI jobs and machines that use --oidc the current cluster URL, which `certus cluster status` prints. A URL with the fingerprint of a root that is no longer trusted does not work",
                "",
            ),
            Task::Pods => step(
                "restart the pods that use a podCertificate, because their certificates may be refused: kubectl delete pod -n NAMESPACE NAME",
                "",
            ),
            Task::Rejoin { id, address } => (
                format!(
                    "add a manager in place of {id}. Run the second command on the new manager's machine, with an empty data directory"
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
                    "the other operators were revoked ({}). Each legitimate operator runs `certus login URL --force --id NEW-ID` with the URL from `certus cluster status`, and you approve the request: certus approve CODE --grant GRANT. Operators who use --sso or --oidc just log in again once their join rule is confirmed",
                    named(ids)
                ),
                "",
            ),
            Task::Tokens => step(
                "tokens were revoked. Recreate those that you still need: certus token create",
                "",
            ),
            Task::Apply => step(
                "apply your own copy of the cluster's file, because the managers' access rules may be outdated or changed. With --dry-run, the command shows the difference",
                "certus apply FILE",
            ),
            Task::Webhook => step(
                "the attacker knows the webhook's URL and secret, or has changed them. Make the receiver refuse both, and write the new URL to FILE",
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
                        "on a manager's machine, make a backup: older backups do not have the current root"
                    }
                    _ => "on a manager's machine, make a backup after the other tasks are done",
                },
                "certus cluster backup FILE --data-dir DIR",
            ),
            Task::OldBackups => {
                // Marking the step as done closes the tasks of both causes.
                let open = self.tasks.iter().filter(|open| open.task == Task::OldBackups);
                let texts = open.map(|open| match open.cause.is_planned() {
                    true => format!(
                        "destroy the root key of the undone or lost rotation: delete the backups from that time, and any copy in a file or a PKCS#11 token. Applications still accept what that key signs. If somebody else may have it, run: {replace_root}"
                    ),
                    false => "destroy the backups from before this incident: they would restore the compromised keys".to_owned(),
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
