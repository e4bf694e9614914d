//! Runs the commands that make programs read their files, and checks that the programs serve the new certificates.

use std::collections::BTreeMap;
use std::time::Duration;

use certus_os::child::{self, RunError};
use certus_pki::{Diagnostic, Lifetime, Sha256, error_code};
use certus_runtime::clock::{duration, system_clock};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::outcome::{LostReloads, Record, State, digest};
use super::{CheckSpec, Probe};

/// How long a program has to put new files in force. The check is repeated in later deliveries.
const SETTLE: Duration = Duration::from_secs(5);
const CHECKS_APART: Duration = Duration::from_millis(250);
/// Without a check, nothing shows whether a program runs. Its command may fail for this long after the first files.
const FIRST_START: Lifetime = Lifetime::from_minutes(10);
/// The exit codes of a shell that cannot run the command at all.
const NOT_EXECUTED: [i32; 2] = [126, 127];

/// A program whose files are written.
pub(super) struct Job {
    pub(super) name: String,
    pub(super) record: Record,
    pub(super) then: Option<(String, Lifetime)>,
    /// The check, and the fingerprint of the certificate that it expects.
    pub(super) check: Option<(CheckSpec, Sha256)>,
    /// The key hashes of the roots in the files.
    pub(super) roots: Option<Vec<String>>,
}

/// Why a check has failed.
enum CheckFailure {
    /// The program runs, and has not read the files.
    OtherCertificate { expected: Sha256, why: Diagnostic },
    /// The check has seen no certificate.
    NoAnswer(Diagnostic),
}

/// Runs each command once that has not taken effect for the current files, and the checks.
pub(super) async fn run(jobs: &mut [Job], probe: Option<&Probe>) {
    let mut commands = BTreeMap::<Option<String>, Vec<&mut Job>>::new();
    for job in jobs {
        commands.entry(job.then.as_ref().map(|(command, _)| command.clone())).or_default().push(job);
    }
    // Concurrently, so that a command that hangs delays no other program.
    join_all(commands.into_iter().map(|(command, jobs)| reload(command, jobs, probe))).await;
}

async fn reload(command: Option<String>, mut jobs: Vec<&mut Job>, probe: Option<&Probe>) {
    if !jobs.iter().any(|job| job.is_pending()) {
        // The check comes first, so that a program that has caught up is not reloaded again.
        join_all(jobs.iter_mut().map(|job| job.conclude(None, probe))).await;
        jobs.retain(|job| job.is_pending());
    }
    let limits = jobs.iter().filter(|job| job.is_pending()).filter_map(|job| Some(job.then.as_ref()?.1));
    let Some((command, limit)) = command.zip(limits.max()) else { return };
    let mut shell = child::command("/bin/sh");
    shell.args(["-c", &command]);
    let ran = child::run(shell, duration(limit)).await;
    join_all(jobs.into_iter().map(|job| job.conclude(job.is_pending().then_some(&ran), probe))).await;
}

impl Job {
    /// Returns true if the command has to run.
    fn is_pending(&self) -> bool {
        self.then.as_ref().is_some_and(|(command, _)| self.record.reloaded != Some(self.digest_with(command)))
    }

    fn digest_with(&self, step: &str) -> String {
        digest(&[self.record.content.as_deref().unwrap_or_default(), step])
    }

    /// Runs the check, and records the result. `ran` is that of the command, if it was due.
    async fn conclude(&mut self, ran: Option<&Result<(), RunError>>, probe: Option<&Probe>) {
        let failure = ran.and_then(|ran| ran.as_ref().err());
        if ran.is_some() {
            self.record.checked = None;
        }
        if let (Some(Ok(())), Some((command, _))) = (ran, &self.then) {
            self.record.reloaded = Some(self.digest_with(command));
            self.record.was_reloaded = true;
        }
        let may_settle = failure.is_none() && (self.record.was_written || self.record.was_reloaded);
        let checked = match self.verify(probe, may_settle).await {
            Ok(()) => {
                self.record.lost_reloads = LostReloads::default();
                Ok(())
            }
            Err(CheckFailure::OtherCertificate { expected, why }) => {
                self.plan_repetition(expected, ran);
                Err(why)
            }
            Err(CheckFailure::NoAnswer(why)) => Err(why),
        };
        let is_starting = self.is_starting(failure, checked.as_ref().err());
        if failure.is_none() || is_starting {
            self.record.roots.clone_from(&self.roots);
        }
        // The message leaves out the command, which may contain a password.
        let failed = |error: &RunError| {
            let why = Diagnostic::new(error_code::DELIVERY, "the command in `then` failed");
            error
                .add_to(why)
                .hint("start the program, or correct the command; it is repeated until it succeeds")
        };
        match failure.map(failed).or(checked.err()) {
            None => {
                self.record.first = None;
                self.record.set(State::Current, None);
            }
            why => self.record.set(if is_starting { State::Waiting } else { State::Failed }, why),
        }
    }

    /// Counts a command that has succeeded without effect, or makes it pending again once its pause is over.
    fn plan_repetition(&mut self, expected: Sha256, ran: Option<&Result<(), RunError>>) {
        let now = system_clock()().secs();
        match ran {
            Some(Ok(())) => self.record.lost_reloads.add(expected, now),
            None if self.then.is_some() && self.record.lost_reloads.is_due(now) => {
                tracing::info!(name = self.name, "`then` runs again, because the program has not reloaded");
                self.record.reloaded = None;
            }
            _ => {}
        }
    }

    /// Returns true if the program has its first files, and these failures are those of a stopped program.
    fn is_starting(&self, command: Option<&RunError>, check: Option<&Diagnostic>) -> bool {
        let Some((_, written_at)) = self.record.first else { return false };
        let may_be_stopped = command.is_none_or(|error| {
            matches!(error, RunError::Failed { status, .. } if status.code().is_some_and(|code| !NOT_EXECUTED.contains(&code)))
        });
        may_be_stopped
            && match self.check {
                Some(_) => check.is_some_and(|why| why.code == error_code::PEER_UNREACHABLE),
                None => system_clock()().secs() - written_at < i64::from(FIRST_START.secs()),
            }
    }

    async fn verify(&mut self, probe: Option<&Probe>, may_settle: bool) -> Result<(), CheckFailure> {
        let Some((check, expected)) = &self.check else { return Ok(()) };
        let done = Some(self.digest_with(&format!("{check:?}")));
        if self.record.checked == done {
            return Ok(());
        }
        let Some(probe) = probe else {
            let why = Diagnostic::new(error_code::DELIVERY, "this program cannot run `check`");
            return Err(CheckFailure::NoAnswer(why));
        };
        let begin = Instant::now();
        loop {
            let why = match probe(check.clone()).await {
                Ok(served) if served == *expected => break,
                Ok(served) => CheckFailure::OtherCertificate {
                    expected: *expected,
                    why: self.explain_other(check, *expected, served),
                },
                Err(why) => CheckFailure::NoAnswer(
                    why.hint("start the program, or correct `address` and `starttls` of the check"),
                ),
            };
            if !may_settle || begin.elapsed() > SETTLE {
                return Err(why);
            }
            sleep(CHECKS_APART).await;
        }
        self.record.checked = done;
        Ok(())
    }

    fn explain_other(&self, check: &CheckSpec, expected: Sha256, served: Sha256) -> Diagnostic {
        let hint = match self.then {
            Some(_) => {
                "`then` is repeated, with growing pauses; if that does not help, see the program's log: its configuration must name these files"
            }
            None => {
                "reload the program, or give the entry a `then`; the program's configuration must name these files"
            }
        };
        Diagnostic::new(error_code::DELIVERY, format!("{} still serves another certificate", check.address))
            .compared(format!("sha256 {}", expected.short()), format!("sha256 {}", served.short()))
            .hint(hint)
    }
}
