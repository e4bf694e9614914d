//! Child processes and their CPU time and memory: the benchmark itself in another role, or a third-party
//! server.
//!
//! A child of ours prints the address that it listens on, reads commands from standard input, and exits when
//! that is closed. For other programs the benchmark waits until their port is open.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use super::Failure;

/// The role of a child process; set for children only.
const ROLE: &str = "CERTUS_BENCH_ROLE";

/// A program that runs the children, such as `valgrind --tool=massif`.
const UNDER: &str = "CERTUS_BENCH_UNDER";

/// How long a child may take to exit, so that a profiler can write its results.
const ENDS_WITHIN: Duration = Duration::from_secs(3);

/// Linux reports times in hundredths of a second (`USER_HZ`), whatever the tick of the kernel.
const TICKS: f64 = 100.0;

/// How long another server may take until it listens.
const READY_WITHIN: Duration = Duration::from_secs(10);

/// The role and its arguments, if this process is a child.
pub(crate) fn role() -> Option<Vec<String>> {
    let role = std::env::var(ROLE).ok()?;
    Some(role.split('\t').map(str::to_owned).collect())
}

/// Prints the address of a child, and waits until its standard input is closed.
pub(crate) async fn serve(address: SocketAddr) -> Result<(), Failure> {
    obey(address, |_| Ok(String::new())).await
}

/// The same for a child that executes commands: one line for each command and for each result.
pub(crate) async fn obey(
    address: SocketAddr,
    mut order: impl FnMut(&str) -> Result<String, Failure> + Send + 'static,
) -> Result<(), Failure> {
    println!("{address}");
    let orders = move || {
        for line in std::io::stdin().lines() {
            let answer = order(&line?)?;
            println!("{answer}");
        }
        Ok::<(), Failure>(())
    };
    tokio::task::spawn_blocking(orders).await?
}

/// A running child process; stopped when dropped.
pub(crate) struct Child {
    process: std::process::Child,
    orders: Option<ChildStdin>,
    answers: Option<BufReader<ChildStdout>>,
    pub(crate) address: SocketAddr,
}

impl Child {
    /// Starts this program in another role.
    pub(crate) fn start(role: &[&str]) -> Result<Child, Failure> {
        Child::start_of(&std::env::current_exe()?, role)
    }

    /// The same with a given build of this program.
    pub(crate) fn start_of(program: &Path, role: &[&str]) -> Result<Child, Failure> {
        let under = std::env::var(UNDER).unwrap_or_default();
        let mut words = under.split_whitespace();
        let command = words.next().map(|profiler| {
            let mut command = Command::new(profiler);
            command.args(words).arg(program);
            command
        });
        Child::launch(command.unwrap_or_else(|| Command::new(program)), role)
    }

    /// The same on the first core only, if `taskset` is installed.
    pub(crate) fn pinned(program: &Path, role: &[&str]) -> Result<Child, Failure> {
        Child::launch(on_first_core(program), role)
    }

    fn launch(mut command: Command, role: &[&str]) -> Result<Child, Failure> {
        let mut process = command
            .arg(super::name())
            .env(ROLE, role.join("\t"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        let mut answers = BufReader::new(process.stdout.take().ok_or("the child has no standard output")?);
        answers.read_line(&mut line)?;
        let address =
            line.trim().parse().map_err(|_| format!("unexpected output of {role:?}: `{}`", line.trim()))?;
        let orders = process.stdin.take();
        Ok(Child { process, orders, answers: Some(answers), address })
    }

    /// Starts another server, which must listen on `address`.
    pub(crate) fn program(mut command: Command, address: SocketAddr) -> Result<Child, Failure> {
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let mut child = Child { process, orders: None, answers: None, address };
        let begin = Instant::now();
        while TcpStream::connect(address).is_err() {
            if let Some(ended) = child.process.try_wait()? {
                return Err(format!("{command:?} exited: {ended}").into());
            }
            if begin.elapsed() > READY_WITHIN {
                return Err(format!("{command:?} does not listen on {address}").into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(child)
    }

    /// Starts a program without waiting for a port.
    pub(crate) fn running(process: std::process::Child, address: SocketAddr) -> Child {
        Child { process, orders: None, answers: None, address }
    }

    /// Sends a command and waits for the result.
    pub(crate) fn order(&mut self, order: &str) -> Result<String, Failure> {
        let orders = self.orders.as_mut().ok_or("the child accepts no commands")?;
        writeln!(orders, "{order}")?;
        let answers = self.answers.as_mut().ok_or("the child returns no results")?;
        let mut line = String::new();
        answers.read_line(&mut line)?;
        Ok(line.trim().to_owned())
    }

    /// Asks a program to exit, and waits for it. Some leave processes behind if they are killed.
    pub(crate) fn terminate(&mut self) {
        let process = rustix::process::Pid::from_child(&self.process);
        let _ = rustix::process::kill_process(process, rustix::process::Signal::TERM);
        self.wait();
    }

    /// Waits until it exits, but not for long.
    fn wait(&mut self) {
        let begin = Instant::now();
        while begin.elapsed() < ENDS_WITHIN && matches!(self.process.try_wait(), Ok(None)) {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Its process id.
    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Its user and system time until now, in seconds.
    pub(crate) fn cpu(&self) -> Result<f64, Failure> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.id()))?;
        // proc(5): fields 14 and 15. Counted from the end of the name, which may contain blanks and brackets.
        let fields = stat.rsplit(')').next().unwrap_or_default();
        let mut ticks = 0.0;
        for field in fields.split_whitespace().skip(11).take(2) {
            ticks += field.parse::<f64>()?;
        }
        Ok(ticks / TICKS)
    }

    /// Its peak resident memory, in KiB.
    pub(crate) fn peak(&self) -> Result<f64, Failure> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM")?;
        Ok(line.trim().trim_end_matches("kB").trim().parse()?)
    }

    /// Its proportional set size (PSS), in KiB.
    pub(crate) fn pss(&self) -> Result<f64, Failure> {
        self.rolled_up("Pss:")
    }

    /// The anonymous part of that, in KiB: heap and stacks.
    pub(crate) fn anonymous(&self) -> Result<f64, Failure> {
        self.rolled_up("Pss_Anon:")
    }

    fn rolled_up(&self, what: &str) -> Result<f64, Failure> {
        let rollup = std::fs::read_to_string(format!("/proc/{}/smaps_rollup", self.id()))?;
        let line = rollup.lines().find_map(|line| line.strip_prefix(what)).ok_or("no such line")?;
        Ok(line.trim().trim_end_matches("kB").trim().parse()?)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if self.orders.take().map(drop).is_some() {
            self.wait();
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// `program` on the first core, so that the clients have the others.
pub(crate) fn on_first_core(program: impl AsRef<OsStr>) -> Command {
    if !is_installed("taskset") {
        return Command::new(program);
    }
    let mut command = Command::new("taskset");
    command.args(["-c", "0"]).arg(program);
    command
}

/// Whether a program is installed.
pub(crate) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
}

/// A free port on the loopback interface.
pub(crate) fn free_port() -> Result<SocketAddr, Failure> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}

/// Raises the limit of open files to the maximum, and returns it.
pub(crate) fn many_files() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
