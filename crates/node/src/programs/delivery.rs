//! One delivery: writes what a worker has staged, makes the programs reload, and records the outcome.
//! While commands or checks run, it also serves each new request.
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
use certus_pki::{Certificate, Crl, Diagnostic, Explain, error_code};
use certus_runtime::clock::system_clock;
use tokio::time::{Instant, sleep};

use super::job::Job;
use super::outcome::{Leaf, Outcome, Record, State, digest, name_of};
use super::reload::{Reloads, Written};
use super::staging::{Source, Staged};
use super::writing::{self, Material};
use super::{CheckSpec, Plan, Probe, ProgramSpec, THEN_TIMEOUT, THEN_TIMEOUT_MAX};

/// The longest wait for another delivery: the time of a command, and a minute for the files and the checks.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(THEN_TIMEOUT_MAX.secs() as u64 + 60);
/// The interval at which a delivery looks for results, and for a new request.
const POLL: Duration = Duration::from_millis(50);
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

/// The staged CRLs.
struct Lists {
    /// Encoded anew.
    pem: String,
    key_ids: Vec<Vec<u8>>,
    /// The digest of their entries.
    revoked: String,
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
        let mut reloads = Reloads::new(self.probe);
        let mut outcome = locked.with(|locked| Outcome::read(locked.state_dir.path())).await?;
        let mut is_first = true;
        loop {
            // The request is read first, so all that was staged before it is delivered.
            let request = match locked.with(|locked| locked.staged.request()).await? {
                request if is_first => Some(request?.unwrap_or_default()),
                request => request.ok().flatten().filter(|request| request.id != outcome.request),
            };
            let is_requested = request.is_some();
            if let Some(request) = request {
                let plan = plan.clone();
                let write = move |locked: &Locked| {
                    let written = plan(&locked.state_dir)
                        .map(|plan| locked.write(&plan, request.publish, &mut outcome));
                    (outcome, written)
                };
                let (next, written) = locked.with(write).await?;
                let failure = written.map(|written| reloads.set(written)).err().map(Into::into);
                outcome = Outcome { request: request.id, failure, ..next };
            }
            if std::mem::take(&mut is_first) {
                // Without a record, every delivery would run the commands again.
                outcome.is_finished = false;
                outcome.records.values_mut().for_each(|record| record.is_busy = true);
                locked.save(&outcome).await?;
            }
            let has_results = reloads.advance(&mut outcome.records);
            outcome.is_finished = reloads.is_finished();
            if outcome.is_finished {
                locked.save(&outcome).await?;
                return outcome.failure.as_ref().map(Explain::explain).map_or(Ok(outcome), Err);
            }
            if is_requested || has_results {
                // A failure must not kill the commands. The last save reports it.
                let _ = locked.save(&outcome).await;
            }
            sleep(POLL).await;
        }
    }

    /// Waits until no other delivery runs.
    async fn lock(&self) -> Result<Locked, Diagnostic> {
        let begin = Instant::now();
        while begin.elapsed() < LOCK_WAIT_MAX {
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
    async fn with<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Locked) -> T + Send + 'static,
    ) -> Result<T, Diagnostic> {
        let locked = self.clone();
        blocking(move || work(&locked)).await
    }

    async fn save(self: &Arc<Self>, outcome: &Outcome) -> Result<(), Diagnostic> {
        let outcome = outcome.clone();
        self.with(move |locked| outcome.save(&locked.state_dir, locked.access)).await?
    }

    /// Writes all files, and updates the records. Returns the programs that have their files.
    fn write(&self, plan: &Plan, has_publish: bool, outcome: &mut Outcome) -> Vec<Written> {
        let mut last = std::mem::take(&mut outcome.records);
        let roots = self.staged.roots();
        let encode = |crls: Vec<Crl>| Lists {
            pem: crls.iter().map(Crl::to_pem).collect(),
            revoked: digest(&[&crls
                .iter()
                .flat_map(Crl::entries)
                .map(|entry| entry.serial.to_string())
                .collect::<String>()]),
            key_ids: crls.into_iter().filter_map(|crl| crl.authority_key_id).collect(),
        };
        let lists = self.staged.lists().map(|crls| crls.map(encode));
        let mut written = Vec::new();
        let mut add = |name: String, write: &dyn Fn(&mut Record) -> Result<Option<Job>, Diagnostic>| {
            let mut record = last.remove(&name).unwrap_or_default();
            let was_written = std::mem::take(&mut record.was_written);
            match write(&mut record) {
                Ok(Some(job)) => {
                    written.push(Written { name: name.clone(), job, is_new: record.was_written })
                }
                Ok(None) => record.set(State::Unstaged, None),
                Err(why) => record.set(State::Failed, Some(why)),
            }
            record.was_written |= was_written;
            outcome.records.insert(name, record);
        };
        for spec in &plan.certificates {
            add(spec.name(), &|record| {
                self.write_entry(spec, &roots, &lists, record).or_else(|why| match (&roots, &lists) {
                    (Ok(Some(roots)), Ok(lists)) => {
                        write_trust(spec, roots, lists.as_ref(), record, why).map(Some)
                    }
                    _ => Err(why),
                })
            });
        }
        if let Some(spec) = plan.publish.as_ref().filter(|_| has_publish) {
            add(name_of(spec), &|record| {
                let Some(lists) = lists.as_ref().map_err(Clone::clone)? else { return Ok(None) };
                writing::lists(&spec.path, &lists.pem, self.is_worker, record)?;
                let then = spec.then.clone().map(|then| (then, THEN_TIMEOUT));
                Ok(Some(Job {
                    then,
                    lists: Some(lists.key_ids.clone()),
                    revoked: Some(lists.revoked.clone()),
                    ..Job::default()
                }))
            });
        }
        written
    }

    /// Writes the files of an entry. Returns `None` if nothing is staged for it.
    fn write_entry(
        &self,
        spec: &ProgramSpec,
        roots: &Result<Option<Vec<Certificate>>, Diagnostic>,
        lists: &Result<Option<Lists>, Diagnostic>,
        record: &mut Record,
    ) -> Result<Option<Job>, Diagnostic> {
        let former = record.source.clone();
        let sources = [Source::of(spec)].into_iter().chain(former);
        let mut staged =
            sources.filter_map(|source| Some((self.staged.certified(&source).transpose()?, source)));
        let Some((certified, source)) = staged.next() else { return Ok(None) };
        let certified = certified?;
        if !source.may_serve(spec) {
            let why = Diagnostic::new(error_code::DELIVERY, "the changed entry has no certificate yet");
            return Err(why.hint("reload the worker; its log says why it gets none"));
        }
        let Some(roots) = roots.as_ref().map_err(Clone::clone)? else { return Ok(None) };
        let lists = if spec.has_crl { lists.as_ref().map_err(Clone::clone)?.as_ref() } else { None };
        let is_first = record.content.is_none();
        let material =
            Material { certified: &certified, roots, lists: lists.map(|lists| lists.pem.as_str()) };
        writing::entry(spec, &material, self.is_worker, record)?;
        record.source = Some(source);
        let key_type = certified.leaf.public_key.key_type();
        let job = Job {
            then: spec.then.clone().map(|then| (then, spec.then_timeout)),
            check: spec.check.clone().map(|check| CheckSpec { key_type, ..check }),
            leaf: Leaf::of(&certified.chain),
            roots: Some(roots.iter().map(|root| root.key_hash().to_string()).collect()),
            lists: lists.map(|lists| lists.key_ids.clone()),
            revoked: lists.map(|lists| lists.revoked.clone()),
            fault: None,
        };
        record.written.clone_from(&job.leaf);
        let serial = certified.leaf.serial.to_string();
        record.first.take_if(|(first, _)| *first != serial);
        if is_first {
            record.first = Some((serial, system_clock()().secs()));
            // The program starts with these files.
            record.served.clone_from(&job.leaf);
            record.lists.clone_from(&job.lists);
            record.roots.clone_from(&job.roots);
        }
        Ok(Some(job))
    }
}

/// Writes only the roots and CRLs of an entry that has this `fault`.
fn write_trust(
    spec: &ProgramSpec,
    roots: &[Certificate],
    lists: Option<&Lists>,
    record: &mut Record,
    fault: Diagnostic,
) -> Result<Job, Diagnostic> {
    let lists = lists.filter(|_| spec.has_crl);
    if !writing::only_trust(spec, roots, lists.map(|lists| lists.pem.as_str()), record) {
        return Err(fault);
    }
    Ok(Job {
        then: spec.then.clone().map(|then| (then, spec.then_timeout)),
        check: None,
        leaf: record.served.clone(),
        // A trust store still has the former ones.
        roots: record.roots.clone(),
        lists: lists.map(|lists| lists.key_ids.clone()),
        revoked: lists.map(|lists| lists.revoked.clone()),
        fault: Some(fault),
    })
}

/// Runs work that blocks.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Diagnostic> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Diagnostic::new(error_code::UNAVAILABLE, "the delivery was interrupted"))
}
