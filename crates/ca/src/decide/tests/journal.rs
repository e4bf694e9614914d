//! The journal of withdrawals: its bound, what cancels an entry, the suspension, and the kinds that the two worlds of
//! `tests/life_cycle/withdrawal/restore.rs` do not have.

use certus_pki::{
    CertId, Grant, IssuerRef, Lifetime, Reason, Revocation, Role, Serial, Signer, SpiffeId, error_code,
};
use certus_subjects::apps::{self, AccountChange};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::decision::{ChangeSet, Refusal, Reply, RuleRefusal, ServiceReply};
use certus_subjects::journal::{self, JournalEntry, Withdrawal, note_withdrawals};
use certus_subjects::limits::{JOURNAL_BYTES_MAX, JOURNAL_REVOCATION_SLOTS, JOURNAL_REVOCATIONS_PER_SLOT};
use certus_subjects::nodes::{self, JoinRequest, Target};
use certus_subjects::rules::{self, AdmissionRule, Condition};
use certus_subjects::settings::{self, Policy, Settings};
use certus_subjects::store::{MemStore, Store};
use certus_subjects::tables::Write;
use certus_subjects::tokens::{CreateServiceToken, CreateToken};
use certus_subjects::{cluster, issuers, roots};

use super::adopt::OldCa;
use super::restored::{self, record};
use super::rules::{is_blocked, join, rule, set, world};
use crate::command::Command;
use crate::command::life_cycle::{BeginGeneration, LifeCycleCommand};
use crate::command::service::ServiceCommand;
use crate::tests::{self, World, identity, key, manager, operator, worker};
use crate::views::effects;
use crate::views::report::Outcome;

pub(super) fn run(world: &mut World, command: impl Into<Command>) -> Reply {
    world.wait(Lifetime::from_secs(10));
    world.apply(&command.into()).unwrap()
}

pub(super) fn block(target: BlockTarget) -> LifeCycleCommand {
    LifeCycleCommand::Block {
        target,
        reason: Reason::PrivilegeWithdrawn,
        message: "x".repeat(500),
        by: operator(),
    }
}

pub(super) fn remove(world: &mut World, node: &SpiffeId) {
    run(
        world,
        Command::Revoke {
            target: Target::Node(node.clone()),
            reason: Reason::PrivilegeWithdrawn,
            by: operator(),
        },
    );
}

pub(super) fn approve(world: &mut World) {
    run(world, LifeCycleCommand::ApproveRestore { by: operator() });
}

/// Restores `backup`, and returns the journal that nodes have.
pub(super) fn lose(world: &mut World, backup: &MemStore) -> Vec<JournalEntry> {
    let kept = journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry).collect();
    world.store = backup.clone();
    restored::restore(world);
    kept
}

/// Returns the number of entries that the record lacked.
pub(super) fn give_back(world: &mut World, kept: &[JournalEntry]) -> usize {
    let command = |entry: &JournalEntry| LifeCycleCommand::RecoverWithdrawal {
        entry: Box::new(entry.clone()),
        reporter: worker("web"),
        salt: tests::secret(1),
        by: manager("m1"),
    };
    kept.iter().filter(|entry| world.apply(&command(entry).into()).is_ok()).count()
}

#[test]
fn nothing_admits_by_itself_until_an_admin_approves() {
    let mut world = world();
    let (running, expired) = (world.worker(1, "web-1"), world.worker(2, "web-2"));
    world.wait(Lifetime::from_secs(tests::settings().leaf_lifetime.secs() - 60));
    let running = world.renew(&running.identity, running.cert, &key()).unwrap();
    restored::restore(&mut world);
    let waits =
        |refused: Option<Refusal>| matches!(refused, Some(Refusal::Rule(RuleRefusal::AwaitsApproval { .. })));
    assert!(
        waits(join(&mut world, "vms", "vm").err())
            && waits(world.renew(&expired.identity, expired.cert, &key()).err())
    );
    world.renew(&running.node, running.cert, &key()).unwrap();
    assert!(world.apply(&LifeCycleCommand::ApproveRestore { by: running.node }.into()).is_err());
    approve(&mut world);
    join(&mut world, "vms", "vm").unwrap();
    world.renew(&expired.identity, expired.cert, &key()).unwrap();
}

#[test]
fn what_was_given_back_is_not_withdrawn_again() {
    let mut world = world();
    let backup = world.store.clone();
    let target = BlockTarget::Id(worker("vm"));
    run(&mut world, block(target.clone()));
    let of_a_sleeper: Vec<_> =
        journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry).collect();
    run(&mut world, LifeCycleCommand::Unblock { target, by: operator() });
    run(
        &mut world,
        LifeCycleCommand::RemoveRule { name: "vms".parse().unwrap(), revoke: false, by: operator() },
    );
    set(&mut world, rule("vms", Role::Worker, Grant::None));
    let kept = lose(&mut world, &backup);
    assert_eq!([&kept, &kept, &of_a_sleeper].map(|entries| give_back(&mut world, entries)), [2, 0, 0]);
    assert!(journal::after(&world.store, 0).unwrap().iter().all(|row| row.returned_by.is_none()));
    approve(&mut world);
    join(&mut world, "vms", "vm").unwrap();
}

#[test]
fn i10_a_change_after_the_restore_cancels_no_lost_withdrawal() {
    let mut world = world();
    let backup = world.store.clone();
    run(&mut world, block(BlockTarget::Id(worker("vm"))));
    set(
        &mut world,
        AdmissionRule {
            claims: vec![Condition::new("groups", "few")],
            ..rule("pods", Role::Worker, Grant::None)
        },
    );
    let kept = lose(&mut world, &backup);
    approve(&mut world);
    world.admin(1, "ann");
    run(&mut world, LifeCycleCommand::ReportOperator { node: identity(Role::Client, "ann"), by: operator() });
    give_back(&mut world, &kept);
    assert!(is_blocked(join(&mut world, "vms", "vm")));
    assert_eq!(
        rules::admission_rule(&world.store, &"pods".parse().unwrap()).unwrap(),
        None,
        "its former text admits more"
    );
}

#[test]
fn i10_settings_an_adopted_ca_and_the_key_of_an_account_stay_withdrawn() {
    let mut world = world();
    let adoption = OldCa::new(None).adoption(&world, Vec::new());
    run(&mut world, Command::AdoptCa(adoption));
    let (token, names, ttl) =
        (tests::secret(9).into(), vec!["a.test".parse().unwrap()], Lifetime::from_days(1));
    let create = CreateServiceToken { token, names, proven: true, ttl, uses: 1, by: operator() };
    run(&mut world, Command::Service(ServiceCommand::CreateToken(create)));
    let (public_key, by) = (key().public_key().clone(), manager("m1"));
    let created = run(
        &mut world,
        Command::Service(ServiceCommand::CreateAccount {
            token,
            public_key,
            contacts: Vec::new(),
            by: by.clone(),
        }),
    );
    let Reply::Service(ServiceReply::Account { account, .. }) = created else { panic!("{created:?}") };
    let backup = world.store.clone();

    let (day, hour) = (Lifetime::from_days(1), Lifetime::from_hours(1));
    let shorter = Settings { leaf_lifetime: day, ..tests::settings() };
    run(
        &mut world,
        LifeCycleCommand::SetSettings {
            settings: shorter,
            operator_lifetime: Some(hour),
            key_type: None,
            by: operator(),
        },
    );
    run(
        &mut world,
        Command::SetPolicy { policy: Policy { recover_within: hour, ..Policy::default() }, by: operator() },
    );
    run(&mut world, LifeCycleCommand::SetNodeSubject { has_role: true, by: operator() });
    run(&mut world, Command::DistrustAdoptedCa { by: operator() });
    run(
        &mut world,
        Command::Service(ServiceCommand::ChangeAccount {
            account,
            change: AccountChange::Key(key().public_key().clone()),
            by,
        }),
    );
    let limits = |world: &World| {
        let (view, cluster) = (&world.store, cluster::cluster_state(&world.store).unwrap().unwrap());
        let lifetimes = [Role::Worker, Role::Client].map(|role| cluster.lifetime_of(role));
        (
            lifetimes,
            cluster.longest_lifetime(),
            settings::policy(view),
            settings::node_subject(view),
            roots::adopted_ca(view),
        )
    };
    let before = limits(&world);
    let kept = lose(&mut world, &backup);
    assert_ne!(limits(&world), before);
    give_back(&mut world, &kept);
    approve(&mut world);
    assert_eq!(limits(&world), before);
    assert!(apps::open_service_account(&world.store, &account).unwrap().is_err());
}

#[test]
fn without_a_receipt_a_short_certificate_is_not_recorded_and_a_revocation_says_what_it_may_miss() {
    let mut world = world();
    let web = world.worker(1, "web");
    let backup = world.store.clone();
    world.wait(Lifetime::from_minutes(30));
    let chain = [join(&mut world, "vms", "vm").unwrap().der];
    world.now = world.now.minus(Lifetime::from_minutes(30));
    lose(&mut world, &backup);
    assert_eq!(record(&mut world, &chain), Err(error_code::PERMISSION_DENIED));

    let revoke =
        Command::Revoke { target: Target::Node(web.identity), reason: Reason::KeyCompromise, by: operator() };
    let effects = effects::preview(&world.store, world.now, &[revoke]).unwrap().unwrap();
    assert!(
        effects.effects.iter().any(|effect| effect.outcome == Outcome::Unrecorded && effect.names == ["web"]),
        "{effects:?}"
    );
    for command in [
        block(BlockTarget::Id(worker("vm"))),
        block(BlockTarget::address("ann@example.org")),
        LifeCycleCommand::RemoveRule { name: tests::id("vms"), revoke: true, by: operator() },
    ] {
        let effects = effects::preview(&world.store, world.now, &[command.into()]).unwrap().unwrap();
        assert!(effects.effects.iter().any(|effect| effect.outcome == Outcome::Unrecorded), "{effects:?}");
    }
}

#[test]
fn i6_a_full_journal_drops_its_oldest_entries_and_says_so() {
    let mut world = world();
    let start = cluster::epoch(&world.store).unwrap();
    for number in 0..1_200 {
        run(&mut world, block(BlockTarget::Id(worker(&format!("vm-{number}")))));
    }
    let (head, rows) =
        (journal::head(&world.store).unwrap().unwrap(), journal::after(&world.store, 0).unwrap());
    assert!(
        (JOURNAL_BYTES_MAX - 1_000..=JOURNAL_BYTES_MAX).contains(&head.bytes) && head.complete_from > start
    );
    assert_eq!(rows[0].entry.epoch.revision, head.complete_from.revision + 1);
    assert_eq!(
        rows.len() as u64,
        cluster::epoch(&world.store).unwrap().revision - head.complete_from.revision
    );
}

#[test]
fn i10_an_uncommitted_entry_hides_no_withdrawal_with_its_revision() {
    // The remaining manager's log ends with the removal of these workers, and the others have committed that of the first.
    for uncommitted in [&[0][..], &[1], &[1, 2]] {
        let mut world = world();
        let workers = [world.worker(1, "a"), world.worker(2, "b"), world.worker(3, "c")];
        let (common, since) = (world.store.clone(), world.now);
        let after = cluster::revision(&common).unwrap();
        remove(&mut world, &workers[0].identity);
        let kept: Vec<_> =
            journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry).collect();
        let replaced = kept.iter().filter(|entry| entry.epoch.revision > after && uncommitted != [0]).count();

        (world.store, world.now) = (common, since);
        uncommitted.iter().for_each(|one| remove(&mut world, &workers[*one].identity));
        restored::restore(&mut world);
        run(&mut world, LifeCycleCommand::MarkUnconfirmed { after, since, by: manager("m1") });
        assert_eq!([give_back(&mut world, &kept), give_back(&mut world, &kept)], [replaced, 0]);
        for one in uncommitted.iter().chain(&[0]) {
            assert!(
                nodes::revocation(&world.store, &workers[*one].cert).unwrap().is_some(),
                "{uncommitted:?}"
            );
        }
        assert!(journal::last_restore(&world.store).unwrap().unwrap().data_at <= since);
    }
}

#[test]
fn i10_a_recovery_before_the_approval_keeps_the_hold_and_the_time_of_the_backup() {
    let mut world = world();
    restored::restore(&mut world);
    run(&mut world, LifeCycleCommand::HoldOperators { except: Some(operator()), by: manager("m1") });
    let first = journal::last_restore(&world.store).unwrap().unwrap();
    run(&mut world, BeginGeneration { backup_made_at: None, generation: None, by: manager("m1") });
    let last = journal::last_restore(&world.store).unwrap().unwrap();
    assert!(last.generation > first.generation && last.is_pending && last.hold.is_some());
    assert_eq!((last.data_at, &last.hold), (first.data_at, &first.hold));
    let covers =
        |complete_from, reached| journal::covers(&world.store, &last, complete_from, reached).unwrap();
    assert_eq!(
        [covers(first.from, first.from), covers(first.from, last.from), covers(last.from, last.from)],
        [true, false, false]
    );
}

#[test]
fn i10_a_distrusted_issuer_replaces_the_secrets_also_if_its_manager_has_joined_again() {
    let mut world = world();
    let mut epoch = cluster::epoch(&world.store).unwrap();
    epoch.revision += 1;
    let issuer =
        IssuerRef { key_hash: key().public_key().hash(), not_after: world.now.plus(Lifetime::from_days(9)) };
    let entry =
        JournalEntry { epoch, at: world.now, withdrawal: Withdrawal::Issuer { issuer, had_root_key: true } };
    restored::restore(&mut world);
    give_back(&mut world, &[entry.clone(), entry]);
    assert_eq!(issuers::unrecorded_distrusted(&world.store, world.now).unwrap(), [issuer]);
    let (cluster, restore) = (
        cluster::cluster_state(&world.store).unwrap().unwrap(),
        journal::last_restore(&world.store).unwrap().unwrap(),
    );
    let accepted = |secs| -> Vec<usize> {
        restore
            .salts_for_tags(cluster.salts(), world.now.plus(Lifetime::from_secs(secs)))
            .iter()
            .map(|salts| salts.len())
            .collect()
    };
    assert_eq!([accepted(60), accepted(61)], [vec![1, 0], vec![1]]);
}

#[test]
fn i10_an_issuer_that_an_admin_distrusts_after_a_restore_outlasts_the_next_one() {
    let mut world = world();
    let backup = world.store.clone();
    restored::restore(&mut world);
    let issuer =
        IssuerRef { key_hash: key().public_key().hash(), not_after: world.now.plus(Lifetime::from_days(9)) };
    run(
        &mut world,
        LifeCycleCommand::ConfirmKept { revocations: Vec::new(), distrusted: vec![issuer], by: operator() },
    );
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    assert_eq!(issuers::unrecorded_distrusted(&world.store, world.now).unwrap(), [issuer]);
}

/// Lets `by` admit the admin `id`, also in place of a present one.
pub(super) fn admit_admin(world: &mut World, secret: u8, by: &str, id: &str) {
    let (by, named) = (identity(Role::Client, by), Some(id.parse().unwrap()));
    let token = CreateToken {
        role: Role::Client,
        grant: Grant::Admin,
        id: named,
        replace: true,
        by,
        ..world.token(secret)
    };
    world.create(token).unwrap();
    let join = world.admit(&JoinRequest { role: Role::Client, ..world.request(secret, id, &key()) }).unwrap();
    world.apply(&join).unwrap();
}

#[test]
fn i6_the_journal_has_the_newest_revocations_and_they_displace_nothing() {
    let mut world = world();
    let backup = world.store.clone();
    run(&mut world, block(BlockTarget::Id(worker("vm"))));
    let room = JOURNAL_REVOCATION_SLOTS * JOURNAL_REVOCATIONS_PER_SLOT;
    let issuer = key().public_key().hash();
    let cert = |number: u64| CertId { issuer, serial: Serial::from_random(u128::from(number).to_be_bytes()) };
    let mut next = 0;
    for count in [1, 2, 40, room + 5, 3, 13] {
        let mut change_set =
            ChangeSet::new(&world.store, world.now, cluster::cluster_state(&world.store).unwrap().unwrap())
                .unwrap();
        change_set.by = Some(operator());
        for number in next..next + count {
            let (at, reason) = (world.now, Reason::KeyCompromise);
            change_set.put_revocation(Revocation {
                cert: cert(number),
                at,
                reason,
                not_after: at.plus(Lifetime::from_days(1)),
            });
        }
        note_withdrawals(&mut change_set).unwrap();
        for write in change_set.finish().unwrap() {
            match write {
                Write::Put { table, key, value } => world.store.put(table, &key, &value).unwrap(),
                Write::Delete { table, key } => world.store.delete(table, &key).unwrap(),
            }
        }
        next += count;
    }
    assert!(journal::head(&world.store).unwrap().unwrap().bytes < JOURNAL_BYTES_MAX / 8);
    let kept = lose(&mut world, &backup);
    give_back(&mut world, &kept);
    let revoked =
        (0..next).filter(|number| nodes::revocation(&world.store, &cert(*number)).unwrap().is_some());
    assert!(
        revoked.eq(next - room..next)
            && blocks::block(&world.store, &BlockTarget::Id(worker("vm"))).unwrap().is_some()
    );
}

#[test]
fn a_rule_outlasts_a_restore_only_if_it_has_lost_nothing() {
    let claim = |name: &str| Condition::new(name, "x");
    let (hour, day) = (Lifetime::from_hours(1), Lifetime::from_days(1));
    let base = AdmissionRule {
        claims: vec![claim("a"), claim("b")],
        lifetime: Some(Lifetime::from_hours(2)),
        ..rule("team", Role::Client, Grant::Operate)
    };
    let with = |change: &dyn Fn(&mut AdmissionRule)| {
        let mut changed = base.clone();
        change(&mut changed);
        changed
    };
    for (changed, stays) in [
        (with(&|rule| rule.lifetime = Some(day)), true),
        (with(&|rule| rule.grant = Grant::Admin), true),
        (with(&|rule| rule.claims.truncate(1)), true),
        (with(&|rule| rule.claims[0].values.push("y".into())), true),
        (with(&|rule| rule.claims[0].values = vec!["y".into(), "z".into()]), false),
        (with(&|rule| rule.lifetime = Some(hour)), false),
        (with(&|rule| rule.grant = Grant::Read), false),
        (with(&|rule| rule.claims.push(claim("c"))), false),
        (with(&|rule| rule.claims[1] = claim("c")), false),
        (with(&|rule| (rule.lifetime, rule.audience) = (Some(day), "other".to_owned())), false),
    ] {
        let mut world = world();
        set(&mut world, base.clone());
        let backup = world.store.clone();
        set(&mut world, changed.clone());
        let kept = lose(&mut world, &backup);
        give_back(&mut world, &kept);
        let restored = rules::admission_rule(&world.store, &base.name).unwrap().map(|record| record.rule);
        assert_eq!(restored, stays.then(|| base.clone()), "{changed:?}");
    }
}
