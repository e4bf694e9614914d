//! Walks through the events of a cluster's life with real processes. nginx, OpenSSL, curl and lego judge each step.
//!
//! `crates/ca/tests/life_cycle` has all pairs of events in memory. These walks add what only processes show: key files,
//! printed reports, kills and kept connections. `.ci/nightly events` runs every pair here too.

mod programs;
mod verifiers;

use std::fs;

use certus_node::system_clock;
use serde_json::Value;
use test_requirements::no_second_run;

use self::verifiers::{SERVICE, chain_of};
use crate::support::cluster::gateway::Gateway;
use crate::support::cluster::traffic::Traffic;
use crate::support::cluster::{Group, Place};
use crate::support::harness::{Daemon, port, service, until};

const PASSPHRASE: [&str; 2] = ["--passphrase-file", "pass"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    JoinManager,
    ReplaceManager,
    Rotate,
    Finish,
    Undo,
    SetUrl,
    SetKeyType,
    RemoveAdmin,
    Revoke,
    CompromiseManager,
    CompromiseRoot,
    Restore,
    Recover,
}

impl Event {
    fn is_planned(self) -> bool {
        use Event::*;
        matches!(self, JoinManager | ReplaceManager | Rotate | Finish | Undo | SetUrl | SetKeyType)
    }
}

#[test]
fn planned_work_cuts_no_connection_and_invalidates_no_certificate() {
    use Event::{Finish, ReplaceManager, Rotate, SetKeyType, SetUrl, Undo};
    walk(&[Rotate, ReplaceManager, Finish, Undo, SetUrl, SetKeyType]);
}

#[test]
#[ignore = "takes three minutes: .ci/nightly events"]
fn planned_work_outlasts_all_of_the_first_managers() {
    use Event::{Finish, ReplaceManager, Rotate, SetKeyType, SetUrl, Undo};
    walk(&[ReplaceManager, Rotate, ReplaceManager, Finish, ReplaceManager, Undo, SetUrl, SetKeyType]);
}

#[test]
fn i10_what_was_withdrawn_stays_out_through_the_worst_night() {
    use Event::{CompromiseManager, CompromiseRoot, JoinManager, Recover, RemoveAdmin, Restore, Revoke};
    walk(&[
        JoinManager,
        RemoveAdmin,
        Restore,
        Revoke,
        Restore,
        Revoke,
        CompromiseManager,
        CompromiseRoot,
        Recover,
    ]);
}

/// Makes a test for each event, which runs all pairs that begin with it.
macro_rules! every_pair {
    ($($test:ident: $event:ident,)*) => {
        const PAIRED: &[Event] = &[$(Event::$event),*];
        $(
            #[test]
            #[ignore = "takes five to ten minutes: .ci/nightly events"]
            fn $test() {
                let pairs = PAIRED.iter().map(|second| [Event::$event, *second]);
                let failed: Vec<_> = pairs.filter(|pair| std::panic::catch_unwind(|| walk(pair)).is_err()).collect();
                assert!(failed.is_empty(), "{failed:?}");
            }
        )*
    };
}

every_pair! {
    every_event_ends_well_after_a_join: JoinManager,
    every_event_ends_well_after_a_replaced_manager: ReplaceManager,
    every_event_ends_well_after_a_begun_rotation: Rotate,
    every_event_ends_well_after_a_finished_rotation: Finish,
    every_event_ends_well_after_an_undone_rotation: Undo,
    every_event_ends_well_after_a_removed_admin: RemoveAdmin,
    every_event_ends_well_after_a_revocation: Revoke,
    every_event_ends_well_after_a_compromised_manager: CompromiseManager,
    every_event_ends_well_after_a_compromised_root: CompromiseRoot,
    every_event_ends_well_after_a_restore: Restore,
    every_event_ends_well_after_a_recovery: Recover,
}

/// Runs the events, and asks the judges after each. Only a compromise may interrupt the traffic between two workers.
/// If all events are planned, an nginx whose reload takes four seconds must refuse no request.
fn walk(events: &[Event]) {
    no_second_run("a walk through the life cycle");
    if !["nginx", "openssl", "curl", "lego"].into_iter().all(test_requirements::has_program) {
        return;
    }
    let mut stage = Stage::new();
    let traffic = Traffic::start(&stage.group);
    stage.gateway =
        events.iter().all(|event| event.is_planned()).then(|| Gateway::start(&stage.group, "sleep 4"));
    stage.judge();
    for (number, event) in events.iter().enumerate() {
        eprintln!("{}: event {number} of {events:?}", system_clock()());
        traffic.begin(&format!("{event:?}"));
        stage.run(*event);
        stage.judge();
    }
    stage.gateway.take().into_iter().for_each(Gateway::require_no_refusal);
    traffic.begin("at the end");
    let (_, mut interruptions) = traffic.stop();
    interruptions.retain(|interruption| !interruption.contains("CompromiseManager"));
    // No chain leads from a stolen root to the new one, so two nodes cannot connect while only one has the new root.
    interruptions.retain(|one| !(one.contains("CompromiseRoot") && one.ends_with("a new connection failed")));
    assert_eq!(interruptions, Vec::<String>::new(), "{}", stage.group.logs());
}

/// Three managers, of which the first has the port for other programs and is removed next.
struct Stage {
    gateway: Option<Gateway>,
    group: Group,
    /// The address of that port.
    public: String,
    /// The options of lego that bind its account to a token.
    binding: String,
    /// A worker whose listener accepts every node, and the port of that listener.
    door: (Daemon, u16),
    /// Copies of the chains that other programs must accept.
    valid: Vec<String>,
    /// The files of the clients that nodes must refuse, without their extension.
    withdrawn: Vec<String>,
    /// The clients whose issuers the backup lacks, and those whose issuers a restore has lost.
    later: Vec<String>,
    unknown: Vec<String>,
    /// The manager that made the backup, and whether a rotation was unfinished then.
    backup: Option<(Place, bool)>,
    is_rotating: bool,
    /// The number of names that were given out.
    names: usize,
}

impl Stage {
    fn new() -> Stage {
        let mut group = Group::nobody();
        let [listen, public] = [port(), port()].map(|port| format!("127.0.0.1:{port}"));
        group.found(&listen, &["--url", &format!("http://{public}")]);
        group.start_with("m1", &["--public-listen", &public]);
        group.ready("m1");
        let (world, listener) = (&group.world, port());
        world.write("pass", "correct horse\n");
        world.run(&["cluster", "bundle", "--output", "ca.crt"]).ok();
        let keys =
            format!("transport: tcp, address: '127.0.0.1:{listener}', forward: '127.0.0.1:{}'", service());
        world.write("door.yaml", &format!("listeners: [{{{keys}, allow: [any]}}]\n"));
        world.token("door.token", &["--id", "door"]);
        let door =
            (group.start_worker("door", &["--config", "door.yaml", "--token-file", "door.token"]), listener);
        let [valid, withdrawn, later, unknown] = Default::default();
        let mut stage = Stage {
            gateway: None,
            group,
            public,
            binding: String::new(),
            door,
            valid,
            withdrawn,
            later,
            unknown,
            backup: None,
            is_rotating: false,
            names: 1,
        };
        stage.order_first_certificate();
        stage.grow(3);
        stage
    }

    fn run(&mut self, event: Event) {
        if self.backup.is_none() {
            self.back_up();
        }
        match event {
            Event::JoinManager => {
                self.grow(self.group.places.len() + 1);
                let client = self.client_of(self.group.places.len() - 1, "later");
                self.later.push(client);
            }
            Event::ReplaceManager => {
                self.grow(self.group.places.len() + 1);
                self.remove_first(&[]);
            }
            Event::Rotate => {
                self.finish();
                self.rotate();
            }
            Event::Finish => {
                self.rotate();
                self.finish();
            }
            Event::Undo => {
                self.rotate();
                let undo = ["cluster", "root", "rotate", "--undo"];
                // The public port renews after a rotation, which would make the dry run differ from the command.
                let plan =
                    || self.group.world.run(&[&undo[..], &["--dry-run", "--json"]].concat()).ok().json();
                let is_old =
                    |effect: &Value| effect["subject"] == "manager_port" && effect["outcome"] == "unchanged";
                let has_renewed = || !plan()["effects"].as_array().unwrap().iter().any(is_old);
                until("the port has renewed", has_renewed, || plan().to_string());
                self.until_programs_have_renewed();
                self.reported(&undo);
                self.is_rotating = false;
            }
            Event::SetUrl => self
                .replace_issuers(&format!("--url http://{}", self.public.replace("127.0.0.1", "localhost"))),
            Event::SetKeyType => self.replace_issuers("--key-type p384"),
            Event::RemoveAdmin => self.remove_admin(),
            Event::Revoke => self.revoke(),
            Event::CompromiseManager => self.compromise_manager(),
            Event::CompromiseRoot => {
                let effects = self.reported(&["cluster", "root", "rotate", "--compromised", "--yes"]);
                (self.backup, self.is_rotating) = (None, false);
                self.follow(&effects, ("verifier", "replaces_root"), "certus cluster bundle", "");
                self.renew_refused_service(&effects);
            }
            Event::Restore => self.restore(),
            Event::Recover => {
                self.grow(3);
                self.until_lists_are_copied();
                let id = self.lose_all_but(&self.group.places.last().unwrap().id.clone());
                self.reported(&["cluster", "recover", "--data-dir", &id, "--yes"]);
                self.start_first();
            }
        }
    }

    /// Runs a command after its dry run, which must report the same effects. Returns them.
    #[track_caller]
    fn reported(&self, words: &[&str]) -> Value {
        let effects =
            |more: &[&str]| self.group.world.run(&[words, more].concat()).ok().json()["effects"].clone();
        let (planned, done) = (effects(&["--json", "--dry-run"]), effects(&["--json"]));
        assert!(planned == done && done[0].is_object(), "{words:?}: {planned:#}\nbut then: {done:#}");
        done
    }

    /// Runs the command with this beginning that an effect has as its remedy, with `time` for the word TIME.
    #[track_caller]
    fn follow(&self, effects: &Value, which: (&str, &str), beginning: &str, time: &str) {
        let remedy = effect(effects, which)["remedy"].as_str().unwrap();
        let command = remedy[remedy.find(beginning).unwrap()..].split(',').next().unwrap();
        let command = command.replace("TIME", time);
        self.group.world.run(&command.split(' ').skip(1).collect::<Vec<_>>()).ok();
    }

    fn name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    /// Joins managers, without a port for other programs.
    fn grow(&mut self, count: usize) {
        while self.group.places.len() < count {
            let (id, address) = (self.name("m"), format!("127.0.0.1:{}", port()));
            let (world, managers, token) = (&self.group.world, self.group.addresses(), format!("{id}.token"));
            world.write(
                &token,
                &world.run(&["token", "create", "--role", "manager", "--id", &id]).ok().stdout,
            );
            let join = ["--manager", &managers, "manager", "join", "--token-file", &token, "--id", &id];
            let options = ["--data-dir", &id, "--listen", &address, "--public-listen", "off"];
            let daemon = Some(world.daemon(&[&join[..], &options].concat()));
            self.group.places.push(Place { id: id.clone(), address, daemon });
            self.call_with_new_certificates(self.group.places.len() - 1);
            self.group.ready(&id);
        }
        self.group.voters(self.group.places.len());
    }

    /// Removes the first manager. The next one is killed, and comes back with the port.
    fn remove_first(&mut self, options: &[&str]) -> Value {
        let id = self.group.places[0].id.clone();
        let other = self.group.places[1].address.clone();
        // A manager that has just joined is about to renew with its own issuer, which changes the effects.
        let plan =
            || self.group.world.line(&format!("--manager {other} manager remove {id} --dry-run")).stdout;
        until(
            "the other managers have certificates of their own",
            || !plan().contains("managers: renew"),
            plan,
        );
        let effects =
            self.reported(&[&["--manager", &other, "manager", "remove", &id, "--yes"], options].concat());
        self.group.places.remove(0);
        self.backup.take_if(|(manager, _)| manager.id == id);
        self.group.kill(&self.group.places[0].id.clone());
        self.start_first();
        effects
    }

    fn start_first(&mut self) {
        let id = self.group.places[0].id.clone();
        self.group.start_with(&id, &["--public-listen", &self.public]);
        self.group.ready(&id);
    }

    /// A recovery keeps what the remaining manager knows, and the list of a new issuer takes a second to reach it.
    fn until_lists_are_copied(&self) {
        let cas = |place: Option<&Place>| {
            let crl = ["--manager", &place.unwrap().address, "cluster", "crl", "--json"];
            let lists = self.group.world.run(&crl).ok().json()["lists"].clone();
            Vec::from_iter(lists.as_array().unwrap().iter().map(|list| list["key_hash"].clone()))
        };
        let signed = cas(self.group.places.first());
        let is_copied = || {
            let copied = cas(self.group.places.last());
            signed.iter().all(|ca| copied.contains(ca))
        };
        until("the last manager has all lists", is_copied, || self.group.logs());
    }

    /// Kills all managers, and keeps only the place of one.
    fn lose_all_but(&mut self, id: &str) -> String {
        for place in 0..self.group.places.len() {
            self.group.kill(&self.group.places[place].id.clone());
        }
        self.group.places.retain(|place| place.id == id);
        id.to_owned()
    }

    /// Begins a rotation, unless one is unfinished.
    fn rotate(&mut self) {
        if !std::mem::replace(&mut self.is_rotating, true) {
            effect(&self.reported(&["cluster", "root", "rotate"]), ("service", "below_former_root"));
        }
    }

    /// Finishes an unfinished rotation. It waits until the service has renewed.
    fn finish(&mut self) {
        if !std::mem::take(&mut self.is_rotating) {
            return;
        }
        let world = &self.group.world;
        let roots = || world.run(&["cluster", "bundle"]).ok().stdout.matches("BEGIN CERTIFICATE").count();
        if world.run(&["cluster", "root", "rotate", "--finish", "--json"]).ok().json()["step"] == "waiting" {
            assert_eq!(roots(), 2);
            self.renew_service();
        }
        until("the rotation finishes", || roots() == 1, || self.group.logs());
    }

    /// An admin who is removed has made a token to come back with.
    fn remove_admin(&mut self) {
        let (id, world) = (self.name("ann"), &self.group.world);
        let url = format!("certus://{}", self.group.places[0].address);
        let admin = ["token", "create", "--role", "client", "--grant", "admin"];
        world.write("ann.token", &world.run(&[&admin[..], &["--id", &id]].concat()).ok().stdout);
        world.run(&["--home", &id, "login", &url, "--token-file", "ann.token"]).ok();
        world.write("back.token", &world.run(&[&["--home", &id][..], &admin].concat()).ok().stdout);
        let client = self.copy_client(&format!("{id}/certs/cli/client"), &id);
        assert!(self.nodes_accept(&client), "{}", self.door.0.log());
        effect(&self.reported(&["cluster", "operators", "remove", &id]), ("token", "closed"));
        let back = world.run(&["--home", &format!("{id}-back"), "login", &url, "--token-file", "back.token"]);
        assert!(back.code == 1 && back.stderr.contains("revoked"), "{}", back.stderr);
        self.withdrawn.push(client);
    }

    /// Has a worker join at the manager in this place, and stops it. Returns its id, which names a copy of its files.
    fn client_of(&mut self, place: usize, prefix: &str) -> String {
        let (id, world) = (self.name(prefix), &self.group.world);
        world.token("client.token", &["--id", &id]);
        let start = ["worker", "start", "--id", &id, "--data-dir", &id, "--token-file", "client.token"];
        let worker = world.daemon(&[&["--manager", &self.group.places[place].address][..], &start].concat());
        worker.ready(&world.path(&id));
        assert_eq!(worker.end(), 0);
        self.copy_client(chain_of(&id).trim_end_matches(".crt"), &id);
        until("nodes accept it", || self.nodes_accept(&id), || self.door.0.log());
        id
    }

    /// A successful `--wait` means that nodes refuse the certificate. Other programs follow.
    fn revoke(&mut self) {
        let client = self.client_of(0, "stolen");
        self.reported(&["cert", "revoke", &client, "--reason", "key-compromise", "--wait"]);
        assert!(!self.nodes_accept(&client), "{}", self.door.0.log());
        self.until_programs_refuse(&client);
        self.withdrawn.push(client);
    }

    /// The first manager has signed for the service and for a worker. The thief has the worker's key too.
    fn compromise_manager(&mut self) {
        let before = system_clock()();
        self.grow(3);
        self.renew_service();
        let client = self.client_of(0, "thief");
        // The intrusion begins after earlier confirmations and before its report. Otherwise they might be the intruder's.
        until("a second has begun", || system_clock()() > before, String::new);
        let began = system_clock()().to_string();
        let effects = self.remove_first(&["--compromised"]);
        let confirm =
            |stage: &Stage| stage.follow(&effects, ("account", "suspended"), "certus acme confirm", &began);
        let refuse = || self.unknown.iter().chain([&client]).all(|client| !self.nodes_accept(client));
        until("nodes refuse its issuers, and those that a restore has lost", refuse, || self.door.0.log());
        self.withdrawn.append(&mut self.unknown);
        assert!(
            effect(&effects, ("worker", "listed"))["names"]
                .as_array()
                .unwrap()
                .contains(&client.clone().into())
        );
        self.reported(&["node", "remove", &client, "--yes"]);
        if effects.to_string().contains("needs_new_root") {
            confirm(self);
            self.renew_service();
            self.rotate();
            self.finish();
        } else {
            let is_refused = || self.lego("renew").1.contains("suspended");
            until("the account is suspended", is_refused, || self.lego("renew").1);
            confirm(self);
        }
        if effects.to_string().contains("--output ca.crt") {
            self.group.world.run(&["cluster", "bundle", "--output", "ca.crt", "--force"]).ok();
        }
        self.renew_refused_service(&effects);
        self.until_programs_refuse(&client);
        self.withdrawn.push(client);
    }

    /// Follows the remedy for a service that is refused. Earlier certificates need not be valid any more.
    #[track_caller]
    fn renew_refused_service(&mut self, effects: &Value) {
        let refused = effect(effects, ("service", "distrusted"));
        assert!(refused["names"][0] == SERVICE && refused["remedy"].is_string(), "{refused}");
        self.valid.clear();
        self.renew_service();
    }

    fn back_up(&mut self) {
        self.later.clear();
        let Place { id, address, .. } = self.group.places.last().unwrap();
        let backup = ["cluster", "backup", "backup", "--force", "--data-dir", id];
        self.group.world.run(&[&backup[..], &PASSPHRASE].concat()).ok();
        self.backup =
            Some((Place { id: id.clone(), address: address.clone(), daemon: None }, self.is_rotating));
    }

    /// Loses all managers. Each restore uses the same backup, for as long as its manager and its root are trusted.
    fn restore(&mut self) {
        let (Place { id, address, .. }, is_rotating) = self.backup.as_ref().unwrap();
        let (id, place) = (id.clone(), Place { id: id.clone(), address: address.clone(), daemon: None });
        self.is_rotating = *is_rotating;
        self.lose_all_but("");
        self.group.places.push(place);
        fs::remove_dir_all(self.group.world.path(&id)).unwrap();
        self.reported(&[&["cluster", "restore", "backup", "--data-dir", &id][..], &PASSPHRASE].concat());
        self.start_first();
        let world = &self.group.world;
        if world.run(&["node", "list"]).code != 0 {
            world.run(&["cluster", "operators", "create", "--data-dir", &id, "--force"]).ok();
        }
        let approve = || world.run(&["approve", "--restored", "--yes"]);
        for worker in ["door", "web-1", "web-2"] {
            let renews =
                || approve().code == 0 && world.run(&["cert", "rotate", "--data-dir", worker]).code == 0;
            until("each worker renews", renews, || approve().stderr + &self.group.logs());
        }
        self.unknown.append(&mut self.later);
        assert!(self.unknown.iter().all(|client| self.nodes_accept(client)), "{}", self.door.0.log());
        // The lists of later issuers and roots are lost.
        self.valid.clear();
        self.renew_service();
    }
}

/// The effect with this subject and outcome.
#[track_caller]
fn effect<'a>(effects: &'a Value, (subject, outcome): (&str, &str)) -> &'a Value {
    let is_it = |effect: &&Value| effect["subject"] == subject && effect["outcome"] == outcome;
    effects
        .as_array()
        .unwrap()
        .iter()
        .find(is_it)
        .unwrap_or_else(|| panic!("no {subject} {outcome}: {effects:#}"))
}
