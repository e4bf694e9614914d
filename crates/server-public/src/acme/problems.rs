//! Converts the cluster's errors to ACME problem documents.

use certus_acme::document::Urls;
use certus_acme::{Problem, ProblemKind};
use certus_ca::{Refusal, ServiceRefusal, TokenName};
use certus_pki::San;
use certus_pki::diagnostic::Explain;
use certus_server_core::issuing::issuance::IssueError;
use certus_server_core::state::replicated_state::StateError;

/// `Retry-After` while the managers cannot decide: an election takes about two seconds.
const RETRY_AFTER_SECS: u32 = 5;

/// Returns `serverInternal` with status 503, which clients retry.
pub(super) fn unavailable(error: &impl Explain) -> Problem {
    Problem::new(ProblemKind::ServerInternal, error.explain().message).retry_after(RETRY_AFTER_SECS)
}

/// Converts the error of a command that was refused or not decided.
pub(super) fn state_problem(urls: &Urls, error: &StateError) -> Problem {
    match error {
        StateError::Refused(refusal) => refusal_problem(urls, refusal),
        _ => unavailable(error),
    }
}

/// Converts an error of issuing.
pub(super) fn issuing_problem(urls: &Urls, error: &IssueError) -> Problem {
    match error {
        IssueError::State(error) => state_problem(urls, error),
        IssueError::Keys(_) => unavailable(error),
    }
}

/// Converts a refusal of `ca`.
pub(super) fn refusal_problem(urls: &Urls, refusal: &Refusal) -> Problem {
    let problem = |kind| Problem::new(kind, refusal.to_string());
    let service = match refusal {
        Refusal::Service(service) => service,
        Refusal::UnknownToken { .. } => return problem(ProblemKind::Unauthorized),
        Refusal::OutOfBounds { allowed, .. } => {
            return Problem::malformed(format!("{refusal}, expected {allowed}"));
        }
        Refusal::OutsideCompany { .. } => return problem(ProblemKind::RejectedIdentifier),
        Refusal::AlreadyRevoked { .. } => return problem(ProblemKind::AlreadyRevoked),
        _ => return unavailable(refusal),
    };
    match service {
        ServiceRefusal::UnknownAccount { .. } => problem(ProblemKind::AccountDoesNotExist),
        // RFC 8555 §7.3.6.
        ServiceRefusal::AccountEnded { .. } => {
            let detail = format!(
                "{refusal}. Remove it from the client (`certbot unregister`, or delete its files), and register with new EAB credentials"
            );
            Problem::new(ProblemKind::Unauthorized, detail).with_status(401)
        }
        ServiceRefusal::KeyInUse { account } => {
            let location = Some(urls.account(&account.to_string()));
            Problem { location, ..problem(ProblemKind::Malformed).with_status(409) }
        }
        ServiceRefusal::TokenClosed { .. } => problem(ProblemKind::Unauthorized),
        // The token has lost the name since the order was created.
        ServiceRefusal::NameNotPermitted { .. } => problem(ProblemKind::RejectedIdentifier),
        ServiceRefusal::NotProven { .. } | ServiceRefusal::OrderClosed => problem(ProblemKind::OrderNotReady),
        ServiceRefusal::AccountSuspended { account, .. } => {
            let detail =
                format!("{refusal}. An admin of the cluster can confirm it: certus acme confirm {account}");
            Problem::new(ProblemKind::Unauthorized, detail)
        }
        ServiceRefusal::ProfileNotPermitted { permitted, .. } => {
            let permitted: Vec<&str> = permitted.iter().map(|profile| profile.name()).collect();
            Problem::new(ProblemKind::InvalidProfile, format!("{refusal}, only {}", permitted.join(", ")))
        }
        ServiceRefusal::KeyRevoked => problem(ProblemKind::BadCsr),
        ServiceRefusal::TooManyRecords { .. } => problem(ProblemKind::RateLimited).retry_after(3_600),
        // Only workers and operators get these.
        ServiceRefusal::NameNotOwn { .. }
        | ServiceRefusal::WorkloadNotAllowed { .. }
        | ServiceRefusal::NameWithdrawn { .. }
        | ServiceRefusal::WorkloadWithdrawn { .. }
        | ServiceRefusal::TooManyDependents { .. }
        | ServiceRefusal::UnknownRule { .. }
        | ServiceRefusal::NameNeedsAdmin { .. } => unavailable(refusal),
    }
}

/// Returns `rejectedIdentifier` for names that the account's token does not permit.
pub(super) fn rejected_identifier(names: &[San], permitted: &[TokenName]) -> Problem {
    let permitted: Vec<String> = permitted.iter().map(TokenName::to_string).collect();
    let permitted = permitted.join(", ");
    let list: Vec<String> = names.iter().map(San::to_string).collect();
    let detail =
        format!("this account may not have {}; its EAB credentials permit {permitted}", list.join(", "));
    let mut problem = Problem::new(ProblemKind::RejectedIdentifier, detail);
    if names.len() > 1 {
        let each = names.iter().map(|name| (name.clone(), format!("the EAB credentials permit {permitted}")));
        problem.names = each.collect();
    }
    problem
}
