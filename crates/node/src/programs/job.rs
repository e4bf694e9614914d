//! Decides from the results of `then` and `check` what a program has in force, and whether it fails.
//!
//! No clock, no command and no connection: `reload` supplies the results.

use certus_os::child::RunError;
use certus_pki::{Diagnostic, Lifetime, Sha256, error_code};

use super::CheckSpec;
use super::outcome::{LastReload, Leaf, LostReloads, Record, State, digest};

/// Without a check, nothing shows whether a program runs. Its command may fail for this long after the first files.
const FIRST_START: Lifetime = Lifetime::from_minutes(10);
/// How long a program may take to reload after its command has ended. HAProxy ignores further signals meanwhile.
const BUSY_SECS: u64 = 10;
/// The exit codes of a shell that cannot run the command at all.
const NOT_EXECUTED: [i32; 2] = [126, 127];

/// The written files of a program, and the steps that put them in force.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Job {
    pub(super) then: Option<(String, Lifetime)>,
    pub(super) check: Option<CheckSpec>,
    /// `None` for `publish`.
    pub(super) leaf: Option<Leaf>,
    /// The key hashes of the roots.
    pub(super) roots: Option<Vec<String>>,
    /// The authority key identifiers of the CRLs.
    pub(super) lists: Option<Vec<Vec<u8>>>,
    /// The digest of their entries.
    pub(super) revoked: Option<String>,
    /// Why only the roots and CRLs could be written.
    pub(super) fault: Option<Diagnostic>,
}

/// The result of a command.
pub(super) type Ran = Result<(), RunError>;
/// The certificate that a check has seen; `None` without a check.
pub(super) type Checked = Result<Option<Leaf>, Diagnostic>;

impl Job {
    /// Records that the files are written, and returns the job that puts them in force.
    pub(super) fn note_files(self, record: &mut Record, is_first: bool, now: i64) -> Job {
        if self.fault.is_some() {
            // A trust store still has the former roots.
            return Job { leaf: record.served.clone(), roots: record.roots.clone(), ..self };
        }
        let Some(leaf) = &self.leaf else { return self };
        record.written = Some(leaf.clone());
        let serial = leaf.id().map(|id| id.serial.to_string()).unwrap_or_default();
        record.first.take_if(|(first, _)| *first != serial);
        if is_first {
            record.first = Some((serial, now));
            // The program starts with these files.
            record.served = Some(leaf.clone());
            self.put_in_force(record);
        }
        self
    }

    /// Returns the command and its time limit, if it has to run.
    pub(super) fn pending(&self, record: &Record) -> Option<&(String, Lifetime)> {
        self.then.as_ref().filter(|_| record.reloaded != self.reload_digest(record))
    }

    fn reload_digest(&self, record: &Record) -> Option<String> {
        let (command, _) = self.then.as_ref()?;
        Some(digest(&[record.files.content.as_deref().unwrap_or_default(), command]))
    }

    /// Records the end of the command. `is_latest` is false if the files have changed while it ran.
    pub(super) fn note_command(&self, record: &mut Record, ran: &Ran, is_latest: bool) {
        match ran {
            Ok(()) => {
                record.was_reloaded = true;
                if is_latest {
                    record.reloaded = self.reload_digest(record);
                }
                // A check can confirm only a new certificate.
                if self.check.is_none() || (record.is_seen && self.is_served(record)) {
                    self.put_in_force(record);
                }
            }
            // No check follows, and the files may change during every run.
            Err(error) if !is_latest && (record.first.is_none() || !may_be_stopped(error)) => {
                record.set(State::Failed, Some(explain_command(error)));
            }
            Err(_) => {}
        }
    }

    /// Records the time of a command that has succeeded. No check shows whether a program has read a CRL, so a reload
    /// for a revocation is repeated once if it closely follows another.
    pub(super) fn note_time(&self, record: &mut Record, started_at: i64, now: i64) {
        let may_be_lost = record.last_reload.as_ref().is_some_and(|last| {
            started_at.abs_diff(last.at) < BUSY_SECS && (last.may_be_lost || last.revoked != self.revoked)
        });
        record.last_reload = Some(LastReload { at: now, revoked: self.revoked.clone(), may_be_lost });
    }

    /// Records that files which have been replaced since are in force, if the program presents their certificate.
    pub(super) fn confirm(&self, record: &mut Record, seen: &Leaf) {
        if self.leaf.as_ref().is_some_and(|own| own.is(seen)) {
            record.served.clone_from(&self.leaf);
            record.is_seen = true;
            self.put_in_force(record);
        }
    }

    /// Records the result of the check. `ran` is that of the command, if it was due.
    pub(super) fn conclude(&self, record: &mut Record, ran: Option<&Ran>, checked: Checked, now: i64) {
        let failure = ran.and_then(|ran| ran.as_ref().err());
        let is_stopped = checked.as_ref().is_err_and(|why| why.code == error_code::PEER_UNREACHABLE);
        let check_failure = match checked {
            Ok(Some(seen)) => self.note_seen(record, seen, ran, now),
            other => other.err(),
        };
        if record.last_reload.take_if(|last| last.may_be_lost && now.abs_diff(last.at) >= BUSY_SECS).is_some()
        {
            record.reloaded = None;
        }
        // A program that is stopped reads the files when it starts.
        record.is_seen &= self.check.is_some() && !is_stopped;
        let is_starting = failure.is_none_or(may_be_stopped)
            && record.first.as_ref().is_some_and(|(_, written_at)| match self.check {
                Some(_) => is_stopped,
                None => now - written_at < i64::from(FIRST_START.secs()),
            });
        if (failure.is_none() || (is_starting && is_stopped)) && (!record.is_seen || self.is_served(record)) {
            self.put_in_force(record);
        }
        if self.fault.is_some() {
            return record.set(State::Failed, self.fault.clone());
        }
        match failure.map(explain_command).or(check_failure) {
            None => {
                record.first = None;
                record.set(State::Current, None);
            }
            why => record.set(if is_starting { State::Waiting } else { State::Failed }, why),
        }
    }

    fn is_served(&self, record: &Record) -> bool {
        self.leaf.as_ref().zip(record.served.as_ref()).is_some_and(|(own, served)| own.is(served))
    }

    fn put_in_force(&self, record: &mut Record) {
        record.roots.clone_from(&self.roots);
        record.lists.clone_from(&self.lists);
        // With a check, only what it has seen counts.
        if self.check.is_none() || record.served.is_none() {
            record.served.clone_from(&self.leaf);
        }
    }

    /// Records the certificate that the program presents. If it is another one, returns the failure, and makes the
    /// command pending again once its pause is over.
    fn note_seen(&self, record: &mut Record, seen: Leaf, ran: Option<&Ran>, now: i64) -> Option<Diagnostic> {
        let (check, expected) = self.check.as_ref().zip(self.leaf.as_ref())?;
        // The program may send no issuer.
        let known = record.served.iter().chain([expected]).find(|known| known.is(&seen));
        record.served = Some(known.unwrap_or(&seen).clone());
        record.is_seen = true;
        if seen.is(expected) {
            record.lost_reloads = LostReloads::default();
            return None;
        }
        match ran {
            Some(Ok(())) => record.lost_reloads.add(&expected.fingerprint, now),
            None if record.lost_reloads.is_due(now) => record.reloaded = None,
            _ => {}
        }
        Some(self.explain_other(check, expected, &seen))
    }

    fn explain_other(&self, check: &CheckSpec, expected: &Leaf, served: &Leaf) -> Diagnostic {
        let hint = match self.then {
            Some(_) => {
                "`then` is repeated, with growing pauses; if that does not help, see the application's log: its configuration must name these files"
            }
            None => {
                "reload the application, or give the entry a `then`; the application's configuration must name these files"
            }
        };
        let short = |leaf: &Leaf| {
            leaf.fingerprint
                .parse::<Sha256>()
                .map(|digest| format!("sha256 {}", digest.short()))
                .unwrap_or_default()
        };
        let expiry = served.not_after().map(|end| format!(", valid until {end}")).unwrap_or_default();
        Diagnostic::new(
            error_code::DELIVERY,
            format!("{} still serves another certificate{expiry}", check.address),
        )
        .compared(short(expected), short(served))
        .hint(hint)
    }
}

/// Returns true if the command fails as it would for a program that does not run.
fn may_be_stopped(error: &RunError) -> bool {
    matches!(error, RunError::Failed { status, .. } if status.code().is_some_and(|code| !NOT_EXECUTED.contains(&code)))
}

/// The message leaves out the command, which may contain a password.
fn explain_command(error: &RunError) -> Diagnostic {
    let why = Diagnostic::new(error_code::DELIVERY, "the command in `then` failed");
    error.add_to(why).hint("start the application, or correct the command; it is repeated until it succeeds")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(number: u8) -> Job {
        Job {
            then: Some(("reload".to_owned(), FIRST_START)),
            check: Some(CheckSpec::new("db:1".to_owned(), "db".to_owned())),
            leaf: Leaf::of(&[vec![number]]),
            roots: Some(vec![number.to_string()]),
            lists: Some(vec![vec![number]]),
            revoked: Some(number.to_string()),
            fault: None,
        }
    }

    fn deliver(job: &Job, record: &mut Record, ran: &Ran, checked: Checked) {
        job.note_command(record, ran, true);
        job.conclude(record, Some(ran), checked, 0);
    }

    fn has(record: &Record, job: &Job) -> bool {
        (&record.served, &record.roots, &record.lists) == (&job.leaf, &job.roots, &job.lists)
    }

    fn no_handshake() -> Checked {
        Err(Diagnostic::new(error_code::HANDSHAKE_FAILED, "no common cipher suite"))
    }

    #[test]
    fn nothing_is_in_force_while_the_check_has_last_seen_another_certificate() {
        let mut record = Record::default();
        deliver(&job(1), &mut record, &Ok(()), Ok(job(1).leaf));
        for checked in [Ok(job(1).leaf), no_handshake()] {
            deliver(&job(2), &mut record, &Ok(()), checked);
            assert!(has(&record, &job(1)) && record.state == State::Failed);
        }
        job(2).conclude(&mut record, None, Ok(job(2).leaf), 0);
        assert!(has(&record, &job(2)) && record.state == State::Current);
    }

    #[test]
    fn without_a_check_the_last_successful_command_counts() {
        let [first, second] = [1, 2].map(|number| Job { check: None, ..job(number) });
        let mut record = Record::default();
        first.note_command(&mut record, &Ok(()), false);
        assert!(second.pending(&record).is_some(), "the files have changed during the command");
        deliver(&second, &mut record, &Err(RunError::TimedOut(std::time::Duration::ZERO)), Ok(None));
        assert!(has(&record, &first) && record.state == State::Failed);
    }

    #[test]
    fn a_reload_for_a_revocation_is_repeated_if_it_closely_followed_another() {
        let is_repeated = |runs: &[(u8, i64)], now| {
            let mut record = Record::default();
            for (number, at) in runs {
                job(*number).note_command(&mut record, &Ok(()), true);
                job(*number).note_time(&mut record, *at, *at);
            }
            job(2).conclude(&mut record, None, Ok(job(2).leaf), now);
            job(2).pending(&record).is_some()
        };
        assert!(is_repeated(&[(1, 0), (2, 9)], 19));
        assert!(is_repeated(&[(1, 0), (2, 1), (2, 2)], 30));
        assert!(!is_repeated(&[(1, 0), (2, 9)], 18), "the program may still be busy");
        assert!(!is_repeated(&[(1, 0), (2, 10)], 30));
        assert!(!is_repeated(&[(2, 0), (2, 1)], 30), "nothing was revoked");
        assert!(!is_repeated(&[(1, 0), (2, 1), (2, 30)], 60), "once is enough");
    }

    #[test]
    fn a_check_that_cannot_connect_confirms_no_certificate() {
        let mut record = Record::default();
        deliver(&job(1), &mut record, &Ok(()), Ok(job(1).leaf));
        deliver(&job(2), &mut record, &Ok(()), Err(Diagnostic::new(error_code::PEER_UNREACHABLE, "refused")));
        assert_eq!((record.served, record.lists), (job(1).leaf, job(2).lists));
    }

    #[test]
    fn a_command_that_has_never_succeeded_puts_no_list_in_force() {
        use std::os::unix::process::ExitStatusExt;
        let mut record = Record { first: Some((String::new(), 0)), lists: job(1).lists, ..Record::default() };
        let failed =
            RunError::Failed { status: std::process::ExitStatus::from_raw(1 << 8), said: String::new() };
        deliver(&Job { check: None, ..job(2) }, &mut record, &Err(failed), Ok(None));
        assert_eq!((record.state, record.lists), (State::Waiting, job(1).lists));
    }

    #[test]
    fn a_check_that_sees_no_certificate_repeats_no_reload() {
        let mut record = Record::default();
        deliver(&job(1), &mut record, &Ok(()), no_handshake());
        job(1).conclude(&mut record, None, no_handshake(), 3600);
        assert!(job(1).pending(&record).is_none() && has(&record, &job(1)));
        job(1).conclude(&mut record, None, Ok(job(2).leaf), 3600);
        assert!(job(1).pending(&record).is_some());
    }
}
