//! The keys of issuers for services in the log: who may share one, what its CRL outlasts, and what exposes it.

use certus_pki::{Issuer, IssuerRef, Sha256, Signer, Subject, Validity, defaults};

use crate::decide::tests::journal::{give_back, lose, run};
use crate::decide::tests::root_rotation::rotate;
use crate::decide::tests::rules::world;
use crate::read::{self, IssuerState};
use crate::tests::{World, key, manager, operator};
use crate::{Command, LifeCycleCommand, ServiceCommand};

/// The managers m1 and m2, each with a shared issuer for services.
struct Cluster {
    world: World,
    shared: [Sha256; 2],
    for_nodes_of_m2: Issuer,
}

fn share(issuer: Sha256, by: &str) -> Command {
    LifeCycleCommand::ShareIssuerKey { issuer, key_sealed: b"sealed".to_vec(), by: manager(by) }.into()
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

impl Cluster {
    fn new() -> Cluster {
        let mut world = world();
        run(&mut world, Command::SetManagerAddress { node: manager("m1"), address: "m1:7443".to_owned() });
        let (_, for_nodes_of_m2, _) = world.second_manager(1);
        let shared = ["m1", "m2"].map(|id| {
            let issuer = add_for_services(&mut world, id);
            run(&mut world, share(issuer, id));
            issuer
        });
        Cluster { world, shared, for_nodes_of_m2 }
    }

    fn remove_m2(&mut self, compromised: bool) {
        run(&mut self.world, Command::RemoveManager { node: manager("m2"), compromised, by: operator() });
    }

    fn state(&self, issuer: Sha256) -> IssuerState {
        let all = read::all_issuers(&self.world.store, self.world.now).unwrap();
        all.into_iter().find(|one| one.key_hash == issuer).unwrap().state
    }
}

#[test]
fn i12_a_manager_shares_only_its_own_issuers_for_services() {
    let Cluster { mut world, for_nodes_of_m2, .. } = Cluster::new();
    let for_services = add_for_services(&mut world, "m2");
    for (issuer, by, is_accepted) in
        [(for_nodes_of_m2.key_hash(), "m2", false), (for_services, "m1", false), (for_services, "m2", true)]
    {
        assert_eq!(world.apply(&share(issuer, by)).is_ok(), is_accepted);
        assert_eq!(read::shared_key(&world.store, &issuer).unwrap().is_some(), is_accepted);
    }
}

#[test]
fn the_list_of_a_shared_issuer_goes_on_after_the_removal_of_its_manager() {
    let mut cluster = Cluster::new();
    cluster.remove_m2(false);
    let cas = read::listing_cas(&cluster.world.store, cluster.world.now).unwrap();
    let is_frozen = |issuer| cas.iter().find(|ca| ca.key_hash == issuer).unwrap().is_frozen;
    assert!(!is_frozen(cluster.shared[1]) && is_frozen(cluster.for_nodes_of_m2.key_hash()));
}

#[test]
fn i10_each_compromise_distrusts_all_shared_issuers_and_spares_the_others_issuers_for_nodes() {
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
            let ca = cluster.for_nodes_of_m2.certificate();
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
        assert_eq!(
            cluster.shared.map(|issuer| cluster.state(issuer)),
            [IssuerState::Distrusted; 2],
            "{name}"
        );
        assert_eq!(cluster.state(cluster.world.issuer.key_hash()), IssuerState::Signing, "{name}");
    }
}
