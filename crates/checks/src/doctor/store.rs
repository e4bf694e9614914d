//! Checks that the stores of this machine's managers can be opened.
//!
//! Changes and locks nothing. The store of a running manager is skipped.

use certus_pki::Explain;
use certus_raft::storage::Storage;

use super::machine::store_of;
use super::process::Process;
use super::{Check, Targets, failure};

pub(super) fn check(targets: &Targets, running: &[Process]) -> Check {
    let mut seen = Vec::new();
    let mut findings = Vec::new();
    for data_dir in targets.data_dirs.iter().filter(|dir| certus_server::has_manager(dir)) {
        let shown = data_dir.display();
        if running.iter().any(|process| process.data_dir == *data_dir) {
            seen.push(format!("the store of {shown} is in use"));
            continue;
        }
        match Storage::check_integrity(&store_of(data_dir)) {
            Ok(()) => seen.push(format!("the store of {shown} can be opened")),
            Err(error) => findings.push(failure(error.explain().fact("directory", shown))),
        }
    }
    if seen.is_empty() && findings.is_empty() {
        return Check::skipped("store", "there is no data directory of a manager");
    }
    Check::of("store", seen.join("; "), findings)
}
