//! `verify_peer` with valid and invalid certificates of another implementation.

use certus_forge::{Ca, CaSpec, Eku, KeyType, LeafSpec, corrupt, self_signed};
use certus_pki::cert::{CertificateError, NoIdentity};
use certus_pki::{
    CaPlan, CertId, Certificate, Issuer, LeafPlan, Lifetime, PrivateKey, Purpose, Rejection, Serial, Signer,
    UnixTime, Validity, verify_peer,
};
use proptest::prelude::*;

use crate::world::{NOW, WEB, World, bundle, code, key_hash, resigned, revocation, web};

const BOTH: [Purpose; 2] = [Purpose::Server, Purpose::Client];

fn refused(outcome: Result<certus_pki::Peer, Rejection>) -> Rejection {
    outcome.expect_err("it is refused")
}

#[test]
fn a_valid_chain_is_accepted_on_both_sides() {
    let prod = World::new("prod");
    let spec = LeafSpec {
        dns: vec!["web.internal".into()],
        ips: vec!["2001:db8::1".parse().unwrap()],
        serial: Some(vec![0xff; 16]),
        not_after: NOW.secs() + 600,
        ..web()
    };
    let leaf = prod.leaf(&spec);
    for purpose in BOTH {
        let peer = verify_peer(&leaf.chain_der, &prod.bundle(), NOW, purpose).unwrap();
        assert_eq!(peer.identity, WEB.parse().ok());
        assert_eq!(peer.sans, ["web.internal".parse().unwrap(), "2001:db8::1".parse().unwrap()]);
        let serial = Serial::from_random([0xff; 16]);
        assert_eq!(peer.cert, CertId { issuer: key_hash(&prod.issuer), serial });
        assert_eq!(peer.not_after, NOW.plus(Lifetime::from_secs(600)));
        assert_eq!(peer.chain_not_after, peer.not_after);
    }
    let with_root = [&leaf.chain_der[..], std::slice::from_ref(&prod.root.der)].concat();
    let with_remains = [&leaf.chain_der[..], &[b"remains".to_vec()]].concat();
    for chain in [with_root, with_remains] {
        assert!(verify_peer(&chain, &prod.bundle(), NOW, Purpose::Server).is_ok());
    }
}

#[test]
fn every_key_type_is_accepted_below_every_other() {
    for ca in [KeyType::P256, KeyType::P384, KeyType::Ed25519, KeyType::Rsa2048] {
        let prod = World::under(Ca::root_from(&CaSpec { key_type: ca, ..CaSpec::named("prod") }));
        for key_type in [KeyType::P256, KeyType::P384, KeyType::Ed25519, KeyType::Rsa2048] {
            let judged = prod.judge(&LeafSpec { key_type, ..web() }, Purpose::Client);
            assert!(judged.is_ok(), "{ca:?} {key_type:?}: {judged:?}");
        }
    }
}

#[test]
fn the_earliest_expiry_ends_the_chain() {
    let end = NOW.plus(Lifetime::from_secs(60));
    let root = Ca::root_valid("prod", certus_forge::NOT_BEFORE, end.secs());
    let prod = World::under(root);
    let peer = prod.judge(&web(), Purpose::Server).unwrap();
    assert_eq!(peer.not_after.secs(), certus_forge::NOT_AFTER);
    assert_eq!(peer.chain_not_after, end);

    let prod = World::new("prod");
    let spec = CaSpec { not_after: end.secs(), pathlen: Some(0), ..CaSpec::named("short") };
    let short = prod.root.intermediate_from(&spec);
    let trust = bundle(&[&prod.root], &[&short], []);
    let peer = verify_peer(&short.leaf(&web()).chain_der, &trust, NOW, Purpose::Server).unwrap();
    assert_eq!(peer.chain_not_after, end);
}

/// A root certificate was renewed with the same key: the chain ends with the one that is still valid.
#[test]
fn an_expired_root_is_ignored_beside_a_renewed_one() {
    let old = Ca::root_valid("prod", certus_forge::NOT_BEFORE, NOW.secs() - 1);
    let new = Ca::root_with_key(&CaSpec::named("prod"), old.key.clone());
    let prod = World::under(old.clone());
    let trust = bundle(&[&old, &new], &[&prod.issuer], []);
    let peer = verify_peer(&prod.leaf(&web()).chain_der, &trust, NOW, Purpose::Server).unwrap();
    assert_eq!(peer.chain_not_after.secs(), certus_forge::NOT_AFTER);
}

#[test]
fn an_untrusted_root_is_reported_with_the_trusted_one() {
    let prod = World::new("prod");
    let expected = vec![key_hash(&prod.root)];
    let other = World::new("other");
    // Another cluster, one with the same name, and one with the same name and keys of another type.
    let ed25519 = Ca::root_from(&CaSpec { key_type: KeyType::Ed25519, ..CaSpec::named("prod") });
    for (foreign, came) in
        [(&other, "CN=other"), (&World::new("prod"), "CN=prod"), (&World::under(ed25519), "CN=prod")]
    {
        let leaf = foreign.leaf(&web());
        let rejection = refused(verify_peer(&leaf.chain_der, &prod.bundle(), NOW, Purpose::Server));
        let named = Rejection::UnknownAuthority { came: came.into(), key: None, expected: expected.clone() };
        assert_eq!(rejection, named);
        assert_eq!(code(&rejection), 1101);
        let with_root = [&leaf.chain_der[..], std::slice::from_ref(&foreign.root.der)].concat();
        let rejection = refused(verify_peer(&with_root, &prod.bundle(), NOW, Purpose::Server));
        let (came, key) = (came.into(), Some(key_hash(&foreign.root)));
        assert_eq!(rejection, Rejection::UnknownAuthority { came, key, expected: expected.clone() });
    }
    let alone = self_signed(&web());
    let rejection = refused(verify_peer(&alone.chain_der, &prod.bundle(), NOW, Purpose::Server));
    assert!(matches!(&rejection, Rejection::UnknownAuthority { key: Some(_), .. }), "{rejection:?}");
}

/// Appended certificates prove nothing: not our root, not our issuer, not both.
#[test]
fn appended_certificates_do_not_make_a_leaf_trusted() {
    let prod = World::new("prod");
    let (ours_root, ours_issuer) = (&prod.root.der, &prod.issuer.der);
    for foreign in [World::new("other"), World::new("prod")] {
        let leaf = foreign.leaf(&web());
        let theirs = &foreign.issuer.der;
        for above in [vec![ours_root], vec![theirs, ours_root], vec![ours_issuer, ours_root]] {
            let chain: Vec<&[u8]> =
                std::iter::once(&leaf.der).chain(above).map(|der| der.as_slice()).collect();
            let rejection = refused(verify_peer(&chain, &prod.bundle(), NOW, Purpose::Server));
            let Rejection::UnknownAuthority { key, .. } = &rejection else { panic!("{rejection:?}") };
            assert_eq!(*key, None, "the root that was appended is not where the chain leads");
            assert_eq!(code(&rejection), 1101);
        }
    }
}

#[test]
fn a_missing_issuer_is_reported() {
    let prod = World::new("prod");
    let leaf = prod.leaf(&web());
    for chain in [vec![leaf.der.clone()], vec![leaf.der.clone(), prod.root.der.clone()]] {
        let rejection = refused(verify_peer(&chain, &prod.bundle(), NOW, Purpose::Server));
        let Rejection::UnknownAuthority { came, .. } = &rejection else { panic!("{rejection:?}") };
        assert_eq!(came, "CN=prod issuer 1");
    }
}

#[test]
fn expired_parts_of_the_chain_are_reported() {
    let prod = World::new("prod");
    let (from, to) = (NOW.secs() - 10, NOW.secs() + 10);
    let leaf = prod.leaf(&LeafSpec { not_before: from, not_after: to, ..web() });
    let leaf_bundle = prod.bundle();
    let spec = CaSpec { not_before: from, not_after: to, pathlen: Some(0), ..CaSpec::named("brief") };
    let issuer = prod.root.intermediate_from(&spec);
    let issuer_bundle = bundle(&[&prod.root], &[&issuer], []);
    let under = World::under(Ca::root_valid("prod", from, to));
    let root_bundle = under.bundle();
    let cases = [
        ("the certificate", leaf.chain_der, leaf_bundle),
        ("an intermediate CA in the chain", issuer.leaf(&web()).chain_der, issuer_bundle),
        ("the root", under.leaf(&web()).chain_der, root_bundle.clone()),
        ("the root", [under.leaf(&web()).chain_der, vec![under.root.der.clone()]].concat(), root_bundle),
    ];
    for (part, chain, trust) in cases {
        let at = |secs| verify_peer(&chain, &trust, UnixTime::from_secs(secs), Purpose::Server);
        assert!(at(from).is_ok() && at(to).is_ok(), "{part}");
        let early = refused(at(from - 1));
        let (now, not_before) = (UnixTime::from_secs(from - 1), UnixTime::from_secs(from));
        assert_eq!(early, Rejection::NotYetValid { what: part, now, not_before });
        assert_eq!(code(&early), 1103);
        let late = refused(at(to + 1));
        let (now, not_after) = (UnixTime::from_secs(to + 1), UnixTime::from_secs(to));
        assert_eq!(late, Rejection::Expired { what: part, now, not_after });
        assert_eq!(code(&late), 1102);
        assert!(at(i64::MIN).is_err() && at(i64::MAX).is_err(), "{part}");
    }
}

/// After a rotation the new root has the name of the old one. An old chain has then expired, but is not
/// forged.
#[test]
fn an_expired_root_is_distinguished_from_its_successor() {
    let old = World::under(Ca::root_valid("prod", certus_forge::NOT_BEFORE, NOW.secs() - 1));
    let new = World::new("prod");
    let trust = bundle(&[&new.root, &old.root], &[&new.issuer, &old.issuer], []);
    let rejection = refused(verify_peer(&old.leaf(&web()).chain_der, &trust, NOW, Purpose::Server));
    let not_after = UnixTime::from_secs(NOW.secs() - 1);
    assert_eq!(rejection, Rejection::Expired { what: "the root", now: NOW, not_after });
    assert!(verify_peer(&new.leaf(&web()).chain_der, &trust, NOW, Purpose::Server).is_ok());
}

#[test]
fn the_identity_must_be_the_only_uri() {
    let prod = World::new("prod");
    let of = |uris: &[&str]| {
        let uris = uris.iter().map(|uri| (*uri).to_owned()).collect();
        let rejection = refused(prod.judge(&LeafSpec { uris, ..web() }, Purpose::Client));
        (code(&rejection), rejection)
    };
    let count = |came| (1110, Rejection::NoIdentity(NoIdentity::Count { came }));
    assert_eq!(of(&[]), count(0));
    assert_eq!(of(&[WEB, "spiffe://prod/worker/web-2"]), count(2));
    assert_eq!(of(&[WEB, WEB]), count(2));
    for uri in ["spiffe://prod", "https://prod/worker/web-1", "spiffe://prod/worker/web-1/x", "spiffe://"] {
        let (code, rejection) = of(&[uri]);
        assert!(matches!(rejection, Rejection::NoIdentity(NoIdentity::Bad(_))), "{uri}: {rejection:?}");
        assert_eq!(code, 1110);
    }
    let foreign = "spiffe://dev/worker/web-1";
    let (came, expected) = (foreign.parse().unwrap(), "prod".parse().unwrap());
    assert_eq!(of(&[foreign]), (1107, Rejection::WrongCluster { came, expected }));
}

#[test]
fn extended_key_usage_is_enforced() {
    let prod = World::new("prod");
    let with = |eku, purpose| prod.judge(&LeafSpec { eku, ..web() }, purpose);
    for (eku, needed) in [(Eku::Client, Purpose::Server), (Eku::Server, Purpose::Client)] {
        let rejection = refused(with(eku, needed));
        assert_eq!(rejection, Rejection::WrongPurpose { needed });
        assert_eq!(code(&rejection), 1109);
    }
    assert!(with(Eku::Client, Purpose::Client).is_ok() && with(Eku::Server, Purpose::Server).is_ok());
    // RFC 5280 4.2.1.12: without the extension, every purpose is allowed.
    assert!(BOTH.into_iter().all(|purpose| with(Eku::None, purpose).is_ok()));
}

#[test]
fn a_client_certificate_is_rejected_for_servers() {
    let (root, key) = root_of_ours();
    let plan = plan("spiffe://prod/client/ann");
    let leaf =
        root.sign_leaf(certus_pki::NodeSubject::Id, &plan, Serial::from_random([9; 16]), &key).unwrap();
    let trust = trust_in(&root);
    assert!(verify_peer(&[&leaf], &trust, NOW, Purpose::Client).is_ok());
    let rejection = refused(verify_peer(&[&leaf], &trust, NOW, Purpose::Server));
    assert_eq!(rejection, Rejection::WrongPurpose { needed: Purpose::Server });
}

#[test]
fn peers_need_a_leaf_with_digital_signature() {
    let prod = World::new("prod");
    let ca = refused(prod.judge(&LeafSpec { is_ca: true, ..web() }, Purpose::Server));
    assert_eq!(ca, Rejection::NotALeaf { is_ca: true });
    assert_eq!(code(&ca), 1111);
    let issuer = refused(verify_peer(&prod.issuer.chain_der, &prod.bundle(), NOW, Purpose::Server));
    assert_eq!(issuer, Rejection::NotALeaf { is_ca: true });

    // A leaf for key agreement only.
    let (root, key) = root_of_ours();
    let leaf =
        root.sign_leaf(certus_pki::NodeSubject::Id, &plan(WEB), Serial::from_random([9; 16]), &key).unwrap();
    let leaf = resigned(&leaf, &key, &[4, 4, 3, 2, 7, 0x80], &[4, 4, 3, 2, 3, 0x08]);
    let rejection = refused(verify_peer(&[&leaf], &trust_in(&root), NOW, Purpose::Server));
    assert_eq!(rejection, Rejection::NotALeaf { is_ca: false });
    assert_eq!(code(&rejection), 1111);
}

#[test]
fn invalid_signatures_are_detected_in_every_certificate() {
    let prod = World::new("prod");
    let leaf = prod.leaf(&web());
    let forged_leaf = vec![corrupt::signature(&leaf.der), prod.issuer.der.clone()];
    let renamed =
        vec![corrupt::replaced(&leaf.der, "/worker/web-1", "/worker/web-2"), prod.issuer.der.clone()];
    let forged_issuer = vec![leaf.der.clone(), corrupt::signature(&prod.issuer.der)];
    for chain in [forged_leaf, renamed, forged_issuer] {
        let rejection = refused(verify_peer(&chain, &prod.bundle(), NOW, Purpose::Server));
        assert_eq!(rejection, Rejection::BadSignature);
        assert_eq!(code(&rejection), 1112);
    }
}

#[test]
fn certificates_of_a_distrusted_issuer_are_rejected() {
    let prod = World::new("prod");
    let rejected = |issuer: &Ca, trust: &certus_pki::Bundle| {
        let rejection = refused(verify_peer(&issuer.leaf(&web()).chain_der, trust, NOW, Purpose::Server));
        assert_eq!(rejection, Rejection::IssuerNotActive { issuer: key_hash(issuer) });
        assert_eq!(code(&rejection), 1106);
    };
    rejected(&prod.issuer, &bundle(&[&prod.root], &[], []));
    rejected(&prod.root.intermediate("prod issuer 2", 0), &prod.bundle());
    // The root is not an issuer of leaves, unless it is listed.
    rejected(&prod.root, &prod.bundle());
}

#[test]
fn revocations_match_issuer_and_serial() {
    let prod = World::new("prod");
    let other = prod.root.intermediate("prod issuer 2", 0);
    let serial = Serial::from_random([0x80; 16]);
    let spec = LeafSpec { serial: Some(vec![0x80; 16]), ..web() };
    let trust = bundle(&[&prod.root], &[&prod.issuer, &other], [revocation(&prod.issuer, serial)]);
    let judge = |ca: &Ca, spec| verify_peer(&ca.leaf(spec).chain_der, &trust, NOW, Purpose::Client);
    let rejection = refused(judge(&prod.issuer, &spec));
    let reason = certus_pki::Reason::KeyCompromise;
    assert_eq!(rejection, Rejection::Revoked { serial, at: NOW, reason });
    assert_eq!(code(&rejection), 1105);
    assert!(judge(&other, &spec).is_ok(), "the same serial of another issuer");
    assert!(judge(&prod.issuer, &web()).is_ok(), "another serial of the same issuer");
}

#[test]
fn violations_of_path_validation_are_reported() {
    let prod = World::new("prod");
    let deep = prod.issuer.intermediate("below", 0);
    let trust = bundle(&[&prod.root], &[&prod.issuer, &deep], []);
    let too_deep = refused(verify_peer(&deep.leaf(&web()).chain_der, &trust, NOW, Purpose::Server));
    // The critical key usage becomes an unknown extension.
    let (root, key) = root_of_ours();
    let unknown =
        root.sign_leaf(certus_pki::NodeSubject::Id, &plan(WEB), Serial::from_random([9; 16]), &key).unwrap();
    let unknown = resigned(&unknown, &key, &[6, 3, 0x55, 0x1d, 15], &[6, 3, 0x55, 0x1d, 127]);
    let unknown = refused(verify_peer(&[&unknown], &trust_in(&root), NOW, Purpose::Server));
    // A leaf that signs like a CA.
    let leaf = prod.leaf(&web());
    let below = Ca::root_with_key(&CaSpec::named("web-1"), leaf.key.clone()).leaf(&web());
    let chain = [below.der, leaf.der, prod.issuer.der.clone()];
    let by_leaf = refused(verify_peer(&chain, &prod.bundle(), NOW, Purpose::Server));
    for (rejection, why) in [
        (too_deep, "path length"),
        (unknown, "uses critical extension 2.5.29.127, which Certus does not support"),
        (by_leaf, "basic constraints"),
    ] {
        assert!(matches!(&rejection, Rejection::Path { why: said } if said.contains(why)), "{rejection:?}");
        assert_eq!(code(&rejection), 1214);
    }
    // Under the arc 2.999, which the parser of identifiers does not support.
    let unread = refused(prod.judge(&LeafSpec { unknown_critical: true, ..web() }, Purpose::Server));
    assert!(matches!(unread, Rejection::Certificate(CertificateError::Malformed { .. })), "{unread:?}");
}

#[test]
fn malformed_chains_are_rejected() {
    let prod = World::new("prod");
    let judge = |chain: &[Vec<u8>]| refused(verify_peer(chain, &prod.bundle(), NOW, Purpose::Server));
    assert_eq!(judge(&[]), Rejection::NoCertificate);
    assert_eq!(code(&judge(&[])), 1104);
    let nine = vec![prod.leaf(&web()).der; 9];
    assert_eq!(judge(&nine), Rejection::ChainTooLong { came: 9 });
    assert_eq!(code(&judge(&nine)), 1113);
    let leaf = prod.leaf(&web());
    for garbage in [
        Vec::new(),
        b"garbage".to_vec(),
        corrupt::truncated(&leaf.der),
        corrupt::trailing(&leaf.der),
        vec![0x30; 70_000],
    ] {
        let rejection = judge(&[garbage, prod.issuer.der.clone()]);
        assert!(matches!(rejection, Rejection::Certificate(_)), "{rejection:?}");
        assert_eq!(code(&rejection), 1113);
    }
    let rejection = judge(&[leaf.der, b"garbage".to_vec()]);
    assert!(matches!(rejection, Rejection::UnknownAuthority { .. }), "{rejection:?}");
}

/// Its bytes are those of the positive number 0x80…, so that it would identify two certificates.
#[test]
fn a_negative_serial_is_rejected() {
    let prod = World::new("prod");
    let leaf = prod.leaf(&LeafSpec { serial: Some([&[0x21], &[0x43; 15][..]].concat()), ..web() });
    let serial = [&[0x21], &[0x43; 15][..]].concat();
    let negative = [&[0xa1], &[0x43; 15][..]].concat();
    let read = Certificate::from_der(&crate::world::patched(&leaf.der, &serial, &negative));
    assert!(
        matches!(&read, Err(CertificateError::Malformed { why }) if why.contains("negative")),
        "{read:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Any changed bit of a leaf or its issuer leads to a rejection: everything is signed.
    #[test]
    fn a_chain_with_one_changed_bit_is_rejected(place in any::<prop::sample::Index>(), bit in 0..8u8, upper: bool) {
        static CHAIN: std::sync::LazyLock<(World, Vec<Vec<u8>>)> = std::sync::LazyLock::new(|| {
            let prod = World::new("prod");
            let chain = prod.leaf(&web()).chain_der;
            (prod, chain)
        });
        let (prod, chain) = &*CHAIN;
        let mut chain = chain.clone();
        let changed = &mut chain[usize::from(upper)];
        let place = place.index(changed.len());
        changed[place] ^= 1 << bit;
        let outcome = verify_peer(&chain, &prod.bundle(), NOW, Purpose::Server);
        prop_assert!(outcome.is_err(), "byte {place}");
        code(&outcome.unwrap_err());
    }
}

pub(crate) fn root_of_ours() -> (Issuer, PrivateKey) {
    let key = PrivateKey::generate(certus_pki::KeyType::Ed25519).ok().unwrap();
    let validity = Validity::starting(NOW, Lifetime::from_days(30));
    let plan = CaPlan::root(&"prod".parse().unwrap(), validity);
    (Issuer::self_signed(&plan, Serial::from_random([1; 16]), &key).unwrap(), key)
}

pub(crate) fn plan(identity: &str) -> LeafPlan {
    let key = PrivateKey::generate(certus_pki::KeyType::P256).ok().unwrap();
    LeafPlan {
        identity: identity.parse().unwrap(),
        public_key: key.public_key().clone(),
        sans: Vec::new(),
        validity: Validity::starting(NOW, Lifetime::from_days(1)),
    }
}

pub(crate) fn trust_in(root: &Issuer) -> certus_pki::Bundle {
    let certificate = root.certificate();
    let issuer = certus_pki::IssuerRef { key_hash: root.key_hash(), not_after: certificate.not_after };
    let roots = vec![certus_pki::Root::from_der(&certificate.der).unwrap()];
    certus_pki::Bundle::new("prod".parse().unwrap(), certus_pki::Epoch::default(), roots, [issuer], [])
}
