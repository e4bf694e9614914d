//! Trust of nodes that were offline, or whose clock was wrong for a while.

use certus_pki::{
    Bundle, CertId, Issuers, Lifetime, PeerQuery, Purpose, Reason, Rejection, Revocation, Serial, UnixTime,
};

use crate::world::{NOW, World, bundle, key_hash, web};

/// A caller that was offline when an issuer was added must be able to learn of that issuer, and of no other.
#[test]
fn i13_unknown_issuers_are_accepted_only_on_request_and_only_below_the_root() {
    let prod = World::new("prod");
    let later = World::under(prod.root.clone());
    let leaf = later.leaf(&web());
    let from = |bundle: &Bundle, issuers| {
        PeerQuery { issuers, ..PeerQuery::new(bundle, NOW, Purpose::Server) }.verify(&leaf.chain_der)
    };
    let known = from(&prod.bundle(), Issuers::Known);
    assert!(matches!(known, Err(Rejection::IssuerNotActive { .. })));
    let peer = from(&prod.bundle(), Issuers::AnyBelowRoot).unwrap();
    assert_eq!(peer.cert.issuer, key_hash(&later.issuer));
    let mut distrusted = bundle(&[&prod.root], &[&prod.issuer, &later.issuer], []);
    let epoch = certus_pki::Epoch { generation: 0, revision: distrusted.epoch().revision + 1 };
    let changes = vec![certus_pki::Change::IssuerRemoved(key_hash(&later.issuer))];
    distrusted.apply(&certus_pki::Delta { epoch, changes });
    let refused = from(&distrusted, Issuers::AnyBelowRoot);
    assert!(
        matches!(refused, Err(Rejection::IssuerNotActive { .. })),
        "a distrusted issuer is not an unknown one"
    );
    assert!(
        from(&distrusted, Issuers::IncludingDistrusted).is_ok(),
        "for managers, who hold it against the record"
    );
    let foreign = from(&World::new("prod").bundle(), Issuers::AnyBelowRoot);
    assert!(matches!(foreign, Err(Rejection::UnknownAuthority { .. })));
    let revocation =
        Revocation { cert: peer.cert, at: NOW, reason: Reason::KeyCompromise, not_after: peer.not_after };
    let revoked = from(&bundle(&[&prod.root], &[&prod.issuer], [revocation]), Issuers::AnyBelowRoot);
    assert!(matches!(revoked, Err(Rejection::Revoked { .. })));
}

#[test]
fn i10_a_restore_adds_to_what_a_node_knows() {
    use certus_pki::Change;
    let prod = World::new("prod");
    let [stolen, late] = [(); 2].map(|()| World::under(prod.root.clone()));
    let apply = |bundle: &mut certus_pki::Bundle, changes| {
        let epoch = certus_pki::Epoch { revision: bundle.epoch().revision + 1, ..bundle.epoch() };
        bundle.apply(&certus_pki::Delta { epoch, changes });
    };
    let cert = CertId { issuer: key_hash(&prod.issuer), serial: Serial::from_random([1; 16]) };
    let not_after = NOW.plus(Lifetime::from_days(9));
    let revocation = Revocation { cert, at: NOW, reason: Reason::KeyCompromise, not_after };
    let backup = bundle(&[&prod.root], &[&prod.issuer, &stolen.issuer], []);
    let mut known = bundle(&[&prod.root], &[&prod.issuer, &stolen.issuer, &late.issuer], [revocation]);
    let (stolen, late) = (key_hash(&stolen.issuer), key_hash(&late.issuer));
    apply(&mut known, vec![Change::IssuerRemoved(stolen)]);

    // Also after a second whole bundle, and if the managers announce the stolen issuer again.
    let mut node = backup.clone().succeeding(&backup.clone().succeeding(&known, NOW), NOW);
    apply(&mut node, backup.issuers().copied().map(Change::IssuerAdded).collect());
    assert!(node.revocation(&cert).is_some() && node.has_issuer(&late));
    assert!(node.has_distrusted(&stolen) && !node.has_issuer(&stolen));
    let kept = node.kept();
    assert_eq!(
        (&kept.revocations[..], kept.distrusted.len(), kept.accepted.len()),
        (&[revocation][..], 1, 1)
    );

    let confirmed = [Change::Revoked(revocation), Change::IssuerRemoved(stolen), Change::IssuerRemoved(late)];
    apply(&mut node, confirmed.to_vec());
    assert!(node.kept().is_empty() && node.has_distrusted(&late));
}

/// A clock that was a year ahead for a moment makes no revoked peer valid again.
#[test]
fn i10_entries_expire_by_the_clusters_time() {
    let prod = World::new("prod");
    let revoked = |number: u8, at: UnixTime, days| Revocation {
        cert: CertId { issuer: key_hash(&prod.issuer), serial: Serial::from_random([number; 16]) },
        at,
        reason: Reason::KeyCompromise,
        not_after: NOW.plus(Lifetime::from_days(days)),
    };
    let later = NOW.plus(Lifetime::from_days(20));
    let mut trust = bundle(&[&prod.root], &[&prod.issuer], [revoked(1, NOW, 10), revoked(2, NOW, 90)]);
    trust.forget_expired(NOW.plus(Lifetime::from_days(365)));
    assert_eq!(trust.revocations().len(), 2);
    let mut trust = bundle(&[&prod.root], &[&prod.issuer], [revoked(1, NOW, 10), revoked(2, later, 90)]);
    trust.forget_expired(NOW);
    assert_eq!(trust.revocations().len(), 2);
    trust.forget_expired(NOW.plus(Lifetime::from_days(365)));
    assert_eq!(trust.revocations().len(), 1, "the first had expired when the second was made");
}
