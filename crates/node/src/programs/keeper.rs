//! The worker's task for the files of other programs: it stages changes, has them delivered, and reports the outcome.
//!
//! A new request replaces the open one, so no change waits for the commands of an earlier one.

mod entry;
mod requests;
mod ssh;
mod urgency;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use certus_os::files::directory::Directory;
use certus_pki::backoff::Backoff;
use certus_pki::{Certificate, Crl, Diagnostic, error_code, pem};
use certus_runtime::clock::jitter;
use certus_runtime::metrics::{Metrics, SideTask};
use certus_runtime::ownership::Ownership;
use certus_tls::Credentials;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::delivery::blocking;
use super::outcome::{Outcome, name_of};
use super::staging::{self, Changes, Source, Staged};
use super::{Plan, ProgramSpec, Programs, SshSpec};
use crate::member::dependents::{Dependents, Lists, Reporter};
use entry::{Attempt, Entry, Progress};
use requests::OpenRequest;
use ssh::SshHost;
use urgency::{DEBOUNCE, Urgency};

/// How long a change waits for the certificates of new entries, and for the CRLs of new CAs.
const GATHER_MAX: Duration = Duration::from_secs(5);
/// The longest time between two deliveries. Each restores damaged files, and runs the checks.
const DELIVERY_INTERVAL: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), DELIVERY_INTERVAL);
/// The attempts that wait for the task. An entry waits while the queue is full.
const ATTEMPTS_QUEUED_MAX: usize = 16;

/// The parts of a node that the task uses.
pub(crate) struct Keeper {
    /// The staging directory.
    pub(crate) dir: PathBuf,
    /// The settings at the start. `specs` replaces their entries.
    pub(crate) programs: Programs,
    pub(crate) specs: watch::Receiver<Vec<ProgramSpec>>,
    pub(crate) ssh: watch::Receiver<Option<SshSpec>>,
    /// Complete while all entries are in the report to the managers.
    pub(crate) section: Reporter,
    pub(crate) dependents: Dependents,
    pub(crate) credentials: Credentials,
    pub(crate) ownership: Ownership,
    pub(crate) metrics: Metrics,
    /// Cancelled once every program has files, or a reason why it has none.
    pub(crate) first_files: CancellationToken,
}

/// The state of the task while this process owns the data directory.
struct Session<'a> {
    keeper: &'a Keeper,
    /// By the name of their staged file.
    entries: BTreeMap<String, Entry>,
    publish: Option<Progress>,
    ssh: Option<SshHost>,
    attempts: mpsc::Sender<Attempt>,
    /// The plan of a worker that delivers.
    plan: watch::Sender<Plan>,
    roots: Vec<Certificate>,
    /// The roots of an adopted CA, as PEM.
    adopted: String,
    /// The key identifiers of the roots that are not staged yet.
    new_roots: Vec<Vec<u8>>,
    /// The number of distrusted issuers. It grows with a compromise.
    distrusted: usize,
    /// `None` until a program needs the CRLs.
    lists: Option<watch::Receiver<Lists>>,
    /// The newest CRLs that this task has seen.
    crls: Arc<[Crl]>,
    staged_crls: Arc<[Crl]>,
    /// This worker's place among those that get the next planned change.
    jitter: u8,
    /// True if a revocation is not staged yet.
    has_revocation: bool,
    /// The time of the first change that is not staged, and when to stage it.
    changed: Option<(Instant, Instant)>,
    /// When to request the next delivery.
    request_at: Instant,
    request: Option<OpenRequest>,
    /// The delivery that this process runs.
    running: JoinSet<Result<Outcome, Diagnostic>>,
    /// Why nothing can be staged.
    staging_fault: Option<Diagnostic>,
    /// Why nothing is delivered.
    delivery_fault: Option<Diagnostic>,
    /// The attempts in a row that left something to do.
    failures: u32,
}

impl Keeper {
    /// Runs until the node stops. Pauses while another process has the data directory.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let run = async {
            loop {
                self.ownership.wait_for(false).await;
                tokio::select! {
                    () = self.ownership.wait_for(true) => {}
                    () = self.follow() => {}
                }
            }
        };
        stop.run_until_cancelled(run).await;
    }

    async fn follow(&self) {
        let (attempts, mut attempted) = mpsc::channel(ATTEMPTS_QUEUED_MAX);
        let mut specs = self.specs.clone();
        let mut ssh = self.ssh.clone();
        let mut credentials = self.credentials.clone();
        let mut session = Session {
            keeper: self,
            entries: BTreeMap::new(),
            publish: self.programs.plan.publish.as_ref().map(|spec| {
                let reporter = Arc::new(self.dependents.reporter(name_of(spec)));
                Progress::new(name_of(spec), reporter, true)
            }),
            ssh: None,
            attempts,
            plan: watch::Sender::new(self.programs.plan.clone()),
            roots: self.roots(),
            adopted: self.adopted(),
            new_roots: Vec::new(),
            distrusted: self.distrusted(),
            lists: None,
            crls: Arc::default(),
            staged_crls: Arc::default(),
            jitter: jitter(),
            has_revocation: false,
            changed: None,
            request_at: Instant::now() + DELIVERY_INTERVAL,
            request: None,
            running: JoinSet::new(),
            staging_fault: None,
            delivery_fault: None,
            failures: 0,
        };
        let first = specs.borrow_and_update().clone();
        session.configure_ssh(ssh.borrow_and_update().clone());
        session.configure(first).await;
        loop {
            session.report();
            let step_at = session.step_at();
            tokio::select! {
                biased;
                Ok(()) = specs.changed() => {
                    let specs = specs.borrow_and_update().clone();
                    session.configure(specs).await;
                }
                Ok(()) = ssh.changed() => session.configure_ssh(ssh.borrow_and_update().clone()),
                () = sleep_until(step_at) => session.step().await,
                Some(attempt) = attempted.recv() => session.attempted(attempt),
                true = credentials.changed() => {
                    session.roots_changed();
                    session.identity_changed();
                }
                () = changed(&mut session.lists) => session.lists_changed(),
                Some(Ok(outcome)) = session.running.join_next() => session.delivered(outcome),
            }
        }
    }

    fn roots(&self) -> Vec<Certificate> {
        let current = self.credentials.current();
        current.bundle().roots().iter().filter_map(|root| Certificate::from_der(root.der()).ok()).collect()
    }

    fn adopted(&self) -> String {
        self.credentials
            .current()
            .bundle()
            .adopted()
            .iter()
            .map(|root| pem::encode(pem::CERTIFICATE, root.der()))
            .collect()
    }

    fn distrusted(&self) -> usize {
        self.credentials.current().bundle().distrusted().len()
    }

    fn outcome_dir(&self) -> PathBuf {
        self.programs.delivery_dir.as_ref().unwrap_or(&self.dir).clone()
    }

    /// Changes the staging directory, unless another process has it.
    async fn write(
        &self,
        write: impl FnOnce(&std::path::Path) -> Result<(), Diagnostic> + Send + 'static,
    ) -> Result<(), Diagnostic> {
        let dir = self.dir.clone();
        let ownership = self.ownership.clone();
        let written = blocking(move || ownership.write(|| write(&dir))).await?;
        written.unwrap_or_else(|| {
            Err(Diagnostic::new(error_code::DIRECTORY_IN_USE, "another process takes over"))
        })
    }
}

async fn changed(lists: &mut Option<watch::Receiver<Lists>>) {
    if let Some(lists) = lists
        && lists.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.keeper.section.set_complete(false);
    }
}

impl Session<'_> {
    /// Applies the entries of a configuration. One whose order has not changed keeps its certificate.
    async fn configure(&mut self, specs: Vec<ProgramSpec>) {
        let keeper = self.keeper;
        let files: Vec<String> = specs.iter().map(staging::file_of).collect();
        keeper.section.set_complete(false);
        self.plan.send_modify(|plan| plan.certificates.clone_from(&specs));
        let dir = keeper.dir.clone();
        let outcome_dir = keeper.outcome_dir();
        let wanted = specs.clone();
        let read = blocking(move || {
            let staged = Directory::open(&dir).ok().map(Staged);
            let stored = |spec| staged.as_ref()?.certified(&Source::of(spec)).ok()?;
            let crls = staged.as_ref().and_then(|staged| staged.lists().ok()?).unwrap_or_default();
            (wanted.iter().map(stored).collect::<Vec<_>>(), crls, Outcome::read(&outcome_dir))
        });
        let Ok((stored, crls, last)) = read.await else { return };
        self.staged_crls = crls.into();
        keeper.dependents.note_staged(&self.staged_crls);
        // A changed entry stays in the report until its successor is there.
        let mut former = std::mem::take(&mut self.entries);
        for ((file, spec), stored) in files.into_iter().zip(specs).zip(stored) {
            let start = || Entry::start(keeper, &spec, stored, &last, self.attempts.clone());
            let mut entry = former.remove(&file).unwrap_or_else(start);
            entry.progress.has_lists = spec.has_crl;
            self.entries.insert(file, entry);
        }
        self.progress().for_each(|progress| progress.resume(&last));
        self.report();
        drop(former);
        self.remove_unused_keys().await;
        keeper.section.set_complete(true);
        if self.lists.is_none() && self.progress().any(|progress| progress.has_lists) {
            self.lists.insert(keeper.dependents.lists()).mark_changed();
        }
        self.note_change(Urgency::Prompt);
    }

    async fn remove_unused_keys(&mut self) {
        let former = self.entries.values().filter_map(|entry| entry.former_file.as_ref());
        let kept: Vec<String> = self.entries.keys().chain(former).cloned().collect();
        // Fails if nothing was ever staged. A key that cannot be removed now is removed next time.
        let _ = self.keeper.write(move |dir| staging::retain(dir, &kept)).await;
    }

    fn attempted(&mut self, attempt: Attempt) {
        let entry = self.entries.get_mut(&attempt.file);
        if let Some(urgency) =
            entry.and_then(|entry| entry.attempted(attempt.result, &self.keeper.credentials))
        {
            self.note_change(urgency);
        }
    }

    fn roots_changed(&mut self) {
        let roots = self.keeper.roots();
        let distrusted = self.keeper.distrusted();
        let is_compromise = distrusted > std::mem::replace(&mut self.distrusted, distrusted);
        let adopted = self.keeper.adopted();
        if adopted != self.adopted {
            self.adopted = adopted;
            self.note_change(Urgency::Revocation);
        }
        if roots != self.roots {
            let added = roots.iter().filter(|root| !self.roots.contains(root));
            self.new_roots.extend(added.filter_map(|root| root.subject_key_id.clone()));
            self.roots = roots;
            self.note_change(if is_compromise { Urgency::Revocation } else { Urgency::Planned });
        }
    }

    fn lists_changed(&mut self) {
        if let Some(lists) = &mut self.lists {
            self.crls = lists.borrow_and_update().crls.clone();
        }
        if let Some(urgency) = self.lists_urgency() {
            self.note_change(urgency);
        }
    }

    fn lists_urgency(&self) -> Option<Urgency> {
        Urgency::of_lists(&self.staged_crls, &self.crls, self.keeper.credentials.now(), self.jitter)
    }

    fn note_change(&mut self, urgency: Urgency) {
        let now = Instant::now();
        let due = now + urgency.delay(self.jitter);
        let (since, stage_at) = self.changed.unwrap_or((now, due));
        self.changed = Some((since, stage_at.min(due)));
        self.has_revocation |= urgency == Urgency::Revocation;
    }

    /// Returns when [`Session::step`] has something to do.
    fn step_at(&self) -> Instant {
        let poll_at = self.request.as_ref().map(OpenRequest::poll_at);
        self.changed
            .map(|(_, stage_at)| stage_at)
            .into_iter()
            .chain(poll_at)
            .fold(self.request_at, Instant::min)
    }

    async fn step(&mut self) {
        let now = Instant::now();
        if self.request_at <= now {
            // The staged CRLs may have become too old.
            self.lists_changed();
        }
        if let Some((since, _)) = self.changed.filter(|(_, stage_at)| *stage_at <= now) {
            match self.has_revocation || since + GATHER_MAX <= now || self.is_gathered() {
                true => self.stage(since).await,
                false => self.changed = Some((since, now + DEBOUNCE)),
            }
        }
        self.drive_request().await;
    }

    /// Returns true if every entry has had an answer, and the CRLs cover the new roots and certificates.
    fn is_gathered(&self) -> bool {
        let has_list =
            |root: &Vec<u8>| self.crls.iter().any(|crl| crl.authority_key_id.as_ref() == Some(root));
        (self.lists.is_none() || self.new_roots.iter().all(has_list))
            && self.entries.values().all(|entry| entry.is_gathered(&self.crls))
    }

    async fn stage(&mut self, since: Instant) {
        self.changed = None;
        self.has_revocation = false;
        self.new_roots.clear();
        if self.entries.is_empty() && self.publish.is_none() {
            return;
        }
        let entries =
            self.entries.iter().map(|(file, entry)| (file.clone(), entry.unstaged.clone())).collect();
        let has_new_lists = self.lists_urgency().is_some();
        let changes = Changes {
            entries,
            roots: self.roots.iter().map(Certificate::to_pem).collect(),
            adopted: self.adopted.clone(),
            lists: has_new_lists.then(|| self.crls.clone()),
        };
        self.staging_fault = self.keeper.write(move |dir| staging::stage(dir, &changes)).await.err();
        if self.staging_fault.is_some() {
            self.changed = Some((since, self.retry_at()));
            return;
        }
        if has_new_lists {
            self.staged_crls = self.crls.clone();
            self.jitter = jitter();
        }
        for entry in self.entries.values_mut() {
            if entry.unstaged.take().is_some() {
                entry.progress.is_staged = true;
                entry.former_file = None;
            }
        }
        self.remove_unused_keys().await;
        self.publish.iter_mut().for_each(|publish| publish.is_staged = !self.staged_crls.is_empty());
        // An entry that has failed for long must not slow the first retries for the new files.
        self.failures = 0;
        self.request_at = Instant::now();
    }

    fn retry_at(&mut self) -> Instant {
        self.failures = self.failures.saturating_add(1);
        Instant::now() + RETRY.pause(self.failures)
    }

    fn progress(&mut self) -> impl Iterator<Item = &mut Progress> {
        let ssh = self.ssh.iter_mut().map(|host| &mut host.progress);
        self.entries.values_mut().map(|entry| &mut entry.progress).chain(&mut self.publish).chain(ssh)
    }

    /// Passes the state of every program on to the managers, the metrics and the log.
    fn report(&mut self) {
        let common = self.staging_fault.as_ref().or(self.delivery_fault.as_ref());
        let outdated = self.lists.as_ref().and_then(|lists| lists.borrow().failure.clone());
        let missing = outdated.as_ref().filter(|_| self.staged_crls.is_empty());
        for entry in self.entries.values_mut() {
            entry.progress.report(common, missing);
        }
        if let Some(publish) = &mut self.publish {
            let is_failing = publish.report(common, missing) || outdated.is_some();
            publish.is_settled |= is_failing;
            self.keeper.metrics.task_failing(SideTask::Publish, is_failing);
        }
        if let Some(SshHost { progress, fault, .. }) = &mut self.ssh {
            progress.report(fault.as_ref().or(common), None);
        }
        if self.progress().all(|progress| progress.is_settled) {
            self.keeper.first_files.cancel();
        }
    }
}
