//! A cluster that adopts a CA outside it.

use certus_pki::alt_name::{AltName, Names};
use certus_pki::{
    AuthorityPlan, CertId, CertPlan, Certificate, Change, Issuer, Lifetime, PrivateKey, Purpose, Reason,
    Rejection, Serial, Signer, Subject, Usage, Validity, error_code, verify_peer,
};
use certus_subjects::cluster::{Deltas, deltas_since, epoch};
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::nodes::{self, Target};
use certus_subjects::roots::{
    self, AdoptCa, AdoptedCert, AdoptedIssuer, adopted_ca, adopted_certs, bundle, find_adopted_certs,
    root_rotation,
};

use super::root_rotation::rotate;
use crate::command::Command;
use crate::tests::{self, START, World, key, operator};

pub(super) struct OldCa {
    root: Issuer,
    key: PrivateKey,
}

impl OldCa {
    pub(super) fn new(path_len: Option<u8>) -> OldCa {
        let key = key();
        let plan = AuthorityPlan::new(Subject::common_name("old CA").unwrap(), path_len, year());
        OldCa { root: Issuer::new_root(&plan, Serial::from_random([201; 16]), &key).unwrap(), key }
    }

    fn issue(&self, name: &str, number: u8) -> (Vec<u8>, AdoptedCert) {
        let names = Names::new([AltName::dns(name).unwrap()]).unwrap();
        let plan = CertPlan::new(Subject::common_name(name).unwrap(), names, Usage::ANY, year());
        let serial = Serial::from_random([number; 16]);
        let der = self.root.sign_cert(&plan, key().public_key(), serial, &self.key).unwrap();
        let record = AdoptedCert {
            cert: CertId { issuer: self.root.key_hash(), serial },
            name: name.to_owned(),
            names: vec![format!("dns:{name}")],
            issued_at: START,
            not_after: year().not_after,
            revoked: None,
        };
        (der, record)
    }

    pub(super) fn adoption(&self, world: &World, certs: Vec<AdoptedCert>) -> AdoptCa {
        let serial = Serial::from_random([202; 16]);
        let cross = self.root.cross_sign(world.root.certificate(), year(), serial, &self.key);
        AdoptCa {
            root_der: self.root.certificate().der.clone(),
            cross: cross.ok().map(|cross| cross.certificate().der.clone()),
            certs,
            by: operator(),
        }
    }
}

fn year() -> Validity {
    Validity::starting(START, Lifetime::from_days(365))
}

#[test]
fn certificates_of_an_adopted_ca_are_accepted_recorded_and_revoked() {
    let mut world = World::initialised();
    let ca = OldCa::new(None);
    let (db, db_record) = ca.issue("db.example.org", 101);
    let (web, web_record) = ca.issue("web.example.org", 102);
    let gone = AdoptedCert { revoked: Some((START, Reason::KeyCompromise)), ..web_record };
    let adoption = ca.adoption(&world, vec![db_record.clone(), gone]);
    let before = epoch(&world.store).unwrap();
    world.apply(&Command::AdoptCa(adoption.clone())).unwrap();
    let accepts = |world: &World, der: &Vec<u8>| {
        let bundle = bundle(&world.store).unwrap().unwrap();
        verify_peer(&[der], &bundle, world.now, Purpose::Client).is_ok()
    };
    assert!(accepts(&world, &db) && !accepts(&world, &web), "what was revoked stays revoked");
    // Nodes that follow the changes have the same bundle as those that are given all of it.
    let Deltas::Changed(deltas) = deltas_since(&world.store, before, 10).unwrap() else { panic!() };
    assert!(deltas[0].changes.iter().any(|change| matches!(change, Change::AdoptedRoots(_))));

    let cert = db_record.cert;
    let revoke = Command::Revoke { target: Target::Cert(cert), reason: Reason::Superseded, by: operator() };
    let reply = world.apply(&revoke).unwrap();
    assert!(matches!(reply, Reply::AdoptedCertRevoked { cert: came, .. } if came == cert), "{reply:?}");
    assert!(!accepts(&world, &db));
    assert!(matches!(world.apply(&revoke), Err(Refusal::AlreadyRevoked { .. })));
    let listed = adopted_certs(&world.store, None, 10).unwrap().items;
    assert_eq!(listed.len(), 2);
    assert!(listed.iter().all(|cert| cert.revoked.is_some()));
    assert_eq!(find_adopted_certs(&world.store, "db.example.org", 5).unwrap().len(), 1);
    assert_eq!(find_adopted_certs(&world.store, &cert.serial.to_string()[..8], 5).unwrap().len(), 1);

    let distrust = Command::DistrustAdoptedCa { by: operator() };
    world.apply(&distrust).unwrap();
    assert_eq!(adopted_ca(&world.store), Ok(None));
    assert!(adopted_certs(&world.store, None, 10).unwrap().items.is_empty());
    assert!(root_rotation(&world.store).unwrap().unwrap().trusted.intermediates.is_empty());
    assert!(bundle(&world.store).unwrap().unwrap().adopted().is_empty());
    assert!(matches!(world.apply(&distrust), Err(Refusal::RotationState { .. })));
}

/// The adopted CA signed the root that was stolen, and its own key is not in the cluster to sign the next one.
#[test]
fn a_compromised_root_ends_what_the_adopted_ca_signed_for_the_cluster() {
    let mut world = World::initialised();
    let ca = OldCa::new(None);
    let (db, db_record) = ca.issue("db.example.org", 105);
    let adoption = ca.adoption(&world, vec![db_record]);
    let cross = adoption.cross.clone().unwrap();
    world.apply(&Command::AdoptCa(adoption)).unwrap();
    let node = world.worker(1, "web-1");
    let leaf = nodes::cert(&world.store, &node.cert).unwrap().unwrap().der;
    let chain = vec![leaf, world.issuer.certificate().der.clone()];
    let leads_to_ca = |world: &World| {
        let bundle = bundle(&world.store).unwrap().unwrap();
        let presented = bundle.trusted_roots().chain_for(&chain);
        let top = Certificate::from_der(presented.last().unwrap()).unwrap();
        top.verify_signed_by(ca.root.certificate())
    };
    assert!(leads_to_ca(&world));
    let (stolen, stolen_key) = rotate(&mut world, false);
    assert!(!leads_to_ca(&world), "programs that trust only the adopted CA need the new root");

    // Its clients go on, and the thief cannot pose as one of them.
    let bundle = bundle(&world.store).unwrap().unwrap();
    verify_peer(&[&db], &bundle, world.now, Purpose::Client).unwrap();
    let names = Names::new([AltName::dns("db.example.org").unwrap()]).unwrap();
    let plan = CertPlan::new(Subject::common_name("db").unwrap(), names, Usage::ANY, year());
    let serial = Serial::from_random([106; 16]);
    let forged = stolen.sign_cert(&plan, key().public_key(), serial, &stolen_key).unwrap();
    let refused = verify_peer(&[forged, cross], &bundle, world.now, Purpose::Client).unwrap_err();
    assert!(matches!(refused, Rejection::Revoked { .. }), "{refused:?}");
}

/// Programs that trust only the adopted CA accept nodes: its signature is in the nodes' chains.
#[test]
fn nodes_present_what_leads_to_the_adopted_ca() {
    for (path_len, leads) in [(None, true), (Some(2), true), (Some(0), false)] {
        let mut world = World::initialised();
        let ca = OldCa::new(path_len);
        let adoption = ca.adoption(&world, Vec::new());
        assert_eq!(adoption.cross.is_some(), leads, "path length {path_len:?}");
        world.apply(&Command::AdoptCa(adoption)).unwrap();
        let bundle = bundle(&world.store).unwrap().unwrap();
        let node = world.worker(1, "web-1");
        let leaf = nodes::cert(&world.store, &node.cert).unwrap().unwrap().der;
        let chain = vec![leaf, world.issuer.certificate().der.clone()];
        let chain = bundle.trusted_roots().chain_for(&chain);
        let top = Certificate::from_der(chain.last().unwrap()).unwrap();
        assert_eq!(top.verify_signed_by(ca.root.certificate()), leads);
    }
}

#[test]
fn only_a_sound_root_with_its_own_signature_is_adopted() {
    let mut world = World::initialised();
    let ca = OldCa::new(None);
    let good = ca.adoption(&world, Vec::new());
    let own = AdoptCa { root_der: world.root.certificate().der.clone(), cross: None, ..good.clone() };
    let not_a_ca = AdoptCa { root_der: ca.issue("db.example.org", 103).0, ..good.clone() };
    let foreign_cross =
        AdoptCa { cross: OldCa::new(None).adoption(&world, Vec::new()).cross, ..good.clone() };
    for (wrong, code) in [
        (own, error_code::ALREADY_EXISTS),
        (not_a_ca, error_code::PLAN_MISMATCH),
        (foreign_cross, error_code::PLAN_MISMATCH),
    ] {
        let refused = world.apply(&Command::AdoptCa(wrong)).unwrap_err();
        assert_eq!(refused.code(), code, "{refused}");
    }
    assert_eq!(adopted_ca(&world.store), Ok(None));
    world.apply(&Command::AdoptCa(good.clone())).unwrap();
    world.apply(&Command::AdoptCa(good)).unwrap();
    let other = OldCa::new(None).adoption(&world, Vec::new());
    assert!(matches!(world.apply(&Command::AdoptCa(other)), Err(Refusal::AlreadyExists { .. })));
}

#[test]
fn a_compromised_manager_ends_the_trust_only_if_it_had_the_key() {
    for (key_sealed, compromised, is_trusted) in
        [("", true, true), ("key", false, true), ("key", true, false)]
    {
        let mut world = World::initialised();
        world.second_manager(2);
        let adoption = OldCa::new(None).adoption(&world, Vec::new());
        let issuer =
            AdoptedIssuer { der: adoption.root_der.clone(), key_sealed: key_sealed.into(), list_number: 0 };
        world.apply(&Command::AdoptCa(adoption)).unwrap();
        world.apply(&Command::AdoptIssuer { issuer, by: operator() }).unwrap();
        world
            .apply(&Command::RemoveManager { node: tests::manager("m2"), compromised, by: operator() })
            .unwrap();
        assert_eq!(adopted_ca(&world.store).unwrap().is_some(), is_trusted);
        assert!(is_trusted || roots::adopted_issuers(&world.store).unwrap()[0].key_sealed.is_empty());
    }
}
