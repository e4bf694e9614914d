//! Requests a delivery, and waits for its outcome.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::{Diagnostic, Explain, error_code};
use tokio::time::Instant;

use super::{DELIVERY_INTERVAL, Session};
use crate::programs::delivery::{Delivery, blocking};
use crate::programs::outcome::Outcome;
use crate::programs::staging::{self, Request};

/// The pauses between two looks at the outcome.
const POLL: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(400));
/// The pauses after which a request is written again. systemd misses a change while the service ends.
const REPEAT: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// A request is a fault if no delivery has begun after this time.
const UNANSWERED_MAX: Duration = Duration::from_secs(15);

/// A request whose delivery has not finished.
pub(super) struct OpenRequest {
    request: Request,
    /// The time of the first request that no delivery has seen.
    unanswered_since: Option<Instant>,
    /// True if the next request is planned because of a failure.
    is_retried: bool,
    polls: u32,
    polled_at: Instant,
    writes: u32,
    written_at: Instant,
}

impl OpenRequest {
    pub(super) fn poll_at(&self) -> Instant {
        self.polled_at + POLL.pause(self.polls)
    }
}

impl Session<'_> {
    /// Looks for the outcome of the open request, and opens another one if that is due.
    pub(super) async fn drive_request(&mut self) {
        let now = Instant::now();
        if let Some(open) = self.request.take_if(|open| open.poll_at() <= now) {
            self.poll(open).await;
        }
        if self.request_at <= now {
            self.open_request().await;
        }
    }

    async fn open_request(&mut self) {
        let now = Instant::now();
        self.request_at = now + DELIVERY_INTERVAL;
        let since = self.request.take().and_then(|open| open.unanswered_since).unwrap_or(now);
        self.stage_host_certificate().await;
        self.progress().for_each(|progress| progress.is_requested = progress.is_staged);
        if !self.progress().any(|progress| progress.is_requested) {
            return;
        }
        let request = Request { id: RandomState::new().hash_one(()), publish: self.publish.is_some() };
        if let Err(why) = self.write_request(request.clone()).await {
            return self.fail(why);
        }
        self.request = Some(OpenRequest {
            request,
            unanswered_since: Some(since),
            is_retried: false,
            polls: 1,
            polled_at: now,
            writes: 1,
            written_at: now,
        });
        self.start_own_delivery();
    }

    /// Starts a delivery if this worker delivers. One that still runs finds the request itself.
    fn start_own_delivery(&mut self) {
        let programs = &self.keeper.programs;
        if programs.delivery_dir.is_none() && self.running.is_empty() {
            let plan = self.plan.subscribe();
            let delivery = Delivery::in_worker(self.keeper.dir.clone(), programs.probe.clone());
            self.running.spawn(delivery.run(move |_| Ok(plan.borrow().clone())));
        }
    }

    async fn write_request(&self, request: Request) -> Result<(), Diagnostic> {
        self.keeper.write(move |dir| staging::request(dir, &request)).await
    }

    async fn poll(&mut self, mut open: OpenRequest) {
        let dir = self.keeper.outcome_dir();
        let outcome = blocking(move || Outcome::read(&dir)).await.unwrap_or_default();
        if outcome.request != open.request.id {
            let is_own = self.keeper.programs.delivery_dir.is_none();
            if open.unanswered_since.get_or_insert_with(Instant::now).elapsed() > UNANSWERED_MAX {
                self.delivery_fault =
                    Some(explain_unanswered(is_own).fact("staged in", self.keeper.dir.display()));
            }
            if !is_own && open.written_at.elapsed() > REPEAT.pause(open.writes) {
                open.writes = open.writes.saturating_add(1);
                open.written_at = Instant::now();
                // A failure shows as a request that is not answered.
                let _ = self.write_request(open.request.clone()).await;
            }
        }
        open.polls = open.polls.saturating_add(1);
        open.polled_at = Instant::now();
        self.request = Some(open);
        self.note_outcome(&outcome);
    }

    /// Takes the result of this worker's own delivery.
    pub(super) fn delivered(&mut self, outcome: Result<Outcome, Diagnostic>) {
        match outcome {
            Ok(outcome) => self.note_outcome(&outcome),
            Err(why) => self.fail(why),
        }
        // It has ended before it saw the latest request.
        if self.request.is_some() {
            self.start_own_delivery();
        }
    }

    /// Takes the results so far, and plans another request if a step has failed. Closes a finished request.
    fn note_outcome(&mut self, outcome: &Outcome) {
        self.progress().for_each(|progress| progress.resume(outcome));
        let Some(mut open) = self.request.take_if(|open| open.request.id == outcome.request) else { return };
        if let Some(why) = &outcome.failure {
            return self.fail(why.explain());
        }
        open.unanswered_since = None;
        self.delivery_fault = None;
        let mut has_failed = false;
        for progress in self.progress().filter(|progress| progress.is_requested) {
            has_failed |= progress.conclude(outcome);
        }
        if has_failed && !std::mem::replace(&mut open.is_retried, true) {
            self.request_at = self.retry_at().min(self.request_at);
        }
        if !outcome.is_finished {
            self.request = Some(open);
        } else if !has_failed {
            self.failures = 0;
        }
    }

    fn fail(&mut self, why: Diagnostic) {
        self.request = None;
        self.delivery_fault = Some(why);
        self.request_at = self.retry_at().min(self.request_at);
    }
}

fn explain_unanswered(is_own: bool) -> Diagnostic {
    let (message, hint) = match is_own {
        true => (
            "the worker has not delivered the staged files",
            "see its log, and whether an earlier worker process is still there",
        ),
        false => (
            "`certus deliver` has not delivered the staged files",
            "systemctl status certus-deliver.path certus-deliver.service; without systemd, run `certus deliver` as root",
        ),
    };
    Diagnostic::new(error_code::DELIVERY, message).hint(hint)
}
