//! Keeps a file with the cluster's revocation lists for programs on the same machine, such as nginx.
//!
//! The node itself does not read it: managers push revocations to nodes.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use certus_pki::defaults::CALL_TIMEOUT;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Crl, error_code};
use certus_wire::status::is_passing;
use certus_wire::v1;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::clock::duration;
use crate::takeover::Ownership;
use crate::task::spawn_blocking;

/// A manager answers at once if it has a newer list, and otherwise after this.
const WAIT: Duration = Duration::from_secs(30);
/// Revocations often come in groups, and each change makes another program load everything again.
const GATHERED_FOR: Duration = Duration::from_secs(1);
/// The first pause after a failure. It doubles.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The command is killed after this.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const COMMAND_CHECK: Duration = Duration::from_millis(20);

/// The file, and what to do after each change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CrlFileSpec {
    /// The file with all lists, as PEM.
    pub path: PathBuf,
    /// A shell command that makes another program read the file again.
    pub then: Option<String>,
}

impl CrlFileSpec {
    /// Keeps this file current, and runs no command.
    pub fn new(path: impl Into<PathBuf>) -> CrlFileSpec {
        CrlFileSpec { path: path.into(), then: None }
    }
}

/// The task that keeps the file.
pub(crate) struct CrlFile {
    spec: CrlFileSpec,
    api: Api,
    ownership: Ownership,
    /// The lists in the file.
    written: Vec<v1::RevocationListNumber>,
    /// Whether the command has not run since the last change.
    is_pending: bool,
}

impl CrlFile {
    pub(crate) fn new(spec: CrlFileSpec, api: Api, ownership: Ownership) -> CrlFile {
        CrlFile { spec, api, ownership, written: Vec::new(), is_pending: false }
    }

    /// Follows the lists until the node stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.follow() => {}
        }
    }

    async fn follow(mut self) {
        let mut pause = RETRY_FIRST;
        loop {
            match self.update().await {
                Ok(()) => pause = RETRY_FIRST,
                Err(why) => {
                    let path = self.spec.path.display();
                    // A call that waited ends with its manager, or with this node's revocation. The next one tells.
                    if pause > RETRY_FIRST || !is_passing(&why) {
                        tracing::warn!(code = %why.code, %why, %path, "other programs lack the newest revocation lists");
                    }
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(RETRY_MAX);
                }
            }
        }
    }

    /// Waits for a change, and brings it into the file.
    async fn update(&mut self) -> Result<(), Diagnostic> {
        if !self.written.is_empty() && !self.is_pending {
            if self.ask(self.written.clone(), WAIT).await?.lists.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(GATHERED_FOR).await;
        }
        let answer = self.ask(Vec::new(), Duration::ZERO).await?;
        if answer.incomplete.iter().any(|ca| ca.manager.is_empty() && ca.missing) {
            let message = "the cluster's root has not signed a revocation list yet";
            return Err(Diagnostic::new(error_code::UNAVAILABLE, message)
                .hint("if the root's key is offline: certus cluster root bring-online FILE"));
        }
        let mut text = String::new();
        for list in &answer.lists {
            text.push_str(&Crl::from_der(&list.der).map_err(|error| error.explain())?.to_pem());
        }
        self.is_pending |= self.write(text)?;
        let number = |list: v1::RevocationList| v1::RevocationListNumber { ca: list.ca, number: list.number };
        self.written = answer.lists.into_iter().map(number).collect();
        if self.is_pending {
            self.run_command().await?;
            self.is_pending = false;
        }
        Ok(())
    }

    async fn ask(
        &self,
        have: Vec<v1::RevocationListNumber>,
        wait: Duration,
    ) -> Result<v1::RevocationListSet, Diagnostic> {
        let wait_secs = u32::try_from(wait.as_secs()).unwrap_or(u32::MAX);
        let request = v1::RevocationListsRequest { have, wait_secs, ..v1::RevocationListsRequest::default() };
        let limit = wait + duration(CALL_TIMEOUT);
        let answer = self.api.cluster_within(limit, async |mut c| c.revocation_lists(request).await).await;
        answer.map_err(|error| error.explain())
    }

    /// Replaces the file if its content differs. Returns whether it did.
    fn write(&self, text: String) -> Result<bool, Diagnostic> {
        let path = &self.spec.path;
        let unfinished = path.with_extension("certus-new");
        let write = || -> io::Result<bool> {
            if fs::read(path).is_ok_and(|present| present == text.as_bytes()) {
                return Ok(false);
            }
            fs::write(&unfinished, &text)?;
            // Lists are public, and the other program may run as another user.
            fs::set_permissions(&unfinished, fs::Permissions::from_mode(0o644))?;
            fs::rename(&unfinished, path)?;
            Ok(true)
        };
        // A later process of this node writes it then.
        let written = self.ownership.write(write).unwrap_or(Ok(false));
        written.map_err(|error| {
            Diagnostic::new(error_code::FILE, format!("cannot write {}", path.display()))
                .fact("because", &error)
                .hint(crate::files::hint_of(&error))
        })
    }

    async fn run_command(&self) -> Result<(), Diagnostic> {
        let Some(then) = self.spec.then.clone() else { return Ok(()) };
        let ran = spawn_blocking(move || run_in_shell(&then));
        let ran = ran.await.unwrap_or_else(|_| Err("the node is stopping".to_owned()));
        ran.map_err(|why| {
            Diagnostic::new(error_code::UNAVAILABLE, "the command after the change of the file failed")
                .fact("command", self.spec.then.as_deref().unwrap_or_default())
                .fact("because", why)
        })
    }
}

/// Runs a command in a process group of its own, which is killed if it takes too long.
fn run_in_shell(text: &str) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", text]).process_group(0);
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::inherit()).spawn();
    let mut child = child.map_err(|error| error.to_string())?;
    let begin = Instant::now();
    loop {
        match child.try_wait().map_err(|error| error.to_string())? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(status.to_string()),
            None if begin.elapsed() > COMMAND_TIMEOUT => {
                let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
                let _ = group.map(|group| kill_process_group(group, Signal::KILL));
                let _ = child.wait();
                return Err(format!("it did not end within {} s", COMMAND_TIMEOUT.as_secs()));
            }
            None => std::thread::sleep(COMMAND_CHECK),
        }
    }
}
