//! Reads and writes the files of a data directory. One process writes them, and errors name the path.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use zeroize::Zeroizing;

use super::error::FileError;
use super::former::FormerFile;
use super::modes::keep_private;
use super::replace::{PUBLIC_MODE, Replacement, SECRET_MODE, new_file, remove_if_exists};

/// The size limit of a data file. A bundle of 100,000 revocations has about 14 MB as text.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// Opens or creates a file of ours that serves as a lock.
pub fn open_own(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).truncate(false).read(true).write(true).mode(SECRET_MODE).open(path)
}

/// Returns the content of a secret file. None if it does not exist.
///
/// # Errors
/// Others can read it, it is not a regular file, or it is too large.
pub fn read(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, FileError> {
    let to_error = |error| FileError::io("read", path, error);
    let mut file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(to_error(error)),
    };
    // Metadata of the open file, so that the checked file is the one that is read.
    let meta = file.metadata().map_err(to_error)?;
    if !meta.is_file() {
        return Err(to_error(io::Error::other("not a regular file")));
    }
    keep_private(path, &meta)?;
    if meta.len() > FILE_BYTES_MAX {
        let why = format!("{} bytes, at most {FILE_BYTES_MAX} are read", meta.len());
        return Err(to_error(io::Error::other(why)));
    }
    let mut content = Zeroizing::new(Vec::with_capacity(usize::try_from(meta.len()).unwrap_or(0)));
    Read::by_ref(&mut file).take(FILE_BYTES_MAX).read_to_end(&mut content).map_err(to_error)?;
    Ok(Some(content))
}

/// Replaces the file at `path`. After a crash either the old or the new content is there, complete.
pub fn write(path: &Path, content: &[u8]) -> Result<(), FileError> {
    replace(path, |temporary| new_file(temporary, content, SECRET_MODE))
}

/// Writes a file that programs of other users read, like [`write()`]. An existing file keeps its owner, group,
/// mode and ACL, and a symbolic link is followed.
pub fn write_public(path: &Path, content: &[u8]) -> Result<(), FileError> {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let replacement = Replacement::by_only_writer(&target);
    let written = match target.metadata() {
        Ok(meta) if meta.is_file() => FormerFile::at(&target)
            .and_then(|old| replacement.write_like(content, meta.mode(), &old))
            .map(drop),
        _ => Replacement::by_only_writer(path).write(content, PUBLIC_MODE),
    };
    written.map_err(|error| FileError::io("write", path, error))
}

/// Replaces the file at `path` by what `make` creates at a temporary path.
pub fn replace(path: &Path, make: impl Fn(&Path) -> io::Result<()>) -> Result<(), FileError> {
    Replacement::by_only_writer(path).make(make).map_err(|error| FileError::io("write", path, error))
}

/// Appends to a regular file. If the disk takes only a part, cuts that part off again.
#[doc(hidden)]
pub fn append_whole(mut file: &File, content: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    file.write_all(content).inspect_err(|_| {
        let _ = file.set_len(length);
    })
}

/// Makes `path` a symbolic link to `name` in the same directory. Replaces a file that is there.
pub fn link(path: &Path, name: &str) -> Result<(), FileError> {
    if fs::read_link(path).is_ok_and(|target| target == Path::new(name)) {
        return Ok(());
    }
    replace(path, |temporary| std::os::unix::fs::symlink(name, temporary))
}

/// Calls [`write()`], unless the file has this content already.
pub fn write_if_changed(path: &Path, content: &[u8]) -> Result<(), FileError> {
    if has_content(path, content) { Ok(()) } else { write(path, content) }
}

/// Returns whether a file has this content. False if it cannot be read.
pub fn has_content(path: &Path, content: &[u8]) -> bool {
    matches!(read(path), Ok(Some(there)) if *there == content)
}

/// Removes a file if it exists.
pub fn remove(path: &Path) -> Result<(), FileError> {
    remove_if_exists(path).map_err(|error| FileError::io("remove", path, error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_public_file_keeps_its_link_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link.crl");
        let real = dir.path().join("real.crl");
        write_public(&real, b"old").unwrap();
        assert_eq!(real.metadata().unwrap().mode() & 0o777, PUBLIC_MODE);
        fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
        symlink("real.crl", &link).unwrap();
        write_public(&link, b"new").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read(&real).unwrap(), b"new");
        assert_eq!(real.metadata().unwrap().mode() & 0o777, 0o640);
    }
}
