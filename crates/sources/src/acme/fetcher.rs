//! An ACME CA as a [`Fetcher`]: polls ARI, orders certificates, and protects the CA's rate limits, also across restarts.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Certificate, Sha256, UnixTime, Validity};
use certus_runtime::clock::jitter;
use certus_runtime::metrics::Metrics;
use certus_runtime::renewal_schedule::CHECK_INTERVAL;
use tokio::sync::watch;
use tokio::time::Instant;

use super::AcmeChallenge;
use super::claims::{Claim, Claims};
use super::context::{AcmeContext, ListenerCertificate};
use super::history::{AcmeStatus, History};
use super::order::{AcmeClient, Issued};
use super::schedule::{AriWindow, PAUSE_SECS_MAX, backoff, due, interval};
use super::store::{Early, Store};
use crate::FILE_BYTES_MAX;
use crate::renewal::{FetchError, Fetched, Fetcher, Pause, Polled, RenewalState, Trigger};

/// An interrupted order resumes at once after this many restarts. After more, the process is in a crash loop and backs off.
const INTERRUPTED_MAX: u32 = 3;

pub(super) struct AcmeFetcher {
    client: AcmeClient,
    wanted: watch::Receiver<ListenerCertificate>,
    metrics: Metrics,
    history: History,
    /// The history as it is on disk.
    saved: History,
    /// The lock that excludes other fetchers from the store's directory.
    dir_claim: Option<Claim>,
    ari_window: Option<AriWindow>,
    /// When to poll ARI next.
    ari_at: Instant,
    /// When a stored certificate that is not valid yet becomes valid.
    early_from: Option<UnixTime>,
    /// True if a certificate was stored since the last poll.
    is_new: bool,
}

impl AcmeFetcher {
    pub(super) fn new(
        wanted: watch::Receiver<ListenerCertificate>,
        store: Store,
        context: &AcmeContext,
        claims: Claims,
    ) -> AcmeFetcher {
        let spec = wanted.borrow().spec.clone();
        let saved = store.history().unwrap_or_default();
        let mut history = saved.clone();
        history.status.names = spec.names.iter().map(ToString::to_string).collect();
        history.status.directory = spec.directory.clone();
        let challenges = context.challenges.clone();
        let clock = context.clock.clone();
        AcmeFetcher {
            client: AcmeClient { spec, store, challenges, claims, clock, order_tries: 0 },
            wanted,
            metrics: context.metrics.clone(),
            history,
            saved,
            dir_claim: None,
            ari_window: None,
            ari_at: Instant::now(),
            early_from: None,
            is_new: false,
        }
    }

    /// Returns the state that the previous process saved. Its pause continues unless the configuration has changed.
    pub(super) fn resume(&mut self) -> RenewalState {
        let settings = settings_digest(&self.wanted.borrow());
        let now = self.now();
        let pause = if self.history.settings == settings {
            self.resumed_pause(now).map(|length| Pause::new(length, now))
        } else {
            self.reset_history(settings);
            None
        };
        let status = &self.history.status;
        RenewalState {
            failures: status.failures,
            last_failure: status.last_failure.clone(),
            pause,
            next_try: pause.map(|pause| pause.until).or(status.next_try),
        }
    }

    fn resumed_pause(&self, now: UnixTime) -> Option<Duration> {
        let left = self.history.pause_until.map_or(0, |at| at.secs_since(now));
        // The clock may have been set back since the pause was saved.
        let left = u64::try_from(left).unwrap_or(0).min(PAUSE_SECS_MAX);
        if left > 0 {
            tracing::info!(
                names = self.names(),
                next_try_secs = left,
                hint = "certus acme renew tries at once",
                "the node still waits after its last attempt at the ACME CA"
            );
            return Some(Duration::from_secs(left));
        }
        let excess = self.history.interrupted.saturating_sub(INTERRUPTED_MAX);
        (excess > 0).then(|| backoff(excess, None, now, jitter()))
    }

    /// Discards the counters and the pause of another configuration.
    fn reset_history(&mut self, settings: String) {
        let status = std::mem::take(&mut self.history.status);
        self.history = History { status, settings, ..History::default() };
    }

    fn save_history(&mut self) -> Result<(), FileError> {
        if self.saved != self.history {
            self.client.store.save_history(&self.history)?;
            self.saved = self.history.clone();
        }
        Ok(())
    }

    async fn poll_ari(&mut self, certificate: &Certificate) {
        let (window, poll_in) = self.client.renewal_info(certificate, self.ari_window.take()).await;
        let url = window.as_ref().and_then(|window| window.explanation_url.clone());
        if url.is_some() && url != self.history.status.explanation_url {
            tracing::info!(names = self.names(), url, "the ACME CA explains when to renew");
        }
        self.history.status.explanation_url = url;
        self.ari_window = window;
        self.ari_at = Instant::now() + poll_in;
    }

    /// Returns a pause if a new certificate is due already. A wrong clock or ARI window must not cause a loop of orders.
    fn check_pace(&mut self, current: Option<Validity>, due: UnixTime, now: UnixTime) -> Option<Duration> {
        let left = Duration::from_secs(u64::try_from(due.secs_since(now)).unwrap_or(0));
        if current.is_some_and(|current| left >= interval(current)) {
            self.history.early = 0;
            return None;
        }
        self.history.early += 1;
        let pause = backoff(self.history.early, current, now, jitter());
        tracing::warn!(names = self.names(), %due, next_try_secs = pause.as_secs(),
            hint = "check this machine's clock", "a new certificate of an ACME CA is due for renewal already");
        Some(pause)
    }

    /// Resets the state that belonged to the previous certificate, and logs the new one.
    fn record_new_certificate(&mut self) {
        self.ari_window = None;
        self.ari_at = Instant::now();
        self.early_from = None;
        self.is_new = true;
        self.history.interrupted = 0;
        self.history.status.explanation_url = None;
        tracing::info!(names = self.names(), "an ACME CA issued a certificate");
    }

    /// Adds the directory URL to a diagnostic that shows no other URL.
    fn with_url(&self, why: Diagnostic) -> Diagnostic {
        let has_url = why.facts.iter().any(|(label, _)| label == "URL");
        if has_url { why } else { why.fact("directory", &self.client.spec.directory) }
    }

    fn names(&self) -> String {
        self.history.status.names.join(", ")
    }

    fn now(&self) -> UnixTime {
        (self.client.clock)()
    }
}

impl Fetcher for AcmeFetcher {
    type Issued = Issued;
    type Status = AcmeStatus;

    async fn prepare(&mut self) {
        let client = &self.client;
        // A task that was just stopped may still be writing.
        self.dir_claim = Some(client.claims.claim([client.store.dir().display().to_string()]).await);
        client.store.assume_profile(&client.spec);
        // The CA may still be validating an interrupted order. Resuming that order removes its TXT records.
        if !matches!(client.store.order(&client.spec), Ok(Some(_))) {
            client.remove_records().await;
        }
    }

    async fn poll(&mut self, state: &RenewalState) -> Polled {
        let now = self.now();
        self.early_from = match self.client.store.adopt_early(&self.client.spec.names, now) {
            Early::None => None,
            Early::From(at) => Some(at),
            Early::InForce => {
                self.record_new_certificate();
                return Polled::Stored;
            }
        };
        let certificate = self.client.store.certificate();
        if let Some(certificate) = certificate.as_ref().filter(|_| Instant::now() >= self.ari_at) {
            self.poll_ari(certificate).await;
        }
        if std::mem::take(&mut self.is_new) {
            let due = self.due(state, now);
            if let Some(pause) = self.check_pace(certificate.as_ref().map(validity), due, now) {
                return Polled::Pause(pause);
            }
        }
        Polled::Again(CHECK_INTERVAL)
    }

    fn due(&self, _: &RenewalState, now: UnixTime) -> UnixTime {
        let AcmeClient { store, spec, .. } = &self.client;
        self.early_from.unwrap_or_else(|| {
            let current = store.certificate().filter(|current| store.matches_spec(current, spec));
            current.map_or(now, |current| due(validity(&current), self.ari_window.as_ref()))
        })
    }

    async fn settings_changed(&mut self, _: &RenewalState) {
        if self.wanted.changed().await.is_err() {
            // The keeper was dropped, which stops the task.
            return std::future::pending().await;
        }
        let wanted = self.wanted.borrow_and_update().clone();
        self.reset_history(settings_digest(&wanted));
        self.client.spec = wanted.spec;
    }

    async fn fetch(&mut self, _: Trigger) -> Result<Fetched<Issued>, FetchError> {
        // If the history cannot be saved, a certificate could not be saved either, and must not be ordered.
        self.history.interrupted += 1;
        let issued = match self.save_history() {
            Ok(()) => self.client.obtain(self.client.store.certificate().as_ref()).await,
            Err(error) => Err(error.explain().into()),
        };
        issued.map(Fetched::Issued).map_err(|failure| {
            let retry_after = failure.retry_after.unwrap_or_default();
            FetchError::new(self.with_url(failure.why), failure.is_transient, retry_after)
        })
    }

    fn store(&mut self, Issued { chain, key }: Issued) -> Result<(), FetchError> {
        let saved = self.client.store.save_certificate(&chain, &key, &self.client.spec, self.now());
        saved.map_err(|why| FetchError::unusable(self.with_url(why)))?;
        self.record_new_certificate();
        Ok(())
    }

    fn backoff(&self, failures: u32, _: &FetchError, now: UnixTime) -> Duration {
        backoff(failures, self.client.store.certificate().as_ref().map(validity), now, jitter())
    }

    fn report_failure(&mut self, why: &Diagnostic, failures: u32, pause: Duration) {
        self.history.interrupted = 0;
        let facts: Vec<String> = why.facts.iter().map(|(label, value)| format!("{label}: {value}")).collect();
        tracing::warn!(code = %why.code, names = self.names(), failures, hint = why.hint,
            facts = facts.join("; "), next_try_secs = pause.as_secs(), "no certificate from the ACME CA: {why}");
        self.metrics.acme_failed(&self.history.status.names.join(","));
    }

    fn status(&mut self, state: &RenewalState) -> AcmeStatus {
        let status = &mut self.history.status;
        status.not_after = self.client.store.certificate().map(|certificate| certificate.not_after);
        status.next_try = state.next_try;
        status.failures = state.failures;
        status.last_failure.clone_from(&state.last_failure);
        if let Some(next_try) = status.next_try {
            self.metrics.acme_due(&status.names.join(","), next_try);
        }
        status.clone()
    }

    fn save(&mut self, state: &RenewalState) {
        self.history.pause_until = state.pause.map(|pause| pause.until);
        // The next fetch reports a full disk.
        let _ = self.save_history();
    }
}

fn validity(certificate: &Certificate) -> Validity {
    Validity { not_before: certificate.not_before, not_after: certificate.not_after }
}

/// Returns a digest of the configuration and of the files that it names.
fn settings_digest(wanted: &ListenerCertificate) -> String {
    let spec = &wanted.spec;
    let file: Option<&Path> = match &spec.challenge {
        AcmeChallenge::Dns01(hook) => Some(&hook.program),
        AcmeChallenge::Dns01Update(dns) => Some(&dns.key_file),
        _ => None,
    };
    let files = [file, spec.ca.as_deref(), spec.binding.as_ref().map(|binding| binding.key_file.as_path())];
    let mut text = format!("{wanted:?}").into_bytes();
    for path in files.into_iter().flatten() {
        // The order reports an unreadable file.
        if let Ok(file) = std::fs::File::open(path) {
            let _ = file.take(FILE_BYTES_MAX).read_to_end(&mut text);
        }
    }
    Sha256::of(&text).to_string()
}
