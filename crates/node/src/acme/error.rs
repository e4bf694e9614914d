//! Why a certificate was not obtained, in the CA's words and with a next step.

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use instant_acme::Problem;

use crate::https::HttpsError;

/// Longer texts of the CA are cut off.
const DETAIL_CHARS_MAX: usize = 500;

/// Explains an error of the protocol.
pub(super) fn explain(error: &instant_acme::Error) -> Diagnostic {
    match error {
        instant_acme::Error::Api(problem) => explain_problem(problem),
        instant_acme::Error::Other(other) => match other.downcast_ref::<HttpsError>() {
            Some(HttpsError(why)) => (**why).clone(),
            None => refused("the CA's answer cannot be used").fact("because", other),
        },
        instant_acme::Error::Timeout(_) => refused("the CA did not decide in time"),
        other => refused("the CA's answer cannot be used").fact("because", other),
    }
}

/// Explains what the CA says.
pub(super) fn explain_problem(problem: &Problem) -> Diagnostic {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    let kind = kind.strip_prefix("urn:ietf:params:acme:error:").unwrap_or(kind);
    let subproblems = problem.subproblems.iter().filter_map(|one| one.detail.as_deref());
    let details: Vec<&str> = problem.detail.as_deref().into_iter().chain(subproblems).collect();
    let detail: String =
        details.join("; ").chars().filter(|c| !c.is_control()).take(DETAIL_CHARS_MAX).collect();
    let why = refused("the CA issued no certificate").fact("the CA says", detail).fact("error", kind);
    let hint = match kind {
        "rateLimited" => {
            "wait: the CA allows a few failures an hour, and a few certificates a week for one name"
        }
        "externalAccountRequired" => "get a key from the CA's web site, and set `eab_id` and `eab_key_file`",
        "dns" => "let the names lead to this machine, and check them from outside",
        "connection" | "tls" | "incorrectResponse" | "unauthorized" => {
            "the CA must reach this node: port 443 of the name for tls-alpn-01, port 80 for http-01; dns-01 needs neither"
        }
        "caa" => "a CAA record of the domain allows only other CAs",
        "rejectedIdentifier" => "the CA does not issue certificates for this name",
        _ => return why,
    };
    why.hint(hint)
}

/// Explains why the CA made no account. `is_bound`: the request named one that exists there.
pub(super) fn explain_account(error: &instant_acme::Error, is_bound: bool) -> Diagnostic {
    let why = explain(error);
    let instant_acme::Error::Api(problem) = error else { return why };
    let hint = match problem.r#type.as_deref().unwrap_or_default().rsplit(':').next() {
        // Their hints are right here too.
        Some("rateLimited" | "externalAccountRequired") => return why,
        Some("invalidContact" | "unsupportedContact") => Some("correct `email`"),
        _ if is_bound => {
            Some("compare `eab_id`, and the key in `eab_key_file`, with those on the CA's web site")
        }
        _ => None,
    };
    Diagnostic { message: "the CA made no account".to_owned(), hint: hint.map(str::to_owned), ..why }
}

/// Whether a problem is of this kind (RFC 8555 §6.7).
pub(super) fn is(problem: &Problem, kind: &str) -> bool {
    problem.r#type.as_deref().is_some_and(|came| came.rsplit(':').next() == Some(kind))
}

/// Whether the CA refuses every request now: it wants another nonce, or to be left alone.
pub(super) fn is_busy(problem: &Problem) -> bool {
    is(problem, "badNonce") || is(problem, "rateLimited") || matches!(problem.status, Some(429 | 503))
}

/// Whether the CA has no account any more for the key that signs the requests.
pub(super) fn is_lost_account(problem: &Problem) -> bool {
    // There is no kind of its own for the second case.
    let is_deactivated = || problem.detail.as_deref().is_some_and(|said| said.contains("deactivated"));
    is(problem, "accountDoesNotExist") || is(problem, "unauthorized") && is_deactivated()
}

pub(super) fn refused(message: &str) -> Diagnostic {
    Diagnostic::new(error_code::ACME, message)
}

/// Explains an error of a key or a file.
pub(super) fn internal(error: &impl Explain) -> Diagnostic {
    error.explain()
}
