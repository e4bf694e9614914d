//! One property for all kinds: after a command has reported a withdrawal, that party gets in by no door until a later
//! command names it and lets it back.
//!
//! Each event is a command as an operator types it. The oracle is the [`Ledger`], which knows only the arguments and the
//! reports of commands, and what was on each party's [disk](Disks). Few parties share many
//! events, so that withdrawals meet holders in every state.

mod company;
mod disks;
mod doors;
mod events;
mod ledger;
mod restore;

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::world::{World, mix};
use crate::{Checked, Variant, is_full, seed, shortest};
use disks::Disks;
use doors::Door;
use events::Event;
use ledger::Ledger;

/// The number of sequences and of their events: usually, and in a full run.
const SEQUENCES: [(u64, usize); 2] = [(300, 24), (6_000, 60)];

#[test]
fn i10_what_was_withdrawn_stays_out() {
    test_requirements::no_second_run("the property of withdrawals");
    let (count, length) = SEQUENCES[usize::from(is_full())];
    let start = Cluster::new(seed());
    let seen = Mutex::new(BTreeSet::new());
    let failures = Mutex::new(BTreeSet::new());
    crate::on_all_cores(count as usize, |job| {
        let events = events::generate(mix(mix(seed()) ^ job as u64), length);
        match start.run(&events) {
            Ok(end) => seen.lock().unwrap().extend(end.seen),
            Err(why) if failures.lock().unwrap().len() < crate::PRINTED_MAX => {
                let (events, why) = shortest(events, why, |rest| start.run(rest).map(drop));
                failures.lock().unwrap().insert(format!("\nseed {}, {events:?}\n    {why}", seed()));
            }
            Err(_) => {}
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "sequences fail:{}", String::from_iter(failures));
    let seen = seen.into_inner().unwrap();
    let missing: Vec<_> = events::KINDS
        .iter()
        .chain(&doors::KINDS)
        .chain(&company::STATES)
        .filter(|kind| !seen.contains(**kind))
        .collect();
    assert!(missing.is_empty(), "no sequence had a successful {missing:?}");
}

/// The product's tables, the doors that the parties know of, and what the commands have reported.
#[derive(Clone)]
struct Cluster {
    world: World,
    doors: Vec<Door>,
    disks: Disks,
    ledger: Ledger,
    company: company::Company,
    /// The certificates that rules have given.
    by_rule: BTreeSet<certus_pki::CertId>,
    /// The kinds of events that succeeded, and of doors that were open.
    seen: BTreeSet<String>,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        let world = World::initialised(seed, Variant::Plain).unwrap();
        let mut cluster = Cluster {
            world,
            doors: doors::of_rules(),
            disks: Disks::default(),
            ledger: Ledger::default(),
            company: company::Company::default(),
            by_rule: BTreeSet::new(),
            seen: BTreeSet::new(),
        };
        (0..events::NODES.len())
            .filter(|n| events::NODES[*n].rule.is_some())
            .for_each(|n| cluster.show_token(n));
        events::SET_UP.iter().for_each(|event| assert!(cluster.cause(*event)));
        cluster
    }

    /// Tries every door after each event.
    fn run(&self, events: &[Event]) -> Checked<Cluster> {
        let mut cluster = self.clone();
        for event in events {
            cluster.cause(*event);
            cluster.check_company()?;
            let bundle = certus_ca::bundle(&cluster.world.store).unwrap().unwrap();
            for door in &cluster.doors {
                let withdrawn = cluster.names_at(door).into_iter().find(|name| cluster.ledger.is_out(name));
                // A door with no withdrawn name is tried until it has been open once, so that the test is not vacuous.
                if (withdrawn.is_some() || !cluster.seen.contains(door.kind()))
                    && cluster.is_open(door, &bundle)
                {
                    ensure!(
                        withdrawn.is_none(),
                        "{} was withdrawn, and gets in: {door:?}",
                        withdrawn.unwrap()
                    );
                    cluster.seen.insert(door.kind().to_owned());
                }
            }
        }
        Ok(cluster)
    }
}
