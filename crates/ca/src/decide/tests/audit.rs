//! The audit records of commands.

use std::net::IpAddr;

use certus_pki::Signer;
use certus_subjects::audit::{self, AuditRecord, Event, audit_end, audit_hash};
use certus_subjects::decision::{Refusal, RenewalDenied};
use certus_subjects::nodes::RenewRequest;

use crate::command::Command;
use crate::decide::apply_from;
use crate::tests::{World, key, operator};

fn records(world: &World) -> Vec<AuditRecord> {
    audit::list_audit(&world.store, None, 100).unwrap().items
}

#[test]
fn a_record_has_the_address_of_the_request() {
    let mut world = World::initialised();
    let create = Command::CreateToken(world.token(1));
    let from: Option<IpAddr> = Some("10.0.0.7".parse().unwrap());
    let mut create_from = |from| apply_from(&mut world.store, world.now, &create, from).unwrap();
    create_from(from).unwrap();
    // The token exists now.
    create_from(from).unwrap_err();
    create_from(None).unwrap_err();
    let records = records(&world);
    let [genesis, .., created, refused, without] = &records[..] else { panic!("{records:#?}") };
    assert_eq!((genesis.from, created.from, refused.from, without.from), (None, from, from, None));
    assert_eq!((&created.by, created.refused), (&Some(operator()), None));
    assert!(refused.refused.is_some());
    for pair in records.windows(2) {
        assert_eq!(pair[1].previous, audit_hash(&pair[0]));
    }
    assert_eq!(audit_end(&world.store).unwrap(), Some((records.len() as u64, audit_hash(without))));
}

/// So a manager can record the refusal of a renewal that it did not sign.
#[test]
fn a_refused_renewal_is_recorded_without_a_certificate() {
    let mut world = World::initialised();
    let held = world.worker(1, "web-1");
    let second = world.renew(&held.identity, held.cert, &key()).unwrap();
    world.renew(&held.identity, second.cert, &key()).unwrap();
    let public_key = key().public_key().clone();
    let request = RenewRequest { node: held.identity.clone(), from: held.cert, public_key };
    let renew = Command::Renew { request, planned_at: world.now, der: Vec::new() };
    let refused = world.apply(&renew).unwrap_err();
    assert!(matches!(refused, Refusal::RenewalRefused { why: RenewalDenied::OutdatedCert { .. }, .. }));
    let last = records(&world).pop().unwrap();
    assert_eq!(last.event, Event::Renewed { from: held.cert, cert: None });
    assert_eq!((last.by, last.refused), (Some(held.identity), Some(refused.code())));
}

#[test]
fn a_period_skips_only_older_records() {
    let mut world = World::initialised();
    let mut times = vec![world.now];
    for number in 1..=9 {
        world.wait(certus_pki::Lifetime::from_hours(1));
        world.worker(number, &format!("web-{number}"));
        times.push(world.now);
    }
    times.push(world.now.plus(certus_pki::Lifetime::from_hours(1)));
    let all = certus_subjects::audit::list_audit(&world.store, None, 500).unwrap().items;
    for since in times {
        let older = all.iter().filter(|record| record.at < since).count() as u64;
        assert_eq!(certus_subjects::archive::audit_records_before(&world.store, since).unwrap(), older);
    }
}
