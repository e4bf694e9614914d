//! One delivery: writes what a worker has staged, makes the programs reload, and records the outcome.
//!
//! Paths, owners and commands come from the plan only. It calls no manager, and writes nothing where the worker stages.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use certus_os::files::directory::{Access, Directory};
use certus_os::files::replace::SECRET_MODE;
use certus_os::files::{FileError, data_file, names};
use certus_pki::{Certificate, Diagnostic, Explain, error_code};
use certus_runtime::clock::system_clock;
use tokio::time::{Instant, sleep};

use super::outcome::{Outcome, Record, State, name_of};
use super::reload::{self, Job};
use super::staging::Staged;
use super::writing::{self, Material};
use super::{CheckSpec, Plan, Probe, ProgramSpec, THEN_TIMEOUT, THEN_TIMEOUT_MAX};

/// The longest time of a delivery: that of its commands, and a minute for the files and the checks.
pub(super) const DELIVERY_MAX: Duration = Duration::from_secs(THEN_TIMEOUT_MAX.secs() as u64 + 60);
const LOCK_POLL: Duration = Duration::from_millis(100);
/// The worker's group reads the outcome, which has the output of failed commands.
const OUTCOME_MODE: u32 = 0o640;

/// The places that a delivery uses.
#[derive(Clone)]
pub struct Delivery {
    staging: PathBuf,
    /// The directory of the outcome. `None` in a worker, which keeps it beside what it stages.
    delivery_dir: Option<PathBuf>,
    probe: Option<Probe>,
}

/// A delivery that holds the lock.
struct Locked {
    staged: Staged,
    state_dir: Directory,
    access: Access,
    is_worker: bool,
    _lock: File,
}

impl Delivery {
    /// Creates the delivery of `certus deliver`, for the worker with this data directory.
    pub fn new(data_dir: &Path, delivery_dir: &Path, probe: Probe) -> Delivery {
        let staging = data_dir.join(names::PROGRAMS);
        Delivery { staging, delivery_dir: Some(delivery_dir.to_owned()), probe: Some(probe) }
    }

    pub(super) fn in_worker(staging: PathBuf, probe: Option<Probe>) -> Delivery {
        Delivery { staging, delivery_dir: None, probe }
    }

    /// Delivers. If `plan` is an error, only records it for the worker.
    ///
    /// # Errors
    /// Nothing could be delivered or recorded. The failures of single entries are in the outcome.
    pub async fn run(self, plan: Result<Plan, Diagnostic>) -> Result<Outcome, Diagnostic> {
        let locked = Arc::new(self.lock().await?);
        let writer = locked.clone();
        let (mut outcome, mut jobs) = blocking(move || writer.write(plan)).await??;
        reload::run(&mut jobs, self.probe.as_ref()).await;
        outcome.records.extend(jobs.into_iter().map(|job| (job.name, job.record)));
        outcome.is_finished = true;
        blocking(move || outcome.save(&locked.state_dir, locked.access).map(|()| outcome)).await?
    }

    /// Waits until no other delivery runs.
    async fn lock(&self) -> Result<Locked, Diagnostic> {
        let begin = Instant::now();
        while begin.elapsed() < DELIVERY_MAX {
            let delivery = self.clone();
            if let Some(locked) = blocking(move || delivery.try_lock()).await?? {
                return Ok(locked);
            }
            sleep(LOCK_POLL).await;
        }
        Err(Diagnostic::new(error_code::DIRECTORY_IN_USE, "another delivery does not end").hint("stop it"))
    }

    fn try_lock(&self) -> Result<Option<Locked>, Diagnostic> {
        let is_worker = self.delivery_dir.is_none();
        let staged = if is_worker { Directory::open(&self.staging) } else { Directory::walk(&self.staging) };
        let no_staging = |error| {
            let hint = "start a worker with `certificates` or `publish` first, and give its --data-dir";
            FileError::io("open", &self.staging, error).explain().hint(hint)
        };
        let staged = staged.map_err(no_staging)?;
        let group = staged.metadata().map_err(no_staging)?.gid();
        let path = self.delivery_dir.as_ref().unwrap_or(&self.staging);
        let unusable = |error| {
            let hint = "run it as root, with a --delivery-dir that only root can change";
            let why = FileError::io("use", path, error).explain();
            if is_worker { why } else { why.hint(hint) }
        };
        let trusted = || {
            Directory::make(path)?;
            let dir = Directory::walk(path)?;
            dir.check_trusted().map(|()| dir)
        };
        let state_dir = if is_worker { Directory::open(path) } else { trusted() }.map_err(unusable)?;
        let access = match is_worker {
            true => Access::mode(SECRET_MODE),
            false => Access { mode: OUTCOME_MODE, owner: None, group: Some(group) },
        };
        let lock = data_file::open_own(&path.join(names::LOCK)).map_err(unusable)?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(Locked { staged: Staged(staged), state_dir, access, is_worker, _lock: lock })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(unusable(error)),
        }
    }
}

impl Locked {
    /// Writes all files, and records that. Also returns the programs that have their files.
    fn write(&self, plan: Result<Plan, Diagnostic>) -> Result<(Outcome, Vec<Job>), Diagnostic> {
        let mut last = Outcome::read(self.state_dir.path());
        // The request is read first, so all that was staged before it is delivered.
        let request = self.staged.request()?.unwrap_or_default();
        let mut outcome = Outcome { request: request.id, ..Outcome::default() };
        let plan = match plan {
            Ok(plan) => plan,
            Err(why) => {
                let failure = Some(why.clone().into());
                let failed = Outcome { is_finished: true, failure, records: last.records, ..outcome };
                return failed.save(&self.state_dir, self.access).and(Err(why));
            }
        };
        let roots = self.staged.roots();
        let lists = self.staged.lists();
        let mut jobs = Vec::new();
        let mut add = |name: String, write: &dyn Fn(&mut Job) -> Result<bool, Diagnostic>| {
            let record = last.records.remove(&name).unwrap_or_default();
            let mut job = Job { name, record, then: None, check: None, roots: None };
            let written = write(&mut job);
            if written != Ok(true) {
                job.record.set(
                    if written.is_ok() { State::Unstaged } else { State::Failed },
                    written.clone().err(),
                );
            }
            outcome.records.insert(job.name.clone(), job.record.clone());
            jobs.extend((written == Ok(true)).then_some(job));
        };
        for spec in &plan.certificates {
            add(spec.name(), &|job| self.write_entry(spec, &roots, &lists, job));
        }
        if let Some(spec) = plan.publish.as_ref().filter(|_| request.publish) {
            add(name_of(spec), &|job| {
                let Some(lists) = lists.as_ref().map_err(Clone::clone)? else { return Ok(false) };
                writing::lists(&spec.path, lists, self.is_worker, &mut job.record)?;
                job.then = spec.then.clone().map(|then| (then, THEN_TIMEOUT));
                Ok(true)
            });
        }
        outcome.save(&self.state_dir, self.access)?;
        Ok((outcome, jobs))
    }

    /// Writes the files of an entry, and completes its job. Returns false if nothing is staged for it.
    fn write_entry(
        &self,
        spec: &ProgramSpec,
        roots: &Result<Option<Vec<Certificate>>, Diagnostic>,
        lists: &Result<Option<String>, Diagnostic>,
        job: &mut Job,
    ) -> Result<bool, Diagnostic> {
        let Some(certified) = self.staged.certified(spec)? else { return Ok(false) };
        let Some(roots) = roots.as_ref().map_err(Clone::clone)? else { return Ok(false) };
        let lists = if spec.has_crl { lists.as_ref().map_err(Clone::clone)?.as_deref() } else { None };
        let is_first = job.record.content.is_none();
        writing::entry(
            spec,
            &Material { certified: &certified, roots, lists },
            self.is_worker,
            &mut job.record,
        )?;
        note_first(&mut job.record, is_first, certified.leaf.serial.to_string());
        job.then = spec.then.clone().map(|then| (then, spec.then_timeout));
        job.check = spec
            .check
            .clone()
            .map(|check| (CheckSpec { key_type: spec.key_type, ..check }, certified.leaf.fingerprint()));
        job.roots = Some(roots.iter().map(|root| root.key_hash().to_string()).collect());
        Ok(true)
    }
}

/// Records an entry's first certificate, and forgets it when the second one comes.
fn note_first(record: &mut Record, is_first: bool, serial: String) {
    record.first.take_if(|(first, _)| *first != serial);
    if is_first {
        record.first = Some((serial, system_clock()().secs()));
    }
}

/// Runs work that blocks.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Diagnostic> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Diagnostic::new(error_code::UNAVAILABLE, "the delivery was interrupted"))
}
