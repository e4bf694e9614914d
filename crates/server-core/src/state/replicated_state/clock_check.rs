//! Decides whether this manager may sign with the time of its clock.
//!
//! The majority must agree with the clock, and the cluster's time must not be ahead of it. A single manager has only
//! the time of the last log entry to compare with (`docs/internals/decisions/0006-clock-of-a-lone-manager.md`).

use std::time::Duration;

use certus_ca::limits::PLAN_TOLERANCE;
use certus_ca::{Command, LifeCycleCommand};
use certus_pki::defaults::{CLOCK_BEHIND_MAX, CLOCK_JUMP_HOLD, CLOCK_LEAP_MAX};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{UnixTime, error_code};
use certus_raft::ProposeError;

use super::{ReplicatedState, StateError};

/// How long the leader's time stands in for a wrong clock. A follower asks for it every two seconds.
const LEADERS_TIME_FOR: Duration = Duration::from_secs(15);

impl ReplicatedState {
    /// Returns the time of this manager's clock, if the log would take a certificate with it.
    pub fn signing_time(&self) -> Result<UnixTime, StateError> {
        let now = self.replica.confirmed_time().map(UnixTime::from_secs).map_err(|error| {
            let at = UnixTime::from_secs;
            match error {
                ProposeError::ClockJumped { own, known } => {
                    StateError::Clock(ClockError::Jumped { now: at(own), known: at(known) })
                }
                ProposeError::ClockError { own, others } => {
                    StateError::Clock(ClockError::Differs { now: at(own), others: at(others) })
                }
                error => StateError::Proposal(error),
            }
        })?;
        match self.time_ahead_of(now)? {
            Some(known) => Err(StateError::Clock(ClockError::Behind { now, known })),
            None => Ok(now),
        }
    }

    /// Fails if this manager knows that its clock, or the cluster's time, is wrong. The log checks each certificate's time too.
    pub fn check_clock(&self) -> Result<(), StateError> {
        match self.signing_time() {
            Err(error @ StateError::Clock(_)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Asks the leader for the time, and fails unless this manager may sign with its own.
    pub(crate) async fn confirm_clock(&self) -> Result<(), StateError> {
        let has_contact = self.catch_up().await;
        self.check_clock()?;
        if has_contact { Ok(()) } else { Err(StateError::Behind) }
    }

    /// Returns the time of the majority, which is the leader's while this manager's clock is wrong.
    pub fn agreed_time(&self) -> Option<UnixTime> {
        let own = self.replica.confirmed_time().ok();
        own.or_else(|| self.replica.leaders_time(LEADERS_TIME_FOR)).map(UnixTime::from_secs)
    }

    /// Returns the time of the last change.
    pub fn cluster_time(&self) -> Result<UnixTime, StateError> {
        let view = self.replica.view().map_err(StateError::Storage)?;
        view.at().map(UnixTime::from_secs).map_err(StateError::Storage)
    }

    /// Returns the cluster's time if it is so far ahead of `now` that the log would refuse a certificate.
    pub fn time_ahead_of(&self, now: UnixTime) -> Result<Option<UnixTime>, StateError> {
        let known = self.cluster_time()?;
        let is_beyond = |limit: certus_pki::Lifetime| known > now.plus(limit);
        // The clocks of two leaders may differ.
        let is_ahead = is_beyond(CLOCK_BEHIND_MAX) && (is_beyond(PLAN_TOLERANCE) || self.replica.is_alone());
        Ok(is_ahead.then_some(known))
    }

    /// Refuses a change while the cluster's time is ahead: a revocation would skip the certificates that seem to have
    /// expired. Commands that lead out of that state pass.
    pub(super) fn check_time_for(&self, command: &Command) -> Result<(), StateError> {
        let leads_out = matches!(
            command,
            Command::UseFeature { .. }
                | Command::SetManagerAddress { .. }
                | Command::LifeCycle(
                    LifeCycleCommand::SetTimeBack { .. } | LifeCycleCommand::BeginGeneration(_)
                )
        );
        if let Some(now) = self.agreed_time().filter(|_| !leads_out)
            && let Some(known) = self.time_ahead_of(now)?
        {
            return Err(StateError::Clock(ClockError::Behind { now, known }));
        }
        Ok(())
    }
}

/// The clock and the cluster's time are too far apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockError {
    /// The cluster's last change is in the future.
    #[error("the cluster's last change was at {known}, and the manager's clock says {now}: {} behind", apart(*known, *now))]
    Behind {
        /// The time of the clock.
        now: UnixTime,
        /// The time of the last change.
        known: UnixTime,
    },
    /// The cluster's last change is longer ago than managers are usually off.
    #[error("the cluster's last change was at {known}, and this machine's clock says {now}: {} ahead", apart(*now, *known))]
    Ahead {
        /// The time of the clock.
        now: UnixTime,
        /// The time of the last change.
        known: UnixTime,
    },
    /// The clock has jumped, and nobody has confirmed the new time.
    #[error("the manager's clock has jumped {}, from {known} to {now}", off(*now, *known, "back"))]
    Jumped {
        /// The time of the clock.
        now: UnixTime,
        /// The time without the jump.
        known: UnixTime,
    },
    /// The majority has another time.
    #[error("the manager's clock says {now}, and most managers' clocks say {others}: {}", off(*now, *others, "behind"))]
    Differs {
        /// The time of the clock.
        now: UnixTime,
        /// The majority's time.
        others: UnixTime,
    },
}

impl Explain for ClockError {
    fn explain(&self) -> Diagnostic {
        let explain = |known: &UnixTime, now: &UnixTime| {
            Diagnostic::new(error_code::CLOCK_OFF, self.to_string())
                .fact("cluster's last change", known)
                .fact("clock", now)
        };
        match self {
            ClockError::Behind { now, known } => explain(known, now).hint(
                "correct the clock if it is behind (timedatectl). If it is right, the cluster's time is ahead, and \
                 nothing is issued or revoked until you set it back: certus cluster clock --accept. If that cannot connect, add \
                 --data-dir DIR on a manager's machine",
            ),
            ClockError::Jumped { now, known } => {
                let by_itself = match now.secs_since(*known).unsigned_abs() <= u64::from(CLOCK_LEAP_MAX.secs()) {
                    true => format!("wait up to {CLOCK_JUMP_HOLD}, or run"),
                    false => "run".to_owned(),
                };
                Diagnostic::new(error_code::CLOCK_OFF, self.to_string()).hint(format!(
                    "correct the clock if it is wrong (timedatectl). If it is right, {by_itself}: certus cluster clock --accept"
                ))
            }
            ClockError::Differs { .. } => Diagnostic::new(error_code::CLOCK_OFF, self.to_string())
                .hint("correct the clock that is wrong: timedatectl, or chronyc tracking, on each manager"),
            ClockError::Ahead { now, known } => explain(known, now).hint(
                "correct the clock if it is ahead (timedatectl). If it is right: certus manager start \
                 --accept-clock",
            ),
        }
    }
}

certus_pki::into_diagnostic!(ClockError);

fn off(now: UnixTime, right: UnixTime, if_earlier: &str) -> String {
    match now < right {
        true => format!("{} {if_earlier}", apart(right, now)),
        false => format!("{} ahead", apart(now, right)),
    }
}

/// Formats the time between both. Unlike `skew::span` it keeps seconds up to five minutes, where the
/// tolerance lies.
fn apart(later: UnixTime, earlier: UnixTime) -> String {
    let secs = later.secs_since(earlier);
    // Both were read a moment apart.
    let near = secs.saturating_add(30);
    match secs {
        ..=299 => format!("{secs} s"),
        300..=7_199 => format!("{} min", secs / 60),
        7_200..=172_799 => format!("{} h", near / 3_600),
        _ => format!("{} d", near / 86_400),
    }
}
