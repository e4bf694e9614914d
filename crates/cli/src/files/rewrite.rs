//! Gives a user's file a new content, and keeps its owner, group, mode and ACL. Follows symbolic links.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use certus_os::files::former::FormerFile;
use certus_os::files::replace::Replacement;
use certus_pki::{Diagnostic, error_code};

use crate::input::display_path;

/// The result of a replacement.
pub struct Replaced {
    /// The replaced file, after symbolic links are resolved.
    pub target: PathBuf,
    /// True if owner and group were kept.
    pub kept_owner: bool,
    /// True if the old file has other hard links, which still have its old content.
    pub has_other_names: bool,
}

/// Replaces the content of the file at `path`. `mode` maps the old mode to the new one.
pub fn rewrite(path: &Path, content: &[u8], mode: impl Fn(u32) -> u32) -> Result<Replaced, Diagnostic> {
    let cannot = |error: std::io::Error| {
        let diagnostic = Diagnostic::new(error_code::FILE, format!("cannot replace {}", display_path(path)));
        let diagnostic = diagnostic.fact("the system says", &error);
        match error.kind() {
            std::io::ErrorKind::PermissionDenied => {
                diagnostic.hint("make its directory writable: the file is replaced by a new one")
            }
            _ => diagnostic,
        }
    };
    let target = path.canonicalize().map_err(cannot)?;
    let former = FormerFile::at(&target).map_err(cannot)?;
    let old = former.metadata();
    if !old.is_file() {
        return Err(cannot(std::io::Error::other("not a regular file")));
    }
    let kept_owner =
        Replacement::of(&target).write_like(content, mode(old.mode()), &former).map_err(cannot)?;
    Ok(Replaced { target, kept_owner, has_other_names: old.nlink() > 1 })
}
