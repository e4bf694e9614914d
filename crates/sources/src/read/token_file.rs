//! Files with tokens: one rule for their modes.
//!
//! Other programs write these files and choose the mode: kubelet and Vault's injector 0644, Vault Agent 0640, Docker
//! 0444. So a token that others can read is used, unlike a private key. One that every user can replace is refused.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use certus_pki::diagnostic::in_shell;
use certus_pki::file_mode::is_projected;
use certus_pki::{Diagnostic, Explain, error_code};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::consistent_read::{Readers, read_text};

const OTHERS_READ: u32 = 0o004;
const OTHERS_WRITE: u32 = 0o002;
/// The most files that get a warning. A configuration names far fewer.
const WARNINGS_MAX: usize = 100;

/// A token file that is open to every user of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTokenFile {
    /// True if the token is refused, because every user can replace it. Otherwise this is a warning.
    pub is_refused: bool,
    /// The description.
    pub why: Diagnostic,
}

/// Checks the mode of the token file at `path`. Returns `None` if there is nothing to report.
pub fn check_token_mode(path: &Path, meta: &Metadata) -> Option<OpenTokenFile> {
    // Kubelet's volumes are read-only, and only the pod sees them.
    if !meta.is_file() || is_projected(path, |link| fs::read_link(link).ok()) {
        return None;
    }
    let mode = meta.mode() & 0o7777;
    if mode & (OTHERS_READ | OTHERS_WRITE) == 0 {
        return None;
    }
    let is_refused = mode & OTHERS_WRITE != 0;
    let file = path.display().to_string();
    let message =
        format!("the token in {file} can be {} by others", if is_refused { "changed" } else { "read" });
    let why = Diagnostic::new(error_code::FILE_MODE, message)
        .compared(format!("mode {:04o}", mode & 0o7770), format!("mode {mode:04o}"))
        .hint(format!("chmod o= {}, or set the mode in the program that writes the file", in_shell(&file)));
    Some(OpenTokenFile { is_refused, why })
}

/// Reads a token, without the white space around it. Logs one warning for a file that every user can read.
///
/// # Errors
/// The file cannot be read, is empty, or can be changed by every user.
pub fn read_token(path: &Path) -> Result<Zeroizing<String>, Diagnostic> {
    static WARNED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let text = read_text(path, Readers::All)?;
    let meta = fs::metadata(path).map_err(|error| crate::SourceError::io("read", path, error).explain())?;
    if let Some(OpenTokenFile { is_refused, why }) = check_token_mode(path, &meta) {
        if is_refused {
            return Err(why);
        }
        let mut warned = WARNED.lock();
        if warned.len() < WARNINGS_MAX && warned.insert(path.to_owned()) {
            tracing::warn!(code = %why.code, hint = why.hint, "{}", why.message);
        }
    }
    match text.trim() {
        "" => Err(Diagnostic::new(error_code::FILE, format!("{} is empty", path.display()))
            .hint("check the program that writes the token")),
        token => Ok(Zeroizing::new(token.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_token_is_refused_only_if_every_user_can_replace_it() {
        let dir = tempfile::tempdir().unwrap();
        let (plain, projected) = (dir.path().join("plain"), dir.path().join("token"));
        fs::create_dir(dir.path().join("..data")).unwrap();
        symlink("..data/token", &projected).unwrap();
        let judged = |path: &Path, mode| {
            fs::write(path, "secret\n").unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
            let open = check_token_mode(path, &fs::metadata(path).unwrap()).map(|open| open.is_refused);
            assert_eq!(read_token(path).is_ok_and(|token| *token == "secret"), open != Some(true));
            open
        };
        for (mode, expected) in
            [(0o600, None), (0o640, None), (0o660, None), (0o644, Some(false)), (0o666, Some(true))]
        {
            assert_eq!(judged(&plain, mode), expected, "{mode:o}");
            assert_eq!(judged(&projected, mode), None, "{mode:o}");
        }
        fs::write(&projected, "\n").unwrap();
        assert_eq!(read_token(&projected).err().unwrap().code, error_code::FILE);
    }
}
