//! The one watcher of a process. It has a thread and an inotify instance for as long as any directory is watched.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use notify::{Config, Event, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher};
use parking_lot::Mutex;

/// Called on the watcher's thread with the events of a directory. After an error, the subscriber must subscribe again.
pub(super) type Handler = Arc<dyn Fn(&notify::Result<Event>) + Send + Sync>;

static CURRENT: Mutex<Weak<Shared>> = Mutex::new(Weak::new());

struct Shared {
    /// Locked before `routes`. Its calls wait for the watcher's thread, so `routes` must not be locked during them.
    watcher: Mutex<RecommendedWatcher>,
    routes: Arc<Mutex<Routes>>,
}

#[derive(Default)]
struct Routes {
    handlers: HashMap<PathBuf, Vec<Handler>>,
    has_failed: bool,
}

/// A watch of one directory. It ends when this is dropped.
pub(super) struct Subscription {
    shared: Arc<Shared>,
    dir: PathBuf,
    handler: Handler,
}

impl Subscription {
    /// Watches the directory that is at `dir` now, also for earlier subscribers to that path.
    pub(super) fn new(dir: &Path, handler: Handler) -> notify::Result<Subscription> {
        let subscription = Subscription { shared: Shared::current()?, dir: dir.to_owned(), handler };
        let mut watcher = subscription.shared.watcher.lock();
        let handler = subscription.handler.clone();
        subscription.shared.routes.lock().handlers.entry(dir.to_owned()).or_default().push(handler);
        let watched = watcher.watch(dir, RecursiveMode::NonRecursive);
        drop(watcher);
        watched.map(|()| subscription)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut watcher = self.shared.watcher.lock();
        let mut routes = self.shared.routes.lock();
        let handlers = routes.handlers.entry(self.dir.clone()).or_default();
        handlers.retain(|handler| !Arc::ptr_eq(handler, &self.handler));
        if handlers.is_empty() {
            routes.handlers.remove(&self.dir);
            drop(routes);
            // Fails if the system removed the watch with the directory.
            let _ = watcher.unwatch(&self.dir);
        }
    }
}

impl Shared {
    fn current() -> notify::Result<Arc<Shared>> {
        let mut current = CURRENT.lock();
        if let Some(shared) = current.upgrade().filter(|shared| !shared.routes.lock().has_failed) {
            return Ok(shared);
        }
        let routes = Arc::<Mutex<Routes>>::default();
        let of_thread = routes.clone();
        // Without the events of reads, which every poll would cause.
        let config = Config::default().with_event_kinds(EventKindMask::CORE | EventKindMask::ACCESS_CLOSE);
        let watcher = RecommendedWatcher::new(move |event| of_thread.lock().dispatch(&event), config)?;
        let shared = Arc::new(Shared { watcher: Mutex::new(watcher), routes });
        *current = Arc::downgrade(&shared);
        Ok(shared)
    }
}

impl Routes {
    fn dispatch(&mut self, result: &notify::Result<Event>) {
        self.has_failed |= result.is_err();
        match result {
            Ok(event) if !event.paths.is_empty() && !event.need_rescan() => {
                let dirs = event.paths.iter().flat_map(|path| path.ancestors().take(2));
                dirs.filter_map(|dir| self.handlers.get(dir)).flatten().for_each(|handler| handler(result));
            }
            _ => self.handlers.values().flatten().for_each(|handler| handler(result)),
        }
    }
}
