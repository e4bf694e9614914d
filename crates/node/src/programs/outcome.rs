//! The outcome of a delivery. The next delivery continues from it, and the worker reports it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use certus_os::files::FileError;
use certus_os::files::directory::{Access, Directory};
use certus_pki::backoff::Backoff;
use certus_pki::{Diagnostic, ErrorCode, Explain, Sha256};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::crl_file::CrlFileSpec;

const FILE: &str = "outcome.json";
/// A record has less than 4 KiB.
const BYTES_MAX: u64 = 1 << 20;
/// The pauses after lost reloads. The longest is long, because the command may restart a program that reads other files.
const RELOAD_AGAIN: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

/// The result of the latest delivery.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// The id of the worker's request.
    pub(super) request: u64,
    /// False while the commands and checks run. The files are written by then.
    pub(super) is_finished: bool,
    /// Why nothing was delivered.
    pub(super) failure: Option<StoredDiagnostic>,
    /// The records by the name of the entry.
    pub records: BTreeMap<String, Record>,
}

/// The progress of one entry, or of `publish`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The result.
    pub state: State,
    pub(super) why: Option<StoredDiagnostic>,
    /// The digest of all that the files were made from. PKCS#12 has other bytes each time.
    pub(super) content: Option<String>,
    /// The generation that has this content.
    pub(super) generation: Option<String>,
    /// The digest of the content and the command, once the command has succeeded.
    pub(super) reloaded: Option<String>,
    /// The same for the check.
    pub(super) checked: Option<String>,
    /// The runs of the command that the program has missed since the last good check.
    pub(super) lost_reloads: LostReloads,
    /// The serial number of the first certificate and when it was written, until the program is known to run.
    pub(super) first: Option<(String, i64)>,
    /// The key hashes of the roots that the program has.
    pub(super) roots: Option<Vec<String>>,
    /// True if this run has written the files.
    #[serde(skip)]
    pub was_written: bool,
    /// True if the command has succeeded in this run.
    #[serde(skip)]
    pub was_reloaded: bool,
}

/// The runs in a row of a command that succeeded, after which the program still served another certificate.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LostReloads {
    /// The fingerprint of the certificate that the program should serve.
    expected: String,
    count: u32,
    /// When the latest was noticed, in seconds since 1970. Each `certus deliver` is a new process.
    at: i64,
}

/// The state of a program's files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// The worker has staged nothing for it.
    #[default]
    Unstaged,
    /// The program has its first files, and does not seem to run yet.
    Waiting,
    /// The files are written, and the command and the check have succeeded.
    Current,
    /// One of these steps has failed.
    Failed,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredDiagnostic {
    code: u16,
    message: String,
    facts: Vec<(String, String)>,
    hint: Option<String>,
}

impl Outcome {
    /// Reads the outcome in `dir`. A missing or damaged one is empty, so everything is delivered again. Blocks.
    pub(super) fn read(dir: &Path) -> Outcome {
        let content = Directory::open(dir).and_then(|dir| dir.read(FILE, BYTES_MAX)).ok().flatten();
        content.and_then(|(content, _)| serde_json::from_slice(&content).ok()).unwrap_or_default()
    }

    /// Replaces the outcome in `dir`. Blocks.
    pub(super) fn save(&self, dir: &Directory, access: Access) -> Result<(), Diagnostic> {
        let content = serde_json::to_vec(self).expect("all keys are strings");
        let saved = dir.replace(FILE, &content, access);
        saved.map_err(|error| FileError::io("write", &dir.path().join(FILE), error).explain())
    }
}

impl Record {
    /// Returns why the state is [`State::Failed`] or [`State::Waiting`].
    pub fn why(&self) -> Option<Diagnostic> {
        self.why.as_ref().map(Explain::explain)
    }

    pub(super) fn set(&mut self, state: State, why: Option<Diagnostic>) {
        self.state = state;
        self.why = why.map(StoredDiagnostic::from);
    }
}

impl LostReloads {
    /// Counts one more. A new certificate begins with the shortest pause; new roots and lists do not.
    pub(super) fn add(&mut self, expected: Sha256, now: i64) {
        let expected = expected.to_string();
        let before = if expected == self.expected { self.count } else { 0 };
        *self = LostReloads { expected, count: before.saturating_add(1), at: now };
    }

    /// Returns true if the pause after the latest one is over. A clock that was set back ends the pause.
    pub(super) fn is_due(&self, now: i64) -> bool {
        let waited = u64::try_from(now.saturating_sub(self.at));
        !waited.is_ok_and(|waited| waited < RELOAD_AGAIN.pause(self.count).as_secs())
    }
}

impl From<Diagnostic> for StoredDiagnostic {
    fn from(Diagnostic { code, message, facts, hint }: Diagnostic) -> StoredDiagnostic {
        StoredDiagnostic { code: code.number(), message, facts, hint }
    }
}

impl Explain for StoredDiagnostic {
    fn explain(&self) -> Diagnostic {
        let code = ErrorCode::from_number(self.code);
        Diagnostic { code, message: self.message.clone(), facts: self.facts.clone(), hint: self.hint.clone() }
    }
}

/// Returns the name of the record of `publish`.
pub(super) fn name_of(publish: &CrlFileSpec) -> String {
    format!("publish {}", publish.path.display())
}

/// Returns a digest of texts, which may be secret.
pub(super) fn digest(parts: &[&str]) -> String {
    Sha256::of(Zeroizing::new(parts.join("\0")).as_bytes()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;

    #[test]
    fn the_pause_after_a_lost_reload_doubles_up_to_ten_minutes() {
        let mut lost = LostReloads::default();
        assert!(lost.is_due(NOW));
        let pauses = [(); 12].map(|()| {
            lost.add(Sha256::of(b"first"), NOW);
            (0..).find(|waited| lost.is_due(NOW + waited)).unwrap()
        });
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
        lost.add(Sha256::of(b"second"), NOW);
        assert!(lost.is_due(NOW + 1), "a new certificate has inherited the pause");
    }

    #[test]
    fn a_clock_that_was_set_back_does_not_put_off_a_reload() {
        let mut lost = LostReloads::default();
        lost.add(Sha256::of(b"first"), NOW);
        assert!(lost.is_due(NOW - 86_400));
    }
}
