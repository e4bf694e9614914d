//! Checks an operator's grant at a manager whose state no leader confirms.
//!
//! An acknowledged withdrawal is in the logs of a majority, even where it is not applied. So the manager reads its whole
//! log, and asks the others about theirs. Any majority includes one that has the withdrawal. Without a majority it refuses,
//! except the reads of an operator who was named at its admin socket.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use certus_ca::NodeState;
use certus_ca::store::{StoreError, View};
use certus_pki::{CertId, Diagnostic, Explain, Grant, Role, SpiffeId, error_code};
use certus_raft::MemberId;
use certus_server_core::state::poll::{NO_MAJORITY, Present};
use certus_server_core::state::replicated_state::StateError;
use certus_wire::{cert_id, cert_id_to_wire, parsed, v1};
use futures_util::future::{Either, select};

use crate::api::Caller;
use crate::api::authorise::{Requirement, requirement};
use crate::context::ManagerContext;

/// How long a finished answer waits for managers that are silent. One that has contributed to it was asked before.
const REFUSED_WITHIN: Duration = Duration::from_millis(250);

/// An operator, and the grant that the call needs.
pub(super) struct Access {
    node: SpiffeId,
    cert: CertId,
    grant: Grant,
}

impl Access {
    /// Returns `None` for a manager, and for a call that needs no grant.
    pub(super) fn of(call: &str, caller: &Caller) -> Option<Access> {
        let Requirement::Grant(grant) = requirement(call)? else { return None };
        let peer = &caller.peer.as_ref()?.peer;
        let node = peer.identity.clone().filter(|node| node.role != Role::Manager)?;
        Some(Access { node, cert: peer.cert, grant })
    }

    fn is_granted(&self, view: &dyn View) -> Result<bool, StoreError> {
        let record = certus_ca::node(view, &self.node)?;
        Ok(record.is_some_and(|record| record.state == NodeState::Active && record.grant >= self.grant)
            && certus_ca::revocation(view, &self.cert)?.is_none())
    }

    /// Checks the applied state. A revocation that was applied just now has not yet cut the connection.
    pub(super) fn check_applied(&self, context: &ManagerContext) -> Result<(), Diagnostic> {
        let is_granted = context.state.read(|view| self.is_granted(view))?;
        if is_granted { Ok(()) } else { Err(self.withdrawn("this manager")) }
    }

    /// Fails unless the logs of a majority permit the call. A compromised manager cannot prevent that by refusing.
    pub(super) async fn require_majority(&self, context: &ManagerContext) -> Result<(), Diagnostic> {
        let is_refused = AtomicBool::new(false);
        match poll(context, self.check_own_log(context)?, &is_refused).await {
            Err(_) if is_refused.into_inner() => Err(self.withdrawn("another manager")),
            polled => polled.map_err(Diagnostic::from),
        }
    }

    /// Returns the `answer` to a call that changes nothing.
    pub(super) async fn read<T>(
        &self,
        context: &ManagerContext,
        answer: impl Future<Output = T>,
    ) -> Result<T, Diagnostic> {
        let answer = if context.contact.allows_reads(&self.node) {
            self.unless_refused(context, answer).await?
        } else {
            self.require_majority(context).await.map_err(|why| self.explain_unread(context, why))?;
            answer.await
        };
        // Entries may have arrived meanwhile, and be part of the answer.
        self.check_applied(context).map(|()| answer)
    }

    /// Adds to the error for a missing majority how the operator can read nevertheless.
    fn explain_unread(&self, context: &ManagerContext, why: Diagnostic) -> Diagnostic {
        if why.code != error_code::QUORUM {
            return why;
        }
        let (manager, operator) = (&context.identity.id, &self.node.id);
        // Only a preview is sure to come before the command's change.
        let message = if self.grant == Grant::Read { NO_MAJORITY.to_owned() } else { why.message };
        Diagnostic { message, ..why }
            .fact(
                "records",
                format!("not shown, because {manager} cannot confirm that {operator} still has access"),
            )
            .fact(
                "to read",
                format!("run on the machine of {manager}: certus manager allow-reads {operator}"),
            )
    }

    /// Returns the `answer`, unless a manager within reach knows of a withdrawal.
    async fn unless_refused<T>(
        &self,
        context: &ManagerContext,
        answer: impl Future<Output = T>,
    ) -> Result<T, Diagnostic> {
        let is_refused = AtomicBool::new(false);
        let polled = std::pin::pin!(poll(context, self.check_own_log(context)?, &is_refused));
        let (has_majority, answer) = match select(polled, std::pin::pin!(answer)).await {
            Either::Left((polled, answer)) => (polled.is_ok(), answer.await),
            Either::Right((answer, polled)) => {
                (matches!(tokio::time::timeout(REFUSED_WITHIN, polled).await, Ok(Ok(()))), answer)
            }
        };
        if !has_majority && is_refused.load(Ordering::Relaxed) {
            // The manager that knows may be out of reach at her next call.
            context.contact.allow_reads(self.node.clone(), Duration::ZERO);
            return Err(self.withdrawn("another manager"));
        }
        Ok(answer)
    }

    /// Returns the question for the other managers, if this one's whole log permits the call.
    fn check_own_log(&self, context: &ManagerContext) -> Result<v1::OperatorCheck, Diagnostic> {
        let log = context.state.replay_log()?;
        if !self.is_granted(&log.whole).map_err(|error| StateError::Store(error).explain())? {
            return Err(self.withdrawn("this manager"));
        }
        Ok(v1::OperatorCheck {
            node: self.node.to_string(),
            cert: Some(cert_id_to_wire(self.cert)),
            grant: self.grant.to_string(),
            last_entry: log.last.into(),
            voters: voters(context),
        })
    }

    fn withdrawn(&self, source: &str) -> Diagnostic {
        let Access { node, grant, .. } = self;
        let message =
            format!("{node} was revoked or has lost the permission level {grant}, according to {source}");
        Diagnostic::new(error_code::PERMISSION_DENIED, message)
            .hint("ask an admin, who sees why in: certus cluster audit")
    }
}

/// Asks until a majority permits the call. Sets `is_refused` as soon as one manager does not.
async fn poll(
    context: &ManagerContext,
    check: v1::OperatorCheck,
    is_refused: &AtomicBool,
) -> Result<(), StateError> {
    let request = v1::RollCallRequest { operator: Some(check), ..Default::default() };
    let permits = |manager: &Present| {
        is_refused.fetch_or(manager.refuses_operator, Ordering::Relaxed);
        // A manager that has answered with an error reports no version.
        !manager.refuses_operator && !manager.version.is_empty()
    };
    context.managers.require_majority_for(request, permits).await
}

/// Answers another manager's question.
pub(in crate::api) fn refuses(
    context: &ManagerContext,
    check: &v1::OperatorCheck,
) -> Result<bool, Diagnostic> {
    let parse = || {
        Ok(Access {
            node: parsed("node", &check.node)?,
            cert: cert_id(check.cert.as_ref())?,
            grant: parsed("grant", &check.grant)?,
        })
    };
    let access = parse().map_err(|error: certus_wire::Malformed| error.explain())?;
    let log = context.state.replay_log()?;
    let is_granted = access.is_granted(&log.whole).map_err(|error| StateError::Store(error).explain())?;
    verdict(check, is_granted, &log.last, &voters(context)).ok_or_else(|| StateError::Behind.explain())
}

fn voters(context: &ManagerContext) -> Vec<MemberId> {
    context.state.replica.members().iter().filter(|member| member.voter).map(|member| member.id).collect()
}

/// Returns true if a log that ends at `last_entry` refuses the operator; `None` if its consent must not be counted.
fn verdict(
    check: &v1::OperatorCheck,
    is_granted: bool,
    last_entry: &[u64],
    voters: &[MemberId],
) -> Option<bool> {
    // An older log may lack the operator's admission.
    if *last_entry <= check.last_entry[..] {
        return Some(false);
    }
    // A majority of former voters need not overlap the one that has committed a withdrawal.
    (!is_granted || voters == check.voters).then_some(!is_granted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i10_a_newer_log_consents_only_with_the_grant_and_the_same_voters() {
        let check =
            v1::OperatorCheck { last_entry: vec![2, 1, 9], voters: vec![1, 2, 3], ..Default::default() };
        let (older, newer) = ([1, 1, 12], [3, 2, 8]);
        assert_eq!(verdict(&check, false, &older, &[1, 2]), Some(false));
        assert_eq!(verdict(&check, true, &newer, &[1, 2, 3]), Some(false));
        assert_eq!(verdict(&check, false, &newer, &[1, 2, 3]), Some(true));
        assert_eq!(verdict(&check, true, &newer, &[1, 2, 3, 4, 5]), None);
        assert_eq!(verdict(&check, false, &newer, &[1, 2, 3, 4, 5]), Some(true));
    }
}
