//! Limits glibc's allocator to one arena in a manager.
//!
//! glibc keeps freed memory in the arena of the thread that allocated it, and a manager's tasks move between many
//! threads. Each flood of connections would fill another arena (I6). mallopt(3) needs `unsafe`, and glibc reads its
//! variable only when a program starts, so the manager executes itself again with that variable.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use certus_pki::{Diagnostic, error_code};

const ARENAS: &str = "MALLOC_ARENA_MAX";
/// Prevents a loop: glibc may remove its own variable for a program with file capabilities.
const RESTARTED: &str = "CERTUS_RESTARTED";

/// Replaces this process with the same command. Returns if the user has set the number of arenas, or if the program
/// cannot execute itself. Must be called before any input is read.
pub fn restart_with_one_arena() -> Result<(), Diagnostic> {
    if !cfg!(target_env = "gnu") || [ARENAS, RESTARTED].iter().any(|name| env::var_os(name).is_some()) {
        return Ok(());
    }
    let mut words = env::args_os();
    let name = words.next().unwrap_or_default();
    let Some(program) = own_path(Path::new(&name)).filter(|program| is_executable_certus(program)) else {
        return Ok(());
    };
    let mut command = Command::new(&program);
    command.arg0(name).args(words).env(ARENAS, "1").env(RESTARTED, "1");
    // A failed exec has already restored the default action of SIGPIPE, so the process must not go on.
    let error = command.exec();
    Err(Diagnostic::new(error_code::FILE, format!("cannot execute {}: {error}", program.display()))
        .hint(format!("start it again, or set {ARENAS}=1")))
}

/// Returns the path of this program. Keeps a symbolic link in `name`, because supervisors know a process by that name.
fn own_path(name: &Path) -> Option<PathBuf> {
    let file = env::current_exe().ok()?;
    let search_path = env::var_os("PATH").unwrap_or_default();
    let mut paths = env::split_paths(&search_path).chain([".".into()]).map(|directory| directory.join(name));
    let typed = paths.find(|path| path.canonicalize().is_ok_and(|target| target == file));
    std::path::absolute(typed.unwrap_or(file)).ok()
}

/// Returns false under an emulator or an explicit `ld.so`, for a deleted file, and if a policy forbids the execution.
fn is_executable_certus(program: &Path) -> bool {
    let output = certus_os::child::command(program).arg("--version").stdin(Stdio::null()).output();
    output.is_ok_and(|output| output.stdout == concat!("certus ", env!("CERTUS_VERSION"), "\n").as_bytes())
}
