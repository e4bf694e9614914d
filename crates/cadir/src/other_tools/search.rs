//! Searches for the files of another tool's CA. The import and the guard for CAs that were not imported share it.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::config::{ConfiguredCa, configured_cas};
use super::{DATABASE_DIRS, Tool, has_attributes, has_used_openssl, is_list_name};
use crate::index::is_index;
use crate::layout::LEDGER;
use crate::read::read_bytes;

/// The depth limit of the search. Caddy has its files four directories deep.
const DEPTH_MAX: usize = 8;
/// The limit on certificate files, above the number of certificates in a ledger.
const FILES_MAX: usize = 5_000_000;
/// The beginning of a file that shows whether it is a database.
const SNIFFED_BYTES: u64 = 4096;

/// The directories that a search enters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All of them.
    #[default]
    Tree,
    /// The usual places of lists and databases. A directory of Certus may have thousands of others.
    Near,
}

/// The result of a search.
#[derive(Default)]
pub(crate) struct Found {
    /// The files that may have certificates.
    pub(crate) certificates: Vec<PathBuf>,
    pub(crate) lists: Vec<PathBuf>,
    /// The databases of `openssl ca`, each with the certificate files that configurations name as its CA.
    pub(crate) indexes: BTreeMap<PathBuf, Vec<PathBuf>>,
    /// Earlier versions of such databases, as `index.txt.old`.
    pub(crate) archives: Vec<PathBuf>,
    /// The certificate files of CAs, each with the key file that a configuration names.
    pub(crate) keys: Vec<(PathBuf, PathBuf)>,
    /// The certificate files of CAs whose configured database does not exist, each with that path.
    pub(crate) lost_indexes: Vec<(PathBuf, PathBuf)>,
    /// The ledgers that Certus has kept beside the other tool.
    pub(crate) ledgers: Vec<PathBuf>,
    /// The databases in formats that are not read.
    pub(crate) databases: Vec<PathBuf>,
    /// The directories that are too deep, and links that do not seem to lead to a CA.
    pub(crate) skipped: Vec<PathBuf>,
    /// The directories that cannot be listed.
    pub(crate) unreadable: Vec<(PathBuf, io::Error)>,
    /// The directory that is written, which may be inside the searched one.
    pub(crate) excluded: Option<PathBuf>,
    pub(crate) scope: Scope,
    sign: Option<usize>,
    visited: HashSet<PathBuf>,
}

impl Found {
    /// Adds the files below `dir`, and those that its configurations of OpenSSL name.
    pub(crate) fn search(&mut self, dir: &Path) {
        let mut configs = Vec::new();
        self.walk(&dir.canonicalize().unwrap_or_else(|_| dir.to_owned()), 0, &mut configs);
        configs.iter().flat_map(|file| configured_cas(file)).for_each(|ca| self.add_configured(ca));
        self.skipped.retain(|dir| dir.canonicalize().is_ok_and(|dir| !self.visited.contains(&dir)));
    }

    /// Returns the tool that has made the files.
    pub(crate) fn tool(&self) -> Tool {
        Tool::of_sign(self.sign, !self.indexes.is_empty())
    }

    /// Adds a database, and returns the certificate files of its CAs.
    pub(crate) fn add_index(&mut self, path: &Path) -> io::Result<&mut Vec<PathBuf>> {
        Ok(self.indexes.entry(path.canonicalize()?).or_default())
    }

    fn add_configured(&mut self, ca: ConfiguredCa) {
        let Ok(mut certificate) = ca.certificate.canonicalize() else { return };
        if certificate.parent().is_some_and(|dir| self.visited.contains(dir)) {
            self.keys
                .extend(ca.private_key.filter(|key| key.is_file()).map(|key| (certificate.clone(), key)));
        } else {
            // It is the original of a copied directory, or a CA that has nothing to do with this one.
            let Ok(original) = read_bytes(&certificate) else { return };
            let mut named =
                self.certificates.iter().filter(|file| file.file_name() == certificate.file_name());
            let Some(copy) = named.find(|file| read_bytes(file).is_ok_and(|copy| copy == original)) else {
                return;
            };
            certificate = copy.clone();
        }
        match self.add_index(&ca.database) {
            Ok(cas) => cas.push(certificate),
            Err(_) => self.lost_indexes.push((certificate, ca.database)),
        }
        if let Some(dir) = ca.new_certs_dir.and_then(|dir| dir.canonicalize().ok()) {
            self.walk(&dir, DEPTH_MAX, &mut Vec::new());
        }
    }

    fn walk(&mut self, dir: &Path, depth: usize, configs: &mut Vec<PathBuf>) {
        if !self.visited.insert(dir.to_owned()) {
            return;
        }
        let entries = entries_of(dir).unwrap_or_else(|error| {
            self.unreadable.push((dir.to_owned(), error));
            // A directory may allow to open its files without listing them.
            let usual = ["index.txt", "crl.pem"].map(|name| dir.join(name));
            usual.into_iter().filter_map(|path| Some((path.metadata().ok()?.file_type(), path))).collect()
        });
        for (kind, path) in entries {
            let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
            if name.starts_with('.') && name != ".step" || self.excluded.as_ref() == Some(&path) {
                continue;
            }
            self.sign = [self.sign, Tool::sign_of(&path)].into_iter().flatten().min();
            if kind.is_file() || kind.is_symlink() && path.is_file() {
                self.add_file(path, &name, configs);
            } else if !kind.is_dir() && !path.is_dir()
                || self.scope == Scope::Near && name != "crl" && !DATABASE_DIRS.contains(&&*name)
            {
                continue;
            } else if path.join("MANIFEST").exists() && !has_ca_files(&path) {
                self.databases.push(path);
            } else if depth < DEPTH_MAX && !kind.is_symlink() {
                self.walk(&path, depth + 1, configs);
            } else if let Ok(target) = path.canonicalize()
                && depth < DEPTH_MAX
                && is_part_of_ca(&target, &name)
            {
                self.walk(&target, depth + 1, configs);
            } else {
                self.skipped.push(path);
            }
            if self.certificates.len() > FILES_MAX {
                let why = io::Error::other(format!("there are more than {FILES_MAX} certificate files"));
                return self.unreadable.push((dir.to_owned(), why));
            }
        }
    }

    fn add_file(&mut self, path: PathBuf, name: &str, configs: &mut Vec<PathBuf>) {
        let has_ending = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
        if is_list_name(&path) {
            self.lists.push(path);
        } else if has_ending(&[".crt", ".pem", ".cer", ".cert", ".der", ".p7b"]) {
            self.certificates.push(path);
        } else if has_ending(&[".cnf", ".conf", ".cfg"]) {
            configs.push(path);
        } else if name == LEDGER {
            self.ledgers.push(path);
        } else if !name.ends_with(".key") && is_database(&path, name) {
            if let Err(error) = self.add_index(&path) {
                self.unreadable.push((path, error));
            }
        } else if (name.starts_with("index") || name.contains(".db.")) && begins_like_database(&path) {
            self.archives.push(path);
        } else if has_ending(&[".db", ".sqlite", ".sqlite3"]) {
            self.databases.push(path);
        }
    }
}

/// Returns the entries of a directory in order.
fn entries_of(dir: &Path) -> io::Result<Vec<(fs::FileType, PathBuf)>> {
    let entry =
        |entry: io::Result<fs::DirEntry>| entry.and_then(|entry| Ok((entry.file_type()?, entry.path())));
    let mut all = fs::read_dir(dir)?.map(entry).collect::<io::Result<Vec<_>>>()?;
    all.sort_unstable_by(|(_, one), (_, other)| one.cmp(other));
    Ok(all)
}

/// Returns true if the link with this name leads to a CA or a part of one. Other links may lead anywhere.
fn is_part_of_ca(target: &Path, name: &str) -> bool {
    has_used_openssl(target)
        || ["db", "database", "crl", "newcerts"].contains(&name)
        || target.join("ca.crt").exists()
}

fn begins_like_database(path: &Path) -> bool {
    let mut start = Vec::new();
    File::open(path).and_then(|file| file.take(SNIFFED_BYTES).read_to_end(&mut start)).is_ok()
        && is_index(&start)
        && start.contains(&b'\t')
}

/// Returns true for a directory that is more than a database of Badger, although it has a file `MANIFEST`.
fn has_ca_files(dir: &Path) -> bool {
    ["index.txt", "private", "newcerts"].iter().any(|name| dir.join(name).exists())
}

/// Returns true for a database of OpenSSL. It has any name: its attributes beside it, or its first rows, show it. Copies such
/// as `index.txt.old` are none.
fn is_database(path: &Path, name: &str) -> bool {
    let may_be = !name.contains('.')
        || [".txt", ".db", ".idx", ".dat", ".index"].iter().any(|end| name.ends_with(end));
    let is_empty = || path.metadata().is_ok_and(|meta| meta.len() == 0);
    name == "index.txt"
        || name == "index" && is_empty()
        || has_attributes(path)
        || may_be && begins_like_database(path)
}
