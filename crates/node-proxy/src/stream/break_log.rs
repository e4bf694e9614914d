//! Logs proxied connections that broke: one line a minute for each listener or peer, and the others at debug
//! level.
//!
//! The restart of a service can break thousands at once.

use std::net::SocketAddr;
use std::time::Instant;

use certus_pki::diagnostic::Diagnostic;
use certus_runtime::log_throttle::LogThrottle;

/// Throttles the lines of one listener or peer.
#[derive(Default)]
pub(crate) struct BreakLog {
    broken: LogThrottle,
    /// Connections that this node cut because of lost trust. Other lines must not suppress the first of
    /// these.
    cut: LogThrottle,
}

/// A connection that broke.
pub(crate) struct BrokenConnection<'a> {
    /// The name of the listener or peer.
    pub(crate) name: &'a str,
    /// The remote peer.
    pub(crate) peer: &'a str,
    /// The client's address, if the break concerns one client.
    pub(crate) from: Option<SocketAddr>,
    /// The reason.
    pub(crate) why: &'a Diagnostic,
}

impl BreakLog {
    /// Logs the connection. `is_cut` means that this node cut it.
    pub(crate) fn log(&self, broken: &BrokenConnection<'_>, is_cut: bool) {
        let BrokenConnection { name, peer, from, why } = broken;
        let from = from.map(tracing::field::display);
        let throttle = if is_cut { &self.cut } else { &self.broken };
        match throttle.allow(Instant::now()) {
            Some(0) => tracing::info!(name, peer, from, code = %why.code, %why, "a connection broke"),
            Some(others) => {
                tracing::info!(name, peer, from, code = %why.code, %why, others,
                    "a connection broke, as did others since the last line");
            }
            None => tracing::debug!(name, peer, from, code = %why.code, %why, "a connection broke"),
        }
    }
}
