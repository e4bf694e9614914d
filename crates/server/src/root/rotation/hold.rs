//! Keeps chains below the former root until other programs have loaded the CRL of the new one.

use certus_ca::{Effect, LifeCycleCommand};
use certus_pki::{Certificate, Explain, Sha256};
use certus_server_core::issuing::list_gate::{LOOK_MIN, Meanwhile};
use certus_server_core::keys::signing_root::signing_root;
use certus_server_core::state::replicated_state::StateError;
use tracing::{debug, info};

use super::RootRotator;

impl RootRotator {
    /// Holds back the root of the next rotation, if any program may check CRLs. Returns true if it is held.
    pub(super) async fn hold(&self, root: &Certificate) -> Result<bool, StateError> {
        if self.gate.passes(root, Meanwhile::FormerSigns).await? {
            return Ok(false);
        }
        self.set_hold(root.key_hash(), true).await.map(|()| true)
    }

    /// Ends each hold once programs have the CRL, if this manager leads; runs until the manager stops.
    pub(crate) async fn release_in_time(&self) {
        let state = &self.managers.state;
        loop {
            state.until(|| self.is_held().unwrap_or(false)).await;
            tokio::time::sleep(LOOK_MIN).await;
            if state.replica.leads()
                && let Err(failed) = self.release_if_due().await
            {
                debug!(explanation = %failed.explain(), "the new root is still held back");
            }
        }
    }

    /// Returns true while a new root waits for programs.
    pub(crate) fn is_held(&self) -> Result<bool, StateError> {
        Ok(self.managers.state.read(|view| certus_ca::root_awaiting_lists(view))?.is_some())
    }

    async fn release_if_due(&self) -> Result<(), StateError> {
        let held = self.managers.state.read(|view| signing_root(view))?.filter(|(_, root)| root.awaits_lists);
        if let Some(root) = held.and_then(|(_, root)| Certificate::from_der(&root.der).ok())
            && self.gate.passes(&root, Meanwhile::FormerSigns).await?
        {
            self.set_hold(root.key_hash(), false).await?;
            info!(root = %root.key_hash().short(), "the new root no longer waits for applications");
        }
        Ok(())
    }

    async fn set_hold(&self, root: Sha256, is_held: bool) -> Result<(), StateError> {
        let command = LifeCycleCommand::HoldRoot { root, is_held, by: self.managers.own.clone() };
        self.managers.state.propose(&command.into()).await.map(drop)
    }

    /// Returns the effect of a new root on the programs of workers that are away, and on those that a hold waits for.
    pub(super) async fn effect_on_programs(&self) -> Result<Option<Effect>, StateError> {
        let root = self.managers.state.read(|view| signing_root(view))?;
        let needed = root.filter(|(_, root)| root.awaits_lists).map(|(_, root)| root.key_id());
        self.gate.effect_on_programs(needed.as_slice()).await
    }
}
