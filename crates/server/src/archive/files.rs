//! The files of the archive. Each is one encoded segment, and is used only if it has the hash in the store.

use std::path::{Path, PathBuf};
use std::{fs, io};

use certus_ca::archive::{self, Segment, SegmentInfo};
use certus_ca::format::{Document, Malformed};
use certus_ca::store::View;
use certus_os::files::hint_of;
use certus_os::files::replace::{Replacement, SECRET_MODE, sync_dir};
use certus_pki::{Diagnostic, Sha256, error_code};
use certus_server_core::keys::ManagerDir;
use certus_server_core::state::replicated_state::StateError;

/// The folder in a manager's directory.
pub(crate) const ARCHIVE: &str = "archive";

const OTHER_HASH: &str = "it has another hash than when it was written";

/// The archive of one manager.
pub(crate) struct Files<'a> {
    manager_dir: &'a Path,
}

impl Files<'_> {
    pub(crate) fn of(dir: &ManagerDir) -> Files<'_> {
        Files { manager_dir: dir.path() }
    }

    pub(crate) fn path(&self, segment: &SegmentInfo) -> PathBuf {
        self.manager_dir.join(ARCHIVE).join(file_name(segment))
    }

    pub(crate) fn write(&self, segment: &SegmentInfo, encoded: &[u8]) -> Result<(), Diagnostic> {
        let path = self.path(segment);
        fs::create_dir_all(self.manager_dir.join(ARCHIVE))
            .and_then(|()| sync_dir(self.manager_dir))
            .and_then(|()| Replacement::by_only_writer(&path).write(encoded, SECRET_MODE))
            .map_err(|error| failed("write", &path, &error))
    }

    /// Returns the verified bytes of a segment; `None` if its file is absent.
    pub(crate) fn encoded(
        &self,
        view: &dyn View,
        segment: &SegmentInfo,
    ) -> Result<Option<Vec<u8>>, Diagnostic> {
        if let Some(waiting) = archive::waiting_segment(view, segment.number).map_err(StateError::Store)? {
            return Ok(Some(waiting));
        }
        let path = self.path(segment);
        match fs::read(&path) {
            Ok(bytes) if Sha256::of(&bytes) == segment.hash => Ok(Some(bytes)),
            Ok(_) => Err(damaged(&path, OTHER_HASH)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", &path, &error)),
        }
    }

    /// Returns what `pick` decodes from a segment; `None` if its file is absent.
    pub(crate) fn read<T>(
        &self,
        view: &dyn View,
        segment: &SegmentInfo,
        pick: impl FnOnce(&Segment) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Diagnostic> {
        let picked = self.encoded(view, segment)?.map(|bytes| pick(&Segment::decode(&bytes)?));
        picked.transpose().map_err(|why| damaged(&self.path(segment), why))
    }
}

/// Fails if a file in the archive of this data directory cannot be read, or lacks the hash that its name has.
pub fn require_undamaged(data_dir: &Path) -> Result<(), Diagnostic> {
    let folder = ManagerDir::of(data_dir).path().join(ARCHIVE);
    let entries = match fs::read_dir(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(|error| failed("read", &folder, &error))?,
    };
    for entry in entries {
        let path = entry.map_err(|error| failed("read", &folder, &error))?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".segment")?.split_once('-'));
        if let Some((_, hash)) = name {
            let bytes = fs::read(&path).map_err(|error| failed("read", &path, &error))?;
            if !Sha256::of(&bytes).to_string().starts_with(hash) {
                return Err(damaged(&path, OTHER_HASH));
            }
        }
    }
    Ok(())
}

/// The name has a part of the hash, because a restored cluster uses the numbers after its backup again.
pub(crate) fn file_name(segment: &SegmentInfo) -> String {
    format!("{:08}-{:.16}.segment", segment.number, segment.hash.to_string())
}

fn failed(doing: &str, path: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(error_code::STORE, format!("cannot {doing} {}", path.display()))
        .fact("because", error)
        .hint(hint_of(error))
}

fn damaged(path: &Path, why: impl std::fmt::Display) -> Diagnostic {
    Diagnostic::new(error_code::STORE, "a file of the archive was changed or is damaged")
        .fact("file", path.display())
        .fact("because", why)
        .hint("replace it with the file of that name from another manager; without one, move it away")
}
