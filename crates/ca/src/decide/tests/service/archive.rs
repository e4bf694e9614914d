//! The archive: what leaves the store, when, and what must stay.

use std::collections::BTreeSet;
use std::ops::Bound::Unbounded;

use certus_pki::{CertId, Feature, Grant, Lifetime, Reason, Role, Sha256, SpiffeId};
use certus_subjects::apps::{self, ServiceCert, ServiceHolder, ServiceRequest};
use certus_subjects::archive::{self, ArchiveStep, Segment};
use certus_subjects::audit::{self, AuditRecord};
use certus_subjects::decision::{Refusal, RenewalDenied, Reply};
use certus_subjects::format::Document;
use certus_subjects::nodes::{self, NodeState, Target};
use certus_subjects::settings::{self, Setting};
use certus_subjects::store::{Table, View};
use certus_subjects::tokens::CreateToken;

use super::super::rules;
use super::programs::by_hand;
use super::{Services, names, request};
use crate::command::Command;
use crate::command::amendment::Amendment;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::{World, identity, key, manager, operator, worker};

const DAY: Lifetime = Lifetime::from_days(1);
const WEEK: Lifetime = Lifetime::from_days(7);

/// A cluster with join rules that archives after a week, and the files of its manager.
struct Archiving {
    services: Services,
    files: Vec<Segment>,
}

impl Archiving {
    fn new() -> Archiving {
        let mut services = Services::of(rules::world());
        let (node, address) = (manager("m1"), "m1.internal:7443".to_owned());
        services.world.apply(&Command::SetManagerAddress { node, address }).unwrap();
        step(&mut services.world, ArchiveStep::Begin(WEEK), "m1").unwrap();
        Archiving { services, files: Vec::new() }
    }

    fn world(&mut self) -> &mut World {
        &mut self.services.world
    }

    /// Takes the steps that are due, as the manager `m1`.
    fn settle(&mut self) {
        let world = &mut self.services.world;
        while archive::is_cut_due(&world.store, world.now).unwrap() {
            step(world, ArchiveStep::Cut, "m1").unwrap();
            let number = self.files.len() as u64 + 1;
            if let Some(bytes) = archive::waiting_segment(&world.store, number).unwrap() {
                let info = archive::SEGMENTS.at(number).required(&world.store).unwrap();
                assert_eq!(info.hash, Sha256::of(&bytes));
                self.files.push(Segment::decode(&bytes).unwrap());
                step(world, ArchiveStep::Stored(number), "m1").unwrap();
            }
        }
    }

    fn pass(&mut self, days: u32) {
        for _ in 0..days {
            rules::pass(self.world(), 24);
            self.settle();
        }
    }

    fn issue(&mut self, request: ServiceRequest, lifetime: Lifetime) -> ServiceCert {
        let not_after = Some(self.world().now.plus(lifetime));
        self.services.issue(&ServiceRequest { not_after, ..request }).unwrap().1
    }

    fn archived(&self) -> BTreeSet<CertId> {
        let of_nodes = self.files.iter().flat_map(|file| file.node_certs().unwrap()).map(|cert| cert.cert);
        of_nodes
            .chain(self.files.iter().flat_map(|file| file.service_certs().unwrap()).map(|cert| cert.cert))
            .collect()
    }

    /// Returns the archived audit records, and then the later ones.
    fn whole_log(&self) -> Vec<AuditRecord> {
        let mut log = Vec::from_iter(self.files.iter().flat_map(|file| file.audit().unwrap()));
        let after = audit::after_audit_record(log.len() as u64);
        log.extend(audit::list_audit(&self.services.world.store, Some(&after), 1000).unwrap().items);
        log
    }
}

fn step(world: &mut World, step: ArchiveStep, by: &str) -> Result<Reply, Refusal> {
    world.apply(&LifeCycleCommand::Archive { step, by: manager(by) }.into())
}

fn set_period(world: &mut World, period: Option<Lifetime>) -> Result<Reply, Refusal> {
    let amendment = Amendment::Settings(vec![Setting::ArchiveAfter(period)]);
    world.apply(&Command::Amend { amendment, by: operator() })
}

/// Counts all rows but the list of segments, and the changes for watchers, which have their own limit.
fn rows(world: &World) -> usize {
    let tables = Table::ALL.into_iter().filter(|table| *table != Table::Changes);
    let all = tables.flat_map(|table| world.store.scan(table, Unbounded, Unbounded, usize::MAX).unwrap());
    all.filter(|(key, _)| !key.starts_with(b"archive segment/")).count()
}

fn join_with(
    world: &mut World,
    token: u8,
    name: &str,
    key: &certus_pki::PrivateKey,
) -> Result<CertId, Refusal> {
    world.create(CreateToken { sans: names(&["db.internal"]), ..world.token(token) }).unwrap();
    world.join(token, name, key).map(|issued| issued.cert)
}

#[test]
fn a_steady_cluster_stops_growing_and_loses_no_record() {
    let mut cluster = Archiving::new();
    let account = cluster.services.account(true);
    let mut own = join_with(cluster.world(), 9, "db-1", &key()).unwrap();
    let (mut issued, mut sizes) = (BTreeSet::new(), Vec::new());
    for day in 0..30 {
        let name = format!("job-{day}.apps.internal");
        let holder = ServiceHolder::Program { node: worker("db-1"), entry: "/etc/db".to_owned() };
        let of_program = ServiceRequest { holder, ..request(account, 0, "db.internal", &key()) };
        for request in [
            request(account, day, &name, &key()),
            of_program,
            by_hand(&operator(), &format!("CN={day}"), &[]),
        ] {
            issued.insert(cluster.issue(request, DAY).cert);
        }
        cluster.issue(by_hand(&operator(), &format!("CN=long-{day}"), &[]), Lifetime::from_days(90));
        issued.insert(rules::join(cluster.world(), "pods", &format!("pod-{day}")).unwrap().cert);
        own = cluster.world().renew(&worker("db-1"), own, &key()).unwrap().cert;
        cluster.world().revoke(Target::Node(worker("unknown"))).unwrap_err();
        cluster.pass(1);
        sizes.push(rows(cluster.world()));
    }
    // Two certificates of each day last 90 days. The worker's has three rows, and the other seven.
    let growth = Vec::from_iter(sizes.windows(2).map(|pair| pair[1] - pair[0]));
    assert!(growth[3] > 20 && growth[15..].iter().all(|rows| *rows == 10), "{growth:?}");

    cluster.pass(10);
    assert_eq!(cluster.archived(), issued);
    let log = cluster.whole_log();
    let end = log.last().map(|last| (last.number, audit::audit_hash(last)));
    assert_eq!(audit::audit_end(&cluster.services.world.store).unwrap(), end);
    for (number, pair) in (2..).zip(log.windows(2)) {
        assert_eq!((pair[1].number, pair[1].previous), (number, Sha256::of(&pair[0].encode())));
    }
    let store = &cluster.services.world.store;
    for since in log.iter().map(|record| record.at) {
        let skipped = archive::audit_records_before(store, since).unwrap() as usize;
        let older = log.iter().filter(|record| record.at < since).count();
        assert!(skipped <= older && older - skipped < 60, "{skipped} of {older}");
    }
    assert!(apps::serves_services(store).unwrap());
}

#[test]
fn a_node_keeps_the_certificates_that_renew_and_a_stolen_key_stays_refused() {
    let mut cluster = Archiving::new();
    let (world, stolen_key) = (cluster.world(), key());
    let first = join_with(world, 1, "web-1", &key()).unwrap();
    let previous = world.renew(&worker("web-1"), first, &key()).unwrap().cert;
    let newest = world.renew(&worker("web-1"), previous, &key()).unwrap().cert;
    let stolen = join_with(world, 2, "web-2", &stolen_key).unwrap();
    world.revoke(Target::Cert(stolen)).unwrap();
    world.replacement(3, "web-2");
    world.admin(4, "ann");
    cluster.pass(100);
    assert_eq!(cluster.archived(), BTreeSet::from([first]));

    let world = cluster.world();
    let is_denied = |refusal, expected: fn(&RenewalDenied) -> bool| matches!(refusal, Err(Refusal::RenewalRefused { why, .. }) if expected(&why));
    let renewed = world.renew(&worker("web-1"), first, &key()).map(|issued| issued.cert);
    assert!(is_denied(renewed, |why| matches!(why, RenewalDenied::NotOnRecord)));
    world.renew(&worker("web-1"), newest, &key()).unwrap();
    let joined = join_with(world, 5, "web-3", &stolen_key);
    assert!(is_denied(joined, |why| matches!(why, RenewalDenied::KeyRevoked { .. })));
}

#[test]
fn i10_a_compromised_operator_is_traced_through_archived_entries() {
    let mut cluster = Archiving::new();
    let world = cluster.world();
    let (ann, eve) = (rules::join(world, "staff", "ann").unwrap().node, identity(Role::Client, "eve"));
    let create = CreateToken { role: Role::Client, grant: Grant::Admin, by: ann.clone(), ..world.token(1) };
    world.create(create).unwrap();
    let command = world.admit(&nodes::JoinRequest { role: Role::Client, ..world.request(1, "eve", &key()) });
    world.apply(&command.unwrap()).unwrap();
    let entries = cluster.whole_log().len();
    cluster.pass(20);
    assert!(cluster.files[0].audit().unwrap().len() >= entries);

    let world = cluster.world();
    assert!(!rules::is_on_record(world, &ann));
    world.apply(&LifeCycleCommand::ReportOperator { node: ann, by: operator() }.into()).unwrap();
    let state = |node: &SpiffeId| nodes::node(&world.store, node).unwrap().unwrap().state;
    assert!(matches!(state(&eve), NodeState::Revoked { reason: Reason::PrivilegeWithdrawn, .. }));
}

#[test]
fn i10_a_name_finds_its_valid_certificate_after_a_newer_one_was_archived() {
    let mut cluster = Archiving::new();
    let request = || by_hand(&operator(), "CN=Ann", &["db.internal"]);
    let long = cluster.issue(request(), Lifetime::from_days(80));
    let short = cluster.issue(request(), DAY);
    cluster.pass(10);
    assert_eq!(cluster.archived(), BTreeSet::from([short.cert]));
    let World { store, now, .. } = cluster.world();
    for name in ["Ann", "db.internal"] {
        for found in
            [apps::service_certs_meant_by(store, name, *now), apps::find_service_certs(store, name, 9)]
        {
            assert_eq!(Vec::from_iter(found.unwrap().iter().map(|cert| cert.cert)), [long.cert], "{name}");
        }
    }
    let long = apps::service_cert(store, &long.cert).unwrap().unwrap();
    assert!(apps::has_successor(store, &long).unwrap());
}

#[test]
fn i10_a_clock_that_jumps_ahead_archives_no_valid_certificate() {
    let mut cluster = Archiving::new();
    cluster.pass(10);
    let valid = cluster.issue(by_hand(&operator(), "CN=valid", &[]), Lifetime::from_hours(1));
    let to = cluster.world().now;
    cluster.world().wait(Lifetime::from_days(300));
    cluster.settle();
    cluster.world().revoke(Target::Node(worker("unknown"))).unwrap_err();
    cluster.pass(2);
    assert_eq!(cluster.archived(), BTreeSet::new());

    let from = std::mem::replace(&mut cluster.world().now, to);
    cluster.world().apply(&LifeCycleCommand::SetTimeBack { from, by: operator() }.into()).unwrap();
    cluster.world().revoke(Target::Cert(valid.cert)).unwrap();
    let entries = cluster.whole_log().len() as u64;
    cluster.pass(9);
    assert_eq!(cluster.archived(), BTreeSet::from([valid.cert]));
    // The entry from the future does not hold up the later ones.
    assert_eq!(archive::progress(&cluster.world().store).unwrap().audit_through, entries);
    assert_eq!(nodes::revocation(&cluster.world().store, &valid.cert).unwrap(), None);
}

#[test]
fn a_segment_stays_in_the_store_until_every_manager_has_it() {
    let mut cluster = Archiving::new();
    let (m2, ..) = cluster.world().second_manager(1);
    cluster.issue(by_hand(&operator(), "CN=later", &[]), Lifetime::from_days(3));
    cluster.pass(20);
    let waiting = |world: &World, number| archive::waiting_segment(&world.store, number).unwrap().is_some();
    assert_eq!((cluster.files.len(), cluster.archived().len()), (1, 0));
    step(cluster.world(), ArchiveStep::Cut, "m1").unwrap();
    assert!(waiting(cluster.world(), 1));
    assert!(!archive::has_only_copy(&cluster.world().store, &manager("m1")).unwrap());

    // Nobody can confirm a segment in advance.
    step(cluster.world(), ArchiveStep::Stored(99), "m2").unwrap();
    cluster.pass(5);
    assert!(waiting(cluster.world(), 2) && cluster.archived().len() == 1);
    let remove = Command::RemoveManager { node: m2, compromised: false, by: operator() };
    cluster.world().apply(&remove).unwrap();
    cluster.settle();
    assert!(!waiting(cluster.world(), 2));
}

#[test]
fn a_new_manager_must_copy_the_archive_before_the_former_one_leaves() {
    let mut cluster = Archiving::new();
    cluster.pass(9);
    let world = cluster.world();
    world.second_manager(1);
    let only_copies =
        |world: &World| ["m1", "m2"].map(|id| archive::has_only_copy(&world.store, &manager(id)).unwrap());
    assert_eq!(only_copies(world), [true, false]);
    step(world, ArchiveStep::Stored(1), "m2").unwrap();
    assert_eq!(only_copies(world), [false, false]);
}

#[test]
fn an_upgraded_cluster_archives_only_after_an_admin_has_set_a_period() {
    let (safe_defaults, baseline) = Feature::KNOWN.split_last().unwrap();
    let mut cluster = Archiving { services: Services::with_features(baseline), files: Vec::new() };
    let (node, address) = (manager("m1"), "m1.internal:7443".to_owned());
    cluster.world().apply(&Command::SetManagerAddress { node, address }).unwrap();
    let old = cluster.issue(by_hand(&operator(), "CN=old", &[]), DAY);
    cluster.world().use_features(&[*safe_defaults]);
    cluster.pass(60);
    assert!(cluster.files.is_empty());

    let too_short = set_period(cluster.world(), Some(Lifetime::from_days(6)));
    assert!(matches!(too_short, Err(Refusal::OutOfBounds { .. })));
    set_period(cluster.world(), Some(WEEK)).unwrap();
    cluster.settle();
    assert_eq!(cluster.archived(), BTreeSet::from([old.cert]));

    set_period(cluster.world(), None).unwrap();
    assert!(step(cluster.world(), ArchiveStep::Begin(WEEK), "m1").is_err());
    cluster.pass(20);
    assert_eq!(
        (settings::policy(&cluster.world().store).unwrap().archive_after, cluster.files.len()),
        (None, 1)
    );
}
