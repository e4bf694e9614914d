//! The line that a listener writes for each connection. Its format is stable: docs/reference/access.md describes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use certus_pki::{Diagnostic, Role, ServiceName, UnixTime};
use certus_tls::Admission;
use serde_json::json;
use tokio::sync::mpsc;

/// A connection never waits for the disk. Beyond this many waiting lines, its line is only counted.
const QUEUED_MAX: usize = 8_192;

/// Passes lines to their writer.
#[derive(Clone)]
pub struct Lines {
    queue: mpsc::Sender<String>,
    lost: Arc<AtomicU64>,
}

/// A connection that has ended.
pub(crate) struct Ended<'a> {
    pub(crate) listener: &'a str,
    pub(crate) service: Option<&'a ServiceName>,
    pub(crate) began_at: UnixTime,
    pub(crate) millis: u128,
    pub(crate) from: &'a dyn std::fmt::Display,
    /// The bytes to the service and to the client; `None` for SSH, which does not pass through the worker.
    pub(crate) bytes: Option<(u64, u64)>,
    pub(crate) error: Option<&'a Diagnostic>,
}

impl Lines {
    /// Returns the two ends of the queue.
    pub fn channel() -> (Lines, mpsc::Receiver<String>) {
        let (queue, lines) = mpsc::channel(QUEUED_MAX);
        (Lines { queue, lost: Arc::default() }, lines)
    }

    /// Writes a line if the listener's `access_log` covers this caller.
    pub(crate) fn write(&self, access_log: Option<bool>, caller: &Admission, ended: &Ended<'_>) {
        let peer = caller.peer().map(|identity| &identity.peer);
        let is_person =
            || peer.and_then(|peer| peer.identity.as_ref()).is_some_and(|id| id.role == Role::Client);
        if !access_log.unwrap_or_else(is_person) {
            return;
        }
        let lost = self.lost.swap(0, Ordering::Relaxed);
        let line = json!({
            "at": ended.began_at.to_string(),
            "caller": caller.peer_name(),
            "serial": peer.map(|peer| peer.cert.serial.to_string()),
            "remote": ended.from.to_string(),
            "listener": ended.listener,
            "service": ended.service.map(ToString::to_string),
            "duration_ms": u64::try_from(ended.millis).unwrap_or(u64::MAX),
            "bytes_in": ended.bytes.map(|(to_service, _)| to_service),
            "bytes_out": ended.bytes.map(|(_, to_client)| to_client),
            "end": match ended.error {
                None => "closed",
                Some(_) if caller.cut().is_some() => "terminated",
                Some(_) => "broken",
            },
            "code": ended.error.map(|why| why.code.to_string()),
            "lost_before": lost,
        });
        if self.queue.try_send(certus_pki::escape::json(&line.to_string()).into_owned()).is_err() {
            self.lost.fetch_add(lost + 1, Ordering::Relaxed);
        }
    }
}
