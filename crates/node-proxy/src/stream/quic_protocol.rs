//! The protocol of proxied streams in QUIC: how a stream begins, and what the close codes of a connection
//! mean.
//!
//! A stream begins with one byte from its opener: 1 for a plain stream, 2 for an end-to-end session, 3 for a
//! plain stream with a bearer token. The listener answers with two bytes, zero or the error code of its
//! refusal, before any data of the application.

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_tls::Admission;
use certus_tls::quic::explain_quic_close;
use quinn::{ConnectionError, VarInt};

/// The first byte of a plain stream.
pub(crate) const PLAIN: u8 = 1;
/// The first byte of a stream with an end-to-end session.
pub(crate) const SEALED: u8 = 2;

/// The first byte of a plain stream whose opener shows a bearer token: its length in two bytes and the token
/// follow.
pub(crate) const BEARER: u8 = 3;

/// The close code for a connection on which this node or its peer lost trust.
pub(crate) const CUT: VarInt = VarInt::from_u32(0x403);
/// The close code for a node's shutdown, and for an unused connection.
pub(crate) const DONE: VarInt = VarInt::from_u32(0);
/// The base of the close code of a drained connection. The code is this plus the number of accepted streams:
/// later streams were not processed.
pub(crate) const DRAINED: u64 = 1 << 32;

/// The maximum length of a quoted close reason: longer than any error code.
const REASON_CHARS_MAX: usize = 40;

/// Explains why a connection ended, if the peer or its silence is the cause.
pub(crate) fn explain_lost(error: &ConnectionError) -> Option<Diagnostic> {
    match error {
        ConnectionError::ApplicationClosed(close) if close.error_code == CUT => {
            Some(explain_cut(&close.reason))
        }
        ConnectionError::ApplicationClosed(close) => {
            let refused = explain_quic_close(error).map(|why| why.explain());
            Some(refused.unwrap_or_else(|| {
                Diagnostic::new(error_code::TRANSPORT_CLOSED, "the peer closed the QUIC connection")
                    .fact("code", close.error_code)
            }))
        }
        ConnectionError::TimedOut => Some(silent()),
        ConnectionError::Reset => {
            let message = "the peer was restarted and no longer knows the QUIC connection";
            Some(Diagnostic::new(error_code::TRANSPORT_CLOSED, message))
        }
        other => explain_quic_close(other).map(|why| why.explain()),
    }
}

/// Returns true if the peer certainly did not process the stream with this index.
pub(crate) fn is_unprocessed(lost: &ConnectionError, stream: u64) -> bool {
    let ConnectionError::ApplicationClosed(close) = lost else { return false };
    close.error_code.into_inner().checked_sub(DRAINED).is_some_and(|accepted| stream >= accepted)
}

/// Describes a peer that does not answer.
pub(crate) fn silent() -> Diagnostic {
    Diagnostic::new(error_code::TRANSPORT_SILENT, "the peer of the QUIC connection does not answer")
        .hint("it is down, or a firewall on the way drops UDP packets")
}

/// Returns the reason of a cut that the peer gets: its error code.
pub(crate) fn cut_reason(admission: &Admission) -> String {
    admission.cut().map(|cut| cut.explain().code.to_string()).unwrap_or_default()
}

/// Explains a cut by the peer.
fn explain_cut(reason: &[u8]) -> Diagnostic {
    let reason = String::from_utf8_lossy(reason);
    let reason: String = reason.chars().filter(|c| c.is_ascii_graphic()).take(REASON_CHARS_MAX).collect();
    let why = if reason == error_code::OWN_CERTIFICATE.to_string() {
        let message = "the peer closed the QUIC connection: its own certificate expired or was replaced";
        Diagnostic::new(error_code::TRANSPORT_CLOSED, message)
    } else {
        let message = "the peer rejected our certificate: it no longer accepts us";
        Diagnostic::new(error_code::PEER_REJECTED_US, message)
            .hint("see the peer's log for the expected and the actual value")
    };
    why.fact("its reason", reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drained_connection_tells_which_streams_were_accepted() {
        let closed = |code: u64| {
            let error_code = VarInt::from_u64(code).unwrap();
            ConnectionError::ApplicationClosed(quinn::ApplicationClose { error_code, reason: "".into() })
        };
        let unprocessed = |code, stream| is_unprocessed(&closed(code), stream);
        assert_eq!([2, 3, 4].map(|stream| unprocessed(DRAINED + 3, stream)), [false, true, true]);
        // Other closes do not tell.
        assert!(!unprocessed(0, 3) && !unprocessed(0x403, 3));
        assert!(!is_unprocessed(&ConnectionError::TimedOut, 3));
    }

    #[test]
    fn a_close_tells_whose_certificate_is_the_cause() {
        let cases = [
            (0x403, error_code::REVOKED.to_string(), error_code::PEER_REJECTED_US),
            (0x403, error_code::OWN_CERTIFICATE.to_string(), error_code::TRANSPORT_CLOSED),
            // TLS's access_denied after the handshake.
            (0x4_03_31, String::new(), error_code::PEER_REJECTED_US),
            (0, "drained".to_owned(), error_code::TRANSPORT_CLOSED),
        ];
        for (number, reason, expected) in cases {
            let close =
                quinn::ApplicationClose { error_code: VarInt::from_u32(number), reason: reason.into() };
            let why = explain_lost(&ConnectionError::ApplicationClosed(close)).unwrap();
            assert_eq!(why.code, expected, "{number:#x}: {why}");
        }
    }
}
