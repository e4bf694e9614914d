//! Tests of the records that an admin adds after a restore: chains, and the trust data that nodes retained.

use certus_pki::{
    CertId, Certificate, ErrorCode, Grant, Issuer, IssuerRef, KeptTrust, Lifetime, PrivateKey, Reason,
    Revocation, Signer, SpiffeId, error_code,
};
use certus_subjects::cluster::last_backup;
use certus_subjects::issuers::{IssuerState, all_issuers};
use certus_subjects::journal::unconfirmed;
use certus_subjects::nodes::{Target, revocation};
use certus_subjects::roots::bundle;

use crate::command::life_cycle::{BeginGeneration, LifeCycleCommand};
use crate::restore::check_chain;
use crate::tests::{self, START, World, key, manager, operator, worker};

pub(super) fn restore(world: &mut World) {
    world.wait(Lifetime::from_hours(1));
    world
        .apply(&BeginGeneration { backup_made_at: Some(START), generation: None, by: manager("m1") }.into())
        .unwrap();
}

/// A chain that no log has.
fn chain(
    world: &mut World,
    node: SpiffeId,
    (issuer, issuer_key): &(Issuer, PrivateKey),
) -> (CertId, Vec<Vec<u8>>) {
    let plan = tests::settings().plan(node, key().public_key().clone(), Vec::new(), world.now);
    let serial = world.serial();
    let leaf = issuer.sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial, issuer_key).unwrap();
    (CertId { issuer: issuer.key_hash(), serial }, vec![leaf, issuer.certificate().der.clone()])
}

pub(super) fn record(world: &mut World, chain: &[Vec<u8>]) -> Result<(), ErrorCode> {
    let checked = check_chain(&world.store, world.now, chain).unwrap();
    let command = LifeCycleCommand::RecordChain { chain: chain.to_vec(), grant: Grant::None, by: operator() };
    let recorded = world.apply(&command.into()).map(drop);
    assert_eq!(checked, recorded);
    recorded.map_err(|refusal| refusal.code())
}

fn confirm(world: &mut World, kept: &KeptTrust) {
    let (revocations, distrusted) = (kept.revocations.clone(), kept.distrusted.clone());
    world.apply(&LifeCycleCommand::ConfirmKept { revocations, distrusted, by: operator() }.into()).unwrap();
    assert!(unconfirmed(&world.store, world.now, kept).unwrap().is_empty());
}

fn reference(issuer: &Issuer) -> IssuerRef {
    IssuerRef { key_hash: issuer.key_hash(), not_after: issuer.certificate().not_after }
}

#[test]
fn a_recorded_chain_renews_and_its_unknown_issuer_retires() {
    let mut world = World::initialised();
    world.second_manager(1);
    let lost = world.fresh_issuer("m3");
    let (cert, chain) = chain(&mut world, worker("web-1"), &lost);
    restore(&mut world);
    assert_eq!(last_backup(&world.store).unwrap(), Some(START));
    assert_eq!(record(&mut world, &chain), Ok(()));
    assert_eq!(record(&mut world, &chain), Err(error_code::ALREADY_EXISTS));
    let issuer =
        all_issuers(&world.store, world.now).unwrap().into_iter().find(|one| one.key_hash == cert.issuer);
    assert!(matches!(issuer.unwrap().state, IssuerState::Retiring { .. }));
    world.renew(&worker("web-1"), cert, &key()).unwrap();
}

#[test]
fn i10_no_chain_is_recorded_for_a_manager_a_revoked_node_a_taken_id_or_another_root() {
    let mut world = World::initialised();
    let lost = world.fresh_issuer("m3");
    let [of_manager, of_revoked, outdated] =
        [manager("m9"), worker("web-1"), worker("web-2")].map(|node| chain(&mut world, node, &lost).1);
    let foreign = World::initialised().fresh_issuer("m3");
    let (_, foreign) = chain(&mut world, worker("web-3"), &foreign);
    restore(&mut world);
    let revoked = world.worker(1, "web-1");
    world.revoke(Target::Node(revoked.identity)).unwrap();
    world.worker(2, "web-2");
    assert_eq!(record(&mut world, &of_revoked), Err(error_code::ALREADY_REVOKED));
    assert_eq!(record(&mut world, &outdated), Err(error_code::ID_IN_USE));
    for chain in [&of_manager, &foreign, &Vec::new(), &outdated[1..].to_vec()] {
        assert!(record(&mut world, chain).is_err());
    }

    let revoke =
        |chain| LifeCycleCommand::RevokeChain { chain, reason: Reason::KeyCompromise, by: operator() }.into();
    assert!(world.apply(&revoke(foreign)).is_err());
    let serial = Certificate::from_der(&of_manager[0]).unwrap().serial;
    world.apply(&revoke(of_manager)).unwrap();
    assert!(revocation(&world.store, &CertId { issuer: lost.0.key_hash(), serial }).unwrap().is_some());
}

#[test]
fn i10_a_confirmed_revocation_ends_the_renewals_since_but_not_a_replacement() {
    let mut world = World::initialised();
    let (stolen, replaced) = (world.worker(1, "web-1"), world.worker(2, "web-2"));
    let lost = world.fresh_issuer("m3");
    world.wait(Lifetime::from_minutes(1));
    let (at, not_after) = (world.now, world.now.plus(Lifetime::from_days(9)));
    let (successor, chain) = chain(&mut world, replaced.identity.clone(), &lost);
    restore(&mut world);
    let by_thief = world.renew(&stolen.identity, stolen.cert, &key()).unwrap().cert;
    record(&mut world, &chain).unwrap();

    let revoked = |cert| Revocation { cert, at, reason: Reason::KeyCompromise, not_after };
    confirm(
        &mut world,
        &KeptTrust::default().with_revocations([stolen.cert, replaced.cert].map(revoked).to_vec()),
    );
    assert!(world.renew(&stolen.identity, by_thief, &key()).is_err());
    world.renew(&replaced.identity, successor, &key()).unwrap();
}

#[test]
fn i10_confirmed_issuers_stay_distrusted_but_no_report_ends_a_present_manager() {
    let mut world = World::initialised();
    let (_, second, _) = world.second_manager(1);
    let lost = world.fresh_issuer("m3");
    let (_, forged) = chain(&mut world, worker("web-1"), &lost);
    restore(&mut world);
    let distrusted = [&second, &lost.0, &world.issuer].map(reference).to_vec();
    confirm(&mut world, &KeptTrust::default().with_distrusted(distrusted.clone()));
    let trust = bundle(&world.store).unwrap().unwrap();
    let is_distrusted: Vec<bool> =
        distrusted.iter().map(|issuer| trust.has_distrusted(&issuer.key_hash)).collect();
    assert_eq!(is_distrusted, [true, true, false]);
    assert_eq!(record(&mut world, &forged), Err(error_code::ISSUER_NOT_ACTIVE));
}
