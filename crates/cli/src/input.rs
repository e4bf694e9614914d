//! Reads the files that arguments name.

use std::io::Read;
use std::path::Path;

use certus_cadir::FILE_BYTES_MAX;
use certus_pki::key::Passphrase;
use certus_pki::reader::Contents;
use certus_pki::{Diagnostic, Explain, error_code};
use zeroize::Zeroizing;

/// Reads and parses a file in any supported format. The passphrase decrypts containers.
pub fn contents(path: &Path, passphrase: Option<&Passphrase>) -> Result<Contents, Diagnostic> {
    let bytes = Zeroizing::new(read(path)?);
    certus_pki::reader::read(&bytes, passphrase)
        .map_err(|error| error.explain().fact("file", display_path(path)))
}

/// Reads a file or standard input.
pub fn read(path: &Path) -> Result<Vec<u8>, Diagnostic> {
    read_up_to(path, FILE_BYTES_MAX)
}

/// Reads a file or standard input, if it has at most `limit` bytes.
pub fn read_up_to(path: &Path, limit: u64) -> Result<Vec<u8>, Diagnostic> {
    let cannot = |error: std::io::Error| {
        let is_denied = error.kind() == std::io::ErrorKind::PermissionDenied;
        let diagnostic = Diagnostic::new(error_code::FILE, format!("cannot read {}", display_path(path)))
            .fact("the system says", error);
        match is_denied {
            true => diagnostic.hint(
                "run the command as a user who may read the file: ls -l; in Kubernetes: set fsGroup in the pod's \
                 securityContext",
            ),
            false => diagnostic,
        }
    };
    let mut bytes = Vec::new();
    if is_stdio(path) {
        std::io::stdin().take(limit + 1).read_to_end(&mut bytes).map_err(cannot)?;
    } else {
        let file = std::fs::File::open(path).map_err(cannot)?;
        bytes.reserve(usize::try_from(file.metadata().map_err(cannot)?.len().min(limit)).unwrap_or(0));
        file.take(limit + 1).read_to_end(&mut bytes).map_err(cannot)?;
    }
    if bytes.len() as u64 > limit {
        let diagnostic =
            Diagnostic::new(error_code::OUT_OF_BOUNDS, format!("{} is too large", display_path(path)));
        return Err(diagnostic.fact("expected", format!("at most {limit} bytes")));
    }
    Ok(bytes)
}

/// Formats a path for messages. If it is a URL, leaves out the part that may contain a password or a token.
pub fn display_path(path: &Path) -> String {
    if is_stdio(path) {
        return "standard input".to_owned();
    }
    let text = path.display().to_string();
    match text.split_once("://") {
        Some((scheme, rest)) if rest.contains('@') => format!("{scheme}://…"),
        _ => text,
    }
}

/// Returns whether the path is `-`.
pub fn is_stdio(path: &Path) -> bool {
    path == Path::new("-")
}
