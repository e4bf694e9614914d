//! A cluster of several managers, each a process with its own data directory and address.

pub(crate) mod gateway;
pub(crate) mod history;
pub(crate) mod intermittent_workers;
pub(crate) mod issuers;
pub(crate) mod load;
pub(crate) mod refusals;
pub(crate) mod traffic;

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use certus_node::files::IdentityDir;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::harness::{Daemon, Said, World, port, until};

/// Returns whether the longer nightly tests run.
pub(crate) fn at_length() -> bool {
    std::env::var_os("CERTUS_FAULTS").is_some_and(|value| value == "full")
}

/// Returns `short`, or `full` in the nightly run.
pub(crate) fn seconds(short: u64, full: u64) -> Duration {
    Duration::from_secs(if at_length() { full } else { short })
}

/// One manager; `daemon` is `None` while it is stopped.
pub(crate) struct Place {
    pub(crate) id: String,
    pub(crate) address: String,
    pub(crate) daemon: Option<Daemon>,
}

/// The managers of one cluster.
pub(crate) struct Group {
    pub(crate) places: Vec<Place>,
    pub(crate) world: World,
    /// Whether each manager has its own network.
    pub(crate) wrap: Option<fn(&str) -> Vec<String>>,
    /// The binary of managers and workers, if it is not the one under test.
    pub(crate) binary: Option<PathBuf>,
}

impl Group {
    /// Starts three voting managers.
    pub(crate) fn of_three() -> Group {
        Group::of(3, None, &[])
    }

    /// Starts voting managers `m1`, `m2` and so on with `binary`, and `options` for `cluster init`.
    pub(crate) fn of(count: usize, binary: Option<PathBuf>, options: &[&str]) -> Group {
        Group::of_one_by(binary, options).grow_to(count)
    }

    /// Starts three voting managers for which [`World::advance_clock`] works, with `options` for `cluster init`.
    /// Returns `None`, with a message, without a C compiler.
    pub(crate) fn of_three_with_clock(options: &[&str]) -> Option<Group> {
        let mut group = Group::nobody();
        group.world.shift_clock(0).then(|| group.start_first(options).grow_to(3))
    }

    pub(crate) fn grow_to(mut self, count: usize) -> Group {
        for number in 2..=count {
            self.join(&format!("m{number}"));
        }
        self.voters(count);
        self
    }

    /// Starts one manager, `m1`, with `options` for `cluster init`.
    pub(crate) fn of_one(options: &[&str]) -> Group {
        Group::of_one_by(None, options)
    }

    fn of_one_by(binary: Option<PathBuf>, options: &[&str]) -> Group {
        let mut group = Group::nobody();
        group.binary = binary;
        group.start_first(options)
    }

    pub(crate) fn start_first(mut self, options: &[&str]) -> Group {
        self.found(&format!("127.0.0.1:{}", port()), options);
        self.start("m1");
        self
    }

    /// Returns a cluster without managers.
    pub(crate) fn nobody() -> Group {
        Group { places: Vec::new(), world: World::new(), wrap: None, binary: None }
    }

    /// Initialises the cluster at `address`; returns the output.
    pub(crate) fn found(&mut self, address: &str, options: &[&str]) -> Said {
        let init = ["cluster", "init", "--name", "prod", "--id", "m1", "--data-dir", "m1", "--no-start"];
        let init = self.command(&[&init[..], &["--listen", address], options].concat());
        let said = self.world.run_with(init, "").ok();
        self.places.push(Place { id: "m1".to_owned(), address: address.to_owned(), daemon: None });
        said
    }

    /// Returns a command that runs the daemons' binary.
    fn command(&self, words: &[&str]) -> Command {
        let command = self.world.command(words);
        match &self.binary {
            Some(binary) => begun_by(&command, &[binary.into()]),
            None => command,
        }
    }

    /// Returns a command of `id`'s manager, in its network if it has one.
    pub(crate) fn command_of(&self, id: &str, words: &[&str]) -> Command {
        let command = self.command(words);
        let Some(wrap) = self.wrap else { return command };
        let mut before: Vec<OsString> = wrap(id).into_iter().map(OsString::from).collect();
        before.push(command.get_program().to_owned());
        begun_by(&command, &before)
    }

    /// Starts an existing manager, and waits until it is ready.
    pub(crate) fn start(&mut self, id: &str) {
        self.start_with(id, &[]);
        self.ready(id);
    }

    /// Starts it without waiting.
    pub(crate) fn start_with(&mut self, id: &str, options: &[&str]) {
        let words = [&["manager", "start", "--data-dir", id][..], options].concat();
        let command = self.command_of(id, &words);
        let daemon = self.world.daemon_with(command);
        self.place_mut(id).daemon = Some(daemon);
    }

    pub(crate) fn ready(&self, id: &str) {
        self.daemon(id).ready(&self.world.path(id));
    }

    /// Joins a manager at a new loopback port. It may not have a vote yet.
    pub(crate) fn join(&mut self, id: &str) {
        self.join_at(id, &format!("127.0.0.1:{}", port()), &self.addresses(), &[]);
    }

    /// Joins at `address` through `managers`, with `options` for `token create`.
    pub(crate) fn join_at(&mut self, id: &str, address: &str, managers: &str, options: &[&str]) {
        let file = format!("{id}.token");
        let create = ["token", "create", "--role", "manager", "--id", id];
        let said = self.world.run(&[&create[..], options].concat()).ok();
        self.world.write(&file, &said.stdout);
        let words = ["--manager", managers, "manager", "join", "--token-file", &file];
        let words = [&words[..], &["--data-dir", id, "--listen", address, "--id", id]].concat();
        let command = self.command_of(id, &words);
        let daemon = self.world.daemon_with(command);
        self.places.retain(|place| place.id != id);
        let place = Place { id: id.to_owned(), address: address.to_owned(), daemon: Some(daemon) };
        self.places.push(place);
        self.ready(id);
    }

    /// Waits until this many managers vote, and there is a leader.
    #[track_caller]
    pub(crate) fn voters(&self, count: usize) {
        let settled = || {
            let managers = self.listed();
            let voters = managers.iter().filter(|manager| manager["voter"] == true).count();
            voters == count && managers.len() == count && managers.iter().any(|one| one["leader"] == true)
        };
        until("the managers vote", settled, || format!("{:?}\n{}", self.listed(), self.logs()));
    }

    /// Returns the output of `manager list`, or nothing if it fails.
    pub(crate) fn listed(&self) -> Vec<Value> {
        let said = self.world.run(&["manager", "list", "--json"]);
        match said.code {
            0 => said.json()["managers"].as_array().unwrap().clone(),
            _ => Vec::new(),
        }
    }

    /// Waits for a leader and returns it.
    #[track_caller]
    pub(crate) fn leader(&self) -> String {
        let mut leader = None;
        let found = || {
            let managers = self.listed();
            let leads = managers.iter().find(|manager| manager["leader"] == true);
            leader =
                leads.map(|one| one["identity"].as_str().unwrap().rsplit('/').next().unwrap().to_owned());
            leader.is_some()
        };
        until("a manager leads", found, || self.logs());
        leader.unwrap()
    }

    /// Returns a manager that is not the leader.
    pub(crate) fn follower(&self) -> String {
        let leader = self.leader();
        let place = self.places.iter().find(|place| place.id != leader && place.daemon.is_some());
        place.unwrap().id.clone()
    }

    pub(crate) fn place(&self, id: &str) -> &Place {
        self.places.iter().find(|place| place.id == id).unwrap()
    }

    pub(crate) fn place_mut(&mut self, id: &str) -> &mut Place {
        self.places.iter_mut().find(|place| place.id == id).unwrap()
    }

    pub(crate) fn daemon(&self, id: &str) -> &Daemon {
        self.place(id).daemon.as_ref().unwrap()
    }

    /// Returns the process, to be stopped.
    pub(crate) fn take(&mut self, id: &str) -> Daemon {
        self.place_mut(id).daemon.take().unwrap()
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self, id: &str) {
        self.take(id).end_by(Signal::KILL);
    }

    /// Returns every manager's address, for `--manager`.
    pub(crate) fn addresses(&self) -> String {
        self.every_address().join(",")
    }

    pub(crate) fn every_address(&self) -> Vec<String> {
        self.places.iter().map(|place| place.address.clone()).collect()
    }

    /// Returns the logs of the running managers.
    pub(crate) fn logs(&self) -> String {
        let running = self.places.iter().filter_map(|place| Some((&place.id, place.daemon.as_ref()?)));
        running.map(|(id, daemon)| format!("--- {id}\n{}\n", tail(&daemon.log()))).collect()
    }

    /// Returns the operator's identity of the command line.
    pub(crate) fn operator(&self) -> IdentityDir {
        IdentityDir::at(self.world.path("home/certs/cli"))
    }

    /// Starts a worker with its own token that knows every manager.
    pub(crate) fn worker(&self, id: &str) -> Daemon {
        let file = format!("{id}.token");
        self.world.token(&file, &["--id", id]);
        self.start_worker(id, &["--token-file", &file])
    }

    /// Starts a worker that has joined, or joins with `options`, and waits until it is ready.
    pub(crate) fn start_worker(&self, id: &str, options: &[&str]) -> Daemon {
        let addresses = self.addresses();
        let words = ["--manager", &addresses, "worker", "start", "--id", id, "--data-dir", id];
        let node = self.world.daemon_with(self.command(&[&words[..], options].concat()));
        node.ready(&self.world.path(id));
        node
    }

    /// Removes a manager that cannot continue, and joins it again with an empty directory.
    pub(crate) fn rejoin_clean(&mut self, id: &str) {
        let before = self.listed().len();
        self.world.run(&["manager", "remove", id, "--yes"]).ok();
        self.voters(before - 1);
        fs::remove_dir_all(self.world.path(id)).unwrap();
        let address = self.place(id).address.clone();
        self.places.retain(|place| place.id != id);
        self.join_at(id, &address, &self.addresses(), &["--replace"]);
        self.voters(before);
    }

    /// Lets the first operator read at the manager `id`, which has no majority, by the command that its refusal names.
    pub(crate) fn allow_reads(&self, id: &str) {
        let refusal = self
            .world
            .line(&format!("token list --manager {}", self.place(id).address))
            .failed(1, "CT-3305")
            .stderr;
        let operator = refusal.split_once("allow-reads").unwrap().1.split_whitespace().next().unwrap();
        self.world.line(&format!("manager allow-reads {operator} --data-dir {id}")).ok();
    }
}

/// Returns the same command with another program.
fn begun_by(command: &Command, words: &[OsString]) -> Command {
    let mut other = Command::new(&words[0]);
    other.args(&words[1..]).args(command.get_args()).stdin(Stdio::null());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => other.env(name, value),
            None => other.env_remove(name),
        };
    }
    other.current_dir(command.get_current_dir().unwrap());
    other
}

fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}
