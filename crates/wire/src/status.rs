//! Converts errors to and from gRPC: a diagnostic is sent completely in the details of a status.

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{ErrorCode, NodeId, error_code};
use prost::Message;
use tonic::Status;

use crate::v1;
use certus_pki::escape::is_unprintable;

/// Creates a status with a diagnostic.
pub fn to_status(explanation: &Diagnostic) -> Status {
    let details = explanation_to_wire(explanation);
    let message = format!("{}: {}", explanation.code, explanation.message);
    Status::with_details(grpc_code(explanation.code), message, details.encode_to_vec().into())
}

/// Converts a diagnostic to a message.
pub fn explanation_to_wire(explanation: &Diagnostic) -> v1::Explanation {
    let facts = explanation.facts.iter();
    v1::Explanation {
        code: explanation.code.number().into(),
        message: explanation.message.clone(),
        facts: facts.map(|(label, value)| v1::Fact { label: label.clone(), value: value.clone() }).collect(),
        hint: explanation.hint.clone(),
    }
}

/// Shortens the texts of a failure, so that [`FAILURES_AT_ONCE`](crate::FAILURES_AT_ONCE) of them fit into a
/// report, and replaces control characters: the output of a command may be among them.
pub fn bound_failure(failure: &mut v1::ProgramFailure) {
    failure.node = String::new();
    bound_text(&mut failure.name);
    failure.why.iter_mut().for_each(bound_explanation);
}

/// Shortens the texts of an explanation that a node has made.
pub(crate) fn bound_explanation(why: &mut v1::Explanation) {
    const FACTS_MAX: usize = 6;
    const LABEL_BYTES_MAX: usize = 32;
    why.facts.truncate(FACTS_MAX);
    for fact in &mut why.facts {
        bound_to(&mut fact.label, LABEL_BYTES_MAX);
        bound_text(&mut fact.value);
    }
    why.hint.iter_mut().chain([&mut why.message]).for_each(bound_text);
}

/// Shortens a text of a node, and replaces its control characters.
pub(crate) fn bound_text(text: &mut String) {
    const TEXT_BYTES_MAX: usize = 300;
    bound_to(text, TEXT_BYTES_MAX);
}

fn bound_to(text: &mut String, bytes_max: usize) {
    if text.contains(is_unprintable) {
        *text = text.replace(is_unprintable, " ");
    }
    text.truncate((0..=bytes_max).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0));
}

/// Converts a message to a diagnostic; `None` if it has no code.
pub fn explanation_from_wire(carried: v1::Explanation) -> Option<Diagnostic> {
    let code = u16::try_from(carried.code).ok().filter(|number| *number > 0)?;
    Some(Diagnostic {
        code: ErrorCode::from_number(code),
        message: carried.message,
        facts: carried.facts.into_iter().map(|fact| (fact.label, fact.value)).collect(),
        hint: carried.hint,
    })
}

/// Returns the id that a join token admits, from the refusal of another id. The protocol has it as the expected value.
pub fn admitted_id(refusal: &Diagnostic) -> Option<NodeId> {
    refusal.comparison().filter(|_| refusal.code == error_code::TOKEN_WRONG_ID)?.0.parse().ok()
}

/// Returns the diagnostic in `status`; without one, it is created from the status' code and message.
pub fn from_status(status: &Status) -> Diagnostic {
    let carried = (!status.details().is_empty())
        .then(|| v1::Explanation::decode(status.details()).ok())
        .flatten()
        .and_then(explanation_from_wire);
    carried.unwrap_or_else(|| {
        let code = match status.code() {
            tonic::Code::DeadlineExceeded | tonic::Code::Cancelled => error_code::DEADLINE,
            tonic::Code::Unavailable | tonic::Code::Unknown => error_code::UNREACHABLE,
            tonic::Code::Unauthenticated | tonic::Code::PermissionDenied => error_code::PERMISSION_DENIED,
            _ => error_code::UNAVAILABLE,
        };
        Diagnostic::new(code, status.message().to_owned())
    })
}

/// Returns true if the same call may succeed later without any change by an operator.
pub fn is_passing(explanation: &Diagnostic) -> bool {
    matches!(
        explanation.code,
        error_code::UNAVAILABLE
            | error_code::UNREACHABLE
            | error_code::DEADLINE
            | error_code::RATE_LIMITED
            | error_code::HANDSHAKE_TIMEOUT
            | error_code::HARDWARE_UNAVAILABLE
            | error_code::HANDSHAKE_FAILED
    )
}

fn grpc_code(code: ErrorCode) -> tonic::Code {
    match code {
        error_code::NO_CERTIFICATE => tonic::Code::Unauthenticated,
        error_code::PERMISSION_DENIED
        | error_code::REVOKED
        | error_code::RENEWAL_BARRED
        | error_code::TOKEN_EXPIRED
        | error_code::TOKEN_USED_UP
        | error_code::TOKEN_REVOKED
        | error_code::TOKEN_WRONG_ROLE
        | error_code::TOKEN_WRONG_ID
        | error_code::UNKNOWN_TOKEN => tonic::Code::PermissionDenied,
        error_code::UNKNOWN_NODE | error_code::UNKNOWN_CERTIFICATE => tonic::Code::NotFound,
        error_code::ID_IN_USE | error_code::ALREADY_REVOKED => tonic::Code::AlreadyExists,
        error_code::RATE_LIMITED => tonic::Code::ResourceExhausted,
        error_code::UNAVAILABLE | error_code::HARDWARE_UNAVAILABLE => tonic::Code::Unavailable,
        error_code::BAD_MESSAGE
        | error_code::BAD_REQUEST
        | error_code::BAD_NAME
        | error_code::BAD_KEY
        | error_code::OUT_OF_BOUNDS => tonic::Code::InvalidArgument,
        _ => tonic::Code::FailedPrecondition,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diagnostic_survives_a_round_trip() {
        let sent = Diagnostic::new(error_code::TOKEN_EXPIRED, "the token expired 3 h ago")
            .fact("now", "2026-11-22T14:03:10Z")
            .hint("certus token create");
        assert_eq!(from_status(&to_status(&sent)), sent);
    }

    #[test]
    fn a_foreign_status_becomes_a_diagnostic_with_its_message() {
        let status = Status::unavailable("tcp connect error");
        assert_eq!(from_status(&status).code, error_code::UNREACHABLE);
        let odd = Status::with_details(tonic::Code::Internal, "x", vec![0xff, 0xff].into());
        assert_eq!(from_status(&odd).message, "x");
    }
}
