//! Blocks of addresses, and the inference about hidden addresses in logs from before the feature `safe-defaults`.

use certus_pki::{Feature, Grant, Lifetime, Reason, Role, SpiffeId};
use certus_subjects::blocks::{self, Absence, AddressClaims, BlockTarget};
use certus_subjects::decision::{Refusal, RuleRefusal};
use certus_subjects::nodes;
use certus_subjects::rules::{self, AdmissionRule, Login, LoginClient, RuleRequest};
use certus_subjects::tokens::{self, CreateToken};

use super::{ANN, block, client, names, run, shows_address, unblock};
use crate::command::life_cycle::LifeCycleCommand;
use crate::decide::tests::journal::{admit_admin, approve, give_back, lose};
use crate::decide::tests::rules::{
    admit, is_live, join, pass, request, rule, set, use_feature, world, world_with,
};
use crate::tests::{World, manager, operator};
use crate::views::report::{Outcome, Subject};

const NONE: AddressClaims = AddressClaims::NONE;

const EMAIL: AddressClaims = AddressClaims::EMAIL;

const NAME: AddressClaims = AddressClaims::PREFERRED_USERNAME;

const UPN: AddressClaims = AddressClaims::UPN;

const ALL: AddressClaims = AddressClaims::ALL;

/// Returns a world of 0.1.0 in which `staff` is a rule for people.
pub(super) fn world_with_people(grant: Grant) -> World {
    let mut world = world_with(|feature| *feature != Feature::SafeDefaults);
    set(&mut world, AdmissionRule { login: Some(Login::default()), ..rule("staff", Role::Client, grant) });
    world
}

/// Logs in with `address` in `claim`. Returns `None` if that is refused.
fn log_in(
    world: &mut World,
    name: &str,
    (claim, address): (&str, &str),
    shown: AddressClaims,
) -> Option<certus_pki::CertId> {
    shows_address(world, name, address);
    let by_claim = ["email", "preferred_username", "upn"]
        .map(|own| if own == claim { address.to_owned() } else { String::new() })
        .into();
    let subject = request(world, "staff", name).subject;
    let client =
        LoginClient { issuer: subject.issuer.clone(), id: "spiffe://prod".into(), scopes: Vec::new() };
    let absence = Absence { client, claims: NONE };
    run(world, LifeCycleCommand::RecordLogin { subject, shown, absence, by_claim, by: manager("m1") })
        .unwrap();
    join(world, "staff", name).ok().map(|issued| issued.cert)
}

fn block_as(required: AddressClaims, by: SpiffeId) -> LifeCycleCommand {
    let (address, message) = (ANN.to_owned(), String::new());
    LifeCycleCommand::BlockAddress { address, required, reason: Reason::PrivilegeWithdrawn, message, by }
}

fn required(world: &World) -> AddressClaims {
    blocks::required_claims(&world.store).unwrap()
}

#[test]
fn an_address_keeps_its_subject_out_also_after_a_change_of_the_address() {
    let mut world = world();
    shows_address(&mut world, "ann", ANN);
    let (ann, bob) = (join(&mut world, "staff", "ann").unwrap(), join(&mut world, "staff", "bob").unwrap());
    let effects = run(&mut world, block(BlockTarget::address("Ann@Example.org"), operator())).unwrap();
    assert!(effects.revoked == [ann.cert] && is_live(&world, bob.cert));
    (0..40).for_each(|number| shows_address(&mut world, "ann", &format!("{number}@example.org")));
    shows_address(&mut world, "new", ANN);
    for name in ["ann", "new"] {
        assert!(matches!(
            join(&mut world, "staff", name),
            Err(Refusal::Rule(RuleRefusal::SubjectBlocked { .. }))
        ));
    }
    assert_eq!(blocks::clients_with_address(&world.store, ANN).unwrap(), [client("ann")]);
    run(&mut world, unblock(BlockTarget::address(ANN), operator())).unwrap();
    join(&mut world, "staff", "ann").unwrap();
}

#[test]
fn an_address_finds_a_login_of_an_earlier_version_by_its_id() {
    let mut world = world();
    set(&mut world, AdmissionRule { id: Some("{email}".into()), ..rule("staff", Role::Client, Grant::Read) });
    let node = SpiffeId { id: rules::id_for_address("{email}", ANN).unwrap(), ..client("a") };
    let login = RuleRequest { node, ..request(&world, "staff", "4711") };
    let ann = admit(&mut world, &login).unwrap();
    assert_eq!(run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap().revoked, [ann.cert]);
}

#[test]
fn an_address_logs_out_the_earlier_logins_that_may_have_it() {
    let mut world = world_with(|feature| ![Feature::Withdrawals, Feature::SafeDefaults].contains(feature));
    let login = Some(Login::default());
    set(&mut world, AdmissionRule { login: login.clone(), ..rule("staff", Role::Client, Grant::Read) });
    set(
        &mut world,
        AdmissionRule { login, id: Some("{email}".into()), ..rule("named", Role::Client, Grant::Read) },
    );
    let [capitals, other] = ["Ann@Example.org", "bob@example.org"].map(|address| {
        let node = SpiffeId { id: rules::id_for_address("{email}", address).unwrap(), ..client("a") };
        let login = RuleRequest { node, ..request(&world, "named", &address[..1]) };
        admit(&mut world, &login).unwrap().cert
    });
    let unknown = join(&mut world, "staff", "4711").unwrap().cert;
    use_feature(&mut world, Feature::Withdrawals);
    let later = log_in(&mut world, "4712", ("email", "dan@example.org"), EMAIL).unwrap();
    let withheld = join(&mut world, "staff", "4713").unwrap().cert;
    let effects = run(&mut world, block_as(EMAIL, operator())).unwrap();
    assert_eq!(names(&effects, Subject::Block, Outcome::Listed)[..2], ["4711", "4713"]);
    assert_eq!(
        [capitals, other, unknown, later, withheld].map(|cert| is_live(&world, cert)),
        [false, true, false, true, false]
    );
    join(&mut world, "staff", "4711").unwrap_err();
    log_in(&mut world, "4711", ("email", "eve@example.org"), EMAIL).unwrap();
    let named = log_in(&mut world, "4714", ("email", "sam@example.org"), ALL).unwrap();
    run(&mut world, block(BlockTarget::address("user-name@example.org"), operator())).unwrap();
    assert!(!is_live(&world, other) && is_live(&world, named));
}

#[test]
fn a_login_without_an_address_ends_when_a_blocked_one_is_shown() {
    let mut world = world();
    let [ann, bob] = ["ann", "bob"].map(|name| join(&mut world, "staff", name).unwrap().cert);
    let is_doubtful = |world: &World| !blocks::unmatched_addresses(&world.store).unwrap().is_empty();
    assert!(!is_doubtful(&world));
    run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
    assert!(is_doubtful(&world));
    shows_address(&mut world, "ann", ANN);
    shows_address(&mut world, "bob", "bob@example.org");
    assert!(!is_live(&world, ann) && is_live(&world, bob) && !is_doubtful(&world));
}

#[test]
fn i10_a_block_ends_and_refuses_the_logins_that_may_withhold_its_address() {
    for claims in [ALL, EMAIL, NAME, UPN] {
        for returns_late in [false, true] {
            let mut world = world_with_people(Grant::Read);
            let backup = world.store.clone();
            let kept = returns_late.then(|| {
                run(&mut world, block_as(claims, operator())).unwrap();
                let kept = lose(&mut world, &backup);
                approve(&mut world);
                kept
            });
            let others = [("a", NONE), ("b", EMAIL), ("c", UPN), ("d", NAME), ("e", ALL)];
            let certs = others
                .map(|(name, shown)| log_in(&mut world, name, ("email", "x@example.org"), shown).unwrap());
            match kept {
                Some(kept) => assert!(give_back(&mut world, &kept) > 0),
                None => drop(run(&mut world, block_as(claims, operator())).unwrap()),
            }
            // A refused attempt with the address lifts nothing.
            assert_eq!(log_in(&mut world, "twin", ("email", ANN), ALL), None);
            let expected = others.map(|(_, shown)| shown == claims || shown == ALL);
            assert_eq!(certs.map(|cert| is_live(&world, cert)), expected, "{claims:?}, {returns_late}");
            assert_eq!(others.map(|(name, _)| join(&mut world, "staff", name).is_ok()), expected);
        }
    }
}

#[test]
fn i10_only_an_honest_admin_narrows_a_block() {
    let mut world = world_with_people(Grant::Admin);
    world.admin(1, "bob");
    run(&mut world, block_as(EMAIL, operator())).unwrap();
    run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
    assert_eq!(required(&world), EMAIL);
    let backup = world.store.clone();
    let max = log_in(&mut world, "max", ("email", "max@example.org"), EMAIL).unwrap();
    let effects = run(&mut world, block_as(ALL, operator())).unwrap();
    assert_eq!(names(&effects, Subject::Block, Outcome::Listed), ["max"]);
    assert!(!is_live(&world, max));

    run(&mut world, block_as(UPN, client("bob"))).unwrap();
    assert_eq!(required(&world), UPN);
    log_in(&mut world, "twin", ("upn", "a2@example.org"), UPN).unwrap();
    let rule = rule("door", Role::Client, Grant::Admin);
    run(&mut world, LifeCycleCommand::SetRule { rule, replace: false, by: client("twin") }).unwrap();
    log_in(&mut world, "twin", ("email", "changed@example.org"), ALL).unwrap();
    let effects =
        run(&mut world, LifeCycleCommand::ReportOperator { node: client("bob"), by: operator() }).unwrap();
    assert_eq!(names(&effects, Subject::AdmissionRule, Outcome::Suspended), ["door"]);
    assert_eq!(names(&effects, Subject::Block, Outcome::Blocked), [ANN, "client/bob"]);
    assert_eq!(required(&world), ALL);

    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    assert_eq!(required(&world), ALL);
}

#[test]
fn i10_a_block_closes_the_tokens_of_an_expired_login_that_may_have_its_address() {
    let mut world = world_with_people(Grant::Admin);
    let by = join(&mut world, "staff", "ann").unwrap().node;
    world.create(CreateToken { by, ttl: Lifetime::from_hours(24), ..world.token(1) }).unwrap();
    pass(&mut world, 13);
    let open = |world: &World| tokens::open_tokens(&world.store, world.now).unwrap().len();
    assert_eq!(open(&world), 1);
    run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
    assert_eq!(open(&world), 0);
}

#[test]
fn an_upgraded_rule_keeps_the_claims_that_its_logins_have_shown() {
    // The claim with the address of each login and what that has shown, and the claims that a block requires.
    for (logins, blocked, expected) in [
        (&[][..], None, EMAIL),
        (&[("upn", ALL), ("upn", ALL)], None, UPN),
        (&[("email", ALL), ("upn", ALL)], None, NONE),
        (&[("email", ALL), ("upn", UPN)], None, NONE),
        // Withholding a claim does not lift the requirement of an earlier block.
        (&[("email", ALL), ("upn", UPN)], Some(EMAIL), EMAIL),
    ] {
        let mut world = world_with_people(Grant::Read);
        for (number, (claim, shown)) in logins.iter().enumerate() {
            log_in(&mut world, &format!("p{number}"), (claim, &format!("p{number}@example.org")), *shown);
        }
        blocked.map(|claims| run(&mut world, block_as(claims, operator())).unwrap());
        use_feature(&mut world, Feature::SafeDefaults);
        run(&mut world, block(BlockTarget::address("other@example.org"), operator())).unwrap();
        let rule = rules::admission_rule(&world.store, &crate::tests::id("staff")).unwrap().unwrap().rule;
        assert_eq!(blocks::address_claims(&world.store, &rule).unwrap(), expected, "{logins:?}");
    }
}

#[test]
fn a_block_names_a_claim_in_which_its_address_was_seen() {
    let mut world = world_with_people(Grant::Read);
    log_in(&mut world, "ann", ("upn", ANN), ALL).unwrap();
    for (chosen, is_taken) in [(NONE, false), (EMAIL.with(NAME), false), (UPN, true), (EMAIL.with(UPN), true)]
    {
        let result = run(&mut world, block_as(chosen, operator())).ok().map(|_| required(&world));
        assert_eq!(result, is_taken.then_some(chosen));
    }
}

#[test]
fn i10_a_blocked_address_is_found_at_the_end_of_a_long_list() {
    let mut world = world();
    run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
    let addresses = (0..40).map(|number| format!("{number}@example.org")).chain([ANN.to_owned()]).collect();
    let subject = request(&world, "staff", "ann").subject;
    run(&mut world, LifeCycleCommand::RecordAddresses { subject, addresses, by: manager("m1") }).unwrap();
    assert!(matches!(
        join(&mut world, "staff", "ann"),
        Err(Refusal::Rule(RuleRefusal::SubjectBlocked { .. }))
    ));
}

#[test]
fn a_compromise_names_the_ended_logins_that_may_have_its_address_and_have_made_changes() {
    let mut world = world_with_people(Grant::Admin);
    for (name, shown) in [("twin", UPN), ("idle", UPN), ("bob", ALL)] {
        log_in(&mut world, name, ("upn", "other@example.org"), shown).unwrap();
    }
    for (secret, name) in (1..).zip(["twin", "bob"]) {
        world.create(CreateToken { by: client(name), ..world.token(secret) }).unwrap();
    }
    run(&mut world, block(BlockTarget::address(ANN), operator())).unwrap();
    pass(&mut world, 48);
    let (target, reason) = (BlockTarget::address(ANN), Reason::KeyCompromise);
    let report = LifeCycleCommand::Block { target, reason, message: String::new(), by: operator() };
    assert_eq!(names(&run(&mut world, report).unwrap(), Subject::Block, Outcome::StillOpen), ["twin"]);
}

#[test]
fn i10_a_returned_block_undoes_the_changes_of_logins_that_it_would_have_refused() {
    for is_in_backup in [false, true] {
        let mut world = world_with_people(Grant::Admin);
        if is_in_backup {
            run(&mut world, block_as(EMAIL, operator())).unwrap();
        }
        let backup = world.store.clone();
        run(&mut world, block_as(UPN, operator())).unwrap();
        let kept = lose(&mut world, &backup);
        approve(&mut world);
        for (secret, (name, shown)) in (1..).zip([("ann", EMAIL), ("renamed", EMAIL), ("bob", ALL)]) {
            log_in(&mut world, name, ("email", "other@example.org"), shown).unwrap();
            admit_admin(&mut world, secret, name, &format!("by-{name}"));
        }
        log_in(&mut world, "renamed", ("upn", "new@example.org"), ALL).unwrap();
        give_back(&mut world, &kept);
        let grants =
            ["by-ann", "by-renamed", "by-bob"].map(|id| nodes::grant_of(&world.store, &client(id)).unwrap());
        assert_eq!(grants, [Grant::None, Grant::None, Grant::Admin]);
    }
}
