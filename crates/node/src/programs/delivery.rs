//! One delivery: writes what a worker has staged, makes the programs reload, and records the outcome.
//! While writes, commands or checks run, it also serves each new request.
//!
//! Paths, owners and commands come from the plan only. It calls no manager, and writes nothing where the worker stages.

mod trust;

use std::fs::{File, TryLockError};
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use certus_os::files::directory::{Access, Directory};
use certus_os::files::replace::SECRET_MODE;
use certus_os::files::{FileError, data_file, names};
use certus_pki::{Diagnostic, Explain, Lifetime, error_code};
use tokio::time::{Instant, sleep};

use self::trust::{Lists, Trust};
use super::job::Job;
use super::outcome::{Files, Leaf, Outcome, name_of};
use super::reload::Reloads;
use super::ssh_host;
use super::staging::{Source, Staged};
use super::writes::{Permit, Write, Writes, interrupted};
use super::writing::{self, Material};
use super::{CheckSpec, Plan, Probe, ProgramSpec, THEN_TIMEOUT, THEN_TIMEOUT_MAX};

/// The longest wait for another delivery: the time of a command, and a minute for the files and the checks.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(THEN_TIMEOUT_MAX.secs() as u64 + 60);
/// The interval at which a delivery looks for results, and for a new request.
const POLL: Duration = Duration::from_millis(50);
const LOCK_TOLD_AFTER: Duration = Duration::from_secs(3);
const LOCK_POLL: Duration = Duration::from_millis(100);
/// How long a delivery goes on without a saved outcome, and so the shortest time until its commands run again.
const UNSAVED_MAX: Duration = Duration::from_secs(600);
const SAVES_APART: Duration = Duration::from_millis(500);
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

    /// Delivers. Calls `plan` for each request, with the locked directory of the outcome; it may block. If it
    /// fails, only records that for the worker.
    ///
    /// # Errors
    /// Nothing could be delivered or recorded. The failures of single entries are in the outcome.
    pub async fn run(
        self,
        plan: impl Fn(&Directory) -> Result<Plan, Diagnostic> + Send + Sync + 'static,
    ) -> Result<Outcome, Diagnostic> {
        let locked = Arc::new(self.lock().await?);
        let plan = Arc::new(plan);
        let mut writes = Writes::default();
        let mut reloads = Reloads::new(self.probe);
        let mut outcome = locked.with(|locked| Outcome::read(locked.state_dir.path())).await?;
        let mut unsaved_since = None;
        let mut is_first = true;
        loop {
            let is_due = std::mem::take(&mut writes.has_stale_write);
            // The request is read first, so all that was staged before it is delivered.
            let request = match locked.with(|locked| locked.staged.request()).await? {
                request if std::mem::take(&mut is_first) => Some(request?.unwrap_or_default()),
                request => request.ok().flatten().filter(|request| is_due || request.id != outcome.request),
            };
            let mut has_news = request.is_some();
            if let Some(request) = request {
                let plan = plan.clone();
                let planned = move |locked: &Arc<Locked>| {
                    plan(&locked.state_dir).map(|plan| locked.writes(plan, request.publish))
                };
                let started = locked.with(planned).await?.map(|all| writes.start(all, &mut outcome.records));
                outcome.request = request.id;
                outcome.failure = started.err().map(Into::into);
            }
            let written = writes.advance(&mut outcome.records);
            has_news |= !written.is_empty();
            reloads.set(written);
            has_news |= reloads.advance(&mut outcome.records, &writes.awaited_by());
            has_news |= writes.mark(&mut outcome.records);
            outcome.is_finished = writes.is_finished() && reloads.is_finished();
            if outcome.is_finished {
                match locked.save(&outcome).await {
                    Ok(()) => return outcome.failure.as_ref().map(Explain::explain).map_or(Ok(outcome), Err),
                    Err(why) => stay_unsaved(why, &outcome, &mut unsaved_since).await?,
                }
            } else if has_news {
                // A failure must not stop the commands. The last save reports it.
                let _ = locked.save(&outcome).await;
            }
            sleep(POLL).await;
        }
    }

    /// Waits until no other delivery runs.
    async fn lock(&self) -> Result<Locked, Diagnostic> {
        let begin = Instant::now();
        let mut has_told = false;
        while begin.elapsed() < LOCK_WAIT_MAX {
            let delivery = self.clone();
            if let Some(locked) = blocking(move || delivery.try_lock(has_told)).await?? {
                return Ok(locked);
            }
            if begin.elapsed() > LOCK_TOLD_AFTER && !std::mem::replace(&mut has_told, true) {
                tracing::warn!("waiting for another delivery, whose commands or writes still run");
            }
            sleep(LOCK_POLL).await;
        }
        Err(Diagnostic::new(error_code::DIRECTORY_IN_USE, "another delivery does not finish").hint("stop it"))
    }

    /// `has_waited` is true if the holder of the lock has had time to write its process id there.
    fn try_lock(&self, has_waited: bool) -> Result<Option<Locked>, Diagnostic> {
        let is_worker = self.delivery_dir.is_none();
        let staged = if is_worker { Directory::open(&self.staging) } else { Directory::walk(&self.staging) };
        let no_staging = |error| {
            let hint =
                "start a worker with `certificates`, `publish` or `ssh` first, and give its --data-dir";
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
            Ok(()) => {
                // A full disk must not stop the delivery.
                let _ = lock.write_all_at(format!("{:10}", std::process::id()).as_bytes(), 0);
                Ok(Some(Locked { staged: Staged(staged), state_dir, access, is_worker, _lock: lock }))
            }
            Err(TryLockError::WouldBlock) if has_waited && is_of_ended_process(&lock) => {
                state_dir.remove(names::LOCK).map(|()| None).map_err(unusable)
            }
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(unusable(error)),
        }
    }
}

impl Locked {
    async fn with<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Arc<Locked>) -> T + Send + 'static,
    ) -> Result<T, Diagnostic> {
        let locked = self.clone();
        blocking(move || work(&locked)).await
    }

    async fn save(self: &Arc<Self>, outcome: &Outcome) -> Result<(), Diagnostic> {
        let outcome = outcome.clone();
        self.with(move |locked| outcome.save(&locked.state_dir, locked.access)).await?
    }

    /// Reads the roots and CRLs, and returns the write of each entry.
    fn writes(self: &Arc<Self>, plan: Plan, has_publish: bool) -> Vec<Write> {
        let trust = Arc::new(Trust::read(&self.staged));
        let mut writes = Vec::new();
        for spec in plan.certificates {
            let (locked, trust, name) = (self.clone(), trust.clone(), spec.name());
            let then = spec.then.clone();
            let work = move |files: &mut Files, permit: &Permit| {
                let written = locked.write_entry(&spec, &trust, permit, files);
                permit.check_wanted()?;
                written.or_else(|fault| write_trust(&spec, &trust, files, fault).map(Some))
            };
            writes.push(Write { name, then, work: Box::new(work) });
        }
        if let Some(spec) = plan.publish.filter(|_| has_publish) {
            let (locked, name, then) = (self.clone(), name_of(&spec), spec.then.clone());
            let work = move |files: &mut Files, _: &Permit| {
                let Some(lists) = trust.lists.as_ref().map_err(Clone::clone)? else { return Ok(None) };
                writing::lists(&spec.path, &lists.pem, locked.is_worker, files)?;
                Ok(Some(job(spec.then, THEN_TIMEOUT, Some(lists))))
            };
            writes.push(Write { name, then, work: Box::new(work) });
        }
        if let Some(spec) = plan.ssh {
            let locked = self.clone();
            let work = move |files: &mut Files, _: &Permit| {
                Ok(ssh_host::install(&spec, &locked.staged, files)?.then(Job::default))
            };
            writes.push(Write { name: ssh_host::NAME.to_owned(), then: None, work: Box::new(work) });
        }
        writes
    }

    /// Writes the files of an entry. Returns `None` if nothing is staged for it.
    fn write_entry(
        &self,
        spec: &ProgramSpec,
        trust: &Trust,
        permit: &Permit,
        files: &mut Files,
    ) -> Result<Option<Job>, Diagnostic> {
        let sources = [Source::of(spec)].into_iter().chain(files.source.clone());
        let mut staged =
            sources.filter_map(|source| Some((self.staged.certified(&source).transpose()?, source)));
        let Some((certified, source)) = staged.next() else { return Ok(None) };
        let certified = certified?;
        if !source.may_serve(spec) {
            let why = Diagnostic::new(error_code::DELIVERY, "the changed entry has no certificate yet");
            return Err(why.hint("reload the worker; its log says why it gets none"));
        }
        let Some(roots) = trust.roots.as_ref().map_err(Clone::clone)? else { return Ok(None) };
        let lists = if spec.has_crl { trust.lists.as_ref().map_err(Clone::clone)?.as_ref() } else { None };
        let all_roots = [roots.clone(), trust.adopted_for(spec)?].concat();
        let material = Material {
            certified: &certified,
            roots: &all_roots,
            lists: lists.map(|lists| lists.pem.as_str()),
        };
        writing::entry(spec, &material, self.is_worker, permit, files)?;
        files.source = Some(source);
        let key_type = certified.leaf.public_key.key_type();
        Ok(Some(Job {
            check: spec.check.clone().map(|check| CheckSpec { key_type, ..check }),
            leaf: Leaf::of(&certified.chain),
            roots: Some(roots.iter().map(|root| root.key_hash().to_string()).collect()),
            ..job(spec.then.clone(), spec.then_timeout, lists)
        }))
    }
}

/// Returns true if the process in a lock file has ended. A write that cannot be killed keeps its lock.
fn is_of_ended_process(lock: &File) -> bool {
    let mut text = String::new();
    let pid = lock.take(16).read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok());
    pid.is_some_and(certus_os::system::is_zombie)
}

/// Writes only the roots and CRLs of an entry that has this `fault`.
fn write_trust(
    spec: &ProgramSpec,
    trust: &Trust,
    files: &mut Files,
    fault: Diagnostic,
) -> Result<Job, Diagnostic> {
    let (Ok(Some(roots)), Ok(lists)) = (&trust.roots, &trust.lists) else { return Err(fault) };
    let lists = lists.as_ref().filter(|_| spec.has_crl);
    let roots = [roots.clone(), trust.adopted_for(spec).unwrap_or_default()].concat();
    if !writing::only_trust(spec, &roots, lists.map(|lists| lists.pem.as_str()), files) {
        return Err(fault);
    }
    Ok(Job { fault: Some(fault), ..job(spec.then.clone(), spec.then_timeout, lists) })
}

/// Returns the job for files with these CRLs.
fn job(then: Option<String>, limit: Lifetime, lists: Option<&Lists>) -> Job {
    Job {
        then: then.map(|then| (then, limit)),
        lists: lists.map(|lists| lists.key_ids.clone()),
        revoked: lists.map(|lists| lists.revoked.clone()),
        ..Job::default()
    }
}

/// Keeps a delivery running whose outcome cannot be saved: the next one would run its commands again.
///
/// # Errors
/// Returns `why` if no command has run, or the delivery has stayed for long enough.
async fn stay_unsaved(
    why: Diagnostic,
    outcome: &Outcome,
    since: &mut Option<Instant>,
) -> Result<(), Diagnostic> {
    if !outcome.records.values().any(|record| record.was_reloaded) {
        return Err(why);
    }
    let since = since.get_or_insert_with(|| {
        tracing::warn!(code = %why.code, %why, "the outcome cannot be saved; delivering goes on, and saving is tried again");
        Instant::now()
    });
    if since.elapsed() > UNSAVED_MAX {
        return Err(why);
    }
    sleep(SAVES_APART).await;
    Ok(())
}

/// Runs work that blocks.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Diagnostic> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| interrupted())
}
