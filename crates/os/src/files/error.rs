//! Errors of the node's files, with hints for the operator.

use std::io;
use std::path::{Path, PathBuf};

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_pki::file_mode::TooOpen;

/// A file or directory of the node cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An I/O error.
    #[error("cannot {verb} {}", .path.display())]
    Io {
        /// The failed operation.
        verb: &'static str,
        /// The path.
        path: PathBuf,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// Others can read or change a secret.
    #[error("{} can be {} by others", .path.display(), if .mode & 0o022 == 0 { "read" } else { "changed" })]
    Mode {
        /// The path.
        path: PathBuf,
        /// The file's mode.
        mode: u32,
        /// The most permissive mode that is accepted.
        expected: u32,
    },
    /// Another process uses the directory.
    #[error("another process runs on {}", .path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The content is invalid.
    #[error("{} cannot be used: {}", .path.display(), .why.message)]
    Content {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: Diagnostic,
    },
}

impl FileError {
    #[doc(hidden)]
    pub fn io(verb: &'static str, path: &Path, error: io::Error) -> FileError {
        FileError::Io { verb, path: path.to_owned(), error }
    }

    /// Returns whether the disk or the user's quota is full.
    #[doc(hidden)]
    pub fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, FileError::Io { error, .. } if matches!(error.kind(), StorageFull | QuotaExceeded))
    }

    /// Returns whether the file's location cannot be written.
    #[doc(hidden)]
    pub fn is_unwritable(&self) -> bool {
        use io::ErrorKind::{NotFound, PermissionDenied, ReadOnlyFilesystem};
        let places = [NotFound, PermissionDenied, ReadOnlyFilesystem];
        matches!(self, FileError::Io { error, .. } if places.contains(&error.kind()))
    }

    #[doc(hidden)]
    pub fn content(path: &Path, why: Diagnostic) -> FileError {
        FileError::Content { path: path.to_owned(), why }
    }
}

/// Returns the hint for a file that cannot be read or written.
pub fn hint_of(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free disk space (df), then try again",
        io::ErrorKind::ReadOnlyFilesystem => {
            "use a writable directory, such as a container's volume: --data-dir DIR. If it was writable \
             before, \
             look for the reason: mount, dmesg"
        }
        io::ErrorKind::PermissionDenied => {
            "run it as the owner of these files: ls -l. In Kubernetes, fsGroup in the pod's securityContext \
             makes a volume writable"
        }
        io::ErrorKind::NotFound => "check that this is the right directory; restore the file if it was lost",
        _ => "check the file and the disk: ls -l, dmesg",
    }
}

impl Explain for FileError {
    fn explain(&self) -> Diagnostic {
        match self {
            FileError::Io { error, .. } => Diagnostic::new(error_code::FILE, self.to_string())
                .fact("the system says", error)
                .hint(hint_of(error)),
            FileError::Mode { path, mode, expected } => {
                let diagnostic = Diagnostic::new(error_code::FILE_MODE, self.to_string());
                TooOpen::new(*mode, *expected).explain_at(&path.display().to_string(), diagnostic)
            }
            FileError::InUse { .. } => Diagnostic::new(error_code::DIRECTORY_IN_USE, self.to_string())
                .hint("stop the other process, or use another directory with --data-dir"),
            FileError::Content { path, why } => {
                let mut why = why.clone();
                why.message = self.to_string();
                why.hint.get_or_insert_with(|| {
                    "restore the file; or start with an empty directory: certus token create --id ID \
                     --replace for a node, certus cluster operators create for an operator"
                        .to_owned()
                });
                why.fact("file", path.display())
            }
        }
    }
}

certus_pki::into_diagnostic!(FileError);
