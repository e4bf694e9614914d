//! Replaces a file atomically: after a crash the old or the new content is there, complete.
//!
//! The new file is written beside its final path, synced and renamed, and then the directory is synced. No other
//! code does that; the architecture test checks it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::former::{FormerFile, set_mode};

/// The mode of files with secrets.
pub const SECRET_MODE: u32 = 0o600;
/// The mode of files that programs of other users read.
pub const PUBLIC_MODE: u32 = 0o644;

/// A replacement of the file at one path. A symbolic link at that path is replaced too, not followed.
#[derive(Clone, Copy)]
pub struct Replacement<'a> {
    path: &'a Path,
    is_only_writer: bool,
    may_exist: bool,
}

impl<'a> Replacement<'a> {
    /// Replaces or creates the file at `path`. Several processes may do that at once; the last one wins.
    pub fn of(path: &'a Path) -> Replacement<'a> {
        Replacement { path, is_only_writer: false, may_exist: true }
    }

    /// Creates a replacement like [`Replacement::of`], for a file that has no other writer. The temporary
    /// file is always `.NAME.new`, so the next write removes what a crash left.
    pub fn by_only_writer(path: &'a Path) -> Replacement<'a> {
        Replacement { is_only_writer: true, ..Replacement::of(path) }
    }

    /// Fails with [`io::ErrorKind::AlreadyExists`] instead of replacing a file.
    #[must_use]
    pub fn unless_it_exists(self) -> Replacement<'a> {
        Replacement { may_exist: false, ..self }
    }

    /// Puts a file with this content and mode in place. The umask does not change the mode.
    pub fn write(self, content: &[u8], mode: u32) -> io::Result<()> {
        self.make(|temporary| new_file(temporary, content, mode))
    }

    /// Writes the file like [`Replacement::write`], with the owner, group and attributes of `old`. Returns false as
    /// [`FormerFile::hand_over`] does.
    pub fn write_like(self, content: &[u8], mode: u32, old: &FormerFile) -> io::Result<bool> {
        self.make(|temporary| {
            let file = create(temporary, content)?;
            let kept_owner = old.hand_over(&file, mode)?;
            file.sync_all().map(|()| kept_owner)
        })
    }

    /// Puts in place what `make` creates and syncs at the temporary path: a file or a symbolic link.
    pub fn make<T>(self, make: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
        let dir = directory_of(self.path);
        let own_name = format!(".{}", self.path.file_name().unwrap_or_default().to_string_lossy());
        let mut names = tempfile::Builder::new();
        if self.is_only_writer {
            names.prefix(&own_name).rand_bytes(0).suffix(SUFFIX);
            remove_if_exists(&dir.join(format!("{own_name}{SUFFIX}")))?;
        }
        let temporary = names.make_in(dir, |temporary| {
            make(temporary).inspect_err(|error| {
                // A file that existed is another writer's.
                if error.kind() != io::ErrorKind::AlreadyExists {
                    let _ = fs::remove_file(temporary);
                }
            })
        })?;
        let made = if self.may_exist {
            temporary.persist(self.path)
        } else {
            temporary.persist_noclobber(self.path)
        };
        let made = made.map_err(|failed| failed.error)?;
        sync_dir(dir).map(|()| made)
    }
}

/// Creates a file with this content and mode, and syncs it.
pub fn new_file(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let file = create(path, content)?;
    set_mode(&file, mode)?;
    file.sync_all()
}

/// Renames a complete, synced file or directory, and makes the rename durable.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(directory_of(to))
}

/// Makes the changes to a directory's entries durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Removes a file if it exists.
pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the mode for a service's key that replaces a file with this mode. A world-readable mode is a mistake, and is
/// not preserved.
pub const fn secret_mode_after(former: u32) -> u32 {
    if former & 0o007 == 0 { former } else { SECRET_MODE }
}

/// Creates a file that only its owner can read until its mode is set.
fn create(path: &Path, content: &[u8]) -> io::Result<File> {
    let mut file = OpenOptions::new().create_new(true).write(true).mode(SECRET_MODE).open(path)?;
    file.write_all(content)?;
    Ok(file)
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The end of the only writer's temporary name.
const SUFFIX: &str = ".new";

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn a_failed_write_keeps_the_old_file_and_leaves_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        for replacement in [Replacement::of(&path), Replacement::by_only_writer(&path)] {
            replacement.write(b"old", SECRET_MODE).unwrap();
            let failed = replacement.make(|temporary| {
                fs::write(temporary, "half")?;
                Err::<(), _>(io::ErrorKind::StorageFull.into())
            });
            assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
            let exists = replacement.unless_it_exists().write(b"new", SECRET_MODE);
            assert_eq!(exists.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(fs::read(&path).unwrap(), b"old");
            assert_eq!(names(dir.path()), ["key"]);
        }
    }

    #[test]
    fn the_only_writer_removes_what_a_crash_left() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("list");
        fs::write(dir.path().join(".list.new"), "half").unwrap();
        Replacement::by_only_writer(&path).write(b"whole", PUBLIC_MODE).unwrap();
        assert_eq!(names(dir.path()), ["list"]);
        assert_eq!(path.metadata().unwrap().mode() & 0o777, PUBLIC_MODE);
    }

    #[test]
    fn concurrent_writers_never_mix_their_contents() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("shared");
        std::thread::scope(|scope| {
            for byte in 0..4 {
                scope.spawn(move || {
                    for _ in 0..10 {
                        Replacement::of(path).write(&[byte; 4096], SECRET_MODE).unwrap();
                        let read = fs::read(path).unwrap();
                        assert_eq!(read, [read[0]; 4096]);
                    }
                });
            }
        });
    }
}
