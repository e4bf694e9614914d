//! Signals and the service manager, for all daemons.

pub mod allocator;
mod store;

use certus_os::service_manager::{Notify, START_INTERVAL};
use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::listen::sockets::Listening;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval};

pub use store::Store;

/// A signal's meaning for a daemon.
pub enum SignalEvent {
    /// Stop; the signal's name.
    Stop(&'static str),
    /// Read the configuration again.
    Reload,
}

/// The receiver of the daemon's signals, which also reports the daemon's state to the service manager.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    /// True if SIGHUP stops the program, because its terminal was closed, instead of reloading the
    /// configuration.
    stops_with_terminal: bool,
    notify: std::sync::Arc<Notify>,
    store: Store,
}

impl Signals {
    /// Starts to receive signals. Before that, a signal ends the process at once.
    pub fn listen() -> Result<Signals, Diagnostic> {
        let signal_error = |error: std::io::Error| {
            Diagnostic::new(error_code::UNAVAILABLE, "cannot receive signals").fact("the system says", error)
        };
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt()).map_err(signal_error)?,
            terminate: signal(SignalKind::terminate()).map_err(signal_error)?,
            hangup: signal(SignalKind::hangup()).map_err(signal_error)?,
            stops_with_terminal: false,
            notify: std::sync::Arc::new(Notify::from_environment()),
            store: Store::default(),
        })
    }

    /// Starts to receive signals for a program that stops when its terminal is closed, unless nohup(1)
    /// started it.
    pub fn listen_in_terminal() -> Result<Signals, Diagnostic> {
        let stops_with_terminal = !certus_os::system::ignores_hangup();
        Ok(Signals { stops_with_terminal, ..Signals::listen()? })
    }

    /// Starts to receive signals for a daemon whose sockets the service manager may store.
    pub fn listen_with(store: Store) -> Result<Signals, Diagnostic> {
        Ok(Signals { store, ..Signals::listen()? })
    }

    /// Stores these sockets in the service manager, if there is one, for the next process.
    pub fn keep(&mut self, sockets: &[Listening]) {
        if self.keeps() {
            self.store.update(&self.notify, sockets);
        }
    }

    /// Returns true if there is a service manager, which can store sockets.
    pub fn keeps(&self) -> bool {
        self.notify.is_connected()
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> SignalEvent {
        tokio::select! {
            _ = self.interrupt.recv() => SignalEvent::Stop("SIGINT"),
            _ = self.terminate.recv() => SignalEvent::Stop("SIGTERM"),
            _ = self.hangup.recv() => match self.stops_with_terminal {
                true => SignalEvent::Stop("SIGHUP"),
                false => SignalEvent::Reload,
            },
        }
    }

    /// Waits until the daemon must stop. Returns the signal's name. For daemons without a configuration to
    /// reload.
    pub async fn stopped(&mut self) -> &'static str {
        loop {
            match self.next().await {
                SignalEvent::Stop(signal) => return signal,
                SignalEvent::Reload => tracing::info!("SIGHUP: there is no configuration to reload"),
            }
        }
    }

    /// Reports that the daemon has started, with a status text, and starts the watchdog messages.
    pub fn ready(&self, status: &str) {
        self.notify.ready(status);
        let Some(every) = self.notify.watchdog_interval() else { return };
        let notify = self.notify.clone();
        // In the same runtime as the daemon's work: if that hangs, the messages stop.
        tokio::spawn(async move {
            let mut ticks = interval(every);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                notify.watchdog();
            }
        });
    }

    /// Reports that the daemon stops.
    pub fn stopping(&self) {
        self.notify.stopping();
    }

    /// Runs `work`, the daemon's start. Returns `None` if a signal stops the daemon first.
    pub async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let notify = self.notify.clone();
        notify.starting();
        let extend_timeout = async move {
            loop {
                tokio::time::sleep(START_INTERVAL).await;
                notify.starting();
            }
        };
        tokio::select! {
            done = work => Some(done),
            () = extend_timeout => None,
            signal = self.stopped() => {
                tracing::info!(signal, "stopped before the start was complete");
                None
            }
        }
    }
}
