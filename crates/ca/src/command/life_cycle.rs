//! Commands of the feature [`LifeCycle`](Feature::LifeCycle).

use certus_pki::{Feature, SpiffeId, UnixTime};

/// An event in the life of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LifeCycleCommand {
    /// Begins a new generation, in which the requesting manager is the only one.
    BeginGeneration(BeginGeneration),
}

impl LifeCycleCommand {
    /// The feature that must be in use before it is proposed.
    pub(crate) fn feature(&self) -> Option<Feature> {
        match self {
            // Only the manager that proposes it remains, so the command itself takes the feature into use.
            LifeCycleCommand::BeginGeneration(_) => None,
        }
    }

    /// The requesting identity.
    pub(crate) fn by(&self) -> &SpiffeId {
        match self {
            LifeCycleCommand::BeginGeneration(BeginGeneration { by, .. }) => by,
        }
    }
}

/// A restore or a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BeginGeneration {
    /// When the restored backup was made; `None` for a recovery, which keeps the tokens.
    pub backup_made_at: Option<UnixTime>,
    /// The new generation. `None` for the time in seconds, which is after every generation that nodes can know, also
    /// if the backup is older than an earlier restore. It is always after the current one.
    pub generation: Option<u64>,
    /// The manager that remains.
    pub by: SpiffeId,
}

impl From<BeginGeneration> for super::Command {
    fn from(begin: BeginGeneration) -> super::Command {
        super::Command::LifeCycle(LifeCycleCommand::BeginGeneration(begin))
    }
}
