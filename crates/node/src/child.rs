//! Starts other programs. They inherit the environment without Certus' own secrets (I7).
//!
//! No other file creates a [`Command`]; the architecture test checks that.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use certus_pki::Diagnostic;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::sync::oneshot;

/// The variables with secrets, and those by which systemd addresses this process alone.
const OWN_VARIABLES: [&str; 9] = [
    "CERTUS_TOKEN",
    "CERTUS_PASSPHRASE",
    crate::sources::DEFAULT_KEY,
    "NOTIFY_SOCKET",
    "LISTEN_PID",
    "LISTEN_FDS",
    "LISTEN_FDNAMES",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
];
/// How often a running program is checked.
const CHECK: Duration = Duration::from_millis(50);
/// How long to wait for the end of its output, after it has failed.
const OUTPUT_WAIT: Duration = Duration::from_secs(1);
/// An error has this much of the program's output.
const OUTPUT_BYTES: u64 = 500;

/// The variables from which the configuration took a secret. The environment belongs to the process, and so
/// does this list.
static WITHHELD: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Keeps a variable from all programs that are started later.
pub fn withhold(variable: &str) {
    WITHHELD.lock().insert(variable.to_owned());
}

/// Returns a command for `program` whose environment has none of Certus' secrets.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for variable in OWN_VARIABLES.into_iter().chain(WITHHELD.lock().iter().map(String::as_str)) {
        command.env_remove(variable);
    }
    command
}

/// Why a program did not succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    System(#[from] io::Error),
    #[error("{status}")]
    Failed { status: ExitStatus, said: String },
    #[error("it did not end within {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("the node is stopping")]
    Cancelled,
}

impl RunError {
    /// Adds the reason, and what the program printed, to a diagnostic.
    pub(crate) fn add_to(&self, diagnostic: Diagnostic) -> Diagnostic {
        let diagnostic = diagnostic.fact("because", self);
        match self {
            RunError::Failed { said, .. } if !said.is_empty() => diagnostic.fact("it says", said),
            _ => diagnostic,
        }
    }
}

/// Runs a program. Kills it, with all that it started, after `limit` or if this future is dropped.
pub(crate) async fn run(mut command: Command, limit: Duration) -> Result<(), RunError> {
    // One pipe for both outputs: scripts often print their errors on the standard output.
    let (output, writer) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).process_group(0);
    let (ended, outcome) = oneshot::channel();
    // The runtime would wait for a thread of its own when the node stops.
    std::thread::Builder::new().name("child".to_owned()).spawn(move || {
        let outcome = run_until(command, output, limit, || ended.is_closed());
        let _ = ended.send(outcome);
    })?;
    outcome.await.unwrap_or(Err(RunError::Cancelled))
}

fn run_until(
    mut command: Command,
    mut pipe: io::PipeReader,
    limit: Duration,
    is_cancelled: impl Fn() -> bool,
) -> Result<(), RunError> {
    let mut child = command.spawn()?;
    // It has the pipe's other end, which would stay open.
    drop(command);
    let (sender, output) = mpsc::channel();
    // What the program starts may keep the pipe open for longer than we wait.
    std::thread::spawn(move || {
        let mut text = Vec::new();
        let _ = pipe.by_ref().take(OUTPUT_BYTES).read_to_end(&mut text);
        let _ = sender.send(text);
        let _ = io::copy(&mut pipe, &mut io::sink());
    });
    let begin = Instant::now();
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => {
                let said = output.recv_timeout(OUTPUT_WAIT).unwrap_or_default();
                let said = String::from_utf8_lossy(&said).trim().to_owned();
                return Err(RunError::Failed { status, said });
            }
            None if begin.elapsed() > limit => {
                kill(&mut child);
                return Err(RunError::TimedOut(limit));
            }
            None if is_cancelled() => {
                kill(&mut child);
                return Err(RunError::Cancelled);
            }
            None => std::thread::sleep(CHECK),
        }
    }
}

fn kill(child: &mut Child) {
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
    let _ = child.wait();
}
