//! The files that a worker keeps for other programs: the start of their task, and changes of the entries.

use std::path::{Path, PathBuf};
use std::time::Duration;

use certus_node_proxy::running::Proxy;
use certus_os::files::names::{PROGRAMS, PUBLISH};
use certus_pki::{Diagnostic, error_code};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Node;
use crate::crl_file::CrlFileSpec;
use crate::member::credential_task::State;
use crate::member::dependents::Dependents;
use crate::programs::{Keeper, Probe, ProgramSpec, Programs, SshSpec};

/// The longest time for which a worker is not ready because programs lack their first files.
const FIRST_FILES_MAX: Duration = Duration::from_secs(30);

/// How long the start waits for the file system of `publish`.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// Returns what is delivered together. A worker that can write the file of `publish` always does so itself, and runs
/// its command with its own rights: `publish` then stays where it is.
pub(super) fn of(
    certificates: Vec<ProgramSpec>,
    publish: &mut Option<CrlFileSpec>,
    delivery: Option<(Option<PathBuf>, Probe)>,
) -> Programs {
    let mut programs = Programs::default();
    programs.plan.certificates = certificates;
    if let Some((dir, probe)) = delivery {
        programs.plan.publish = publish.take_if(|publish| dir.is_none() || !can_replace(&publish.path));
        programs.delivery_dir = dir;
        programs.probe = Some(probe);
    }
    programs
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

/// Returns why a worker that starts with these programs is not ready yet.
pub(super) fn awaited(programs: &Programs) -> Option<Diagnostic> {
    let has_files = !programs.plan.certificates.is_empty() || programs.plan.publish.is_some();
    has_files.then(|| Diagnostic::new(error_code::DELIVERY, "applications do not have their first files yet"))
}

impl Node {
    /// Replaces the entries of `certificates`. The files of a removed entry stay. No effect for an agent.
    #[doc(hidden)]
    pub fn set_certificates(&self, specs: Vec<ProgramSpec>) {
        if let Some(member) = &self.member {
            member.certificates.send_replace(specs);
        }
    }

    /// Replaces the section `ssh`. Returns how many sessions that cuts.
    pub(super) fn set_ssh(&self, proxy: &Proxy, spec: Option<SshSpec>) -> usize {
        let Some(member) = &self.member else { return 0 };
        let cut = proxy.ssh().set(spec.as_ref().map(|spec| (spec.users.clone(), spec.lifecycle)));
        member.ssh.send_replace(spec);
        cut
    }

    /// Waits until other programs have their first files, or the worker has reported why they do not.
    #[doc(hidden)]
    #[certus_runtime::boxed]
    pub async fn first_files(&self) {
        if let Some(member) = &self.member {
            // Fails only if the credential task has ended, which `Node::failed` reports.
            let _ = member.state.clone().wait_for(|state| state.awaited.is_none()).await;
        }
    }

    /// Starts the tasks. The worker itself delivers `own_publish`, also if `certus deliver` delivers `programs`.
    pub(super) fn keep_programs(
        &self,
        data_dir: &Path,
        programs: Programs,
        own_publish: Option<CrlFileSpec>,
        dependents: &Dependents,
        state: watch::Sender<State>,
    ) {
        let Some(member) = &self.member else { return };
        let start = |dir: &str, programs: Programs, specs, ssh| {
            let first_files = CancellationToken::new();
            let keeper = Keeper {
                dir: data_dir.join(dir),
                programs,
                specs,
                ssh,
                section: dependents.section(),
                dependents: dependents.clone(),
                credentials: self.credentials.clone(),
                ownership: self.handover.ownership.clone(),
                metrics: self.metrics.clone(),
                first_files: first_files.clone(),
            };
            self.tasks.spawn(keeper.run(self.stop.clone()));
            first_files
        };
        if own_publish.is_some() {
            let mut programs = Programs::default();
            programs.plan.publish = own_publish;
            start(PUBLISH, programs, watch::channel(Vec::new()).1, watch::channel(None).1);
        }
        let first_files = start(PROGRAMS, programs, member.certificates.subscribe(), member.ssh.subscribe());
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(tokio::time::timeout(FIRST_FILES_MAX, first_files.cancelled())).await;
            state.send_if_modified(|state| state.awaited.take().is_some());
        });
    }
}
