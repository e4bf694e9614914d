//! Keeps the verification keys of a JWT issuer current, from files or from a JWKS URL.
//!
//! A key that is removed from its source is withdrawn at the next poll. If the source cannot be read, the last good
//! keys stay in force (I9).

mod files;
#[cfg(feature = "remote")]
mod remote;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::jwt::{JwtKeys, JwtRejection};
use certus_pki::{Lifetime, error_code};
use certus_tls::Clock;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::Instant;

use self::files::KeyFiles;
#[cfg(feature = "remote")]
pub(crate) use self::remote::DISCOVERY;
#[cfg(feature = "remote")]
pub use self::remote::KeyCache;
#[cfg(feature = "remote")]
use self::remote::RemoteKeys;
use certus_runtime::clock::duration;

use crate::bearer::spec::BearerSpec;

/// How often files are read.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest pause between two requests to an issuer. Any client can send a token with an unknown key (I6).
const PAUSE: Duration = Duration::from_secs(2);
/// How long a caller waits for the keys. The caller's own timeout is ten seconds.
const WAIT_MAX: Duration = Duration::from_secs(7);

/// The most callers that wait for keys. Further callers are refused without waiting (I6).
const WAITING_MAX: usize = 1000;

/// The location of verification keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file, or a directory of files.
    Files {
        path: PathBuf,
        are_secrets: bool,
    },
    Url(KeyUrl),
}

/// The URL of a JWKS, of an OpenID Connect discovery document, or of an issuer that publishes such a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUrl {
    pub(crate) url: String,
    /// The issuer that a discovery document must name. Without it there is no discovery.
    pub(crate) issuer: Option<String>,
    /// The roots of the server, if not those of the system.
    pub(crate) ca: Option<PathBuf>,
    /// For the issuer of an admission rule: its roots in PEM, or an empty text.
    pub(crate) roots: Option<String>,
    /// The file with the token that the server demands.
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) refresh: Lifetime,
}

impl KeySource {
    pub fn of(spec: &BearerSpec) -> KeySource {
        let Some(url) = spec.keys_url() else {
            return KeySource::Files { path: spec.keys.clone(), are_secrets: spec.shared_secret };
        };
        KeySource::Url(KeyUrl {
            url: url.to_owned(),
            issuer: Some(spec.issuer.clone()),
            ca: spec.ca.clone(),
            roots: None,
            token_file: spec.token_file.clone(),
            refresh: spec.refresh,
        })
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeySource::Files { path, .. } => path.display().fmt(f),
            KeySource::Url(url) => url.url.fmt(f),
        }
    }
}

/// The result of a poll.
#[derive(Clone, Default)]
pub struct KeyState {
    /// The keys in force.
    pub keys: Arc<JwtKeys>,
    /// The reason why the keys may be outdated, or why there are none.
    pub failure: Option<Diagnostic>,
    /// Why files of a directory are ignored.
    pub ignored: Vec<Diagnostic>,
}

/// The keys of one issuer.
pub struct IssuerKeys {
    pub source: KeySource,
    reader: Reader,
    state: watch::Sender<KeyState>,
    /// When the last poll began. Locked during a poll.
    polled_at: Mutex<Option<Instant>>,
    waiting: Semaphore,
}

enum Reader {
    Files(Arc<parking_lot::Mutex<KeyFiles>>),
    #[cfg(feature = "remote")]
    Remote(Box<RemoteKeys>),
}

impl IssuerKeys {
    /// Creates the key set without reading the source.
    ///
    /// # Errors
    /// The source is a URL, and this build has no HTTPS client.
    #[cfg_attr(feature = "remote", allow(clippy::unnecessary_wraps))]
    pub(crate) fn new(source: KeySource, clock: Clock) -> Result<IssuerKeys, Diagnostic> {
        let reader = match source.clone() {
            KeySource::Files { path, are_secrets } => {
                Reader::Files(Arc::new(KeyFiles::new(path, are_secrets).into()))
            }
            #[cfg(feature = "remote")]
            KeySource::Url(url) => Reader::Remote(Box::new(RemoteKeys::new(url, clock))),
            #[cfg(not(feature = "remote"))]
            KeySource::Url(_) => {
                drop(clock);
                return Err(Diagnostic::new(
                    error_code::CONFIGURATION,
                    "keys at a URL need the feature `cluster`",
                ));
            }
        };
        Ok(IssuerKeys {
            source,
            reader,
            state: watch::Sender::default(),
            polled_at: Mutex::default(),
            waiting: Semaphore::new(WAITING_MAX),
        })
    }

    /// Reads files for the first time. Keys at a URL come with the first poll.
    ///
    /// # Errors
    /// The path does not exist, or is a file without keys.
    pub fn open(source: KeySource, clock: Clock) -> Result<IssuerKeys, Diagnostic> {
        let keys = IssuerKeys::new(source, clock)?;
        #[allow(irrefutable_let_patterns, reason = "without the feature `remote`")]
        if let Reader::Files(files) = &keys.reader {
            let state = files.lock().read_first()?;
            keys.publish(state);
        }
        Ok(keys)
    }

    /// Starts with the keys that an earlier process cached, and caches new ones.
    #[cfg(feature = "remote")]
    pub fn cached_in(mut self, cache: &KeyCache) -> IssuerKeys {
        if let Reader::Remote(remote) = &mut self.reader {
            let keys = Arc::new(remote.use_cache(cache));
            self.state.send_replace(KeyState { keys, ..KeyState::default() });
        }
        self
    }

    /// Returns a receiver of the current state and its changes.
    pub fn state(&self) -> watch::Receiver<KeyState> {
        self.state.subscribe()
    }

    /// Polls the source for as long as the keys are used. `report` receives whether the last poll failed.
    pub fn follow(self: &Arc<Self>, report: impl Fn(bool) + Send + 'static) {
        let keys = Arc::downgrade(self);
        let every = self.interval();
        tokio::spawn(async move {
            while let Some(keys) = keys.upgrade() {
                keys.refresh().await;
                report(keys.state.borrow().failure.is_some());
                drop(keys);
                tokio::time::sleep(every).await;
            }
            report(false);
        });
    }

    /// Returns when the last poll began, if it has ended and the keys are fresh.
    #[cfg(feature = "remote")]
    pub(crate) fn fresh_since(&self) -> Option<Instant> {
        self.polled_at.try_lock().ok()?.filter(|at| at.elapsed() < self.interval())
    }

    /// Polls the source, unless the keys are fresh.
    pub async fn refresh(&self) {
        let mut polled_at = self.polled_at.lock().await;
        if polled_at.is_none_or(|at| at.elapsed() >= self.interval()) {
            self.poll(&mut polled_at).await;
        }
    }

    /// Verifies a token with the current keys.
    ///
    /// # Errors
    /// The token is refused.
    pub(crate) fn verify_now<T>(
        &self,
        verify: impl Fn(&JwtKeys) -> Result<T, JwtRejection>,
    ) -> Result<T, JwtRejection> {
        let keys = self.state.borrow().keys.clone();
        verify(&keys)
    }

    /// Verifies a token. If its key is unknown, polls the source first, because the issuer may have rotated
    /// its keys.
    ///
    /// # Errors
    /// The token is refused.
    pub(crate) async fn verify<T>(
        &self,
        verify: impl Fn(&JwtKeys) -> Result<T, JwtRejection>,
    ) -> Result<T, JwtRejection> {
        match self.verify_now(&verify) {
            Err(JwtRejection::UnknownKey { .. }) if matches!(self.source, KeySource::Url(_)) => {}
            Err(JwtRejection::UnknownKey { .. }) => {
                self.refresh().await;
                return self.verify_now(verify);
            }
            verified => return verified,
        }
        let Ok(_waiting) = self.waiting.try_acquire() else { return self.verify_now(verify) };
        let requested_at = Instant::now();
        let poll = async {
            let mut polled_at = self.polled_at.lock().await;
            // Callers that wait together share one request.
            if polled_at.is_none_or(|at| at < requested_at) {
                tokio::time::sleep_until(polled_at.map_or(requested_at, |at| at + PAUSE)).await;
                self.poll(&mut polled_at).await;
            }
        };
        let _ = tokio::time::timeout(WAIT_MAX, poll).await;
        self.verify_now(verify)
    }

    /// Returns why the source cannot be read, if that may be the reason for `why`.
    pub(crate) fn cause_of(&self, why: &JwtRejection) -> Option<Diagnostic> {
        self.state.borrow().failure.clone().filter(|_| matches!(why, JwtRejection::UnknownKey { .. }))
    }

    fn interval(&self) -> Duration {
        match &self.source {
            KeySource::Files { .. } => FILE_POLL_INTERVAL,
            KeySource::Url(url) => duration(url.refresh).max(PAUSE),
        }
    }

    async fn poll(&self, polled_at: &mut Option<Instant>) {
        *polled_at = Some(Instant::now());
        let state = match &self.reader {
            Reader::Files(files) => {
                let files = files.clone();
                let Ok(state) = tokio::task::spawn_blocking(move || files.lock().read()).await else {
                    return;
                };
                state
            }
            #[cfg(feature = "remote")]
            Reader::Remote(remote) => match remote.fetch().await {
                Ok(keys) => KeyState::of(keys, &self.source),
                Err(why) => KeyState { failure: Some(why), ..self.state.borrow().clone() },
            },
        };
        self.publish(state);
    }

    /// Puts a state in force, and logs what changed.
    fn publish(&self, state: KeyState) {
        let last = self.state.borrow().clone();
        let source = self.source.to_string();
        for why in state.ignored.iter().filter(|why| !last.ignored.contains(why)) {
            tracing::warn!(code = %why.code, %why, "a file among the keys of tokens is ignored");
        }
        let count = state.keys.keys().len();
        match &state.failure {
            Some(why) if last.failure.as_ref() != Some(why) => {
                tracing::error!(code = %why.code, %why, hint = why.hint, source, keys_in_force = count,
                    "cannot read the keys of tokens");
            }
            None if last.failure.is_some() => tracing::info!(source, "the keys of tokens can be read again"),
            _ => {}
        }
        let fingerprints =
            |state: &KeyState| Vec::from_iter(state.keys.keys().iter().map(|key| key.fingerprint()));
        let has_changed = fingerprints(&last) != fingerprints(&state);
        if has_changed {
            tracing::info!(source, keys = count, "read the keys of tokens");
        }
        self.state.send_if_modified(|known| {
            *known = state;
            has_changed
        });
    }
}

impl KeyState {
    /// Returns the state of a source that could be read.
    fn of(keys: JwtKeys, source: &dyn fmt::Display) -> KeyState {
        let failure = keys.keys().is_empty().then(|| {
            Diagnostic::new(error_code::CONFIGURATION, "there is no key to check tokens with, so all are refused")
                .fact("in", source)
                .hint("publish the issuer's public keys there; for a key of your own: certus jwt keys KEY > keys.json")
        });
        KeyState { keys: Arc::new(keys), failure, ignored: Vec::new() }
    }
}

/// Reads the keys of `spec` once, as a listener does when it starts.
///
/// # Errors
/// The listener would not start.
#[doc(hidden)]
pub async fn read_once(spec: &BearerSpec, clock: Clock) -> Result<KeyState, Diagnostic> {
    match IssuerKeys::new(KeySource::of(spec), clock)?.reader {
        Reader::Files(files) => files.lock().read_first(),
        #[cfg(feature = "remote")]
        Reader::Remote(remote) => Ok(KeyState::of(remote.fetch().await?, &spec.keys.display())),
    }
}

/// Reads the key files of `spec` once. Blocks.
///
/// # Errors
/// The listener would not start.
#[doc(hidden)]
pub fn read_files(spec: &BearerSpec) -> Result<KeyState, Diagnostic> {
    KeyFiles::new(spec.keys.clone(), spec.shared_secret).read_first()
}
