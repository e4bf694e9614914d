//! The worker's task for the files of other programs: it stages changes, has them delivered, and reports the outcome.
//!
//! One request is open at a time. Changes that come meanwhile are staged, and go into the next one.

mod entry;
mod requests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use certus_os::files::directory::Directory;
use certus_pki::backoff::Backoff;
use certus_pki::{Crl, Diagnostic, error_code, pem};
use certus_runtime::metrics::{Metrics, SideTask};
use certus_runtime::ownership::Ownership;
use certus_tls::Credentials;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::delivery::blocking;
use super::outcome::{Outcome, name_of};
use super::staging::{self, Changes, Staged};
use super::{ProgramSpec, Programs};
use crate::member::dependents::{Dependents, Lists};
use entry::{Attempt, Entry, Progress};
use requests::OpenRequest;

/// Changes within this time are delivered together.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The same for CRLs. Revocations often come in groups, and each change makes the programs reload.
const LISTS_DEBOUNCE: Duration = Duration::from_secs(1);
/// How long a new certificate waits for those of the other new entries, and for the CRL of its issuer.
const GATHER_MAX: Duration = Duration::from_secs(5);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The interval at which a worker that delivers looks whether the files still exist.
const LOOK_INTERVAL: Duration = Duration::from_secs(30);
/// The attempts that wait for the task. An entry waits while the queue is full.
const ATTEMPTS_QUEUED_MAX: usize = 16;

/// The parts of a node that the task uses.
pub(crate) struct Keeper {
    /// The staging directory.
    pub(crate) dir: PathBuf,
    /// The settings at the start. `specs` replaces their entries.
    pub(crate) programs: Programs,
    pub(crate) specs: watch::Receiver<Vec<ProgramSpec>>,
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
    attempts: mpsc::Sender<Attempt>,
    /// The roots as PEM.
    roots: String,
    /// `None` until a program needs the CRLs.
    lists: Option<watch::Receiver<Lists>>,
    /// The newest CRLs that this task has seen.
    crls: Arc<[Crl]>,
    /// True if those are not staged yet.
    has_new_lists: bool,
    has_staged_lists: bool,
    /// The time of the first change that is not staged, and when to stage it.
    changed: Option<(Instant, Instant)>,
    /// When to request the next delivery.
    request_at: Option<Instant>,
    request: Option<OpenRequest>,
    /// The delivery that this process runs.
    running: JoinSet<Result<Outcome, Diagnostic>>,
    /// Why nothing can be staged.
    staging_fault: Option<Diagnostic>,
    /// Why nothing is delivered.
    delivery_fault: Option<Diagnostic>,
    /// The attempts in a row that left something to do.
    failures: u32,
    look_at: Instant,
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
        let mut credentials = self.credentials.clone();
        let mut session = Session {
            keeper: self,
            entries: BTreeMap::new(),
            publish: self.programs.plan.publish.as_ref().map(|spec| Progress::new(name_of(spec))),
            attempts,
            roots: self.roots(),
            lists: None,
            crls: Arc::default(),
            has_new_lists: false,
            has_staged_lists: false,
            changed: None,
            request_at: None,
            request: None,
            running: JoinSet::new(),
            staging_fault: None,
            delivery_fault: None,
            failures: 0,
            look_at: Instant::now() + LOOK_INTERVAL,
        };
        let first = specs.borrow_and_update().clone();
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
                () = sleep_until(step_at) => session.step().await,
                Some(attempt) = attempted.recv() => session.attempted(attempt),
                true = credentials.changed() => session.roots_changed(),
                () = changed(&mut session.lists) => session.lists_changed(),
                Some(Ok(outcome)) = session.running.join_next() => session.finish(outcome),
            }
        }
    }

    fn roots(&self) -> String {
        let current = self.credentials.current();
        current.bundle().roots().iter().map(|root| pem::encode(pem::CERTIFICATE, root.der())).collect()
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

impl Session<'_> {
    /// Applies the entries of a configuration. One whose order has not changed keeps its certificate.
    async fn configure(&mut self, specs: Vec<ProgramSpec>) {
        let keeper = self.keeper;
        let files: Vec<String> = specs.iter().map(staging::file_of).collect();
        self.entries.retain(|file, _| files.contains(file));
        let kept = files.clone();
        // Fails if nothing was ever staged. A key that cannot be removed now is removed next time.
        let _ = keeper.write(move |dir| staging::retain(dir, &kept)).await;
        let dir = keeper.dir.clone();
        let outcome_dir = keeper.outcome_dir();
        let wanted = specs.clone();
        let read = blocking(move || {
            let staged = Directory::open(&dir).ok().map(Staged);
            let stored = |spec| staged.as_ref()?.certified(spec).ok()?;
            let has_lists = staged.as_ref().is_some_and(|staged| matches!(staged.lists(), Ok(Some(_))));
            (wanted.iter().map(stored).collect::<Vec<_>>(), has_lists, Outcome::read(&outcome_dir))
        });
        let Ok((stored, has_lists, last)) = read.await else { return };
        self.has_staged_lists = has_lists;
        for ((file, spec), stored) in files.into_iter().zip(specs).zip(stored) {
            match self.entries.get_mut(&file) {
                Some(entry) => entry.spec = spec,
                None => {
                    let mut entry = Entry::start(keeper, spec, stored, self.attempts.clone());
                    entry.progress.resume(&last);
                    self.entries.insert(file, entry);
                }
            }
        }
        self.publish.iter_mut().for_each(|publish| publish.resume(&last));
        if self.lists.is_none()
            && (self.publish.is_some() || self.entries.values().any(|entry| entry.spec.has_crl))
        {
            self.lists.insert(keeper.dependents.lists()).mark_changed();
        }
        self.note_change(DEBOUNCE);
    }

    fn attempted(&mut self, attempt: Attempt) {
        if self.entries.get_mut(&attempt.file).is_some_and(|entry| entry.attempted(attempt.result)) {
            self.note_change(DEBOUNCE);
        }
    }

    fn roots_changed(&mut self) {
        let roots = self.keeper.roots();
        if roots != self.roots {
            self.roots = roots;
            self.note_change(DEBOUNCE);
        }
    }

    fn lists_changed(&mut self) {
        let Some(Lists { crls, failure }) =
            self.lists.as_mut().map(|lists| lists.borrow_and_update().clone())
        else {
            return;
        };
        if !crls.is_empty() && failure.is_none() {
            self.crls = crls;
            self.has_new_lists = true;
            self.note_change(if self.has_staged_lists { LISTS_DEBOUNCE } else { DEBOUNCE });
        }
    }

    fn note_change(&mut self, debounce: Duration) {
        let now = Instant::now();
        let (since, stage_at) = self.changed.unwrap_or((now, now + debounce));
        self.changed = Some((since, stage_at.min(now + debounce)));
    }

    /// Returns when [`Session::step`] has something to do.
    fn step_at(&self) -> Instant {
        let request_at = self.request.as_ref().map(OpenRequest::poll_at).or(self.request_at);
        self.changed
            .map(|(_, stage_at)| stage_at)
            .into_iter()
            .chain(request_at)
            .fold(self.look_at, Instant::min)
    }

    async fn step(&mut self) {
        let now = Instant::now();
        if let Some((since, _)) = self.changed.filter(|(_, stage_at)| *stage_at <= now) {
            match now < since + GATHER_MAX && !self.is_gathered() {
                true => self.changed = Some((since, now + DEBOUNCE)),
                false => self.stage(since).await,
            }
        }
        if self.look_at <= now {
            self.look_at = now + LOOK_INTERVAL;
            self.look_for_files().await;
        }
        self.drive_request().await;
    }

    /// Returns true if every entry has had an answer, and the CRLs cover the new certificates.
    fn is_gathered(&self) -> bool {
        self.entries.values().all(|entry| entry.is_gathered(&self.crls))
    }

    async fn stage(&mut self, since: Instant) {
        self.changed = None;
        if self.entries.is_empty() && self.publish.is_none() {
            return;
        }
        let entries =
            self.entries.iter().map(|(file, entry)| (file.clone(), entry.unstaged.clone())).collect();
        let changes = Changes {
            entries,
            roots: self.roots.clone(),
            lists: self.has_new_lists.then(|| self.crls.clone()),
        };
        self.staging_fault = self.keeper.write(move |dir| staging::stage(dir, &changes)).await.err();
        if self.staging_fault.is_some() {
            self.changed = Some((since, self.retry_at()));
            return;
        }
        self.has_staged_lists |= std::mem::take(&mut self.has_new_lists);
        for entry in self.entries.values_mut() {
            entry.progress.is_staged |= entry.unstaged.take().is_some();
        }
        self.publish.iter_mut().for_each(|publish| publish.is_staged = self.has_staged_lists);
        // An entry that has failed for long must not slow the first retries for the new files.
        self.failures = 0;
        self.request_at = Some(Instant::now());
    }

    /// Requests a delivery if a file was deleted. A worker that does not deliver may be unable to see the files.
    async fn look_for_files(&mut self) {
        let programs = &self.keeper.programs;
        let delivered = self.entries.values().filter(|entry| entry.progress.is_staged);
        let files = delivered.map(|entry| entry.spec.dir.join(super::writing::CHAIN));
        let published = programs.plan.publish.iter().filter(|_| self.has_staged_lists);
        let files: Vec<PathBuf> = files.chain(published.map(|publish| publish.path.clone())).collect();
        if programs.delivery_dir.is_none()
            && !files.is_empty()
            && blocking(move || files.iter().any(|file| !file.exists())).await == Ok(true)
        {
            self.request_at.get_or_insert_with(Instant::now);
        }
    }

    fn retry_at(&mut self) -> Instant {
        self.failures = self.failures.saturating_add(1);
        Instant::now() + RETRY.pause(self.failures)
    }

    fn progress(&mut self) -> impl Iterator<Item = &mut Progress> {
        self.entries.values_mut().map(|entry| &mut entry.progress).chain(&mut self.publish)
    }

    /// Passes the state of every program on to the managers, the metrics and the log.
    fn report(&mut self) {
        let common = self.staging_fault.as_ref().or(self.delivery_fault.as_ref());
        let outdated = self.lists.as_ref().and_then(|lists| lists.borrow().failure.clone());
        let missing = outdated.as_ref().filter(|_| !self.has_staged_lists);
        for entry in self.entries.values_mut() {
            entry.report(common, missing);
        }
        if let Some(publish) = &mut self.publish {
            let is_failing = publish.report(common, None).is_some() || outdated.is_some();
            publish.is_settled |= is_failing;
            self.keeper.metrics.task_failing(SideTask::Publish, is_failing);
        }
        if self.progress().all(|progress| progress.is_settled) {
            self.keeper.first_files.cancel();
        }
    }
}
