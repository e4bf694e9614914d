//! Autolock: a locked manager waits for its unlock key, and a running manager can change that key.
//!
//! A locked manager has opened only its admin socket, neither its store nor its address. It reports that it
//! is locked, accepts the key, and starts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::{get, post};
use certus_client::files::{IdentityDir, NodeDir, in_shell};
use certus_node::admin::{self, Admin};
use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::key::Passphrase;
use certus_pki::{ClusterName, error_code};
use certus_raft::storage::blocking;
use certus_server_core::keys::key_wrap::WrappedKey;
use certus_server_core::keys::sealing::SealingKey;
use certus_server_core::keys::{KeysError, ManagerDir, StoredKey};
use certus_server_core::state::group::Managers;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::admin_socket::{answer, secret_text};
use crate::error::StartError;

/// The pause after the first wrong key. It doubles with each further one. A mistyped key costs a moment, and
/// guessing through the socket is never faster than the 0.2 s that an attempt on a copy of the file costs.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
/// The longest pause: an operator who finally found the right key must not wait for hours.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long the connections at the admin socket have to finish, before the unlocked manager binds it again.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Loads the cluster key into `dir`. A locked key is decrypted with `passphrase`; without a passphrase, waits
/// until a user sends the unlock key to the admin socket. Returns true if the key was locked.
pub(crate) async fn open_cluster_key(
    dir: &ManagerDir,
    node_dir: &NodeDir,
    passphrase: Option<&Passphrase>,
) -> Result<bool, StartError> {
    let stored = dir.stored_cluster_key().map_err(StartError::Keys)?;
    let autolock = matches!(stored, StoredKey::Locked(_));
    let key = match (stored, passphrase) {
        (StoredKey::Plain(key), None) => key,
        (StoredKey::Plain(key), Some(_)) => {
            info!("the cluster key is not locked: the passphrase was not needed");
            key
        }
        (StoredKey::Locked(wrapped), Some(passphrase)) => {
            let opened = blocking(|| wrapped.open(passphrase));
            opened.map_err(|error| StartError::Keys(KeysError::Lock(error)))?
        }
        (StoredKey::Locked(wrapped), None) => wait_for_key(wrapped, node_dir).await?,
    };
    dir.hold(key);
    Ok(autolock)
}

/// Serves the admin socket until a user sends the right key.
async fn wait_for_key(wrapped: WrappedKey, node_dir: &NodeDir) -> Result<SealingKey, StartError> {
    let (opened, key_received) = oneshot::channel();
    let cluster = wrapped.cluster().clone();
    let locked = locked(&cluster, &node_dir.root().display().to_string());
    let unlock = Arc::new(UnlockState {
        wrapped,
        locked: locked.clone(),
        attempts: tokio::sync::Mutex::default(),
        opened: parking_lot::Mutex::new(Some(opened)),
    });
    let reason = locked.clone();
    let admin = Admin {
        reasons: Arc::new(move || vec![reason.clone()]),
        metrics: Arc::default(),
        refresh: Arc::new(|| {}),
    };
    let router = admin::router(admin).merge(unlock_router(unlock));
    let stop = CancellationToken::new();
    // Stop serving even if the start is cancelled.
    let _stop_on_drop = stop.clone().drop_guard();
    let serving = admin::serve_unix(&node_dir.admin_socket(), router, stop.clone()).await;
    let mut serving = serving.map_err(StartError::Admin)?;
    warn!(explanation = %locked, "the manager waits for its unlock key");
    let Ok(key) = key_received.await else {
        // The socket's task ended, and dropped the sender.
        return Err(StartError::Keys(KeysError::Locked { cluster }));
    };
    stop.cancel();
    if tokio::time::timeout(DRAIN_TIMEOUT, &mut serving).await.is_err() {
        serving.abort();
        let _ = serving.await;
    }
    info!("the manager is unlocked");
    Ok(key)
}

fn locked(cluster: &ClusterName, data_dir: &str) -> Diagnostic {
    Diagnostic::new(error_code::LOCKED, KeysError::Locked { cluster: cluster.clone() }.to_string())
        .compared("the unlock key", "none yet")
        .hint(format!("certus node unlock --data-dir {}", in_shell(data_dir.as_ref())))
}

/// Receives the unlock key.
struct UnlockState {
    wrapped: WrappedKey,
    locked: Diagnostic,
    /// One attempt at a time.
    attempts: tokio::sync::Mutex<Attempts>,
    opened: parking_lot::Mutex<Option<oneshot::Sender<SealingKey>>>,
}

/// The number of wrong keys in a row, and the time of the last one.
#[derive(Default)]
struct Attempts {
    wrong: u32,
    last: Option<Instant>,
}

impl Attempts {
    /// Returns the rest of the pause during which no key is accepted.
    fn pause(&self, now: Instant) -> Option<Duration> {
        let pause = Backoff::new(PAUSE_FIRST, PAUSE_MAX).pause(self.wrong);
        let waited = now.saturating_duration_since(self.last?);
        pause.checked_sub(waited).filter(|left| !left.is_zero())
    }

    fn note_wrong(&mut self, now: Instant) {
        self.wrong = self.wrong.saturating_add(1);
        self.last = Some(now);
    }
}

/// Returns the route `POST /unlock`, whose body is the key. Every other route of an unlocked manager is
/// refused.
fn unlock_router(state: Arc<UnlockState>) -> Router {
    let refusal = state.locked.clone();
    Router::new()
        .route("/unlock", post(unlock))
        .fallback(move || std::future::ready(answer(Err(refusal.clone()))))
        .with_state(state)
}

async fn unlock(State(state): State<Arc<UnlockState>>, body: Bytes) -> Response {
    answer(try_key(&state, body).await)
}

async fn try_key(state: &UnlockState, body: Bytes) -> Result<Value, Diagnostic> {
    let passphrase = Passphrase::new(secret_text(body)?);
    let Ok(mut attempts) = state.attempts.try_lock() else {
        return Err(too_soon("while another one is checked"));
    };
    if let Some(left) = attempts.pause(Instant::now()) {
        let secs = left.as_millis().div_ceil(1000);
        return Err(too_soon(&format!("{secs} s after a wrong key")));
    }
    match blocking(|| state.wrapped.open(&passphrase)) {
        Ok(key) => {
            let opened = state.opened.lock().take();
            // A second request finds the manager unlocked.
            let _ = opened.map(|opened| opened.send(key));
            Ok(json!({ "was_locked": true }))
        }
        Err(error) => {
            attempts.note_wrong(Instant::now());
            let why = error.explain();
            warn!(explanation = %why, wrong = attempts.wrong, "the manager was not unlocked");
            Err(why)
        }
    }
}

fn too_soon(when: &str) -> Diagnostic {
    Diagnostic::new(error_code::RATE_LIMITED, format!("no key is accepted {when}"))
        .hint("try again after that")
}

/// Changes autolock of a running manager.
pub(crate) struct Autolock {
    pub(crate) managers: Arc<Managers>,
    pub(crate) dir: ManagerDir,
    pub(crate) files: IdentityDir,
    /// Held during a change.
    pub(crate) changing: tokio::sync::Mutex<()>,
}

/// Returns the routes `GET /autolock`, `POST /autolock/{on,off,rotate}` with the new unlock key as the body,
/// and `/unlock`, which has no effect on an unlocked manager.
pub(crate) fn router(autolock: Autolock) -> Router {
    let autolock = Arc::new(autolock);
    Router::new()
        .route("/unlock", post(async || answer(Ok(json!({ "was_locked": false })))))
        .route("/autolock", get(status))
        .route("/autolock/{change}", post(change))
        .with_state(autolock)
}

async fn status(State(autolock): State<Arc<Autolock>>) -> Response {
    match autolock.is_on() {
        Ok(on) => answer(Ok(autolock.report(on).await)),
        Err(why) => answer(Err(why)),
    }
}

async fn change(State(autolock): State<Arc<Autolock>>, Path(change): Path<String>, body: Bytes) -> Response {
    answer(autolock.change(&change, body).await)
}

impl Autolock {
    fn is_on(&self) -> Result<bool, Diagnostic> {
        let stored = self.dir.stored_cluster_key()?;
        Ok(matches!(stored, StoredKey::Locked(_)))
    }

    async fn change(&self, change: &str, body: Bytes) -> Result<Value, Diagnostic> {
        let passphrase = Passphrase::new(secret_text(body)?);
        let _one_at_a_time = self.changing.lock().await;
        let lock = match (change, self.is_on()?) {
            ("on", false) | ("rotate", true) => Some(&passphrase),
            ("off", true) => None,
            ("on", true) => {
                return Err(Diagnostic::new(error_code::ALREADY_EXISTS, "autolock is on already")
                    .hint("certus cluster autolock rotate makes a new unlock key"));
            }
            ("off" | "rotate", false) => {
                return Err(Diagnostic::new(error_code::NOT_LOCKED, "autolock is not on")
                    .compared("a cluster key under an unlock key", "a plain one")
                    .hint("certus cluster autolock on"));
            }
            _ => {
                return Err(Diagnostic::new(error_code::BAD_MESSAGE, "autolock can be on, off or rotated"));
            }
        };
        let key = self.dir.cluster_key()?;
        blocking(|| self.dir.write_cluster_key(&self.managers.own.cluster, &key, lock))?;
        // Lock or unlock the manager's TLS key too. If that fails, the next start completes it.
        if let Err(error) = blocking(|| self.files.set_lock(lock.is_some())) {
            warn!(why = %error.explain(), "the manager's TLS key keeps its previous protection until the next start");
        }
        self.dir.set_autolock(lock.is_some());
        warn!(change, manager = %self.managers.own, "autolock was changed at the admin socket");
        Ok(self.report(lock.is_some()).await)
    }

    /// Returns JSON for the commands that says which managers encrypt the cluster key.
    async fn report(&self, autolock: bool) -> Value {
        let poll = self.managers.poll().await.unwrap_or_default();
        let kept = poll.key_storage(&self.managers.own, self.dir.autolock());
        let manager = self.managers.own.to_string();
        json!({ "manager": manager, "autolock": autolock, "in_clear": kept.plain, "lock_unknown": kept.unknown })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i6_each_wrong_key_is_followed_by_a_longer_pause() {
        let now = Instant::now();
        let mut attempts = Attempts::default();
        assert_eq!(attempts.pause(now), None);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            attempts.note_wrong(now);
            pauses.push(attempts.pause(now).unwrap().as_secs());
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(attempts.pause(now + Duration::from_secs(60)), None);
        attempts.wrong = u32::MAX;
        assert_eq!(attempts.pause(now), Some(PAUSE_MAX));
    }
}
