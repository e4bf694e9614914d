//! Handshake errors, for the side that rejected the other and for the side that was rejected.

use std::error::Error;
use std::future::Future;
use std::io;
use std::time::Duration;

use certus_pki::{Diagnostic, Explain, Rejection, defaults, error_code};
use rustls::AlertDescription;

use crate::connections::lifecycle::Cut;
use crate::peer_check::handshake_notes::HandshakeNotes;

/// The reason why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// We rejected the peer.
    #[error("the peer was rejected")]
    Rejected(#[source] Rejection),
    /// The peer rejected us.
    #[error("the peer rejected our certificate: {meaning}")]
    PeerRejectedUs {
        /// The TLS alert that the peer sent (RFC 8446 6.2).
        alert: &'static str,
        /// The alert's meaning.
        meaning: &'static str,
    },
    /// The peers have no TLS version or algorithm in common, or the peer does not speak TLS.
    #[error("TLS failed: {words}")]
    Tls {
        /// The error of rustls.
        words: String,
    },
    /// The peers have no application protocol in common.
    #[error("no common application protocol (ALPN)")]
    NoProtocol {
        /// The protocols of the side that reports the error.
        expected: String,
        /// The protocols that the client offered, or the alert that it received.
        came: String,
    },
    /// The peer accepts no connections now.
    #[error("the peer accepts no more connections now")]
    Busy,
    /// The peer answered with the alert `user_canceled`, as a replica does that must get no calls.
    #[error("the peer declines connections: its service is down, or it is drained")]
    Declined,
    /// The handshake took longer than [`defaults::HANDSHAKE_TIMEOUT`].
    #[error("the TLS handshake did not finish within {} s", defaults::HANDSHAKE_TIMEOUT.secs())]
    Timeout,
    /// The byte stream failed.
    #[error("the connection ended during the TLS handshake: {words}")]
    Io {
        /// The kind of error.
        kind: io::ErrorKind,
        /// The message.
        words: String,
    },
    /// The listener has no identity.
    #[error("this listener has no certificate yet")]
    NoIdentity,
    /// Not a failure: an ACME CA completed a `tls-alpn-01` validation.
    #[error("an ACME CA validated a name")]
    AcmeValidation,
    /// The server of a bootstrap connection is not a manager of the pinned cluster.
    #[error("the server is not a manager of the cluster with this root fingerprint")]
    NotPinned(#[source] certus_pki::pin::PinError),
}

impl HandshakeError {
    /// Returns the label of the error in metrics.
    pub const fn label(&self) -> &'static str {
        match self {
            HandshakeError::Rejected(rejection) => rejection.label(),
            HandshakeError::PeerRejectedUs { .. } => "peer_rejected_us",
            HandshakeError::Tls { .. } | HandshakeError::NoProtocol { .. } => "tls",
            HandshakeError::Timeout => "timeout",
            HandshakeError::Io { .. }
            | HandshakeError::Busy
            | HandshakeError::Declined
            | HandshakeError::AcmeValidation => "io",
            HandshakeError::NoIdentity => "no_identity_here",
            HandshakeError::NotPinned(_) => "not_pinned",
        }
    }

    /// All values of [`HandshakeError::label`], so that metrics can start at zero.
    pub const LABELS: [&'static str; 22] = [
        "unknown_authority",
        "expired",
        "not_yet_valid",
        "no_certificate",
        "revoked",
        "issuer_not_active",
        "wrong_cluster",
        "not_allowed",
        "wrong_name",
        "name_missing",
        "key_not_accepted",
        "wrong_purpose",
        "no_identity",
        "not_a_leaf",
        "bad_signature",
        "malformed",
        "peer_rejected_us",
        "tls",
        "timeout",
        "io",
        "no_identity_here",
        "not_pinned",
    ];

    pub(crate) fn tls(error: rustls::Error) -> HandshakeError {
        match error {
            rustls::Error::AlertReceived(alert) => HandshakeError::of_alert(alert),
            rustls::Error::NoCertificatesPresented => HandshakeError::Rejected(Rejection::NoCertificate),
            other => HandshakeError::Tls { words: other.to_string() },
        }
    }

    pub(crate) fn of_alert(alert: AlertDescription) -> HandshakeError {
        if alert == AlertDescription::NoApplicationProtocol {
            let (expected, came) = ("one that we offered", "none: the alert no_application_protocol");
            return HandshakeError::NoProtocol { expected: expected.to_owned(), came: came.to_owned() };
        }
        if alert == AlertDescription::UserCanceled {
            return HandshakeError::Declined;
        }
        match MEANINGS.iter().find(|(known, ..)| *known == alert) {
            Some((_, alert, meaning)) => HandshakeError::PeerRejectedUs { alert, meaning },
            None => HandshakeError::Tls { words: format!("the peer sent the alert {alert:?}") },
        }
    }
}

/// The alerts with which a peer rejects a certificate, and their meanings.
const MEANINGS: [(AlertDescription, &str, &str); 9] = [
    (
        AlertDescription::BadCertificate,
        "bad_certificate",
        "it is malformed, not a node certificate, or for another name",
    ),
    (
        AlertDescription::UnsupportedCertificate,
        "unsupported_certificate",
        "it is not valid for our side of a connection",
    ),
    (AlertDescription::CertificateRevoked, "certificate_revoked", "it was revoked"),
    (
        AlertDescription::CertificateExpired,
        "certificate_expired",
        "it has expired or is not valid yet, by the peer's clock",
    ),
    (AlertDescription::CertificateUnknown, "certificate_unknown", "without a reason"),
    (AlertDescription::UnknownCA, "unknown_ca", "the peer does not trust the authority that issued it"),
    (AlertDescription::AccessDenied, "access_denied", "it is valid, but our identity is not accepted there"),
    (AlertDescription::CertificateRequired, "certificate_required", "we presented none, but it requires one"),
    (AlertDescription::DecryptError, "decrypt_error", "our signature is not valid"),
];

/// A failed handshake with a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
#[non_exhaustive]
pub struct AcceptError {
    /// Why it failed.
    pub cause: HandshakeError,
    /// The name of a rejected client whose certificate a trusted CA has signed. It has not proved that it has the key.
    pub client: Option<String>,
}

impl From<HandshakeError> for AcceptError {
    fn from(cause: HandshakeError) -> AcceptError {
        AcceptError { cause, client: None }
    }
}

impl From<AcceptError> for HandshakeError {
    fn from(error: AcceptError) -> HandshakeError {
        error.cause
    }
}

impl Explain for HandshakeError {
    fn explain(&self) -> Diagnostic {
        match self {
            HandshakeError::Rejected(rejection) => rejection.explain(),
            HandshakeError::PeerRejectedUs { alert, .. } => {
                let diagnostic =
                    Diagnostic::new(error_code::PEER_REJECTED_US, self.to_string()).fact("alert", alert);
                diagnostic.hint(match *alert {
                    "certificate_expired" => "compare `date -u` on both machines, then: certus cert info",
                    "certificate_revoked" => {
                        "this node needs a new certificate and key from its CA; in a cluster, certus token \
                         create --id ID --replace enrols it again"
                    }
                    "unknown_ca" => {
                        "this node and the peer are in different clusters, or one missed a root rotation"
                    }
                    "access_denied" => "add this node's identity to `allow` of the peer's listener",
                    "certificate_required" => {
                        "this node has no certificate yet (certus worker start --token-file FILE), or the \
                         peer's `key_types` do not accept its key"
                    }
                    _ => "the peer's log has the expected and the actual value",
                })
            }
            HandshakeError::Tls { .. } => Diagnostic::new(error_code::HANDSHAKE_FAILED, self.to_string())
                .hint("check the address and the port: the server there may not be Certus"),
            HandshakeError::NoProtocol { expected, came } => {
                Diagnostic::new(error_code::TRANSPORT_DIFFERS, self.to_string())
                    .compared(expected, came)
                    .hint("configure the same `transport` on both sides")
            }
            HandshakeError::Busy => Diagnostic::new(error_code::TOO_MANY_CONNECTIONS, self.to_string())
                .hint("it has reached `limits.connections` or is shutting down; see its log"),
            HandshakeError::Declined => Diagnostic::new(error_code::BACKEND, self.to_string())
                .hint("see the peer's log for the reason"),
            HandshakeError::Timeout => Diagnostic::new(error_code::HANDSHAKE_TIMEOUT, self.to_string()).hint(
                "the server there hangs, is overloaded or does not speak TLS, or a firewall drops packets",
            ),
            HandshakeError::Io { .. } => Diagnostic::new(error_code::HANDSHAKE_FAILED, self.to_string())
                .hint("see the peer's log for the reason"),
            HandshakeError::NoIdentity => Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string())
                .compared("a key and its certificate", "none"),
            HandshakeError::AcmeValidation => Diagnostic::new(error_code::HANDSHAKE_FAILED, self.to_string()),
            HandshakeError::NotPinned(error) => error.explain(),
        }
    }
}

certus_pki::into_diagnostic!(HandshakeError);

/// A failed handshake, before its notes are read.
pub(crate) enum HandshakeFailure {
    Io(io::Error),
    Timeout,
}

impl HandshakeFailure {
    /// Returns true if we sent an alert, which the peer needs time to read.
    pub(crate) fn sent_alert(&self) -> bool {
        let HandshakeFailure::Io(error) = self else { return false };
        let Some(inner) = error.get_ref() else { return false };
        if matches!(inner.downcast_ref(), Some(HandshakeError::NoProtocol { .. })) {
            return true;
        }
        let tls = inner.downcast_ref::<rustls::Error>();
        tls.is_some_and(|tls| !matches!(tls, rustls::Error::AlertReceived(_)))
    }

    /// Returns the reason: our rejection of the peer if there is one, otherwise the error of rustls or of the
    /// stream.
    pub(crate) fn into_error(self, notes: &HandshakeNotes) -> HandshakeError {
        match self {
            HandshakeFailure::Timeout => HandshakeError::Timeout,
            HandshakeFailure::Io(_) if notes.rejection.is_some() => {
                HandshakeError::Rejected(notes.rejection.clone().unwrap_or(Rejection::NoCertificate))
            }
            HandshakeFailure::Io(error) => from_io_error(&error)
                .unwrap_or_else(|| HandshakeError::Io { kind: error.kind(), words: io_message(&error) }),
        }
    }
}

/// Runs a handshake for at most [`defaults::HANDSHAKE_TIMEOUT`]. After a failure the stream is returned, if
/// it is still open.
pub(crate) async fn with_timeout<T, IO>(
    handshake: impl Future<Output = Result<T, (io::Error, IO)>>,
) -> Result<T, (HandshakeFailure, Option<IO>)> {
    with_time_limit(Duration::from_secs(defaults::HANDSHAKE_TIMEOUT.secs().into()), handshake).await
}

pub(crate) async fn with_time_limit<T, IO>(
    limit: Duration,
    handshake: impl Future<Output = Result<T, (io::Error, IO)>>,
) -> Result<T, (HandshakeFailure, Option<IO>)> {
    match tokio::time::timeout(limit, handshake).await {
        Ok(outcome) => outcome.map_err(|(error, io)| (HandshakeFailure::Io(error), Some(io))),
        Err(_) => Err((HandshakeFailure::Timeout, None)),
    }
}

fn from_io_error(error: &io::Error) -> Option<HandshakeError> {
    let inner = error.get_ref()?;
    let tls = inner.downcast_ref::<rustls::Error>().cloned();
    tls.map(HandshakeError::tls).or_else(|| inner.downcast_ref::<HandshakeError>().cloned())
}

/// Replaces an alert inside an I/O error with the [`HandshakeError`] that explains it.
pub(crate) fn explain_io_error(error: io::Error) -> io::Error {
    match from_io_error(&error) {
        Some(explained) => io::Error::new(error.kind(), explained),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), io_message(&error))
        }
        None => error,
    }
}

/// Returns a message for users. It replaces the long message of rustls for a missing close_notify alert.
fn io_message(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe => {
            "the peer closed the connection".to_owned()
        }
        io::ErrorKind::ConnectionReset => "the peer reset the connection".to_owned(),
        _ => error.to_string(),
    }
}

/// Returns the handshake error inside an error of a read or write on a [`crate::TlsStream`]. In TLS 1.3 a
/// client learns only from its first read that the server rejected it.
pub fn explain_read_error(error: &io::Error) -> Option<HandshakeError> {
    from_io_error(error)
}

/// Finds a [`HandshakeError`] or a [`Cut`] in the sources of `error`. For errors of protocols that run over a
/// [`crate::TlsStream`].
pub fn explain_source(error: &(dyn Error + 'static)) -> Option<Diagnostic> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(known) = error.downcast_ref::<HandshakeError>() {
            return Some(known.explain());
        }
        if let Some(cut) = error.downcast_ref::<Cut>() {
            return Some(cut.explain());
        }
        // `io::Error::source` returns the source of the inner error, and skips the inner error itself.
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match inner {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}
