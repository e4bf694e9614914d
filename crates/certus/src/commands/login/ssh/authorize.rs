//! `certus ssh authorize`, the `AuthorizedKeysCommand` of sshd. It runs as root for unauthenticated clients.
//!
//! It never parses the client's key. It starts a guard, which asks the worker, and passes the answer on to sshd.

use std::io::{self, BufRead, BufReader};
use std::os::unix::process::parent_id;
use std::process::Stdio;

use certus_cli::output::terminal::{Exit, Terminal};
use certus_os::{child, system};
use certus_pki::{Diagnostic, error_code};
use certus_ssh::session::Request;
use certus_ssh::{ALL_ACCOUNTS, PRINCIPAL, SshCertificate, SshKey, TEXT_BYTES_MAX};

pub(super) fn run(
    data_dir: &str,
    accounts: &str,
    account: &str,
    key_type: &str,
    key: &str,
) -> Result<Exit, Diagnostic> {
    // Without output, sshd refuses the key, unless its own files accept it.
    let (true, true, Ok(name)) =
        (SshCertificate::is_type(key_type), key.len() <= TEXT_BYTES_MAX, account.parse())
    else {
        return Ok(Exit::Done);
    };
    let failed = |error: io::Error| {
        Diagnostic::new(error_code::SSH_SETUP, "cannot guard the session").fact("the system says", error)
    };
    let (terminal, pid) = (Terminal::new(false), parent_id());
    let (sshd, facts) =
        (system::open_process(pid).map_err(failed)?, system::process_facts(pid).map_err(failed)?);
    // Only sshd's process for the connection ends it. If that has died, the parent is another process, and this
    // empty line finds no reader.
    if !facts.name.starts_with("sshd") || terminal.hand_over(&(), "").is_err() {
        return Err(not_by_sshd());
    }
    let request = Request { pid, started: facts.started, account: name, key };
    let mut guard = child::command(std::env::current_exe().map_err(failed)?);
    // sshd waits until nobody holds this command's output, so the guard gets another one.
    guard
        .args(["ssh", "guard", data_dir, &request.to_string()])
        .stdin(sshd)
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut answer = String::new();
    if let Some(output) = guard.spawn().map_err(failed)?.stdout {
        BufReader::new(output).read_line(&mut answer).map_err(failed)?;
    }
    let listed = std::fs::read_to_string(accounts).map_err(failed)?;
    if let Ok(trusted) = answer.parse::<SshKey>()
        && listed.lines().any(|line| line == account || line == ALL_ACCOUNTS)
    {
        terminal.result(&format!("cert-authority,principals=\"{PRINCIPAL}\" {trusted}"));
    }
    Ok(Exit::Done)
}

pub(super) fn not_by_sshd() -> Diagnostic {
    Diagnostic::new(error_code::USAGE, "only sshd can run this command")
        .hint("`certus ssh setup` configures that. A script in between must use `exec`")
}
