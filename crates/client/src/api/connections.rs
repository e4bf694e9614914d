//! The connections to managers. One is kept for further calls, and only one call at a time opens the next.
//!
//! Sends no requests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use certus_pki::Sha256;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

use super::address_book::AddressBook;
use super::dial::{Connection, Dialer};
use super::error::{Cause, Tried};

/// The kept connection and the addresses, shared by the clones of a client.
pub(super) struct Connections {
    pub(super) book: AddressBook,
    dialer: Dialer,
    kept: Mutex<Option<Arc<Connection>>>,
    /// Raised when the node's certificate changes. Connections opened before that are not kept.
    identity: AtomicU64,
    /// Held by the call that connects. Others wait for its result.
    dialing: tokio::sync::Mutex<()>,
    outdated_warning: Once,
}

impl Connections {
    pub(super) fn new(book: AddressBook, dialer: Dialer) -> Connections {
        let kept = Mutex::default();
        let dialing = tokio::sync::Mutex::default();
        Connections {
            book,
            dialer,
            kept,
            identity: AtomicU64::new(0),
            dialing,
            outdated_warning: Once::new(),
        }
    }

    /// Returns all addresses in the order to try them, starting with that of the kept connection.
    pub(super) fn order(&self) -> Vec<String> {
        let mut order = self.book.order();
        if let Some(kept) = self.usable(&[]) {
            order.retain(|address| *address != kept.address);
            order.insert(0, kept.address.clone());
        }
        order
    }

    pub(super) fn all(&self) -> Vec<String> {
        self.book.all()
    }

    /// Returns the kept connection unless it leads to one of `called`, or else connects to the first
    /// reachable of `addresses`. Failures are added to `failed`, at least one if there is no connection.
    pub(super) async fn get(
        &self,
        addresses: &[String],
        limit: Duration,
        called: &[String],
        failed: &mut Vec<Tried>,
    ) -> Option<Arc<Connection>> {
        if let Some(kept) = self.usable(called) {
            return Some(kept);
        }
        let since = Instant::now();
        let Ok(_turn) = tokio::time::timeout(limit, self.dialing.lock()).await else {
            let cause = Cause::Io(format!("no answer within {:.1} s", limit.as_secs_f32()));
            failed.extend(addresses.first().map(|address| Tried {
                address: address.clone(),
                cause,
                was_sent: false,
            }));
            return None;
        };
        if let Some(kept) = self.usable(called) {
            return Some(kept);
        }
        // Failures that other calls found while this one waited.
        let found = |address: &String| {
            let cause = self.book.failed_since(address, since)?;
            Some(Tried { address: address.clone(), cause, was_sent: false })
        };
        let found: Vec<Tried> = addresses.iter().filter_map(found).collect();
        if !found.is_empty() {
            failed.extend(found);
            return None;
        }
        let identity = self.identity.load(Ordering::Acquire);
        let limit = limit.saturating_sub(since.elapsed());
        let known = failed.len();
        let connection = self.dialer.dial(addresses, limit, identity, failed).await;
        for Tried { address, cause, .. } in &failed[known..] {
            self.book.mark_failed(address, cause.clone());
        }
        let connection = Arc::new(connection?);
        self.book.mark_working(&connection.address);
        let mut kept = self.kept();
        if self.is_current(&connection) {
            *kept = Some(connection.clone());
        }
        Some(connection)
    }

    /// Marks the manager as failed and drops the connection, so that no further call waits for it.
    pub(super) fn mark_broken(&self, connection: &Arc<Connection>, cause: Cause) {
        self.book.mark_failed(&connection.address, cause);
        self.leave(connection);
    }

    /// Marks the manager as failed like [`mark_broken`](Self::mark_broken), with a text as the cause.
    pub(super) fn mark_silent(&self, connection: &Arc<Connection>, why: &str) {
        self.mark_broken(connection, Cause::Io(why.to_owned()));
    }

    /// Handles the end of a stream with `status`. Returns the failure of the connection below it, if there
    /// was one.
    pub(super) fn mark_ended(&self, connection: &Arc<Connection>, status: &Status) -> Vec<Tried> {
        if !status.details().is_empty() {
            // The manager sent this error itself. It may be about to stop.
            self.book.mark_failed(&connection.address, Cause::Io(status.message().to_owned()));
            self.leave(connection);
            return Vec::new();
        }
        let cause = connection.cause(status);
        self.mark_broken(connection, cause.clone());
        vec![Tried { address: connection.address.clone(), cause, was_sent: false }]
    }

    /// Records an answer, and keeps `connection` if no usable connection is kept.
    pub(super) fn mark_answered(&self, connection: &Arc<Connection>) {
        let mut kept = self.kept();
        if self.is_current(connection) && kept.as_ref().is_none_or(|kept| !kept.is_usable()) {
            self.book.mark_working(&connection.address);
            *kept = Some(connection.clone());
        }
    }

    /// Warns, once for this client, that an answer may lack committed changes.
    pub(super) fn warn_outdated(&self, connection: &Connection) {
        self.outdated_warning.call_once(|| {
            tracing::warn!(
                manager = connection.address,
                hint = "certus cluster status",
                "this answer may be outdated: no quorum of the managers has confirmed it"
            );
        });
    }

    /// Drops the kept connection, because its manager cannot answer now. Open streams continue.
    pub(super) fn leave(&self, connection: &Arc<Connection>) {
        let mut kept = self.kept();
        if kept.as_ref().is_some_and(|kept| Arc::ptr_eq(kept, connection)) {
            *kept = None;
        }
    }

    /// Drops the kept connection after a change of the node's certificate. Open streams continue.
    pub(super) fn redial(&self) {
        let mut kept = self.kept();
        self.identity.fetch_add(1, Ordering::AcqRel);
        *kept = None;
    }

    /// Returns the key hash of the issuer of the manager's certificate on the kept connection.
    pub(super) fn manager_issuer(&self) -> Option<Sha256> {
        self.kept().as_ref().and_then(|kept| kept.issuer)
    }

    fn is_current(&self, connection: &Connection) -> bool {
        connection.identity == self.identity.load(Ordering::Acquire)
    }

    fn usable(&self, called: &[String]) -> Option<Arc<Connection>> {
        let kept = self.kept().clone();
        kept.filter(|connection| connection.is_usable() && !called.contains(&connection.address))
    }

    fn kept(&self) -> parking_lot::MutexGuard<'_, Option<Arc<Connection>>> {
        self.kept.lock()
    }
}
