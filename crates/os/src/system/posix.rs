//! Calls that are equal on Linux, macOS and other Unix systems.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Access, CWD, Mode, OFlags, StatVfsMountFlags, openat};
use rustix::io::Errno;
use rustix::net::{Shutdown, SocketType, sockopt};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};

/// macOS reports an unlimited hard limit of open files, but may refuse a soft limit above `OPEN_MAX`.
const OPEN_MAX: u64 = 10_240;
/// The default of `SO_SNDLOWAT` on BSD and macOS. Linux has a higher minimum of its own.
const SEND_BUFFER_BYTES_MIN: usize = 2048;
/// Non-blocking, because a pipe in the place of a file must not block the reader.
const READ: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);

/// Returns the effective user id.
pub fn user_id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns whether this process has the group.
pub fn is_in_group(group: u32) -> bool {
    group == group_id()
        || rustix::process::getgroups().is_ok_and(|groups| groups.iter().any(|own| own.as_raw() == group))
}

/// Returns the effective group id of this process.
pub fn group_id() -> u32 {
    rustix::process::getegid().as_raw()
}

/// Returns the name of the real user's account, or `uid` with its number if it has none.
pub fn user_name() -> String {
    let uid = rustix::process::getuid().as_raw();
    super::account_name(uid).unwrap_or_else(|| format!("uid{uid}"))
}

/// Returns the name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Sets the size limit of core files to zero.
pub fn disable_core_files() {
    // Fails only if the limit is lower already.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
}

/// Sets the umask, so that only their owner can use new files.
pub fn make_new_files_private() {
    rustix::process::umask(Mode::from_raw_mode(0o077));
}

/// Returns the soft limit of open files; `None` is unlimited.
pub fn open_files_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit of open files as far as the system allows, and returns it. The soft limit is low for
/// programs that use select(2).
pub fn raise_open_files_limit() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    if set(maximum).is_err() && current.is_some_and(|files| files < OPEN_MAX) {
        let _ = set(Some(OPEN_MAX));
    }
    open_files_limit()
}

/// Returns whether this process may write to a file or directory.
pub fn can_write(path: &Path) -> bool {
    rustix::fs::access(path, Access::WRITE_OK).is_ok()
}

/// Opens a file or directory for reading, without blocking.
///
/// # Errors
/// The path is a symbolic link, or the system's error.
pub fn open_without_following(path: &Path) -> io::Result<File> {
    Ok(openat(CWD, path, READ | OFlags::NOFOLLOW, Mode::empty())?.into())
}

/// Sets `O_NONBLOCK`, so that neither opening nor writing a pipe blocks.
pub fn non_blocking(options: &mut OpenOptions) -> &mut OpenOptions {
    options.custom_flags(OFlags::NONBLOCK.bits().cast_signed())
}

/// An open directory. Names are resolved in it even after it was renamed or replaced (openat(2)).
pub struct OpenDirectory(OwnedFd);

impl OpenDirectory {
    /// Opens the directory at `path`.
    pub fn open(path: &Path) -> io::Result<OpenDirectory> {
        Ok(OpenDirectory(openat(CWD, path, READ | OFlags::DIRECTORY, Mode::empty())?))
    }

    /// Opens a directory in this one.
    pub fn directory(&self, name: impl AsRef<Path>) -> io::Result<OpenDirectory> {
        Ok(OpenDirectory(openat(&self.0, name.as_ref(), READ | OFlags::DIRECTORY, Mode::empty())?))
    }

    /// Opens a file in this directory for reading, without blocking.
    pub fn file(&self, name: impl AsRef<Path>) -> io::Result<File> {
        Ok(openat(&self.0, name.as_ref(), READ, Mode::empty())?.into())
    }

    /// Returns the target of a symbolic link in this directory.
    pub fn read_link(&self, name: impl AsRef<Path>) -> io::Result<PathBuf> {
        let target = rustix::fs::readlinkat(&self.0, name.as_ref(), Vec::new())?;
        Ok(OsString::from_vec(target.into_bytes()).into())
    }
}

/// The state of a file system.
pub struct FileSystem {
    /// The space that users other than root can use.
    pub free_bytes: u64,
    /// True if the file system has a fixed number of inodes, and none is free.
    pub lacks_inodes: bool,
    /// True if the file system is mounted read-only.
    pub is_read_only: bool,
}

impl FileSystem {
    /// Returns the state of the file system that contains `path`.
    pub fn of(path: &Path) -> io::Result<FileSystem> {
        let state = rustix::fs::statvfs(path)?;
        Ok(FileSystem {
            free_bytes: state.f_bavail.saturating_mul(state.f_frsize),
            lacks_inodes: state.f_files > 0 && state.f_favail == 0,
            is_read_only: state.f_flag.contains(StatVfsMountFlags::RDONLY),
        })
    }
}

/// Waits until a write would not block. Returns false after `limit`, or if a signal interrupts the wait.
pub fn wait_until_writable(output: impl AsFd, limit: Duration) -> bool {
    let Ok(limit) = Timespec::try_from(limit) else { return false };
    poll(&mut [PollFd::new(&output, PollFlags::OUT)], Some(&limit)).is_ok_and(|ready| ready > 0)
}

/// Disables the echo of the terminal at standard input until it is dropped. Ctrl-c is a character meanwhile
/// and ends the line, because a signal would end the process without restoring the terminal.
pub struct HiddenInput(Option<Termios>);

impl HiddenInput {
    /// Ctrl-c as a character.
    pub const INTERRUPT: u8 = 3;

    /// Disables the echo. Does nothing if standard input is not a terminal.
    pub fn begin() -> HiddenInput {
        let Ok(before) = tcgetattr(io::stdin()) else { return HiddenInput(None) };
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        hidden.special_codes[SpecialCodeIndex::VEOL] = Self::INTERRUPT;
        // Keep pending input: the user may have pasted already.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &hidden);
        HiddenInput(Some(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Returns whether the process or the system has run out of file descriptors or buffers.
pub fn is_exhausted(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM))
}

/// Returns whether an address belongs to another machine, or its family is disabled.
pub fn is_address_unavailable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT))
}

/// Returns whether a socket is for streams, as TCP, or for datagrams, as UDP.
///
/// # Errors
/// It is neither.
pub fn is_stream_socket(socket: impl AsFd) -> io::Result<bool> {
    match sockopt::socket_type(socket)? {
        SocketType::STREAM => Ok(true),
        SocketType::DGRAM => Ok(false),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "neither TCP nor UDP")),
    }
}

/// Lets an IPv6 socket accept IPv4 too (`IPV6_V6ONLY`).
pub fn set_dual_stack(socket: impl AsFd) -> io::Result<()> {
    Ok(sockopt::set_ipv6_v6only(socket, false)?)
}

/// Returns an IPv6 socket that leaves IPv4 at the same port to another one (`IPV6_V6ONLY`).
pub fn ipv6_only_socket(is_stream: bool) -> io::Result<socket2::Socket> {
    let kind = if is_stream { socket2::Type::STREAM } else { socket2::Type::DGRAM };
    let socket = socket2::Socket::new(socket2::Domain::IPV6, kind, None)?;
    socket.set_only_v6(true)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Enables TCP keepalive: the first probe after `idle`, and `count` probes at this `interval`.
pub fn set_keepalive(tcp: impl AsFd, idle: Duration, interval: Duration, count: u32) -> io::Result<()> {
    sockopt::set_socket_keepalive(&tcp, true)?;
    sockopt::set_tcp_keepidle(&tcp, idle)?;
    sockopt::set_tcp_keepintvl(&tcp, interval)?;
    Ok(sockopt::set_tcp_keepcnt(&tcp, count)?)
}

/// Sends a FIN.
pub fn shut_down_writing(tcp: impl AsFd) -> io::Result<()> {
    Ok(rustix::net::shutdown(tcp, Shutdown::Write)?)
}

/// Gives the send buffer of a socket its minimum size, if the socket is still writable then. Returns whether it is.
pub fn minimize_send_buffer(socket: impl AsFd) -> io::Result<bool> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let before = sockopt::socket_send_buffer_size(&socket)?;
    sockopt::set_socket_send_buffer_size(&socket, SEND_BUFFER_BYTES_MIN)?;
    let is_writable = poll(&mut [PollFd::new(&socket, PollFlags::OUT)], Some(&Timespec::default())) == Ok(1);
    if !is_writable {
        // Linux doubles the value (socket(7)).
        sockopt::set_socket_send_buffer_size(&socket, before / 2)?;
    }
    Ok(is_writable)
}

/// Makes the send buffer of a socket smaller by a quarter or more. Returns false if it has its minimum size.
pub fn shrink_send_buffer(socket: impl AsFd) -> io::Result<bool> {
    let before = sockopt::socket_send_buffer_size(&socket)?;
    // Three quarters on Linux, which doubles the value (socket(7)).
    sockopt::set_socket_send_buffer_size(&socket, (before / 8 * 3).max(SEND_BUFFER_BYTES_MIN))?;
    Ok(sockopt::socket_send_buffer_size(&socket)? < before)
}
