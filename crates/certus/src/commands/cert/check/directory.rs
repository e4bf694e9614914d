//! Directories of certificates, as web servers, ACME clients and operating systems keep them.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use certus_pki::{Diagnostic, Explain, error_code};

use super::ExpiryCheck;

/// Deeper than the certificate directories of common tools.
const DEPTH_MAX: usize = 6;
/// More files than a directory of certificates has.
const FILES_MAX: usize = 20_000;
/// Larger files without a known extension are skipped.
const UNNAMED_BYTES_MAX: u64 = 1 << 20;

/// The extensions of certificate and CRL files.
const ENDINGS: [&str; 9] = ["pem", "crt", "cer", "cert", "der", "p7b", "p7c", "crl", "ca-bundle"];

impl ExpiryCheck {
    /// Checks every certificate below a directory. Files of other types are skipped.
    pub(super) fn directory(&mut self, dir: &Path) {
        let before = (self.checked, self.near.len(), self.failed.len());
        let skipped = std::mem::take(&mut self.skipped);
        let mut files = Vec::new();
        let mut seen = HashSet::new();
        if let Err(error) = walk(dir, 0, &mut files, &mut seen) {
            let diagnostic = Diagnostic::new(error_code::FILE, format!("cannot read {}", dir.display()));
            self.fail(&dir.display().to_string(), diagnostic.fact("the system says", error));
        }
        if files.len() >= FILES_MAX {
            let diagnostic = Diagnostic::new(
                error_code::OUT_OF_BOUNDS,
                "the directory has too many files; the rest was not checked",
            );
            self.fail(&dir.display().to_string(), diagnostic.fact("at most", FILES_MAX));
        }
        for file in files {
            self.file_in_directory(&file);
        }
        // The user did not name these files, so they are not reported as skipped.
        self.skipped = skipped;
        if before == (self.checked, self.near.len(), self.failed.len()) {
            let diagnostic = Diagnostic::new(
                error_code::NO_CA_HERE,
                format!("there is no certificate in {}", dir.display()),
            );
            self.fail(
                &dir.display().to_string(),
                diagnostic.fact("expected", "a CA directory, or files with certificates"),
            );
        }
    }

    fn file_in_directory(&mut self, path: &Path) {
        let signals = path.extension().map(|signals| signals.to_string_lossy().to_ascii_lowercase());
        let is_named = signals.is_some_and(|signals| ENDINGS.contains(&signals.as_str()));
        let is_small = || path.metadata().is_ok_and(|what| what.len() <= UNNAMED_BYTES_MAX);
        if !is_named && !is_small() {
            return;
        }
        let place = path.display().to_string();
        match certus_cli::input::read(path) {
            Ok(bytes) => match certus_pki::reader::read(&bytes, self.passphrase.as_ref()) {
                Ok(contents) => self.contents(&place, contents),
                // A container with a passphrase, or a file of another type.
                Err(error) if is_named && error.explain().code != error_code::PASSPHRASE_NEEDED => {
                    self.fail(&place, error.explain());
                }
                Err(_) => {}
            },
            Err(diagnostic) if is_named => self.fail(&place, diagnostic),
            Err(_) => {}
        }
    }
}

/// Collects the files below a directory without duplicates, sorted by name. Follows links.
fn walk(
    dir: &Path,
    depth: usize,
    files: &mut Vec<PathBuf>,
    seen: &mut HashSet<PathBuf>,
) -> Result<(), std::io::Error> {
    let mut entries: Vec<PathBuf> = std::fs::read_dir(dir)?.flatten().map(|entry| entry.path()).collect();
    entries.sort();
    for path in entries {
        // A broken link, or a second link to the same file.
        let Ok(real) = path.canonicalize() else { continue };
        if files.len() >= FILES_MAX || !seen.insert(real.clone()) {
            continue;
        }
        if real.is_file() {
            files.push(path);
        } else if real.is_dir() && depth < DEPTH_MAX {
            // An unreadable directory does not stop the others.
            let _ = walk(&path, depth + 1, files, seen);
        }
    }
    Ok(())
}
