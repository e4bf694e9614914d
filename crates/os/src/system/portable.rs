//! The fallbacks for macOS and other Unix systems. Each item replaces the one of the same name in `linux.rs`.

use std::collections::HashMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::LazyLock;

use super::{Attribute, Limits, ProcessFacts, host_name};

/// True if [`send_descriptors`] and [`receive_descriptors`] work.
pub const PASSES_DESCRIPTORS: bool = false;
/// True if [`limit_unsent`] has an effect.
pub const LIMITS_UNSENT: bool = false;
/// `sun_path` has 104 bytes including the terminating zero.
pub(super) const SOCKET_PATH_BYTES_MAX: usize = 103;

/// Does nothing: the system's own rules decide who may debug a process.
pub fn forbid_inspection() {}

/// Fails: macOS does not implement mlockall(2).
pub fn lock_memory() -> io::Result<()> {
    Err(needs_linux("locking memory"))
}

/// Returns whether the process was started with SIGHUP ignored. Must be called before a handler is installed.
pub fn ignores_hangup() -> bool {
    // A child inherits an ignored signal, and then survives it.
    output_of("/bin/sh", &["-c", "kill -HUP $$; echo alive"]).is_some()
}

/// Fails: only Linux shows the resource limits of another process.
pub fn limits_of(_pid: i32) -> io::Result<Limits> {
    Err(needs_linux("reading the limits of another process"))
}

/// Returns the account name of `uid`. macOS keeps the accounts of people in a directory service.
pub(super) fn account_name(uid: u32) -> Option<String> {
    output_of("/usr/bin/id", &["-un", &uid.to_string()])
}

/// Returns false: the state of other processes is not known.
pub fn is_zombie(_pid: u32) -> bool {
    false
}

/// Fails: only Linux describes its processes in files.
pub fn process_facts(_pid: u32) -> io::Result<ProcessFacts> {
    Err(needs_linux("describing another process"))
}

/// Fails: only Linux has handles for processes.
pub fn open_process(_pid: u32) -> io::Result<OwnedFd> {
    Err(needs_linux("watching another process"))
}

/// Fails, because [`open_process`] does.
pub fn wait_for_process(_process: impl AsFd) -> io::Result<()> {
    Err(needs_linux("watching another process"))
}

/// Fails, because [`open_process`] does.
pub fn terminate_process(_process: impl AsFd) -> io::Result<()> {
    Err(needs_linux("watching another process"))
}

/// Fails, because [`open_process`] does.
pub fn hang_up_process(_process: impl AsFd) -> io::Result<()> {
    Err(needs_linux("watching another process"))
}

/// Returns a text that differs between machines, and stays the same while the process runs. Other systems than
/// macOS have only their host name for that.
pub fn boot_id() -> Option<String> {
    static ID: LazyLock<String> = LazyLock::new(|| {
        let session = || output_of("/usr/sbin/sysctl", &["-n", "kern.bootsessionuuid"]);
        cfg!(target_os = "macos").then(session).flatten().unwrap_or_else(host_name)
    });
    Some(ID.clone())
}

/// Returns the socket of the system's log: that of macOS or of FreeBSD if it exists, else the traditional one.
pub fn syslog_socket() -> &'static Path {
    let is_socket = |path: &&Path| fs::metadata(path).is_ok_and(|meta| meta.file_type().is_socket());
    let known = ["/var/run/syslog", "/var/run/log"].map(Path::new);
    known.into_iter().find(is_socket).unwrap_or(Path::new("/dev/log"))
}

/// Returns false: only Linux leaves a failed file system mounted for writing, and marks it.
pub fn has_failed_file_system(_dir: &Path) -> bool {
    false
}

/// Does nothing: macOS lacks posix_fadvise(2). The next read may come from the cache.
pub fn evict_from_cache(_file: &File) {}

/// Returns no attributes: other systems keep ACLs elsewhere.
pub fn attributes_at(_path: &Path) -> io::Result<Vec<Attribute>> {
    Ok(Vec::new())
}

/// Returns no attributes, like [`attributes_at`].
pub fn attributes_of(_file: &File) -> io::Result<Vec<Attribute>> {
    Ok(Vec::new())
}

/// Fails, because [`attributes_at`] finds none.
pub fn set_attribute(_file: &File, _name: &[u8], _value: &[u8]) -> io::Result<()> {
    Err(needs_linux("setting an extended attribute"))
}

/// Fails, because [`attributes_at`] finds none.
pub fn remove_attribute(_file: &File, _name: &[u8]) -> io::Result<()> {
    Err(needs_linux("removing an extended attribute"))
}

/// A short path to a directory: a symbolic link in a private temporary directory.
pub(super) struct DirectoryAlias(tempfile::TempDir);

impl DirectoryAlias {
    pub(super) fn new(dir: &Path) -> io::Result<DirectoryAlias> {
        let dir = dir.canonicalize()?;
        // Not `TMPDIR`: on macOS it has half the length of a socket address, and it may be the long path itself.
        let private = Permissions::from_mode(0o700);
        let parent = tempfile::Builder::new().prefix("certus-").permissions(private).tempdir_in("/tmp");
        let unsupported = |_| io::Error::new(io::ErrorKind::Unsupported, "without a writable /tmp");
        let alias = DirectoryAlias(parent.map_err(unsupported)?);
        symlink(dir, alias.path())?;
        Ok(alias)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.0.path().join("d")
    }
}

/// Fails: only Linux has an abstract namespace for Unix sockets.
pub fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(needs_linux("an abstract socket"))
}

/// Fails, because [`receive_descriptors`] does.
pub fn send_descriptors(
    _socket: impl AsFd,
    _bytes: &[u8],
    _descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    Err(needs_linux("passing sockets to another process"))
}

/// Fails: without `MSG_CMSG_CLOEXEC`, a child process could inherit a received socket or lock.
pub fn receive_descriptors(_socket: impl AsFd) -> io::Result<(u8, Vec<OwnedFd>)> {
    Err(needs_linux("passing sockets to another process"))
}

/// Does nothing: the system's limit of retransmissions ends the connection.
pub fn limit_unacknowledged(_tcp: impl AsFd, _milliseconds: u32) -> io::Result<()> {
    Ok(())
}

/// Does nothing: the size of the send buffer limits unsent data.
pub fn limit_unsent(_tcp: impl AsFd, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// Does nothing: `bind` chooses the source port.
pub fn choose_port_at_connect(_tcp: impl AsFd) -> io::Result<()> {
    Ok(())
}

/// Returns `None`, because [`retransmissions`] knows no socket.
pub fn socket_id(_tcp: impl AsFd) -> Option<u64> {
    None
}

/// Returns no entries: the system publishes no table of its sockets.
pub fn retransmissions() -> HashMap<u64, u32> {
    HashMap::new()
}

/// Returns `None`: the attempt to replace a file then finds the reason.
pub fn pinned_by(_path: &Path) -> Option<&'static str> {
    None
}

fn needs_linux(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("{what} needs Linux"))
}

/// Returns what a program prints, if it succeeds.
fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = crate::child::command(program).args(arguments).stdin(Stdio::null()).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    (output.status.success() && !text.is_empty()).then_some(text)
}
