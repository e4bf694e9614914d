//! Atomic transactions: several files and ledger records change together.
//!
//! First a draft lists all changes, then each file is written beside its final path, then renaming the draft
//! commits the transaction. The next process that opens the directory completes a committed transaction, and
//! undoes any other. A file that cannot be written or removed holds up neither, unless it is a CA's own.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use certus_os::files::former::FormerFile;
use certus_os::files::replace::secret_mode_after;
use certus_os::system::pinned_by;
use certus_pki::Sha256;
use zeroize::Zeroizing;

use crate::disk::{Disk, PUBLIC_MODE, SECRET_MODE, temporary_path};
use crate::error::CaDirError;
use crate::layout::{Layout, PENDING};
use crate::ledger::{Record, escaped, unescaped};
use crate::read::{is_encrypted, is_open_to_others};

/// The files and ledger records of a transaction.
#[derive(Default)]
pub(crate) struct Transaction {
    files: Vec<NewFile>,
    gone: Vec<PathBuf>,
    records: Vec<Record>,
}

struct NewFile {
    path: PathBuf,
    content: Zeroizing<Vec<u8>>,
    mode: u32,
    /// True if an existing file keeps its mode and its ACL.
    keeps_mode: bool,
}

impl Transaction {
    /// Adds a file that everyone may read.
    pub(crate) fn public(&mut self, path: PathBuf, content: &(impl AsRef<[u8]> + ?Sized)) {
        self.put(path, content, PUBLIC_MODE, true);
    }

    /// Adds a file for the owner only: a CA's key.
    pub(crate) fn secret(&mut self, path: PathBuf, content: &(impl AsRef<[u8]> + ?Sized)) {
        self.put(path, content, SECRET_MODE, false);
    }

    /// Adds the key of a service. Only its owner may read it, unless the service's group could read the
    /// previous file.
    pub(crate) fn service_key(&mut self, path: PathBuf, content: &(impl AsRef<[u8]> + ?Sized)) {
        self.put(path, content, SECRET_MODE, true);
    }

    /// Adds a file to write. If the path is a link, its target is replaced.
    fn put(&mut self, path: PathBuf, content: &(impl AsRef<[u8]> + ?Sized), mode: u32, keeps_mode: bool) {
        let linked = path.symlink_metadata().is_ok_and(|meta| meta.is_symlink());
        let target = linked.then(|| path.canonicalize().ok().filter(|target| target.is_file())).flatten();
        let content = content.as_ref().to_vec().into();
        self.files.push(NewFile { path: target.unwrap_or(path), content, mode, keeps_mode });
    }

    /// Removes a file.
    pub(crate) fn remove(&mut self, path: PathBuf) {
        self.gone.push(path);
    }

    /// Adds a record to the ledger.
    pub(crate) fn record(&mut self, record: Record) {
        self.records.push(record);
    }

    /// Adds the ledger's first line.
    pub(crate) fn record_first(&mut self, record: Record) {
        self.records.insert(0, record);
    }

    /// Returns the records.
    pub(crate) fn records_mut(&mut self) -> &mut [Record] {
        &mut self.records
    }

    /// Returns true if the transaction writes this file.
    pub(crate) fn writes(&self, path: &Path) -> bool {
        self.files.iter().any(|new| new.path == path)
    }

    /// Returns true if the transaction writes a reference to a key in a PKCS#11 token.
    pub(crate) fn writes_reference(&self) -> bool {
        self.files.iter().any(|new| certus_hsm::KeyUri::is_one(&new.content))
    }

    /// Returns the first of the transaction's files that already exists.
    pub(crate) fn existing_file(&self) -> Option<&Path> {
        self.files.iter().map(|new| new.path.as_path()).find(|path| path.symlink_metadata().is_ok())
    }

    /// Commits the transaction: either all changes are made, or none. The caller holds the lock of the
    /// ledger. After [`CaDirError::NotReplaced`], all are made but those that it names.
    pub(crate) fn commit(&self, dir: &Path, ledger: &mut File, disk: &Disk) -> Result<(), CaDirError> {
        for new in &self.files {
            // A directory or a special file: /dev/null, a socket.
            let is_special = new.path.metadata().is_ok_and(|meta| !meta.is_file());
            // Found later, this would leave a new key beside the old certificate.
            if let Some(why) =
                if is_special { Some("its path is not a regular file") } else { pinned_by(&new.path) }
            {
                return Err(CaDirError::io("write", &new.path, io::Error::other(why)));
            }
        }
        let offset = ledger.metadata().map_err(|error| CaDirError::io("look at", dir, error))?.len();
        let plan = Plan {
            offset,
            put: self.files.iter().map(|new| new.path.clone()).collect(),
            gone: self.gone.clone(),
            lines: self.records.iter().map(Record::line).collect(),
        };
        let mut new_dirs = plan.dirs();
        new_dirs.retain(|dir| matches!(dir.try_exists(), Ok(false)));
        self.prepare(dir, &plan, disk).inspect_err(|_| plan.undo(dir, &new_dirs, ledger, disk))?;
        match plan.complete(dir, ledger, disk, |_| true) {
            Err(_) if plan.has_replaced_a_file() => {
                plan.complete(dir, ledger, disk, |path| is_of_ca(dir, path))
            }
            done => done.inspect_err(|_| plan.undo(dir, &new_dirs, ledger, disk)),
        }
    }

    /// Performs all steps before the commit.
    fn prepare(&self, dir: &Path, plan: &Plan, disk: &Disk) -> Result<(), CaDirError> {
        let draft = draft_path(dir);
        let pending = dir.join(PENDING);
        let text = plan.text(dir);
        disk.write_new(&draft, text.as_bytes(), SECRET_MODE, None)
            .and_then(|()| disk.sync_dir(dir))
            .map_err(|error| CaDirError::io("write", &draft, error))?;
        for new in &self.files {
            let write = || {
                let old = new.path.exists().then(|| FormerFile::at(&new.path)).transpose()?;
                let old = old.map(|old| if new.keeps_mode { old } else { old.without_acl() });
                let mode = match old.as_ref().filter(|_| new.keeps_mode).map(|old| old.metadata().mode()) {
                    Some(mode) if new.mode == SECRET_MODE => secret_mode_after(mode),
                    mode => mode.unwrap_or(new.mode),
                };
                disk.make_dir(parent(&new.path))?;
                disk.write_new(&temporary_path(&new.path), &new.content, mode, old.as_ref())
            };
            write().map_err(|error| CaDirError::io("write", &new.path, error))?;
            // No later command would read such a key.
            if !new.keeps_mode && !is_encrypted(&new.content) && is_open_to_others(&temporary_path(&new.path))
            {
                return Err(CaDirError::NoModes { path: new.path.clone() });
            }
        }
        for dir in plan.dirs() {
            disk.sync_dir(dir).map_err(|error| CaDirError::io("write to", dir, error))?;
        }
        let decide = disk.rename(&draft, &pending).and_then(|()| disk.sync_dir(dir));
        decide.map_err(|error| CaDirError::io("write", &pending, error))
    }
}

/// The content of the pending file: all steps of a transaction.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    offset: u64,
    put: Vec<PathBuf>,
    gone: Vec<PathBuf>,
    lines: String,
}

/// Completes a committed transaction, and undoes any other. The caller holds the lock of the ledger.
pub(crate) fn recover(dir: &Path, ledger: &mut File, disk: &Disk) -> Result<(), CaDirError> {
    let pending = dir.join(PENDING);
    let cannot_read = |error| CaDirError::io("read", &pending, error);
    match fs::read_to_string(&pending) {
        Ok(text) => {
            let damaged = CaDirError::Damaged { path: pending.clone(), line: 1, why: "it is incomplete" };
            return match Plan::read(&text, dir)
                .ok_or(damaged)?
                .complete(dir, ledger, disk, |path| is_of_ca(dir, path))
            {
                Err(CaDirError::NotReplaced { .. }) => Ok(()),
                done => done,
            };
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(cannot_read(error)),
    }
    let draft = draft_path(dir);
    // An incomplete draft was the first file to be written, so that there is nothing else to undo.
    let plan = fs::read_to_string(&draft).ok().and_then(|text| Plan::read(&text, dir));
    for path in plan.iter().flat_map(|plan| &plan.put) {
        // This fails as the write did, and then there is no such file.
        let _ = disk.remove(&temporary_path(path));
    }
    let removed = if draft.symlink_metadata().is_ok() { disk.remove(&draft) } else { Ok(()) };
    removed.map_err(|error| CaDirError::io("remove", &draft, error))
}

/// Returns true for the directory, and for the certificates and keys of its CAs, which must fit together.
fn is_of_ca(dir: &Path, path: &Path) -> bool {
    path == dir || parent(path) == dir && Layout::has_name_of_ca(path)
}

/// Returns true if a failed transaction has changed nothing, and has failed at another file than its own plan.
pub(crate) fn has_failed_at_output(dir: &Path, error: &CaDirError) -> bool {
    let is_own = |path: &Path| [dir, &draft_path(dir), &dir.join(PENDING)].contains(&path);
    matches!(error, CaDirError::Io { path, .. } if !is_own(path)) && !is_pending(dir)
}

/// Returns true if a committed transaction is not completed.
pub(crate) fn is_pending(dir: &Path) -> bool {
    dir.join(PENDING).symlink_metadata().is_ok()
}

impl Plan {
    /// Performs the steps of a committed transaction. Repeating them does no harm. A failure stops it only at a path that
    /// `is_needed`.
    fn complete(
        &self,
        dir: &Path,
        ledger: &mut File,
        disk: &Disk,
        is_needed: impl Fn(&Path) -> bool,
    ) -> Result<(), CaDirError> {
        let add = |ledger: &mut File| {
            if self.lines.is_empty() {
                return Ok(());
            }
            if ledger.metadata()?.len() != self.offset {
                disk.truncate(ledger, self.offset)?;
            }
            disk.append(ledger, self.lines.as_bytes())
        };
        add(ledger).map_err(|error| CaDirError::io("write the ledger in", dir, error))?;
        let mut files = Vec::new();
        for path in &self.put {
            match disk.rename(&temporary_path(path), path) {
                // This step was completed before.
                Err(error) if error.kind() == io::ErrorKind::NotFound && path.exists() => {}
                Err(error) if !is_needed(path) => files.push((path.clone(), error.to_string())),
                done => done.map_err(|error| CaDirError::io("write", path, error))?,
            }
        }
        let finish = |verb, path: &Path, done: io::Result<()>| match done {
            Err(error) if is_needed(path) => Err(CaDirError::io(verb, path, error)),
            _ => Ok(()),
        };
        self.gone.iter().try_for_each(|path| finish("remove", path, disk.remove(path)))?;
        self.dirs().into_iter().try_for_each(|dir| finish("write to", dir, disk.sync_dir(dir)))?;
        let pending = dir.join(PENDING);
        let ended = disk.remove(&pending).and_then(|()| disk.sync_dir(dir));
        ended.map_err(|error| CaDirError::io("remove", &pending, error))?;
        if files.is_empty() { Ok(()) } else { Err(CaDirError::NotReplaced { files }) }
    }

    fn has_replaced_a_file(&self) -> bool {
        self.put.iter().any(|path| temporary_path(path).symlink_metadata().is_err())
    }

    /// Undoes a transaction that failed before any file was renamed. What the disk does not allow now is
    /// undone when the directory is opened next.
    fn undo(&self, dir: &Path, new_dirs: &[&Path], ledger: &File, disk: &Disk) {
        let undo = || {
            // This order matters: as long as the pending file exists, the transaction would be completed.
            if ledger.metadata()?.len() > self.offset {
                disk.truncate(ledger, self.offset)?;
            }
            if is_pending(dir) {
                // As a draft, it still names the temporary files.
                disk.rename(&dir.join(PENDING), &draft_path(dir))?;
            }
            self.put.iter().for_each(|path| drop(disk.remove(&temporary_path(path))));
            new_dirs.iter().for_each(|dir| drop(disk.remove_dir(dir)));
            disk.remove(&draft_path(dir))
        };
        let _: io::Result<()> = undo();
    }

    /// Returns the directories whose entries change.
    fn dirs(&self) -> Vec<&Path> {
        let mut dirs: Vec<&Path> = self.put.iter().chain(&self.gone).map(|path| parent(path)).collect();
        dirs.sort_unstable();
        dirs.dedup();
        dirs
    }

    fn text(&self, dir: &Path) -> String {
        let mut text = format!("certus-ca-pending\t1\t{}\n", self.offset);
        for (word, paths) in [("put", &self.put), ("gone", &self.gone)] {
            for path in paths {
                // Relative if possible, because the directory may be mounted elsewhere next time.
                let path = path.strip_prefix(dir).unwrap_or(path);
                text.push_str(&format!("{word}\t{}\n", escaped(&path.to_string_lossy())));
            }
        }
        for line in self.lines.lines() {
            text.push_str(&format!("line\t{line}\n"));
        }
        let check = Sha256::of(text.as_bytes());
        text.push_str(&format!("end\t{check}\n"));
        text
    }

    fn read(text: &str, dir: &Path) -> Option<Plan> {
        let (body, end) = text.strip_suffix('\n')?.rsplit_once('\n')?;
        let body = format!("{body}\n");
        if end.strip_prefix("end\t")? != Sha256::of(body.as_bytes()).to_string() {
            return None;
        }
        let mut lines = body.lines();
        let offset = lines.next()?.strip_prefix("certus-ca-pending\t1\t")?.parse().ok()?;
        let mut plan = Plan { offset, put: Vec::new(), gone: Vec::new(), lines: String::new() };
        for line in lines {
            match line.split_once('\t')? {
                ("put", path) => plan.put.push(dir.join(unescaped(path)?)),
                ("gone", path) => plan.gone.push(dir.join(unescaped(path)?)),
                ("line", line) => {
                    plan.lines.push_str(line);
                    plan.lines.push('\n');
                }
                _ => return None,
            }
        }
        Some(plan)
    }
}

fn draft_path(dir: &Path) -> PathBuf {
    dir.join(format!("{PENDING}.new"))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests;
