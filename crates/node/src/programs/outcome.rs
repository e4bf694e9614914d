//! The outcome of a delivery. The next delivery continues from it, and the worker reports it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use certus_os::files::FileError;
use certus_os::files::directory::{Access, Directory};
use certus_pki::backoff::Backoff;
use certus_pki::{CertId, Certificate, Diagnostic, ErrorCode, Explain, Sha256, UnixTime};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::staging::Source;
use crate::crl_file::CrlFileSpec;
use crate::member::dependents::InForce;

const FILE: &str = "outcome.json";
/// A record has less than 16 KiB.
const BYTES_MAX: u64 = 4 << 20;
/// The pauses after lost reloads. The longest is long, because the command may restart a program that reads other files.
const RELOAD_AGAIN: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

/// The result of the latest delivery.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// The id of the worker's request.
    pub(super) request: u64,
    /// False while writes, commands or checks run.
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
    #[serde(flatten)]
    pub(super) files: Files,
    /// The digest of the content and the command, once the command has succeeded.
    pub(super) reloaded: Option<String>,
    /// True until the write, the command and the check have ended. `state` is that of an earlier run until then.
    pub(super) is_busy: bool,
    /// The runs of the command that the program has missed since the last good check.
    pub(super) lost_reloads: LostReloads,
    /// The last run of the command that succeeded.
    pub(super) last_reload: Option<LastReload>,
    /// The serial number of the first certificate and when it was written, until the program is known to run.
    pub(super) first: Option<(String, i64)>,
    /// The key hashes of the roots that the program has.
    pub(super) roots: Option<Vec<String>>,
    /// The authority key identifiers of the CRLs that the program has.
    pub(super) lists: Option<Vec<Vec<u8>>>,
    /// The certificate in the files.
    pub(super) written: Option<Leaf>,
    /// The certificate that the program presents.
    pub(super) served: Option<Leaf>,
    /// True if a check has seen that certificate.
    pub(super) is_seen: bool,
    /// True if this run has changed `state`.
    #[serde(skip)]
    pub has_new_state: bool,
    /// True if this run has written the files.
    #[serde(skip)]
    pub was_written: bool,
    /// True if the command has succeeded in this run.
    #[serde(skip)]
    pub was_reloaded: bool,
}

pub(super) type Records = BTreeMap<String, Record>;

/// The files of one entry, as they were last written.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Files {
    /// The digest of all that they were made from. PKCS#12 has other bytes each time.
    pub(super) content: Option<String>,
    /// The staged key and certificate in them.
    pub(super) source: Option<Source>,
    /// The generation that has this content.
    pub(super) generation: Option<String>,
    /// Identifies that generation by whichever path it is reached.
    pub(super) place: Option<String>,
    /// The entry to which their directory belonged at the latest write, if that was another one.
    pub(super) rival: Option<String>,
    /// True if the latest write has changed them.
    #[serde(skip)]
    pub(super) is_new: bool,
}

/// The certificate of a program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Leaf {
    pub(super) fingerprint: String,
    /// The key hash of the issuer, and the serial number. `None` if the chain lacks the issuer.
    id: Option<(String, String)>,
    /// `None` if the certificate cannot be parsed.
    not_after: Option<i64>,
}

/// A run of a command that succeeded.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct LastReload {
    /// Its end, in seconds since 1970.
    pub(super) at: i64,
    /// The digest of the revocations in the files.
    pub(super) revoked: Option<String>,
    /// True if it was for a revocation, and the program may have been busy with the reload before.
    pub(super) may_be_lost: bool,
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

    /// Returns what the program has loaded. It may load the written certificate at any time.
    pub(super) fn in_force(&self) -> InForce {
        InForce {
            roots: self
                .roots
                .as_ref()
                .map(|roots| roots.iter().filter_map(|root| root.parse().ok()).collect()),
            lists: self.files.content.as_ref().map(|_| self.lists.clone().unwrap_or_default()),
            certs: self.served.iter().chain(&self.written).filter_map(Leaf::id).collect(),
            may_be_stopped: self.state == State::Waiting,
            not_after: self.served.as_ref().and_then(Leaf::not_after),
        }
    }

    /// Takes the result of a write. New files need a reload.
    pub(super) fn set_files(&mut self, files: Files) {
        self.reloaded.take_if(|_| files.is_new);
        self.was_written |= files.is_new;
        self.files = files;
    }

    pub(super) fn set(&mut self, state: State, why: Option<Diagnostic>) {
        self.has_new_state |= state != self.state;
        self.state = state;
        self.why = why.map(StoredDiagnostic::from);
    }
}

impl Leaf {
    /// Describes the first certificate of a chain. Returns `None` if the chain is empty.
    pub(super) fn of(chain: &[Vec<u8>]) -> Option<Leaf> {
        let (der, above) = chain.split_first()?;
        let leaf = Certificate::from_der(der).ok();
        let id = leaf.as_ref().and_then(|leaf| {
            let issuer = Certificate::from_der(above.first()?).ok()?;
            leaf.verify_signed_by(&issuer).then(|| (issuer.key_hash().to_string(), leaf.serial.to_string()))
        });
        let not_after = leaf.map(|leaf| leaf.not_after.secs());
        Some(Leaf { fingerprint: Sha256::of(der).to_string(), id, not_after })
    }

    /// Returns true if both are the same certificate, whatever their chains.
    pub(super) fn is(&self, other: &Leaf) -> bool {
        self.fingerprint == other.fingerprint
    }

    pub(super) fn not_after(&self) -> Option<UnixTime> {
        self.not_after.map(UnixTime::from_secs)
    }

    pub(super) fn id(&self) -> Option<CertId> {
        let (issuer, serial) = self.id.as_ref()?;
        Some(CertId { issuer: issuer.parse().ok()?, serial: serial.parse().ok()? })
    }
}

impl LostReloads {
    /// Counts one more. A new certificate begins with the shortest pause; new roots and lists do not.
    pub(super) fn add(&mut self, expected: &str, now: i64) {
        let expected = expected.to_owned();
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

certus_pki::into_diagnostic!(StoredDiagnostic);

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
    fn the_outcome_of_a_released_version_keeps_its_reload_and_claims_no_lists() {
        let text = r#"{"request":7,"is_finished":true,"failure":null,"records":{"tls":{"state":"current","why":null,
            "content":"a","generation":"b","reloaded":"c","checked":"d","first":null,"roots":[]}}}"#;
        let record = &serde_json::from_str::<Outcome>(text).unwrap().records["tls"];
        assert_eq!((record.state, record.reloaded.as_deref()), (State::Current, Some("c")));
        assert_eq!(record.in_force().lists, Some(Vec::new()));
        assert_eq!(record.files.generation.as_deref(), Some("b"));
    }

    #[test]
    fn the_pause_after_a_lost_reload_doubles_up_to_ten_minutes() {
        let mut lost = LostReloads::default();
        assert!(lost.is_due(NOW));
        let pauses = [(); 12].map(|()| {
            lost.add("first", NOW);
            (0..).find(|waited| lost.is_due(NOW + waited)).unwrap()
        });
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
        lost.add("second", NOW);
        assert!(lost.is_due(NOW + 1), "a new certificate has inherited the pause");
    }

    #[test]
    fn a_clock_that_was_set_back_does_not_put_off_a_reload() {
        let mut lost = LostReloads::default();
        lost.add("first", NOW);
        assert!(lost.is_due(NOW - 86_400));
    }
}
