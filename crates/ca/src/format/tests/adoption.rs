//! Golden bytes of the values for adopting a CA.

use certus_pki::{CertId, Change, Delta, Epoch, Reason, Serial};
use certus_subjects::apps::{ServiceCert, ServiceHolder};
use certus_subjects::audit::Event;
use certus_subjects::decision::Reply;
use certus_subjects::roots::{AdoptCa, AdoptedCa, AdoptedCert, AdoptedIssuer};

use super::examples::{AT, digest};
use super::rotation::{self, checked};
use crate::command::Command;
use crate::tests::operator;

const GOLDEN: &str = include_str!("../../../tests/golden/adoption.hex");

#[test]
fn the_encodings_for_lists_and_email_names_have_not_changed() {
    let issuer = AdoptedIssuer { der: b"ca".to_vec(), key_sealed: b"key".to_vec(), list_number: 7 };
    let emails = vec!["ann@example.org".to_owned()];
    let holder = ServiceHolder::Manual { operator: operator(), subject: b"subject".to_vec(), emails };
    let cert = ServiceCert {
        cert: CertId { issuer: digest(1), serial: Serial::from_random([2; 16]) },
        holder,
        names: Vec::new(),
        der: b"der".to_vec(),
        issued_at: AT,
        not_after: AT,
        key_hash: digest(3),
        renew_by: AT,
        renewal_requested_at: None,
        replaced_by: None,
        revoked: None,
    };
    let today = [
        checked("adopt-issuer", &Command::AdoptIssuer { issuer: issuer.clone(), by: operator() }),
        checked("adopted-issuer", &issuer),
        checked(
            "audit-list-published",
            &rotation::audit(Event::AdoptedListPublished { ca: digest(1), has_key: true }),
        ),
        checked("cert-with-email", &cert),
    ]
    .concat();
    assert!(
        today == include_str!("../../../tests/golden/adopted_lists.hex"),
        "adopted_lists.hex would now be:\n{today}"
    );
}

#[test]
fn the_encodings_have_not_changed() {
    let cert = CertId { issuer: digest(1), serial: Serial::from_random([2; 16]) };
    let record = AdoptedCert {
        cert,
        name: "db".to_owned(),
        names: vec!["dns:db.example.org".to_owned()],
        issued_at: AT,
        not_after: AT,
        revoked: Some((AT, Reason::Superseded)),
    };
    let adopt = AdoptCa {
        root_der: b"root".to_vec(),
        cross: Some(b"cross".to_vec()),
        certs: vec![record.clone()],
        by: operator(),
    };
    let epoch = Epoch { generation: 0, revision: 9 };
    let today = [
        checked("adopt-ca", &Command::AdoptCa(adopt)),
        checked("distrust-adopted-ca", &Command::DistrustAdoptedCa { by: operator() }),
        checked("adopted-cert-revoked", &Reply::AdoptedCertRevoked { cert, revision: 9 }),
        checked("adopted-ca", &AdoptedCa { root_der: b"root".to_vec(), adopted_at: AT }),
        checked("adopted-cert", &record),
        checked("audit-ca-adopted", &rotation::audit(Event::CaAdopted { root: digest(1), certs: 3 })),
        checked("audit-distrusted", &rotation::audit(Event::AdoptedCaDistrusted { root: Some(digest(1)) })),
        checked("change-adopted-roots", &Delta { epoch, changes: vec![Change::AdoptedRoots(Vec::new())] }),
    ]
    .concat();
    assert!(today == GOLDEN, "adoption.hex would now be:\n{today}");
}
