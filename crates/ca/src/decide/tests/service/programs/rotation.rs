//! A root rotation waits for other programs: first for the new root's CRL, then for their new certificates.

use std::collections::BTreeSet;

use certus_pki::Certificate;
use certus_subjects::nodes::{self, Holder};
use certus_subjects::roots::current_roots;

use super::{program, with_worker};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::decide::tests::root_rotation::{rotate, rotation};
use crate::tests::{World, manager, worker};
use crate::views::finishing::{Usage, finish_waits_for};
use crate::views::standing::dependents_to_renew;
use crate::views::steps::{Presence, next_steps};

#[test]
fn chains_stay_below_the_former_root_until_the_hold_ends() {
    let mut services = with_worker();
    let kept = [services.issue(&program(&["db.internal"])).unwrap().1.cert];
    let world = &mut services.world;
    let newest = nodes::node(&world.store, &worker("db-1")).unwrap().unwrap().newest;
    let chain =
        [nodes::cert(&world.store, &newest).unwrap().unwrap().der, world.issuer.certificate().der.clone()];
    let state = |world: &World| {
        let presented = current_roots(&world.store, world.now).unwrap().chain_for(&chain);
        let due = dependents_to_renew(&world.store, &worker("db-1"), &kept, world.now).unwrap();
        (Certificate::from_der(&presented[1]).unwrap().issuer, due.len())
    };
    let (new, _, command) = rotation(world, true);
    let hold =
        |is_held| LifeCycleCommand::HoldRoot { root: new.key_hash(), is_held, by: manager("m1") }.into();
    world.apply(&hold(true)).unwrap();
    world.apply(&Command::RotateRoot(command)).unwrap();
    assert_eq!(state(world), (world.root.certificate().subject.clone(), 0));
    world.apply(&hold(false)).unwrap();
    assert_eq!(state(world), (new.certificate().subject.clone(), 1));
    assert!(world.apply(&hold(true)).is_err(), "chains would go back");
}

#[test]
fn finishing_waits_for_what_programs_may_serve() {
    let mut services = with_worker();
    let [replaced, newest] = [(); 2].map(|()| services.issue(&program(&["db.internal"])).unwrap().1.cert);
    let world = &mut services.world;
    rotate(world, true);
    let away = Usage::default();
    let reports = |certs| Usage { reported: [(worker("db-1"), certs)].into(), ..away.clone() };
    let waits = |world: &World, usage: &Usage| -> BTreeSet<_> {
        finish_waits_for(&world.store, usage, world.now).unwrap().iter().map(Holder::cert).collect()
    };
    let stale = reports([replaced].into());
    let done = reports([].into());
    assert_eq!(waits(world, &stale), [replaced].into());
    assert_eq!(waits(world, &done), [].into());

    let without_root = Usage { without_root: [worker("db-1")].into(), ..done.clone() };
    for usage in [stale.clone(), without_root, done] {
        assert_eq!(waits(world, &away), [replaced, newest].into());
        let [connected, waiting, directed] = Default::default();
        let presence =
            Presence { leader: manager("m1"), leads_since: world.now, connected, waiting, directed, usage };
        for step in next_steps(&world.store, &presence, world.now).unwrap() {
            world.apply(&step).unwrap();
        }
    }
    assert_eq!(waits(world, &away), [].into(), "it had followed before it left");
    assert_eq!(waits(world, &stale), [replaced].into());
}
