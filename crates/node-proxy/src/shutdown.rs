//! Signals that close connections: those of the whole proxy, of one listener or peer, or those accepted until
//! now.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A client that connects at least this often would find a closed port before another process can open it.
const FREQUENT: Duration = Duration::from_millis(500);

/// Tells connections and accept loops when to end.
#[derive(Clone)]
pub(crate) struct ShutdownSignal {
    /// No new connections; open ones end once they are idle.
    pub(crate) closing: CancellationToken,
    /// Every connection ends now.
    pub(crate) ending: CancellationToken,
    pub(crate) tasks: TaskTracker,
    /// How long a connection must be idle before it is closed.
    pub(crate) idle_time: Duration,
    pub(crate) reprieve: Option<Arc<Reprieve>>,
}

/// Takes back a request to close idle connections, which a token cannot do. It ends when the listener closes.
pub(crate) struct Reprieve {
    is_granted: AtomicBool,
    closing: CancellationToken,
}

impl Reprieve {
    pub(crate) fn holds(&self) -> bool {
        self.is_granted.load(Ordering::Relaxed) && !self.closing.is_cancelled()
    }
}

impl ShutdownSignal {
    pub(crate) fn new(idle_time: Duration) -> ShutdownSignal {
        let closing = CancellationToken::new();
        let ending = CancellationToken::new();
        ShutdownSignal { closing, ending, tasks: TaskTracker::new(), idle_time, reprieve: None }
    }

    /// Returns the signal of one listener or peer, which can be shut down before the others.
    pub(crate) fn child(&self) -> ShutdownSignal {
        ShutdownSignal {
            closing: self.closing.child_token(),
            ending: self.ending.child_token(),
            ..self.clone()
        }
    }

    fn for_connections(&self, idle_time: Duration) -> ShutdownSignal {
        ShutdownSignal { closing: self.closing.child_token(), idle_time, ..self.clone() }
    }
}

/// The connections that one listener or peer has accepted. Clones are the same.
#[derive(Clone)]
pub(crate) struct LiveConnections(Arc<Mutex<State>>);

struct State {
    signal: ShutdownSignal,
    live: TaskTracker,
    last_accepted: Option<Instant>,
    has_successor: bool,
}

impl LiveConnections {
    /// Creates an empty set for a listener or peer with this signal.
    pub(crate) fn new(endpoint: &ShutdownSignal) -> LiveConnections {
        let reprieve = Reprieve { is_granted: false.into(), closing: endpoint.closing.clone() };
        let signal = ShutdownSignal {
            reprieve: Some(Arc::new(reprieve)),
            ..endpoint.for_connections(endpoint.idle_time)
        };
        let live = TaskTracker::new();
        LiveConnections(Arc::new(Mutex::new(State {
            signal,
            live,
            last_accepted: None,
            has_successor: false,
        })))
    }

    /// Notes an accepted connection. Returns its signal, and what tracks it while it is open.
    pub(crate) fn accepted(&self) -> (ShutdownSignal, TaskTracker) {
        let mut state = self.0.lock();
        state.last_accepted = Some(Instant::now());
        (state.signal.clone(), state.live.clone())
    }

    /// Asks all open connections to end when they are idle. Later ones get a new signal with `idle_time`.
    pub(crate) fn drain(&self, endpoint: &ShutdownSignal, idle_time: Duration) -> TaskTracker {
        self.set_reprieve(false);
        let mut state = self.0.lock();
        let next =
            ShutdownSignal { reprieve: state.signal.reprieve.clone(), ..endpoint.for_connections(idle_time) };
        let earlier = std::mem::replace(&mut state.signal, next);
        earlier.closing.cancel();
        let live = std::mem::take(&mut state.live);
        live.close();
        live
    }

    /// Sets whether the connections that were asked to end may stay after all.
    pub(crate) fn set_reprieve(&self, is_granted: bool) {
        if let Some(reprieve) = &self.0.lock().signal.reprieve {
            reprieve.is_granted.store(is_granted, Ordering::Relaxed);
        }
    }

    /// Returns true if clients connect so often that a closed port would be noticed.
    pub(crate) fn are_frequent(&self) -> bool {
        self.0.lock().last_accepted.is_some_and(|last| last.elapsed() < FREQUENT)
    }

    /// Notes that another process serves the clients that this one does not accept.
    pub(crate) fn set_successor(&self) {
        self.0.lock().has_successor = true;
    }

    /// Returns true if another process serves the clients that this process does not accept.
    pub(crate) fn has_successor(&self) -> bool {
        self.0.lock().has_successor
    }
}
