//! Runs the commands that make programs read their files, and the checks of what the programs serve.
//!
//! Each command and each check is a task. An entry waits for nothing but an earlier run of its own command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use certus_os::child;
use certus_pki::{Diagnostic, Lifetime, error_code};
use certus_runtime::clock::{duration, system_clock};
use futures_util::FutureExt;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::Probe;
use super::job::{Checked, Job, Ran};
use super::outcome::{Leaf, Records, State};

/// A signal returns before the program has reloaded. A command counts, and may run again, only after this time.
const RELOAD_TIME: Duration = Duration::from_secs(1);
/// How long a check is repeated before it counts as a new failure.
const SETTLE: Duration = Duration::from_secs(4);
const CHECKS_APART: Duration = Duration::from_millis(250);

/// The commands and checks of a delivery. Dropping it kills the commands.
pub(super) struct Reloads {
    probe: Option<Probe>,
    /// The unfinished jobs, by the name of the entry.
    jobs: BTreeMap<String, (Job, Step)>,
    /// By the text of the command.
    commands: BTreeMap<String, Command>,
    /// The checks of files that were replaced while their command ran, by the name of the entry. Without them, nothing
    /// would be confirmed during a series of revocations.
    interim_checks: BTreeMap<String, (Job, AbortOnDropHandle<Checked>)>,
}

/// The end of a write.
pub(super) struct Written {
    pub(super) name: String,
    /// `None` if the entry has no current files.
    pub(super) job: Option<Job>,
    /// True if the files were replaced just now.
    pub(super) is_new: bool,
}

enum Step {
    Due,
    Reloading,
    /// With the result of the command, if it was due.
    Checking(Option<Arc<Ran>>, AbortOnDropHandle<Checked>),
}

struct Command {
    task: AbortOnDropHandle<Ran>,
    /// In seconds since 1970.
    started_at: i64,
    /// The jobs as they were when it started.
    jobs: Vec<(String, Job)>,
}

impl Reloads {
    pub(super) fn new(probe: Option<Probe>) -> Reloads {
        Reloads { probe, jobs: BTreeMap::new(), commands: BTreeMap::new(), interim_checks: BTreeMap::new() }
    }

    /// Replaces the jobs of these entries. One that has not changed continues; a changed one abandons its check.
    pub(super) fn set(&mut self, written: Vec<Written>) {
        for Written { name, job, is_new } in written {
            let former = self.jobs.remove(&name);
            if let Some(job) = job {
                let same = former.filter(|(former, _)| !is_new && *former == job);
                self.jobs.insert(name, same.unwrap_or((job, Step::Due)));
            }
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.jobs.is_empty() && self.commands.is_empty()
    }

    /// Records the results of the tasks that have ended, and starts the next ones. Returns true if any has ended.
    /// The commands in `held` do not start.
    pub(super) fn advance(&mut self, records: &mut Records, held: &BTreeSet<&str>) -> bool {
        self.jobs.retain(|name, _| records.contains_key(name));
        let has_ended = self.end_commands(records) | self.end_checks(records);
        self.start_due(records, held);
        for (name, record) in records {
            record.is_busy = self.jobs.contains_key(name);
        }
        has_ended
    }

    fn start_due(&mut self, records: &Records, held: &BTreeSet<&str>) {
        let mut due = BTreeMap::<String, (Lifetime, Vec<(String, Job)>)>::new();
        for (name, (job, step)) in &mut self.jobs {
            let (Step::Due, Some(record)) = (&step, records.get(name)) else { continue };
            match job.pending(record) {
                Some((command, _))
                    if self.commands.contains_key(command) || held.contains(command.as_str()) => {}
                Some((command, limit)) => {
                    let (longest, jobs) = due.entry(command.clone()).or_insert((*limit, Vec::new()));
                    *longest = (*longest).max(*limit);
                    jobs.push((name.clone(), job.clone()));
                    *step = Step::Reloading;
                }
                // The check comes first, so that a program that has caught up is not reloaded again.
                None => {
                    let may_settle = matches!(record.state, State::Current | State::Unstaged);
                    *step = Step::Checking(None, spawn(check(job.clone(), self.probe.clone(), may_settle)));
                }
            }
        }
        for (command, (limit, jobs)) in due {
            let started_at = system_clock()().secs();
            self.commands
                .insert(command.clone(), Command { task: spawn(run(command, limit)), started_at, jobs });
        }
    }

    fn end_commands(&mut self, records: &mut Records) -> bool {
        let before = self.commands.len();
        self.commands.retain(|_, command| {
            let Some(ran) = (&mut command.task).now_or_never() else { return true };
            let ran = Arc::new(ran.unwrap_or_else(|error| Err(std::io::Error::from(error).into())));
            for (name, started) in &command.jobs {
                let Some(((job, step), record)) = self.jobs.get_mut(name).zip(records.get_mut(name)) else {
                    continue;
                };
                let is_latest = matches!(step, Step::Reloading) && job == started;
                started.note_command(record, &ran, is_latest);
                if ran.is_ok() {
                    started.note_time(record, command.started_at, system_clock()().secs());
                }
                self.interim_checks.remove(name);
                if is_latest {
                    let task = spawn(check(job.clone(), self.probe.clone(), ran.is_ok()));
                    *step = Step::Checking(Some(ran.clone()), task);
                } else if ran.is_ok() {
                    let task = spawn(check(started.clone(), self.probe.clone(), true));
                    self.interim_checks.insert(name.clone(), (started.clone(), task));
                }
            }
            false
        });
        self.commands.len() < before
    }

    fn end_checks(&mut self, records: &mut Records) -> bool {
        let mut has_ended = false;
        self.interim_checks.retain(|name, (job, task)| {
            let Some(checked) = task.now_or_never() else { return true };
            if let (Ok(Ok(Some(seen))), Some(record)) = (checked, records.get_mut(name)) {
                job.confirm(record, &seen);
                has_ended = true;
            }
            false
        });
        self.jobs.retain(|name, (job, step)| {
            let (Step::Checking(ran, task), Some(record)) = (&mut *step, records.get_mut(name)) else {
                return true;
            };
            let Some(checked) = task.now_or_never() else { return true };
            let interrupted = |_| Err(Diagnostic::new(error_code::UNAVAILABLE, "the check was interrupted"));
            job.conclude(
                record,
                ran.as_deref(),
                checked.unwrap_or_else(interrupted),
                system_clock()().secs(),
            );
            has_ended = true;
            let runs_again = ran.is_none() && job.pending(record).is_some();
            if runs_again {
                tracing::info!(name, "`then` runs again, because the application may have missed a reload");
                *step = Step::Due;
            }
            runs_again
        });
        has_ended
    }
}

fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> AbortOnDropHandle<T> {
    AbortOnDropHandle::new(tokio::spawn(task))
}

async fn run(command: String, limit: Lifetime) -> Ran {
    let mut shell = child::command("/bin/sh");
    shell.args(["-c", &command]);
    child::run(shell, duration(limit)).await?;
    sleep(RELOAD_TIME).await;
    Ok(())
}

async fn check(job: Job, probe: Option<Probe>, may_settle: bool) -> Checked {
    let Some((check, expected)) = job.check.zip(job.leaf) else { return Ok(None) };
    let probe =
        probe.ok_or_else(|| Diagnostic::new(error_code::DELIVERY, "this program cannot run `check`"))?;
    let begin = Instant::now();
    loop {
        let seen = probe(check.clone()).await.map(|chain| Leaf::of(&chain));
        if matches!(&seen, Ok(Some(seen)) if seen.is(&expected)) || !may_settle || begin.elapsed() > SETTLE {
            return seen.map_err(with_hint);
        }
        sleep(CHECKS_APART).await;
    }
}

fn with_hint(why: Diagnostic) -> Diagnostic {
    let hint = match why.code {
        error_code::HANDSHAKE_FAILED => {
            "correct `address` and `starttls` of the check; it needs TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20"
        }
        _ => "start the application, or correct `address` and `starttls` of the check",
    };
    why.hint(hint)
}
