//! After a command has reported a withdrawal, that party gets in by no door until a later command names it and lets it
//! back. This is the property of `ca/tests/life_cycle/withdrawal.rs`, with real processes.
//!
//! The oracle knows only the arguments of commands and the `effects` that they print.

mod doors;

use std::collections::{BTreeMap, BTreeSet};

use certus_testkit::rng::SeededRng;
use serde_json::Value;
use test_requirements::has_program;

use doors::{Party, Stage};

/// A command, and the meaning of its success for the name that it has as an argument.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The party tries its door, and keeps what it gets.
    Enter(Party),
    /// The name gets nothing more, and what it has is refused.
    Revoke(&'static str, &'static str),
    /// The name gets nothing more.
    Close(&'static str, &'static str),
    LetBack(&'static str, &'static str),
    /// Ann adds the rule that admits eve.
    Backdoor,
    Stolen(&'static str),
    /// An admin confirms the last incident.
    Confirm,
    Backup,
    /// All managers are lost, and restored. That changes nothing of what the commands have said.
    Restore {
        are_nodes_late: bool,
    },
}
use Event::*;

const ADD_MACHINES: Event = LetBack("admission_rule machines", doors::MACHINES);
const REVOKE_MACHINES: Event = Revoke("admission_rule machines", "admit remove machines --revoke --yes");
const REMOVE_VM: Event = Revoke("worker/vm-1", "node remove vm-1 --wait --yes");

const EVENTS: [Event; 27] = [
    Enter(Party::Vm),
    Enter(Party::Ann),
    Enter(Party::Bob),
    Enter(Party::Eve),
    Enter(Party::Shop),
    Enter(Party::Printer),
    REMOVE_VM,
    Revoke("worker/vm-1", "cert revoke worker/vm-1 --wait"),
    Revoke("worker/vm-1", "block add worker/vm-1 --wait"),
    LetBack("worker/vm-1", "block remove worker/vm-1"),
    LetBack("worker/vm-1", "token create --id vm-1 --replace"),
    REVOKE_MACHINES,
    Close("admission_rule machines", "admit remove machines"),
    ADD_MACHINES,
    Revoke("workload_rule db", "workload forbid db --wait"),
    LetBack("workload_rule db", doors::WORKLOAD),
    Revoke("client/ann", "cluster operators remove ann"),
    LetBack("client/ann", "block remove client/ann"),
    Revoke("ann@example.org", "block add ann@example.org --wait"),
    LetBack("ann@example.org", "block remove ann@example.org"),
    Revoke("printer.internal", "cert revoke printer.internal --wait"),
    Revoke("account", "cert revoke --account ACCOUNT --wait"),
    Backdoor,
    Stolen("client/ann"),
    Stolen("client/bob"),
    LetBack("client/bob", "block remove client/bob"),
    Confirm,
];

/// What the commands have said: the withdrawn names, each with its incidents. `None` stands for any other command.
#[derive(Default)]
struct Ledger {
    out: BTreeMap<String, BTreeSet<Option<&'static str>>>,
    last_incident: Option<(&'static str, i64)>,
}

struct Walk {
    stage: Stage,
    ledger: Ledger,
}

impl Walk {
    fn new() -> Option<Walk> {
        ["curl", "openssl", "lego"]
            .into_iter()
            .all(has_program)
            .then(|| Walk { stage: Stage::new(), ledger: Ledger::default() })
    }

    fn is_out(&self, party: Party) -> bool {
        party.names().iter().any(|name| self.ledger.out.get(*name).is_some_and(|causes| !causes.is_empty()))
    }

    fn close(&mut self, name: &str, cause: Option<&'static str>) {
        self.ledger.out.entry(name.to_owned()).or_default().insert(cause);
    }

    fn revoke(&mut self, name: &str) {
        self.close(name, None);
        self.stage.withdraw(name);
    }

    /// Runs a command, and notes what it calls withdrawn. Returns true if it succeeded.
    fn command(&mut self, line: &str, incident: Option<&'static str>) -> bool {
        let Some(report) = self.stage.command(line) else { return false };
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        for effect in report["effects"].as_array().into_iter().flatten() {
            for name in effect["names"].as_array().unwrap().iter().map(text) {
                match text(&effect["outcome"]).as_str() {
                    "blocked" => self.revoke(&name),
                    "suspended" if incident.is_some() => {
                        self.close(&format!("{} {name}", text(&effect["subject"])), incident)
                    }
                    _ => {}
                }
            }
        }
        true
    }

    /// Returns true if the event's command succeeded, or its party got in.
    fn step(&mut self, event: Event) -> bool {
        eprintln!("{event:?}");
        let is_done = match event {
            Enter(party) => !self.is_out(party) && self.stage.enter(party),
            Revoke(name, line) => self.command(line, None).then(|| self.revoke(name)).is_some(),
            Close(name, line) => self.command(line, None).then(|| self.close(name, None)).is_some(),
            LetBack(name, line) => self.command(line, None).then(|| self.ledger.out.remove(name)).is_some(),
            Backup => {
                self.stage.back_up();
                true
            }
            Restore { are_nodes_late } => {
                self.stage.restore(are_nodes_late);
                true
            }
            Backdoor => {
                let is_added = self.command(doors::BACKDOOR, None);
                is_added.then(|| self.ledger.out.remove("admission_rule backdoor")).is_some()
            }
            Stolen(name) => {
                let since = crate::support::harness::next_second().secs();
                let line = format!("cluster operators remove {name} --compromised");
                let is_reported = self.command(&line, Some(name));
                if is_reported {
                    self.revoke(name);
                    self.ledger.last_incident = Some((name, since));
                }
                is_reported
            }
            Confirm => self.ledger.last_incident.is_some_and(|(name, since)| {
                let since = certus_pki::UnixTime::from_secs(since);
                let is_confirmed = self.command(&format!("admit confirm --unchanged-since {since}"), None);
                for causes in self.ledger.out.values_mut().filter(|_| is_confirmed) {
                    causes.remove(&Some(name));
                }
                is_confirmed
            }),
        };
        // An admin's new certificate names the printer, and the shop gets a new account.
        self.ledger.out.remove("printer.internal");
        self.ledger.out.remove("account");
        let has_waited = matches!(event, Revoke(_, line) if line.contains("--wait"));
        self.stage.refuses_what_was_withdrawn(has_waited);
        for party in Party::BY_RULE.into_iter().filter(|party| self.is_out(*party)).collect::<Vec<_>>() {
            assert!(!self.stage.tries(party), "{party:?} got in after {event:?}");
        }
        if self.ledger.out.contains_key("workload_rule db") {
            self.stage.socket_is_closed();
        }
        is_done
    }

    #[track_caller]
    fn succeeds(&mut self, events: &[Event]) {
        for event in events {
            assert!(self.step(*event), "{event:?} failed\n{}", self.stage.site.world.everything_said());
        }
    }
}

fn walk(seed: u64, length: usize) {
    eprintln!("seed {seed}");
    let Some(mut walk) = Walk::new() else { return };
    walk.succeeds(
        &[Party::Vm, Party::Ann, Party::Bob, Party::Shop, Party::Printer, Party::Printer].map(Enter),
    );
    let mut rng = SeededRng::new(seed);
    let mut done = 0;
    while done < length {
        done += usize::from(walk.step(EVENTS[rng.below(EVENTS.len() as u64) as usize]));
    }
}

#[test]
fn i10_what_was_withdrawn_stays_out_of_every_door() {
    walk(1, 14);
}

#[test]
#[ignore = "takes ten minutes: .ci/nightly events"]
fn i10_what_was_withdrawn_stays_out_in_long_walks() {
    let first = std::env::var("CERTUS_LIFE_CYCLE_SEED").map_or(2, |seed| seed.parse().unwrap());
    (first..first + 8).for_each(|seed| walk(seed, 30));
}

#[test]
fn a_node_that_was_revoked_with_its_rule_can_be_blocked() {
    let Some(mut walk) = Walk::new() else { return };
    walk.succeeds(&[Enter(Party::Vm), REVOKE_MACHINES, REMOVE_VM, ADD_MACHINES]);
    walk.succeeds(&[LetBack("worker/vm-1", "block remove worker/vm-1"), Enter(Party::Vm)]);
}

#[test]
fn a_confirmation_revives_nothing_of_an_earlier_thief() {
    let Some(mut walk) = Walk::new() else { return };
    walk.succeeds(&[Enter(Party::Ann), Enter(Party::Bob), Backdoor, Enter(Party::Eve), Stolen("client/ann")]);
    let since = certus_pki::UnixTime::from_secs(walk.ledger.last_incident.unwrap().1);
    // Now only the suspension keeps eve out.
    walk.step(LetBack("client/eve", "block remove client/eve"));
    walk.succeeds(&[Stolen("client/bob"), Confirm]);
    assert!(walk.is_out(Party::Eve));
    walk.stage.command(&format!("admit confirm --unchanged-since {since} --incident ann")).unwrap();
    assert!(walk.stage.tries(Party::Eve));
}

#[test]
fn i10_a_restore_lets_nobody_back_in_by_any_door() {
    let Some(mut walk) = Walk::new() else { return };
    walk.succeeds(&[Enter(Party::Ann), Enter(Party::Shop), Enter(Party::Printer), Backup, Enter(Party::Vm)]);
    walk.succeeds(&[
        Revoke("ann@example.org", "block add ann@example.org --wait"),
        Revoke("account", "cert revoke --account ACCOUNT --wait"),
        Revoke("printer.internal", "cert revoke printer.internal --wait"),
        Restore { are_nodes_late: false },
    ]);
    // The backup has neither this worker nor its workload's certificate.
    walk.succeeds(&[Enter(Party::Bob), REVOKE_MACHINES, Restore { are_nodes_late: false }]);
}

#[test]
fn i10_nodes_that_return_after_the_approval_close_the_doors_again() {
    let Some(mut walk) = Walk::new() else { return };
    walk.succeeds(&[Enter(Party::Ann), Backdoor, Enter(Party::Vm), Backup]);
    walk.succeeds(&[
        Stolen("client/ann"),
        Revoke("workload_rule db", "workload forbid db --wait"),
        REMOVE_VM,
    ]);
    walk.succeeds(&[Restore { are_nodes_late: true }, Enter(Party::Bob)]);
    assert!(walk.is_out(Party::Eve) && walk.is_out(Party::Vm));
}
