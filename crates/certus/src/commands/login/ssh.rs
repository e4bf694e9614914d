//! `certus ssh`: the commands of people and of hosts, and those that ssh and sshd run.

mod authorize;
mod config;
mod explain;
mod guard;
mod known_host;
mod prepare;
mod setup;

use std::ffi::OsString;

use certus_cli::args::SshCommand;
use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_pki::Diagnostic;

pub(crate) async fn run(context: &Context, command: SshCommand) -> Result<Exit, Diagnostic> {
    match command {
        SshCommand::Setup(args) => setup::run(context, &args).await,
        SshCommand::Config { patterns } => config::run(context, &patterns),
        SshCommand::Explain { destination, ssh_config } => {
            explain::run(context, &destination, ssh_config).await
        }
        SshCommand::Prepare => prepare::run(context).await,
        SshCommand::KnownHost { reason, host, key } => known_host::run(context, &reason, &host, &key),
        SshCommand::Authorize { .. } => Err(authorize::not_by_sshd()),
    }
}

/// Runs the two commands that get a stranger's input as root, before any other code sees the arguments. Returns
/// `None` for all other commands.
pub(crate) fn run_for_sshd(argv: &[OsString]) -> Option<Result<Exit, Diagnostic>> {
    let words: Vec<&str> = argv.iter().skip(1).map(|word| word.to_str()).collect::<Option<_>>()?;
    match words[..] {
        ["ssh", "authorize", data_dir, accounts, account, key_type, key] => {
            Some(authorize::run(data_dir, accounts, account, key_type, key))
        }
        ["ssh", "guard", data_dir, request] => Some(guard::run(data_dir, request)),
        _ => None,
    }
}
