//! Managers that do not tell nodes everything about a new root: the simulation must notice them.

use std::ops::Bound;

use certus_ca::Command;
use certus_ca::format::{decode_delta, encode_delta};
use certus_ca::store::{Store, StoreError, Table, View};
use certus_pki::Change;
use certus_raft::Machine;
use certus_server::CaMachine;
use certus_testkit::authority::Authority;
use certus_testkit::rng::SeededRng;
use certus_testkit::sim::{self, Broken, Invariant, Subject, Violation, Workload};
use test_requirements::no_second_run;

/// The real rules, except that the changes for nodes lack some of the certificates that lead to a new root: the
/// issuers that it signed, or the cross-certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Forgetful<const ISSUERS: bool>;

impl<const ISSUERS: bool> Machine for Forgetful<ISSUERS> {
    type Command = Command;
    type Reply = <CaMachine as Machine>::Reply;

    fn encode(command: &Command) -> Vec<u8> {
        CaMachine::encode(command)
    }

    fn apply(store: &mut dyn Store, at: i64, command: &[u8]) -> Result<Self::Reply, StoreError> {
        let reply = CaMachine::apply(store, at, command)?;
        let last = store.scan(Table::Changes, Bound::Unbounded, Bound::Unbounded, usize::MAX)?.pop();
        if let Some((key, value)) = last.filter(|_| reply.is_ok()) {
            let mut delta = decode_delta(&value).unwrap();
            for change in &mut delta.changes {
                if let Change::RootsReplaced(trusted) = change {
                    trusted.intermediates.retain(|ca| (ca.path_len == Some(0)) != ISSUERS);
                }
            }
            let shortened = encode_delta(&delta);
            if shortened != value {
                store.put(Table::Changes, &key, &shortened)?;
            }
        }
        Ok(reply)
    }

    fn revision(view: &dyn View) -> Result<u64, StoreError> {
        CaMachine::revision(view)
    }
}

impl<const ISSUERS: bool> Subject for Forgetful<ISSUERS> {
    fn accepted(reply: &Self::Reply) -> bool {
        CaMachine::accepted(reply)
    }

    fn is_audit(table: Table, key: &[u8]) -> bool {
        CaMachine::is_audit(table, key)
    }
}

struct Clients<const ISSUERS: bool>(Authority);

impl<const ISSUERS: bool> Workload for Clients<ISSUERS> {
    type Machine = Forgetful<ISSUERS>;

    fn command(&mut self, rng: &mut SeededRng, known: &dyn View, now: i64) -> Command {
        self.0.command(rng, known, now)
    }

    fn check(&self, before: &dyn View, after: &dyn View) -> Result<(), Broken> {
        self.0.check(before, after)
    }
}

/// Runs seeds until an invariant is violated.
fn first_violation<const ISSUERS: bool>() -> Violation {
    no_second_run("the simulation");
    let run = |seed| sim::run(seed, Clients::<ISSUERS>(Authority::new(seed, sim::START)));
    (1..=SEEDS).find_map(|seed| run(seed).err()).expect("an invariant is violated")
}

#[test]
fn a_cross_certificate_that_nodes_never_receive_is_detected() {
    let violation = first_violation::<false>();
    assert_eq!(violation.invariant, Invariant::Trust, "{violation}");
    assert!(violation.what.contains("cannot follow to"), "{violation}");
}

#[test]
fn issuers_below_the_new_root_that_nodes_never_receive_are_detected() {
    let violation = first_violation::<true>();
    assert_eq!(violation.invariant, Invariant::Trust, "{violation}");
    let expected = ["rejects one at", "does not take the root"];
    assert!(expected.iter().any(|what| violation.what.contains(what)), "{violation}");
}

/// Far more than it takes: a run replaces the root several times.
const SEEDS: u64 = 10;
