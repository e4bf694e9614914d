//! Fixtures: a CA, a manager, pairs of nodes, and bounded waits.

pub(crate) mod authority;
pub(crate) mod long_link;
pub(crate) mod manager;
pub(crate) mod world;

use std::future::Future;
use std::time::Duration;

/// Waits until `condition` holds. The time limit only ends a test that hangs.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let held = tokio::time::timeout(Duration::from_secs(30), async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    assert!(held.await.is_ok(), "still waiting until {what}");
}

/// Waits for `future`. The time limit only ends a test that hangs.
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(Duration::from_secs(30), future).await;
    done.unwrap_or_else(|_| panic!("still waiting for {what}"))
}
