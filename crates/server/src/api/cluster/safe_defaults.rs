//! Enables the feature `safe-defaults` when a request needs it. While a manager of 0.1.0 remains, the request goes on without it.

use certus_ca::{Amendment, BlockTarget, Command, LifeCycleCommand};
use certus_pki::{Feature, SpiffeId};
use certus_server_core::state::features::{commands_to_use, require_support, try_features};
use tonic::Status;

use super::Cluster;
use crate::api::{after, refuse};

impl Cluster {
    /// Returns the commands for `amendment`: one, or without the feature one for each whole record.
    pub(super) async fn amending(&self, amendment: Amendment, by: &SpiffeId) -> Result<Vec<Command>, Status> {
        match try_features(&self.context.managers, Feature::SafeDefaults).await? {
            true => Ok(vec![Command::Amend { amendment, by: by.clone() }]),
            false => self.resolved(&amendment, by),
        }
    }

    /// Returns the commands that `amendment` stands for now.
    pub(super) fn resolved(&self, amendment: &Amendment, by: &SpiffeId) -> Result<Vec<Command>, Status> {
        self.context.state.read(|view| amendment.resolve(view, by)).map_err(refuse)
    }

    /// Proposes the commands of an amendment.
    pub(super) async fn amend(&self, commands: &[Command]) -> Result<(), Status> {
        for (place, command) in commands.iter().enumerate() {
            let partly =
                |status| if place == 0 { status } else { after(&status, "some of the settings are changed") };
            self.propose(command).await.map_err(partly)?;
        }
        Ok(())
    }

    /// Enables the feature if it changes the effects of `commands`; otherwise an upgrade can still be undone. Without it,
    /// the effects name what stays open. A dry run changes nothing, and gets the commands that would enable it.
    pub(super) async fn use_safe_defaults(
        &self,
        commands: &[Command],
        is_dry_run: bool,
    ) -> Result<Vec<Command>, Status> {
        let (managers, state) = (&self.context.managers, &self.context.state);
        let adoption = state.read(|view| commands_to_use(view, Feature::SafeDefaults, &managers.own))?;
        if adoption.is_empty() {
            return Ok(adoption);
        }
        match (state.preview(commands).await, state.preview(&[&adoption[..], commands].concat()).await) {
            (Ok(_), Err(refused)) => return Err(refuse(&refused)),
            (without, Ok(with)) if without.as_ref().ok() != Some(&with) => {}
            _ if commands.iter().any(|command| {
                command.feature() == Some(Feature::SafeDefaults) || blocks_address(command)
            }) => {}
            _ => return Ok(Vec::new()),
        }
        if is_dry_run {
            let is_supported = require_support(managers, Feature::SafeDefaults).await.is_ok();
            return Ok(if is_supported { adoption } else { Vec::new() });
        }
        try_features(managers, Feature::SafeDefaults).await?;
        Ok(Vec::new())
    }
}

/// Without the feature, the block of an address makes demands on the logins of other people.
fn blocks_address(command: &Command) -> bool {
    matches!(command, Command::LifeCycle(LifeCycleCommand::Block { target: BlockTarget::Address(_), .. }))
}
