//! An open directory, for a process that has more rights than the other users who can write there.
//!
//! Every name is resolved in the open directory, and no link is followed. So those users cannot redirect a read or a
//! write, not even between two calls.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, Mode, OFlags};
use rustix::fs::{mkdirat, openat, readlinkat, renameat, statat, symlinkat, unlinkat};
use rustix::io::Errno;
use zeroize::Zeroizing;

use super::former::FormerFile;
use crate::system::user_id;

/// Non-blocking, because a FIFO in the place of a file must not block the reader.
const READ: OFlags = OFlags::RDONLY
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY)
    .union(OFlags::CLOEXEC)
    .union(OFlags::NOFOLLOW);
const CREATE: OFlags = OFlags::WRONLY.union(OFlags::CREATE).union(OFlags::EXCL).union(OFlags::CLOEXEC);
/// The number of links in one path, as on Linux.
const LINKS_MAX: usize = 40;
/// The mode of a directory whose files other users read.
pub(super) const PUBLIC_DIR_MODE: u32 = 0o755;
const WRITE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// An open directory.
pub struct Directory {
    file: File,
    path: PathBuf,
    /// The first directory on the way here in which other users can replace entries.
    exposed: Option<PathBuf>,
}

/// The mode and the owner of a new file. `None` keeps the id that the system gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// The permission bits.
    pub mode: u32,
    /// The id of the user.
    pub owner: Option<u32>,
    /// The id of the group.
    pub group: Option<u32>,
}

impl Access {
    /// Returns this mode, for a file of this process.
    pub const fn mode(mode: u32) -> Access {
        Access { mode, owner: None, group: None }
    }
}

impl Directory {
    /// Opens a directory as the system does, through every link.
    pub fn open(path: &Path) -> io::Result<Directory> {
        let flags = READ.difference(OFlags::NOFOLLOW) | OFlags::DIRECTORY;
        let file = rustix::fs::open(path, flags, Mode::empty())?.into();
        Ok(Directory { file, path: path.to_owned(), exposed: None })
    }

    /// Opens a directory. Follows only the links that no other user than root can have made or replaced.
    pub fn walk(path: &Path) -> io::Result<Directory> {
        Directory::open(Path::new("/"))?.descend(&std::path::absolute(path)?, false)
    }

    /// Opens a directory, and creates the missing part of its path for all users to read. Root follows links as
    /// in [`Directory::walk`].
    pub fn make(path: &Path) -> io::Result<Directory> {
        let path = std::path::absolute(path)?;
        // Other users than root may be unable to open the directories above.
        let existing = path.ancestors().find(|above| user_id() != 0 && above.exists());
        let start = existing.unwrap_or(Path::new("/"));
        Directory::open(start)?.descend(path.strip_prefix(start).unwrap_or(&path), true)
    }

    /// Resolves `path` name by name. The last one may be a file.
    fn descend(mut self, path: &Path, creates: bool) -> io::Result<Directory> {
        let mut names: Vec<OsString> = path.iter().rev().map(OsStr::to_owned).collect();
        let mut links = 0;
        while let Some(name) = names.pop() {
            let path = self.path.join(&name);
            if let Ok(target) = self.read_link(&name) {
                let owner = statat(&self.file, &name, AtFlags::SYMLINK_NOFOLLOW)?.st_uid;
                if self.exposed.is_some() || !is_trusted(owner) {
                    let why = format!("{} is a link that another user can replace", path.display());
                    return Err(io::Error::other(why));
                }
                links += 1;
                if links > LINKS_MAX {
                    return Err(Errno::LOOP.into());
                }
                names.extend(target.iter().rev().map(OsStr::to_owned));
                continue;
            }
            let file = match openat(&self.file, &name, READ, Mode::empty()) {
                Err(Errno::NOENT) if creates => {
                    let made = self.make_directory(&name)?;
                    made.set_mode(PUBLIC_DIR_MODE)?;
                    made.file
                }
                opened => opened?.into(),
            };
            let meta = file.metadata()?;
            let is_open = meta.mode() & WRITE_BY_OTHERS != 0 && meta.mode() & STICKY == 0;
            let exposed = self.exposed.or_else(|| (is_open || !is_trusted(meta.uid())).then(|| path.clone()));
            self = Directory { file, path, exposed };
        }
        Ok(self)
    }

    /// Checks that only root and this user can change this directory, and those that [`Directory::walk`] has passed.
    pub fn check_trusted(&self) -> io::Result<()> {
        let is_open = self.metadata()?.mode() & WRITE_BY_OTHERS != 0;
        match self.exposed.as_ref().or(is_open.then_some(&self.path)) {
            Some(path) => Err(io::Error::other(format!("other users can change {}", path.display()))),
            None => Ok(()),
        }
    }

    /// Returns the path, for messages.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory's own metadata.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    /// Reads a regular file that has no second name. Returns `None` if there is no such entry.
    pub fn read(
        &self,
        name: impl AsRef<OsStr>,
        bytes_max: u64,
    ) -> io::Result<Option<(Zeroizing<Vec<u8>>, Metadata)>> {
        let file: File = match openat(&self.file, name.as_ref(), READ, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(None),
            Err(Errno::LOOP) => return Err(io::Error::other("it is a symbolic link")),
            opened => opened?.into(),
        };
        let meta = file.metadata()?;
        if meta.is_file() && meta.nlink() > 1 {
            return Err(io::Error::other("it is a hard link"));
        }
        Ok(Some((read_bounded(&file, bytes_max)?, meta)))
    }

    /// Replaces or creates a file atomically. This process must be its only writer. A file that keeps its owner
    /// keeps its ACL and other extended attributes too.
    pub fn replace(&self, name: impl AsRef<OsStr>, content: &[u8], access: Access) -> io::Result<()> {
        let temporary = format!(".{}.new", name.as_ref().to_string_lossy());
        self.remove(&temporary)?;
        let former = self.former_file(name.as_ref(), access.owner.unwrap_or_else(user_id))?;
        let done = self
            .create(&temporary, content, access, former.as_ref())
            .and_then(|()| self.rename(&temporary, name));
        done.inspect_err(|_| drop(self.remove(&temporary)))
    }

    /// Returns the regular file with this name and owner. Another user's file must not decide who reads the new one.
    fn former_file(&self, name: &OsStr, owner: u32) -> io::Result<Option<FormerFile>> {
        let Ok(file) = openat(&self.file, name, READ, Mode::empty()).map(File::from) else { return Ok(None) };
        let meta = file.metadata()?;
        (meta.is_file() && meta.nlink() == 1 && meta.uid() == owner)
            .then(|| FormerFile::of(&file))
            .transpose()
    }

    /// Creates a file, and syncs it.
    pub(super) fn create(
        &self,
        name: &str,
        content: &[u8],
        access: Access,
        former: Option<&FormerFile>,
    ) -> io::Result<()> {
        let mut file = File::from(openat(&self.file, name, CREATE, Mode::RUSR | Mode::WUSR)?);
        file.write_all(content)?;
        // The group comes before the mode, which may let it read. After the owner, only root can change either.
        access.group.map_or(Ok(()), |group| fchown(&file, None, Some(group)))?;
        match former {
            Some(former) => former.set_permissions(&file, access.mode)?,
            None => file.set_permissions(Permissions::from_mode(access.mode))?,
        }
        access.owner.map_or(Ok(()), |owner| fchown(&file, Some(owner), None))?;
        file.sync_all()
    }

    /// Creates a directory that only this user can enter.
    pub(super) fn make_directory(&self, name: impl AsRef<OsStr>) -> io::Result<Directory> {
        mkdirat(&self.file, name.as_ref(), Mode::RWXU)?;
        let made = self.directory(name)?;
        // Another user may have put an existing directory in its place.
        if made.names()?.is_empty() { Ok(made) } else { Err(Errno::NOTEMPTY.into()) }
    }

    pub(super) fn directory(&self, name: impl AsRef<OsStr>) -> io::Result<Directory> {
        let file = openat(&self.file, name.as_ref(), READ | OFlags::DIRECTORY, Mode::empty())?.into();
        Ok(Directory { file, path: self.path.join(name.as_ref()), exposed: self.exposed.clone() })
    }

    /// Returns the names of all entries.
    pub fn names(&self) -> io::Result<Vec<OsString>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.file)? {
            names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
        }
        names.retain(|name| name != "." && name != "..");
        Ok(names)
    }

    pub(super) fn has(&self, name: impl AsRef<OsStr>) -> bool {
        statat(&self.file, name.as_ref(), AtFlags::SYMLINK_NOFOLLOW).is_ok()
    }

    pub(super) fn read_link(&self, name: impl AsRef<OsStr>) -> io::Result<PathBuf> {
        Ok(OsStr::from_bytes(readlinkat(&self.file, name.as_ref(), Vec::new())?.as_bytes()).into())
    }

    pub(super) fn link(&self, name: &str, target: &Path) -> io::Result<()> {
        Ok(symlinkat(target, &self.file, name)?)
    }

    /// Renames an entry, and makes that durable.
    pub(super) fn rename(&self, from: &str, to: impl AsRef<OsStr>) -> io::Result<()> {
        renameat(&self.file, from, &self.file, to.as_ref())?;
        self.sync()
    }

    /// Removes a file or a link, if it exists.
    pub fn remove(&self, name: impl AsRef<OsStr>) -> io::Result<()> {
        match unlinkat(&self.file, name.as_ref(), AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            done => Ok(done?),
        }
    }

    /// Removes a directory that has only files.
    pub(super) fn remove_directory(&self, name: impl AsRef<OsStr>) -> io::Result<()> {
        let directory = self.directory(&name)?;
        directory.names()?.iter().try_for_each(|file| directory.remove(file))?;
        Ok(unlinkat(&self.file, name.as_ref(), AtFlags::REMOVEDIR)?)
    }

    pub(super) fn set_mode(&self, mode: u32) -> io::Result<()> {
        self.file.set_permissions(Permissions::from_mode(mode))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    /// Waits for the lock of the directory, and holds it until this value is dropped.
    pub(super) fn lock(&self) -> io::Result<()> {
        self.file.lock()
    }
}

/// Reads a file that only root and this user can change or replace.
pub fn read_trusted(path: &Path, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let opened = Directory::walk(path)?;
    opened.check_trusted()?;
    read_bounded(&opened.file, bytes_max)
}

fn read_bounded(file: &File, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let meta = file.metadata()?;
    if !meta.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if meta.len() > bytes_max {
        return Err(io::Error::other(format!("it has {} bytes, at most {bytes_max} are read", meta.len())));
    }
    let mut content = Zeroizing::new(Vec::with_capacity(usize::try_from(meta.len()).unwrap_or(0)));
    file.take(meta.len()).read_to_end(&mut content)?;
    Ok(content)
}

fn is_trusted(owner: u32) -> bool {
    owner == 0 || owner == user_id()
}

/// Returns why others than root and `user` could replace what is in `dir`; `None` if they cannot.
///
/// # Errors
/// A directory on the way cannot be inspected.
pub fn find_replaceable(dir: &Path, user: u32) -> io::Result<Option<String>> {
    const GROUP_OR_OTHERS_WRITE: u32 = 0o022;
    const STICKY: u32 = 0o1000;
    // A symbolic link makes two ways to the directory, and each could be replaced.
    for above in dir.ancestors().chain(dir.canonicalize()?.ancestors()) {
        let file = std::fs::symlink_metadata(above)?;
        let (owner, mode) = (file.uid(), file.mode() & 0o7777);
        if ![0, user].contains(&owner)
            || file.is_dir() && mode & GROUP_OR_OTHERS_WRITE != 0 && mode & STICKY == 0
        {
            return Ok(Some(format!("{} has the owner {owner} and the mode {mode:04o}", above.display())));
        }
    }
    Ok(None)
}
