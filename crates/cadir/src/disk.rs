//! The steps of a transaction on the disk, which replaces several files together.
//!
//! All changes go through this module, so that tests can stop at any step, even in the middle of a write.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use certus_os::files::former::{FormerFile, set_mode};
pub(crate) use certus_os::files::replace::{PUBLIC_MODE, SECRET_MODE};
use certus_os::files::replace::{remove_if_exists, sync_dir};

const DIR_MODE: u32 = 0o700;

/// Returns the temporary path of a new file.
pub(crate) fn temporary_path(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.new"))
}

/// The disk. Tests use one that fails after a number of steps.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    #[cfg(test)]
    steps_left: Option<std::cell::Cell<u32>>,
}

impl Disk {
    /// Returns a disk that fails after this many steps, as if the process ended.
    #[cfg(test)]
    pub(crate) fn stopping_after(steps: u32) -> Disk {
        Disk { steps_left: Some(std::cell::Cell::new(steps)) }
    }

    /// Creates a directory and its parents.
    pub(crate) fn make_dir(&self, path: &Path) -> io::Result<()> {
        self.step()?;
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(path)
    }

    /// Writes a new file, and returns when it is on the disk. It overwrites a file that a crash left behind.
    /// If the file will replace another, it gets the same owner and attributes.
    pub(crate) fn write_new(
        &self,
        path: &Path,
        content: &[u8],
        mode: u32,
        old: Option<&FormerFile>,
    ) -> io::Result<()> {
        self.remove(path)?;
        self.step()?;
        let mut file = OpenOptions::new().create_new(true).write(true).mode(SECRET_MODE).open(path)?;
        self.write(&mut file, content)?;
        // The umask must not change the mode.
        match old {
            Some(old) => drop(old.hand_over(&file, mode)?),
            None => set_mode(&file, mode)?,
        }
        file.sync_all()
    }

    /// Appends to a file, and returns when the data is on the disk.
    pub(crate) fn append(&self, file: &mut File, content: &[u8]) -> io::Result<()> {
        self.write(file, content)?;
        self.step()?;
        file.sync_data()
    }

    /// Truncates a file.
    pub(crate) fn truncate(&self, file: &File, length: u64) -> io::Result<()> {
        self.step()?;
        file.set_len(length)?;
        file.sync_data()
    }

    /// Renames a file, and replaces the target.
    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step()?;
        fs::rename(from, to)
    }

    /// Removes a file if it exists.
    pub(crate) fn remove(&self, path: &Path) -> io::Result<()> {
        self.step()?;
        remove_if_exists(path)
    }

    /// Removes an empty directory.
    pub(crate) fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.step()?;
        fs::remove_dir(path)
    }

    /// Makes the changes to a directory's entries durable.
    pub(crate) fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.step()?;
        sync_dir(path)
    }

    /// Writes in two halves, so that a test can stop between them.
    fn write(&self, file: &mut File, content: &[u8]) -> io::Result<()> {
        let (first, second) = content.split_at(content.len() / 2);
        self.step()?;
        file.write_all(first)?;
        self.step()?;
        file.write_all(second)
    }

    #[cfg(not(test))]
    #[allow(clippy::unused_self, clippy::unnecessary_wraps, reason = "tests count steps here")]
    fn step(&self) -> io::Result<()> {
        Ok(())
    }

    #[cfg(test)]
    fn step(&self) -> io::Result<()> {
        let Some(left) = &self.steps_left else { return Ok(()) };
        if left.get() == 0 {
            return Err(io::Error::other("the test stopped here"));
        }
        left.set(left.get() - 1);
        Ok(())
    }
}
