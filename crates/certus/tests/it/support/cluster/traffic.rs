//! Traffic between two workers over every transport, for as long as a test lasts.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use certus_node::system_clock;

use crate::support::cluster::Group;
use crate::support::harness::{DEADLINE, Daemon, answers, port, service, until};

const TRANSPORTS: [&str; 4] = ["tcp", "h2", "ws", "quic"];
/// Between two exchanges over a transport.
const PACE: Duration = Duration::from_millis(100);

/// `web-2` forwards to `web-1`, which forwards to a service.
pub(crate) struct Traffic {
    nodes: [Daemon; 2],
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// The exchanges over each transport.
    exchanges: [AtomicUsize; 4],
    phase: Mutex<String>,
    /// Connections that ended, or were not accepted.
    interruptions: Mutex<Vec<String>>,
}

impl Traffic {
    pub(crate) fn start(group: &Group) -> Traffic {
        let forward = format!("forward: '127.0.0.1:{}'", service());
        let (mut listeners, mut peers, mut entrances) = (String::new(), String::new(), Vec::new());
        for transport in TRANSPORTS {
            let (listener, entrance) = (port(), port());
            let common =
                format!("name: {transport}, transport: {transport}, address: '127.0.0.1:{listener}'");
            listeners += &format!("  - {{{common}, {forward}, allow: [any]}}\n");
            let id = "id: 'spiffe://prod/worker/web-1'";
            peers += &format!("  - {{{common}, {id}, listen: '127.0.0.1:{entrance}'}}\n");
            entrances.push(entrance);
        }
        let configs = [("web-1", format!("listeners:\n{listeners}")), ("web-2", format!("peers:\n{peers}"))];
        let nodes = configs.map(|(id, config)| {
            let (file, token) = (format!("{id}.yaml"), format!("{id}.token"));
            group.world.write(&file, &config);
            group.world.token(&token, &["--id", id]);
            group.start_worker(id, &["--config", &file, "--token-file", &token])
        });
        let shared = Arc::new(Shared::default());
        let thread = |(number, entrance)| {
            let shared = shared.clone();
            std::thread::spawn(move || shared.exchange(number, entrance))
        };
        let threads = entrances.into_iter().enumerate().map(thread).collect();
        let traffic = Traffic { nodes, shared, threads };
        traffic.begin("at first");
        traffic
    }

    /// Waits until data flow over every transport, and calls what follows `phase`.
    #[track_caller]
    pub(crate) fn begin(&self, phase: &str) {
        let counts = || self.shared.exchanges.each_ref().map(|count| count.load(Ordering::Relaxed));
        let before = counts();
        // The first exchange may have begun before.
        let flows = || counts().iter().zip(before).all(|(now, before)| *now >= before + 2);
        let logs = || format!("{phase}\n{}\n{}", self.nodes[0].log(), self.nodes[1].log());
        until("data flow over every transport", flows, logs);
        phase.clone_into(&mut self.shared.phase.lock().unwrap());
    }

    /// Returns what has interrupted the exchanges so far.
    pub(crate) fn interruptions(&self) -> Vec<String> {
        self.shared.interruptions.lock().unwrap().clone()
    }

    /// Stops, and returns the number of exchanges and what interrupted them.
    pub(crate) fn stop(mut self) -> (usize, Vec<String>) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().unwrap();
        }
        let exchanges = self.shared.exchanges.iter().map(|count| count.load(Ordering::Relaxed)).sum();
        (exchanges, std::mem::take(&mut *self.shared.interruptions.lock().unwrap()))
    }
}

/// Stops the threads also if the test fails.
impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    /// Uses one connection until the end, and a new one each time.
    fn exchange(&self, number: usize, entrance: u16) {
        let mut open = connect(entrance);
        while !self.stop.load(Ordering::Relaxed) {
            let phase = self.phase.lock().unwrap().clone();
            let interrupted = |what: &str| {
                let interruption = format!("{}, {phase}: {}: {what}", system_clock()(), TRANSPORTS[number]);
                self.interruptions.lock().unwrap().push(interruption);
            };
            let continues = open.as_mut().is_some_and(answers);
            if !continues {
                interrupted("an open connection ended");
                open = connect(entrance);
            }
            let accepted = connect(entrance).as_mut().is_some_and(answers);
            if !accepted {
                interrupted("a new connection failed");
            }
            self.exchanges[number].fetch_add(usize::from(continues && accepted), Ordering::Relaxed);
            std::thread::sleep(PACE);
        }
    }
}

fn connect(port: u16) -> Option<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(DEADLINE)).ok()?;
    Some(stream)
}
