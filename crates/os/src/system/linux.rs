//! Calls that only Linux has, and what it publishes in `/proc`.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::process::{
    DumpableBehavior, Pid, PidfdFlags, Resource, Signal, getrlimit, pidfd_open, pidfd_send_signal,
    set_dumpable_behavior,
};

use super::{Attribute, DESCRIPTORS_MAX, Limits, ProcessFacts};

/// True if [`send_descriptors`] and [`receive_descriptors`] work.
pub const PASSES_DESCRIPTORS: bool = true;
/// True if [`limit_unsent`] has an effect.
pub const LIMITS_UNSENT: bool = true;
/// `sun_path` has 108 bytes including the terminating zero (unix(7)).
pub(super) const SOCKET_PATH_BYTES_MAX: usize = 107;
/// The limit of an extended attribute's value, and of the list of names (xattr(7)).
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// The sockets of this process' network namespace.
const TCP_TABLES: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];

/// Keeps other processes of the user from reading this one's memory. Also prevents core dumps that are piped to
/// a program, to which the size limit does not apply (core(5)).
pub fn forbid_inspection() {
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
}

/// Locks all memory as it is used, so that it is never swapped.
///
/// # Errors
/// A limit applies: a later allocation beyond it would end the process (mlockall(2)).
pub fn lock_memory() -> io::Result<()> {
    const CAP_IPC_LOCK: u32 = 14;
    if let Some(bytes) = getrlimit(Resource::Memlock).current
        && !status_has_bit("CapEff:", CAP_IPC_LOCK)
    {
        return Err(io::Error::other(format!("the limit is {} KiB; set LimitMEMLOCK=infinity", bytes >> 10)));
    }
    Ok(mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)?)
}

/// Returns whether the process was started with SIGHUP ignored. Must be called before a handler is installed.
pub fn ignores_hangup() -> bool {
    // The lowest bit is signal 1.
    status_has_bit("SigIgn:", 0)
}

/// Tests a bit of a mask in the status of this process (proc_pid_status(5)).
fn status_has_bit(field: &str, bit: u32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let hex = status.lines().find_map(|line| line.strip_prefix(field));
    let mask = hex.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> bit & 1 == 1)
}

/// Returns the resource limits of another process.
pub fn limits_of(pid: i32) -> io::Result<Limits> {
    let text = fs::read_to_string(format!("/proc/{pid}/limits"))?;
    parse_limits(&text).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn parse_limits(text: &str) -> Option<Limits> {
    let soft = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        let word = line.split_whitespace().next()?;
        if word == "unlimited" { Some(None) } else { word.parse().ok().map(Some) }
    };
    Some(Limits { files: soft("Max open files")?, core: soft("Max core file size")? })
}

pub(super) fn account_name(uid: u32) -> Option<String> {
    let accounts = fs::read_to_string("/etc/passwd").ok()?;
    accounts.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == uid.to_string()).then(|| name.to_owned())
    })
}

/// Returns true if a process has ended, but is still there. A thread that hangs in the kernel keeps its files open.
pub fn is_zombie(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| status.contains("\nState:\tZ"))
}

/// Describes another process.
pub fn process_facts(pid: u32) -> io::Result<ProcessFacts> {
    let status = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let command_line = String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cmdline"))?).replace('\0', " ");
    let parse = || {
        // The name is in parentheses, and may contain some. The start is field 22 (proc_pid_stat(5)).
        let (name, rest) = status.split_once('(')?.1.rsplit_once(')')?;
        let started = rest.split_whitespace().nth(19)?.parse().ok()?;
        Some(ProcessFacts { name: name.to_owned(), command_line, started })
    };
    parse().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Returns a handle of a process. Unlike an id, it never means another one (pidfd_open(2)).
pub fn open_process(pid: u32) -> io::Result<OwnedFd> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

/// Blocks until a process of [`open_process`] has ended.
pub fn wait_for_process(process: impl AsFd) -> io::Result<()> {
    use rustix::event::{PollFd, PollFlags, poll};
    Ok(rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&process, PollFlags::IN)], None)).map(drop)?)
}

/// Sends SIGTERM to a process of [`open_process`].
pub fn terminate_process(process: impl AsFd) -> io::Result<()> {
    Ok(pidfd_send_signal(process, Signal::TERM)?)
}

/// Sends SIGHUP to a process of [`open_process`].
pub fn hang_up_process(process: impl AsFd) -> io::Result<()> {
    Ok(pidfd_send_signal(process, Signal::HUP)?)
}

/// Returns a text that differs between machines, and stays the same until the next boot.
pub fn boot_id() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}

/// Returns the socket of the system's log.
pub fn syslog_socket() -> &'static Path {
    Path::new("/dev/log")
}

/// Returns whether the file system of `dir` refuses writes after a fault, although it is mounted for writing.
/// Newer kernels show that as a mount option.
pub fn has_failed_file_system(dir: &Path) -> bool {
    let (Ok(dir), Ok(mounts)) = (dir.canonicalize(), fs::read_to_string("/proc/self/mounts")) else {
        return false;
    };
    let mounts = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        Some((Path::new(words.next()?), words.nth(1)?))
    });
    // Of several mounts at one path, the last one is visible.
    let visible = mounts
        .filter(|(mount, _)| dir.starts_with(mount))
        .max_by_key(|(mount, _)| mount.components().count());
    visible.is_some_and(|(_, options)| options.split(',').any(|option| option == "emergency_ro"))
}

/// Removes a file from the page cache if possible, so that the next read comes from the disk.
pub fn evict_from_cache(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
}

/// Returns the extended attributes that this user may read. The ACL is among them, even if the file is unreadable.
pub fn attributes_at(path: &Path) -> io::Result<Vec<Attribute>> {
    use rustix::fs::{getxattr, listxattr};
    read_attributes(|names| listxattr(path, names), |name, value| getxattr(path, name, value))
}

/// Returns the extended attributes of an open file, like [`attributes_at`].
pub fn attributes_of(file: &File) -> io::Result<Vec<Attribute>> {
    use rustix::fs::{fgetxattr, flistxattr};
    read_attributes(|names| flistxattr(file, names), |name, value| fgetxattr(file, name, value))
}

fn read_attributes(
    list: impl Fn(&mut [u8]) -> rustix::io::Result<usize>,
    get: impl Fn(&[u8], &mut [u8]) -> rustix::io::Result<usize>,
) -> io::Result<Vec<Attribute>> {
    let mut buffer = vec![0; ATTRIBUTE_BYTES_MAX];
    let names = match list(&mut buffer) {
        Err(Errno::NOTSUP | Errno::NOSYS) => Vec::new(),
        length => buffer[..length?].to_vec(),
    };
    let mut attributes = Vec::new();
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        match get(name, &mut buffer) {
            Err(Errno::NODATA | Errno::ACCESS | Errno::NOTSUP) => {}
            length => attributes.push(Attribute { name: name.to_vec(), value: buffer[..length?].to_vec() }),
        }
    }
    Ok(attributes)
}

/// Sets an extended attribute.
pub fn set_attribute(file: &File, name: &[u8], value: &[u8]) -> io::Result<()> {
    Ok(rustix::fs::fsetxattr(file, name, value, XattrFlags::empty())?)
}

/// Removes an extended attribute.
pub fn remove_attribute(file: &File, name: &[u8]) -> io::Result<()> {
    Ok(rustix::fs::fremovexattr(file, name)?)
}

/// A short path to a directory: that of a file descriptor.
pub(super) struct DirectoryAlias(OwnedFd);

impl DirectoryAlias {
    pub(super) fn new(dir: &Path) -> io::Result<DirectoryAlias> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let alias = DirectoryAlias(rustix::fs::open(dir, flags, Mode::empty())?);
        if !alias.path().is_dir() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "without /proc"));
        }
        Ok(alias)
    }

    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// Returns the address of a Unix socket in the abstract namespace (unix(7)).
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Sends bytes with at most [`DESCRIPTORS_MAX`] file descriptors over a connected Unix socket.
pub fn send_descriptors(socket: impl AsFd, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    sendmsg(socket, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives one byte with its file descriptors, which child processes do not inherit.
///
/// # Errors
/// The peer has closed the connection, or the system's error.
pub fn receive_descriptors(socket: impl AsFd) -> io::Result<(u8, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let received = recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    if received.bytes == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok((byte[0], descriptors)) }
}

/// Ends a TCP connection whose data stay unacknowledged for so long (`TCP_USER_TIMEOUT`, tcp(7)).
pub fn limit_unacknowledged(tcp: impl AsFd, milliseconds: u32) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_user_timeout(tcp, milliseconds)?)
}

/// Makes a TCP socket writable only while it holds fewer unsent bytes (`TCP_NOTSENT_LOWAT`).
pub fn limit_unsent(tcp: impl AsFd, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(&tcp).set_tcp_notsent_lowat(bytes)
}

/// Lets `connect` choose the source port, not `bind` (`IP_BIND_ADDRESS_NO_PORT`). Otherwise each closed connection keeps its
/// port for a minute, and about 470 connections a second use up all of them.
pub fn choose_port_at_connect(tcp: impl AsFd) -> io::Result<()> {
    Ok(nix::sys::socket::setsockopt(&tcp, nix::sys::socket::sockopt::IpBindAddressNoPort, &true)?)
}

/// Returns the key of a socket in [`retransmissions`]: its inode.
pub fn socket_id(tcp: impl AsFd) -> Option<u64> {
    Some(rustix::fs::fstat(tcp).ok()?.st_ino)
}

/// Returns the retransmissions or window probes since the last acknowledgement, for each TCP socket that has any.
pub fn retransmissions() -> HashMap<u64, u32> {
    let tables: Vec<String> = TCP_TABLES.iter().filter_map(|path| fs::read_to_string(path).ok()).collect();
    tables.iter().flat_map(|table| table.lines()).filter_map(parse_retransmissions).collect()
}

/// Parses a line of the TCP table into an entry of [`retransmissions`].
fn parse_retransmissions(line: &str) -> Option<(u64, u32)> {
    let mut columns = line.split_ascii_whitespace().skip(5);
    // The kind of the running timer, and when it fires.
    let timer = columns.next()?;
    let retransmissions = columns.next()?;
    let probes = columns.nth(1)?;
    let count = match timer.split(':').next()? {
        "01" => u32::from_str_radix(retransmissions, 16).ok()?,
        "04" => probes.parse().ok()?,
        _ => 0,
    };
    let inode = columns.next()?.parse().ok()?;
    (count > 0).then_some((inode, count))
}

/// Returns why an existing file cannot be replaced by another, even if its directory is writable.
pub fn pinned_by(path: &Path) -> Option<&'static str> {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    let look = |path: &Path| statx(CWD, path, AtFlags::empty(), StatxFlags::UID | StatxFlags::MODE).ok();
    let (file, dir) = (look(path)?, look(path.parent()?)?);
    let is_sticky = dir.stx_mode & 0o1000 != 0;
    if file.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) {
        Some("it is a mount point; mount its directory instead")
    } else if file.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND) {
        Some("it is immutable")
    } else {
        (is_sticky && ![0, file.stx_uid, dir.stx_uid].contains(&super::user_id()))
            .then_some("it is another user's, in a sticky directory")
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn limits_are_parsed_in_the_format_of_proc() {
        let text = "Limit                     Soft Limit           Hard Limit           Units     \n\
                    Max core file size        unlimited            unlimited            bytes     \n\
                    Max open files            1024                 524288               files     \n";
        assert_eq!(parse_limits(text), Some(Limits { files: Some(1024), core: None }));
        assert_eq!(parse_limits("nothing"), None);
    }

    #[test]
    fn the_table_shows_unacknowledged_data() {
        let line = |timer: &str, retransmissions: &str, probes: &str| {
            parse_retransmissions(&format!(
                "   3: 0100007F:9C4C 0200000A:1F90 01 00000045:00000000 {timer}:00000A1B \
                 {retransmissions}     0 {probes} 4711 2 0000000000000000 20 4 30 10 -1"
            ))
        };
        assert_eq!(line("01", "0000000B", "0"), Some((4711, 11)));
        assert_eq!(line("04", "00000000", "9"), Some((4711, 9)));
        // Sent for the first time; a reader that pauses, but acknowledges; idle.
        assert_eq!(["01", "04", "02"].map(|timer| line(timer, "00000000", "0")), [None; 3]);
        let header = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt";
        assert_eq!(parse_retransmissions(header), None);
    }

    #[test]
    fn the_table_lists_a_socket_by_its_inode() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let inode = socket_id(&tcp).unwrap().to_string();
        let table = fs::read_to_string(TCP_TABLES[0]).unwrap();
        assert!(table.lines().any(|line| line.split_ascii_whitespace().nth(9) == Some(&inode)), "{table}");
    }
}
