//! What a late entry undoes of an operator's changes since the restore, and what it leaves.

use certus_pki::{Grant, Lifetime, Reason, Revocation, Role};
use certus_subjects::apps::ServiceProfile;
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::journal::{self, Allowance, JournalEntry, Withdrawal};
use certus_subjects::nodes::{self, JoinRequest, NodeState, Target};
use certus_subjects::rules::{AdmissionRule, Condition};
use certus_subjects::tokens::{self, CreateServiceToken, CreateToken, Terms};

use super::journal::{admit_admin, approve, block, give_back, lose, remove, run};
use super::restored;
use super::rules::{is_live, join, rule, set, world};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{self, World, identity, key, operator, worker};

#[test]
fn i10_a_removed_admin_loses_what_she_has_made_since_the_restore() {
    let mut world = world();
    world.admin(1, "ann");
    let (ann, add) = (identity(Role::Client, "ann"), |name| LifeCycleCommand::SetRule {
        rule: rule(name, Role::Client, Grant::Admin),
        replace: false,
        by: identity(Role::Client, "ann"),
    });
    run(&mut world, add("earlier"));
    let backup = world.store.clone();
    remove(&mut world, &ann);
    let kept = lose(&mut world, &backup);
    run(&mut world, LifeCycleCommand::ApproveRestore { by: ann.clone() });
    run(&mut world, add("backdoor"));
    let eve = join(&mut world, "backdoor", "eve").unwrap().node;
    give_back(&mut world, &kept);
    assert_eq!([ann, eve].map(|node| nodes::grant_of(&world.store, &node).unwrap()), [Grant::None; 2]);
    assert!(join(&mut world, "backdoor", "eve").is_err());
    join(&mut world, "earlier", "bob").unwrap();
}

#[test]
fn i10_a_confirmed_revocation_withdraws_what_the_operator_has_made_since_the_restore() {
    let mut world = world();
    world.admin(1, "ann");
    let ann = identity(Role::Client, "ann");
    let cert = nodes::latest_cert(&world.store, &ann).unwrap().unwrap();
    let revocation = Revocation {
        cert: cert.cert,
        at: world.now,
        reason: Reason::PrivilegeWithdrawn,
        not_after: cert.not_after,
    };
    restored::restore(&mut world);
    world
        .create(CreateToken { role: Role::Client, grant: Grant::Admin, by: ann.clone(), ..world.token(2) })
        .unwrap();
    let successor = JoinRequest { role: Role::Client, ..world.request(2, "ann2", &key()) };
    let join = world.admit(&successor).unwrap();
    world.apply(&join).unwrap();
    run(
        &mut world,
        LifeCycleCommand::ConfirmKept {
            revocations: vec![revocation],
            distrusted: Vec::new(),
            by: operator(),
        },
    );
    let successor = nodes::node(&world.store, &identity(Role::Client, "ann2")).unwrap().unwrap();
    assert_ne!(successor.state, NodeState::Active);
    assert_eq!(journal::last_restore(&world.store).unwrap().unwrap().misused_by, [ann]);
}

#[test]
fn i10_no_change_of_her_own_record_hides_what_an_operator_has_delegated() {
    let client = |id: &str| identity(Role::Client, id);
    let remove = |id: &str, by| Command::Revoke {
        target: Target::Node(client(id)),
        reason: Reason::PrivilegeWithdrawn,
        by,
    };
    let grant = |id: &str, grant, by| Command::SetGrant { node: client(id), grant, by };
    let withdrawals = [
        remove("ann", operator()),
        grant("ann", Grant::Read, operator()),
        grant("ann", Grant::Operate, operator()),
    ];
    for withdrawal in withdrawals {
        for cover in ["none", "removes", "lowers", "replaces", "is removed", "is replaced"] {
            let mut world = world();
            world.admin(1, "ann");
            let backup = world.store.clone();
            run(&mut world, withdrawal.clone());
            let kept = lose(&mut world, &backup);
            approve(&mut world);
            admit_admin(&mut world, 2, "ann", "ann2");
            match cover {
                "removes" => drop(run(&mut world, remove("ann", client("ann")))),
                "lowers" => drop(run(&mut world, grant("ann", Grant::Read, client("ann2")))),
                "replaces" => admit_admin(&mut world, 3, "ann", "ann"),
                "is removed" => drop(run(&mut world, remove("ann", operator()))),
                "is replaced" => admit_admin(&mut world, 3, "ann2", "ann"),
                _ => {}
            }
            give_back(&mut world, &kept);
            let [ann, ann2] = ["ann", "ann2"].map(|id| nodes::grant_of(&world.store, &client(id)).unwrap());
            assert!(ann < Grant::Admin && ann2 == Grant::None, "{cover}: {ann}, {ann2}, {withdrawal:?}");
            assert_eq!(
                journal::last_restore(&world.store).unwrap().unwrap().misused_by,
                [client("ann")],
                "{cover}"
            );
        }
    }
}

#[test]
fn an_operator_who_has_kept_to_her_lowered_grant_or_was_admitted_anew_is_not_blamed() {
    let (mut world, ann) = (world(), identity(Role::Client, "ann"));
    world.admin(1, "ann");
    world.admin(2, "bob");
    let backup = world.store.clone();
    let lower = Command::SetGrant { node: ann.clone(), grant: Grant::Operate, by: operator() };
    run(&mut world, lower.clone());
    admit_admin(&mut world, 3, operator().id.as_str(), "bob");
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    run(&mut world, lower);
    world.create(CreateToken { by: ann, ..world.token(4) }).unwrap();
    admit_admin(&mut world, 5, operator().id.as_str(), "bob");
    admit_admin(&mut world, 6, "bob", "cat");
    give_back(&mut world, &kept);
    assert_eq!(journal::last_restore(&world.store).unwrap().unwrap().misused_by, []);
    assert_eq!(nodes::grant_of(&world.store, &identity(Role::Client, "cat")), Ok(Grant::Admin));
}

#[test]
fn i10_a_person_by_a_rule_that_was_changed_loses_what_she_has_delegated() {
    let narrower = AdmissionRule {
        claims: vec![Condition::new("groups", "few")],
        ..rule("staff", Role::Client, Grant::Admin)
    };
    for changed in [narrower, rule("staff", Role::Client, Grant::Read)] {
        let mut world = world();
        world.admin(1, "cat");
        let backup = world.store.clone();
        set(&mut world, changed);
        let kept = lose(&mut world, &backup);
        approve(&mut world);
        let [eve, _who_only_logs_in] =
            ["eve", "bob"].map(|name| join(&mut world, "staff", name).unwrap().node);
        admit_admin(&mut world, 2, eve.id.as_str(), "eve2");
        let cat = identity(Role::Client, "cat");
        run(&mut world, Command::SetGrant { node: cat.clone(), grant: Grant::Read, by: eve.clone() });
        give_back(&mut world, &kept);
        let grants = [&eve, &identity(Role::Client, "eve2"), &cat]
            .map(|node| nodes::grant_of(&world.store, node).unwrap());
        assert_eq!(grants, [Grant::None, Grant::None, Grant::Read]);
        assert_eq!(journal::last_restore(&world.store).unwrap().unwrap().misused_by, [eve]);
    }
}

#[test]
fn a_recorded_key_outlasts_the_entry_for_the_keys_that_it_has_replaced() {
    let (mut world, ann) = (world(), identity(Role::Client, "ann"));
    world.admin(1, "ann");
    let newest = |world: &World| nodes::latest_cert(&world.store, &ann).unwrap().unwrap();
    let (backup, former) = (world.store.clone(), newest(&world));
    world.wait(Lifetime::from_secs(10));
    admit_admin(&mut world, 2, operator().id.as_str(), "ann");
    let replacement = newest(&world);
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    run(
        &mut world,
        LifeCycleCommand::RecordChain { chain: vec![replacement.der], grant: Grant::Admin, by: operator() },
    );
    let before = world.store.clone();
    give_back(&mut world, &kept);
    assert_eq!([former.cert, replacement.cert].map(|cert| is_live(&world, cert)), [false, true]);
    assert_eq!(journal::last_restore(&world.store).unwrap().unwrap().misused_by, []);

    // The former key only reads, so this is a change by the recorded one.
    world.store = before;
    let record = nodes::node(&world.store, &ann).unwrap().unwrap();
    assert_eq!(
        [former.cert, replacement.cert]
            .map(|cert| journal::is_before_recorded(&world.store, &record, &cert).unwrap()),
        [true, false]
    );
    admit_admin(&mut world, 3, "ann", "bob");
    world.wait(Lifetime::from_secs(10));
    give_back(&mut world, &kept);
    assert!(is_live(&world, replacement.cert));
    assert_eq!(nodes::grant_of(&world.store, &identity(Role::Client, "bob")), Ok(Grant::Admin));
}

#[test]
fn i10_a_second_restore_keeps_what_followed_from_misuse() {
    let (mut world, ann) = (world(), identity(Role::Client, "ann"));
    world.admin(1, "ann");
    run(&mut world, block(BlockTarget::Id(worker("vm"))));
    let backup = world.store.clone();
    remove(&mut world, &ann);
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    admit_admin(&mut world, 2, "ann", "ann2");
    run(&mut world, LifeCycleCommand::Unblock { target: BlockTarget::Id(worker("vm")), by: ann });
    give_back(&mut world, &kept);
    let blocks = |world: &World| {
        [worker("vm"), identity(Role::Client, "ann2")]
            .map(|id| blocks::block(&world.store, &BlockTarget::Id(id)).unwrap().is_some())
    };
    assert_eq!(blocks(&world), [true; 2]);
    let cert = nodes::latest_cert(&world.store, &identity(Role::Client, "ann2")).unwrap().unwrap().cert;

    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    assert_eq!(blocks(&world), [true; 2]);
    assert!(nodes::revocation(&world.store, &cert).unwrap().is_some());
}

#[test]
fn i10_a_name_that_a_removed_operator_has_given_ends_with_its_certificates() {
    let (mut world, ann) = (world(), identity(Role::Client, "ann"));
    world.admin(1, "ann");
    let create = CreateToken { uses: 2, sans: vec!["web.test".parse().unwrap()], ..world.token(2) };
    let token = certus_pki::TokenId::from(create.secret_hash);
    world.create(create).unwrap();
    let [web, idle] = ["web", "idle"].map(|id| {
        let join = world.admit(&world.request(2, id, &key())).unwrap();
        world.apply(&join).unwrap();
        nodes::latest_cert(&world.store, &worker(id)).unwrap().unwrap()
    });
    let backup = world.store.clone();
    remove(&mut world, &ann);
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    let names: Vec<_> = ["web.test", "pay.test"].map(|name| name.parse().unwrap()).into();
    run(
        &mut world,
        LifeCycleCommand::SetTerms { token, terms: Terms::default(), names: names.clone(), by: ann },
    );
    let renewed = world.renew(&web.node, web.cert, &key()).unwrap();
    give_back(&mut world, &kept);
    assert_eq!(tokens::token(&world.store, &token).unwrap().unwrap().sans, names[..1]);
    assert_eq!([renewed.cert, idle.cert].map(|cert| is_live(&world, cert)), [false, true]);
}

#[test]
fn i10_a_token_for_services_loses_a_removed_operators_name_and_a_withdrawn_profile() {
    let (mut world, ann) = (world(), identity(Role::Client, "ann"));
    world.admin(1, "ann");
    let names: Vec<_> = ["web.test", "pay.test"].map(|name| name.parse().unwrap()).into();
    let [named, profiled] = [8, 9].map(|secret| {
        let (token, ttl) = (tests::secret(secret).into(), Lifetime::from_days(1));
        let create = CreateServiceToken {
            token,
            names: names[..1].to_vec(),
            proven: true,
            ttl,
            uses: 1,
            by: operator(),
        };
        run(&mut world, Command::Service(ServiceCommand::CreateToken(create)));
        token
    });
    let only = |profile| LifeCycleCommand::SetTerms {
        token: profiled,
        terms: Terms { profiles: vec![profile], ..Terms::default() },
        names: names[..1].to_vec(),
        by: operator(),
    };
    run(&mut world, only(ServiceProfile::Server));
    let backup = world.store.clone();
    remove(&mut world, &ann);
    let mut kept = lose(&mut world, &backup);
    approve(&mut world);
    run(
        &mut world,
        LifeCycleCommand::SetTerms { token: named, terms: Terms::default(), names: names.clone(), by: ann },
    );
    let terms = Terms { profiles: vec![ServiceProfile::Short], ..Terms::default() };
    let gives = Allowance { terms: terms.clone(), names: names[..1].to_vec(), ranges: Vec::new() };
    kept.push(JournalEntry {
        withdrawal: Withdrawal::Token { token: profiled, is_revoked: false, gives },
        ..kept[0].clone()
    });
    give_back(&mut world, &kept);
    let left = |token| tokens::service_token(&world.store, &token).unwrap().unwrap().names;
    assert_eq!([left(named), left(profiled)], [names[..1].to_vec(), Vec::new()]);
    assert_eq!(tokens::terms(&world.store, &profiled).unwrap(), Some(terms));
}
