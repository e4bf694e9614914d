//! A handshake and `cert verify` give the same result with the same code, for chains that differ in one
//! property each.

use certus_forge::{Ca, CaSpec, Eku, LeafSpec, corrupt};
use certus_pki::{
    AcceptPolicy, Allow, Bundle, Caller, ChainQuery, Epoch, Explain, PeerQuery, Purpose, Root, accept_chain,
    verify_chain,
};

use crate::world::NOW;

/// Returns the code with which both reject this chain, or `None`. Their messages are the same too.
fn judge(root: &Ca, chain: &[Vec<u8>]) -> Option<u16> {
    let bundle = Bundle::of_authorities(Epoch::default(), vec![Root::from_der(&root.der).unwrap()], []);
    let peer = PeerQuery::new(&bundle, NOW, Purpose::Client).verify(chain).map(drop);
    let (roots, between) = ([&root.der[..]], chain[1..].iter().map(Vec::as_slice).collect::<Vec<_>>());
    let mut query = ChainQuery::at(NOW, &roots);
    (query.intermediates, query.purpose) = (&between, Some(Purpose::Client));
    let file = accept_chain(&chain[0], &query).map(drop);
    let codes = [
        peer.as_ref().err().map(|error| error.explain().code.number()),
        file.as_ref().err().map(|error| error.explain().code.number()),
    ];
    assert_eq!(codes[0], codes[1], "a handshake: {peer:?}; a file: {file:?}");
    if let (Err(certus_pki::Rejection::Path { why }), Err(said)) = (peer, file) {
        assert_eq!(why, said.explain().to_string());
    }
    codes[0]
}

fn leaf() -> LeafSpec {
    LeafSpec { dns: vec!["a.example.test".into()], eku: Eku::Client, ..LeafSpec::named("caller") }
}

/// RFC 5280 4.2.1.4 and 4.2.1.11.
const POLICIES: &[u64] = &[2, 5, 29, 32];
const POLICY_CONSTRAINTS: &[u64] = &[2, 5, 29, 36];

#[test]
fn rules_for_leaves() {
    let root = Ca::root("root");
    let issuer = root.intermediate("issuer", 0);
    let of = |spec: LeafSpec| judge(&root, &issuer.leaf(&spec).chain_der);
    assert_eq!(of(leaf()), None);
    assert_eq!(of(LeafSpec { eku: Eku::Any, ..leaf() }), None);
    assert_eq!(of(LeafSpec { eku: Eku::Server, ..leaf() }), Some(1109));
    assert_eq!(of(LeafSpec { is_ca: true, ..leaf() }), Some(1111));
    let no_signature = LeafSpec { digital_signature: false, crl_sign: true, ..leaf() };
    assert_eq!(of(no_signature), Some(1111));
    assert_eq!(of(LeafSpec { key_cert_sign: true, ..leaf() }), Some(1214));
    assert_eq!(of(LeafSpec { crl_sign: true, ..leaf() }), None);
    let svid = LeafSpec { uris: vec!["spiffe://other/ns/x".into()], ..leaf() };
    assert_eq!(of(svid.clone()), None);
    assert_eq!(of(LeafSpec { crl_sign: true, ..svid }), Some(1214));
    assert_eq!(of(LeafSpec { critical: vec![POLICIES.into()], ..leaf() }), Some(1214));
    assert_eq!(of(LeafSpec { not_after: NOW.secs() - 1, ..leaf() }), Some(1102));
    assert_eq!(of(LeafSpec { not_before: NOW.secs() + 1, ..leaf() }), Some(1103));
}

#[test]
fn rules_for_cas() {
    let root = Ca::root("root");
    let below = |spec: CaSpec| judge(&root, &root.intermediate_from(&spec).leaf(&leaf()).chain_der);
    let ca = || CaSpec::named("issuer");
    assert_eq!(below(ca()), None);
    // RFC 5280 6.1.4 (n): a CA whose key may not sign certificates cannot be an issuer.
    assert_eq!(below(CaSpec { key_cert_sign: false, ..ca() }), Some(1214));
    assert_eq!(below(CaSpec { critical: vec![POLICY_CONSTRAINTS.into()], ..ca() }), Some(1214));
    assert_eq!(below(CaSpec { permitted_dns: vec!["example.test".into()], ..ca() }), None);
    assert_eq!(below(CaSpec { permitted_dns: vec!["other.test".into()], ..ca() }), Some(1211));
    assert_eq!(below(CaSpec { permitted_subjects: vec!["caller".into()], ..ca() }), None);
    assert_eq!(below(CaSpec { permitted_subjects: vec!["somebody".into()], ..ca() }), Some(1211));
    assert_eq!(below(CaSpec { not_after: NOW.secs() - 1, ..ca() }), Some(1102));
    let of_mail = root.intermediate_from(&CaSpec { permitted_email: vec!["example.test".into()], ..ca() });
    for (address, code) in [("a@example.test", None), ("a@other.test", Some(1211))] {
        let spec = LeafSpec { emails: vec![address.into()], ..leaf() };
        assert_eq!(judge(&root, &of_mail.leaf(&spec).chain_der), code, "{address}");
    }
    // Windows CAs permit no IP address by an empty range. It matters only to certificates with an address.
    let permitted_dns = vec!["example.test".into()];
    let windows = root.intermediate_from(&CaSpec { permitted_dns, malformed_range: true, ..ca() });
    assert_eq!(judge(&root, &windows.leaf(&leaf()).chain_der), None);
    let with_ip = LeafSpec { ips: vec!["10.0.0.7".parse().unwrap()], ..leaf() };
    assert_eq!(judge(&root, &windows.leaf(&with_ip).chain_der), Some(1211));
    // RFC 5280 6.1.4 (l): a self-issued CA certificate does not count.
    let zero = root.intermediate("issuer", 0);
    assert_eq!(judge(&root, &zero.intermediate_from(&ca()).leaf(&leaf()).chain_der), None);
    assert_eq!(judge(&root, &zero.intermediate("below", 0).leaf(&leaf()).chain_der), Some(1214));
}

#[test]
fn chains_without_a_trusted_root() {
    let root = Ca::root("root");
    let issuer = root.intermediate("issuer", 0);
    let sound = issuer.leaf(&leaf());
    assert_eq!(judge(&root, std::slice::from_ref(&sound.der)), Some(1101));
    assert_eq!(judge(&root, &Ca::root("root").leaf(&leaf()).chain_der), Some(1101));
    assert_eq!(judge(&root, &[corrupt::signature(&sound.der), issuer.der.clone()]), Some(1112));
    // Six intermediates are allowed, and the error names the seventh.
    let mut ca = root.clone();
    for count in 1..=7 {
        ca = ca.intermediate_from(&CaSpec::named(&format!("ca {count}")));
        let expected = if count <= 6 { None } else { Some(1214) };
        assert_eq!(judge(&root, &ca.leaf(&leaf()).chain_der), expected, "{count}");
    }
}

/// The extensions of a trust anchor bind issuers, not its users.
#[test]
fn rules_for_roots() {
    let root = |spec: CaSpec| {
        let root = Ca::root_from(&spec);
        let chain = root.intermediate("issuer", 0).leaf(&leaf()).chain_der;
        let (roots, between) = ([&root.der[..]], [&chain[1][..]]);
        let query = ChainQuery { intermediates: &between, ..ChainQuery::at(NOW, &roots) };
        let accepted = accept_chain(&chain[0], &query);
        let remark = accepted.clone().ok().and_then(|accepted| accepted.remark);
        assert_eq!(verify_chain(&chain[0], &query).err(), accepted.err().or(remark.clone()));
        (judge(&root, &chain), remark.is_some())
    };
    let named = || CaSpec::named("root");
    assert_eq!(root(named()), (None, false));
    assert_eq!(root(CaSpec { pathlen: Some(0), ..named() }), (None, true));
    // openssl and Go enforce these two.
    assert_eq!(root(CaSpec { key_cert_sign: false, ..named() }), (Some(1214), false));
    assert_eq!(root(CaSpec { critical: vec![vec![1, 2, 3, 4]], ..named() }), (Some(1214), false));
    // Its name constraints are enforced (RFC 5937).
    let check_name_constraints =
        Ca::root_from(&CaSpec { permitted_dns: vec!["other.test".into()], ..named() });
    assert_eq!(judge(&check_name_constraints, &check_name_constraints.leaf(&leaf()).chain_der), Some(1211));
}

/// The decision of an `allow` by the names in a certificate.
#[test]
fn conditions_compare_every_uri() {
    let root = Ca::root("root");
    let bundle = Bundle::of_authorities(Epoch::default(), vec![Root::from_der(&root.der).unwrap()], []);
    let allowed = |allow: &Allow, uris: &[&str]| {
        let spec = LeafSpec { uris: uris.iter().map(|uri| (*uri).to_owned()).collect(), ..leaf() };
        let query = PeerQuery::new(&bundle, NOW, Purpose::Client);
        let peer = query.verify_names(&root.leaf(&spec).chain_der).unwrap();
        AcceptPolicy::new(allow.clone()).check_caller(&Caller::named(&peer)).is_ok()
    };
    for text in ["uri:spiffe://other/*", "spiffe://other/*"] {
        let condition: Allow = text.parse().unwrap();
        let not = Allow::All(vec![Allow::Anyone, Allow::Not(Box::new(condition.clone()))]);
        let by_uri = text.starts_with("uri:");
        for (uris, meant, others) in [
            (&["spiffe://other/worker/web"][..], true, false),
            (&["spiffe://other/ns/prod/sa/web"], by_uri, false),
            (&["https://a.test/", "spiffe://other/worker/web"], by_uri, false),
            (&["spiffe://third/ns/prod/sa/web"], false, true),
            // A certificate of another origin.
            (&[], false, false),
            // These have another spelling.
            (&["SPIFFE://other/ns/x"], false, false),
            (&["spiffe://third/../other"], false, false),
        ] {
            assert_eq!(allowed(&condition, uris), meant, "{text} {uris:?}");
            assert_eq!(allowed(&not, uris), others, "not {text} {uris:?}");
        }
    }
    let required = AcceptPolicy::new(Allow::Anyone).requiring(vec!["spiffe://other/ns/*".parse().unwrap()]);
    let spec = LeafSpec { uris: vec!["spiffe://other/ns/x".into()], ..LeafSpec::named("caller") };
    let peer =
        PeerQuery::new(&bundle, NOW, Purpose::Client).verify_names(&root.leaf(&spec).chain_der).unwrap();
    assert!(required.check_caller(&Caller::named(&peer)).is_ok());
    assert_eq!((peer.name(), peer.uris()), (spec.uris[0].clone(), spec.uris));
}
