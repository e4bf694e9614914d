//! Blocks and incidents: the ways back, the grants, intruders, and the upgrade. `tests/life_cycle/withdrawal.rs` has
//! the property that nobody else gets in.

mod addresses;
mod people;
mod restored_operators;
mod restored_rules;
mod restored_tokens;
mod user_names;

use certus_pki::{Feature, Grant, Lifetime, Reason, Role, SpiffeId, UnixTime};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::decision::{Refusal, RuleRefusal};
use certus_subjects::nodes::{HolderKind, Target};
use certus_subjects::suspensions::{self, Suspendable};
use certus_subjects::tokens::CreateToken;
use certus_subjects::{apps, rules};

use super::rules::{is_blocked, is_live, join, pass, request, rule, set, use_feature, world, world_with};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, id, identity, key, manager, operator, worker};
use crate::views::effects;
use crate::views::report::{Effects, Outcome, Subject};

const ANN: &str = "ann@example.org";

fn run(world: &mut World, command: impl Into<Command>) -> Result<Effects, Refusal> {
    let command = command.into();
    world.wait(Lifetime::from_secs(10));
    let effects = effects::preview(&world.store, world.now, std::slice::from_ref(&command)).unwrap();
    world.apply(&command).and(effects)
}

fn block(target: BlockTarget, by: SpiffeId) -> LifeCycleCommand {
    LifeCycleCommand::Block { target, reason: Reason::PrivilegeWithdrawn, message: "left".into(), by }
}

fn unblock(target: BlockTarget, by: SpiffeId) -> LifeCycleCommand {
    LifeCycleCommand::Unblock { target, by }
}

fn blocks(world: &World) -> Vec<String> {
    let page = blocks::list_blocks(&world.store, None, 100).unwrap();
    page.items.iter().map(|block| format!("{} by {}", block.target, block.by.id)).collect()
}

fn names(effects: &Effects, subject: Subject, outcome: Outcome) -> Vec<String> {
    let mut names = effects.find(subject, outcome).map(|effect| effect.names.clone()).unwrap_or_default();
    names.sort();
    names
}

fn client(name: &str) -> SpiffeId {
    identity(Role::Client, name)
}

fn shows_address(world: &mut World, name: &str, address: &str) {
    let (subject, addresses) = (request(world, "staff", name).subject, vec![address.to_owned()]);
    run(world, LifeCycleCommand::RecordAddresses { subject, addresses, by: manager("m1") }).unwrap();
}

fn open_rules(world: &World) -> Vec<String> {
    let rules = rules::admission_rules(&world.store).unwrap().into_iter();
    rules.filter(|record| record.suspended_at.is_none()).map(|record| record.rule.name.to_string()).collect()
}

fn confirm(unchanged_since: UnixTime, incidents: &[&str], by: SpiffeId) -> LifeCycleCommand {
    let (kind, incidents) =
        (Suspendable::AdmissionRules, Vec::from_iter(incidents.iter().map(ToString::to_string)));
    match incidents.is_empty() {
        true => LifeCycleCommand::ConfirmRules { unchanged_since, by },
        false => LifeCycleCommand::ConfirmIncidents { kind, incidents, unchanged_since, by },
    }
}

/// A thief with the key of the admin ann adds the rule `door`, and is reported. Returns the time before the theft.
fn steal_ann(world: &mut World) -> UnixTime {
    world.admin(1, "ann");
    world.wait(Lifetime::from_hours(1));
    let before = world.now;
    let rule = rule("door", Role::Client, Grant::Admin);
    run(world, LifeCycleCommand::SetRule { rule, replace: false, by: client("ann") }).unwrap();
    run(world, LifeCycleCommand::ReportOperator { node: client("ann"), by: operator() }).unwrap();
    world.wait(Lifetime::from_hours(1));
    before
}

fn steal_manager(world: &mut World) {
    world.join_manager(2);
    run(world, Command::RemoveManager { node: manager("m2"), compromised: true, by: operator() }).unwrap();
}

#[test]
fn one_command_ends_a_block_in_every_state() {
    for (rule, name) in [("vms", "worker/a"), ("pods", "worker/a"), ("staff", "client/a")] {
        for state in ["never seen", "active", "released", "deleted"] {
            let mut world = world();
            let target = BlockTarget::Id(request(&world, rule, "a").node);
            if state != "never seen" {
                join(&mut world, rule, "a").unwrap();
            }
            if state == "released" {
                let record = rules::admission_rule(&world.store, &id(rule)).unwrap().unwrap();
                run(
                    &mut world,
                    LifeCycleCommand::RemoveRule { name: id(rule), revoke: true, by: operator() },
                )
                .unwrap();
                set(&mut world, record.rule);
            }
            pass(&mut world, if state == "deleted" { 2 } else { 0 });
            let effects = run(&mut world, block(target.clone(), operator())).unwrap();
            assert_eq!(names(&effects, Subject::Block, Outcome::Blocked), [name]);
            pass(&mut world, 48);
            assert!(is_blocked(join(&mut world, rule, "a")), "{rule}, {state}");
            assert_eq!(blocks(&world), [format!("{name} by operator")]);
            run(&mut world, unblock(target.clone(), operator())).unwrap();
            join(&mut world, rule, "a").unwrap();
            assert_eq!(
                run(&mut world, unblock(target.clone(), operator())),
                Err(RuleRefusal::NotBlocked { target }.into())
            );
        }
    }
}

#[test]
fn a_join_token_admits_an_id_again_after_its_block_or_if_it_replaces_it() {
    let mut world = world();
    let web = world.worker(1, "web").identity;
    world.revoke(Target::Node(web.clone())).unwrap();
    run(&mut world, block(BlockTarget::Id(worker("new")), operator())).unwrap();
    world.create(CreateToken { uses: 2, ..world.token(2) }).unwrap();
    assert!(is_blocked(world.join(2, "web", &key())) && is_blocked(world.join(2, "new", &key())));
    // A manager creates such a token for each pod of an earlier version.
    world
        .create(CreateToken { id: Some(id("new")), replace: true, by: manager("m1"), ..world.token(3) })
        .unwrap();
    assert!(is_blocked(world.join(3, "new", &key())));
    run(&mut world, unblock(BlockTarget::Id(web), operator())).unwrap();
    world.join(2, "web", &key()).unwrap();
    world.replacement(4, "new");
    assert!(blocks(&world).is_empty());
}

#[test]
fn a_timer_that_clears_away_expired_pods_blocks_none() {
    let mut world = world();
    let target = Target::Node(join(&mut world, "pods", "db-0").unwrap().node);
    world.wait(Lifetime::from_hours(2));
    run(&mut world, Command::Revoke { target, reason: Reason::CessationOfOperation, by: operator() })
        .unwrap();
    pass(&mut world, 2);
    assert!(blocks(&world).is_empty() && join(&mut world, "pods", "db-0").is_ok());
}

#[test]
fn the_end_of_a_block_names_the_others_that_keep_the_party_out() {
    let mut world = world();
    shows_address(&mut world, "ann", ANN);
    let ann = BlockTarget::Id(join(&mut world, "staff", "ann").unwrap().node);
    run(&mut world, block(ann.clone(), operator())).unwrap();
    run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
    let effects = run(&mut world, unblock(ann, operator())).unwrap();
    assert_eq!(names(&effects, Subject::Block, Outcome::StillBlocked), [ANN]);
}

#[test]
fn a_block_needs_the_grant_that_admits_its_party() {
    let mut world = world();
    set(&mut world, rule("ci", Role::Client, Grant::Operate));
    let job = join(&mut world, "ci", "job").unwrap().node;
    let subject = BlockTarget::Subject(request(&world, "vms", "a").subject);
    let is_denied = |done: Result<Effects, Refusal>| matches!(done, Err(Refusal::NotPermitted { .. }));
    for target in
        [BlockTarget::address(ANN), subject, BlockTarget::Id(client("new")), BlockTarget::Id(manager("new"))]
    {
        assert!(is_denied(run(&mut world, block(target.clone(), job.clone()))), "{target}");
        run(&mut world, block(target.clone(), operator())).unwrap();
        assert!(is_denied(run(&mut world, unblock(target, job.clone()))));
    }
    assert!(is_denied(run(&mut world, block(BlockTarget::Id(operator()), job.clone()))));
    let own = run(&mut world, block(BlockTarget::Id(operator()), operator()));
    assert!(matches!(own, Err(Refusal::OutOfBounds { .. })));
    run(&mut world, block(BlockTarget::Id(worker("a")), job.clone())).unwrap();
    run(&mut world, unblock(BlockTarget::Id(worker("a")), job)).unwrap();
    for text in ["ann", "a b@example.org", "\u{1b}[2J@example.org"] {
        assert!(matches!(
            run(&mut world, block(BlockTarget::address(text), operator())),
            Err(Refusal::OutOfBounds { .. })
        ));
    }
}

#[test]
fn the_blocks_that_a_thief_has_ended_are_set_again_or_listed() {
    let mut world = world();
    world.admin(1, "bob");
    for target in [BlockTarget::address(ANN), BlockTarget::Id(worker("a"))] {
        run(&mut world, block(target.clone(), operator())).unwrap();
        run(&mut world, unblock(target, client("bob"))).unwrap();
    }
    shows_address(&mut world, "ann", ANN);
    let accomplice = join(&mut world, "staff", "ann").unwrap();
    let rule = rule("door", Role::Client, Grant::Admin);
    run(&mut world, LifeCycleCommand::SetRule { rule, replace: false, by: client("ann") }).unwrap();
    let effects =
        run(&mut world, LifeCycleCommand::ReportOperator { node: client("bob"), by: operator() }).unwrap();
    assert!(!is_live(&world, accomplice.cert));
    assert_eq!(names(&effects, Subject::AdmissionRule, Outcome::Suspended), ["door"]);
    assert_eq!(names(&effects, Subject::Block, Outcome::Blocked), [ANN, "client/bob"]);
    assert_eq!(names(&effects, Subject::Block, Outcome::Changed), ["worker/a"]);
}

#[test]
fn a_confirmation_brings_back_only_what_its_incident_has_suspended() {
    for is_upgraded in [false, true] {
        let mut world = world_with(|feature| !is_upgraded || *feature != Feature::Withdrawals);
        steal_ann(&mut world);
        let second = world.now;
        steal_manager(&mut world);
        use_feature(&mut world, Feature::Withdrawals);
        let effects = run(&mut world, confirm(second, &[], operator())).unwrap();
        assert_eq!(names(&effects, Subject::AdmissionRule, Outcome::Confirmed), ["pods", "staff", "vms"]);
        let other = names(&effects, Subject::AdmissionRule, Outcome::OtherIncident);
        assert_eq!(other, ["door by incident 1 (client/ann)"]);
        run(&mut world, confirm(second, &[], operator())).unwrap();
        assert_eq!(open_rules(&world), ["pods", "staff", "vms"]);
        let reported = suspensions::all_incidents(&world.store).unwrap()[0].at;
        run(&mut world, confirm(reported, &["ann"], operator())).unwrap();
        assert_eq!(open_rules(&world), ["door", "pods", "staff", "vms"]);
    }
}

#[test]
fn a_time_that_fits_two_incidents_needs_their_names() {
    let mut world = world();
    let first = steal_ann(&mut world);
    steal_manager(&mut world);
    for names in [&[][..], &["bob"], &["3"]] {
        let refusal = run(&mut world, confirm(first, names, operator())).unwrap_err();
        assert!(
            matches!(&refusal, Refusal::Rule(RuleRefusal::WhichIncident { open }) if open.len() == 2),
            "{refusal}"
        );
    }
    let after_the_report = confirm(world.now, &["1"], operator());
    assert!(matches!(run(&mut world, after_the_report), Err(Refusal::OutOfBounds { .. })));
    run(&mut world, confirm(first, &["1", "manager/m2"], operator())).unwrap();
    assert_eq!(open_rules(&world), ["pods", "staff", "vms"]);
}

#[test]
fn a_confirmation_during_an_intrusion_does_not_count() {
    let mut world = world();
    steal_ann(&mut world);
    let (second, reported) = (world.now, suspensions::all_incidents(&world.store).unwrap()[0].at);
    // The thief of the manager writes in the admin's name.
    run(&mut world, confirm(reported, &[], operator())).unwrap();
    steal_manager(&mut world);
    for _ in 0..2 {
        run(&mut world, confirm(second, &[], operator())).unwrap();
        assert_eq!(open_rules(&world), ["pods", "staff", "vms"]);
    }
}

#[test]
fn a_login_by_a_rule_that_a_thief_has_confirmed_is_revoked_with_the_thief() {
    let mut world = world();
    steal_ann(&mut world);
    world.admin(2, "dan");
    let confirmation = confirm(suspensions::all_incidents(&world.store).unwrap()[0].at, &[], client("dan"));
    run(&mut world, confirmation).unwrap();
    let accomplice = join(&mut world, "door", "eve").unwrap();
    run(&mut world, LifeCycleCommand::ReportOperator { node: client("dan"), by: operator() }).unwrap();
    assert!(!is_live(&world, accomplice.cert));
}

#[test]
fn the_revocation_of_one_certificate_names_a_node_that_has_another() {
    let mut world = world();
    let [first, second] = [(); 2].map(|()| join(&mut world, "staff", "ann").unwrap().cert);
    for (cert, remaining) in [(second, &["ann"][..]), (first, &[])] {
        let revoke =
            Command::Revoke { target: Target::Cert(cert), reason: Reason::KeyCompromise, by: operator() };
        let effects = run(&mut world, revoke).unwrap();
        assert_eq!(names(&effects, Subject::Holder(HolderKind::Operator), Outcome::StillOpen), remaining);
    }
}

#[test]
fn the_confirmation_of_a_stolen_manager_sets_the_blocks_again_that_ended_during_the_intrusion() {
    let mut world = world();
    let end = |world: &mut World, address: &str| {
        run(world, block(BlockTarget::address(address), operator())).unwrap();
        run(world, unblock(BlockTarget::address(address), operator())).unwrap();
    };
    end(&mut world, "before@example.org");
    world.wait(Lifetime::from_hours(1));
    let since = world.now;
    end(&mut world, ANN);
    steal_manager(&mut world);
    end(&mut world, "after@example.org");
    let effects = run(&mut world, confirm(since, &[], operator())).unwrap();
    assert_eq!(names(&effects, Subject::Block, Outcome::Blocked), [ANN]);
}

#[test]
fn a_time_after_the_report_is_refused_and_replays_as_before() {
    for is_replay in [false, true] {
        let mut world = world_with(|feature| !is_replay || *feature != Feature::SafeDefaults);
        steal_ann(&mut world);
        let late = confirm(world.now, &[], operator());
        assert_eq!(matches!(run(&mut world, late), Err(Refusal::OutOfBounds { .. })), !is_replay);
        assert_eq!(open_rules(&world).iter().any(|name| name == "door"), is_replay);
    }
}

#[test]
fn an_expired_certificate_has_lost_its_right_with_its_node_also_after_the_id_is_back() {
    let mut world = world();
    let first = join(&mut world, "vms", "vm").unwrap();
    let has_lost = |world: &World, cert| apps::has_lost_right(&world.store, &cert).unwrap();
    world.wait(Lifetime::from_hours(2));
    assert!(!has_lost(&world, first.cert));
    run(&mut world, block(BlockTarget::Id(first.node.clone()), operator())).unwrap();
    assert!(has_lost(&world, first.cert));
    run(&mut world, unblock(BlockTarget::Id(first.node), operator())).unwrap();
    let second = join(&mut world, "vms", "vm").unwrap();
    assert!(has_lost(&world, first.cert) && !has_lost(&world, second.cert));
}

#[test]
fn the_revoked_nodes_of_earlier_versions_become_blocks() {
    let mut world = world_with(|feature| *feature != Feature::Withdrawals);
    world.admin(1, "ann");
    let (vm, web) = (join(&mut world, "vms", "vm").unwrap().node, world.worker(2, "web").identity);
    join(&mut world, "staff", "released").unwrap();
    run(&mut world, LifeCycleCommand::RemoveRule { name: id("staff"), revoke: true, by: operator() })
        .unwrap();
    for (node, by) in [(vm.clone(), client("ann")), (web, operator())] {
        run(&mut world, Command::Revoke { target: Target::Node(node), reason: Reason::KeyCompromise, by })
            .unwrap();
    }
    let expected = ["worker/vm by ann", "worker/web by operator"];
    use_feature(&mut world, Feature::Withdrawals);
    assert_eq!(blocks(&world), expected);
    assert!(is_blocked(join(&mut world, "vms", "vm")));
    run(&mut world, unblock(BlockTarget::Id(vm), operator())).unwrap();
    join(&mut world, "vms", "vm").unwrap();
}

#[test]
fn the_certificates_of_programs_end_with_that_of_a_worker_by_rule() {
    let mut world = world();
    let (vm, web) = (join(&mut world, "vms", "vm").unwrap().node, world.worker(1, "web").identity);
    let own_end = world.now.plus(Lifetime::from_hours(1));
    world.wait(Lifetime::from_minutes(40));
    let end = |node| apps::dependents_end(&world.store, node, world.now).unwrap();
    assert_eq!((end(&vm), end(&web)), (Some(own_end), None));
}
