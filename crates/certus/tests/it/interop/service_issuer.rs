//! Other programs refuse an identity of the cluster below an issuer for services, also if its key was stolen.

use certus_pki::{
    AltName, CaPlan, CertPlan, Issuer, KeyType, LeafPlan, Lifetime, Names, PrivateKey, Serial, Signer,
    Subject, Usage, Validity, pem,
};
use test_requirements::has_program;

use crate::support::agents::run;
use crate::support::go;
use crate::support::harness::World;

/// Writes the root, a chain of a service, and one of a forged manager.
fn write_chains(world: &World) {
    let key = || PrivateKey::generate(KeyType::P256).unwrap();
    let (root_key, issuer_key, leaf_key) = (key(), key(), key());
    let (cluster, serial) = ("prod".parse().unwrap(), |number| Serial::from_random([number; 16]));
    let validity = Validity::starting(certus_node::system_clock()(), Lifetime::from_days(30));
    let root = Issuer::self_signed(&CaPlan::root(&cluster, validity), serial(1), &root_key).unwrap();
    let subject = Subject::of_ca("prod services m1", &issuer_key.public_key().hash()).unwrap();
    let public_key = issuer_key.public_key();
    let issuer =
        root.sign_noncritical_service_issuer(&subject, public_key, validity, serial(2), &root_key).unwrap();

    let names = Names::new([AltName::dns("web.internal").unwrap()]).unwrap();
    let plan = CertPlan::new(Subject::common_name("web.internal").unwrap(), names, Usage::SERVER, validity);
    let service = issuer.sign_cert(&plan, leaf_key.public_key(), serial(3), &issuer_key).unwrap();
    let (identity, sans) = ("spiffe://prod/manager/m1".parse().unwrap(), Vec::new());
    let plan = LeafPlan { identity, public_key: leaf_key.public_key().clone(), sans, validity };
    let manager = issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial(4), &issuer_key).unwrap();
    world.write("root.pem", &root.certificate().to_pem());
    for (file, leaf) in [("service.pem", service), ("manager.pem", manager)] {
        world.write(file, &(pem::encode(pem::CERTIFICATE, &leaf) + &issuer.certificate().to_pem()));
    }
}

#[test]
fn openssl_refuses_an_identity_below_an_issuer_for_services() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    write_chains(&world);
    let verify = |chain| run(&world, &format!("openssl verify -CAfile root.pem -untrusted {chain} {chain}"));
    assert_eq!(verify("service.pem").0, 0, "{}", verify("service.pem").1);
    assert!(verify("manager.pem").1.contains("permitted subtree violation"), "{}", verify("manager.pem").1);
}

#[test]
fn go_refuses_an_identity_below_an_issuer_for_services() {
    if !go::has_go(&[]) {
        return;
    }
    let world = World::new();
    write_chains(&world);
    go::build(&world, "verify", include_str!("verifiers/verify.go"));
    let verify = |chain| run(&world, &format!("./verify root.pem {chain}"));
    assert_eq!(verify("service.pem"), (0, String::new()));
    assert!(
        verify("manager.pem").1.contains("not permitted by any constraint"),
        "{}",
        verify("manager.pem").1
    );
}
