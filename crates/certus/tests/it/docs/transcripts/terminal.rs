//! A shell in namespaces of its own, where the ports, host names and paths of the manual are free.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use regex_lite::Regex;
use test_requirements::{Bounded, has_program, skipped};

use crate::support::harness::{DEADLINE, World, note_withdrawal};

/// When the first process ends, the kernel ends all others in the namespace.
const NAMESPACES: [&str; 7] =
    ["--map-root-user", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// What a command has printed on both streams, and its exit code.
pub(super) struct Said {
    pub(super) code: i32,
    pub(super) text: String,
}

pub(super) struct Terminal {
    shell: Child,
    /// The exit code of each command.
    codes: Receiver<String>,
    /// The number of commands so far. Each has its own output file, because a daemon keeps writing to it.
    typed: usize,
    world: World,
}

impl Terminal {
    /// Opens a terminal in which the host names of a page resolve. Returns `None`, with a message, without namespaces.
    pub(super) fn open(page: &str) -> Option<Terminal> {
        if !["unshare", "ip", "mount", "pkill", "curl", "python3"].into_iter().all(has_program) {
            return None;
        }
        if !Command::new("unshare").args(NAMESPACES).arg("true").bounded_output().unwrap().status.success() {
            skipped("user namespaces are not available");
            return None;
        }
        // sshd changes between users, and a user namespace has only one.
        let needs_root = page.contains("<!-- needs root -->");
        if needs_root && !(test_requirements::is_root("sshd") && test_requirements::has_linux_calls("sshd")) {
            return None;
        }
        let world = World::new();
        world.write("hosts", &hosts(page));
        world.write("functions.sh", include_str!("functions.sh"));
        let mut command = Command::new("unshare");
        command.args(&NAMESPACES[usize::from(needs_root)..]).args([
            "bash",
            "-ec",
            include_str!("machine.sh"),
            env!("CARGO_BIN_EXE_certus"),
        ]);
        command
            .env_clear()
            .envs(std::env::vars().filter(|(name, _)| name == "PATH" || name.starts_with("LLVM_")));
        command.envs(needs_root.then_some(("AS_ROOT", "1")));
        command.current_dir(world.path("")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        let (sender, codes) = channel();
        let lines = BufReader::new(shell.stdout.take().unwrap()).lines().map_while(Result::ok);
        std::thread::spawn(move || lines.map(|line| sender.send(line)).all(|sent| sent.is_ok()));
        let mut terminal = Terminal { shell, codes, typed: 0, world };
        terminal.prepare("source /run/test/functions.sh");
        Some(terminal)
    }

    /// Runs a command. If it starts a node in the background, waits until that is ready.
    pub(super) fn run(&mut self, command: &str) -> Said {
        let wait = if command.ends_with('&') { readiness(command) } else { String::new() };
        self.source(&format!("{command}\n{wait}"))
    }

    /// Starts a daemon, as in another terminal.
    pub(super) fn start(&mut self, command: &str) -> Said {
        self.source(&format!("{command} &\ndisown\n{}", readiness(command)))
    }

    /// Runs a script in which every command must succeed.
    pub(super) fn prepare(&mut self, script: &str) {
        let said = self.source(&format!("failed=0; trap 'failed=1' ERR\n{script}\ntrap - ERR; ((!failed))"));
        assert_eq!(said.code, 0, "{script}\n{}", said.text);
    }

    /// Writes the file that `$BLOCK` names.
    pub(super) fn keep_block(&self, text: &str) {
        self.world.write("block", &format!("{text}\n"));
    }

    /// Returns what the last command has printed by now.
    pub(super) fn last_output(&self) -> Said {
        let bytes = fs::read(self.world.path(&format!("{}.out", self.typed))).unwrap_or_default();
        Said { code: 0, text: String::from_utf8_lossy(&bytes).into_owned() }
    }

    fn source(&mut self, script: &str) -> Said {
        note_withdrawal(script);
        self.typed += 1;
        self.world.write("typed.sh", script);
        let line =
            format!("source /run/test/typed.sh </dev/null >/run/test/{}.out 2>&1; echo $?\n", self.typed);
        self.shell.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
        let Ok(code) = self.codes.recv_timeout(DEADLINE * 2) else {
            panic!("never ended: {script}\n{}", self.last_output().text);
        };
        Said { code: code.parse().unwrap(), ..self.last_output() }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

/// Returns the command that waits for the node that `command` starts, if it has a data directory.
fn readiness(command: &str) -> String {
    let data_dir = Regex::new(r"--data-dir (\S+)").unwrap().captures(command);
    data_dir.map_or_else(String::new, |found| format!("ready {}", &found[1]))
}

/// Returns `/etc/hosts`. Managers have an address each, because all of them listen on port 7443.
fn hosts(page: &str) -> String {
    let mut lines: Vec<String> =
        (1..=5).map(|number| format!("10.0.0.{number} m{number}.internal\n")).collect();
    for name in Regex::new(r"[a-z0-9][a-z0-9.-]*\.internal\b").unwrap().find_iter(page) {
        let ending = format!(" {}\n", name.as_str());
        if !lines.iter().any(|line| line.ends_with(&ending)) {
            lines.push(format!("10.0.0.20{ending}"));
        }
    }
    format!("127.0.0.1 localhost laptop\n{}", lines.concat())
}
