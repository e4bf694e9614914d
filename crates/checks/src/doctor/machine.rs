//! Checks the files on this machine: who can read or change them, and the free disk space.
//!
//! Does not follow symbolic links.

use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use certus_cli::output::terminal::count;
use certus_os::system::{self, FileSystem};
use certus_pki::file_mode::{FileMode, TooOpen};
use certus_pki::{Diagnostic, error_code};
use certus_sources::Pem;

use super::{Check, Finding, Targets, failure, warning};

/// Deeper than any of our directories.
const DEPTH_MAX: usize = 6;
/// More files than a data directory contains.
const FILES_MAX: usize = 10_000;
/// A manager's log grows by some MiB before it is truncated, and a snapshot is written beside the state.
const MANAGER_SPACE: u64 = 256 << 20;
/// A node writes some KiB, but logs and core files of other programs can fill the disk quickly.
const NODE_SPACE: u64 = 64 << 20;
/// A received snapshot is stored beside the state that it replaces.
const SPACE_PER_STORE: u64 = 2;
/// If free space is below the wanted space divided by this, writing may fail at any moment.
const FAILS_BELOW: u64 = 8;
/// The write bits of group and others.
const CHANGEABLE: u32 = 0o022;

pub(super) fn permissions(targets: &Targets) -> Check {
    let mut walk = Walk::default();
    // A missing home is normal; a missing directory that was named is not.
    let home = targets.home.as_ref().filter(|home| home.exists());
    let beside = targets.data_dirs.iter().filter(|dir| home.is_none_or(|home| !dir.starts_with(home)));
    for dir in beside.chain(home) {
        walk.look(dir, 0);
    }
    let files = targets.config.iter().flat_map(|config| {
        let own = config.listeners.iter().map(|one| &one.tls).chain(config.peers.iter().map(|one| &one.tls));
        let keys = own.chain([&config.tls]).filter_map(|tls| match &tls.material.key {
            Some(Pem::File(path)) => Some(path.clone()),
            _ => None,
        });
        keys.collect::<Vec<PathBuf>>()
    });
    for file in files.filter(|file| file.exists()) {
        walk.secret(&file);
    }
    for file in targets.config.iter().filter_map(|config| config.token_file.as_ref()) {
        let Ok(meta) = fs::metadata(file) else { continue };
        walk.seen += 1;
        walk.findings.extend(certus_sources::check_token_mode(file, &meta).map(|open| failure(open.why)));
    }
    if walk.seen == 0 && walk.findings.is_empty() {
        return Check::skipped("permissions", "there is no data directory and no key file");
    }
    Check::of("permissions", format!("{} checked", count(walk.seen as u64, "file")), walk.findings)
}

#[derive(Default)]
struct Walk {
    seen: usize,
    findings: Vec<Finding>,
}

impl Walk {
    fn look(&mut self, path: &Path, depth: usize) {
        let Some(meta) = self.meta(path) else { return };
        if meta.is_file() {
            let judged = if is_public(path) { FileMode::check_public } else { FileMode::check_secret };
            return self.judge(path, &meta, judged);
        }
        if !meta.is_dir() || depth > DEPTH_MAX {
            return;
        }
        self.judge(path, &meta, FileMode::check_directory);
        match fs::read_dir(path) {
            Ok(entries) => {
                let mut paths: Vec<PathBuf> =
                    entries.filter_map(Result::ok).map(|entry| entry.path()).collect();
                paths.sort();
                for path in paths {
                    if self.seen >= FILES_MAX {
                        return;
                    }
                    self.look(&path, depth + 1);
                }
            }
            Err(error) => self.unreadable(path, &error),
        }
    }

    fn secret(&mut self, path: &Path) {
        // Follows links: Kubernetes and others store keys behind them.
        match fs::metadata(path) {
            Ok(meta) => self.judge(path, &meta, FileMode::check_secret),
            Err(error) => self.unreadable(path, &error),
        }
    }

    fn meta(&mut self, path: &Path) -> Option<Metadata> {
        match fs::symlink_metadata(path) {
            Ok(meta) => Some(meta),
            Err(error) => {
                self.unreadable(path, &error);
                None
            }
        }
    }

    fn judge(&mut self, path: &Path, meta: &Metadata, judged: fn(FileMode) -> Result<(), TooOpen>) {
        self.seen += 1;
        let Err(open) = judged(certus_os::files::modes::mode_of(path, meta)) else { return };
        let verb = if open.mode & CHANGEABLE == 0 { "read" } else { "changed" };
        let path = path.display().to_string();
        let diagnostic = Diagnostic::new(error_code::FILE_MODE, format!("{path} can be {verb} by others"));
        self.findings.push(failure(open.explain_at(&path, diagnostic)));
    }

    fn unreadable(&mut self, path: &Path, error: &std::io::Error) {
        let diagnostic = Diagnostic::new(error_code::FILE, format!("cannot check {}", path.display()))
            .fact("the system says", error)
            .hint("run this as the owner of the files, or name the directory with --data-dir");
        self.findings.push(failure(diagnostic));
    }
}

/// Returns whether the file has certificates only, which other programs may read.
fn is_public(path: &Path) -> bool {
    let ends = |ending: &str| path.extension().is_some_and(|extension| extension == ending);
    ends("crt") || path.file_name().is_some_and(|name| name == "bundle.pem")
}

pub(super) fn disk(targets: &Targets, asked: Option<u64>) -> Check {
    let dirs: Vec<&PathBuf> = targets.data_dirs.iter().filter(|dir| dir.exists()).collect();
    if dirs.is_empty() {
        return Check::skipped("disk", "there is no data directory");
    }
    let mut seen = Vec::new();
    let mut findings = Vec::new();
    for dir in dirs {
        match FileSystem::of(dir) {
            Ok(disk) => {
                let free = disk.free_bytes;
                seen.push(format!("{} free for {}", size(free), dir.display()));
                findings.extend(room(dir, free, asked.unwrap_or_else(|| space_for(dir))));
                findings.extend(read_only(dir, &disk));
                if disk.lacks_inodes {
                    let diagnostic = Diagnostic::new(error_code::DISK_ROOM, "the disk has no inode left");
                    let diagnostic = diagnostic.compared("at least one", 0).fact("directory", dir.display());
                    findings
                        .push(failure(diagnostic.hint("run `df -i`, and remove files that are not needed")));
                }
            }
            Err(error) => {
                let diagnostic =
                    Diagnostic::new(error_code::FILE, format!("cannot check the disk of {}", dir.display()));
                findings.push(failure(diagnostic.fact("the system says", error)));
            }
        }
    }
    Check::of("disk", seen.join("; "), findings)
}

/// Returns a finding if the disk is read-only: mounted so, or after a fault.
fn read_only(dir: &Path, disk: &FileSystem) -> Option<Finding> {
    let mounted = disk.is_read_only;
    if !mounted && !system::has_failed_file_system(dir) {
        return None;
    }
    let diagnostic =
        Diagnostic::new(error_code::FILE, format!("the disk of {} cannot be written", dir.display()))
            .compared("a writable disk", if mounted { "read-only" } else { "read-only after a fault" })
            .hint("run `dmesg` to see why, repair the disk, mount it again, and restart the daemon");
    Some(failure(diagnostic))
}

/// Returns the store of the manager with the data directory `dir`.
pub(super) fn store_of(dir: &Path) -> PathBuf {
    dir.join("manager").join("store")
}

/// Returns the free space that a data directory needs.
fn space_for(dir: &Path) -> u64 {
    if !certus_server::has_manager(dir) {
        return NODE_SPACE;
    }
    let store = fs::read_dir(store_of(dir)).into_iter().flatten().filter_map(Result::ok);
    let bytes: u64 = store.filter_map(|entry| entry.metadata().ok()).map(|meta| meta.len()).sum();
    MANAGER_SPACE.max(bytes.saturating_mul(SPACE_PER_STORE))
}

fn room(dir: &Path, free: u64, wanted: u64) -> Option<Finding> {
    if free >= wanted {
        return None;
    }
    let follows = match certus_server::has_manager(dir) {
        true => "a manager stops if its disk is full",
        false => "a node continues if its disk is full, but cannot save a renewed certificate",
    };
    let diagnostic =
        Diagnostic::new(error_code::DISK_ROOM, format!("the disk of {} is almost full", dir.display()))
            .compared(format!("at least {} free", size(wanted)), size(free))
            .hint(format!("free some space: run `df -h {}`; {follows}", dir.display()));
    Some(if free < wanted / FAILS_BELOW { failure(diagnostic) } else { warning(diagnostic) })
}

/// Formats a size: `1.5 GiB`.
fn size(bytes: u64) -> String {
    let unit =
        [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(bits, _)| bytes >> bits > 0);
    unit.map_or_else(
        || format!("{bytes} B"),
        |(bits, name)| format!("{:.1} {name}", bytes as f64 / (1u64 << bits) as f64),
    )
}

#[cfg(test)]
mod tests {
    use super::super::State;
    use super::*;

    #[test]
    fn free_space_is_compared_with_what_is_needed() {
        let dir = Path::new("/d");
        let state = |free| room(dir, free, 800).map(|finding| finding.state);
        assert_eq!((state(800), state(799), state(99)), (None, Some(State::Warning), Some(State::Failure)));
        assert_eq!((size(512), size(3 << 29)), ("512 B".to_owned(), "1.5 GiB".to_owned()));
    }
}
