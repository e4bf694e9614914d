//! People: their groups, temporary access, and what ends when one of them leaves.

use certus_pki::{CertId, Grant, GroupName, Lifetime, Role, SpiffeId};
use certus_subjects::access::{self, NewGrant};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::rules::{AdmissionRule, Condition, GroupMapping, Login, RuleRequest};
use certus_subjects::tokens::{self, CreateToken};

use super::{ANN, block, client, names, run, shows_address};
use crate::command::life_cycle::LifeCycleCommand;
use crate::decide::tests::journal::{approve, lose};
use crate::decide::tests::rules::{admit, is_live, is_on_record, pass, request, rule, set, world};
use crate::tests::{World, operator};
use crate::views::report::{Outcome, Subject};

/// Returns the rule `staff`, with groups as `NAME:CLAIM=VALUE`.
fn staff(grant: Grant, groups: &str) -> AdmissionRule {
    let group = |text: &str| {
        let [name, claim, value] = Vec::from_iter(text.split([':', '=']))[..] else { panic!("{text}") };
        GroupMapping { name: name.parse().unwrap(), condition: Condition::new(claim, value) }
    };
    let groups = groups.split_whitespace().map(group).collect();
    AdmissionRule { login: Some(Login::default()), groups, ..rule("staff", Role::Client, grant) }
}

fn log_in(world: &mut World, name: &str, groups: &str) -> CertId {
    let names = groups.split_whitespace().map(|group| group.parse::<GroupName>().unwrap().san()).collect();
    admit(world, &RuleRequest { names, ..request(world, "staff", name) }).unwrap().cert
}

fn grant(from: &str, hours: u32, by: SpiffeId) -> LifeCycleCommand {
    let (to, from, lifetime) = ("db".parse().unwrap(), client(from).into(), Lifetime::from_hours(hours));
    LifeCycleCommand::GrantAccess { grant: NewGrant { to, from, lifetime, reason: "INC-1".into() }, by }
}

fn apply_nothing(world: &mut World) {
    let base = crate::file_version(&world.store).unwrap();
    run(world, LifeCycleCommand::Apply { base, access: Some(Vec::new()), steps: Vec::new(), by: operator() })
        .unwrap();
}

/// Returns the ids that the listeners of `db` admit now.
fn admitted(world: &World) -> Vec<String> {
    let db = "db".parse().unwrap();
    let allow =
        access::enforced(&world.store, std::slice::from_ref(&db)).unwrap().allow(&db.into(), world.now);
    allow.conditions().iter().map(|from| from.to_string().replace("spiffe://prod/client/", "")).collect()
}

#[test]
fn i10_a_login_with_fewer_groups_revokes_the_earlier_ones() {
    for (first, second, stays) in
        [("dba", "dba", true), ("dba", "dba sre", true), ("dba sre", "sre", false), ("dba", "", false)]
    {
        let mut world = world();
        set(&mut world, staff(Grant::None, "dba:g=a sre:g=b"));
        let certs = [first, second].map(|groups| log_in(&mut world, "ann", groups));
        assert_eq!(certs.map(|cert| is_live(&world, cert)), [stays, true], "{first}, then {second}");
    }
}

#[test]
fn i10_a_rule_that_drops_or_narrows_a_group_logs_out_only_its_members() {
    for (groups, expected) in [
        ("sre:g=c dba:g=b dba:g=a more:g=d", [true, true, true]),
        ("dba:g=a sre:g=c", [false, true, true]),
        ("dba:g=a dba:g=b sre:other=c", [true, false, true]),
        ("", [false, false, true]),
    ] {
        let mut world = world();
        set(&mut world, staff(Grant::None, "dba:g=a dba:g=b sre:g=c"));
        let certs =
            [("ann", "dba"), ("bob", "sre"), ("eve", "")].map(|(name, own)| log_in(&mut world, name, own));
        set(&mut world, staff(Grant::None, groups));
        assert_eq!(certs.map(|cert| is_live(&world, cert)), expected, "{groups}");
    }
}

#[test]
fn i10_a_block_ends_the_tokens_of_an_expired_login_and_names_what_she_leaves() {
    leaves_after(48, true);
    leaves_after(200, false);
}

fn leaves_after(hours: u32, is_still_on_record: bool) {
    let mut world = world();
    set(&mut world, staff(Grant::Admin, "boss:email=Ann@example.org"));
    shows_address(&mut world, "ann", ANN);
    log_in(&mut world, "ann", "boss");
    world.create(CreateToken { by: client("ann"), ttl: Lifetime::from_days(7), ..world.token(1) }).unwrap();
    let rule = rule("hers", Role::Worker, Grant::None);
    run(&mut world, LifeCycleCommand::SetRule { rule, replace: false, by: client("ann") }).unwrap();
    run(&mut world, grant("dana", 300, client("ann"))).unwrap();
    run(&mut world, grant("ann", 300, operator())).unwrap();
    pass(&mut world, hours);
    assert_eq!(is_on_record(&world, &client("ann")), is_still_on_record);
    // This login has shown no address.
    let colleague = log_in(&mut world, "bob", "");

    let effects = run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
    assert!(tokens::open_tokens(&world.store, world.now).unwrap().is_empty());
    assert!(is_live(&world, colleague));
    log_in(&mut world, "bob", "");
    for (subject, outcome, expected) in [
        (Subject::AdmissionRule, Outcome::Listed, "hers"),
        (Subject::AdmissionRule, Outcome::NamesBlocked, "staff"),
        (Subject::AccessGrant, Outcome::Listed, "spiffe://prod/client/dana -> service:db"),
        (Subject::AccessGrant, Outcome::NamesBlocked, "spiffe://prod/client/ann -> service:db"),
    ] {
        assert_eq!(names(&effects, subject, outcome), [expected]);
    }
}

#[test]
fn a_grant_ends_by_its_time_by_a_command_or_with_its_compromised_author() {
    let mut world = world();
    world.admin(1, "bob");
    for (from, hours, by) in [
        ("a", 1, operator()),
        ("b", 9, operator()),
        ("b", 1, operator()),
        ("c", 9, operator()),
        ("d", 9, client("bob")),
        ("e", 9, operator()),
    ] {
        run(&mut world, grant(from, hours, by)).unwrap();
    }
    apply_nothing(&mut world);
    assert_eq!(admitted(&world), ["a", "b", "c", "d", "e"]);
    world.wait(Lifetime::from_hours(1));
    run(&mut world, LifeCycleCommand::RevokeAccess { from: client("c").into(), to: None, by: operator() })
        .unwrap();
    run(&mut world, LifeCycleCommand::ReportOperator { node: client("bob"), by: operator() }).unwrap();
    assert_eq!(admitted(&world), ["e"]);
    for refused in [grant("f", 31 * 24, operator()), grant("f", 0, operator()), grant("f", 1, client("bob"))]
    {
        run(&mut world, refused).unwrap_err();
    }
}

#[test]
fn i10_a_restore_brings_no_revoked_grant_back() {
    let mut world = world();
    run(&mut world, grant("ann", 100, operator())).unwrap();
    let backup = world.store.clone();
    run(&mut world, LifeCycleCommand::RevokeAccess { from: client("ann").into(), to: None, by: operator() })
        .unwrap();
    lose(&mut world, &backup);
    approve(&mut world);
    assert!(access::is_withheld(&world.store).unwrap());
    run(&mut world, grant("bob", 1, operator())).unwrap_err();
    apply_nothing(&mut world);
    run(&mut world, grant("bob", 1, operator())).unwrap();
    assert_eq!(admitted(&world), ["bob"]);
}
