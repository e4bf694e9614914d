//! Audit events: peers that were refused, refused us, were accepted with an expired certificate or were cut,
//! and sources whose new certificates were refused.
//!
//! Each node or endpoint has one trail with any number of subscribers. A node also writes the events to files
//! (`file`), without repeats (`dedup`), so that a million refused connections do not fill the disk.

use std::fmt;
use std::sync::Arc;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{ErrorCode, UnixTime, error_code};
use certus_tls::Clock;
use tokio::sync::{broadcast, watch};

use crate::metrics::{Side, SourceStatus};

/// The `tracing` target of audit events.
pub const AUDIT_TARGET: &str = "certus::audit";
/// A subscriber that falls further behind misses events, and learns how many.
const EVENTS_KEPT: usize = 256;

/// The kind of an audit event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum AuditKind {
    /// A peer was refused.
    Refused,
    /// A peer refused us.
    RejectedByPeer,
    /// A peer with an expired certificate was accepted, within the grace period of `allow_expired`.
    ExpiredAdmitted,
    /// An open connection was cut: this node or its peer is no longer trusted.
    Cut,
    /// New certificates, keys or roots were refused. The last good ones stay in use.
    SourceRefused,
}

impl AuditKind {
    /// Returns the value of the field `event`.
    pub const fn as_str(self) -> &'static str {
        match self {
            AuditKind::Refused => "refused",
            AuditKind::RejectedByPeer => "rejected_by_peer",
            AuditKind::ExpiredAdmitted => "expired_admitted",
            AuditKind::Cut => "cut",
            AuditKind::SourceRefused => "source_refused",
        }
    }

    /// Returns the kind of a failure that concerns a peer's identity; `None` for other failures, such as a
    /// broken connection.
    pub fn of(code: ErrorCode) -> Option<AuditKind> {
        match code {
            error_code::PEER_REJECTED_US | error_code::E2E_REFUSED => Some(AuditKind::RejectedByPeer),
            error_code::HANDSHAKE_FAILED | error_code::HANDSHAKE_TIMEOUT => None,
            error_code::WRONG_NAME | error_code::TRUST_STALE => Some(AuditKind::Refused),
            code if (1100..1200).contains(&code.number()) => Some(AuditKind::Refused),
            _ => None,
        }
    }
}

impl fmt::Display for AuditKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// One event.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AuditEvent {
    /// The time of the event.
    pub at: UnixTime,
    /// The kind of the event.
    pub kind: AuditKind,
    /// The name of the listener, peer, endpoint or source.
    pub name: String,
    /// This node's side of the connection; `None` for a source.
    pub side: Option<Side>,
    /// The transport: `tcp`, `h2`, `ws` or `quic`; empty for a source.
    pub transport: &'static str,
    /// The remote address; empty for a source.
    pub remote: String,
    /// The remote peer's name, as far as it is known.
    pub peer: String,
    /// The reason, with the expected and the actual value.
    pub why: Diagnostic,
}

impl AuditEvent {
    /// Returns one fact of the reason, such as `expected`.
    pub fn fact(&self, label: &str) -> &str {
        let found = self.why.facts.iter().find(|(known, _)| known == label);
        found.map(|(_, value)| value.as_str()).unwrap_or_default()
    }
}

/// Describes a peer that was accepted with an expired certificate.
pub fn expired(not_after: UnixTime, now: UnixTime) -> Diagnostic {
    let message = format!("a certificate that expired {} was accepted", not_after.relative_to(now));
    Diagnostic::new(error_code::EXPIRED, message)
        .fact("now", now)
        .fact("not after", not_after)
        .hint("renew it: it is refused when the grace period of allow_expired is over")
}

/// The details of a connection, for events about it.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the fields are those of `AuditEvent`")]
pub struct ConnectionDetails<'a> {
    pub side: Side,
    pub name: &'a str,
    pub transport: &'static str,
    pub remote: &'a str,
    pub peer: &'a str,
}

/// The audit trail of one node or endpoint. Cheap to clone; all clones are the same.
#[derive(Clone)]
pub struct Trail {
    events: broadcast::Sender<AuditEvent>,
    clock: Clock,
    /// The endpoint's name, if each event is also logged at once.
    endpoint: Option<Arc<str>>,
}

impl Trail {
    pub(crate) fn new(clock: Clock) -> Trail {
        Trail { events: broadcast::Sender::new(EVENTS_KEPT), clock, endpoint: None }
    }

    /// Creates a trail that also logs each event.
    pub fn of_endpoint(clock: Clock, name: &str) -> Trail {
        Trail { endpoint: Some(name.into()), ..Trail::new(clock) }
    }

    /// Returns a receiver of the events from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<AuditEvent> {
        self.events.subscribe()
    }

    /// Reports an event of a connection.
    pub fn report(&self, kind: AuditKind, details: ConnectionDetails<'_>, why: Diagnostic) {
        let ConnectionDetails { side, name, transport, remote, peer } = details;
        let name = name.to_owned();
        let remote = remote.to_owned();
        let peer = peer.to_owned();
        self.send(AuditEvent {
            at: (self.clock)(),
            kind,
            name,
            side: Some(side),
            transport,
            remote,
            peer,
            why,
        });
    }

    /// Reports that new material of the source `name` was refused.
    pub(crate) fn source_refused(&self, name: &str, why: Diagnostic) {
        let at = (self.clock)();
        let kind = AuditKind::SourceRefused;
        let name = name.to_owned();
        let remote = String::new();
        let peer = String::new();
        self.send(AuditEvent { at, kind, name, side: None, transport: "", remote, peer, why });
    }

    /// Reports everything that the source `name` refuses, until the source is dropped.
    pub fn follow(&self, name: String, mut status: watch::Receiver<SourceStatus>) {
        let trail = self.clone();
        tokio::spawn(async move {
            let mut reported = status.borrow_and_update().refused;
            while status.changed().await.is_ok() {
                let (refused, why) = {
                    let status = status.borrow_and_update();
                    (status.refused, status.last_failure.clone())
                };
                if let Some(why) = why.filter(|_| refused > reported) {
                    trail.source_refused(&name, why);
                }
                reported = refused;
            }
        });
    }

    fn send(&self, event: AuditEvent) {
        if let Some(endpoint) = &self.endpoint {
            tracing::info!(
                target: AUDIT_TARGET,
                event = event.kind.as_str(),
                endpoint = &**endpoint,
                side = event.side.map(Side::as_str).unwrap_or_default(),
                transport = event.transport,
                remote = event.remote,
                peer = event.peer,
                code = %event.why.code,
                expected = event.fact("expected"),
                came = event.fact("came"),
                "{}", event.why.message
            );
        }
        // Fails if there is no subscriber.
        let _ = self.events.send(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails for a new code, so that its author decides whether it is an event.
    #[test]
    fn every_code_about_peers_is_an_event_or_a_known_exception() {
        let no_event: Vec<ErrorCode> = error_code::ALL
            .iter()
            .copied()
            .filter(|code| code.number() < 1200 && AuditKind::of(*code).is_none())
            .collect();
        assert_eq!(no_event, [error_code::HANDSHAKE_FAILED, error_code::HANDSHAKE_TIMEOUT]);
        assert_eq!(AuditKind::of(error_code::PEER_REJECTED_US), Some(AuditKind::RejectedByPeer));
        assert_eq!(AuditKind::of(error_code::BACKEND), None);
    }
}
