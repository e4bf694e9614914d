//! The effects that commands would have.

use certus_ca::{Command, Effects};

use super::{ReplicatedState, StateError};

impl ReplicatedState {
    /// Returns the effects that `commands` would have now. A dry run and the real command both report them.
    pub async fn preview(&self, commands: &[Command]) -> Result<Effects, StateError> {
        let preview = || self.scan(|view| certus_ca::preview(view, self.now(), commands));
        if let Ok(effects) = preview()? {
            return Ok(effects);
        }
        // The tables here may lack committed entries.
        match self.catch_up().await {
            true => preview()?.map_err(StateError::Refused),
            false => Err(StateError::Behind),
        }
    }
}
