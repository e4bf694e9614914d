//! Vault as a [`Fetcher`]: requests the certificate, follows the roots of its mount, and renews a provided token.

use std::path::Path;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::renewal::renew_at;
use certus_pki::{Certificate, UnixTime, error_code};
use certus_runtime::clock::jitter;
use certus_runtime::net::lookup_timeout;
use certus_runtime::ownership::Ownership;
use certus_tls::Clock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::client::{Issued, VaultClient};
use super::login_retry::{self, SecretFile};
use super::roots::{LIST_INTERVAL, MountFollower, SPREAD_TIME};
use super::sign::check_names;
use super::store::{DIR, Store};
use super::token_renewal::TokenRenewal;
use super::{VaultAuth, VaultSecret, VaultSpec};
use crate::Needs;
use crate::renewal::{
    Cause, FetchError, Fetched, Fetcher, Polled, Renewal, RenewalOptions, RenewalState, RenewalTask, Trigger,
};

/// How often a secret of the KV engine is read.
const KV_INTERVAL: Duration = Duration::from_secs(300);
/// The shortest time between two certificates of the PKI engine. No useful lifetime needs a shorter one.
const PKI_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How long a start waits for the first certificate.
const FIRST_TIMEOUT: Duration = Duration::from_secs(20);

/// The handle of the renewal task. Its status is the error of the last fetch, if that failed.
pub(super) type VaultRenewal = Renewal<Option<Diagnostic>>;

#[derive(Clone, Copy)]
pub(super) struct FetcherOptions {
    /// The parts that the server must provide.
    pub(super) needs: Needs,
    /// True if the roots and revocations of a PKI mount are followed.
    pub(super) verifies_peers: bool,
    /// True if the start waits for the first certificate without a timeout, also after a refusal.
    pub(super) waits_forever: bool,
}

pub(super) struct VaultFetcher {
    client: VaultClient,
    store: Store,
    needs: Needs,
    /// The follower of the PKI mount. `None` for a secret of the KV engine.
    mount: Option<MountFollower>,
    /// When to list the issuers of the mount. `None` if they are listed only before a fetch.
    list_at: Option<Instant>,
    secret: SecretFile,
    /// The renewal of the token. `None` unless the login is a token file.
    token: Option<TokenRenewal>,
    /// True if the certificate must be replaced before it is due.
    must_renew: bool,
    /// When the last certificate arrived. `None` if it was stored before the start.
    received_at: Option<UnixTime>,
    jitter: u8,
}

impl VaultFetcher {
    /// Starts the task that keeps the certificate of `spec` below `data_dir`. Waits for a certificate if none is stored.
    ///
    /// # Errors
    /// No certificate is stored, and the server provides none.
    pub(super) async fn start(
        spec: &VaultSpec,
        data_dir: &Path,
        clock: Clock,
        options: FetcherOptions,
    ) -> Result<VaultRenewal, Diagnostic> {
        let FetcherOptions { needs, verifies_peers, waits_forever } = options;
        let store = Store::new(data_dir, spec);
        let has_certificate = store.is_usable(clock(), needs);
        let (mount, interval) = match &spec.secret {
            VaultSecret::Pki { mount, .. } => (Some(MountFollower::new(mount, &store)), PKI_INTERVAL_MIN),
            VaultSecret::Kv { .. } => (None, KV_INTERVAL),
        };
        let fetcher = VaultFetcher {
            client: VaultClient::new(spec.clone(), &data_dir.join(DIR), clock.clone()),
            store,
            needs,
            list_at: (verifies_peers && mount.is_some()).then(Instant::now),
            mount,
            secret: SecretFile::new(spec.auth.file()),
            token: matches!(spec.auth, VaultAuth::TokenFile(_)).then(TokenRenewal::new),
            must_renew: false,
            received_at: None,
            jitter: jitter(),
        };
        let options = RenewalOptions {
            clock,
            // Processes may share this store: each file is replaced atomically, and no request spans a restart.
            ownership: Ownership::default(),
            interval_min: Some(interval),
            // A KV secret may have changed after the fetch read it.
            merges_requests: false,
        };
        let mut task = RenewalTask::new(fetcher, RenewalState::default(), options);
        if !has_certificate {
            let limit = if waits_forever { Duration::MAX } else { FIRST_TIMEOUT };
            let first = task.fetch_first(|error| retries_at_start(error, waits_forever));
            let first = lookup_timeout::timeout(limit, first).await;
            first.unwrap_or_else(|_| Err(task.last_failure().unwrap_or_else(|| timed_out(&spec.address))))?;
        }
        Ok(task.spawn(CancellationToken::new()))
    }

    /// Returns whether the certificate has the configured key type and names. False for a KV secret, which may be replaced
    /// at any time.
    fn matches_spec(&self, leaf: &Certificate) -> bool {
        let VaultSecret::Pki { names, .. } = &self.client.spec.secret else { return false };
        self.client.spec.key_type.is_none_or(|key_type| key_type == leaf.public_key.key_type())
            && check_names(leaf, names).is_ok()
    }

    /// Reads the mount. Schedules a renewal if the stored certificate is revoked, or its root was removed.
    async fn update_mount(&mut self) {
        let Some(mount) = &mut self.mount else { return };
        self.list_at = self.list_at.map(|_| Instant::now() + LIST_INTERVAL);
        self.must_renew |= mount.update(&self.client, &self.store).await;
        if let Some(leaf) = self.store.certificate() {
            self.must_renew |= self.store.revocations().iter().any(|one| one.cert.serial == leaf.serial);
        }
    }

    /// Returns how long peers need until they trust a new root, unless the stored certificate expires too soon to wait.
    fn wait_for_peers(&self) -> Option<Duration> {
        let secs_left = self.store.certificate()?.not_after.secs_since(self.now());
        let has_time = u64::try_from(secs_left).is_ok_and(|left| left > 2 * SPREAD_TIME.as_secs());
        let wait = self.mount.as_ref()?.spread_at()?.saturating_duration_since(Instant::now());
        (has_time && !wait.is_zero()).then_some(wait)
    }

    /// Restarts the token renewal for a new token.
    fn reset_token(&mut self) {
        if let Some(token) = &mut self.token {
            *token = TokenRenewal::new();
        }
    }

    fn now(&self) -> UnixTime {
        (self.client.clock)()
    }
}

impl Fetcher for VaultFetcher {
    type Issued = Issued;
    type Status = Option<Diagnostic>;

    async fn poll(&mut self, state: &RenewalState) -> Polled {
        // After a failure, `settings_changed` watches the file.
        if state.failures == 0 && self.secret.has_changed() {
            self.reset_token();
        }
        if let Some(token) = &mut self.token {
            token.renew_if_due(&self.client).await;
        }
        if self.list_at.is_some_and(|at| at <= Instant::now()) {
            self.update_mount().await;
        }
        let times = [self.token.as_ref().map(TokenRenewal::due), self.list_at].into_iter().flatten();
        let waits = times.map(|at| at.saturating_duration_since(Instant::now()));
        Polled::Again(waits.fold(LIST_INTERVAL, Duration::min))
    }

    fn due(&self, state: &RenewalState, now: UnixTime) -> UnixTime {
        let is_regular = state.failures == 0 && !self.must_renew;
        let leaf = self.store.certificate().filter(|leaf| is_regular && self.matches_spec(leaf));
        leaf.map_or(now, |leaf| due_at(leaf.not_before, leaf.not_after, self.received_at, self.jitter))
    }

    async fn settings_changed(&mut self, state: &RenewalState) {
        if state.failures == 0 {
            return std::future::pending().await;
        }
        self.secret.changed().await;
        self.reset_token();
    }

    async fn fetch(&mut self, trigger: Trigger) -> Result<Fetched<Issued>, FetchError> {
        // This fetch uses the new secret, so the change must not end the pause after it.
        if self.secret.has_changed() {
            self.reset_token();
        }
        if trigger == Trigger::Request {
            self.must_renew = true;
            self.mount.iter_mut().for_each(MountFollower::forget_ids);
        }
        self.update_mount().await;
        if let Some(wait) = self.wait_for_peers().filter(|_| trigger != Trigger::Start) {
            return Ok(Fetched::Postponed(wait));
        }
        let last_key = self.store.certificate().map(|leaf| leaf.public_key.key_type());
        self.client.obtain(last_key).await.map(Fetched::Issued).map_err(|error| {
            let is_transient = error.is_transient();
            FetchError::new(*error.why, is_transient, error.retry_after)
        })
    }

    fn store(&mut self, issued: Issued) -> Result<(), FetchError> {
        let now = self.now();
        let roots = self.mount.as_ref().map(MountFollower::roots).unwrap_or_default();
        self.store.save(&issued, roots, now, self.needs).map_err(FetchError::unusable)?;
        self.received_at = Some(now);
        self.must_renew = false;
        Ok(())
    }

    fn backoff(&self, failures: u32, error: &FetchError, now: UnixTime) -> Duration {
        let not_after = self.store.certificate().map(|leaf| leaf.not_after);
        login_retry::backoff(failures, error.cause, not_after, now, jitter())
    }

    fn report_failure(&mut self, why: &Diagnostic, failures: u32, _: Duration) {
        // The source logs a warning, once for each problem.
        tracing::debug!(code = %why.code, %why, failures, "Vault provides no certificate");
    }

    fn status(&mut self, state: &RenewalState) -> Option<Diagnostic> {
        state.last_failure.clone()
    }
}

/// Returns whether a start tries again after this error, and logs it if so. Vault may be starting at the same time.
fn retries_at_start(error: &FetchError, waits_forever: bool) -> bool {
    let retries = waits_forever || error.cause == Cause::Transient;
    if retries {
        let why = &error.why;
        tracing::warn!(code = %why.code, %why, hint = why.hint, "waiting for a certificate from Vault");
    }
    retries
}

fn timed_out(address: &str) -> Diagnostic {
    let message = format!("Vault did not answer within {} s", FIRST_TIMEOUT.as_secs());
    Diagnostic::new(error_code::UNREACHABLE, message).fact("server", address)
}

/// Returns when a certificate is due for renewal. Its lifetime counts from its arrival, because the server back-dates it
/// and either clock may be wrong.
fn due_at(not_before: UnixTime, not_after: UnixTime, received_at: Option<UnixTime>, jitter: u8) -> UnixTime {
    let begins = received_at.map_or(not_before, |at| at.max(not_before));
    renew_at(begins, not_after, jitter)
}

#[cfg(test)]
mod tests {
    use certus_runtime::clock::system_clock;

    use super::*;
    use crate::vault::client::VaultError;

    #[test]
    fn a_certificate_that_arrives_late_in_its_life_is_not_replaced_at_once() {
        let at = UnixTime::from_secs;
        let due = |life: (i64, i64), received_at: Option<i64>| {
            due_at(at(life.0), at(life.1), received_at.map(at), 0).secs()
        };
        assert_eq!(due((0, 3_000), None), 2_001);
        assert_eq!(due((0, 3_000), Some(0)), 2_001);
        // Back-dated by an hour, or by a clock that is behind: two thirds of what is left.
        assert_eq!(due((0, 3_630), Some(3_600)), 3_620);
        // Another process has stored a later one since then.
        assert_eq!(due((5_000, 8_000), Some(100)), 7_001);
    }

    /// In simulated time.
    #[tokio::test(start_paused = true)]
    async fn a_first_start_does_not_wait_long_for_a_silent_server() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        std::fs::write(path("ca.crt"), certus_forge::Ca::root("vault").pem).unwrap();
        certus_os::files::data_file::write(&path("token"), b"token").unwrap();
        let names = vec!["web.internal".parse().unwrap()];
        let secret = VaultSecret::Pki { mount: "pki".to_owned(), role: "web".to_owned(), names, ttl: None };
        let address = format!("https://{}", silent.local_addr().unwrap());
        let mut spec = VaultSpec::new(address, VaultAuth::TokenFile(path("token")), secret);
        spec.ca = Some(path("ca.crt"));
        let begin = Instant::now();
        let started = VaultFetcher::start(
            &spec,
            dir.path(),
            system_clock(),
            FetcherOptions { needs: Needs::IDENTITY, verifies_peers: false, waits_forever: false },
        )
        .await;
        let why = started.err().unwrap();
        assert!(VaultError::from(why.clone()).is_transient(), "{why}");
        assert!(begin.elapsed() < FIRST_TIMEOUT + Duration::from_millis(100), "{:?}", begin.elapsed());
    }
}
