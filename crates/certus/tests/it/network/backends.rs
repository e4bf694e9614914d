//! The oracles of the tests with replicas: services that answer with their name, and refuse a request that comes twice.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::support::harness::{port, until};

static NEXT_REQUEST: AtomicU64 = AtomicU64::new(0);
static SEEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

pub(super) struct Backend {
    pub(super) name: String,
    pub(super) port: u16,
    /// Decides the status of a `GET`.
    pub(super) is_healthy: Arc<AtomicBool>,
    running: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl Backend {
    pub(super) fn new(name: &str) -> Backend {
        let mut backend =
            Backend { name: name.to_owned(), port: port(), is_healthy: Arc::new(true.into()), running: None };
        backend.start();
        backend
    }

    pub(super) fn start(&mut self) {
        let listener = TcpListener::bind(("127.0.0.1", self.port)).unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let (name, is_healthy, stopped) = (self.name.clone(), self.is_healthy.clone(), stop.clone());
        let accepting = std::thread::spawn(move || {
            for stream in
                listener.incoming().map_while(Result::ok).take_while(|_| !stopped.load(Ordering::SeqCst))
            {
                let (name, is_healthy) = (name.clone(), is_healthy.load(Ordering::SeqCst));
                std::thread::spawn(move || answer(&stream, &name, is_healthy));
            }
        });
        self.running = Some((stop, accepting));
    }

    pub(super) fn stop(&mut self) {
        let (stop, accepting) = self.running.take().unwrap();
        stop.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        accepting.join().unwrap();
    }
}

fn answer(mut stream: &TcpStream, name: &str, is_healthy: bool) {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let Some(request) = lines.next() else { return };
    if request == "hold" {
        let _ = stream.write_all(b"!");
        return lines.for_each(drop);
    }
    let answer = if request.starts_with("GET /healthz ") {
        lines.find(String::is_empty);
        format!("HTTP/1.1 {} x\r\nContent-Length: 0\r\n\r\n", if is_healthy { 200 } else { 503 })
    } else if SEEN.lock().unwrap().insert(request) {
        name.to_owned()
    } else {
        "a request came twice".to_owned()
    };
    let _ = stream.write_all(answer.as_bytes());
}

/// Makes one call, and returns who has answered; an empty name if it failed.
pub(super) fn call(port: u16) -> String {
    let mut answer = String::new();
    let request = format!("{}\n", NEXT_REQUEST.fetch_add(1, Ordering::Relaxed));
    let called = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        // Less than the timeout of a handshake, which a call must not wait for.
        stream.set_read_timeout(Some(Duration::from_secs(8)))?;
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut answer)
    });
    called.map_or_else(|_| String::new(), |_| answer)
}

/// Opens a connection on which the service has sent last, and then stays silent.
pub(super) fn hold(port: u16) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(90))).unwrap();
    stream.write_all(b"hold\n").unwrap();
    stream.read_exact(&mut [0]).unwrap();
    stream
}

/// Returns how many of `count` calls each has answered.
pub(super) fn spread(port: u16, count: usize) -> BTreeMap<String, usize> {
    let mut answers = BTreeMap::new();
    (0..count).for_each(|_| *answers.entry(call(port)).or_default() += 1);
    answers
}

/// Returns who has answered any of twelve calls.
pub(super) fn answering(port: u16) -> Vec<String> {
    spread(port, 12).into_keys().collect()
}

/// Waits until exactly `names` answer. No call may fail meanwhile.
#[track_caller]
pub(super) fn until_answering(port: u16, names: &[&str], log: impl Fn() -> String) {
    let is_so = || {
        let answering = answering(port);
        assert!(
            answering.iter().all(|name| !name.is_empty() && !name.contains(' ')),
            "{answering:?}\n{}",
            log()
        );
        answering == names
    };
    until(&format!("{names:?} answer"), is_so, &log);
}
