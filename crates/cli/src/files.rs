//! The files that commands read and write. The path `-` means standard input or output.

pub mod ca_dir;
pub mod output_file;
pub mod request;
pub mod rewrite;
pub mod secret;

use std::io::Write;
use std::path::Path;

use certus_os::files::replace::{Replacement, secret_mode_after};
use certus_pki::{Diagnostic, Explain, error_code};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::input::{contents, display_path, is_stdio, read};

/// Returns the certificates in a file of any supported format, at least one.
pub fn certificates(path: &Path) -> Result<Vec<certus_pki::Certificate>, Diagnostic> {
    let is_locked = |why: &Diagnostic| why.code == error_code::PASSPHRASE_NEEDED;
    let convert = "use its certificate alone: certus cert export FILE --output NAME.crt";
    let all = contents(path, None)
        .map_err(|why| if is_locked(&why) { why.hint(convert) } else { why })?
        .certificates();
    all.map_err(|error| error.explain().fact("file", display_path(path)))
}

/// Reads a file as PEM; converts DER and containers.
pub fn read_text(path: &Path) -> Result<String, Diagnostic> {
    let text = certus_pki::reader::pem_text(&Zeroizing::new(read(path)?), None);
    let text = text.map_err(|error| error.explain().fact("file", display_path(path)))?;
    Ok(text.as_str().to_owned())
}

/// Reads a text file in any common encoding.
pub fn read_text_file(path: &Path) -> Result<Zeroizing<String>, Diagnostic> {
    certus_pki::reader::text(&Zeroizing::new(read(path)?)).map_err(|error| not_text(&error, path))
}

fn not_text(error: &certus_pki::reader::EncodingError, path: &Path) -> Diagnostic {
    error.explain().fact("file", display_path(path))
}

/// Writes a file atomically, or writes to standard output. Public content never replaces a private key.
pub fn write(
    context: &Context,
    path: &Path,
    content: &[u8],
    mode: u32,
    force: bool,
) -> Result<(), Diagnostic> {
    if is_stdio(path) {
        if mode == SECRET {
            context.terminal.keep_private()?;
        }
        return context.terminal.bytes(content);
    }
    let cannot = |error| cannot_write(path, &error);
    match path.metadata() {
        // A pipe or /dev/stdout cannot be replaced.
        Ok(existing) if !existing.is_file() && !existing.is_dir() => {
            let mut existing = std::fs::OpenOptions::new().write(true).open(path).map_err(cannot)?;
            return existing.write_all(content).map_err(cannot);
        }
        Ok(existing) if existing.is_file() && force => {
            if mode != SECRET {
                output_file::refuse_losing_key(path, &[])?;
            }
            let of = |old: u32| if mode == SECRET { secret_mode_after(old) } else { old };
            return rewrite::rewrite(path, content, of).map(drop);
        }
        _ => {}
    }
    let replacement = if force { Replacement::of(path) } else { Replacement::of(path).unless_it_exists() };
    replacement.write(content, mode).map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => exists(path),
        _ => cannot(error),
    })
}

/// Checks that [`write()`] would neither refuse `path` nor find its directory missing, read-only or full.
pub fn check_writable(path: &Path, force: bool) -> Result<(), Diagnostic> {
    /// More than a key or a chain.
    const TRIAL_BYTES: usize = 16 << 10;
    match path.metadata() {
        _ if is_stdio(path) => Ok(()),
        Ok(existing) if existing.is_dir() => {
            Err(cannot_write(path, &std::io::ErrorKind::IsADirectory.into()))
        }
        Ok(existing) if !existing.is_file() => Ok(()),
        _ if !force && path.symlink_metadata().is_ok() => Err(exists(path)),
        _ => {
            let written =
                tempfile::tempfile_in(parent(path)).and_then(|mut trial| trial.write_all(&[1; TRIAL_BYTES]));
            written.map_err(|error| cannot_write(path, &error))
        }
    }
}

pub fn cannot_write(path: &Path, error: &std::io::Error) -> Diagnostic {
    Diagnostic::new(error_code::FILE, format!("cannot write {}", display_path(path)))
        .fact("the system says", error)
}

fn exists(path: &Path) -> Diagnostic {
    Diagnostic::new(error_code::ALREADY_EXISTS, format!("{} already exists", display_path(path)))
        .hint("add --force to replace it")
}

/// The mode of files with keys.
pub const SECRET: u32 = 0o600;
/// The mode of files without keys.
pub const PUBLIC: u32 = 0o644;

/// Returns the directory of a file.
fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
