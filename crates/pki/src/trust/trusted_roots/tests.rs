//! Chains of three roots in a row: who accepts whom, and which roots follow from which.

use super::*;
use crate::base::time::Lifetime;
use crate::issue::{CaPlan, Issuer, LeafPlan, Validity};
use crate::key::{KeyType, PrivateKey, Signer};
use crate::names::name::ClusterName;
use crate::trust::bundle::{Bundle, Epoch, IssuerRef};
use crate::trust::verify::{Purpose, verify_peer};
use crate::x509::serial::Serial;

const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

struct Ca {
    certificate: Issuer,
    key: PrivateKey,
}

fn cluster() -> ClusterName {
    "prod".parse().unwrap()
}

fn key() -> PrivateKey {
    PrivateKey::generate(KeyType::P256).ok().unwrap()
}

fn serial() -> Serial {
    let random = key().public_key().hash();
    Serial::from_random(random.as_bytes()[..16].try_into().unwrap())
}

fn year() -> Validity {
    Validity::starting(NOW, Lifetime::from_days(365))
}

fn root_plan(name: &str) -> CaPlan {
    CaPlan { common_name: name.to_owned(), ..CaPlan::root(&cluster(), year()) }
}

fn root(name: &str) -> Ca {
    let key = key();
    Ca { certificate: Issuer::self_signed(&root_plan(name), serial(), &key).unwrap(), key }
}

impl Ca {
    fn root(&self) -> Root {
        Root::from_der(&self.certificate.certificate().der).unwrap()
    }

    /// The certificate of `other` below this CA, which has the same name and key.
    fn sign(&self, other: &Ca) -> Certificate {
        let certificate = other.certificate.certificate();
        let plan = CaPlan { path_len: certificate.path_len, ..root_plan(certificate.common_name()) };
        let signed = self.certificate.sign_ca(&plan, other.key.public_key(), serial(), &self.key);
        signed.unwrap().certificate().clone()
    }

    fn issuer(&self) -> Ca {
        let key = key();
        let plan = CaPlan::issuer(&cluster(), "issuer m1", year());
        Ca {
            certificate: self.certificate.sign_ca(&plan, key.public_key(), serial(), &self.key).unwrap(),
            key,
        }
    }

    fn chain(&self) -> Vec<Vec<u8>> {
        let plan = LeafPlan {
            identity: "spiffe://prod/worker/web-1".parse().unwrap(),
            public_key: key().public_key().clone(),
            sans: Vec::new(),
            validity: Validity::starting(NOW, Lifetime::from_days(1)),
        };
        let leaf = self.certificate.sign_leaf(crate::NodeSubject::Id, &plan, serial(), &self.key).unwrap();
        vec![leaf, self.certificate.certificate().der.clone()]
    }
}

fn bundle(trusted: &TrustedRoots, issuer: &Ca) -> Bundle {
    let certificate = issuer.certificate.certificate();
    let issuer = IssuerRef { key_hash: certificate.key_hash(), not_after: certificate.not_after };
    Bundle::new(cluster(), Epoch::default(), trusted.roots.clone(), [issuer], [])
        .with_intermediates(trusted.intermediates.clone())
}

/// Every pair of nodes accepts each other, whichever of the three changes each has been told of.
#[test]
fn a_peer_is_accepted_whatever_root_each_side_knows() {
    let [first, second] = ["prod root", "prod root 2"].map(root);
    let issuer = first.issuer();
    let chain = issuer.chain();
    let anew = || vec![second.sign(&issuer), first.sign(&second), first.certificate.certificate().clone()];
    let told = [
        TrustedRoots { roots: vec![first.root()], intermediates: Vec::new() },
        TrustedRoots { roots: vec![second.root(), first.root()], intermediates: anew() },
        TrustedRoots { roots: vec![second.root()], intermediates: anew() },
    ];
    for (place, presenter) in told.iter().enumerate() {
        let presented = presenter.chain_for(&chain);
        assert_eq!(presented.len(), if place == 0 { 2 } else { 3 });
        for verifier in &told {
            verify_peer(&presented, &bundle(verifier, &issuer), NOW, Purpose::Server).unwrap();
        }
    }
    let newest = verify_peer(&chain, &bundle(&told[1], &issuer), NOW, Purpose::Server).unwrap();
    assert_eq!(newest.root, second.root().fingerprint(), "the path leads to the newest root");
    let without = TrustedRoots { roots: vec![second.root()], intermediates: Vec::new() };
    verify_peer(&chain, &bundle(&without, &issuer), NOW, Purpose::Server).unwrap_err();
}

#[test]
fn a_node_that_slept_follows_a_row_of_cross_certificates() {
    let [first, second, third] = ["prod root", "prod root 2", "prod root 3"].map(root);
    let crosses = vec![second.sign(&third), first.sign(&second)];
    let newest = TrustedRoots { roots: vec![third.root()], intermediates: crosses };
    assert!(newest.follow_from(&[first.root()], NOW));
    assert!(newest.follow_from(&[second.root()], NOW));
    assert!(newest.follow_from(&[third.root()], NOW));
    assert!(!newest.follow_from(&[root("prod root").root()], NOW), "another root of the same name");
    assert!(!newest.follow_from(&[first.root()], NOW.plus(Lifetime::from_days(366))), "expired");
    assert!(!newest.follow_from(&[], NOW));
    let mixed = TrustedRoots { roots: vec![third.root(), root("prod root 4").root()], ..newest };
    assert!(!mixed.follow_from(&[first.root()], NOW), "one root is certified by nobody");
}

/// The key of an issuer signs leaves only. Whoever has it must not be able to replace the root.
#[test]
fn an_issuer_cannot_certify_a_root() {
    let first = root("prod root");
    let issuer = first.issuer();
    let certificate = issuer.certificate.certificate().clone();
    let own = Issuer::self_signed(&root_plan(certificate.common_name()), serial(), &issuer.key).unwrap();
    let own = Root::from_der(&own.certificate().der).unwrap();
    let with_own_certificate = TrustedRoots { roots: vec![own], intermediates: vec![certificate.clone()] };
    assert!(!with_own_certificate.follow_from(&[first.root()], NOW));

    let evil = root("prod root 2");
    // An issuer that ignores its own constraint.
    let free = Issuer::self_signed(&root_plan(certificate.common_name()), serial(), &issuer.key).unwrap();
    let signed =
        free.sign_ca(&root_plan("prod root 2"), evil.key.public_key(), serial(), &issuer.key).unwrap();
    let below_issuer = TrustedRoots {
        roots: vec![evil.root()],
        intermediates: vec![signed.certificate().clone(), certificate],
    };
    assert!(!below_issuer.follow_from(&[first.root()], NOW));
}

#[test]
fn an_expired_cross_certificate_is_not_presented() {
    let [first, second] = ["prod root", "prod root 2"].map(root);
    let issuer = second.issuer();
    let validity = Validity::starting(NOW, Lifetime::from_days(10));
    let plan = CaPlan { validity, ..root_plan("prod root 2") };
    let cross = first.certificate.sign_ca(&plan, second.key.public_key(), serial(), &first.key).unwrap();
    let intermediates = vec![issuer.certificate.certificate().clone(), cross.certificate().clone()];
    let trusted = TrustedRoots { roots: vec![second.root()], intermediates };
    let chain = issuer.chain();
    let presented = |days: u32| {
        let later = NOW.plus(Lifetime::from_days(days));
        trusted.without_expired(later).chain_for(&chain).len()
    };
    assert_eq!([9, 11].map(presented), [3, 2]);
}

/// A cluster that is restored from a backup of before the rotation has the former root again.
#[test]
fn a_known_manager_may_go_back_to_a_root_that_a_planned_rotation_replaced() {
    let [first, second, third] = ["prod root", "prod root 2", "prod root 3"].map(root);
    let issuer = first.issuer();
    let backup = TrustedRoots { roots: vec![first.root()], intermediates: Vec::new() };
    let manager = issuer.certificate.key_hash();
    let anew = vec![second.sign(&issuer), first.sign(&second), first.certificate.certificate().clone()];
    let planned = bundle(&TrustedRoots { roots: vec![second.root()], intermediates: anew }, &issuer);
    assert!(planned.may_replace_roots(&backup, Some(&manager), NOW));
    let other = first.issuer().certificate.key_hash();
    for unknown in [None, Some(&other)] {
        assert!(!planned.may_replace_roots(&backup, unknown, NOW), "anybody with the former root's key");
    }

    // Nothing leads back to a root whose key was stolen.
    let anew = vec![third.sign(&issuer), issuer.certificate.certificate().clone()];
    let compromised = bundle(&TrustedRoots { roots: vec![third.root()], intermediates: anew }, &issuer);
    assert!(!compromised.may_replace_roots(&backup, Some(&manager), NOW));
    // After an earlier rotation, the backup's intermediates have the issuer as the stolen root signed it.
    let backup = TrustedRoots { intermediates: vec![issuer.certificate.certificate().clone()], ..backup };
    assert!(!compromised.may_replace_roots(&backup, Some(&manager), NOW));
    assert!(bundle(&backup, &issuer).may_replace_roots(compromised.trusted_roots(), Some(&manager), NOW));
}

#[test]
fn a_manager_is_recognised_by_its_issuer_until_all_known_ones_have_expired() {
    let first = root("prod root");
    let (known, other) = (first.issuer(), first.issuer());
    let trusted = TrustedRoots { roots: vec![first.root()], intermediates: Vec::new() };
    let trust = bundle(&trusted, &known);
    let recognises = |issuer: &Ca, days: u32| {
        trust.recognises_manager(&issuer.certificate.key_hash(), NOW.plus(Lifetime::from_days(days)))
    };
    assert!(recognises(&known, 1) && !recognises(&other, 1));
    assert!(recognises(&other, 366), "there is nothing left to recognise it by");
}
