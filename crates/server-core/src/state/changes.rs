//! Lets a task wait for a change of the replicated state, without a timer.

use std::time::Duration;

use crate::state::replicated_state::ReplicatedState;

/// The shortest pause between two checks of the tables: a busy manager applies thousands of entries a second.
const CHECK_PAUSE: Duration = Duration::from_millis(100);

impl ReplicatedState {
    /// Returns when `condition` holds. It is checked at once, and after entries of the log were applied.
    pub async fn until(&self, condition: impl Fn() -> bool) {
        let mut applied = self.replica.applied();
        while !condition() {
            tokio::time::sleep(CHECK_PAUSE).await;
            if applied.changed().await.is_err() {
                // The manager stops.
                return std::future::pending().await;
            }
        }
    }
}
