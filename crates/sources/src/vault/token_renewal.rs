//! Renews a Vault token that another program provides, until its maximum TTL.

use std::time::Duration;

use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::Diagnostic;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::client::{VaultClient, VaultError};

/// The pause after the server has refused a renewal.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// The pauses after transient errors. They begin short, because a short lease must not expire during one.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), REFUSED_PAUSE);
/// The longest time between two renewals.
const INTERVAL_SECS_MAX: u64 = 3_600;

const NEW_TOKEN: &str = "put a new token into the file before this one expires";

/// The renewal state of the token in the file.
pub(super) struct TokenRenewal {
    due: Instant,
    /// The longest lease that a renewal has granted.
    lease_secs_max: u64,
    /// The last warning, so that each is logged once.
    warning: Option<Warning>,
    /// The number of consecutive failures.
    failures: u32,
}

#[derive(PartialEq)]
enum Warning {
    NotRenewed(Box<Diagnostic>),
    ExpiresSoon,
}

impl TokenRenewal {
    /// Returns the state for a new token, which is due at once.
    pub(super) fn new() -> TokenRenewal {
        TokenRenewal { due: Instant::now(), lease_secs_max: 0, warning: None, failures: 0 }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    pub(super) async fn renew_if_due(&mut self, client: &VaultClient) {
        if self.due > Instant::now() {
            return;
        }
        let pause = match renew(client).await {
            Ok(lease_secs) => self.record_lease(lease_secs),
            Err(error) => self.record_failure(&error),
        };
        self.due = Instant::now() + pause;
    }

    /// Returns the pause before the next try.
    fn record_failure(&mut self, error: &VaultError) -> Duration {
        let why = &error.why;
        let warning = Some(Warning::NotRenewed(why.clone()));
        if self.warning != warning {
            let is_refusal = error.status.is_some() && !error.is_transient();
            let hint = if is_refusal { Some(NEW_TOKEN) } else { why.hint.as_deref() };
            tracing::warn!(code = %why.code, %why, hint, "the Vault token was not extended");
            self.warning = warning;
        }
        self.failures += 1;
        if error.is_transient() { RETRY.pause(self.failures).max(error.retry_after) } else { REFUSED_PAUSE }
    }

    /// Returns the time until the next renewal.
    fn record_lease(&mut self, secs: u64) -> Duration {
        self.lease_secs_max = self.lease_secs_max.max(secs);
        self.failures = 0;
        if secs == 0 || secs >= self.lease_secs_max / 3 {
            self.warning = None;
        } else if self.warning.is_none() {
            // Leases shrink as the token approaches its maximum TTL.
            tracing::warn!(ends_in_secs = secs, hint = NEW_TOKEN, "the Vault token expires soon");
            self.warning = Some(Warning::ExpiresSoon);
        }
        Duration::from_secs(if secs == 0 {
            INTERVAL_SECS_MAX
        } else {
            (secs / 3 * 2).clamp(1, INTERVAL_SECS_MAX)
        })
    }
}

/// Renews the token. Returns its lease in seconds; 0 if it never expires.
async fn renew(client: &VaultClient) -> Result<u64, VaultError> {
    let session = client.log_in().await?;
    match session.call(Method::POST, "auth/token/renew-self", Some(json!({}))).await {
        Ok(answer) => Ok(answer["auth"]["lease_duration"].as_u64().unwrap_or(0)),
        Err(error) if error.is_transient() => Err(error),
        // The server also refuses to renew a token that never expires, such as a root token.
        Err(error) => match session.call(Method::GET, "auth/token/lookup-self", None).await {
            Ok(answer) if answer["data"]["ttl"] == 0 && answer["data"]["expire_time"].is_null() => Ok(0),
            _ => Err(error),
        },
    }
}
