//! Replaces several files atomically, as Kubernetes replaces those of a Secret.
//!
//! Each file is a symbolic link through `..data`, which points to a directory with one generation of all files.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use certus_pki::file_mode::DATA_LINK;
use certus_pki::{Diagnostic, Sha256, error_code};
use zeroize::Zeroizing;

use super::directory::{Access, Directory, PUBLIC_DIR_MODE};
use super::replace::{PUBLIC_MODE, SECRET_MODE};

const NEW_DATA_LINK: &str = "..data_tmp";
/// The prefix of the directories of generations. Programs ignore hidden files.
const PREFIX: &str = "..certus-";
/// The group of a volume with `fsGroup` is that of all containers in the pod.
const GROUP_SECRET: u32 = 0o640;
const SET_GROUP_ID: u32 = 0o2000;

/// A directory with generations of files.
pub struct Generations {
    dir: Directory,
    /// The mode and the owner of secret files.
    secret: Access,
}

/// A file of a generation. No `Debug`: it may be a key.
pub struct NewFile {
    name: &'static str,
    content: Zeroizing<Vec<u8>>,
    is_secret: bool,
}

impl NewFile {
    /// Returns a file that everyone may read.
    pub fn public(name: &'static str, content: String) -> NewFile {
        NewFile { name, content: content.into_bytes().into(), is_secret: false }
    }

    /// Returns a file with a key.
    pub fn secret(name: &'static str, content: Zeroizing<impl AsRef<[u8]> + zeroize::Zeroize>) -> NewFile {
        NewFile { name, content: (*content).as_ref().to_vec().into(), is_secret: true }
    }
}

impl Generations {
    /// Opens the directory, and creates it if it is missing. Other processes that open it so wait until this value
    /// is dropped.
    pub fn open(path: &Path) -> Result<Generations, Diagnostic> {
        let open = || {
            fs::create_dir_all(path)?;
            let dir = Directory::open(path)?;
            dir.lock()?;
            let mode = if dir.metadata()?.mode() & SET_GROUP_ID == 0 { SECRET_MODE } else { GROUP_SECRET };
            Ok(Generations::of(dir, Access::mode(mode)))
        };
        open().map_err(|error| cannot("open", path, &error))
    }

    /// Uses a directory that has no other writer of generations. Secret files get the access `secret`.
    pub fn of(dir: Directory, secret: Access) -> Generations {
        Generations { dir, secret }
    }

    /// Returns the path of a file.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the current content of a file.
    pub fn read(&self, name: &str) -> Result<Zeroizing<String>, Diagnostic> {
        let path = self.file(name);
        fs::read_to_string(&path).map(Zeroizing::new).map_err(|error| cannot("read", &path, &error))
    }

    /// Returns true if a file exists with the same content.
    pub fn has(&self, file: &NewFile) -> bool {
        fs::read(self.file(file.name)).is_ok_and(|content| content == *file.content)
    }

    /// Returns a text that changes with the current generation, and with the content, mode or owner of these files.
    /// `None` if one of them or its link is missing, or it is larger than `bytes_max`.
    pub fn current(&self, names: &[&str], bytes_max: u64) -> Option<String> {
        let name = self.dir.read_link(DATA_LINK).ok()?.to_str()?.to_owned();
        let is_ours = name.starts_with(PREFIX) && !name.contains('/');
        let generation = is_ours.then(|| self.dir.directory(&name).ok())??;
        let state = |file: &&str| {
            let (content, meta) = generation.read(file, bytes_max).ok()?.filter(|_| self.is_linked(file))?;
            Some(format!("{} {:o} {} {}", Sha256::of(&content), meta.mode(), meta.uid(), meta.gid()))
        };
        let states = names.iter().map(state).collect::<Option<Vec<String>>>()?;
        Some(format!("{name} {}", Sha256::of(states.join("\n").as_bytes())))
    }

    /// Returns a text that identifies the current generation: it is the same by every path, and another for a copy.
    pub fn place(&self) -> Option<String> {
        let name = self.dir.read_link(DATA_LINK).ok()?;
        Some(format!("{} {}", name.display(), self.dir.metadata().ok()?.ino()))
    }

    /// Writes one public file in the generation that [`current`](Self::current) described as `last`. Returns
    /// whether its content was another; `None` if that generation is not in use, or the file cannot be written.
    pub fn update_public(&self, last: &str, file: &str, content: &[u8], bytes_max: u64) -> Option<bool> {
        let (name, _) = last.split_once(' ')?;
        let is_in_use = self.dir.read_link(DATA_LINK).ok()? == Path::new(name);
        let generation = is_in_use.then(|| self.dir.directory(name).ok())??;
        let has_changed = generation.read(file, bytes_max).ok()?.is_none_or(|(old, _)| *old != content);
        if has_changed {
            generation.replace(file, content, Access::mode(PUBLIC_MODE)).ok()?;
        }
        let lacks_link = !self.is_linked(file);
        if lacks_link {
            // Fails if another file has the name.
            self.dir.link(file, &Path::new(DATA_LINK).join(file)).ok()?;
        }
        Some(has_changed || lacks_link)
    }

    /// Replaces all files by one rename.
    pub fn replace(&self, files: &[NewFile]) -> Result<(), Diagnostic> {
        if let Some(other) = files.iter().find(|file| self.dir.has(file.name) && !self.is_linked(file.name)) {
            let message = format!("{} is not a file of this command", self.file(other.name).display());
            return Err(Diagnostic::new(error_code::ALREADY_EXISTS, message)
                .hint("use an empty directory for --output-dir"));
        }
        let name = format!("{PREFIX}{:016x}", RandomState::new().hash_one(()));
        let written = self.write(&name, files);
        // What cannot be removed now is removed next time.
        let _ = self.remove_unused();
        written.map_err(|error| cannot("write to", self.dir.path(), &error))
    }

    fn write(&self, name: &str, files: &[NewFile]) -> io::Result<()> {
        let new = self.dir.make_directory(name)?;
        for file in files {
            let access = if file.is_secret { self.secret } else { Access::mode(PUBLIC_MODE) };
            new.create(file.name, &file.content, access, None)?;
        }
        // Files in a directory with the set-group-id bit get its group. This clears the bit.
        new.set_mode(PUBLIC_DIR_MODE)?;
        new.sync()?;
        // The links dangle until `..data` exists: then all files appear at once.
        for file in files.iter().filter(|file| !self.is_linked(file.name)) {
            self.dir.link(file.name, &Path::new(DATA_LINK).join(file.name))?;
        }
        self.dir.remove(NEW_DATA_LINK)?;
        self.dir.link(NEW_DATA_LINK, Path::new(name))?;
        self.dir.rename(NEW_DATA_LINK, DATA_LINK)
    }

    fn is_linked(&self, name: &str) -> bool {
        self.dir.read_link(name).is_ok_and(|target| target == Path::new(DATA_LINK).join(name))
    }

    /// Removes all generations but the current one, and the links to files that it lacks.
    fn remove_unused(&self) -> io::Result<()> {
        let current = match self.dir.read_link(DATA_LINK) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            target => Some(target?),
        };
        for name in self.dir.names()?.iter().filter_map(|name| name.to_str()) {
            if name.starts_with(PREFIX) && current.as_deref() != Some(Path::new(name)) {
                self.dir.remove_directory(name)?;
            } else if self.is_linked(name) && matches!(self.file(name).try_exists(), Ok(false)) {
                self.dir.remove(name)?;
            }
        }
        Ok(())
    }
}

fn cannot(verb: &str, path: &Path, error: &io::Error) -> Diagnostic {
    let diagnostic = Diagnostic::new(error_code::FILE, format!("cannot {verb} {}", path.display()));
    diagnostic.fact("the system says", error)
}
