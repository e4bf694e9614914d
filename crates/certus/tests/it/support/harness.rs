//! Runs the binary: commands, daemons that are awaited, and a plain service to proxy.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use certus_pki::Lifetime;
use serde_json::Value;
pub(crate) use test_requirements::port;
use test_requirements::{Bounded, invariant, skipped, takes_access_back};

use test_requirements::isolation;

/// Longer than anything takes on a busy machine; waiting usually ends much earlier.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// The limit for one command. Some wait for a minute on purpose.
const COMMAND_MAX: Duration = Duration::from_secs(300);

/// The port that a manager without `--public-listen` opens in the place of 7444. With 0, the system chooses one.
pub(crate) const PUBLIC_PORT: &str = "CERTUS_TEST_PUBLIC_PORT";

/// The words of the commands that take access back.
const WITHDRAWALS: [&str; 6] = ["block", "revoke", "remove", "forbid", "--compromised", "--emergency"];

/// The output and exit code of a command.
pub(crate) struct Said {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Said {
    /// Checks that the command succeeded.
    #[track_caller]
    pub(crate) fn ok(self) -> Said {
        assert_eq!(self.code, 0, "stdout: {}\nstderr: {}", self.stdout, self.stderr);
        self
    }

    /// Checks that the command failed with this exit code and error code.
    #[track_caller]
    pub(crate) fn failed(self, exit: i32, code: &str) -> Said {
        let first = self.stderr.lines().find(|line| line.starts_with("error ")).unwrap_or_default();
        invariant!(
            self.code != 0 || exit == 0,
            "it was not refused\nstdout: {}\nstderr: {}",
            self.stdout,
            self.stderr
        );
        let right = self.code == exit && first.starts_with(&format!("error {code}:"));
        assert!(right, "exit {}\nstdout: {}\nstderr: {}", self.code, self.stdout, self.stderr);
        self
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {}", self.stdout))
    }
}

/// A test's own directory and user, with all output.
pub(crate) struct World {
    dir: tempfile::TempDir,
    said: Mutex<String>,
    /// The data directory of each daemon that was started.
    daemons: Mutex<Vec<String>>,
    /// Variables for every command.
    environment: Vec<(&'static str, PathBuf)>,
}

impl World {
    pub(crate) fn new() -> World {
        isolation::wait_for_turn();
        let dir = tempfile::Builder::new().prefix("certus-cli-").tempdir().unwrap();
        World { dir, said: Mutex::default(), daemons: Mutex::default(), environment: Vec::new() }
    }

    /// Returns a world in which [`World::advance_clock`] works. Returns `None`, with a message, without a C compiler.
    pub(crate) fn with_clock() -> Option<World> {
        let mut world = World::new();
        world.shift_clock(0).then_some(world)
    }

    /// Moves the clock of all later commands by `secs`. Returns false, with a message, without a C compiler.
    pub(crate) fn shift_clock(&mut self, secs: i64) -> bool {
        let Some(library) = preloaded(self, "shift", SHIFT) else { return false };
        fs::write(self.path("clock"), secs.to_ne_bytes()).unwrap();
        self.environment = vec![("LD_PRELOAD", library), ("TEST_CLOCK_SHIFT", self.path("clock"))];
        true
    }

    /// Moves the clock forward by a time such as `2h`, also for the daemons that were started since
    /// [`World::shift_clock`]. Their timers are monotonic, so an idle daemon may need 30 s to notice it.
    ///
    /// Stop a group of managers first: a leader takes the jump for a fault of its own clock, and steps down.
    pub(crate) fn advance_clock(&self, time: &str) {
        // The file must not be truncated, because running processes have it mapped.
        let file = File::options().read(true).write(true).open(self.path("clock")).unwrap();
        let mut shift = [0; 8];
        file.read_exact_at(&mut shift, 0).unwrap();
        let shift = i64::from_ne_bytes(shift) + i64::from(time.parse::<Lifetime>().unwrap().secs());
        file.write_all_at(&shift.to_ne_bytes(), 0).unwrap();
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Writes a file that only this user may read, as keys and tokens must be.
    pub(crate) fn write_secret(&self, name: &str, text: &str) -> PathBuf {
        let path = self.write(name, text);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    }

    /// Writes a script that can be executed at once. Another process does it, as in [`World::copy_binary`].
    pub(crate) fn write_program(&self, name: &str, text: &str) -> PathBuf {
        let write = self.command_of("sh".as_ref(), &["-c", r#"cat >"$0" && chmod 755 "$0""#, name]);
        self.run_with(write, text).ok();
        self.path(name)
    }

    /// Runs a Python script with `port` as its argument, and waits until it listens there.
    pub(crate) fn python_server(&self, name: &str, script: &str, port: u16) -> OtherServer {
        self.write(name, script);
        let log = self.path(&format!("{name}.log"));
        let mut command = Command::new("python3");
        command.args([name, &port.to_string()]).current_dir(self.dir.path()).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(File::create(&log).unwrap());
        let server = OtherServer(command.spawn().unwrap());
        let listens = || TcpStream::connect(("127.0.0.1", port)).is_ok();
        until("the server listens", listens, || fs::read_to_string(&log).unwrap());
        server
    }

    /// Returns the binary with its own home, and without this user's environment.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        self.command_of(Path::new(env!("CARGO_BIN_EXE_certus")), words)
    }

    /// The same with a copy of the binary.
    pub(crate) fn command_of(&self, program: &Path, words: &[&str]) -> Command {
        let mut command = Command::new(program);
        for name in ["CERTUS_MANAGER", "CERTUS_LOG", "CERTUS_TOKEN", "CERTUS_PASSPHRASE", "NO_COLOR"] {
            command.env_remove(name);
        }
        command.env("HOME", self.path("user")).env("CERTUS_HOME", self.path("home"));
        command.env(PUBLIC_PORT, "0").envs(self.environment.iter().cloned());
        words.iter().for_each(|words| note_withdrawal(words));
        command.env("USER", "ann").args(words).current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    /// Copies the binary, for another user or another place. Another process does it: while this one has the file open
    /// for writing, a program that another test starts inherits that, and the copy cannot be executed yet.
    pub(crate) fn copy_binary(&self, to: &Path) {
        let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_certus")).arg(to).bounded_status().unwrap();
        assert!(copied.success());
    }

    /// Sets a variable for every later command.
    pub(crate) fn set_variable(&mut self, name: &'static str, value: impl Into<PathBuf>) {
        self.environment.push((name, value.into()));
    }

    /// Runs a command whose words are separated by spaces.
    pub(crate) fn line(&self, line: &str) -> Said {
        self.run(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Runs a script that stops at its first failure.
    pub(crate) fn shell(&self, script: &str) -> Said {
        self.run_with(self.command_of("bash".as_ref(), &["-ec", script]), "")
    }

    /// Starts a daemon whose words are separated by spaces, and waits until it is ready.
    pub(crate) fn start(&self, data_dir: &str, line: &str) -> Daemon {
        let daemon =
            self.daemon(&line.split_whitespace().chain(["--data-dir", data_dir]).collect::<Vec<_>>());
        daemon.ready(&self.path(data_dir));
        daemon
    }

    /// Runs a command until it exits.
    pub(crate) fn run(&self, words: &[&str]) -> Said {
        self.run_with(self.command(words), "")
    }

    /// Runs a prepared command until it exits, with `input` on its standard input.
    pub(crate) fn run_with(&self, mut command: Command, input: &str) -> Said {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let (pid, input) = (rustix::process::Pid::from_child(&child), input.to_owned());
        let (sender, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            // A command that does not read its input may exit before the input is written.
            let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
            let _ = sender.send(child.wait_with_output().unwrap());
        });
        let Ok(output) = ended.recv_timeout(COMMAND_MAX) else {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            panic!("never ended: {command:?}");
        };
        let said = Said {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        };
        self.said.lock().unwrap().push_str(&said.stderr);
        said
    }

    /// Starts a daemon; its output goes to a file.
    pub(crate) fn daemon(&self, words: &[&str]) -> Daemon {
        self.daemon_with(self.command(words))
    }

    pub(crate) fn daemon_with(&self, mut command: Command) -> Daemon {
        let data_dir = command.get_args().skip_while(|word| *word != "--data-dir").nth(1).unwrap_or_default();
        let number = {
            let mut daemons = self.daemons.lock().unwrap();
            daemons.push(data_dir.to_string_lossy().into_owned());
            daemons.len() - 1
        };
        let (out, log) =
            (self.path(&format!("daemon-{number}.out")), self.path(&format!("daemon-{number}.log")));
        command.stdout(File::create(&out).unwrap()).stderr(File::create(&log).unwrap());
        Daemon { child: command.spawn().unwrap(), out, log }
    }

    /// Starts a daemon with the output that `command` sets; [`Daemon::log`] is then empty.
    pub(crate) fn daemon_logging_elsewhere(&self, mut command: Command) -> Daemon {
        let nothing = self.write("no-log", "");
        Daemon { child: command.spawn().unwrap(), out: nothing.clone(), log: nothing }
    }

    /// Returns everything on standard error so far.
    pub(crate) fn everything_said(&self) -> String {
        let mut said = self.said.lock().unwrap().clone();
        for number in 0..self.daemons.lock().unwrap().len() {
            for kind in ["out", "log"] {
                said.push_str(&fs::read_to_string(self.path(&format!("daemon-{number}.{kind}"))).unwrap());
            }
        }
        said
    }

    /// Returns the data directory and the log of each daemon that was started.
    pub(crate) fn logs_by_data_dir(&self) -> Vec<(String, String)> {
        let log = |number| fs::read_to_string(self.path(&format!("daemon-{number}.log"))).unwrap();
        self.daemons.lock().unwrap().iter().cloned().zip((0..).map(log)).collect()
    }

    /// Initialises a cluster `prod` in `m1` and runs its manager.
    pub(crate) fn manager(&self) -> Daemon {
        let listen = format!("127.0.0.1:{}", port());
        self.run(&[
            "cluster",
            "init",
            "--name",
            "prod",
            "--data-dir",
            "m1",
            "--listen",
            &listen,
            "--no-start",
        ])
        .ok();
        let manager = self.daemon(&["manager", "start", "--data-dir", "m1"]);
        manager.ready(&self.path("m1"));
        manager
    }

    /// Returns the address of the manager.
    pub(crate) fn manager_address(&self) -> String {
        let known = fs::read_to_string(self.path("home").join("clusters.json")).unwrap();
        let known: Value = serde_json::from_str(&known).unwrap();
        known["clusters"][0]["managers"][0].as_str().unwrap().to_owned()
    }

    /// Creates a token in a file.
    pub(crate) fn token(&self, name: &str, options: &[&str]) -> String {
        let said = self.run(&[&["token", "create"], options].concat()).ok();
        assert_eq!((said.stdout.len(), said.stdout.trim_end().len()), (65, 64), "{}", said.stdout);
        self.write(name, &said.stdout);
        said.stdout.trim_end().to_owned()
    }
}

/// If a command takes access back, marks the rest of the test, so that it gets no second run.
pub(crate) fn note_withdrawal(command: &str) {
    if command.split_whitespace().any(|word| WITHDRAWALS.contains(&word)) {
        takes_access_back();
    }
}

/// A server of another program, killed on drop.
pub(crate) struct OtherServer(Child);

impl Drop for OtherServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A running daemon, killed on drop.
pub(crate) struct Daemon {
    child: Child,
    out: PathBuf,
    log: PathBuf,
}

impl Daemon {
    /// Waits until the daemon is ready.
    #[track_caller]
    pub(crate) fn ready(&self, data_dir: &Path) {
        let is_ready = || ask(data_dir, "/ready").starts_with("HTTP/1.1 200");
        until("the daemon is ready", is_ready, || self.log());
    }

    /// Waits until the log contains `text`. A daemon may log an event after others have seen its effect.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) {
        until(&format!("a log line with {text:?}"), || self.log().contains(text), || self.log());
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap()
    }

    /// Waits until the process ends by itself, and returns its output.
    pub(crate) fn out_at_end(self) -> String {
        let out = self.out.clone();
        assert_eq!(self.ended(), 0);
        fs::read_to_string(out).unwrap()
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(&self.child)
    }

    /// Returns the log file, which also remains after the daemon has stopped.
    pub(crate) fn log_path(&self) -> &Path {
        &self.log
    }

    pub(crate) fn out(&self) -> String {
        fs::read_to_string(&self.out).unwrap()
    }

    /// Stops the daemon and waits for its exit code.
    #[track_caller]
    pub(crate) fn end(self) -> i32 {
        self.end_by(rustix::process::Signal::TERM)
    }

    #[track_caller]
    pub(crate) fn end_by(self, signal: rustix::process::Signal) -> i32 {
        self.signal(signal);
        self.ended()
    }

    /// Sends a signal that the daemon may survive. After `STOP`, waits until all its threads have stopped.
    #[track_caller]
    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        use rustix::process::{Signal, WaitId, WaitIdOptions, kill_process, waitid};
        kill_process(self.pid(), signal).unwrap();
        if signal == Signal::STOP {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(self.pid()), options).unwrap();
        }
    }

    /// Copies a directory of the running daemon, as a snapshot of its machine would. The daemon is paused meanwhile,
    /// because `cp` fails if a file is renamed while it copies.
    #[track_caller]
    pub(crate) fn snapshot(&self, from: &Path, to: &Path) {
        use rustix::process::Signal;
        self.signal(Signal::STOP);
        let copied = Command::new("cp").arg("-a").args([from, to]).bounded_output().unwrap();
        self.signal(Signal::CONT);
        assert!(copied.status.success(), "{}", String::from_utf8_lossy(&copied.stderr));
    }

    /// Waits until the daemon exits by itself.
    #[track_caller]
    pub(crate) fn ended(mut self) -> i32 {
        let status = std::cell::Cell::new(None::<ExitStatus>);
        let child = std::cell::RefCell::new(&mut self.child);
        let look = || {
            status.set(child.borrow_mut().try_wait().unwrap());
            status.get().is_some()
        };
        let log = fs::read_to_string(&self.log);
        until("the daemon ends", look, || log.unwrap_or_default());
        status.get().and_then(|status| status.code()).unwrap_or(-1)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // A process writes its coverage data only if it exits by itself.
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() && matches!(self.child.try_wait(), Ok(None)) {
            let pid = rustix::process::Pid::from_child(&self.child);
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            let limit = std::time::Instant::now() + std::time::Duration::from_secs(2);
            while matches!(self.child.try_wait(), Ok(None)) && std::time::Instant::now() < limit {
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A library that moves the clock by the seconds in the file `TEST_CLOCK_SHIFT`.
pub(crate) const SHIFT: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static volatile long *shift;
__attribute__((constructor)) static void find(void) {
    const char *path = getenv("TEST_CLOCK_SHIFT");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *seen = mmap(0, sizeof(long), PROT_READ, MAP_SHARED, file, 0);
    if (seen != MAP_FAILED) shift = seen;
    close(file);
}
int clock_gettime(clockid_t id, struct timespec *at) {
    int failed = syscall(SYS_clock_gettime, id, at);
    if (!failed && id == CLOCK_REALTIME && shift) at->tv_sec += *shift;
    return failed;
}
time_t time(time_t *out) {
    struct timespec at;
    clock_gettime(CLOCK_REALTIME, &at);
    if (out) *out = at.tv_sec;
    return at.tv_sec;
}
"#;

/// Builds a small C library for `LD_PRELOAD`. Returns `None`, with a message, if it cannot be built.
pub(crate) fn preloaded(world: &World, name: &str, source: &str) -> Option<PathBuf> {
    let (source, made) = (world.write(&format!("{name}.c"), source), world.path(&format!("{name}.so")));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&made).arg(source).stderr(Stdio::null());
    if compiler.bounded_status().is_ok_and(|status| status.success()) {
        return Some(made);
    }
    skipped("no C compiler (cc) builds what stands between a process and its system");
    None
}

/// Returns the reply of a daemon's admin socket.
pub(crate) fn ask(data_dir: &Path, path: &str) -> String {
    let Ok(mut stream) = UnixStream::connect(data_dir.join("admin.sock")) else { return String::new() };
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let _ = write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    let mut answer = String::new();
    let _ = stream.read_to_string(&mut answer);
    answer
}

/// Waits until a condition is true. Looks less often the longer it waits, because many conditions run a command.
#[track_caller]
pub(crate) fn until(what: &str, mut so: impl FnMut() -> bool, otherwise: impl FnOnce() -> String) {
    let start = Instant::now();
    while !so() {
        assert!(start.elapsed() < DEADLINE, "never came: {what}\n{}", otherwise());
        std::thread::sleep(
            (start.elapsed() / 8).clamp(Duration::from_millis(10), Duration::from_millis(250)),
        );
    }
}

/// Makes the running worker `id` renew its certificate, and waits until it has.
#[track_caller]
pub(crate) fn rotate(world: &World, worker: &Daemon, id: &str) {
    let renewals = || worker.log().matches("renewed with a new key").count();
    let before = renewals();
    world.run(&["cert", "rotate", id]).ok();
    until("the worker renews", || renewals() > before, || worker.log());
}

/// Starts a plain HTTP service that answers `hello`, and runs as long as the test process.
pub(crate) fn service() -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || serve(stream));
        }
    });
    port
}

fn serve(mut stream: TcpStream) {
    let mut asked = Vec::new();
    let mut byte = [0];
    while matches!(stream.read(&mut byte), Ok(1)) {
        asked.push(byte[0]);
        if asked.ends_with(b"\r\n\r\n") {
            asked.clear();
            if stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello").is_err() {
                return;
            }
        }
    }
}

/// Opens a connection for repeated requests.
pub(crate) fn open(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream
}

/// Returns whether the service answers on a new connection. A revoked node may have stopped.
pub(crate) fn is_reached(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok_and(|mut stream| answers(&mut stream))
}

/// Returns whether the service answers on this connection.
pub(crate) fn answers(stream: &mut TcpStream) -> bool {
    let expected = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
    let mut answer = vec![0; expected.len()];
    if stream.read_timeout().is_ok_and(|limit| limit.is_none()) {
        let _ = stream.set_read_timeout(Some(DEADLINE));
    }
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n").is_ok()
        && stream.read_exact(&mut answer).is_ok()
        && answer == expected.as_bytes()
}

/// Waits for a second in which nothing has happened yet, and returns it.
pub(crate) fn next_second() -> certus_pki::UnixTime {
    let now = certus_node::system_clock();
    let next = now().plus(certus_pki::Lifetime::from_secs(1));
    until("the next second", || now() >= next, String::new);
    next
}
