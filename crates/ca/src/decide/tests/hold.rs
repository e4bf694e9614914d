//! Which operators are held after a restore, and what ends that.

use certus_pki::{Grant, Lifetime, Reason, Role};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::decision::RuleRefusal;
use certus_subjects::journal::{self, JournalRow, Withdrawal, Witness};
use certus_subjects::nodes::{self, Target};
use certus_subjects::rules;
use certus_subjects::tokens::CreateToken;

use super::journal::{admit_admin, approve, give_back, lose, remove, run};
use super::restored;
use super::rules::{join, rule, set, world};
use crate::command::Command;
use crate::command::life_cycle::{BeginGeneration, LifeCycleCommand};
use crate::tests::{World, identity, manager, operator, worker};

/// Restores a cluster with the admins ann and bob, the operator cat, a rule for admins, and these workers.
fn restored(workers: &[&str]) -> World {
    let mut world = world();
    for (secret, id) in (1..).zip(["ann", "bob", "cat"]) {
        world.admin(secret, id);
    }
    for (secret, id) in (10..).zip(workers) {
        world.worker(secret, id);
    }
    run(&mut world, grant("cat", Grant::Operate));
    world.wait(Lifetime::from_secs(10));
    restored::restore(&mut world);
    run(&mut world, LifeCycleCommand::HoldOperators { except: Some(operator()), by: manager("m1") });
    world
}

fn grant(id: &str, grant: Grant) -> Command {
    Command::SetGrant { node: identity(Role::Client, id), grant, by: operator() }
}

fn returns(world: &mut World, id: &str, is_complete: bool) {
    let witness = Some(Witness { node: worker(id), heard_at: world.now, is_complete });
    run(world, LifeCycleCommand::RecordWitness { witness, receipts: Vec::new(), by: manager("m1") });
}

/// Returns the admins who act with a lower grant.
fn held(world: &World) -> Vec<String> {
    let (admins, _) = journal::unconfirmed_admins(&world.store).unwrap();
    assert!(admins.iter().all(|admin| journal::acting_grant(&world.store, admin) == Ok(Grant::Operate)));
    admins.iter().map(|admin| admin.id.to_string()).collect()
}

#[test]
fn i10_no_report_of_a_worker_confirms_an_admin() {
    let mut world = restored(&["a"]);
    let reading = |world: &World| {
        let restore = journal::last_restore(&world.store).unwrap().unwrap();
        journal::held_operators(&world.store, &restore).unwrap().len()
    };
    returns(&mut world, "a", true);
    assert_eq!(reading(&world), 3);
    approve(&mut world);
    admit_admin(&mut world, 4, operator().id.as_str(), "new");
    returns(&mut world, "later", true);
    assert_eq!((reading(&world), held(&world)), (0, vec!["ann".into(), "bob".into()]));
}

#[test]
fn i10_an_unconfirmed_admin_does_only_what_the_grant_operate_allows() {
    let mut world = restored(&["a"]);
    approve(&mut world);
    let by = identity(Role::Client, "ann");
    let token = |role, secret| CreateToken { role, by: by.clone(), ..world.token(secret) };
    let (for_worker, for_manager) = (token(Role::Worker, 30), token(Role::Manager, 31));
    let of_admins: [Command; 4] = [
        Command::CreateToken(for_manager),
        LifeCycleCommand::ApproveRestore { by: by.clone() }.into(),
        LifeCycleCommand::RemoveRule { name: "staff".parse().unwrap(), revoke: false, by: by.clone() }.into(),
        LifeCycleCommand::Block {
            target: BlockTarget::Id(identity(Role::Client, "bob")),
            reason: Reason::PrivilegeWithdrawn,
            message: String::new(),
            by: by.clone(),
        }
        .into(),
    ];
    for command in &of_admins {
        assert_eq!(world.apply(command), Err(RuleRefusal::Unconfirmed { admin: by.clone() }.into()));
    }
    assert!(world.create(for_worker).is_ok());
    run(&mut world, grant("ann", Grant::Admin));
    of_admins.into_iter().for_each(|command| drop(run(&mut world, command)));
}

#[test]
fn i10_neither_a_removal_nor_a_recovery_ends_the_wait_but_a_confirmation_does() {
    let mut world = restored(&["a", "b"]);
    returns(&mut world, "a", true);
    approve(&mut world);
    let (target, by) = (Target::Node(worker("b")), identity(Role::Client, "cat"));
    run(&mut world, Command::Revoke { target, reason: Reason::KeyCompromise, by });
    approve(&mut world);
    run(&mut world, grant("bob", Grant::Admin));
    assert_eq!(held(&world), ["ann"]);
    admit_admin(&mut world, 4, "bob", "new");
    run(&mut world, BeginGeneration { backup_made_at: None, generation: None, by: manager("m1") });
    returns(&mut world, "a", true);
    assert_eq!(held(&world), ["ann"]);
}

#[test]
fn i10_admins_by_a_rule_wait_until_they_are_confirmed_or_log_in_after_their_rule_is_set_again() {
    let mut world = restored(&["a"]);
    approve(&mut world);
    let [eve, _] = ["eve", "fay"].map(|name| join(&mut world, "staff", name).unwrap().node);
    assert_eq!(held(&world).len(), 4);
    run(&mut world, grant(eve.id.as_str(), Grant::Admin));
    assert!(held(&world).len() == 3 && !held(&world).contains(&eve.id.to_string()));
    assert!(world.apply(&grant(eve.id.as_str(), Grant::Read)).is_err());
    // The rule's new text may refuse her, so only her next login confirms her.
    world.wait(Lifetime::from_secs(10));
    set(&mut world, rule("staff", Role::Client, Grant::Admin));
    assert_eq!(held(&world).len(), 3);
    join(&mut world, "staff", "fay").unwrap();
    run(&mut world, grant(eve.id.as_str(), Grant::Admin));
    set(&mut world, rule("staff", Role::Client, Grant::Admin));
    assert_eq!(held(&world), ["ann", "bob"]);

    set(&mut world, rule("staff", Role::Client, Grant::Read));
    assert!(world.apply(&grant(eve.id.as_str(), Grant::Admin)).is_err());
    assert_eq!(nodes::grant_of(&world.store, &eve), Ok(Grant::Read));
}

#[test]
fn i10_a_second_restore_holds_admins_again_and_names_the_gap_of_the_first() {
    let mut world = restored(&["a", "b"]);
    returns(&mut world, "a", true);
    let known = journal::last_restore(&world.store).unwrap().unwrap().witnesses[0].heard_at;
    approve(&mut world);
    assert_eq!(held(&world), ["ann", "bob"]);
    assert!(
        world.apply(&grant(operator().id.as_str(), Grant::Read)).is_err(),
        "the last admin who does not wait"
    );
    run(&mut world, grant("bob", Grant::Admin));

    restored::restore(&mut world);
    run(&mut world, LifeCycleCommand::HoldOperators { except: Some(operator()), by: manager("m1") });
    returns(&mut world, "a", true);
    approve(&mut world);
    assert_eq!(held(&world), ["ann", "bob"]);
    assert_eq!(journal::last_restore(&world.store).unwrap().unwrap().hold.unwrap().earlier_gap, Some(known));
}

#[test]
fn i10_an_unfinished_restore_leaves_its_gap_even_if_all_workers_have_returned() {
    let mut world = restored(&["a"]);
    let known = world.now;
    returns(&mut world, "a", true);
    restored::restore(&mut world);
    assert_eq!(journal::last_restore(&world.store).unwrap().unwrap().hold.unwrap().earlier_gap, Some(known));
}

#[test]
fn i10_a_confirmation_cancels_no_withdrawal_and_one_by_a_removed_admin_is_only_undone() {
    let mut world = world();
    for (secret, id) in (1..).zip(["ann", "bob"]) {
        world.admin(secret, id);
    }
    let (ann, staff) = (identity(Role::Client, "ann"), "staff".parse().unwrap());
    let backup = world.store.clone();
    remove(&mut world, &ann);
    run(
        &mut world,
        LifeCycleCommand::RemoveRule { name: "staff".parse().unwrap(), revoke: false, by: operator() },
    );
    let kept = lose(&mut world, &backup);
    run(&mut world, LifeCycleCommand::HoldOperators { except: Some(operator()), by: manager("m1") });
    approve(&mut world);
    run(&mut world, grant("ann", Grant::Admin));
    run(&mut world, Command::SetGrant { node: identity(Role::Client, "bob"), grant: Grant::Admin, by: ann });
    assert!(held(&world).is_empty());
    admit_admin(&mut world, 4, "bob", "pal");
    let before = world.store.clone();

    for grant in [Grant::Admin, Grant::Operate] {
        world.store = before.clone();
        set(&mut world, rule("staff", Role::Client, grant));
        give_back(&mut world, &kept);
        assert_eq!(held(&world), ["bob"]);
        assert_eq!(nodes::grant_of(&world.store, &identity(Role::Client, "pal")), Ok(Grant::None));
        assert_eq!(rules::admission_rule(&world.store, &staff), Ok(None));
        let is_shown = |row: &JournalRow| {
            row.returned_by.is_some()
                && matches!(row.entry.withdrawal, Withdrawal::AdmissionRule { left: None, .. })
        };
        assert!(journal::after(&world.store, 0).unwrap().iter().any(is_shown));
    }
}

#[test]
fn i10_the_admins_that_a_thief_has_confirmed_end_with_her() {
    let mut world = restored(&[]);
    approve(&mut world);
    let [ann, bob] = ["ann", "bob"].map(|id| identity(Role::Client, id));
    run(&mut world, grant("ann", Grant::Admin));
    run(&mut world, Command::SetGrant { node: bob.clone(), grant: Grant::Admin, by: ann.clone() });
    run(&mut world, LifeCycleCommand::ReportOperator { node: ann, by: operator() });
    assert_eq!(nodes::grant_of(&world.store, &bob), Ok(Grant::None));
}
