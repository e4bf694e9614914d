//! A peer's local port as a Unix socket. Its owner, group and mode decide who may act as this node.
//!
//! The file stays when the node stops, because the next process may take the socket over.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use certus_os::files::directory::find_replaceable;
use certus_os::{accounts, system};
use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::listen::sockets::Inherited;
use certus_runtime::net::listen::{BACKLOG, ConnectionLimit};
use tokio::net::{UnixListener, UnixSocket, UnixStream};
use tokio::sync::Semaphore;

use crate::accept::{AcceptLoop, ConnectionHandler};
use crate::dialer::outbound::Outbound;
use crate::spec::SocketAccess;

/// The set-group-ID bit of a directory, whose new files get its group.
const SET_GROUP: u32 = 0o2000;
/// The pause after `accept` has failed, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Checks that a node that runs as `user` can serve a socket at `path`. Without `user`, the owner of the directory is
/// taken for it.
///
/// # Errors
/// The directory is missing, other users could replace the socket, another kind of file has its name, or the owner or
/// the group does not exist.
pub fn check_socket(path: &Path, access: &SocketAccess, user: Option<u32>) -> Result<(), Diagnostic> {
    let dir = path.parent().unwrap_or(path);
    let no_directory =
        |error| cannot_listen(path, &error).hint(format!("create the directory {}", dir.display()));
    let user = user.unwrap_or(fs::metadata(dir.join(".")).map_err(no_directory)?.uid());
    if let Some(because) = find_replaceable(dir, user).map_err(no_directory)? {
        return Err(Diagnostic::new(
            error_code::FILE_MODE,
            format!("other users could replace {}", path.display()),
        )
        .fact("because", because)
        .hint("use a directory that only root and the node's user can change, such as /run/certus"));
    }
    if fs::symlink_metadata(path).is_ok_and(|file| !file.file_type().is_socket()) {
        return Err(not_a_socket(path));
    }
    accounts_of(access).map(drop)
}

/// Listens at `path`, with the previous process's socket if there is one.
pub(crate) async fn bind(
    path: &Path,
    access: &SocketAccess,
    inherited: &Inherited,
) -> Result<UnixListener, Diagnostic> {
    check_socket(path, access, Some(system::user_id()))?;
    if let Some(listener) = inherited.unix(path).filter(|_| path.exists()) {
        return set_access(path, access).map(|()| listener);
    }
    let failed = |error| cannot_listen(path, &error);
    match UnixStream::connect(path).await.map_err(|error| error.kind()) {
        Ok(_) | Err(io::ErrorKind::WouldBlock) => {
            return Err(Diagnostic::new(
                error_code::LISTEN,
                format!("another process answers at {}", path.display()),
            )
            .hint("stop that process, or choose another path in `listen`"));
        }
        Err(io::ErrorKind::ConnectionRefused) => fs::remove_file(path).map_err(failed)?,
        Err(_) => {}
    }
    let socket = UnixSocket::new_stream().map_err(failed)?;
    socket.bind(path).map_err(|error| {
        failed(error).hint("the node must be able to write to the directory; under systemd, use /run/certus")
    })?;
    // Nobody can connect before `listen`.
    set_access(path, access)?;
    socket.listen(BACKLOG).map_err(failed)
}

/// Sets the owner, the group and the mode. Those that `access` leaves out become what a new file would have.
pub(crate) fn set_access(path: &Path, access: &SocketAccess) -> Result<(), Diagnostic> {
    let failed = |error| cannot_listen(path, &error);
    let (owner, group) = accounts_of(access)?;
    let user = system::user_id();
    let dir = fs::metadata(path.parent().unwrap_or(path)).map_err(failed)?;
    let usual_group = if dir.mode() & SET_GROUP == 0 { system::group_id() } else { dir.gid() };
    // In a sticky directory, the socket's owner can replace it with a link, which chmod would follow. So it is ours meanwhile.
    set_owner(path, user, group.unwrap_or(usual_group))?;
    let file = fs::symlink_metadata(path).map_err(failed)?;
    if !file.file_type().is_socket() || file.uid() != user {
        return Err(not_a_socket(path));
    }
    fs::set_permissions(path, Permissions::from_mode(access.mode)).map_err(failed)?;
    set_owner(path, owner.unwrap_or(user), file.gid())
}

/// Calls lchown(2) only for a change: the shipped units forbid the call.
fn set_owner(path: &Path, owner: u32, group: u32) -> Result<(), Diagnostic> {
    let file = fs::symlink_metadata(path).map_err(|error| cannot_listen(path, &error))?;
    if (file.uid(), file.gid()) == (owner, group) {
        return Ok(());
    }
    lchown(path, Some(owner), Some(group)).map_err(|error| {
        Diagnostic::new(error_code::LISTEN, format!("cannot set the owner and group of {}", path.display()))
            .fact("the system says", error)
            .hint(
                "only root can do that. Remove `owner` and `group`, set `mode: 0660`, and let the directory give the \
                 group: `d /run/certus/NAME 2750 certus GROUP` in /etc/tmpfiles.d/certus.conf",
            )
    })
}

fn not_a_socket(path: &Path) -> Diagnostic {
    Diagnostic::new(error_code::LISTEN, format!("{} exists, and is not a socket", path.display()))
        .hint("move it away, or choose another path in `listen`")
}

fn accounts_of(access: &SocketAccess) -> Result<(Option<u32>, Option<u32>), Diagnostic> {
    let unknown = |why: Diagnostic| {
        Diagnostic::new(error_code::LISTEN, why.message)
            .hint("correct `owner` or `group` of the peer, or give the number")
    };
    let owner = access.owner.as_deref().map(accounts::user).transpose().map_err(unknown)?;
    Ok((owner, access.group.as_deref().map(accounts::group).transpose().map_err(unknown)?))
}

fn cannot_listen(path: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(error_code::LISTEN, format!("cannot listen at {}", path.display()))
        .fact("the system says", error)
}

impl AcceptLoop<Outbound> {
    /// Accepts the clients of a Unix socket until the shutdown begins.
    pub(crate) async fn run_unix(self, listener: Arc<UnixListener>) {
        // Only counts: a reload can change the limit.
        let open = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        while let Some(accepted) = self.shutdown.closing.run_until_cancelled(listener.accept()).await {
            let Ok((client, _)) = accepted else {
                self.metrics.accept_failed();
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let outbound = self.current.get();
            let has_room = Semaphore::MAX_PERMITS - open.available_permits() < outbound.connections_max();
            let Some(slot) = open.clone().try_acquire_owned().ok().filter(|_| has_room) else {
                outbound.too_many_clients(ConnectionLimit::exceeded(outbound.connections_max()));
                continue;
            };
            let (shutdown, live) = self.connections.accepted();
            self.shutdown.tasks.spawn(live.track_future(outbound.serve(client, "unix", slot, shutdown)));
        }
    }
}
