//! Checks the directory of a workload's socket. Its permissions alone decide who gets the workload's key.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use certus_os::files::directory::find_replaceable;
use certus_pki::{Diagnostic, error_code};

const ROOT: u32 = 0;
const OTHERS_ANY: u32 = 0o007;
const GROUP_OR_OTHERS_WRITE: u32 = 0o022;

/// Checks that only the directory's owner and group can reach `socket`, and that only `user` and root can replace it.
/// Without `user`, the directory's owner is taken for the worker's user.
pub(super) fn check(socket: &Path, user: Option<u32>) -> Result<(), Diagnostic> {
    let socket = &std::path::absolute(socket).map_err(|error| cannot_inspect(socket, &error))?;
    let dir = socket.parent().unwrap_or(socket);
    check_directory(dir, user).map_err(|why| match why.hint {
        Some(_) => why,
        None => why.hint(tmpfiles_hint(dir)),
    })?;
    if user.is_some() && !certus_os::system::can_write(dir) {
        let why = Diagnostic::new(error_code::FILE, format!("the worker cannot write to {}", dir.display()));
        return Err(
            why.hint(format!("under systemd, use a directory in /run/certus; {}", tmpfiles_hint(dir)))
        );
    }
    match fs::symlink_metadata(socket) {
        Ok(file) if !file.file_type().is_socket() => Err(Diagnostic::new(
            error_code::LISTEN,
            format!("{} exists, and is not a socket", socket.display()),
        )
        .hint("move it away, or choose another `socket`")),
        // Binding reports every other obstacle.
        _ => Ok(()),
    }
}

fn check_directory(dir: &Path, user: Option<u32>) -> Result<(), Diagnostic> {
    // With the dot, a file in the directory's place is an error.
    let own = fs::metadata(dir.join(".")).map_err(|error| cannot_inspect(dir, &error))?;
    let refuse = |what: &str| {
        Diagnostic::new(
            error_code::FILE_MODE,
            format!("other users can {what} {}, the directory of a workload's socket", dir.display()),
        )
    };
    if own.mode() & (OTHERS_ANY | GROUP_OR_OTHERS_WRITE) != 0 {
        let what = if own.mode() & OTHERS_ANY == 0 { "change" } else { "enter" };
        return Err(refuse(what).compared("mode 0750 or 0700", format!("{:04o}", own.mode() & 0o7777)));
    }
    let user = user.unwrap_or(own.uid());
    if ![ROOT, user].contains(&own.uid()) {
        return Err(refuse("change").compared(format!("owner {user}, the worker's user"), own.uid()));
    }
    let Some(because) = find_replaceable(dir, user).map_err(|error| cannot_inspect(dir, &error))? else {
        return Ok(());
    };
    let hint = tmpfiles_hint(Path::new("/run/certus/NAME"));
    Err(refuse("replace")
        .fact("because", because)
        .hint(format!("use a place that only root and the worker's user can change; {hint}")))
}

fn cannot_inspect(path: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(error_code::FILE, format!("cannot use {} for a workload's socket", path.display()))
        .fact("the system says", error)
}

fn tmpfiles_hint(dir: &Path) -> String {
    // systemd changes the owner and group of everything in a unit's runtime directory if that has another owner.
    let above = if dir.starts_with("/run/certus") { "`d /run/certus 0755 certus certus` and " } else { "" };
    format!(
        "write {above}`d {} 0750 certus GROUP` to /etc/tmpfiles.d/certus.conf, with the group of the workload, and run \
         `systemd-tmpfiles --create`",
        dir.display()
    )
}
