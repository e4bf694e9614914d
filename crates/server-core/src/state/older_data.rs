//! Detects that the data of a single manager were restored to an older copy, and continues safely.
//!
//! With several managers, those with newer data lead. A single manager can only learn it from its nodes
//! (`docs/internals/decisions/0010-older-data.md`).

use std::sync::Arc;

use certus_ca::{Command, NodeFilter, Reply, RestoredCopy};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Epoch, Feature, Role, SpiffeId, error_code};
use parking_lot::Mutex;
use tracing::{error, info, warn};

use crate::state::features::try_features;
use crate::state::group::Managers;
use crate::state::replicated_state::StateError;

/// Compares the epochs that nodes report with the record.
pub struct OlderData {
    managers: Arc<Managers>,
    found: Mutex<Option<Finding>>,
}

/// Evidence that a node knows an epoch that this manager has lost.
#[derive(Clone, Debug)]
struct Finding {
    node: SpiffeId,
    reported: Epoch,
    data: RestoredCopy,
}

impl OlderData {
    pub fn new(managers: Arc<Managers>) -> OlderData {
        OlderData { managers, found: Mutex::default() }
    }

    /// Returns the warning, once a node has shown that the data are older.
    pub fn explain(&self) -> Option<Diagnostic> {
        let found = self.found.lock();
        found.as_ref().map(|Finding { node, reported, data }| {
            let message = "this manager works on older data than it had: a copy or a snapshot was put back";
            Diagnostic::new(error_code::OLDER_DATA, message)
                .compared(format!("epoch {reported}, which {node} knows"), format!("epoch {}", data.known))
                .fact("lost", format!("everything that was decided after {}", data.until))
                .hint("revoke again what was revoked since then: certus cert revoke NODE")
        })
    }

    /// Continues at a revision that was never used, if this is the only manager and nodes may know later
    /// ones.
    pub async fn resume(&self) -> Result<(), StateError> {
        let state = &self.managers.state;
        let workers = NodeFilter { role: Some(Role::Worker), ..NodeFilter::default() };
        let workers = state.read(|view| certus_ca::list_nodes(view, &workers, None, 1))?;
        if !state.replica.is_alone() || workers.items.is_empty() {
            return Ok(());
        }
        if !try_features(&self.managers, Feature::Resume).await? {
            warn!(
                "the log cannot record this start while a manager is unreachable: older data could go unnoticed"
            );
            return Ok(());
        }
        match state.propose(&Command::Resume { by: self.managers.own.clone() }).await? {
            Reply::Resumed { epoch } => {
                info!(%epoch, "the cluster's only manager continues");
                Ok(())
            }
            _ => Err(StateError::Mismatched { request: "start" }),
        }
    }

    /// Compares the epoch that a node enforces with the record. Logs an error once if the record is older.
    pub fn compare_epoch(&self, node: &SpiffeId, reported: Epoch) {
        let state = &self.managers.state;
        // One of several managers may lag, and knows that.
        if !state.replica.is_alone() {
            return;
        }
        let Ok(Some(data)) = state.read(|view| certus_ca::restored_copy(view, reported)) else { return };
        let is_first = {
            let mut found = self.found.lock();
            let is_first = found.is_none();
            found.get_or_insert_with(|| Finding { node: node.clone(), reported, data });
            is_first
        };
        if let Some(explanation) = self.explain().filter(|_| is_first) {
            error!(%explanation, "revocations may be lost");
        }
    }
}
