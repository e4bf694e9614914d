//! Compares the members' clocks, and detects whether our clock is wrong.
//!
//! A leader whose clock differs far from the majority's must not propose: its time would expire tokens. All clocks
//! of a group can jump together, so each member also compares its clock with the monotonic one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::error::ProposeError;
use super::limits::{CLOCK_JUMP_HOLD, CLOCK_JUMP_MAX_S, CLOCK_OFF_S};
use super::types::{MemberId, Membership};

/// The clock of this machine, in Unix seconds.
pub type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// The clocks of the other members, as reported in their responses. Clones share their state.
#[derive(Clone)]
pub(super) struct Clocks {
    own: Clock,
    readings: Arc<Mutex<BTreeMap<MemberId, Reading>>>,
    /// The reference time for a single voter, which has no other clock to compare with.
    jump_limit: Arc<Mutex<Option<JumpLimit>>>,
    steady: Arc<Mutex<Steady>>,
}

/// What a member of a group knows of the time, apart from its clock.
struct Steady {
    /// The last accepted reading of its own clock.
    accepted: Reading,
    /// The first reading after a jump that is not accepted yet.
    jump: Option<Reading>,
    /// The last time that a leader has confirmed.
    confirmed: Option<Reading>,
}

/// The last accepted time, and how far the clock may be ahead of it.
#[derive(Clone, Copy)]
struct JumpLimit {
    known: Reading,
    max: i64,
}

#[derive(Clone, Copy)]
struct Reading {
    clock: i64,
    at: Instant,
}

impl Clocks {
    pub(super) fn new(own: Clock) -> Clocks {
        let steady = Arc::new(Mutex::new(Steady::at(own())));
        Clocks { own, readings: Arc::default(), jump_limit: Arc::default(), steady }
    }

    /// Returns the time by this member's clock.
    pub(super) fn now(&self) -> i64 {
        (self.own)()
    }

    /// Returns the time for responses: that from before a jump, until the jump is accepted. So the members that
    /// have jumped do not confirm each other.
    pub(super) fn reported(&self) -> i64 {
        let own = self.now();
        self.time_before_jump(own).unwrap_or(own)
    }

    /// Returns the time by the monotonic clock if `own` has jumped, and the jump is not accepted yet.
    fn time_before_jump(&self, own: i64) -> Option<i64> {
        let mut steady = self.steady.lock();
        let known = steady.accepted.clock_now();
        if agree(own, known) {
            steady.accepted = Reading::of(own);
            steady.jump = None;
            return None;
        }
        let jump =
            steady.jump.filter(|jump| agree(own, jump.clock_now())).unwrap_or_else(|| Reading::of(own));
        steady.jump = Some(jump);
        drop(steady);
        if hold_of_jump(own.abs_diff(known)).is_none_or(|hold| jump.at.elapsed() < hold) {
            return Some(known);
        }
        self.accept();
        None
    }

    /// Accepts the clock as it is now, and forgets the readings that may be from before a jump.
    pub(super) fn accept(&self) {
        let own = Reading::of(self.now());
        *self.steady.lock() = Steady::at(own.clock);
        self.lock().retain(|_, reading| agree(own.clock, reading.clock_now()));
        if let Some(limit) = self.jump_limit.lock().as_mut() {
            limit.known = own;
        }
    }

    /// Accepts a jump from before the last entry to after it: a machine has booted with a clock that was not set.
    pub(super) fn accept_if_corrected(&self, last_entry: impl FnOnce() -> Option<i64>) {
        let own = self.now();
        let Some(known) = self.time_before_jump(own) else { return };
        let is_before = |time: i64, last: i64| time < last && !agree(time, last);
        if last_entry().is_some_and(|last| is_before(known, last) && !is_before(own, last)) {
            self.accept();
        }
    }

    /// Records the time that the leader has just confirmed. If our clock agrees, its jump was a correction.
    pub(super) fn confirm(&self, time: i64) {
        if agree(self.now(), time) {
            self.accept();
        }
        self.steady.lock().confirmed = Some(Reading::of(time));
    }

    /// Returns an error if the clock of a follower differs from the leader's, or has jumped.
    pub(super) fn check_follower(&self, own: i64) -> Result<(), ProposeError> {
        let before_jump = self.time_before_jump(own);
        let confirmed = self.steady.lock().confirmed.map(|confirmed| confirmed.clock_now());
        match (before_jump, confirmed) {
            (Some(known), _) => Err(ProposeError::ClockJumped { own, known }),
            (None, Some(others)) if !agree(own, others) => Err(ProposeError::ClockError { own, others }),
            _ => Ok(()),
        }
    }

    /// Returns the present by the time that a leader has confirmed within `age`.
    pub(super) fn confirmed_within(&self, age: Duration) -> Option<i64> {
        self.steady.lock().confirmed.filter(|one| one.at.elapsed() <= age).map(|one| one.clock_now())
    }

    /// Limits clock jumps of a single voter: it does not propose while its clock is more than `max` seconds
    /// ahead of `known`, or of its last proposal.
    pub(super) fn limit_clock_jumps(&self, known: i64, max: i64) {
        let known = Reading::of(known);
        *self.jump_limit.lock() = Some(JumpLimit { known, max });
    }

    fn check_jump(&self, own: i64) -> Result<(), ProposeError> {
        let mut jump_limit = self.jump_limit.lock();
        let Some(jump_limit) = jump_limit.as_mut() else { return Ok(()) };
        let known = jump_limit.known.clock_now();
        if own.saturating_sub(known) > jump_limit.max {
            return Err(ProposeError::ClockJumped { own, known });
        }
        if own > known {
            jump_limit.known = Reading::of(own);
        }
        Ok(())
    }

    /// Records the clock in a member's response.
    pub(super) fn record(&self, member: MemberId, clock: i64) {
        self.lock().insert(member, Reading::of(clock));
    }

    /// Returns an error if `own` has jumped, if it differs from the clocks of most of the other voters, or if too few
    /// of them have responded: a restarted leader leads at once, before any member has responded.
    pub(super) fn check(
        &self,
        own: i64,
        member: MemberId,
        membership: &Membership,
    ) -> Result<(), ProposeError> {
        let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
        if voters.iter().eq([&member]) {
            // A suspended machine seems to jump, and no other member could confirm its clock.
            *self.steady.lock() = Steady::at(own);
            return self.check_jump(own);
        }
        let before_jump = self.time_before_jump(own);
        let readings = self.lock();
        let others = voters.iter().filter(|id| **id != member);
        let mut others: Vec<i64> = others.filter_map(|id| readings.get(id)).map(Reading::clock_now).collect();
        drop(readings);
        others.sort_unstable();
        let off = others.iter().filter(|other| !agree(own, **other)).count();
        match before_jump {
            Some(_) if off * 2 < others.len() => self.accept(),
            Some(known) => return Err(ProposeError::ClockJumped { own, known }),
            None => {}
        }
        if others.len() < voters.len() / 2 {
            return Err(ProposeError::NotLeading { leader: None });
        }
        if off * 2 > others.len() {
            return Err(ProposeError::ClockError { own, others: others[others.len() / 2] });
        }
        Ok(())
    }

    /// Returns how far the members' clocks are ahead of ours, in seconds.
    pub(super) fn offsets(&self) -> BTreeMap<MemberId, i64> {
        let own = self.now();
        let readings = self.lock();
        readings.iter().map(|(member, reading)| (*member, reading.clock_now().saturating_sub(own))).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Reading>> {
        self.readings.lock()
    }
}

fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= CLOCK_OFF_S
}

/// Returns how long a jump by `secs` must last to be accepted; `None` if only an operator can accept it. The wait
/// never costs more than a wrong time would.
fn hold_of_jump(secs: u64) -> Option<Duration> {
    (secs <= CLOCK_JUMP_MAX_S).then(|| Duration::from_secs(secs).min(CLOCK_JUMP_HOLD))
}

impl Steady {
    fn at(clock: i64) -> Steady {
        Steady { accepted: Reading::of(clock), jump: None, confirmed: None }
    }
}

impl Reading {
    fn of(clock: i64) -> Reading {
        Reading { clock, at: Instant::now() }
    }

    /// Extrapolates the reading to the present, assuming that the member's clock has not been set since.
    fn clock_now(&self) -> i64 {
        let since = i64::try_from(self.at.elapsed().as_secs()).unwrap_or(i64::MAX);
        self.clock.saturating_add(since)
    }
}

impl fmt::Debug for Clocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> = self.lock().keys().copied().collect();
        write!(f, "Clocks {{ of {members:?} }}")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use tokio::time::advance;

    use super::*;

    const START: i64 = 1_000_000_000;
    const DAY: i64 = 86_400;

    /// Returns clocks that follow the paused clock, and their error.
    fn clocks() -> (Clocks, Arc<AtomicI64>) {
        let error = Arc::new(AtomicI64::new(0));
        let (own, begin) = (error.clone(), Reading::of(START));
        let clocks = Clocks::new(Arc::new(move || begin.clock_now() + own.load(Ordering::Relaxed)));
        assert_eq!(clocks.reported(), START);
        (clocks, error)
    }

    fn is_usable(clocks: &Clocks) -> bool {
        clocks.check_follower(clocks.now()).is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_is_accepted_only_after_it_has_lasted() {
        for (jump, hold) in [(120, Some(120)), (-DAY, Some(600)), (10 * DAY, Some(600)), (31 * DAY, None)] {
            let (clocks, error) = clocks();
            error.store(jump, Ordering::Relaxed);
            assert_eq!((is_usable(&clocks), clocks.reported()), (false, START), "{jump}");
            advance(Duration::from_secs(hold.unwrap_or(1_000_000) - 1)).await;
            assert!(!is_usable(&clocks), "{jump}");
            advance(Duration::from_secs(1)).await;
            assert_eq!(is_usable(&clocks), hold.is_some(), "{jump}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_ends_when_the_clock_returns_or_somebody_confirms_it() {
        let endings: [fn(&Clocks, &AtomicI64); 4] = [
            |_, error| error.store(0, Ordering::Relaxed),
            |clocks, _| clocks.accept(),
            |clocks, _| clocks.confirm(START + 100 * DAY),
            |clocks, _| clocks.accept_if_corrected(|| Some(START + DAY)),
        ];
        for end in endings {
            let (clocks, error) = clocks();
            error.store(100 * DAY, Ordering::Relaxed);
            clocks.confirm(START);
            clocks.accept_if_corrected(|| Some(START));
            assert!(!is_usable(&clocks));
            end(&clocks, &error);
            assert!(is_usable(&clocks));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_began_with_a_wrong_clock_learns_it_from_the_leader() {
        let (clocks, _) = clocks();
        clocks.confirm(START - 7_200);
        let error = ProposeError::ClockError { own: START, others: START - 7_200 };
        assert_eq!(clocks.check_follower(START), Err(error));
    }
}
