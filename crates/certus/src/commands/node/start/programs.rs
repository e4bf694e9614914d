//! Prepares a worker for other programs: decides who delivers their files, and checks their sockets.

use std::path::{Path, PathBuf};
use std::time::Duration;

use certus_node::programs::{ProgramSpec, Programs};
use certus_node::{NodeOptions, WorkloadSpec};
use certus_pki::{Diagnostic, error_code};

/// How long the start waits for the file system of `publish`.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// Returns what is delivered together. A worker that can write the file of `publish` always does so itself, and runs
/// its command with its own rights: `publish` then stays in `options`.
pub(super) fn of(
    certificates: Vec<ProgramSpec>,
    options: &mut NodeOptions,
    delivery_dir: Option<PathBuf>,
) -> Programs {
    let mut programs = Programs::default();
    programs.plan.certificates = certificates;
    programs.plan.publish =
        options.publish.take_if(|publish| delivery_dir.is_none() || !can_replace(&publish.path));
    programs.delivery_dir = delivery_dir;
    programs.probe = Some(crate::probe::for_checks());
    programs
}

/// Refuses sockets that are unsafe. A missing or read-only directory is a failure of its workload only: the worker
/// reports it, and tries again.
pub(super) fn check_sockets(workloads: &[WorkloadSpec]) -> Result<(), Diagnostic> {
    let mut failures = workloads.iter().filter_map(|workload| workload.check().err());
    failures.find(|why| why.code != error_code::FILE).map_or(Ok(()), Err)
}

/// Returns false also if the file system hangs, so that the worker starts all the same.
fn can_replace(file: &Path) -> bool {
    let (file, (sender, answer)) = (file.to_owned(), std::sync::mpsc::channel());
    std::thread::spawn(move || {
        let file = file.canonicalize().or_else(|_| std::path::absolute(file));
        sender.send(file.is_ok_and(|file| file.parent().is_some_and(certus_os::system::can_write)))
    });
    answer.recv_timeout(ANSWERS_WITHIN).unwrap_or(false)
}
