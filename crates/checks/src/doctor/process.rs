//! The running daemons on this machine, found by their admin sockets, and their resource limits.
//!
//! The only request to a daemon is for its readiness.

use std::io;
use std::path::{Path, PathBuf};

use certus_cli::output::terminal::thousands;
use certus_client::files::admin_socket;
use certus_node::admin;
use certus_os::system::{self, Limits};
use certus_pki::{Diagnostic, ErrorCode, error_code};
use serde::Deserialize;

use super::{Check, Finding, Targets, failure, warning};

/// A proxied connection has a socket on each side.
const PER_CONNECTION: u64 = 2;
/// For the store, the logs, listeners and admin connections.
const RESERVED: u64 = 128;
/// The minimum number of open files with which a daemon can start.
const LEAST: u64 = 256;

/// A running daemon.
pub(super) struct Process {
    pub(super) data_dir: PathBuf,
    pid: i32,
    limits: io::Result<Limits>,
    /// The reasons why it is not ready, as it reports them.
    pub(super) reasons: Vec<Diagnostic>,
    /// What needs attention although it is ready.
    pub(super) warnings: Vec<Diagnostic>,
}

/// Returns the running daemons of the known data directories.
pub(super) async fn running(targets: &Targets) -> Vec<Process> {
    let mut all = Vec::new();
    for data_dir in &targets.data_dirs {
        all.extend(process(data_dir).await);
    }
    all
}

async fn process(data_dir: &Path) -> Option<Process> {
    let socket = admin_socket(data_dir);
    // For a listening socket, the peer credentials are those of the process that called listen(2).
    let pid = certus_node::admin::connect(&socket).await.ok()?.peer_cred().ok()?.pid()?;
    let limits = system::limits_of(pid);
    let answer = admin::get_from(&socket, "/ready").await.map(|(_, answer)| answer).unwrap_or_default();
    let (reasons, warnings) = readiness(&answer);
    Some(Process { data_dir: data_dir.to_owned(), pid, limits, reasons, warnings })
}

/// Parses the reply of the readiness endpoint: reasons and warnings.
fn readiness(answer: &str) -> (Vec<Diagnostic>, Vec<Diagnostic>) {
    #[derive(Default, Deserialize)]
    struct Readiness {
        reasons: Vec<Reason>,
        #[serde(default)]
        warnings: Vec<Reason>,
    }
    #[derive(Deserialize)]
    struct Reason {
        code: String,
        message: String,
        facts: std::collections::BTreeMap<String, String>,
        hint: Option<String>,
    }
    let answer: Readiness = serde_json::from_str(answer).unwrap_or_default();
    let diagnostic = |reason: Reason| {
        let number =
            reason.code.strip_prefix("CT-").and_then(|digits| digits.parse().ok()).unwrap_or_default();
        let facts = reason.facts.into_iter().collect();
        Diagnostic { code: ErrorCode::from_number(number), message: reason.message, facts, hint: reason.hint }
    };
    let [reasons, warnings] =
        [answer.reasons, answer.warnings].map(|all| all.into_iter().map(diagnostic).collect::<Vec<_>>());
    (reasons, warnings)
}

impl Process {
    /// Says why the limits of the process are unknown, if they are.
    fn unchecked(&self) -> Option<String> {
        let error = self.limits.as_ref().err()?;
        Some(format!("process {} was not checked: {error}", self.pid))
    }
}

pub(super) fn limits(targets: &Targets, running: &[Process]) -> Check {
    let mut seen = Vec::new();
    let mut findings = Vec::new();
    for data_dir in &targets.data_dirs {
        let process = running.iter().find(|process| process.data_dir == *data_dir);
        let (files, whose) = match process {
            Some(process) => match &process.limits {
                Ok(limits) => (limits.files, format!("process {}", process.pid)),
                Err(_) => continue,
            },
            // A daemon started from this shell inherits the limit.
            None => (system::open_files_limit(), "a process started from here".to_owned()),
        };
        let wanted = wanted(targets, data_dir);
        let shown = files.map_or_else(|| "unlimited".to_owned(), thousands);
        let needed = if targets.config.is_some() || certus_server::has_manager(data_dir) {
            format!("{} needed", thousands(wanted))
        } else {
            "--config FILE shows how many it needs".to_owned()
        };
        seen.push(format!("{shown} open files for {whose}, {needed}"));
        findings.extend(files.and_then(|files| too_few_files(files, wanted, data_dir)));
    }
    if seen.is_empty() && running.is_empty() {
        return Check::skipped("limits", "there is no data directory of a daemon, or no access to it");
    }
    with_unchecked("limits", seen, findings, running)
}

/// Returns the result of a check of limits. It is not `ok` if those of a process are unknown.
fn with_unchecked(
    name: &'static str,
    mut seen: Vec<String>,
    findings: Vec<Finding>,
    running: &[Process],
) -> Check {
    let unchecked: Vec<String> = running.iter().filter_map(Process::unchecked).collect();
    let is_skipped = findings.is_empty() && !unchecked.is_empty();
    seen.extend(unchecked);
    if is_skipped {
        Check::skipped(name, seen.join("; "))
    } else {
        Check::of(name, seen.join("; "), findings)
    }
}

/// Returns the number of open files that the configured connections need.
fn wanted(targets: &Targets, data_dir: &Path) -> u64 {
    let own =
        if certus_server::has_manager(data_dir) { certus_pki::defaults::OPEN_FILES_MIN } else { RESERVED };
    let listeners = targets.config.iter().flat_map(|config| &config.listeners);
    let peers = targets.config.iter().flat_map(|config| &config.peers).filter(|peer| peer.listen.is_some());
    let limits =
        listeners.map(|listener| listener.limits.connections).chain(peers.map(|peer| peer.connections_max));
    let carried = limits.sum::<usize>() as u64;
    own + carried.saturating_mul(PER_CONNECTION)
}

fn too_few_files(files: u64, wanted: u64, data_dir: &Path) -> Option<Finding> {
    if files >= wanted.max(LEAST) {
        return None;
    }
    let message = format!(
        "the daemon in the directory {} can open too few files for its connection limit",
        data_dir.display()
    );
    let diagnostic = Diagnostic::new(error_code::LOW_LIMIT, message)
        .compared(format!("{} open files", wanted.max(LEAST)), files)
        .hint("raise LimitNOFILE= in its systemd unit or `ulimit -n`, or lower `limits.connections` of its listeners, and of each peer");
    Some(if files < LEAST { failure(diagnostic) } else { warning(diagnostic) })
}

pub(super) fn core_dumps(running: &[Process]) -> Check {
    let known: Vec<(&Process, Limits)> =
        running.iter().filter_map(|process| Some((process, *process.limits.as_ref().ok()?))).collect();
    let on = known.iter().filter(|(_, limits)| limits.core != Some(0)).map(|(process, limits)| {
        let size = limits.core.map_or_else(|| "no limit".to_owned(), |bytes| format!("{bytes} bytes"));
        let message = format!("a core dump of process {} would contain its keys", process.pid);
        let diagnostic = Diagnostic::new(error_code::CORE_DUMPS, message)
            .compared("core files of 0 bytes", size)
            .fact("directory", process.data_dir.display())
            .hint("restart it: daemons disable core dumps when they start");
        failure(diagnostic)
    });
    if running.is_empty() {
        return Check::skipped("core dumps", "no running daemon was found; name one with --data-dir");
    }
    let seen = Vec::from_iter((!known.is_empty()).then(|| "off".to_owned()));
    with_unchecked("core dumps", seen, on.collect(), running)
}

#[cfg(test)]
mod tests {
    use super::super::State;
    use super::*;

    #[test]
    fn too_few_files_warn_and_much_too_few_fail() {
        let dir = Path::new("w1");
        let state = |files| too_few_files(files, 20_128, dir).map(|finding| finding.state);
        assert_eq!(
            (state(20_128), state(1024), state(64)),
            (None, Some(State::Warning), Some(State::Failure))
        );
    }
}
