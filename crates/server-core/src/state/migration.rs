//! Migrates data that lack a feature of the baseline. A manager decides nothing else before that, so the rules of
//! earlier versions run only when their log entries are replayed.
//!
//! Each step is a [`Command::UseFeature`], so an interrupted migration continues at the next start.

use std::time::Duration;

use certus_ca::Command;
use certus_ca::store::{StoreError, View};
use certus_pki::{Diagnostic, Explain, Feature, SpiffeId, error_code};
use tracing::{info, warn};

use super::features::{commands_to_use, use_features};
use super::group::Managers;
use super::replicated_state::{ReplicatedState, StateError};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Migrates once every manager on record answers with the baseline. An older one would record each step without taking it.
pub async fn migrate(managers: &Managers) -> Result<(), StateError> {
    if managers.state.is_migrated() {
        return Ok(());
    }
    let Err(failed) = use_features(managers, Feature::LAST_OF_BASELINE).await else {
        info!("the cluster's data from before 0.1.0 are migrated: only a backup leads back");
        return Ok(());
    };
    let mut why = failed.explain();
    if why.code == error_code::VERSIONS_DIFFER {
        "this manager issues nothing until it has migrated the cluster's data, which needs every manager"
            .clone_into(&mut why.message);
        why = why.hint(
            "upgrade and start every manager. Remove one that will not return: certus manager remove ID. If \
             a quorum will not return: certus cluster recover",
        );
    }
    managers.state.set_migration_obstacle(why.clone());
    Err(StateError::Explained(why))
}

/// Repeats [`migrate`] until the data are migrated, by this manager or another.
pub async fn run(managers: &Managers) {
    let mut logged = None;
    while !managers.state.is_migrated() {
        if let Err(why) = migrate(managers).await.map_err(Diagnostic::from) {
            let labels = Vec::from_iter(why.facts.iter().map(|(label, _)| label.clone()));
            if logged.replace(labels.clone()) != Some(labels) {
                warn!(explanation = %why, hint = why.hint, "the migration waits");
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

/// Returns the steps that are left: for a preview, or if `by` is the only manager that remains.
pub fn steps(view: &dyn View, by: &SpiffeId) -> Result<Vec<Command>, StoreError> {
    commands_to_use(view, Feature::LAST_OF_BASELINE, by)
}

/// Migrates without a poll: `by` is the only manager that remains.
pub async fn migrate_alone(state: &ReplicatedState, by: &SpiffeId) -> Result<(), StateError> {
    for step in state.read(|view| steps(view, by))? {
        state.propose(&step).await?;
    }
    Ok(())
}
