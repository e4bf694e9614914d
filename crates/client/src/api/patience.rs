//! Joining while no manager is reachable yet, as when a whole site is switched on: waits and tries again.

use std::time::Duration;

use certus_pki::renewal::backoff_secs;
use certus_pki::{Explain, Lifetime};
use certus_runtime::clock::jitter;
use tokio::time::{Instant, sleep};

/// Repeats `attempt` until it succeeds or `limit` is over. An error that is not temporary, such as a wrong
/// token or pin, is returned at once.
///
/// # Errors
/// The error of the last attempt.
pub async fn until_answered<T, E: Explain, F: Future<Output = Result<T, E>>>(
    limit: Lifetime,
    mut attempt: impl FnMut() -> F,
    is_temporary: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let start = Instant::now();
    let limit = Duration::from_secs(limit.secs().into());
    let mut failures = 0;
    loop {
        let error = match attempt().await {
            Err(error) if is_temporary(&error) => error,
            result => return result,
        };
        let left = limit.saturating_sub(start.elapsed());
        failures += 1;
        let pause = backoff_secs(failures, i64::try_from(left.as_secs()).unwrap_or(i64::MAX), jitter());
        let pause = Duration::from_secs_f64(pause);
        if pause >= left {
            return Err(error);
        }
        let error = error.explain();
        if failures == 1 {
            tracing::warn!(code = %error.code, %error, hint = error.hint, limit_secs = limit.as_secs(),
                "waiting for a manager or an intermediate CA before joining; for daemons, --join-timeout limits the wait");
        } else {
            tracing::debug!(code = %error.code, %error, "still waiting for a manager");
        }
        sleep(pause).await;
    }
}
