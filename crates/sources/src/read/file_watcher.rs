//! Notifies of changed files. Watches their directories, and renews the watch if a directory is replaced.
//!
//! This is only an optimisation: polling finds the changes whose events were missed.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use certus_pki::file_mode::DATA_LINK;
use notify::Event;
use notify::event::{EventKind, ModifyKind};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::subscription::{Handler, Subscription};

/// One pending notification is enough, because reading the files finds all changes.
const PENDING_MAX: usize = 1;

/// A watcher of the directories of some files.
pub(crate) struct FileWatcher {
    files: Vec<PathBuf>,
    watched: HashMap<PathBuf, (Option<DirectoryId>, Subscription)>,
    state: Arc<Mutex<WatcherState>>,
    handler: Handler,
    /// How often the watcher could not be created or failed.
    failures: u64,
    is_failure_logged: bool,
}

/// The state shared with the watcher's thread.
#[derive(Default)]
struct WatcherState {
    /// The watched directories.
    dirs: HashSet<PathBuf>,
    /// The relevant file names in them.
    names: HashSet<OsString>,
    /// Directories that were removed or moved, so that the watch no longer belongs to the path.
    replaced: HashSet<PathBuf>,
    /// The error that stopped the watcher.
    failure: Option<String>,
}

/// Identifies a directory. Inode numbers are reused, so the creation time is included.
#[derive(Clone, Copy, PartialEq, Eq)]
struct DirectoryId {
    device: u64,
    inode: u64,
    created: Option<SystemTime>,
}

impl FileWatcher {
    /// Watches for changes to `files`. Without files there are no notifications.
    pub(crate) fn new(files: Vec<PathBuf>) -> (FileWatcher, mpsc::Receiver<()>) {
        let (sender, receiver) = mpsc::channel(PENDING_MAX);
        let files = files.iter().map(|file| std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        let state = Arc::<Mutex<WatcherState>>::default();
        let of_handler = state.clone();
        let handler = Arc::new(move |event: &notify::Result<Event>| {
            if of_handler.lock().is_relevant(event) {
                // A pending notification covers this one.
                let _ = sender.try_send(());
            }
        });
        let file_watcher = FileWatcher {
            files: files.collect(),
            watched: HashMap::new(),
            state,
            handler,
            failures: 0,
            is_failure_logged: false,
        };
        (file_watcher, receiver)
    }

    /// Returns how often the watcher could not be created or failed.
    pub(crate) fn failures(&self) -> u64 {
        self.failures
    }

    /// Updates the watched directories. Returns whether all needed ones are watched. Blocks for a moment.
    ///
    /// Must be called before the files are read, so that no change is missed.
    pub(crate) fn update(&mut self) -> bool {
        if self.files.is_empty() {
            return false;
        }
        let failure = self.state().failure.take();
        if let Some(why) = failure {
            self.failed(&why);
        }
        let wanted = watch_plan(&self.files);
        let replaced = {
            let mut state = self.state();
            state.names = wanted.names;
            state.dirs = wanted.needed.union(&wanted.optional).cloned().collect();
            std::mem::take(&mut state.replaced)
        };
        self.watched.retain(|dir, (id, _)| {
            !replaced.contains(dir)
                && (wanted.needed.contains(dir) || wanted.optional.contains(dir))
                && *id == directory_id(dir)
        });
        for dir in wanted.optional.difference(&wanted.needed) {
            // Optional: polling finds these changes too.
            let _ = self.watch(dir);
        }
        for dir in &wanted.needed {
            if let Err(error) = self.watch(dir) {
                let gone =
                    matches!(error.kind, notify::ErrorKind::PathNotFound) || directory_id(dir).is_none();
                if !gone {
                    self.failed(&format!("{}: {error}", dir.display()));
                }
                return false;
            }
        }
        self.is_failure_logged = false;
        true
    }

    fn watch(&mut self, dir: &Path) -> notify::Result<()> {
        if !self.watched.contains_key(dir) {
            let id = directory_id(dir);
            self.watched.insert(dir.to_owned(), (id, Subscription::new(dir, self.handler.clone())?));
        }
        Ok(())
    }

    /// Records a failure. Logs it once until everything is watched again.
    fn failed(&mut self, why: &str) {
        self.failures += 1;

        self.watched.clear();
        if !self.is_failure_logged {
            self.is_failure_logged = true;
            tracing::warn!(why, "no notifications of file changes; polling instead");
        }
    }

    fn state(&self) -> parking_lot::MutexGuard<'_, WatcherState> {
        self.state.lock()
    }
}

impl WatcherState {
    fn is_relevant(&mut self, event: &notify::Result<Event>) -> bool {
        let event = match event {
            Ok(event) => event,
            Err(error) => {
                self.failure = Some(error.to_string());
                return true;
            }
        };
        let is_gone = matches!(event.kind, EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_)));
        let mut is_relevant = event.paths.is_empty() || event.need_rescan();
        for path in &event.paths {
            let is_dir = self.dirs.contains(path);
            if is_dir && is_gone {
                self.replaced.insert(path.clone());
            }
            is_relevant |= is_dir || path.file_name().is_some_and(|name| self.names.contains(name));
        }
        is_relevant
    }
}

/// The directories to watch.
#[derive(Default)]
struct WatchPlan {
    /// The directories of the files. If one does not exist, its nearest existing parent.
    needed: BTreeSet<PathBuf>,
    /// The parents of the `needed` directories and of symlink targets. Their events show that a directory or
    /// a target was replaced.
    optional: BTreeSet<PathBuf>,
    names: HashSet<OsString>,
}

fn watch_plan(files: &[PathBuf]) -> WatchPlan {
    let mut watch_plan = WatchPlan::default();
    watch_plan.names.insert(DATA_LINK.into());
    for file in files {
        let (Some(parent), Some(name)) = (file.parent(), file.file_name()) else { continue };
        watch_plan.names.insert(name.to_owned());
        // The nearest existing parent, and the name that will appear in it.
        let mut dir = parent;
        while !dir.is_dir()
            && let (Some(above), Some(name)) = (dir.parent(), dir.file_name())
        {
            watch_plan.names.insert(name.to_owned());
            dir = above;
        }
        watch_plan.needed.insert(dir.to_owned());
        if let (Some(above), Some(name)) = (dir.parent(), dir.file_name()) {
            watch_plan.names.insert(name.to_owned());
            watch_plan.optional.insert(above.to_owned());
        }
        if let Ok(target) = fs::canonicalize(file)
            && let (Some(dir), Some(name)) = (target.parent(), target.file_name())
        {
            watch_plan.names.insert(name.to_owned());
            watch_plan.optional.insert(dir.to_owned());
        }
    }
    watch_plan
}

fn directory_id(dir: &Path) -> Option<DirectoryId> {
    let meta = fs::metadata(dir).ok()?;
    Some(DirectoryId { device: meta.dev(), inode: meta.ino(), created: meta.created().ok() })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    type Watching = (FileWatcher, mpsc::Receiver<()>);

    fn watching(file: &Path) -> Watching {
        let (mut watcher, notifications) = FileWatcher::new(vec![file.to_owned()]);
        assert!(watcher.update());
        (watcher, notifications)
    }

    async fn notified((_, notifications): &mut Watching) {
        tokio::time::timeout(Duration::from_secs(30), notifications.recv()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_directory_stays_watched_until_its_last_source_stops() {
        let temp = tempfile::tempdir().unwrap();
        let [one, other] = ["one", "other"].map(|name| temp.path().join(name).join("tls"));
        [&one, &other].into_iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
        let alias = temp.path().join("alias");
        std::os::unix::fs::symlink(&one, &alias).unwrap();
        let [mut stays, stops, by_alias, mut elsewhere] =
            [&one, &one, &alias, &other].map(|dir| watching(&dir.join("tls.crt")));
        drop((stops, by_alias));
        fs::write(one.join("tls.crt"), "new").unwrap();
        notified(&mut stays).await;
        assert!(elsewhere.1.is_empty(), "a file of the same name in another directory has woken a source");
        fs::write(other.join("tls.crt"), "new").unwrap();
        notified(&mut elsewhere).await;
    }

    #[tokio::test]
    async fn a_replaced_directory_is_watched_again_while_another_source_has_not_noticed() {
        let temp = tempfile::tempdir().unwrap();
        let [link, old, new, later] = ["tls", "old", "new", "later"].map(|name| temp.path().join(name));
        [&old, &new].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
        std::os::unix::fs::symlink(&old, &link).unwrap();
        let mut slow = watching(&link.join("tls.crt"));
        std::os::unix::fs::symlink(&new, &later).unwrap();
        fs::rename(later, &link).unwrap();
        notified(&mut slow).await;
        let mut quick = watching(&link.join("tls.key"));
        // The watcher's thread has passed on the earlier events by now.
        while quick.1.try_recv().is_ok() {}
        fs::write(new.join("tls.key"), "new").unwrap();
        notified(&mut quick).await;
    }
}
