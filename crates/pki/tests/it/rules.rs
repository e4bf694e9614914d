//! Rules of RFC 5280 for certificates with rare extensions: policies, constraints on directory names and
//! URIs, and exceptions for other CAs that do not apply to a cluster.

use certus_forge::{Ca, CaSpec, LeafSpec};
use certus_pki::chain::{check_order, check_root};
use certus_pki::{
    Bundle, ChainQuery, ChainRejection, Epoch, Explain, PeerQuery, Purpose, Root, Serial, accept_chain,
    verify_chain, verify_peer,
};
use const_oid::{AssociatedOid, ObjectIdentifier};
use der::Encode;
use der::asn1::Ia5String;
use x509_cert::ext::pkix::certpolicy::{CertificatePolicies, PolicyInformation, PolicyQualifierInfo};
use x509_cert::ext::pkix::constraints::name::{GeneralSubtree, NameConstraints};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{InhibitAnyPolicy, PolicyConstraints, PolicyMapping, PolicyMappings};

use crate::world::{NOW, World, bundle, code, resigned, web};

type Extension = (Vec<u64>, Vec<u8>);

const ANY: &str = "2.5.29.32.0";
const GOLD: &str = "1.3.6.1.4.1.55738.1";
const SILVER: &str = "1.3.6.1.4.1.55738.2";

fn extension<T: AssociatedOid + Encode>(value: &T) -> Extension {
    (T::OID.arcs().map(u64::from).collect(), value.to_der().unwrap())
}

fn oid(text: &str) -> ObjectIdentifier {
    ObjectIdentifier::new(text).unwrap()
}

fn policies(texts: &[&str]) -> Extension {
    let one = |text: &&str| PolicyInformation { policy_identifier: oid(text), policy_qualifiers: None };
    extension(&CertificatePolicies(texts.iter().map(one).collect()))
}

fn constraints(require_explicit_policy: Option<u32>, inhibit_policy_mapping: Option<u32>) -> Extension {
    extension(&PolicyConstraints { require_explicit_policy, inhibit_policy_mapping })
}

fn mapping(from: &str, to: &str) -> Extension {
    let mapping = PolicyMapping { issuer_domain_policy: oid(from), subject_domain_policy: oid(to) };
    extension(&PolicyMappings(vec![mapping]))
}

/// Verifies a leaf below these CAs, which begin with the highest. Returns the code of the rejection.
/// Handshakes give the same result.
fn judge(cas: &[&[Extension]], leaf: &[Extension]) -> Option<u16> {
    let root = Ca::root("root");
    let mut ca = root.clone();
    for (place, extensions) in cas.iter().enumerate() {
        let name = format!("ca {place}");
        ca = ca.intermediate_from(&CaSpec { extensions: extensions.to_vec(), ..CaSpec::named(&name) });
    }
    let leaf = LeafSpec { extensions: leaf.to_vec(), ..LeafSpec::spiffe("web", "spiffe://prod/worker/web") };
    judge_below(&root, &ca.leaf(&leaf).chain_der)
}

fn judge_below(root: &Ca, chain: &[Vec<u8>]) -> Option<u16> {
    let trust = Bundle::of_authorities(Epoch::default(), vec![Root::from_der(&root.der).unwrap()], []);
    let peer = PeerQuery::new(&trust, NOW, Purpose::Server).verify(chain).map(drop);
    let (roots, between) = ([&root.der[..]], chain[1..].iter().map(Vec::as_slice).collect::<Vec<_>>());
    let query = ChainQuery { intermediates: &between, ..ChainQuery::at(NOW, &roots) };
    let file = accept_chain(&chain[0], &query).map(drop);
    let codes =
        (peer.as_ref().err().map(code), file.as_ref().err().map(|error| error.explain().code.number()));
    assert_eq!(codes.0, codes.1, "{peer:?} {file:?}");
    codes.1
}

/// RFC 5280 6.1.3 (d) to (f), 6.1.4 (a), (b), (h) to (j), 6.1.5 (a), (b) and (g).
#[test]
fn policies_count_only_if_a_ca_requires_them() {
    let broken = Some(1214);
    let required = || constraints(Some(0), None);
    let gold = || policies(&[GOLD]);
    assert_eq!(judge(&[&[gold()]], &[]), None, "nobody requires one");
    assert_eq!(judge(&[&[gold(), required()]], &[gold()]), None);
    assert_eq!(judge(&[&[gold(), required()]], &[]), broken);
    assert_eq!(judge(&[&[gold(), required()]], &[policies(&[SILVER])]), broken);
    assert_eq!(judge(&[&[required()]], &[gold()]), broken, "the CA has none itself");
    assert_eq!(judge(&[&[gold(), required()]], &[policies(&[ANY])]), None);
    assert_eq!(judge(&[&[policies(&[ANY]), required()]], &[gold()]), None);
    // The number counts the certificates that may follow without a policy.
    assert_eq!(judge(&[&[constraints(Some(1), None)]], &[]), broken);
    assert_eq!(judge(&[&[constraints(Some(2), None)]], &[]), None);
    assert_eq!(judge(&[&[]], &[required()]), broken, "the leaf requires it of itself");

    let no_any = || extension(&InhibitAnyPolicy(0));
    assert_eq!(judge(&[&[gold(), required(), no_any()]], &[policies(&[ANY])]), broken);
    assert_eq!(judge(&[&[policies(&[ANY]), required(), no_any()]], &[gold()]), None);

    let mapped = || mapping(GOLD, SILVER);
    assert_eq!(judge(&[&[gold(), required(), mapped()]], &[policies(&[SILVER])]), None);
    assert_eq!(judge(&[&[gold(), required(), mapped()]], &[gold()]), broken);
    assert_eq!(judge(&[&[policies(&[ANY]), required(), mapped()]], &[policies(&[SILVER])]), None);
    let upper: &[Extension] = &[gold(), constraints(Some(0), Some(0))];
    assert_eq!(judge(&[upper, &[gold(), mapped()]], &[policies(&[SILVER])]), broken, "mapping is inhibited");
    assert_eq!(judge(&[upper, &[gold()]], &[gold()]), None);
    assert_eq!(judge(&[&[mapping(GOLD, ANY)]], &[]), broken);
    assert_eq!(judge(&[&[constraints(None, None)]], &[]), broken, "an empty one");
}

/// RFC 5280 4.2.1.4: the qualifiers of a critical extension must be understood too.
#[test]
fn critical_policies_with_unknown_qualifiers_are_rejected() {
    let with = |qualifier: &str| {
        let qualifier = PolicyQualifierInfo { policy_qualifier_id: oid(qualifier), qualifier: None };
        let policy =
            PolicyInformation { policy_identifier: oid(GOLD), policy_qualifiers: Some(vec![qualifier]) };
        judge(&[], &[extension(&CertificatePolicies(vec![policy]))])
    };
    assert_eq!(with("1.3.6.1.5.5.7.2.1"), None, "a statement's address");
    assert_eq!(with("1.3.6.1.5.5.7.2.9"), Some(1214));
}

/// RFC 5280 4.2.1.10, with the comparisons of 7.1 for directory names.
#[test]
fn constraints_on_directory_names_and_uris_are_enforced() {
    let set = |base: GeneralName| GeneralSubtree { base, minimum: 0, maximum: None };
    let directory = |name: &str| set(GeneralName::DirectoryName(name.parse().unwrap()));
    let uri = |host: &str| set(GeneralName::UniformResourceIdentifier(Ia5String::new(host).unwrap()));
    let judge = |permitted: Vec<GeneralSubtree>, excluded: Vec<GeneralSubtree>| {
        let some = |sets: Vec<GeneralSubtree>| Some(sets).filter(|sets| !sets.is_empty());
        let stated =
            NameConstraints { permitted_subtrees: some(permitted), excluded_subtrees: some(excluded) };
        judge(&[&[extension(&stated)]], &[])
    };
    let outside = Some(1211);
    // The leaf is CN=web, spiffe://prod/worker/web.
    assert_eq!(judge(vec![directory("CN=WEB")], vec![]), None);
    assert_eq!(judge(vec![directory("CN=db")], vec![]), outside);
    assert_eq!(judge(vec![directory("CN=db"), directory("CN=web")], vec![]), None);
    assert_eq!(judge(vec![], vec![directory("CN=web")]), outside);
    assert_eq!(judge(vec![], vec![directory("CN=db")]), None);
    assert_eq!(judge(vec![uri("prod")], vec![]), None);
    assert_eq!(judge(vec![uri("other")], vec![]), outside);
    assert_eq!(judge(vec![uri(".prod")], vec![]), outside, "only hosts below it");
    assert_eq!(judge(vec![], vec![uri("prod")]), outside);
    assert_eq!(judge(vec![], vec![uri("10.0.0.7")]), outside, "a host that is none");
}

/// RFC 5280 4.1.2.2 requires readers to handle these gracefully. Managers never issue them, so that nodes
/// reject them.
#[test]
fn a_negative_serial_is_accepted_only_from_other_cas() {
    let (root, key) = crate::peers::root_of_ours();
    let serial = Serial::from_random([0x21; 16]);
    let leaf = root
        .sign_leaf(certus_pki::NodeSubject::Id, &crate::peers::plan(crate::world::WEB), serial, &key)
        .unwrap();
    let negative = [&[2, 16, 0xa1], &[0x21; 15][..]].concat();
    let leaf = resigned(&leaf, &key, &[&[2, 16], &[0x21; 16][..]].concat(), &negative);
    let roots = [&root.certificate().der[..]];
    let accepted = accept_chain(&leaf, &ChainQuery::at(NOW, &roots)).unwrap();
    let remark = accepted.remark.unwrap();
    assert!(remark.explain().to_string().contains("a negative one"), "{remark:?}");
    assert_eq!(verify_chain(&leaf, &ChainQuery::at(NOW, &roots)).unwrap_err(), remark);
    let other = Bundle::of_authorities(Epoch::default(), vec![Root::from_der(roots[0]).unwrap()], []);
    verify_peer(&[&leaf], &other, NOW, Purpose::Server).unwrap();
    let refused = verify_peer(&[&leaf], &crate::peers::trust_in(&root), NOW, Purpose::Server).unwrap_err();
    assert_eq!(code(&refused), 1214);
}

/// A cluster's root was chosen once for all nodes: its extensions must not separate running nodes.
#[test]
fn extensions_of_a_clusters_root_are_not_enforced() {
    let root = Ca::root_from(&CaSpec { key_cert_sign: false, ..CaSpec::named("prod") });
    let prod = World::under(root);
    let chain = prod.leaf(&web()).chain_der;
    verify_peer(&chain, &prod.bundle(), NOW, Purpose::Server).unwrap();
    assert_eq!(judge_below(&prod.root, &chain), Some(1214));
    // It does no harm beside a usable root.
    let sound = World::new("prod");
    let both = bundle(&[&prod.root, &sound.root], &[&prod.issuer, &sound.issuer], []);
    verify_peer(&sound.leaf(&web()).chain_der, &both, NOW, Purpose::Server).unwrap();
    let error = check_root(&prod.root.der).unwrap_err();
    assert!(error.explain().to_string().contains("keyCertSign"), "{error:?}");
    assert_eq!(check_root(&sound.root.der), Ok(()));
}

#[test]
fn a_chain_in_reverse_order_is_reported() {
    let root = Ca::root("root");
    let chain = root.intermediate("upper", 1).intermediate("issuer", 0).leaf(&web()).chain_der;
    let order = |places: &[usize]| {
        let ders: Vec<&[u8]> = places.iter().map(|place| chain[*place].as_slice()).collect();
        check_order(&ders).err()
    };
    for right in [&[0, 1, 2][..], &[0, 2, 1], &[0], &[1, 2], &[2, 1], &[]] {
        assert_eq!(order(right), None, "{right:?}");
    }
    for wrong in [&[2, 1, 0][..], &[1, 0], &[1, 2, 0]] {
        let Some(ChainRejection::Reversed { leaf, .. }) = order(wrong) else { panic!("{wrong:?}") };
        assert_eq!(leaf, "CN=web-1");
    }
    let stranger = Ca::root("other").leaf(&web()).der;
    assert_eq!(check_order(&[&chain[1], &stranger]), Ok(()));
}

/// The expected and the actual value differ even if two CAs have the same name.
#[test]
fn cas_with_the_same_name_are_distinguished_by_key() {
    let (old, new) = (Ca::root("Certus CA"), Ca::root("Certus CA"));
    let roots = [&new.der[..]];
    let error = accept_chain(&old.leaf(&web()).der, &ChainQuery::at(NOW, &roots)).unwrap_err();
    let ChainRejection::UnknownAuthority { issuer, roots, .. } = &error else { panic!("{error:?}") };
    assert!(issuer.starts_with("CN=Certus CA with key ") && roots[0].starts_with("CN=Certus CA with key "));
    assert_ne!(issuer, &roots[0]);
}

/// RFC 9525: clients compare alternative names, and a common name is not one.
#[test]
fn a_server_without_names_causes_a_remark() {
    let root = Ca::root("root");
    let roots = [&root.der[..]];
    let remark = |spec: &LeafSpec, purpose: Option<Purpose>| {
        let mut query = ChainQuery::at(NOW, &roots);
        query.purpose = purpose;
        accept_chain(&root.leaf(spec).der, &query).unwrap().remark
    };
    let nameless = LeafSpec::named("web.example.com");
    let said = remark(&nameless, Some(Purpose::Server)).unwrap();
    assert!(said.explain().to_string().contains("RFC 9525"), "{said:?}");
    assert_eq!(remark(&nameless, Some(Purpose::Client)), None);
    assert_eq!(remark(&nameless, None), None);
    let named = LeafSpec { dns: vec!["web.example.com".into()], ..nameless };
    assert_eq!(remark(&named, Some(Purpose::Server)), None);
}

/// What a cluster issues breaks no rule of `cert verify --strict`.
#[test]
fn certificates_of_a_cluster_pass_the_strict_rules() {
    let (root, key) = crate::peers::root_of_ours();
    let roots = [&root.certificate().der[..]];
    let (plan, serial) = (crate::peers::plan(crate::world::WEB), Serial::from_random([0x21; 16]));
    let client = crate::peers::plan("spiffe://prod/client/ann");
    let responder = root.sign_ocsp_responder(&plan.public_key, plan.validity, serial, &key).unwrap();
    let leaves =
        [plan, client].map(|plan| root.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial, &key).unwrap());
    for der in leaves.iter().chain([&responder, &root.certificate().der]) {
        certus_pki::verify_public_chain(der, &ChainQuery::at(NOW, &roots)).unwrap();
    }
}
