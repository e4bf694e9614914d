//! The keys of issuers in the log: which may be shared, what their CRLs outlast, and what exposes them.

use certus_pki::{Issuer, IssuerRef, Sha256, Signer, Subject, Validity, defaults};
use certus_subjects::issuers::{self, IssuerState};
use certus_subjects::roots;

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::decide::tests::journal::{give_back, lose, run};
use crate::decide::tests::root_rotation::rotate;
use crate::decide::tests::rules::world;
use crate::tests::{World, key, manager, operator, worker};

/// The managers m1 and m2, each with a shared issuer of either purpose. Both have their certificates from `world.issuer`.
struct Cluster {
    world: World,
    for_nodes: [Sha256; 2],
    for_services: [Sha256; 2],
    private_of_m2: Issuer,
}

impl Cluster {
    fn new() -> Cluster {
        let mut world = world();
        let (_, private_of_m2, _) = world.second_manager(1);
        let [for_nodes, for_services] = [add_for_nodes, add_for_services].map(|add| {
            ["m1", "m2"].map(|id| {
                let issuer = add(&mut world, id);
                run(&mut world, share(issuer, id));
                issuer
            })
        });
        Cluster { world, for_nodes, for_services, private_of_m2 }
    }

    fn remove_m2(&mut self, compromised: bool) {
        run(&mut self.world, Command::RemoveManager { node: manager("m2"), compromised, by: operator() });
    }

    fn take_offline(&mut self) {
        let root = self.world.root.key_hash();
        run(&mut self.world, Command::TakeRootOffline { root, by: manager("m1") });
    }

    fn state(&self, issuer: Sha256) -> IssuerState {
        let all = issuers::all_issuers(&self.world.store, self.world.now).unwrap();
        all.into_iter().find(|one| one.key_hash == issuer).unwrap().state
    }

    fn is_frozen(&self, issuer: Sha256) -> bool {
        let cas = issuers::listing_cas(&self.world.store, self.world.now).unwrap();
        cas.iter().find(|ca| ca.key_hash == issuer).unwrap().is_frozen
    }
}

fn share(issuer: Sha256, by: &str) -> Command {
    let beside = Some(Sha256::of(b"sealed"));
    LifeCycleCommand::ShareIssuerKey { issuer, key_sealed: b"key".to_vec(), beside, by: manager(by) }.into()
}

fn add_for_nodes(world: &mut World, id: &str) -> Sha256 {
    let (issuer, _) = world.fresh_issuer(id);
    run(world, Command::AddIssuer { der: issuer.certificate().der.clone(), by: manager(id) });
    issuer.key_hash()
}

fn add_for_services(world: &mut World, id: &str) -> Sha256 {
    let (subject, serial) = (Subject::common_name(&format!("services {id}")).unwrap(), world.serial());
    let validity = Validity::starting(world.now, defaults::ISSUER_LIFETIME);
    let issuer = world
        .root
        .sign_service_issuer(&subject, key().public_key(), validity, serial, &world.root_key)
        .unwrap();
    run(
        world,
        Command::Service(ServiceCommand::AddIssuer {
            der: issuer.certificate().der.clone(),
            by: manager(id),
        }),
    );
    issuer.key_hash()
}

#[test]
fn i12_a_key_for_nodes_is_shared_only_beside_the_key_of_the_root() {
    type Event = fn(&mut Cluster);
    let another_data_key = |cluster: &mut Cluster| {
        cluster.take_offline();
        let (root, key_sealed) = (cluster.world.root.key_hash(), b"anew".to_vec());
        run(&mut cluster.world, Command::BringRootOnline { root, key_sealed, by: manager("m1") });
    };
    let cases: [(&str, Event, bool); 4] = [
        ("an online root", |_| {}, true),
        ("an offline root", Cluster::take_offline, false),
        ("another data key", another_data_key, false),
        ("an exposed root", |cluster| cluster.remove_m2(true), false),
    ];
    for (name, event, is_accepted) in cases {
        let mut cluster = Cluster::new();
        event(&mut cluster);
        let world = &mut cluster.world;
        let [for_nodes, for_services] = [add_for_nodes, add_for_services].map(|add| add(world, "m1"));
        assert_eq!(world.apply(&share(for_nodes, "m1")).is_ok(), is_accepted, "{name}");
        assert!(world.apply(&share(for_services, "m1")).is_ok(), "{name}");
    }
}

#[test]
fn i12_a_manager_shares_neither_the_issuer_of_its_own_certificate_nor_that_of_another_manager() {
    let Cluster { mut world, private_of_m2, .. } = Cluster::new();
    for issuer in [world.issuer.key_hash(), private_of_m2.key_hash()] {
        assert!(world.apply(&share(issuer, "m1")).is_err());
        assert_eq!(issuers::shared_key(&world.store, &issuer).unwrap(), None);
    }
}

#[test]
fn the_list_of_a_shared_issuer_goes_on_after_the_removal_of_its_manager() {
    let mut cluster = Cluster::new();
    cluster.remove_m2(false);
    let issuers = [cluster.for_services[1], cluster.for_nodes[1], cluster.private_of_m2.key_hash()];
    assert_eq!(issuers.map(|issuer| cluster.is_frozen(issuer)), [false, false, true]);
    cluster.take_offline();
    assert_eq!(issuers.map(|issuer| cluster.is_frozen(issuer)), [false, true, true]);
}

#[test]
fn i10_each_compromise_distrusts_all_shared_issuers_and_spares_the_one_that_authenticates_a_manager() {
    type Event = fn(&mut Cluster);
    let events: [(&str, Event); 5] = [
        ("a removal", |cluster| cluster.remove_m2(true)),
        ("a later report", |cluster| {
            cluster.remove_m2(false);
            run(&mut cluster.world, Command::DistrustIssuers { member: 2, by: operator() });
        }),
        ("the root", |cluster| drop(rotate(&mut cluster.world, false))),
        ("a node's report", |cluster| {
            cluster.remove_m2(false);
            let ca = cluster.private_of_m2.certificate();
            let distrusted = vec![IssuerRef { key_hash: ca.key_hash(), not_after: ca.not_after }];
            let (revocations, salt) = (Vec::new(), Sha256::of(b"new"));
            run(
                &mut cluster.world,
                LifeCycleCommand::ConfirmKeptWithSalt { revocations, distrusted, salt, by: operator() },
            );
        }),
        ("a removal that a restore has lost", |cluster| {
            let backup = cluster.world.store.clone();
            cluster.remove_m2(true);
            let kept = lose(&mut cluster.world, &backup);
            give_back(&mut cluster.world, &kept);
        }),
    ];
    for (name, event) in events {
        let mut cluster = Cluster::new();
        event(&mut cluster);
        for issuer in [cluster.for_nodes, cluster.for_services].concat() {
            assert_eq!(cluster.state(issuer), IssuerState::Distrusted, "{name}");
        }
        assert_eq!(cluster.state(cluster.world.issuer.key_hash()), IssuerState::Signing, "{name}");
    }
}

#[test]
fn i10_with_an_offline_root_only_its_own_compromise_ends_the_nodes_of_other_managers() {
    let mut cluster = Cluster::new();
    cluster.take_offline();
    cluster.remove_m2(true);
    assert_eq!(cluster.state(cluster.for_nodes[0]), IssuerState::Signing);
    rotate(&mut cluster.world, false);
    assert_eq!(cluster.state(cluster.for_nodes[0]), IssuerState::Distrusted);
}

#[test]
fn an_admin_distrusts_one_issuer_unless_a_manager_needs_it() {
    let mut cluster = Cluster::new();
    let distrust = |issuer, by| LifeCycleCommand::DistrustIssuer { issuer, by }.into();
    let own = cluster.world.issuer.key_hash();
    assert!(cluster.world.apply(&distrust(own, operator())).is_err());
    assert!(cluster.world.apply(&distrust(cluster.for_nodes[1], worker("w1"))).is_err());
    cluster.world.apply(&distrust(cluster.for_nodes[1], operator())).unwrap();
    assert_eq!(
        cluster.for_nodes.map(|one| cluster.state(one)),
        [IssuerState::Signing, IssuerState::Distrusted]
    );
    assert_eq!(cluster.state(cluster.for_services[1]), IssuerState::Signing);
}

#[test]
fn the_cross_certificate_of_an_undone_root_is_revoked_unless_an_issuer_needs_it() {
    for has_issuer in [false, true] {
        let mut world = world();
        let former = rotate(&mut world, true);
        let undone = world.root.key_hash();
        let trusted = roots::root_rotation(&world.store).unwrap().unwrap().trusted;
        let cross = trusted.intermediates.iter().find(|ca| ca.key_hash() == undone).unwrap().serial;
        if has_issuer {
            add_for_nodes(&mut world, "m1");
        }
        run(&mut world, Command::UndoRootRotation { signing: undone, by: operator() });
        (world.root, world.root_key) = former;
        let signer = world.root.key_hash();
        let is_listed = |world: &World| {
            let cas = issuers::listing_cas(&world.store, world.now).unwrap();
            cas.iter().any(|ca| ca.key_hash == signer && ca.revoked.iter().any(|one| one.serial == cross))
        };
        assert_eq!(is_listed(&world), !has_issuer);
        rotate(&mut world, true);
        assert!(is_listed(&world), "the next root has signed every issuer");
    }
}
