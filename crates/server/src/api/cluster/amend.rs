//! Turns the change of a part of a record into a command.

use certus_ca::{Amendment, Command};
use certus_pki::SpiffeId;
use tonic::Status;

use super::Cluster;
use crate::api::refuse;
use crate::state::features::{is_older_manager, log_features, use_feature};
use crate::state::replicated_state::StateError;

impl Cluster {
    /// Returns the command for `amendment`. An older manager cannot merge it, so during an upgrade the command has the
    /// whole record.
    pub(super) async fn amending(&self, amendment: Amendment, by: &SpiffeId) -> Result<Command, Status> {
        match self.use_all_features().await {
            Ok(()) => Ok(Command::Amend { amendment, by: by.clone() }),
            Err(failed) if is_older_manager(&failed) => self.resolved(&amendment, by),
            Err(failed) => Err(refuse(&failed)),
        }
    }

    /// Returns the command that `amendment` stands for now.
    pub(super) fn resolved(&self, amendment: &Amendment, by: &SpiffeId) -> Result<Command, Status> {
        self.context.state.read(|view| amendment.resolve(view, by)).map_err(|error| refuse(&error))
    }

    /// Enables the features in their order, because the decisions of `safe-defaults` rely on the earlier ones.
    pub(super) async fn use_all_features(&self) -> Result<(), StateError> {
        for feature in log_features() {
            use_feature(&self.context.managers, feature).await?;
        }
        Ok(())
    }
}
