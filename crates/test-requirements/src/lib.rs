//! Requirements of tests beyond Rust and a C compiler: other programs, root, kernel features, free ports, processor time.
//!
//! A test checks its requirements here, and returns if one is missing. Cargo counts it as passed, so
//! `tests/summary.rs`, which runs last, lists the skipped tests. With `CERTUS_REQUIRE_INTEROP=1`, as in CI, a
//! missing program is a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

pub use bounded::{Bounded, bounded};
pub use ports::{free_address, port, port_pair};
pub use second_run::{NO_SECOND_RUN, no_second_run, takes_access_back};

mod bounded;
pub mod isolation;
mod ports;
mod second_run;

/// Returns whether a program is installed. If not, the test is recorded as skipped.
#[track_caller]
pub fn has_program(name: &str) -> bool {
    // Does not start it, because programs react differently to unknown arguments.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let installed = std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
    installed_or_missing(installed, name)
}

/// Returns whether Python has a module. If not, the test is recorded as skipped.
#[track_caller]
pub fn has_python_module(module: &str) -> bool {
    let importing = format!("import {module}");
    has_program("python3") && {
        let python = Command::new("python3").args(["-c", &importing]).stderr(Stdio::null()).status();
        installed_or_missing(python.is_ok_and(|status| status.success()), &format!("Python's {module}"))
    }
}

/// Returns whether the test runs as root. If not, it is recorded as skipped. `why` names what needs root.
pub fn is_root(why: &str) -> bool {
    let root = rustix::process::geteuid().is_root();
    if !root {
        skipped(format_args!("root is needed for {why}"));
    }
    root
}

/// Whether Certus was built with the fallbacks for other systems than Linux (`crates/os/build.rs`).
pub fn is_portable() -> bool {
    !cfg!(target_os = "linux") || option_env!("CERTUS_PORTABLE") == Some("1")
}

/// Returns whether Certus was built with the calls of Linux. If not, the test is recorded as skipped. `why` names
/// what needs them.
pub fn has_linux_calls(why: &str) -> bool {
    if is_portable() {
        skipped(format_args!("Linux is needed for {why}"));
    }
    !is_portable()
}

#[track_caller]
fn installed_or_missing(installed: bool, what: &str) -> bool {
    if !installed {
        missing(format_args!("{what} is not installed"));
    }
    installed
}

/// Records that the current test is skipped because a program is not installed.
///
/// # Panics
/// If `CERTUS_REQUIRE_INTEROP` is `1`.
#[track_caller]
pub fn missing(why: impl Display) {
    let required = std::env::var_os("CERTUS_REQUIRE_INTEROP").is_some_and(|value| value == "1");
    assert!(!required, "{why}, and CERTUS_REQUIRE_INTEROP=1");
    skipped(why);
}

/// Records that the current test, or a part of it, is skipped because this machine does not support it.
pub fn skipped(why: impl Display) {
    let thread = std::thread::current();
    let package = std::env::var("CARGO_PKG_NAME").unwrap_or_default();
    let test = format!("{package}: {}", thread.name().unwrap_or("a test"));
    // Cargo captures `eprintln!` in tests that pass, but not direct writes to standard error.
    let _ = writeln!(std::io::stderr(), "skipped {test}: {why}");
    let Some(record) = record() else { return };
    let _ = record.parent().map(fs::create_dir_all);
    if let Ok(mut file) = OpenOptions::new().create(true).append(true).open(record) {
        // One write, so that lines of concurrent tests do not mix.
        let _ = file.write_all(format!("{why}\t{test}\n").as_bytes());
    }
}

/// Returns the skipped tests of this run of Cargo by their reason, and deletes the record.
pub fn take_skipped() -> BTreeMap<String, BTreeSet<String>> {
    let mut skipped = BTreeMap::<String, BTreeSet<String>>::new();
    let Some(record) = record() else { return skipped };
    let text = fs::read_to_string(&record).unwrap_or_default();
    for (why, test) in text.lines().filter_map(|line| line.split_once('\t')) {
        skipped.entry(why.to_owned()).or_default().insert(test.to_owned());
    }
    // Deletes the whole directory, which may contain records of interrupted runs.
    let _ = record.parent().map(fs::remove_dir_all);
    skipped
}

/// The file that all test programs of one run share. Its name is the process id of Cargo, their parent.
fn record() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    let profile = program.ancestors().find(|dir| dir.ends_with("build"))?.parent()?;
    Some(profile.join("skipped-tests").join(std::os::unix::process::parent_id().to_string()))
}
