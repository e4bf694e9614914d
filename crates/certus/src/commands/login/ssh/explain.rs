//! `certus ssh explain`: whether this user can log in to an account, by her ssh configuration and the managers' reports.

use std::path::PathBuf;
use std::time::Duration;

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_os::child;
use certus_pki::{AccessTarget, AccountName, Diagnostic, San, error_code};
use certus_ssh::Settings;
use serde::Serialize;

use crate::commands::login::connect::targets::{Denial, refusal};

/// ssh runs `certus ssh prepare`, and the other commands in its configuration.
const SSH_WITHIN: Duration = Duration::from_secs(30);
const SETTINGS_BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize)]
struct Report {
    account: String,
    host: String,
    /// The groups by which she is admitted; empty for another kind of rule.
    groups: Vec<String>,
    until: Option<String>,
}

pub(super) async fn run(
    context: &Context,
    destination: &str,
    file: Option<PathBuf>,
) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let login = super::prepare::current_login(context)?;
    let settings = ssh_settings(destination, file).await?;
    let invalid = |error: &dyn std::error::Error| Diagnostic::new(error_code::USAGE, error.to_string());
    let account: AccountName =
        settings.get("user").unwrap_or_default().parse().map_err(|error| invalid(&error))?;
    let name = settings.get("hostname").unwrap_or_default();
    let host: San = settings.get("hostkeyalias").unwrap_or(name).parse().map_err(|error| invalid(&error))?;

    let target = managers.targets(&format!("{account}@{host}")).await?.pop().unwrap_or_default();
    if target.is_refused {
        let service = AccessTarget::service_of_accounts(&target.to).unwrap_or_default();
        let denial = Denial {
            message: format!("you may not log in to {host} as {account}"),
            to: format!("{service} --as {account}"),
            own_list: format!("`ssh.users.{account}` of the worker {}", target.to),
        };
        return Err(refusal(context, &target, &login.identity, &login.leaf.sans, denial));
    }
    let [_, own] = super::prepare::files(context.home()?).map(|path| path.canonicalize().ok());
    if own.is_none() || settings.all("certificatefile").all(|file| std::fs::canonicalize(file).ok() != own) {
        let why =
            Diagnostic::new(error_code::SSH_SETUP, format!("your ssh does not use this login for {name}"));
        let config = context.next_command("ssh config");
        return Err(why.hint(format!(
            "in ~/.ssh/config, an alias must stand above the lines of Certus. If none of these match the host, run: {config} {name} >> ~/.ssh/config"
        )));
    }
    let report = Report {
        account: account.to_string(),
        host: host.to_string(),
        groups: target.group.split_whitespace().map(str::to_owned).collect(),
        until: target.until.map(format::rfc3339),
    };
    context.terminal.report(&report, || {
        let by = if target.group.is_empty() { "your id" } else { &target.group };
        let until = report.until.as_ref().map(|until| format!(", until {until}")).unwrap_or_default();
        let jump = settings.get("proxyjump").map(|jump| format!("ssh goes through {jump} first, which was not checked\n"));
        format!(
            "you may log in to {host} as {account}, by {by}{until}\n{}\
             if sshd still refuses you, an admin can check the host: id {account}; sudo certus ssh setup --dry-run",
            jump.unwrap_or_default()
        )
    });
    Ok(Exit::Done)
}

/// Returns what ssh makes of `destination`, which may be an alias.
async fn ssh_settings(destination: &str, file: Option<PathBuf>) -> Result<Settings, Diagnostic> {
    let mut ssh = child::command("ssh");
    ssh.args(file.into_iter().flat_map(|file| ["-F".into(), file])).args(["-G", "--", destination]);
    child::output(ssh, SSH_WITHIN, SETTINGS_BYTES_MAX).await.map(Settings).map_err(|error| {
        error.add_to(Diagnostic::new(error_code::SSH_SETUP, "`ssh -G` cannot read your configuration"))
    })
}
