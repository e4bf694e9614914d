//! A plan is compared with the signed certificate: every single difference is found.

use certus_forge::LeafSpec;
use certus_pki::issue::PlanMismatch;
use certus_pki::{
    CaPlan, Certificate, Issuer, KeyType, LeafPlan, Lifetime, PrivateKey, PublicUrl, Role, San, Serial,
    Signer, UnixTime, Validity,
};
use der::{Decode, Encode};
use x509_cert::time::Time;

use crate::world::{NOW, WEB, World, patched};

struct Bench {
    root: Issuer,
    key: PrivateKey,
    plan: LeafPlan,
}

impl Bench {
    fn new() -> Bench {
        let key = fresh();
        let plan = CaPlan::root(&"prod".parse().unwrap(), Validity::starting(NOW, Lifetime::from_days(30)));
        let root = Issuer::self_signed(&plan, Serial::from_random([1; 16]), &key).unwrap();
        let sans = ["web.internal", "*.web.internal", "10.0.0.7", "2001:db8::1"];
        let plan = LeafPlan {
            identity: WEB.parse().unwrap(),
            public_key: fresh().public_key().clone(),
            sans: sans.into_iter().map(|san| san.parse().unwrap()).collect(),
            validity: Validity::starting(NOW, Lifetime::from_days(1)),
        };
        Bench { root, key, plan }
    }

    fn sign(&self, plan: &LeafPlan) -> Vec<u8> {
        self.root
            .sign_leaf(certus_pki::NodeSubject::Id, plan, Serial::from_random([2; 16]), &self.key)
            .unwrap()
    }

    /// Returns the result for a certificate of a plan with one change.
    fn check(&self, change: impl FnOnce(&mut LeafPlan)) -> Result<(), PlanMismatch> {
        let mut plan = self.plan.clone();
        change(&mut plan);
        self.read(&self.sign(&plan))
    }

    fn read(&self, der: &[u8]) -> Result<(), PlanMismatch> {
        let checked =
            self.plan.check(certus_pki::NodeSubject::Id, None, &Certificate::from_der(der).unwrap());
        // The fast path recognises exactly what the full check accepts.
        assert_eq!(
            self.plan.recognise(certus_pki::NodeSubject::Id, None, der).is_some(),
            checked.is_ok(),
            "{checked:?}"
        );
        checked
    }
}

fn fresh() -> PrivateKey {
    PrivateKey::generate(KeyType::P256).ok().unwrap()
}

#[track_caller]
fn differs(what: &str, outcome: Result<(), PlanMismatch>) {
    let mismatch = outcome.expect_err("a difference");
    assert_eq!(mismatch.what, what, "{mismatch:?}");
    assert_ne!(mismatch.expected, mismatch.came);
}

#[test]
fn certificates_match_their_plan_for_every_role_and_key_type() {
    let bench = Bench::new();
    for role in Role::ALL {
        for key_type in [KeyType::P256, KeyType::P384, KeyType::Ed25519, KeyType::Rsa(2048)] {
            let mut plan = bench.plan.clone();
            plan.identity.role = role;
            plan.public_key = PrivateKey::generate(key_type).ok().unwrap().public_key().clone();
            let der = bench.sign(&plan);
            let certificate = Certificate::from_der(&der).unwrap();
            assert_eq!(
                plan.check(certus_pki::NodeSubject::Id, None, &certificate),
                Ok(()),
                "{role} {key_type}"
            );
            let part = plan.recognise(certus_pki::NodeSubject::Id, None, &der).unwrap();
            assert_eq!(part.serial, certificate.serial);
            assert_eq!(part.issuer_der, certificate.issuer_der);
            assert_eq!(Some(part.key_id), certificate.authority_key_id);
        }
    }
}

#[test]
fn a_leaf_names_the_address_at_which_its_issuer_is_published() {
    let bench = Bench::new();
    let url: PublicUrl = "http://ca.internal".parse().unwrap();
    let root = bench.root.clone().published_at(Some(url.clone()));
    let der = root
        .sign_leaf(certus_pki::NodeSubject::Id, &bench.plan, Serial::from_random([2; 16]), &bench.key)
        .unwrap();
    let certificate = Certificate::from_der(&der).unwrap();
    assert_eq!(PublicUrl::of(&certificate).as_ref(), Some(&url));
    assert_eq!(bench.plan.check(certus_pki::NodeSubject::Id, Some(&url), &certificate), Ok(()));
    assert!(bench.plan.recognise(certus_pki::NodeSubject::Id, Some(&url), &der).is_some());
    let other = "http://other.internal".parse().unwrap();
    for wrong in [None, Some(&other)] {
        differs("extensions", bench.plan.check(certus_pki::NodeSubject::Id, wrong, &certificate));
        assert!(bench.plan.recognise(certus_pki::NodeSubject::Id, wrong, &der).is_none());
    }
}

#[test]
fn a_leaf_has_the_usual_encoding() {
    let bench = Bench::new();
    let of = |at: i64| {
        let validity = Validity { not_before: UnixTime::from_secs(1), not_after: UnixTime::from_secs(at) };
        let key = fresh();
        let root = CaPlan::root(&"prod".parse().unwrap(), validity);
        let root = Issuer::self_signed(&root, Serial::from_random([1; 16]), &key).unwrap();
        let plan = LeafPlan { validity, ..bench.plan.clone() };
        // Numbers with and without a sign bit, and shorter ones.
        for serial in [[0xff; 16], [0x7f; 16], [0; 16], [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x80, 1]] {
            let der = root
                .sign_leaf(certus_pki::NodeSubject::Id, &plan, Serial::from_random(serial), &key)
                .unwrap();
            let read = x509_cert::Certificate::from_der(&der).unwrap();
            assert_eq!(read.to_der().unwrap(), der);
            assert!(plan.recognise(certus_pki::NodeSubject::Id, None, &der).is_some());
            assert!(Certificate::from_der(&der).unwrap().verify_signed_by(root.certificate()));
        }
        let der =
            root.sign_leaf(certus_pki::NodeSubject::Id, &plan, Serial::from_random([1; 16]), &key).unwrap();
        x509_cert::Certificate::from_der(&der).unwrap().tbs_certificate().validity().not_after
    };
    // RFC 5280 4.1.2.5: the last second of 2049, and the next one.
    assert!(matches!(of(2_524_607_999), Time::UtcTime(_)));
    assert!(matches!(of(2_524_608_000), Time::GeneralTime(_)));
}

#[test]
fn differences_in_names_key_and_times_are_found() {
    let bench = Bench::new();
    let second = Lifetime::from_secs(1);
    differs("identity", bench.check(|p| p.identity.id = "web-2".parse().unwrap()));
    differs("identity", bench.check(|p| p.identity.role = Role::Client));
    differs("identity", bench.check(|p| p.identity.cluster = "dev".parse().unwrap()));
    differs("names", bench.check(|p| p.sans.clear()));
    differs("names", bench.check(|p| drop(p.sans.pop())));
    differs("names", bench.check(|p| p.sans.push("more.internal".parse().unwrap())));
    differs("names", bench.check(|p| p.sans.push(p.sans[0].clone())));
    differs("names", bench.check(|p| p.sans.swap(0, 1)));
    differs("names", bench.check(|p| p.sans[2] = "10.0.0.8".parse().unwrap()));
    differs("names", bench.check(|p| p.sans[0] = San::Dns("10.0.0.7".into())));
    differs("key", bench.check(|p| p.public_key = fresh().public_key().clone()));
    differs("not before", bench.check(|p| p.validity.not_before = p.validity.not_before.plus(second)));
    differs("not after", bench.check(|p| p.validity.not_after = p.validity.not_after.minus(second)));
}

#[test]
fn differences_in_extensions_are_found() {
    let bench = Bench::new();
    let der = bench.sign(&bench.plan);
    assert_eq!(bench.read(&der), Ok(()));
    let patch = |from: &[u8], to: &[u8]| bench.read(&patched(&der, from, to));
    // Key usage: nonRepudiation beside digitalSignature.
    differs("extensions", patch(&[4, 4, 3, 2, 7, 0x80], &[4, 4, 3, 2, 6, 0xc0]));
    // Extended key usage: serverAuth becomes codeSigning; clientAuth becomes a second serverAuth.
    let purpose = |last| [6, 8, 0x2b, 6, 1, 5, 5, 7, 3, last];
    differs("usage", patch(&purpose(1), &purpose(3)));
    differs("usage", patch(&purpose(2), &purpose(1)));
    // The subject's tag: UTF8String becomes PrintableString. The text is the same.
    differs("subject", patch(b"\x0c\x05web-1", b"\x13\x05web-1"));
    differs("subject", patch(b"\x0c\x05web-1", b"\x0c\x05web-2"));
    // The subject key identifier of another key.
    let hash = bench.plan.public_key.hash();
    differs("extensions", patch(&hash.as_bytes()[..20], &[7; 20]));
    // The criticality of an extension: the identifier of key usage becomes an unknown one.
    differs("extensions", patch(&[6, 3, 0x55, 0x1d, 0x0f], &[6, 3, 0x55, 0x1d, 0x7f]));
}

#[test]
fn a_ca_and_another_identity_do_not_match_a_plan() {
    let bench = Bench::new();
    let plan = CaPlan {
        common_name: "web-1".into(),
        ..CaPlan::issuer(&"prod".parse().unwrap(), "x", bench.plan.validity)
    };
    let ca =
        bench.root.sign_ca(&plan, &bench.plan.public_key, Serial::from_random([3; 16]), &bench.key).unwrap();
    differs("identity", bench.read(&ca.certificate().der));

    // The same names and key from an issuer with other extensions.
    let stranger = World::new("prod");
    let leaf = stranger.leaf(&LeafSpec {
        dns: vec!["web.internal".into(), "*.web.internal".into()],
        ips: vec!["10.0.0.7".parse().unwrap(), "2001:db8::1".parse().unwrap()],
        not_before: bench.plan.validity.not_before.secs(),
        not_after: bench.plan.validity.not_after.secs(),
        ..crate::world::web()
    });
    let certificate = Certificate::from_der(&leaf.der).unwrap();
    let plan = LeafPlan { public_key: certificate.public_key.clone(), ..bench.plan.clone() };
    differs("extensions", plan.check(certus_pki::NodeSubject::Id, None, &certificate));
}
