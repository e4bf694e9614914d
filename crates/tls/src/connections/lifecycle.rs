//! The lifecycle policy: the actions on a live connection when the trust that admitted it changes.

use std::io;
use std::time::Duration;

use certus_pki::{Diagnostic, Explain, Rejection, Serial, UnixTime, error_code};

/// The action for each kind of change that affects a connection. It applies to changes of the peer's
/// certificate and of our own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifecycle {
    /// A certificate of the connection expired.
    pub on_expiry: Action,
    /// Our own certificate was replaced by a newer one.
    pub on_rotation: Action,
    /// A certificate was revoked, or its issuer or root is no longer trusted.
    pub on_revocation: Action,
    /// The policy no longer accepts the peer, or no longer accepts plaintext; or other roots are configured.
    pub on_policy_change: Action,
}

/// The action to take on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Keep the connection open.
    Keep,
    /// Ask both ends to finish, and cut the connection after this time if it is still open.
    Drain(Duration),
    /// Close the connection immediately.
    Cut,
    /// For expiry: keep the connection while the holder of the certificate renews, and close it when the
    /// holder's identity ends ([`Publisher::follow_peers`](crate::Publisher::follow_peers)). Where that
    /// cannot be known, outside a cluster or without a manager to ask, the connection is closed when the
    /// certificate expires. For any other change the same as [`Action::Cut`].
    Follow,
}

impl Action {
    /// Returns true if the action closes a revoked connection at once.
    pub(crate) fn cuts(self) -> bool {
        matches!(self, Action::Cut | Action::Follow)
    }
}

impl Default for Lifecycle {
    /// Closes connections that lose trust; renewals leave them open.
    fn default() -> Lifecycle {
        Lifecycle {
            on_expiry: Action::Follow,
            on_rotation: Action::Keep,
            on_revocation: Action::Cut,
            on_policy_change: Action::Cut,
        }
    }
}

/// The kinds of change that affect a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Expiry,
    Rotation,
    Revocation,
    Policy,
}

impl Lifecycle {
    pub(crate) fn action(&self, change: Change) -> Action {
        match change {
            Change::Expiry => self.on_expiry,
            Change::Rotation => self.on_rotation,
            Change::Revocation => self.on_revocation,
            Change::Policy => self.on_policy_change,
        }
    }

    /// Returns the setting by which a connection outlasts the revocation of its peer, as in a configuration. No
    /// revocation names a certificate that has expired.
    pub(crate) fn kept_by(&self, has_expired: bool) -> Option<String> {
        let (key, action) = match has_expired && !self.on_expiry.cuts() {
            true => ("on_expiry", self.on_expiry),
            false => ("on_revocation", self.on_revocation),
        };
        match action {
            Action::Keep => Some(format!("{key}: keep")),
            Action::Drain(time) => Some(format!("{key}: drain({}s)", time.as_secs())),
            Action::Cut | Action::Follow => None,
        }
    }
}

/// The reason why a connection was cut.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CutReason {
    /// A new handshake of the peer would be rejected.
    #[error(transparent)]
    Peer(Rejection),
    /// Our own certificate expired.
    #[error("our own certificate of this connection expired {}", .not_after.relative_to(*.now))]
    OwnExpired {
        /// The current time.
        now: UnixTime,
        /// The end of the certificate's validity.
        not_after: UnixTime,
    },
    /// Our own certificate was revoked.
    #[error("our own certificate of this connection was revoked")]
    OwnRevoked {
        /// The certificate's serial number.
        serial: Serial,
    },
    /// The issuer or the root of our own certificate is no longer trusted.
    #[error("our own certificate of this connection was issued by {issuer}, which is no longer trusted")]
    OwnUntrusted {
        /// The issuer's name.
        issuer: String,
    },
    /// Our own certificate was replaced by a newer one.
    #[error("our own certificate of this connection was replaced by a newer one")]
    OwnReplaced,
    /// The peer is rejected by the roots that are now configured for its listener or dialer.
    #[error("{0}, by the roots that are configured now")]
    OtherRoots(Rejection),
    /// The connection is plaintext, which is no longer accepted.
    #[error("plaintext is no longer accepted here")]
    PlaintextEnded {
        /// The current time.
        now: UnixTime,
        /// The time until which plaintext was accepted.
        until: UnixTime,
    },
    /// The revocation data is too old.
    #[error("no contact with a manager since {since}: the peer may have been revoked")]
    TrustStale {
        /// The last contact with a manager.
        since: UnixTime,
    },
}

impl CutReason {
    pub(crate) fn change(&self) -> Change {
        match self {
            CutReason::Peer(Rejection::Expired { .. }) | CutReason::OwnExpired { .. } => Change::Expiry,
            CutReason::Peer(
                Rejection::NotAllowed { .. }
                | Rejection::NameMissing { .. }
                | Rejection::WrongName { .. }
                | Rejection::KeyNotAccepted { .. }
                | Rejection::NoCertificate,
            )
            | CutReason::OtherRoots(_)
            | CutReason::PlaintextEnded { .. } => Change::Policy,
            CutReason::Peer(_)
            | CutReason::OwnRevoked { .. }
            | CutReason::OwnUntrusted { .. }
            | CutReason::TrustStale { .. } => Change::Revocation,
            CutReason::OwnReplaced => Change::Rotation,
        }
    }
}

impl Explain for CutReason {
    fn explain(&self) -> Diagnostic {
        let own = |message: String| Diagnostic::new(error_code::OWN_CERTIFICATE, message);
        match self {
            CutReason::Peer(rejection) => rejection.explain(),
            CutReason::OwnExpired { now, not_after } => {
                own(self.to_string()).fact("now", now).fact("not after", not_after)
            }
            CutReason::OwnRevoked { serial } => own(self.to_string()).fact("serial", serial),
            CutReason::OwnUntrusted { issuer } => own(self.to_string()).fact("issuer", issuer),
            CutReason::OwnReplaced => own(self.to_string()),
            CutReason::OtherRoots(rejection) => rejection.explain().hint(
                "add the root of these peers to `ca`, or renew their certificates under a configured root",
            ),
            CutReason::PlaintextEnded { now, until } => {
                Diagnostic::new(error_code::PLAINTEXT, self.to_string())
                    .fact("now", now)
                    .fact("until", until)
                    .hint("give the client a certificate, or move `mtls_until` of the listener")
            }
            CutReason::TrustStale { since } => Diagnostic::new(error_code::TRUST_STALE, self.to_string())
                .fact("last heard of", since)
                .hint("restore the connection to the managers: certus cluster status"),
        }
    }
}

certus_pki::into_diagnostic!(CutReason);

/// The error of reads and writes on a connection that was cut.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection was terminated")]
pub struct Cut {
    /// The reason why the connection was cut.
    #[source]
    pub reason: CutReason,
}

impl Explain for Cut {
    fn explain(&self) -> Diagnostic {
        let mut diagnostic = self.reason.explain();
        diagnostic.message = format!("the connection was terminated: {}", diagnostic.message);
        diagnostic
    }
}

certus_pki::into_diagnostic!(Cut);

impl From<Cut> for io::Error {
    fn from(cut: Cut) -> io::Error {
        io::Error::new(io::ErrorKind::ConnectionAborted, cut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_that_outlasts_a_revocation_is_named() {
        let usual = Lifecycle::default();
        let drains = Lifecycle { on_revocation: Action::Drain(Duration::from_secs(30)), ..usual };
        let keeps_expired = Lifecycle { on_expiry: Action::Keep, ..usual };
        assert_eq!(
            [usual.kept_by(false), usual.kept_by(true), keeps_expired.kept_by(false)],
            [None, None, None]
        );
        assert_eq!(drains.kept_by(true).unwrap(), "on_revocation: drain(30s)");
        assert_eq!(keeps_expired.kept_by(true).unwrap(), "on_expiry: keep");
    }
}
