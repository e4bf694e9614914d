//! Errors of sources, with their location.

use std::io;
use std::path::{Path, PathBuf};

use certus_pki::crl::CRL_BYTES_MAX;
use certus_pki::file_mode::{IN_KUBERNETES, TooOpen};
use certus_pki::reader::Unreadable;
use certus_pki::{Diagnostic, ErrorCode, Explain, Rejection, error_code};

use super::FILE_BYTES_MAX;
use super::material::MaterialError;

/// A source that provides no generation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// An I/O error.
    #[error("cannot {verb} {}", .path.display())]
    Io {
        /// The failed operation.
        verb: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// Others can read or change the private key.
    #[error("{} can be {} by others", .path.display(), if .mode & 0o022 == 0 { "read" } else { "changed" })]
    Mode {
        /// The file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
        /// The most that its mode may allow.
        expected: u32,
    },
    /// The file is too large.
    #[error("{} has {bytes} bytes", .path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Its size.
        bytes: u64,
    },
    /// The file is neither text nor a known binary format.
    #[error("{} is not text", .path.display())]
    EncodingError {
        /// The file.
        path: PathBuf,
        /// The position of the first byte that is not UTF-8.
        at: usize,
    },
    /// The file has an unsupported content.
    #[error("{} cannot be used", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The reason.
        #[source]
        error: Unreadable,
    },
    /// The files changed during each attempt to read them.
    #[error("{} changed each time it was read", .path.display())]
    Unsettled {
        /// One of the files.
        path: PathBuf,
        /// The number of attempts.
        tries: u32,
    },
    /// The certificates or keys are invalid.
    #[error("the material in {place} cannot be used")]
    Material {
        /// The files or variables.
        place: String,
        /// The reason.
        #[source]
        error: MaterialError,
    },
    /// The revocation lists are invalid, or must not replace those in force.
    #[error("the CRLs in {} cannot be used: {}", .path.display(), .why.message)]
    RevocationLists {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: Box<Diagnostic>,
    },
    /// The key type of the own certificate violates the configured policy.
    #[error("own certificate: {0}")]
    KeyKind(Rejection),
    /// A required environment variable is missing.
    #[error("the environment variable {variable} is {}", if *.empty { "empty" } else { "not set" })]
    Unset {
        /// The variable.
        variable: String,
        /// True if the variable is set but empty.
        empty: bool,
    },
    /// A certificate without its key, or a key without its certificate.
    #[error("{given} is given without {missing}")]
    Half {
        /// The part that is given.
        given: &'static str,
        /// The part that is missing.
        missing: &'static str,
    },
    /// A bundle and separate files are given for the same key.
    #[error("a bundle and separate files are given for one key")]
    Twice,
    /// The development CA cannot be used.
    #[error("the development CA in {} cannot be used: {}", .path.display(), .why.message)]
    Development {
        /// The directory.
        path: PathBuf,
        /// The reason.
        why: Box<Diagnostic>,
    },
    /// A certificate could not be created.
    #[error("cannot create a certificate: {}", .0.message)]
    NotMade(Box<Diagnostic>),
    /// Vault provides no certificate.
    #[error("{}", .0.message)]
    Vault(Box<Diagnostic>),
    /// The process is stopping.
    #[error("reading was interrupted because the process is stopping")]
    Ended,
}

impl SourceError {
    pub(super) fn io(verb: &'static str, path: &Path, error: impl Into<io::Error>) -> SourceError {
        SourceError::Io { verb, path: path.to_owned(), error: error.into() }
    }

    pub(super) fn not_made(error: &impl Explain) -> SourceError {
        SourceError::NotMade(Box::new(error.explain()))
    }

    /// Returns whether reading again may succeed, because the files may be in the middle of a change.
    pub(super) fn may_settle(&self) -> bool {
        match self {
            // Binary data may be an incomplete DER file.
            SourceError::Unsettled { .. }
            | SourceError::EncodingError { .. }
            | SourceError::RevocationLists { .. }
            | SourceError::Unreadable { .. } => true,
            SourceError::Material { error, .. } => error.may_settle(),
            _ => false,
        }
    }

    /// Returns a key that identifies the problem. The message alone is not enough, because it can contain the
    /// current time.
    pub(super) fn problem_id(&self) -> (ErrorCode, String) {
        let diagnostic = self.explain();
        let timeless = diagnostic.facts.into_iter().filter(|(label, _)| label != "now");
        let facts: Vec<String> = timeless.map(|(label, value)| format!("{label} {value}")).collect();
        (diagnostic.code, facts.join("; "))
    }
}

impl Explain for SourceError {
    fn explain(&self) -> Diagnostic {
        let diagnostic = |code| Diagnostic::new(code, self.to_string());
        match self {
            SourceError::Io { path, error, .. } => {
                let diagnostic =
                    diagnostic(error_code::FILE).fact("file", path.display()).fact("the system says", error);
                match error.kind() {
                    io::ErrorKind::PermissionDenied => diagnostic.hint(format!(
                        "give this process's user or group read access; in Kubernetes: {IN_KUBERNETES}"
                    )),
                    _ => diagnostic,
                }
            }
            SourceError::Mode { path, mode, expected } => TooOpen::new(*mode, *expected)
                .explain_at(&path.display().to_string(), diagnostic(error_code::FILE_MODE))
                .fact("file", path.display()),
            SourceError::TooLarge { path, bytes } => diagnostic(error_code::OUT_OF_BOUNDS)
                .compared(format!("at most {FILE_BYTES_MAX} bytes, or {CRL_BYTES_MAX} of CRLs"), bytes)
                .fact("file", path.display()),
            SourceError::EncodingError { at, .. } => diagnostic(error_code::BAD_ENCODING)
                .compared("PEM, DER or PKCS#12", format!("unknown binary data (byte {at} is not UTF-8)"))
                .hint("check that it is the right file, and complete"),
            SourceError::Unreadable { path, error } => error.explain().fact("file", path.display()),
            SourceError::Unsettled { path, tries } => diagnostic(error_code::FILE)
                .compared("an unchanged file", format!("{tries} changes"))
                .fact("file", path.display())
                .hint("write it to a temporary file in the same directory, then rename it"),
            SourceError::Material { place, error } => error.explain().fact("from", place),
            SourceError::RevocationLists { path, why } => (**why).clone().fact("file", path.display()),
            SourceError::KeyKind(rejection) => {
                let mut why = rejection.explain();
                why.message = self.to_string();
                why.hint("add the type to `key_types`; or use another key: `certus key create`, or `key_type` in Vault's `pki`")
            }
            SourceError::Unset { variable, empty } => {
                let actual = if *empty { "an empty text" } else { "no such variable" };
                diagnostic(error_code::CONFIGURATION)
                    .compared("PEM text", actual)
                    .fact("variable", variable)
                    .hint(format!("export {variable}=\"$(cat FILE)\""))
            }
            SourceError::Half { given, missing } => diagnostic(error_code::CONFIGURATION)
                .compared(format!("{given} and {missing}"), format!("only {given}")),
            SourceError::Twice => {
                diagnostic(error_code::CONFIGURATION).compared("a bundle, or a certificate and a key", "both")
            }
            SourceError::Development { path, why } => {
                let mut why = (**why).clone();
                why.message = self.to_string();
                why.fact("directory", path.display())
            }
            SourceError::NotMade(why) => {
                let mut why = (**why).clone();
                why.message = self.to_string();
                why
            }
            SourceError::Vault(why) => (**why).clone(),
            SourceError::Ended => diagnostic(error_code::UNAVAILABLE),
        }
    }
}

certus_pki::into_diagnostic!(SourceError);
