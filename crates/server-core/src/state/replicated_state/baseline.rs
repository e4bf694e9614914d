//! Keeps a manager from deciding anything before the log uses every feature of the baseline.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use certus_ca::Command;
use certus_ca::store::{StoreError, View};
use certus_pki::{Diagnostic, Feature, Role, error_code};
use parking_lot::Mutex;

use super::ReplicatedState;

/// How long a request waits for the migration: longer than a retry and all steps.
const DONE_WITHIN: Duration = Duration::from_secs(2);

/// What this manager knows of the migration.
#[derive(Default)]
pub(super) struct Migration {
    is_done: AtomicBool,
    /// Why the last attempt failed.
    obstacle: Mutex<Option<Diagnostic>>,
}

impl ReplicatedState {
    /// Returns true if the log uses every feature of the baseline.
    pub fn is_migrated(&self) -> bool {
        let known = &self.migration.is_done;
        if !known.load(Ordering::Relaxed)
            && self.read(|view| missing(view, Feature::LAST_OF_BASELINE)).is_ok_and(|left| left.is_empty())
        {
            known.store(true, Ordering::Relaxed);
        }
        known.load(Ordering::Relaxed)
    }

    /// Records why the last attempt to migrate failed.
    pub(crate) fn set_migration_obstacle(&self, why: Diagnostic) {
        *self.migration.obstacle.lock() = Some(why);
    }

    /// Fails with what the migration waits for.
    pub fn require_migrated(&self) -> Result<(), Diagnostic> {
        if self.is_migrated() {
            return Ok(());
        }
        let starting =
            || Diagnostic::new(error_code::UNAVAILABLE, "this manager is starting").hint("try again");
        Err(self.migration.obstacle.lock().clone().unwrap_or_else(starting))
    }

    /// Like [`require_migrated`](Self::require_migrated), but waits for a migration that is under way.
    pub async fn await_migration(&self) -> Result<(), Diagnostic> {
        let _ = tokio::time::timeout(DONE_WITHIN, self.until(|| self.is_migrated())).await;
        self.require_migrated()
    }
}

/// Returns the features of the log, oldest first. A new cluster uses all of them.
pub(crate) fn log_features() -> impl Iterator<Item = Feature> {
    Feature::KNOWN.iter().copied().filter(|feature| *feature != Feature::Holders)
}

/// Returns the features of the log up to `last` that are not in use. Each relies on the earlier ones.
pub(crate) fn missing(view: &dyn View, last: Feature) -> Result<Vec<Feature>, StoreError> {
    let in_use = certus_ca::features(view)?;
    let is_missing = |feature: &Feature| *feature <= last && in_use.iter().all(|name| name != feature.name());
    Ok(log_features().filter(is_missing).collect())
}

/// Returns true for the commands that managers need to reach each other and to migrate.
pub(super) fn may_precede(command: &Command) -> bool {
    match command {
        Command::Renew { request, .. } => request.node.role == Role::Manager,
        other => matches!(
            other,
            Command::Genesis(_)
                | Command::UseFeature { .. }
                | Command::Resume { .. }
                | Command::SetManagerAddress { .. }
                | Command::AddIssuer { .. }
                | Command::RemoveManager { .. }
                | Command::DistrustIssuers { .. }
        ),
    }
}
