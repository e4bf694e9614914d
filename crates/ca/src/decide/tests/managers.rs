//! Managers: registration, address, removal.

use certus_pki::{Change, Lifetime, Reason, Sha256, SpiffeId, Validity};
use certus_subjects::cluster::{self, Deltas, deltas_since};
use certus_subjects::decision::{IssueDecision, Refusal, Reply};
use certus_subjects::managers::{self, ManagerRecord, RegisterManager};
use certus_subjects::nodes::{self, Target};
use certus_subjects::roots;

use crate::command::Command;
use crate::tests::{World, key, manager, operator, worker};

fn present(world: &World) -> Vec<ManagerRecord> {
    let all = managers::all_managers(&world.store).unwrap();
    all.into_iter().filter(|manager| manager.removed_at.is_none()).collect()
}

fn set_address(world: &mut World, node: SpiffeId, address: &str) -> Result<Reply, Refusal> {
    world.apply(&Command::SetManagerAddress { node, address: address.to_owned() })
}

fn remove(world: &mut World, compromised: bool) -> Result<Reply, Refusal> {
    world.apply(&Command::RemoveManager { node: manager("m2"), compromised, by: operator() })
}

fn issuer_hash(issuer: &certus_pki::Issuer) -> Sha256 {
    issuer.key_hash()
}

#[test]
fn the_first_manager_has_number_one_and_the_first_issuer() {
    let mut world = World::initialised();
    assert_eq!(
        set_address(&mut world, manager("m1"), "10.0.0.1:7443"),
        Ok(Reply::ManagerAddressSet { member: 1 })
    );
    let first = present(&world).pop().unwrap();
    assert_eq!(first.issuers, [issuer_hash(&world.issuer)]);
    assert!(first.voter);
    assert_eq!(
        set_address(&mut world, manager("m1"), "10.0.0.2:7443"),
        Ok(Reply::ManagerAddressSet { member: 1 })
    );
    assert_eq!(present(&world).pop().unwrap().address, "10.0.0.2:7443");
    for bad in ["", "m1", ":7443", "m1:0", "m1:99999", &format!("{}:1", "x".repeat(300))] {
        let refused = set_address(&mut world, manager("m1"), bad).unwrap_err();
        assert!(matches!(refused, Refusal::OutOfBounds { .. }), "{bad}: {refused:?}");
    }
}

#[test]
fn an_address_alone_does_not_make_a_node_a_manager() {
    let mut world = World::initialised();
    let web = world.worker(1, "web-1");
    let refused = set_address(&mut world, web.identity, "10.0.0.9:7443").unwrap_err();
    assert!(matches!(refused, Refusal::NotAManager { .. }), "{refused:?}");
    set_address(&mut world, manager("m1"), "10.0.0.1:7443").unwrap();
    world.join_manager(2);
    let refused = set_address(&mut world, manager("m2"), "10.0.0.2:7443").unwrap_err();
    assert!(matches!(refused, Refusal::NotAManager { .. }), "{refused:?}");
}

#[test]
fn a_registered_manager_has_a_number_and_an_accepted_issuer() {
    let mut world = World::initialised();
    let (node, issuer, _) = world.second_manager(1);
    let second = managers::manager(&world.store, &node).unwrap().unwrap();
    assert_eq!((second.member, second.issuers), (2, vec![issuer_hash(&issuer)]));
    let bundle = roots::bundle(&world.store).unwrap().unwrap();
    assert!(bundle.has_issuer(&issuer_hash(&issuer)));

    // Registered again with an empty log: the old number is not reused.
    let (another, _) = world.fresh_issuer("m2");
    let registration = world.registration("m2", &another);
    let reply = world.register(registration).unwrap();
    assert!(matches!(reply, Reply::ManagerRegistered { member: 3, .. }), "{reply:?}");
    assert_eq!(present(&world).iter().map(|manager| manager.member).collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn registration_needs_a_manager_and_a_valid_issuer() {
    let mut world = World::initialised();
    world.second_manager(1);
    world.worker(2, "m3");
    let (issuer, _) = world.fresh_issuer("m3");
    let registration = RegisterManager { node: worker("m3"), ..world.registration("m2", &issuer) };
    let refused = world.register(registration).unwrap_err();
    assert!(matches!(refused, Refusal::NotAManager { .. }), "{refused:?}");

    let foreign = World::empty();
    let registration = world.registration("m2", &foreign.issuer);
    let refused = world.register(registration).unwrap_err();
    assert!(matches!(refused, Refusal::PlanMismatch { .. }), "{refused:?}");
}

#[test]
fn i10_a_removed_manager_can_neither_renew_nor_sign_nor_return() {
    let mut world = World::initialised();
    let (node, issuer, issuer_key) = world.second_manager(1);
    let before = cluster::epoch(&world.store).unwrap();
    let newest = nodes::node(&world.store, &node).unwrap().unwrap().newest;
    let reply = remove(&mut world, true).unwrap();
    let Reply::ManagerRemoved { member: Some(2), certs, .. } = reply else { panic!("{reply:?}") };
    assert_eq!(certs, [newest]);
    let Deltas::Changed(deltas) = deltas_since(&world.store, before, 10).unwrap() else { panic!() };
    let distrusted = Change::IssuerRemoved(issuer_hash(&issuer));
    assert!(deltas.iter().any(|delta| delta.changes.contains(&distrusted)));

    let refused = world.renew(&node, newest, &key()).unwrap_err();
    assert!(matches!(refused, Refusal::RenewalRefused { .. }), "{refused:?}");
    // An otherwise valid certificate that it signed for another node.
    let create = world.token(9);
    world.create(create).unwrap();
    let request = world.request(9, "web-9", &key());
    let Ok(IssueDecision::New(plan)) = nodes::plan_join(&world.store, world.now, &request).unwrap() else {
        panic!()
    };
    let serial = world.serial();
    let der = issuer.sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial, &issuer_key).unwrap();
    let refused = world.apply(&Command::Admit { request, planned_at: world.now, der }).unwrap_err();
    assert!(matches!(refused, Refusal::IssuerNotActive { .. }), "{refused:?}");
    let bundle = roots::bundle(&world.store).unwrap().unwrap();
    assert!(bundle.has_distrusted(&issuer_hash(&issuer)) && !bundle.has_issuer(&issuer_hash(&issuer)));
    assert!(remove(&mut world, true).is_err());
}

#[test]
fn the_issuer_of_a_removed_manager_is_accepted_until_it_is_distrusted() {
    let mut world = World::initialised();
    let (_, issuer, issuer_key) = world.second_manager(1);
    world.issuer = issuer.clone();
    world.issuer_key = issuer_key;
    let web = world.worker(2, "web-1");
    assert_eq!(
        nodes::node(&world.store, &web.identity).unwrap().unwrap().newest.issuer,
        issuer_hash(&issuer)
    );
    let early = world.apply(&Command::DistrustIssuers { member: 2, by: manager("m1") }).unwrap_err();
    assert!(matches!(early, Refusal::OutOfBounds { .. }), "{early:?}");
    remove(&mut world, false).unwrap();
    let bundle = roots::bundle(&world.store).unwrap().unwrap();
    assert!(bundle.has_issuer(&issuer_hash(&issuer)));
    let distrust = Command::DistrustIssuers { member: 2, by: manager("m1") };
    let distrusted = world.apply(&distrust).unwrap();
    assert!(
        matches!(&distrusted, Reply::IssuersDistrusted { issuers, .. } if *issuers == [issuer_hash(&issuer)])
    );
    // Repeating the command changes nothing.
    let revision = cluster::revision(&world.store).unwrap();
    let second_reply = world.apply(&distrust).unwrap();
    assert_eq!(second_reply, Reply::IssuersDistrusted { issuers: Vec::new(), revision });
    assert_eq!(cluster::revision(&world.store).unwrap(), revision);
}

#[test]
fn the_last_manager_cannot_be_removed() {
    let mut world = World::initialised();
    set_address(&mut world, manager("m1"), "10.0.0.1:7443").unwrap();
    let remove = Command::RemoveManager { node: manager("m1"), compromised: false, by: operator() };
    assert!(matches!(world.apply(&remove).unwrap_err(), Refusal::LastNode { .. }));
}

#[test]
fn a_managers_record_has_its_issuers_without_expired_ones() {
    let mut world = World::initialised();
    set_address(&mut world, manager("m1"), "10.0.0.1:7443").unwrap();
    let add = |world: &mut World| {
        let (issuer, _) = world.fresh_issuer("m1");
        let der = issuer.certificate().der.clone();
        world.apply(&Command::AddIssuer { der, by: manager("m1") }).unwrap();
        issuer_hash(&issuer)
    };
    let second = add(&mut world);
    assert_eq!(present(&world)[0].issuers, [issuer_hash(&world.issuer), second]);
    let validity: Validity = Validity::starting(world.now, certus_pki::defaults::ISSUER_LIFETIME);
    world.now = validity.not_after.plus(Lifetime::from_secs(1));
    let third = add(&mut world);
    assert_eq!(present(&world)[0].issuers, [third]);
}

#[test]
fn a_promotion_is_recorded() {
    let mut world = World::initialised();
    let (node, ..) = world.second_manager(1);
    let reply = world.apply(&Command::Promote { node, by: operator() });
    assert_eq!(reply, Ok(Reply::Promoted { member: 2 }));
    let refused = world.apply(&Command::Promote { node: manager("m7"), by: operator() }).unwrap_err();
    assert!(matches!(refused, Refusal::NotAManager { .. }), "{refused:?}");
    let target = Target::Node(manager("m2"));
    let revoked = world.apply(&Command::Revoke { target, reason: Reason::Superseded, by: operator() });
    assert!(revoked.is_ok());
}
