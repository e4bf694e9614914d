//! Starts other programs. They inherit the environment without Certus' own secrets (I7).
//!
//! No other file creates a [`Command`]; the architecture test checks that.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use certus_pki::Diagnostic;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// The variable from which a source reads a private key by default.
pub const KEY_VARIABLE: &str = "CERTUS_TLS_KEY";
/// The variables with secrets, and those by which systemd addresses this process alone.
const OWN_VARIABLES: [&str; 9] = [
    "CERTUS_TOKEN",
    "CERTUS_PASSPHRASE",
    KEY_VARIABLE,
    "NOTIFY_SOCKET",
    "LISTEN_PID",
    "LISTEN_FDS",
    "LISTEN_FDNAMES",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
];
/// The interval at which a running program is checked.
const CHECK: Duration = Duration::from_millis(50);
/// How long to wait for the end of the output of a program that has failed.
const OUTPUT_WAIT: Duration = Duration::from_secs(1);
/// The limit on the program's output in an error.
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

/// The reason why a program did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The program could not be started or awaited.
    #[error(transparent)]
    System(#[from] io::Error),
    /// The program ended with a failure.
    #[error("{status}")]
    Failed {
        /// The program's exit status.
        status: ExitStatus,
        /// The start of its output.
        said: String,
    },
    /// The program ran for longer than this, and was killed.
    #[error("it did not end within {} s", .0.as_secs())]
    TimedOut(Duration),
}

impl RunError {
    /// Adds the reason, and what the program printed, to a diagnostic.
    pub fn add_to(&self, diagnostic: Diagnostic) -> Diagnostic {
        let diagnostic = diagnostic.fact("because", self);
        match self {
            RunError::Failed { said: printed, .. } if !printed.is_empty() => {
                diagnostic.fact("it says", printed)
            }
            _ => diagnostic,
        }
    }
}

/// Runs a program. Kills it, with all that it started, after `limit` or if this future is dropped.
pub async fn run(mut command: Command, limit: Duration) -> Result<(), RunError> {
    // One pipe for both outputs: scripts often print their errors on the standard output.
    let (writer, said) = collect(OUTPUT_BYTES)?;
    command.stdout(writer.try_clone()?).stderr(writer);
    wait(command, limit, said).await
}

/// Runs a program as [`run`] does, and returns at most `bytes_max` of its standard output. No error has that output.
pub async fn output(mut command: Command, limit: Duration, bytes_max: u64) -> Result<String, RunError> {
    let ((stdout, output), (stderr, said)) = (collect(bytes_max)?, collect(OUTPUT_BYTES)?);
    command.stdout(stdout).stderr(stderr);
    wait(command, limit, said).await?;
    let output = timeout(OUTPUT_WAIT, output).await.ok().and_then(Result::ok).unwrap_or_default();
    Ok(String::from_utf8(output).unwrap_or_default())
}

/// Returns a pipe, and the first `bytes_max` of what is written to it.
fn collect(bytes_max: u64) -> io::Result<(io::PipeWriter, oneshot::Receiver<Vec<u8>>)> {
    let (mut pipe, writer) = io::pipe()?;
    let (sender, output) = oneshot::channel();
    // The program's own children may keep the pipe open, and the runtime would wait for a thread of its own.
    std::thread::Builder::new().name("child".to_owned()).spawn(move || {
        let mut text = Vec::new();
        let _ = pipe.by_ref().take(bytes_max).read_to_end(&mut text);
        let _ = sender.send(text);
        let _ = io::copy(&mut pipe, &mut io::sink());
    })?;
    Ok((writer, output))
}

async fn wait(
    mut command: Command,
    limit: Duration,
    output: oneshot::Receiver<Vec<u8>>,
) -> Result<(), RunError> {
    let mut child = Running(command.stdin(Stdio::null()).process_group(0).spawn()?);
    // The command holds the pipe's other end, which would stay open.
    drop(command);
    let begin = Instant::now();
    loop {
        match child.0.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => {
                let printed =
                    timeout(OUTPUT_WAIT, output).await.ok().and_then(Result::ok).unwrap_or_default();
                let printed = String::from_utf8_lossy(&printed).trim().to_owned();
                return Err(RunError::Failed { status, said: printed });
            }
            None if begin.elapsed() > limit => return Err(RunError::TimedOut(limit)),
            None => sleep(CHECK).await,
        }
    }
}

/// A program whose process group is killed if it still runs when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // After the program was waited for, its id may be that of another process.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_has_ended_when_its_future_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let mut shell = command("/bin/sh");
        shell.current_dir(&dir).args(["-c", "echo $$ >new && mv new pid && exec sleep 600"]);
        let started = async {
            loop {
                match std::fs::read_to_string(dir.path().join("pid")) {
                    Ok(pid) => return Pid::from_raw(pid.trim().parse().unwrap()).unwrap(),
                    Err(_) => sleep(CHECK).await,
                }
            }
        };
        let pid = tokio::select! {
            outcome = run(shell, Duration::from_secs(600)) => panic!("{outcome:?}"),
            pid = started => pid,
        };
        assert_eq!(rustix::process::test_kill_process(pid), Err(rustix::io::Errno::SRCH));
    }
}
