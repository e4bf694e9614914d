//! Explains errors of proxied streams.

use std::fmt::Display;
use std::io;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{ErrorCode, error_code};
use certus_tls::explain_source;
use certus_transport::e2e::E2eError;
use certus_transport::ws::WsClosed;

use crate::stream::quic_protocol::explain_lost;

/// Explains an error of a tunnel, if the peer, a policy or a protocol is its cause.
pub(crate) fn explain_tunnel_error(error: &io::Error) -> Option<Diagnostic> {
    if let Some(error) = E2eError::inside(error) {
        return Some(error.explain());
    }
    if let Some(closed) = WsClosed::of(error) {
        return Some(closed.explain());
    }
    if let Some(why) = explain_source(error) {
        return Some(why);
    }
    let mut source: Option<&(dyn std::error::Error + 'static)> = error.get_ref().map(|inner| inner as _);
    while let Some(error) = source {
        let lost = error.downcast_ref::<quinn::ConnectionError>();
        if let Some(why) = lost.and_then(explain_lost) {
            return Some(why);
        }
        source = error.source();
    }
    None
}

/// Describes a connection that the peer broke before the service sent anything: most often the service is
/// down.
pub(crate) fn no_response(why: &impl Display) -> Diagnostic {
    Diagnostic::new(error_code::BACKEND, "the connection broke before the service answered")
        .fact("because", why)
        .hint("check the service behind the peer's listener: certus node failures, on the peer's machine")
}

/// Words the refusal of a replica for its callers, who must not learn the address of its service.
pub(crate) fn refusal(code: ErrorCode) -> Diagnostic {
    let message = match code {
        error_code::DRAINED => "the replica is drained",
        error_code::NOT_A_REPLICA => "the listener is not a replica of this service",
        error_code::BACKEND => "the service does not answer",
        _ => "the peer refused the stream",
    };
    Diagnostic::new(code, message)
}
