//! The task that follows a source. Checks it on notifications and periodically, publishes valid new
//! generations, and otherwise keeps the last good one (I9).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_pki::backoff::Backoff;
use certus_pki::{ErrorCode, Explain};
use certus_runtime::boxed;
use certus_tls::Clock;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::sync::CancellationToken;

use super::error::SourceError;
use super::keys::{CheckedSource, OwnKeys};
use super::material::Material;
use super::reader::{SourceReader, TICK, WatchSettings};
use crate::local::development::Development;
use crate::local::env::EnvSource;
use crate::local::ephemeral::Ephemeral;
use crate::local::file::FileSource;
use crate::read::file_watcher::FileWatcher;
#[cfg(feature = "remote")]
use crate::vault::VaultSource;
use certus_runtime::metrics::SourceStatus;

/// A pause in the notifications, after which writers of several files count as finished.
const WRITER_PAUSE: Duration = Duration::from_millis(50);
/// The longest wait for such a pause.
const WRITER_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The waits for a mismatching pair.
const SETTLE: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// A source of key, chain and roots. No `Debug`: it may contain a secret (I7).
#[non_exhaustive]
pub enum Source {
    /// Files, and inline texts that replace them.
    File(FileSource),
    /// Environment variables.
    Env(EnvSource),
    /// A certificate created at the start, in memory only.
    Ephemeral(Ephemeral),
    /// Development certificates in files, created on first use, with one CA for all nodes of a directory.
    Development(Development),
    /// Certificates from Vault or OpenBao.
    #[cfg(feature = "remote")]
    Vault(VaultSource),
}

impl From<FileSource> for Source {
    fn from(source: FileSource) -> Source {
        Source::File(source)
    }
}

impl From<EnvSource> for Source {
    fn from(source: EnvSource) -> Source {
        Source::Env(source)
    }
}

impl From<Ephemeral> for Source {
    fn from(source: Ephemeral) -> Source {
        Source::Ephemeral(source)
    }
}

impl From<Development> for Source {
    fn from(source: Development) -> Source {
        Source::Development(source)
    }
}

impl Source {
    /// Reads the first generation, and follows the source from then on. Waits if key and certificate are
    /// being replaced. Rejects generations whose certificate has a key type that `keys` does not allow.
    ///
    /// # Errors
    /// The first generation is unusable. Later errors are in [`SourceStatus`].
    pub async fn start(self, keys: OwnKeys, clock: Clock) -> Result<Watch, SourceError> {
        let reader = self.reader(&clock).await?;
        start(Arc::new(CheckedSource { reader, keys }), clock).await
    }

    #[cfg_attr(not(feature = "remote"), allow(clippy::unused_async, unused_variables))]
    async fn reader(self, clock: &Clock) -> Result<Arc<dyn SourceReader>, SourceError> {
        Ok(match self {
            Source::File(source) => Arc::new(source),
            Source::Env(source) => Arc::new(source),
            Source::Ephemeral(source) => Arc::new(source),
            Source::Development(source) => {
                source.warn();
                Arc::new(source)
            }
            #[cfg(feature = "remote")]
            Source::Vault(source) => source.reader(clock.clone()).await?,
        })
    }
}

/// A running source. It stops when this is dropped.
pub struct Watch {
    material: watch::Receiver<Arc<Material>>,
    status: watch::Receiver<SourceStatus>,
    reload: Arc<Notify>,
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
    /// The first file that the source reads.
    file: Option<PathBuf>,
}

impl Watch {
    /// Returns the generation in force.
    pub fn current(&self) -> Arc<Material> {
        self.material.borrow().clone()
    }

    /// Waits for the next generation. Returns `None` if the source has stopped.
    pub async fn changed(&mut self) -> Option<Arc<Material>> {
        self.material.changed().await.ok()?;
        Some(self.material.borrow_and_update().clone())
    }

    /// Returns a receiver of the generations, for another task.
    pub fn material(&self) -> watch::Receiver<Arc<Material>> {
        self.material.clone()
    }

    /// Returns a receiver of the status.
    pub fn status(&self) -> watch::Receiver<SourceStatus> {
        self.status.clone()
    }

    /// Checks the source now.
    pub fn reload(&self) {
        self.reload.notify_one();
    }

    /// Returns the trigger to check the source now, for a task that does not hold this value.
    #[doc(hidden)]
    pub fn reload_trigger(&self) -> Arc<Notify> {
        self.reload.clone()
    }

    /// Returns the first file that the source reads. For Vault, that is the bundle that its keeper stores.
    #[doc(hidden)]
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Stops the source, and waits for its task.
    #[boxed]
    pub async fn shutdown(mut self) {
        self.stop.cancel();
        if let Some(task) = self.task.take() {
            // The task has stopped, even if it panicked.
            let _ = task.await;
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

pub(super) async fn start(reader: Arc<dyn SourceReader>, clock: Clock) -> Result<Watch, SourceError> {
    let settings = reader.settings();
    let file = settings.files.first().cloned();
    let (mut watcher, notifications) = FileWatcher::new(settings.files.clone());
    // Before the first read, so that no change is missed.
    let (watcher, watching) = blocking(move || {
        let watching = watcher.update();
        (watcher, watching)
    })
    .await?;
    let now = clock();
    let first = read_settled(&reader, None, &clock, settings.settle).await?.ok_or(SourceError::Ended)?;
    let mut status = SourceStatus::new(now);
    status.not_before = first.pair().map(|pair| pair.leaf().not_before);
    status.not_after = first.pair().map(|pair| pair.leaf().not_after);
    status.watching = watching;
    status.watcher_failures = watcher.failures();
    status.static_source = settings.is_static;
    status.crl_due = first.revocation_lists().and_then(|lists| lists.first_due());
    let (material, material_receiver) = watch::channel(Arc::new(first));
    let (status, status_receiver) = watch::channel(status);
    let reload = Arc::new(Notify::new());
    let stop = CancellationToken::new();
    let mut task = SourceTask {
        reader,
        clock,
        settings,
        material,
        status,
        watcher: Some(watcher),
        problem: None,
        alarm: Alarm::None,
    };
    task.log_warnings();
    task.update_alarm();
    let task = tokio::spawn(task.run(notifications, reload.clone(), stop.clone()));
    Ok(Watch { material: material_receiver, status: status_receiver, reload, stop, task: Some(task), file })
}

struct SourceTask {
    reader: Arc<dyn SourceReader>,
    clock: Clock,
    settings: WatchSettings,
    material: watch::Sender<Arc<Material>>,
    status: watch::Sender<SourceStatus>,
    /// The file watcher. `None` while it is in use on a blocking thread.
    watcher: Option<FileWatcher>,
    /// The last logged problem, to log each once.
    problem: Option<(ErrorCode, String)>,
    alarm: Alarm,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Alarm {
    None,
    ExpiresSoon,
    Expired,
}

impl SourceTask {
    async fn run(
        mut self,
        mut notifications: mpsc::Receiver<()>,
        reload: Arc<Notify>,
        stop: CancellationToken,
    ) {
        let mut checked = (Instant::now(), (self.clock)());
        loop {
            let mut due = false;
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(self.settings.poll.min(TICK)) => {}
                Some(()) = notifications.recv() => {
                    wait_for_pause(&mut notifications).await;
                    due = true;
                }
                () = reload.notified() => {
                    self.reader.refresh();
                    due = true;
                }
            }
            // Check both clocks: the monotonic one pauses while the machine sleeps, and the wall clock can be
            // set.
            let passed = (self.clock)().secs_since(checked.1).unsigned_abs();
            let by_wall_clock = passed >= self.settings.poll.as_secs().max(1);
            if due || checked.0.elapsed() >= self.settings.poll || by_wall_clock {
                checked = (Instant::now(), (self.clock)());
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = self.check() => {}
                }
            }
            self.update_alarm();
        }
    }

    async fn check(&mut self) {
        let Some(mut watcher) = self.watcher.take() else { return };
        let updated = blocking(move || {
            let watching = watcher.update();
            (watcher, watching)
        });
        if let Ok((watcher, watching)) = updated.await {
            let watcher_failures = watcher.failures();
            self.watcher = Some(watcher);
            self.status.send_if_modified(|status| {
                let changed = status.watching != watching || status.watcher_failures != watcher_failures;
                status.watching = watching;
                status.watcher_failures = watcher_failures;
                changed
            });
        }
        let current = self.material.borrow().clone();
        // A problem that existed at the last check is not waited for again.
        let patience = if self.problem.is_none() { self.settings.settle } else { Duration::ZERO };
        match read_settled(&self.reader, Some(&current), &self.clock, patience).await {
            Ok(None) => self.clear_problem(),
            Ok(Some(next)) if next.digest() == current.digest() => self.clear_problem(),
            Ok(Some(next)) => self.accept(next),
            Err(SourceError::Ended) => {}
            Err(error) => self.reject(&error),
        }
    }

    fn accept(&mut self, next: Material) {
        let now = (self.clock)();
        let not_before = next.pair().map(|pair| pair.leaf().not_before);
        let not_after = next.pair().map(|pair| pair.leaf().not_after);
        tracing::info!(generation = %next.digest().short(), not_after = not_after.map(tracing::field::display),
            "new certificates or roots loaded");
        self.problem = None;
        let crl_due = next.revocation_lists().and_then(|lists| lists.first_due());
        self.material.send_replace(Arc::new(next));
        self.status.send_modify(|status| {
            status.generation_read_at = now;
            status.not_before = not_before;
            status.not_after = not_after;
            status.last_failure = None;
            status.crl_due = crl_due;
            status.reloads += 1;
        });
        self.log_warnings();
    }

    fn clear_problem(&mut self) {
        if self.problem.take().is_some() {
            tracing::info!("the source has the certificates in force again");
            self.status.send_modify(|status| status.last_failure = None);
        }
    }

    fn reject(&mut self, error: &SourceError) {
        let why = error.explain();
        let problem = error.problem_id();
        let is_new = self.problem.as_ref() != Some(&problem);
        if is_new {
            let since = self.status.borrow().generation_read_at;
            tracing::error!(code = %why.code, %why, hint = why.hint, read_at = %since,
                "cannot use the new certificates or roots; the last good ones stay in force");
            self.problem = Some(problem);
        }
        self.status.send_modify(|status| {
            status.failures += 1;
            status.refused += u64::from(is_new);
            status.last_failure = Some(why);
        });
    }

    fn log_warnings(&self) {
        for why in self.material.borrow().concerns((self.clock)()) {
            tracing::warn!(code = %why.code, %why, hint = why.hint, "certificates accepted with a warning");
        }
    }

    /// Logs an alarm when a third of the lifetime is left, and again at the expiry.
    fn update_alarm(&mut self) {
        let now = (self.clock)();
        let alarm = self.material.borrow().expires_alarm(now, self.settings.rotates);
        let not_after = self.status.borrow().not_after;
        let level = match (&alarm, not_after) {
            (None, _) => Alarm::None,
            (Some(_), Some(end)) if end < now => Alarm::Expired,
            (Some(_), _) => Alarm::ExpiresSoon,
        };
        if level == self.alarm {
            return;
        }
        self.alarm = level;
        if let Some(why) = &alarm {
            let hint = why.hint.as_deref().unwrap_or_default();
            tracing::warn!(code = %why.code, hint, "{}", why.message);
        }
        self.status.send_modify(|status| status.alarm = alarm);
    }
}

/// When to log that files are being waited for. Usually they match much sooner.
const LOG_AFTER: Duration = Duration::from_secs(1);

/// Reads until the files are unchanged and match each other, at most for `patience`.
async fn read_settled(
    reader: &Arc<dyn SourceReader>,
    current: Option<&Arc<Material>>,
    clock: &Clock,
    patience: Duration,
) -> Result<Option<Material>, SourceError> {
    let mut failures = 0;
    let mut left = patience;
    let mut is_logged = false;
    loop {
        let reader = reader.clone();
        let current = current.cloned();
        let now = clock();
        let read = blocking(move || reader.read(current.as_deref(), now)).await?;
        match read {
            Err(error) if error.may_settle() && !left.is_zero() => {
                if patience - left >= LOG_AFTER && !std::mem::replace(&mut is_logged, true) {
                    let why = error.explain();
                    tracing::info!(code = %why.code, %why, "waiting for files that may still be written");
                }
                failures += 1;
                let wait = SETTLE.pause(failures).min(left);
                tokio::time::sleep(wait).await;
                left -= wait;
            }
            read => return read,
        }
    }
}

/// Waits until there has been no notification for a moment.
async fn wait_for_pause(notifications: &mut mpsc::Receiver<()>) {
    let begun = Instant::now();
    while begun.elapsed() < WRITER_PAUSE_MAX {
        if tokio::time::timeout(WRITER_PAUSE, notifications.recv()).await.is_err() {
            return;
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, SourceError> {
    spawn_blocking(work).await.map_err(|_| SourceError::Ended)
}
