//! Failover of a call between managers: the call goes to the working manager, and to the next if no answer
//! comes and the call may be repeated.
//!
//! Works below the generated clients, so that every call has it. Never repeats a call that `retry_policy`
//! forbids to repeat, unless the manager says that it has changed nothing.

mod messages;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::defaults;
use certus_runtime::clock::{duration, jitter};
use certus_runtime::net::lookup_timeout::Stopwatch;
use http::{Request, Response};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::{Code, Status};

use self::messages::{StoredRequest, code_of, is_outdated, lacks_majority, read_response};
use super::connections::Connections;
use super::dial::{Connection, FailedCall};
use super::error::{ApiError, Cause, Tried, of_status};
use super::retry_policy::{Repeat, repeat};

/// The time to connect to one of several managers. One that is up needs a tenth of it.
pub(super) const DIAL_MAX: Duration = Duration::from_secs(3);
/// The time to connect to another manager, if an outdated one has answered already.
const DIAL_FOR_NEWER: Duration = Duration::from_millis(700);
/// The same for a hurried call.
const HURRIED_DIAL_FOR_NEWER: Duration = Duration::from_millis(250);
/// The part of a call's time that the search for a newer answer leaves unused, so that the outdated one is not lost.
const KEPT_FOR_OUTDATED: Duration = Duration::from_millis(200);
/// Pause before managers that elect a leader are called again.
pub(super) const ELECTION: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// The transport of the generated clients.
#[derive(Clone)]
pub struct Failover {
    pub(super) connections: Arc<Connections>,
    pub(super) call: Arc<Call>,
    pub(super) is_hurried: bool,
    pub(super) saw_outdated: Arc<AtomicBool>,
}

/// A call in progress.
pub(super) struct Call {
    pub(super) begun: Stopwatch,
    pub(super) limit: Duration,
    outcome: Mutex<CallOutcome>,
}

/// The outcome of a call, beside its status.
#[derive(Default)]
struct CallOutcome {
    error: Option<ApiError>,
    /// True if an earlier attempt may have taken effect.
    may_be_done: bool,
    /// The connection that the answer came on, or that it was expected on.
    connection: Option<Arc<Connection>>,
}

impl Call {
    pub(super) fn within(limit: Duration) -> Call {
        Call { begun: Stopwatch::start(), limit, outcome: Mutex::default() }
    }

    fn left(&self) -> Duration {
        self.limit.saturating_sub(self.begun.elapsed())
    }

    /// Returns the time limit for one of `managers` remaining attempts. A long poll may wait its intended
    /// time at each manager.
    fn attempt_limit(&self, managers: usize) -> Duration {
        let left = self.left();
        let waits = self.limit.saturating_sub(duration(defaults::CALL_TIMEOUT));
        let managers = u32::try_from(managers.max(1)).unwrap_or(u32::MAX);
        left.min(waits + left.saturating_sub(waits) / managers)
    }

    fn outcome(&self) -> parking_lot::MutexGuard<'_, CallOutcome> {
        self.outcome.lock()
    }

    pub(super) fn take_error(&self) -> Option<ApiError> {
        self.outcome().error.take()
    }

    pub(super) fn is_repeated(&self) -> bool {
        self.outcome().may_be_done
    }

    pub(super) fn connection(&self) -> Option<Arc<Connection>> {
        self.outcome().connection.clone()
    }
}

impl tower::Service<Request<Body>> for Failover {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Failover { connections, call, is_hurried, saw_outdated } = self.clone();
        if is_hurried {
            request.headers_mut().insert(certus_wire::HURRY_HEADER, http::HeaderValue::from_static("1"));
        }
        Box::pin(async move {
            let repeat = repeat(request.uri().path());
            let request_copy = StoredRequest::of(request, repeat).await?;
            let mut attempts = CallAttempts {
                connections: &connections,
                call: &call,
                repeat,
                is_hurried,
                request_copy,
                kept: Vec::new(),
                outdated: None,
                errors: AttemptErrors::default(),
            };
            let answer = attempts.answer().await;
            call.outcome().may_be_done &= repeat != Repeat::Read;
            saw_outdated.fetch_or(answer.as_ref().is_ok_and(is_outdated), Ordering::Relaxed);
            answer.map_err(|error| {
                call.outcome().error = Some(error);
                Status::unavailable("no manager answered")
            })
        })
    }
}

/// The attempts of one call.
struct CallAttempts<'a> {
    connections: &'a Connections,
    call: &'a Call,
    repeat: Repeat,
    is_hurried: bool,
    request_copy: StoredRequest,
    /// Connections of earlier rounds. They are reused, instead of connecting again to managers that elect a
    /// leader.
    kept: Vec<Arc<Connection>>,
    /// The first answer with [`certus_wire::OUTDATED_HEADER`]. It counts if no other manager knows better.
    outdated: Option<(Arc<Connection>, Response<Body>)>,
    errors: AttemptErrors,
}

/// The outcome of one attempt.
enum Attempt {
    Answered(Response<Body>),
    /// Another manager may answer.
    TryNext,
    /// No other manager may be tried, or another would give the same answer.
    Failed(ApiError),
}

impl CallAttempts<'_> {
    async fn answer(&mut self) -> Result<Response<Body>, ApiError> {
        let mut failures = 0;
        loop {
            let mut order = self.connections.order();
            let managers = order.len();
            let mut called = Vec::with_capacity(order.len());
            self.errors.alive = false;
            while !order.is_empty() && !self.call.left().is_zero() {
                let limit = match (&self.outdated, self.repeat) {
                    (Some(_), Repeat::Freely | Repeat::Read) => {
                        self.call.left().saturating_sub(KEPT_FOR_OUTDATED)
                    }
                    _ => Duration::MAX,
                };
                match tokio::time::timeout(limit, self.attempt(&mut order, &mut called)).await {
                    Ok(Attempt::Answered(answer)) => return Ok(answer),
                    Ok(Attempt::TryNext) => {}
                    Ok(Attempt::Failed(error)) => return Err(error),
                    Err(_) => {
                        self.call.outcome().may_be_done = true;
                        break;
                    }
                }
            }
            if let Some((connection, answer)) = self.outdated.take() {
                self.connections.mark_answered(&connection);
                if code_of(&answer) == Code::Ok {
                    self.connections.warn_outdated(&connection);
                }
                self.call.outcome().connection = Some(connection);
                return Ok(answer);
            }
            // If a manager is up, the others will soon be up or elect a leader. If none is, fail now.
            let should_retry = self.errors.alive && managers > 1;
            failures += 1;
            let wait = ELECTION.jittered(failures, jitter());
            if !should_retry || self.call.left() <= wait {
                return Err(self.errors.error(self.call.limit, self.connections.all()));
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Calls one manager of `order`: the first reachable one, or one with an open connection. Removes called
    /// and unreachable managers from `order`.
    async fn attempt(&mut self, order: &mut Vec<String>, called: &mut Vec<String>) -> Attempt {
        let managers = order.len();
        let attempt_limit = self.call.attempt_limit(managers);
        let dial = match self.outdated {
            Some(_) if self.is_hurried => attempt_limit.min(HURRIED_DIAL_FOR_NEWER),
            Some(_) => attempt_limit.min(DIAL_FOR_NEWER),
            // The last manager must not use up the time if another one is up, and may soon have a leader.
            None if managers > 1 || self.errors.alive => attempt_limit.min(DIAL_MAX),
            None => attempt_limit,
        };
        let mut failed = Vec::new();
        // Prefer a manager with an open connection to a new one.
        let connection = match order.iter().position(|address| self.kept(address).is_some()) {
            Some(0) => self.kept(&order[0]),
            kept => {
                let unconnected = &order[..kept.unwrap_or(managers)];
                self.connections.get(unconnected, dial, called, &mut failed).await
            }
        };
        for Tried { address, cause, .. } in failed {
            order.retain(|other| *other != address);
            self.errors.tried(&address, cause);
        }
        let Some(connection) = connection else { return Attempt::TryNext };
        order.retain(|other| *other != connection.address);
        called.push(connection.address.clone());
        let Some(request) = self.request_copy.next() else {
            return Attempt::Failed(self.errors.error(self.call.limit, self.connections.all()));
        };
        self.call.outcome().connection = Some(connection.clone());
        let polls_others = request.uri().path().starts_with("/certus.v1.Cluster/") && !self.is_hurried;
        let waits = match self.repeat {
            Repeat::Never => self.call.left(),
            // A healthy manager waits up to twice 2 s for a silent one. With equal shares, none of five would answer in time.
            _ if polls_others => self.call.attempt_limit(managers.min(2)),
            _ => self.call.attempt_limit(managers),
        };
        let sent = tokio::time::timeout(waits, async {
            let answer = connection.send(request).await?;
            if self.repeat == Repeat::Stream {
                Ok(answer.map(Body::new))
            } else {
                read_response(&connection, answer).await
            }
        });
        match sent.await {
            Ok(Ok(answer)) if self.another_may_answer(&answer) => {
                self.call.outcome().may_be_done |= !is_outdated(&answer);
                self.errors.unavailable(&connection.address, &answer);
                self.connections.leave(&connection);
                self.kept.retain(|kept| kept.address != connection.address);
                self.kept.push(connection);
                Attempt::TryNext
            }
            Ok(Ok(answer)) if is_outdated(&answer) && self.repeat != Repeat::Stream => {
                // A command makes several calls, and only the first waits for managers that hang.
                order.retain(|address| !self.connections.book.has_failed_within(address, self.call.limit));
                self.outdated.take_if(|(_, first)| lacks_majority(first) && !lacks_majority(&answer));
                self.outdated.get_or_insert((connection, answer));
                Attempt::TryNext
            }
            Ok(Ok(answer)) => {
                self.connections.mark_answered(&connection);
                Attempt::Answered(answer)
            }
            Ok(Err(failed_call)) => {
                self.connections.mark_broken(&connection, failed_call.cause.clone());
                self.broken(&connection.address, failed_call)
            }
            Err(_) => {
                let cause = Cause::Io(format!("no answer within {:.1} s", waits.as_secs_f32()));
                self.connections.mark_broken(&connection, cause.clone());
                self.errors.silent = true;
                self.broken(&connection.address, FailedCall { cause, request: None })
            }
        }
    }

    /// Returns the connection of an earlier round to the manager at `address`.
    fn kept(&self, address: &str) -> Option<Arc<Connection>> {
        self.kept.iter().find(|connection| connection.address == address && connection.is_usable()).cloned()
    }

    /// Returns true if another manager may be able to answer: this manager has no leader, or does not know
    /// whether the command was committed.
    fn another_may_answer(&self, answer: &Response<Body>) -> bool {
        let may_repeat = self.repeat.is_free() || (self.repeat == Repeat::Never && is_outdated(answer));
        may_repeat && self.connections.order().len() > 1 && code_of(answer) == Code::Unavailable
    }

    fn broken(&mut self, address: &str, failed_call: FailedCall) -> Attempt {
        let FailedCall { cause, request } = failed_call;
        self.errors.tried(address, cause.clone());
        if let Cause::Handshake(error) = cause {
            // If one manager says that the certificate is revoked, the others need not be tried.
            let error = ApiError::Handshake { address: address.to_owned(), error };
            let is_final = error.says_revoked() || !self.repeat.is_free();
            return if is_final { Attempt::Failed(error) } else { Attempt::TryNext };
        }
        self.errors.alive = true;
        if let Some(request) = request {
            self.request_copy.give_back(*request);
            return Attempt::TryNext;
        }
        self.call.outcome().may_be_done = true;
        match self.repeat {
            Repeat::Freely | Repeat::Read => Attempt::TryNext,
            Repeat::Never | Repeat::Stream => {
                // An earlier manager's refusal says nothing of this attempt.
                self.errors.refused = None;
                Attempt::Failed(self.errors.error(self.call.limit, self.connections.all()))
            }
        }
    }
}

/// The errors of the managers that were tried.
#[derive(Default)]
struct AttemptErrors {
    tried: Vec<Tried>,
    /// The error of a manager that cannot answer now.
    refused: Option<ApiError>,
    silent: bool,
    /// True if any manager was up in this round.
    alive: bool,
}

impl AttemptErrors {
    fn tried(&mut self, address: &str, cause: Cause) {
        self.tried.retain(|tried| tried.address != address);
        self.tried.push(Tried { address: address.to_owned(), cause, was_sent: false });
    }

    /// Records that a manager cannot answer now.
    fn unavailable(&mut self, address: &str, answer: &Response<Body>) {
        self.alive = true;
        let Some(status) = Status::from_header_map(answer.headers()) else { return };
        match of_status(&status, Vec::new()) {
            refused @ ApiError::Refused(_) => self.refused = Some(refused),
            _ => self.tried(address, Cause::Io(status.message().to_owned())),
        }
    }

    /// Returns the most informative error: a manager's refusal takes precedence over unreachable managers.
    fn error(&self, limit: Duration, addresses: Vec<String>) -> ApiError {
        if let Some(refused) = &self.refused {
            return refused.clone();
        }
        let refused = self.tried.iter().find_map(|tried| match &tried.cause {
            Cause::Handshake(error) => Some((tried.address.clone(), error.clone())),
            _ => None,
        });
        match refused {
            Some((address, error)) => ApiError::Handshake { address, error },
            None if self.silent => ApiError::Deadline { limit, addresses },
            None => ApiError::Unreachable { tried: self.tried.clone() },
        }
    }
}
