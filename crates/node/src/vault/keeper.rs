//! The task that keeps one certificate of Vault current. It never gives up.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::renewal::renew_at;
use certus_pki::{UnixTime, error_code};
use certus_tls::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::client::{VaultClient, VaultError};
use super::store::Store;
use super::{VaultSecret, VaultSpec};
use crate::clock::jitter;
use crate::renewal_schedule::{CHECK_INTERVAL, retry_after, time_until};
use crate::sources::Needs;

/// How often a secret of the KV engine is read.
const KV_INTERVAL: Duration = Duration::from_secs(300);
/// No useful certificate lives so short that it needs more requests.
const PKI_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The shortest and the longest time between two requests that fail.
const RETRY: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
/// The longest if the server provides something that cannot be used. Each time it may sign a certificate.
const UNUSABLE_RETRY_MAX: Duration = Duration::from_secs(300);
/// How long a start waits for the first certificate.
const FIRST_WAIT: Duration = Duration::from_secs(20);
/// When to ask again about a token that the server does not extend.
const TOKEN_RETRY: Duration = Duration::from_secs(60);
/// The longest time between two extensions of a token: the file may have another one.
const TOKEN_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

const NEW_TOKEN: &str = "put a new token into the file before this one ends";

/// A running keeper. It stops when this is dropped.
pub(super) struct Keeper {
    store: Store,
    failure: Failure,
    request: Arc<Notify>,
    _stop: DropGuard,
}

/// Why the last request failed. None if it succeeded.
type Failure = Arc<Mutex<Option<Diagnostic>>>;

impl Keeper {
    /// Starts to keep the certificate of `spec` below `data_dir`. Waits for the first if none is stored.
    ///
    /// # Errors
    /// There is no certificate yet, and the server provides none.
    pub(super) async fn start(
        spec: &VaultSpec,
        data_dir: &Path,
        clock: Clock,
        needs: Needs,
    ) -> Result<Keeper, Diagnostic> {
        let (store, stop) = (Store::new(data_dir, spec), CancellationToken::new());
        let client = VaultClient::new(spec.clone(), clock.clone());
        let (failure, request) = (Failure::default(), Arc::new(Notify::new()));
        let is_kv = matches!(spec.secret, VaultSecret::Kv { .. });
        let interval = if is_kv { KV_INTERVAL } else { PKI_INTERVAL_MIN };
        let (store_too, failure_too, failures) = (store.clone(), failure.clone(), 0);
        let mut task = KeeperTask {
            client,
            store: store_too,
            clock,
            needs,
            is_kv,
            interval,
            received_at: None,
            failure: failure_too,
            failures,
            lease_max: 0,
            token_problem: None,
        };
        let now = (task.clock)();
        if !task.store.is_usable(now, needs) {
            let first = tokio::time::timeout(FIRST_WAIT, task.first()).await;
            first.unwrap_or_else(|_| Err(failure.lock().clone().unwrap_or_else(|| silent(&spec.address))))?;
        }
        let (stopped, requested) = (stop.clone(), request.clone());
        crate::task::spawn(async move {
            tokio::select! {
                () = stopped.cancelled() => {}
                () = task.run(&requested) => {}
            }
        });
        Ok(Keeper { store, failure, request, _stop: stop.drop_guard() })
    }

    /// The file with key, certificate and roots.
    pub(super) fn path(&self) -> &Path {
        self.store.path()
    }

    pub(super) fn failure(&self) -> Option<Diagnostic> {
        self.failure.lock().clone()
    }

    /// Asks the server now, whether or not something is due.
    pub(super) fn refresh(&self) {
        self.request.notify_one();
    }
}

fn silent(address: &str) -> Diagnostic {
    let message = format!("Vault did not answer within {} s", FIRST_WAIT.as_secs());
    Diagnostic::new(error_code::UNREACHABLE, message).fact("server", address)
}

/// Returns when a certificate is to be renewed. By our clock its life may begin when it arrives: the server back-dates
/// it, and one of the clocks may be wrong.
fn due_at(
    (not_before, not_after): (UnixTime, UnixTime),
    received_at: Option<UnixTime>,
    jitter: u8,
) -> UnixTime {
    let begins = received_at.map_or(not_before, |at| at.max(not_before));
    renew_at(begins, not_after, jitter)
}

struct KeeperTask {
    client: VaultClient,
    store: Store,
    clock: Clock,
    /// What the source must provide.
    needs: Needs,
    is_kv: bool,
    /// The shortest time between two requests that succeed.
    interval: Duration,
    /// When the last certificate arrived. `None` if it was stored before the start.
    received_at: Option<UnixTime>,
    failure: Failure,
    failures: u32,
    /// The longest time for which the token was extended, in seconds.
    lease_max: u64,
    /// Why the token ends, to log each reason once.
    token_problem: Option<String>,
}

impl KeeperTask {
    /// Obtains the first certificate. The server may start at the same time as this process.
    async fn first(&mut self) -> Result<(), Diagnostic> {
        loop {
            match self.obtain().await {
                Ok(()) => return Ok(()),
                Err((VaultError { why, is_passing: false }, _)) => return Err(why),
                Err((VaultError { why, .. }, pause)) => {
                    tracing::warn!(code = %why.code, %why, hint = why.hint, "waiting for a certificate from Vault");
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    async fn run(mut self, request: &Notify) {
        let (mut renew_token_at, jitter) = (self.client.has_own_token().then(Instant::now), jitter());
        // Not before this moment. The stored secret of a KV engine may be old.
        let mut ask_at = Instant::now();
        loop {
            if renew_token_at.is_some_and(|at| at <= Instant::now()) {
                renew_token_at = Some(Instant::now() + self.renew_token().await);
            }
            let now = (self.clock)();
            let wait = match self.due(jitter) {
                Some(due) if due > now && self.failures == 0 => time_until(due, now),
                _ => ask_at.saturating_duration_since(Instant::now()),
            };
            if !wait.is_zero() {
                // In steps, because the token may be due.
                let token = renew_token_at.map(|at| at.saturating_duration_since(Instant::now()));
                let step = wait.min(CHECK_INTERVAL).min(token.unwrap_or(CHECK_INTERVAL));
                tokio::select! {
                    () = tokio::time::sleep(step) => continue,
                    () = request.notified() => {}
                }
            }
            let pause = match self.obtain().await {
                Ok(()) => self.interval,
                Err((_, pause)) => pause,
            };
            ask_at = Instant::now() + pause;
        }
    }

    /// When the stored certificate is to be renewed. None for a secret, which others replace.
    fn due(&self, jitter: u8) -> Option<UnixTime> {
        let leaf = self.store.certificate().filter(|_| !self.is_kv);
        leaf.map(|leaf| due_at((leaf.not_before, leaf.not_after), self.received_at, jitter))
    }

    /// Asks once. Returns after a failure how long to wait.
    async fn obtain(&mut self) -> Result<(), (VaultError, Duration)> {
        let obtained = self.client.obtain().await;
        let now = (self.clock)();
        let was_served = obtained.is_ok();
        let outcome = obtained.and_then(|provided| Ok(self.store.keep(&provided, now, self.needs)?));
        let Err(VaultError { why, is_passing }) = outcome else {
            (self.failures, self.received_at) = (0, Some(now));
            *self.failure.lock() = None;
            return Ok(());
        };
        self.failures += 1;
        let (end, retry_max) = match was_served {
            true => (None, UNUSABLE_RETRY_MAX),
            false => (self.store.certificate().map(|leaf| leaf.not_after), RETRY[1]),
        };
        let pause = retry_after(self.failures, end, now, jitter()).clamp(RETRY[0], retry_max);
        // The source reports it, once for each problem.
        tracing::debug!(code = %why.code, %why, failures = self.failures, "Vault provides no certificate");
        *self.failure.lock() = Some(why.clone());
        Err((VaultError { why, is_passing }, pause))
    }

    /// Extends the token that something else provides. Returns when to do it again.
    async fn renew_token(&mut self) -> Duration {
        match self.client.renew_token().await {
            Ok(secs) => {
                self.lease_max = self.lease_max.max(secs);
                if secs == 0 || secs >= self.lease_max / 3 {
                    self.token_problem = None;
                } else if self.token_problem.is_none() {
                    // Each token has an end beyond which no server extends it.
                    tracing::warn!(ends_in_secs = secs, hint = NEW_TOKEN, "the Vault token ends soon");
                    self.token_problem = Some(String::new());
                }
                // A token that never ends may be replaced by one that does.
                let longest = TOKEN_INTERVAL_MAX.as_secs();
                Duration::from_secs(if secs == 0 { longest } else { (secs * 2 / 3).clamp(1, longest) })
            }
            Err(VaultError { why, .. }) => {
                let problem = Some(why.to_string());
                if self.token_problem != problem {
                    tracing::warn!(code = %why.code, %why, hint = NEW_TOKEN,
                        "the Vault token was not extended");
                    self.token_problem = problem;
                }
                TOKEN_RETRY
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::system_clock;
    use crate::vault::VaultAuth;

    #[test]
    fn a_certificate_that_arrives_late_in_its_life_is_not_replaced_at_once() {
        let at = UnixTime::from_secs;
        let due = |life: (i64, i64), received_at: Option<i64>| {
            due_at((at(life.0), at(life.1)), received_at.map(at), 0).secs()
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
        crate::files::atomic::write(&path("token"), b"token").unwrap();
        let names = vec!["web.internal".parse().unwrap()];
        let secret = VaultSecret::Pki { mount: "pki".to_owned(), role: "web".to_owned(), names, ttl: None };
        let address = format!("https://{}", silent.local_addr().unwrap());
        let mut spec = VaultSpec::new(address, VaultAuth::TokenFile(path("token")), secret);
        spec.ca = Some(path("ca.crt"));
        let begin = Instant::now();
        let started = Keeper::start(&spec, dir.path(), system_clock(), Needs::IDENTITY).await;
        let why = started.err().unwrap();
        assert!(VaultError::from(why.clone()).is_passing, "{why}");
        assert!(begin.elapsed() < FIRST_WAIT + Duration::from_millis(100), "{:?}", begin.elapsed());
    }
}
