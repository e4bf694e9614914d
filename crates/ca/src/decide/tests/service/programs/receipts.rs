//! Certificates of workloads and programs that only a worker's receipt knows after a restore.

use certus_pki::{CertId, Lifetime};
use certus_subjects::format::Document;
use certus_subjects::journal::{self, CertOrigin, Receipt};
use certus_subjects::nodes::{self, Target};
use certus_subjects::store::{Store, Table};
use certus_subjects::tokens::{self, Terms, TokenRecord};

use super::{is_revoked, program, with_worker};
use crate::command::Command;
use crate::command::life_cycle::{BeginGeneration, LifeCycleCommand};
use crate::command::service::ServiceCommand;
use crate::decide::tests::journal::{approve, give_back, run};
use crate::decide::tests::service::names;
use crate::tests::{START, World, manager, operator, worker};
use crate::views::effects;
use crate::views::report::Outcome;

fn allow(world: &mut World, workload: &str) {
    let (workload, nodes) = (workload.parse().unwrap(), vec!["db-*".to_owned()]);
    run(world, Command::Service(ServiceCommand::AllowWorkload { workload, nodes, by: operator() }));
}

fn forbid(workload: &str) -> Command {
    let workload = workload.parse().unwrap();
    Command::Service(ServiceCommand::ForbidWorkload { workload, nodes: Vec::new(), by: operator() })
}

fn set_names(world: &World, texts: &[&str]) -> Command {
    let token = nodes::node(&world.store, &worker("db-1")).unwrap().unwrap().admitted_by.unwrap();
    LifeCycleCommand::SetTerms { token, terms: Terms::default(), names: names(texts), by: operator() }.into()
}

#[test]
fn i10_a_receipt_outlasts_no_withdrawal_in_any_order() {
    for steps in [
        "issue restore withdraw receipts",
        "issue restore receipts withdraw",
        "issue restore withdraw grant receipts",
        "issue restore receipts revoke",
        "withdraw restore issue restore journal receipts",
        "withdraw restore issue restore receipts journal",
        "issue restore withdraw restore journal receipts",
    ] {
        let world = &mut with_worker().world;
        allow(world, "db");
        let backup = world.store.clone();
        let own = nodes::node(&world.store, &worker("db-1")).unwrap().unwrap().newest;
        let (mut receipts, mut kept, mut generation) = (Vec::new(), Vec::new(), 0);
        for step in steps.split(' ') {
            match step {
                "issue" => {
                    allow(world, "later");
                    let workloads = ["db", "later"].map(|id| CertOrigin::Workload(id.parse().unwrap()));
                    let programs =
                        ["db.internal", "a.apps.internal"].map(|name| CertOrigin::Program(names(&[name])));
                    receipts.extend(workloads.into_iter().chain(programs).map(|origin| Receipt {
                        node: worker("db-1"),
                        cert: CertId { serial: world.serial(), ..own },
                        issued_at: world.now,
                        not_after: world.now.plus(Lifetime::from_hours(1)),
                        origin,
                        generation,
                    }));
                }
                "withdraw" => {
                    for command in [forbid("db"), set_names(world, &["*.apps.internal"])] {
                        let effects =
                            effects::preview(&world.store, world.now, std::slice::from_ref(&command))
                                .unwrap()
                                .unwrap();
                        let warns = effects.effects.iter().any(|one| one.outcome == Outcome::Unrecorded);
                        assert_eq!(warns, generation > 0, "{steps}");
                        run(world, command);
                    }
                    kept.extend(journal::after(&world.store, 0).unwrap().into_iter().map(|row| row.entry));
                }
                "grant" => {
                    allow(world, "db");
                    let both = set_names(world, &["db.internal", "*.apps.internal"]);
                    run(world, both);
                }
                "revoke" => {
                    for name in ["workload/db", "db.internal"] {
                        let [receipt] = &journal::receipts_called(&world.store, name, world.now).unwrap()[..]
                        else {
                            panic!("{name}")
                        };
                        world.revoke(Target::Cert(receipt.cert)).unwrap();
                    }
                }
                "restore" => {
                    (world.store, generation) = (backup.clone(), generation + 10);
                    let (backup_made_at, generation) = (Some(START), Some(generation));
                    run(world, BeginGeneration { backup_made_at, generation, by: manager("m1") });
                    approve(world);
                }
                "journal" => assert!(give_back(world, &kept) > 0),
                _ => {
                    let receipts = receipts.clone();
                    run(
                        world,
                        LifeCycleCommand::RecordWitness { witness: None, receipts, by: manager("m1") },
                    );
                }
            }
        }
        let revoked =
            receipts.iter().map(|one| nodes::revocation(&world.store, &one.cert).unwrap().is_some());
        assert_eq!(Vec::from_iter(revoked), [true, false, true, false], "{steps}");
        // The restore has lost this rule.
        run(world, forbid("later"));
        assert!(nodes::revocation(&world.store, &receipts[1].cert).unwrap().is_some());
    }
}

#[test]
fn a_name_that_a_restore_has_taken_from_its_token_can_be_revoked() {
    let mut services = with_worker();
    let certs = ["db.internal", "a.apps.internal"].map(|name| services.issue(&program(&[name])).unwrap().1);
    let world = &mut services.world;
    // The token as a backup has it, beside the worker as an approval records it.
    let id = nodes::node(&world.store, &worker("db-1")).unwrap().unwrap().admitted_by.unwrap();
    let token =
        TokenRecord { sans: names(&["db.internal"]), ..tokens::token(&world.store, &id).unwrap().unwrap() };
    world.store.put(Table::Tokens, id.as_bytes(), &Document::encode(&token)).unwrap();
    run(world, BeginGeneration { backup_made_at: Some(START), generation: None, by: manager("m1") });
    assert_eq!(journal::lost_names(&world.store, &id, world.now).unwrap(), names(&["*.apps.internal"]));
    let same = set_names(world, &["db.internal"]);
    run(world, same);
    assert_eq!(journal::lost_names(&world.store, &id, world.now).unwrap(), []);
    assert_eq!(certs.map(|cert| is_revoked(&services, &cert)), [false, true]);
}

#[test]
fn a_late_receipt_with_a_lost_name_is_revoked_only_if_that_name_was_removed() {
    for is_removed in [false, true] {
        let world = &mut with_worker().world;
        let cert = CertId {
            serial: world.serial(),
            ..nodes::node(&world.store, &worker("db-1")).unwrap().unwrap().newest
        };
        let receipts = vec![Receipt {
            node: worker("db-1"),
            cert,
            issued_at: world.now,
            not_after: world.now.plus(Lifetime::from_hours(1)),
            origin: CertOrigin::Program(names(&["lost.internal"])),
            generation: 0,
        }];
        run(world, BeginGeneration { backup_made_at: Some(START), generation: None, by: manager("m1") });
        for name in [if is_removed { "lost.internal" } else { "other.internal" }, "db.internal"] {
            let change = set_names(world, &[name]);
            run(world, change);
        }
        run(world, LifeCycleCommand::RecordWitness { witness: None, receipts, by: manager("m1") });
        assert_eq!(nodes::revocation(&world.store, &cert).unwrap().is_some(), is_removed);
    }
}
