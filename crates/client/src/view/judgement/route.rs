//! The state of a route, from the reports of its caller and its server.

use certus_pki::{ErrorCode, Lifetime, UnixTime, error_code};
use serde::Serialize;

/// A failure that no attempt has followed marks its route for this long.
pub const FAILING_FOR: Lifetime = Lifetime::from_secs(3_600);
/// A route is live for this many seconds after a connection, which may be too short to be in any report.
const LIVE_FOR_SECS: i64 = 60;
/// Both ends record one attempt within this many seconds, by their own clocks.
const SAME_ATTEMPT_SECS: i64 = 2;

/// The last failure at one end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Its cause.
    pub code: ErrorCode,
    /// Its time.
    pub at: UnixTime,
    /// True if no success has followed, and its listener or peer entry still exists.
    pub is_last_attempt: bool,
}

/// The report of one end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct End {
    /// True if a connection is open.
    pub is_open: bool,
    /// The time of the last success.
    pub accepted_at: Option<UnixTime>,
    /// The last failure.
    pub failure: Option<Failure>,
}

/// The facts about the calls from one party to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The caller's report.
    pub caller: End,
    /// The server's report.
    pub server: End,
    /// True if one of the parties is a revoked node.
    pub is_revoked: bool,
    /// True if the callers have shown no certificate of a trusted CA.
    pub is_of_strangers: bool,
}

/// The state of a route; if several apply, the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FlowState {
    /// No connection is open, and none was made in the last minute.
    Idle,
    /// A connection is open, or was made in the last minute.
    Live,
    /// The last attempt failed, within the last hour.
    Failing,
    /// The last attempt was refused, within the last hour.
    Refused,
    /// One of its parties is a revoked node.
    Revoked,
}

/// One end of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reporter {
    /// The party that connects.
    Caller,
    /// The party that listens.
    Server,
}

/// The result for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Judged {
    /// Its state.
    pub state: FlowState,
    /// The failure that explains most, also one that is over.
    pub failure: Option<(Reporter, Failure)>,
    /// True if an operator has something to do.
    pub needs_attention: bool,
    /// True if the last attempt succeeded.
    pub has_succeeded: bool,
}

impl Route {
    /// Judges the route at `now`.
    pub fn judge(&self, now: UnixTime) -> Judged {
        let by_caller = self.caller.failure;
        let by_server = self.server.failure.map(|failure| {
            // Only the caller knows that it has removed its peer entry since.
            let is_given_up = by_caller.is_some_and(|own| {
                !own.is_last_attempt && failure.at.secs_since(own.at) <= SAME_ATTEMPT_SECS
            });
            Failure { is_last_attempt: failure.is_last_attempt && !is_given_up, ..failure }
        });
        let is_current = |failure: &Failure| failure.is_last_attempt && now < failure.at.plus(FAILING_FOR);
        // Of one attempt, the server knows the reason, and the caller only the alert.
        let rank = |(reporter, failure): &(Reporter, Failure)| {
            let lead = if *reporter == Reporter::Server { SAME_ATTEMPT_SECS } else { 0 };
            (failure.is_last_attempt, failure.at.secs().saturating_add(lead))
        };
        let failures =
            [by_caller.map(|one| (Reporter::Caller, one)), by_server.map(|one| (Reporter::Server, one))];
        let failure = failures.into_iter().flatten().max_by_key(rank);
        let accepted_at = self.caller.accepted_at.max(self.server.accepted_at);
        let is_busy = accepted_at.is_some_and(|at| now.secs_since(at) < LIVE_FOR_SECS);
        let current = failure.filter(|(_, failure)| is_current(failure));
        // The service has its own alarm. The caller's probes of its replicas are connections, but no calls.
        let finds_no_replica = by_caller.is_some_and(|failure| {
            failure.code == error_code::NO_REPLICA
                && now.secs_since(failure.at) < LIVE_FOR_SECS
                && self.caller.accepted_at < Some(failure.at)
        });
        let state = match current {
            _ if self.is_revoked => FlowState::Revoked,
            Some((_, failure)) if is_refusal(failure.code) => FlowState::Refused,
            Some(_) => FlowState::Failing,
            None if finds_no_replica => FlowState::Failing,
            None if self.caller.is_open || self.server.is_open || is_busy => FlowState::Live,
            None => FlowState::Idle,
        };
        // A revoked caller that is kept out needs nobody.
        let is_kept_out = current.is_some_and(|(reporter, failure)| {
            (reporter, failure.code) == (Reporter::Server, error_code::REVOKED)
                && !by_caller.as_ref().is_some_and(is_current)
        });
        Judged {
            state,
            failure,
            needs_attention: current.is_some() && !self.is_revoked && !self.is_of_strangers && !is_kept_out,
            has_succeeded: accepted_at.is_some()
                && failure
                    .is_none_or(|(_, failure)| !failure.is_last_attempt && accepted_at >= Some(failure.at)),
        }
    }
}

/// Returns true if a failure with this code is a refusal, and not a fault of the network or of the service.
pub fn is_refusal(code: ErrorCode) -> bool {
    let is_broken = [error_code::HANDSHAKE_FAILED, error_code::HANDSHAKE_TIMEOUT].contains(&code);
    ((1100..1200).contains(&code.number()) && !is_broken)
        || [error_code::WRONG_NAME, error_code::TRUST_STALE].contains(&code)
}

impl FlowState {
    /// Returns the word of the JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            FlowState::Idle => "idle",
            FlowState::Live => "live",
            FlowState::Failing => "failing",
            FlowState::Refused => "refused",
            FlowState::Revoked => "revoked",
        }
    }
}
