//! A worker that the managers refuse after a restore gets the bundle and the CRLs, and nothing else.
//!
//! Such a worker and its programs still serve, and would accept a stolen manager's certificates. The caller may be that
//! thief, and learns only what is public.

use certus_pki::{Diagnostic, Role, error_code};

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
        let is_due = matches!(call, "/certus.v1.Node/Watch" | "/certus.v1.Cluster/RevocationLists")
            && role == Role::Worker
            && [error_code::UNKNOWN_NODE, error_code::ISSUER_NOT_ACTIVE].contains(&refusal.code)
            && trust.epoch().generation > 0
            && trust.bundle().distrusted().len() > 0;
        is_due.then(|| RefusedWorker(refusal.clone()))
    }
}
