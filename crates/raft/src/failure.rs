//! The failure that stopped a replica, reported once to every waiting task.

use std::error::Error;
use std::fmt::Write as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// The disk or the state failed: the replica has stopped and has to be opened again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica has stopped: {what}")]
pub struct Failure {
    /// The error with all its causes.
    pub what: Arc<str>,
}

/// The first failure of a replica. Later failures follow from the first and are dropped.
#[derive(Clone, Debug)]
pub(super) struct Failures {
    sender: watch::Sender<Option<Failure>>,
    stopping: Arc<AtomicBool>,
}

impl Failures {
    pub(super) fn new() -> Failures {
        Failures { sender: watch::Sender::new(None), stopping: Arc::default() }
    }

    pub(super) fn report(&self, error: &dyn Error) {
        self.report_message(error_chain(error));
    }

    /// Reports an error of the storage, and converts it for openraft, which then stops.
    pub(super) fn fatal<T>(&self, result: Result<T, impl Error>) -> io::Result<T> {
        result.inspect_err(|error| self.report(error)).map_err(|error| io::Error::other(error.to_string()))
    }

    pub(super) fn report_message(&self, what: String) {
        if self.stopping() {
            return;
        }
        self.sender.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            tracing::error!(%what, "the replica has failed and stops");
            *first = Some(Failure { what: what.into() });
            true
        });
    }

    /// Marks a regular shutdown: later errors are not reported as failures.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    pub(super) fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    pub(super) fn first(&self) -> Option<Failure> {
        self.sender.borrow().clone()
    }

    /// Waits for a failure; never returns without one.
    pub(super) async fn wait(&self) -> Failure {
        let mut receiver = self.sender.subscribe();
        let found = receiver.wait_for(Option::is_some).await;
        match found.ok().and_then(|failure| failure.clone()) {
            Some(failure) => failure,
            // Unreachable: `self` holds the channel's sender.
            None => std::future::pending().await,
        }
    }
}

fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let _ = write!(text, ": {cause}");
        next = cause.source();
    }
    text
}
