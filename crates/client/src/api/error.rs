//! Errors of calls to the managers. The variants tell who must act next.

use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{ErrorCode, error_code};
use certus_runtime::net::resolve::{is_unresolved, resolve_hint};
use certus_tls::{Cut, HandshakeError, explain_source};
use certus_wire::status::{from_status, is_passing};
use tonic::Status;

/// A failed call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ApiError {
    /// A manager refused the call. The caller must act.
    #[error("{}", .0.message)]
    Refused(Diagnostic),
    /// A manager refused a repeated call. The answer to the first attempt was lost; that attempt may have
    /// taken effect, which may be the reason of the refusal.
    #[error("{}", .0.message)]
    RefusedAgain(Diagnostic),
    /// The TLS handshake failed: one side refused the certificate of the other.
    #[error("the TLS handshake with the manager at {address} failed")]
    Handshake {
        /// The manager's address.
        address: String,
        /// Which side refused, and why.
        #[source]
        error: HandshakeError,
    },
    /// No manager is reachable. The operator must act, or the outage ends by itself.
    #[error("no manager could be reached")]
    Unreachable {
        /// Each address with its error.
        tried: Vec<Tried>,
    },
    /// No answer arrived in time.
    #[error("no manager answered within {} s", .limit.as_secs_f32())]
    Deadline {
        /// The time limit.
        limit: Duration,
        /// The managers' addresses.
        addresses: Vec<String>,
    },
    /// The answer is malformed.
    #[error("malformed answer from a manager: {}", .0.message)]
    AnswerError(Diagnostic),
}

/// The codes with which managers refuse a certificate for good.
const REFUSES_CERTIFICATE: [ErrorCode; 4] = [
    error_code::REVOKED,
    error_code::ISSUER_NOT_ACTIVE,
    error_code::UNKNOWN_NODE,
    error_code::UNKNOWN_AUTHORITY,
];

/// An address, and why the attempt there failed.
#[derive(Clone, Debug)]
pub struct Tried {
    /// `host:port`.
    pub address: String,
    /// The cause of the failure.
    pub(super) cause: Cause,
    /// True if the request has reached some manager, whose answer was lost.
    pub(super) was_sent: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Cause {
    Io(String),
    /// The name has no address.
    Unresolved(String),
    Handshake(HandshakeError),
    Cut(Cut),
}

impl Cause {
    /// Returns the cause of a TCP connection that was not opened.
    pub(super) fn of_connect(error: &std::io::Error) -> Cause {
        if is_unresolved(error) { Cause::Unresolved(error.to_string()) } else { Cause::Io(error.to_string()) }
    }

    /// Classifies a handshake error. An I/O error or a timeout counts as unreachable; a refused certificate
    /// does not.
    pub(super) fn of(error: HandshakeError) -> Cause {
        match error {
            HandshakeError::Io { .. } | HandshakeError::Timeout => Cause::Io(error.to_string()),
            error => Cause::Handshake(error),
        }
    }
}

impl Tried {
    /// Returns the cause in one line.
    pub fn why(&self) -> String {
        match &self.cause {
            Cause::Io(text) | Cause::Unresolved(text) => text.clone(),
            Cause::Handshake(error) => error.explain().to_string(),
            Cause::Cut(cut) => cut.explain().to_string(),
        }
    }
}

impl ApiError {
    /// Returns true if the error is transient: the same call may succeed later without any change by the
    /// operator.
    pub fn is_passing(&self) -> bool {
        match self {
            ApiError::Refused(explanation) | ApiError::RefusedAgain(explanation) => is_passing(explanation),
            ApiError::Unreachable { .. } | ApiError::Deadline { .. } => true,
            ApiError::Handshake { .. } | ApiError::AnswerError(_) => false,
        }
    }

    /// Returns true if a manager reports that the node's certificate is revoked. The peer has proved before
    /// that it is a manager, so no later attempt with this certificate can succeed.
    pub fn says_revoked(&self) -> bool {
        match self {
            ApiError::Refused(explanation) | ApiError::RefusedAgain(explanation) => {
                explanation.code == error_code::REVOKED
            }
            ApiError::Handshake { error: HandshakeError::PeerRejectedUs { alert, .. }, .. } => {
                *alert == "certificate_revoked"
            }
            _ => false,
        }
    }

    /// Returns true if a manager refuses the node's certificate itself, so that no later attempt with it
    /// succeeds. A lagging manager may do so while the others accept it. Only for calls that name no other
    /// node: for a named node, the same code means that it does not exist.
    pub fn refuses_certificate(&self) -> bool {
        match self {
            ApiError::Refused(explanation) | ApiError::RefusedAgain(explanation) => {
                REFUSES_CERTIFICATE.contains(&explanation.code)
            }
            // Not `certificate_expired`: the clocks may differ, and the local one decides.
            ApiError::Handshake { error: HandshakeError::PeerRejectedUs { alert, .. }, .. } => {
                ["certificate_revoked", "unknown_ca", "bad_certificate", "certificate_unknown"]
                    .contains(alert)
            }
            _ => false,
        }
    }

    /// Returns true if the item was revoked before, possibly by an earlier attempt of the same call whose
    /// answer was lost.
    pub fn may_be_done(&self) -> bool {
        let codes = [error_code::ALREADY_REVOKED, error_code::TOKEN_REVOKED];
        matches!(self, ApiError::RefusedAgain(explanation) if codes.contains(&explanation.code))
    }

    /// Returns true if the outcome of the call is unknown: an attempt has got no answer, and may be in the
    /// managers' log.
    pub fn is_undecided(&self) -> bool {
        match self {
            ApiError::RefusedAgain(why) => why.code == error_code::QUORUM || is_passing(why),
            ApiError::Unreachable { tried } => tried.iter().any(|one| one.was_sent),
            _ => false,
        }
    }

    /// Returns the error for an answer without the expected content.
    #[doc(hidden)]
    pub fn bad_answer(error: &impl Explain) -> ApiError {
        ApiError::AnswerError(error.explain())
    }
}

impl Explain for ApiError {
    fn explain(&self) -> Diagnostic {
        match self {
            // A manager reports an unknown call as a bad message, with the call as a fact.
            ApiError::Refused(why)
                if why.code == error_code::BAD_MESSAGE
                    && why.facts.iter().any(|(label, _)| label == "call") =>
            {
                Diagnostic::new(error_code::VERSIONS_DIFFER, "the manager that answered is too old for this")
                    .hint("upgrade the managers: certus manager list shows their versions")
            }
            ApiError::Refused(explanation) => explanation.clone(),
            ApiError::RefusedAgain(explanation) => {
                let mut diagnostic = explanation.clone();
                if diagnostic.code == error_code::QUORUM {
                    // The manager's message "nothing was changed" holds only for the second attempt.
                    diagnostic.message =
                        "the outcome is unknown: it may still take effect when a quorum of the managers \
                         answers again"
                            .to_owned();
                }
                diagnostic
                    .fact("asked twice", "the answer to the first attempt was lost; it may have taken effect")
            }
            ApiError::Handshake { address, error } => {
                with_clock_hint(error.explain().fact("manager", address))
            }
            ApiError::Unreachable { tried } if tried.is_empty() => {
                Diagnostic::new(error_code::UNREACHABLE, "no manager's address is known")
                    .hint("give one with --manager HOST:PORT")
            }
            ApiError::Unreachable { tried } => {
                let diagnostic = Diagnostic::new(error_code::UNREACHABLE, self.to_string());
                let diagnostic =
                    tried.iter().fold(diagnostic, |diagnostic, one| diagnostic.fact(&one.address, one.why()));
                if let Some(name) = tried.iter().find(|one| matches!(one.cause, Cause::Unresolved(_))) {
                    return diagnostic.hint(resolve_hint(&name.address));
                }
                diagnostic.hint(
                    "check that the manager runs, and that the address is that of its API (port \
                     7443)",
                )
            }
            ApiError::Deadline { addresses, .. } => Diagnostic::new(error_code::DEADLINE, self.to_string())
                .fact("managers", addresses.join(", "))
                .hint(
                    "a manager accepts connections but does not answer: see its log. The call may still \
                     take effect",
                ),
            ApiError::AnswerError(why) => {
                let mut diagnostic = why.clone();
                diagnostic.message = self.to_string();
                diagnostic
            }
        }
    }
}

certus_pki::into_diagnostic!(ApiError);

/// Adds hints to a failed verification of a manager. Managers renew their certificates themselves, so if one
/// is outside its validity period, probably a clock is wrong. The message has the difference.
fn with_clock_hint(diagnostic: Diagnostic) -> Diagnostic {
    match diagnostic.code {
        error_code::NOT_YET_VALID => diagnostic.hint(
            "this machine's clock is behind by that much at least, or the manager's is ahead: \
             compare `date -u` on both machines. If both are right now, run on a manager's machine: certus cluster clock \
             --accept --data-dir DIR",
        ),
        error_code::EXPIRED => diagnostic.hint(
            "this machine's clock is ahead by that much at least, or the manager could not renew its \
             certificate: compare `date -u` on both machines",
        ),
        // Only managers are accepted here, so a hint about the list of accepted peers would be wrong.
        error_code::NOT_ALLOWED => Diagnostic {
            code: error_code::NOT_A_MANAGER,
            message: format!("no manager answers at this address: {}", diagnostic.message),
            hint: Some("use the address of a manager's API: certus manager list shows them".to_owned()),
            ..diagnostic
        },
        _ => diagnostic,
    }
}

/// Converts the status of an answer. `is_repeated`: an earlier attempt may have taken effect.
pub(super) fn of_answer(status: &Status, is_repeated: bool) -> ApiError {
    match of_status(status, Vec::new()) {
        ApiError::Refused(explanation) if is_repeated => ApiError::RefusedAgain(explanation),
        error => error,
    }
}

/// Converts a status to an error: the refusal in it, else the failures of the connections, else what the
/// sources of the status contain.
pub(super) fn of_status(status: &Status, mut failures: Vec<Tried>) -> ApiError {
    if !status.details().is_empty() {
        return ApiError::Refused(from_status(status));
    }
    // A manager that refused the handshake says more than unreachable ones.
    let refused = failures.iter().position(|tried| matches!(tried.cause, Cause::Handshake(_)));
    if let Some(index) = refused
        && let Tried { address, cause: Cause::Handshake(error), .. } = failures.swap_remove(index)
    {
        return ApiError::Handshake { address, error };
    }
    if !failures.is_empty() {
        return ApiError::Unreachable { tried: failures };
    }
    if let Some(explanation) = explain_source(status) {
        return ApiError::Refused(explanation);
    }
    match status.code() {
        tonic::Code::Unavailable | tonic::Code::Unknown | tonic::Code::Cancelled => {
            let cause = Cause::Io(status.message().to_owned());
            ApiError::Unreachable {
                tried: vec![Tried { address: "manager".to_owned(), cause, was_sent: false }],
            }
        }
        _ => ApiError::Refused(from_status(status)),
    }
}
