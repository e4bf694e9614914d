//! A worker that the managers refuse after a restore gets the bundle and the CRLs, and nothing else.
//!
//! Such a worker and its programs still serve, and would accept a stolen manager's certificates. The caller may be that
//! thief, and learns only what is public.

use certus_pki::{Diagnostic, ErrorCode, Role, error_code};

use crate::context::ManagerContext;

/// The refusal of a call that reaches the service all the same.
#[derive(Clone)]
pub(in crate::api) struct RefusedWorker(pub(in crate::api) Diagnostic);

impl RefusedWorker {
    /// Returns `None` unless a restore may have lost the worker's certificate, and an issuer is distrusted.
    pub(super) fn of(
        context: &ManagerContext,
        call: &str,
        role: Role,
        refusal: &Diagnostic,
    ) -> Option<RefusedWorker> {
        let trust = context.publisher.current();
        let is_due = may_pass(call, role, refusal.code)
            && trust.epoch().generation > 0
            && trust.bundle().distrusted().len() > 0;
        is_due.then(|| RefusedWorker(refusal.clone()))
    }
}

/// Returns true for the refused calls that may reach their service. The handler of `Watch` reads the mark, and CRLs are public.
fn may_pass(call: &str, role: Role, refusal: ErrorCode) -> bool {
    matches!(call, "/certus.v1.Node/Watch" | "/certus.v1.Cluster/RevocationLists")
        && role == Role::Worker
        && [error_code::UNKNOWN_NODE, error_code::ISSUER_NOT_ACTIVE].contains(&refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i10_only_a_workers_calls_for_the_bundle_and_the_crls_pass() {
        let passing = |role, code| {
            Vec::from_iter(certus_wire::CALLS.iter().copied().filter(|call| may_pass(call, role, code)))
        };
        for code in [error_code::UNKNOWN_NODE, error_code::ISSUER_NOT_ACTIVE] {
            let mut calls = passing(Role::Worker, code);
            calls.sort_unstable();
            assert_eq!(calls, ["/certus.v1.Cluster/RevocationLists", "/certus.v1.Node/Watch"]);
            assert!(passing(Role::Client, code).is_empty() && passing(Role::Manager, code).is_empty());
        }
        assert!(passing(Role::Worker, error_code::PERMISSION_DENIED).is_empty());
    }
}
