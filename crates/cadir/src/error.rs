//! Errors of CA directories, with the file that they concern.

use std::io;
use std::path::{Path, PathBuf};

use certus_pki::diagnostic::in_shell;
use certus_pki::file_mode::TooOpen;
use certus_pki::{Diagnostic, Explain, error_code};

use crate::disk::temporary_path;

/// An operation on a CA directory that failed.
#[derive(Debug, thiserror::Error)]
pub enum CaDirError {
    /// A system call failed.
    #[error("cannot {verb} {}", path.display())]
    Io {
        /// The operation.
        verb: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's reason.
        #[source]
        error: io::Error,
    },
    /// Other users can read a key.
    #[error("other users can read {}", path.display())]
    Mode {
        /// The file.
        path: PathBuf,
        /// The file's mode.
        mode: u32,
        /// The most permissive mode that is accepted.
        expected: u32,
    },
    /// A change is on record, but these files keep their previous content, each for its reason.
    #[error("cannot replace {}", Vec::from_iter(files.iter().map(|(path, why)| format!("{}: {why}", path.display()))).join("; "))]
    NotReplaced {
        /// The files.
        files: Vec<(PathBuf, String)>,
    },
    /// A CA's key would be open to other users.
    #[error("other users could read {}: its file system ignores modes", path.display())]
    NoModes {
        /// The file.
        path: PathBuf,
    },
    /// There is no CA.
    #[error("there is no certificate authority in {}", path.display())]
    NoCa {
        /// The directory.
        path: PathBuf,
    },
    /// A file would be overwritten.
    #[error("{} already exists", path.display())]
    Exists {
        /// The first file that exists.
        path: PathBuf,
    },
    /// A file of another tool has a name that is needed.
    #[error("{} belongs to another tool, and is not replaced", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// Another process uses the directory.
    #[error("another process uses {}", path.display())]
    Busy {
        /// The directory.
        path: PathBuf,
    },
    /// The ledger is damaged.
    #[error("line {line} of {} is damaged: {why}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The line number, from 1.
        line: usize,
        /// The reason.
        why: &'static str,
    },
    /// A newer version wrote the ledger.
    #[error("{} has a newer format", path.display())]
    Newer {
        /// The ledger.
        path: PathBuf,
        /// The version of its format.
        came: String,
    },
    /// The signing key is not in the directory.
    #[error("the key of {subject} is missing: {}", path.display())]
    KeyAbsent {
        /// The subject of its CA.
        subject: String,
        /// The expected path of the key.
        path: PathBuf,
    },
    /// The root has expired: no verifier would accept its signatures.
    #[error("{subject} has expired and cannot sign")]
    Expired {
        /// The subject of the CA.
        subject: String,
        /// The end of the validity period.
        not_after: certus_pki::UnixTime,
    },
    /// No issuer is valid and has its key in the directory.
    #[error("no CA in {} can sign now", path.display())]
    NoIssuer {
        /// The directory.
        path: PathBuf,
        /// The reason for each issuer.
        why: Vec<String>,
    },
    /// A name is not valid as the name of a file.
    #[error("`{came}` is not valid as a file name")]
    Name {
        /// The name.
        came: String,
        /// The valid names.
        expected: &'static str,
    },
    /// The ledger has no such certificate.
    #[error("this certificate authority has no record of `{came}`")]
    Unknown {
        /// The search term.
        came: String,
    },
    /// The certificate was already revoked.
    #[error("certificate {serial} is already revoked")]
    AlreadyRevoked {
        /// The certificate's serial number.
        serial: certus_pki::Serial,
        /// The time of the revocation.
        at: certus_pki::UnixTime,
    },
    /// The step is not possible in the current phase.
    #[error("{what}")]
    Order {
        /// The obstacle.
        what: &'static str,
        /// The step that must come first.
        hint: &'static str,
    },
    /// An error of the `pki` crate.
    #[error("{}{}", diagnostic.message, file.as_ref().map(|file| format!(" ({})", file.display())).unwrap_or_default())]
    Pki {
        /// The file, if there is one.
        file: Option<PathBuf>,
        /// The diagnostic.
        diagnostic: Box<Diagnostic>,
    },
}

impl CaDirError {
    pub(crate) fn io(verb: &'static str, path: &Path, error: io::Error) -> CaDirError {
        CaDirError::Io { verb, path: path.to_owned(), error }
    }

    pub(crate) fn pki(error: &impl Explain) -> CaDirError {
        CaDirError::Pki { file: None, diagnostic: Box::new(error.explain()) }
    }

    pub(crate) fn pki_in(file: &Path, error: &impl Explain) -> CaDirError {
        CaDirError::Pki { file: Some(file.to_owned()), diagnostic: Box::new(error.explain()) }
    }
}

impl From<Diagnostic> for CaDirError {
    fn from(diagnostic: Diagnostic) -> CaDirError {
        CaDirError::Pki { file: None, diagnostic: Box::new(diagnostic) }
    }
}

/// The hint for disks on which `chmod` has no effect.
const WITHOUT_MODES: &str = "certus key change-passphrase FILE --new-passphrase-file NEW encrypts the key";

impl Explain for CaDirError {
    fn explain(&self) -> Diagnostic {
        let diagnostic = |code| Diagnostic::new(code, self.to_string());
        match self {
            CaDirError::Io { error, .. } => diagnostic(error_code::FILE).fact("the system says", error),
            CaDirError::Mode { path, mode, expected } => {
                let diagnostic = TooOpen::new(*mode, *expected)
                    .explain_at(&path.display().to_string(), diagnostic(error_code::FILE_MODE));
                let way = diagnostic.hint.clone().unwrap_or_default();
                diagnostic.hint(format!("{way}; on a disk without modes (FAT, exFAT): {WITHOUT_MODES}"))
            }
            CaDirError::NotReplaced { files } => {
                let shown = |path: &Path| in_shell(&path.to_string_lossy()).to_string();
                let copy = |(path, _): &(PathBuf, String)| format!("cp {} {}", shown(&temporary_path(path)), shown(path));
                let copies = Vec::from_iter(files.iter().map(copy)).join("; ");
                diagnostic(error_code::FILE).hint(format!("the change is on record; finish it with: {copies}"))
            }
            CaDirError::NoModes { .. } => diagnostic(error_code::FILE_MODE)
                .hint("encrypt the key with --passphrase-file FILE, or use a directory on another file system"),
            CaDirError::NoCa { .. } => {
                diagnostic(error_code::NO_CA_HERE).compared("ca.crt or ca-cert.pem", "neither").hint(
                    "--ca FILE selects the CA by its certificate, with any file name; certus ca init \
                     creates a CA; certus ca import imports the CA of another tool",
                )
            }
            CaDirError::Exists { .. } => diagnostic(error_code::ALREADY_EXISTS).hint("--force replaces it"),
            CaDirError::Foreign { .. } => diagnostic(error_code::ALREADY_EXISTS).hint(
                "move it to another \
                                                                                 directory",
            ),
            CaDirError::Busy { .. } => {
                diagnostic(error_code::DIRECTORY_IN_USE).hint("try again when it has ended")
            }
            CaDirError::Damaged { .. } => diagnostic(error_code::LEDGER).hint(
                "restore the file from a copy; or move it away, and let certus ca import read the certificates and CRLs",
            ),
            CaDirError::Newer { came, .. } => diagnostic(error_code::LEDGER).compared(
                "format 1",
                format!(
                    "format \
                                                                                                   {came}"
                ),
            ),
            CaDirError::KeyAbsent { .. } => diagnostic(error_code::CA_KEY_ABSENT)
                .hint("copy the key back for this command, or give its path with --ca-key FILE"),
            CaDirError::Expired { not_after, .. } => diagnostic(error_code::EXPIRED)
                .fact("not after", not_after)
                .hint("certus ca rotate --compromised --yes replaces it; then certus cert renew --all"),
            CaDirError::NoIssuer { why, .. } => {
                let all = why.iter().fold(diagnostic(error_code::CA_KEY_ABSENT), |diagnostic, why| {
                    diagnostic.fact("not", why)
                });
                all.hint("certus ca add-issuer creates the next intermediate CA; it needs the root's key")
            }
            CaDirError::Name { expected, came } => diagnostic(error_code::BAD_NAME).compared(expected, came),
            CaDirError::Unknown { .. } => diagnostic(error_code::UNKNOWN_CERTIFICATE)
                .hint("certus cert list --ca DIR shows its certificates; name the file of one that another tool issued"),
            CaDirError::AlreadyRevoked { at, .. } => {
                diagnostic(error_code::ALREADY_REVOKED).fact("since", at)
            }
            CaDirError::Order { hint, .. } => diagnostic(error_code::OUT_OF_BOUNDS).hint(*hint),
            CaDirError::Pki { file, diagnostic } => match file {
                Some(file) => (**diagnostic).clone().fact("file", file.display()),
                None => (**diagnostic).clone(),
            },
        }
    }
}

certus_pki::into_diagnostic!(CaDirError);
