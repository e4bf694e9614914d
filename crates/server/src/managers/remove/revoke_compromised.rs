//! After a compromised manager is removed: revokes the tokens and operators that it may have created.
//!
//! A manager can write anything into the log, in the name of any node, so the record does not distinguish a
//! forged token or operator from a real one. Only the operator who reports the manager keeps their identity.

use certus_ca::{Command, LifeCycleCommand, NodeState, Refusal};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, Reason, SpiffeId, UnixTime, error_code};
use certus_server_core::keys::sealing::new_salt;
use certus_server_core::state::migration;
use certus_server_core::state::replicated_state::{ReplicatedState, StateError};

use crate::managers::remove::removal::{Removal, Removed};

/// The tokens and clients that were revoked after the removal.
#[derive(Debug, Default)]
pub(crate) struct CompromiseCleanup {
    /// The number of revoked tokens.
    pub(crate) tokens: u32,
    /// The clients that were revoked.
    pub(crate) clients: Vec<SpiffeId>,
}

/// The operator who reports a manager as compromised.
pub(crate) struct Reporter<'a> {
    pub(crate) node: &'a SpiffeId,
    /// The certificate of the request. Another one in the operator's name may be forged.
    pub(crate) cert: CertId,
}

impl Removal {
    /// Removes the compromised manager `node`, and revokes what it may have created. A repeated request
    /// finishes what an earlier one left, and has the same result.
    pub(crate) async fn remove_compromised(
        &self,
        node: &SpiffeId,
        by: &Reporter<'_>,
    ) -> Result<(Removed, CompromiseCleanup), StateError> {
        let state = &self.managers.state;
        if *node == self.managers.own {
            let message = format!("{} may be compromised, and cannot be trusted to remove itself", node.id);
            let why = Diagnostic::new(error_code::PERMISSION_DENIED, message);
            return Err(StateError::Explained(why.hint("use another manager: --manager HOST:PORT")));
        }
        let mut removed = match state.read(|view| certus_ca::node(view, node))? {
            Some(_) => self.remove(node, true, by.node).await,
            // A restore has lost it, and so it is no member.
            None => Ok(Removed { revision: 0, certs: 0, removed_at: None }),
        };
        if matches!(&removed, Err(StateError::Explained(why)) if why.code == error_code::ALREADY_REVOKED) {
            // The leader knows of an earlier removal that was not applied here yet.
            state.catch_up().await;
            removed = self.remove(node, true, by.node).await;
        }
        let removed = match removed {
            Err(StateError::Refused(
                refusal @ Refusal::AlreadyRevoked { since, reason: Reason::KeyCompromise, .. },
            )) => {
                // An operator admitted later would revoke the one who reported the manager first.
                let known = state.read(|view| certus_ca::node(view, by.node))?;
                if known.is_none_or(|known| known.admitted_at > since) {
                    return Err(StateError::Refused(refusal));
                }
                Removed { revision: 0, certs: 0, removed_at: Some(since) }
            }
            removed => removed?,
        };
        // Catch up first: the revocations of an earlier request may not be applied here yet.
        state.catch_up().await;
        let cleanup = match migration::migrate(&self.managers).await {
            Ok(()) => report(state, node, by).await,
            Err(error) => Err(error),
        };
        let cleanup = cleanup.map_err(|error| incomplete(node, &error))?;
        let revision = removed.revision.max(*state.replica.revision().borrow());
        Ok((Removed { revision, ..removed }, cleanup))
    }

    /// Returns the commands that [`remove_compromised`](Self::remove_compromised) leads to, for a preview.
    pub(crate) async fn plan_compromised(
        &self,
        node: &SpiffeId,
        by: &Reporter<'_>,
    ) -> Result<Vec<Command>, StateError> {
        let state = &self.managers.state;
        let (record, known) =
            state.read(|view| Ok((certus_ca::node(view, node)?, certus_ca::compromise(view, node)?)))?;
        let mut commands = Vec::new();
        if record.is_some_and(|record| record.state == NodeState::Active) {
            commands.push(Command::RemoveManager {
                node: node.clone(),
                compromised: true,
                by: by.node.clone(),
            });
        } else if known.is_some_and(|known| known.is_complete) {
            // This command confirms nothing; its preview lists again all that an operator should check.
            let unchanged_since = Some(UnixTime::from_secs(0));
            let by = by.node.clone();
            return Ok(vec![LifeCycleCommand::Confirm { account: None, unchanged_since, by }.into()]);
        }
        commands.extend(state.read(|view| migration::steps(view, &self.managers.own))?);
        commands.push(report_command(node, by)?);
        Ok(commands)
    }
}

fn report_command(node: &SpiffeId, by: &Reporter<'_>) -> Result<Command, StateError> {
    let salt = new_salt().map_err(|error| StateError::Explained(error.explain()))?;
    let node = node.clone();
    let cert = by.cert;
    let by = by.node.clone();
    Ok(LifeCycleCommand::ReportCompromise { node, salt, cert, by }.into())
}

/// Completes the response to the compromise, unless an earlier request did, and returns what it withdrew.
async fn report(
    state: &ReplicatedState,
    node: &SpiffeId,
    by: &Reporter<'_>,
) -> Result<CompromiseCleanup, StateError> {
    let read = || state.read(|view| certus_ca::compromise(view, node));
    if read()?.is_none_or(|known| !known.is_complete) {
        state.propose(&report_command(node, by)?).await?;
    }
    let compromise = read()?.ok_or(StateError::Behind)?;
    Ok(CompromiseCleanup { tokens: compromise.tokens, clients: compromise.operators })
}

/// Returns the error for a manager that was removed while not everything that it may have created was
/// revoked.
pub(crate) fn incomplete(node: &SpiffeId, error: &StateError) -> StateError {
    let why = error.explain();
    let message = format!("{} is removed, but not all that it may have created is revoked", node.id);
    let why = Diagnostic::new(why.code, message).fact("because", &why.message).hint(format!(
        "certus manager remove {} --compromised revokes the rest. If it fails again, there is a certificate \
         in your name that you do not use: run certus cluster operators create on a manager's machine",
        node.id
    ));
    StateError::Explained(why)
}
