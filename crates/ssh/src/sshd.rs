//! The sshd of this machine: the files of Certus beside its configuration, the test of that, and the reload.
//!
//! Every function blocks, and all but the paths need root.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use certus_os::files::directory::Directory;
use certus_os::system::{self, ProcessFacts};
use certus_pki::{Diagnostic, error_code};

use crate::Settings;

/// The line of the file of accounts that stands for all of them.
pub const ALL_ACCOUNTS: &str = "*";
/// sshd needs some milliseconds to execute itself again.
const RELOAD_WITHIN: Duration = Duration::from_secs(10);
const RELOAD_POLL: Duration = Duration::from_millis(10);

/// An sshd, by the absolute path of its configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sshd(pub PathBuf);

impl Default for Sshd {
    fn default() -> Sshd {
        Sshd("/etc/ssh/sshd_config".into())
    }
}

impl Sshd {
    /// Returns the public host key that is certified by default.
    pub fn default_host_key(&self) -> PathBuf {
        self.0.with_file_name("ssh_host_ed25519_key.pub")
    }

    /// Returns the file that `certus ssh setup` writes.
    pub fn drop_in(&self) -> PathBuf {
        self.0.with_file_name("sshd_config.d").join("certus.conf")
    }

    /// Returns the directory of the files that are delivered.
    pub fn dir(&self) -> PathBuf {
        self.0.with_file_name("certus")
    }

    /// Returns the host certificate.
    pub fn certificate(&self) -> PathBuf {
        self.dir().join("host-cert.pub")
    }

    /// Returns the file with the accounts about which the worker is asked, one in each line.
    pub fn accounts(&self) -> PathBuf {
        self.dir().join("accounts")
    }

    /// Tests the configuration and the host keys, and returns the settings.
    pub fn settings(&self) -> Result<Settings, Diagnostic> {
        let mut output = self.test()?;
        // Where a socket unit starts sshd, this directory is missing until the first connection.
        let said = String::from_utf8_lossy(&output.stderr);
        if let Some(dir) = said.trim().strip_prefix("Missing privilege separation directory: ")
            && Directory::make(Path::new(dir)).is_ok()
        {
            output = self.test()?;
        }
        if !output.status.success() {
            return Err(Diagnostic::new(error_code::SSH_SETUP, "sshd refuses its configuration")
                .fact("it says", String::from_utf8_lossy(&output.stderr).trim())
                .hint(format!("correct it until `sshd -t -f {}` passes, as root", self.0.display())));
        }
        Ok(Settings(String::from_utf8_lossy(&output.stdout).into_owned()))
    }

    fn test(&self) -> Result<Output, Diagnostic> {
        let run = |program| {
            certus_os::child::command(program).arg("-Tf").arg(&self.0).stdin(Stdio::null()).output()
        };
        let output = match run("sshd") {
            Err(error) if error.kind() == ErrorKind::NotFound => run("/usr/sbin/sshd"),
            output => output,
        };
        output.map_err(|error| {
            let why =
                Diagnostic::new(error_code::SSH_SETUP, "cannot run sshd").fact("the system says", error);
            why.hint("install the OpenSSH server, or add its directory to PATH")
        })
    }

    /// Returns the sshd that listens with these settings, by its `PidFile`.
    pub fn running(settings: &Settings) -> Option<(u32, ProcessFacts)> {
        let pid = std::fs::read_to_string(settings.get("pidfile")?).ok()?.trim().parse().ok()?;
        // The file may be left from a crash.
        let is_sshd = |facts: &ProcessFacts| facts.name == "sshd" && !system::is_zombie(pid);
        Some((pid, system::process_facts(pid).ok().filter(is_sshd)?))
    }

    /// Makes sshd read its files again, and waits until it listens. Sessions stay. Returns false if it does not run.
    ///
    /// It takes the result of [`Sshd::settings`], because a reload with an invalid configuration ends sshd.
    pub fn reload(settings: &Settings) -> Result<bool, Diagnostic> {
        let Some((pid, _)) = Sshd::running(settings) else { return Ok(false) };
        let failed = || Diagnostic::new(error_code::SSH_SETUP, "sshd was not reloaded");
        // sshd writes the file again when it listens.
        let written_at = || std::fs::metadata(settings.get("pidfile")?).ok()?.modified().ok();
        let (before, began) = (written_at(), Instant::now());
        let signalled = system::open_process(pid).and_then(system::hang_up_process);
        signalled.map_err(|error| failed().fact("the system says", error))?;
        while written_at().is_none_or(|now| Some(now) == before) {
            if began.elapsed() > RELOAD_WITHIN {
                return Err(failed().hint("keep your session open, check that sshd runs, and read its log"));
            }
            std::thread::sleep(RELOAD_POLL);
        }
        Ok(true)
    }
}
