//! Imports a CA from outside the cluster: nodes accept its certificates by the names in them.
//!
//! Others may have the CA's key. So its certificates never identify a node (`pki/src/trust/verify/adopted.rs`), and it signs
//! no issuer.

use certus_pki::{CertId, Certificate, Change, Reason, Revocation, Root, Sha256, SpiffeId, TrustedRoots};

use super::{
    ADOPTED_CA, ADOPTED_CERTS, ADOPTED_ISSUERS, AdoptedCa, AdoptedCert, AdoptedIssuer, RootRecord,
    RootRotation, adopted_ca, adopted_cert, adopted_issuers, put_rotation, required_signing_root,
    root_rotation,
};
use crate::audit::Event;
use crate::decision::{Abort, ChangeSet, Refusal, Reply};
use crate::format::Persist;
use crate::issuers::parse_certificate;
use crate::limits::ADOPTED_CERTS_AT_ONCE;
use crate::store::{StoreError, Table};

/// A CA outside the cluster, with certificates that it issued.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct AdoptCa {
    /// The imported CA's root.
    pub root_der: Vec<u8>,
    /// The cross-certificate: the cluster's root, signed by the imported root. External clients that trust only the
    /// imported CA then accept the cluster's nodes.
    pub cross: Option<Vec<u8>>,
    /// The certificates that the CA issued.
    pub certs: Vec<AdoptedCert>,
    pub by: SpiffeId,
}

pub fn adopt(change_set: &mut ChangeSet<'_>, adopt: &AdoptCa) -> Result<Reply, Abort> {
    change_set.require_active(&adopt.by)?;
    if adopt.certs.len() > ADOPTED_CERTS_AT_ONCE {
        let allowed = format!("at most {ADOPTED_CERTS_AT_ONCE}");
        return Err(Refusal::out_of_bounds("certificates at once", allowed, adopt.certs.len()).into());
    }
    let signing = required_signing_root(change_set.view)?;
    let root = check_adoptable(change_set, adopt)?;
    let adopted_key = root.key_hash();
    match adopted_ca(change_set.view)? {
        Some(known) if known.root_der == adopt.root_der => {}
        Some(_) => return Err(Refusal::AlreadyExists { what: "an imported CA".to_owned() }.into()),
        None => {
            let record = AdoptedCa { root_der: adopt.root_der.clone(), adopted_at: change_set.at };
            change_set.put(ADOPTED_CA, &record);
            change_set.change(Change::AdoptedRoots(vec![root]));
        }
    }
    if let Some(cross) = &adopt.cross {
        let cross = check_cross(adopt, cross, &signing)?;
        // The cross-certificate is for external clients, so revoke it for nodes. Otherwise they would accept every name
        // below it, including what an attacker with the cluster's root key signs after that root was replaced.
        let cert = CertId { issuer: adopted_key, serial: cross.serial };
        change_set.revoke_now(cert, cross.not_after, Reason::Unspecified);
        add_cross_certificate(change_set, &signing, cross)?;
    }
    for cert in &adopt.certs {
        change_set.put(ADOPTED_CERTS.at(cert.cert), cert);
        if let Some((at, reason)) = cert.revoked {
            change_set.put_revocation(Revocation { cert: cert.cert, at, reason, not_after: cert.not_after });
        }
    }
    change_set.audit_by(&adopt.by, adoption_event(adopt));
    Ok(Reply::RootsReplaced { signing: signing.key_hash, revision: change_set.next_revision(), tokens: 0 })
}

/// Records a CA whose CRL the managers publish.
pub fn adopt_issuer(
    change_set: &mut ChangeSet<'_>,
    issuer: &AdoptedIssuer,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    adopted_ca(change_set.view)?.ok_or_else(none_adopted)?;
    let key_hash = parse_certificate("CA", &issuer.der)?.key_hash();
    change_set.put(ADOPTED_ISSUERS.at(key_hash), issuer);
    change_set.audit_by(by, adopted_issuer_event(issuer));
    Ok(Reply::Done { revision: change_set.next_revision() })
}

pub fn adopted_issuer_event(issuer: &AdoptedIssuer) -> Event {
    let ca = Certificate::from_der(&issuer.der).map_or_else(|_| Sha256::of(&issuer.der), |ca| ca.key_hash());
    Event::AdoptedListPublished { ca, has_key: !issuer.key_sealed.is_empty() }
}

fn none_adopted() -> Refusal {
    Refusal::RotationState { expected: "an imported CA".to_owned(), actual: "none".to_owned() }
}

/// Distrusts the imported CA: its certificates are rejected from now on, and nodes no longer present the
/// cross-certificate that it signed.
pub fn distrust_adopted(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let signing = required_signing_root(change_set.view)?;
    let root = end_adopted_trust(change_set)?;
    change_set.audit_by(by, Event::AdoptedCaDistrusted { root: Some(root) });
    Ok(Reply::RootsReplaced { signing: signing.key_hash, revision: change_set.next_revision(), tokens: 0 })
}

/// Deletes the imported CA with its certificates and private keys, and returns its root.
pub fn delete_adopted(change_set: &mut ChangeSet<'_>) -> Result<Certificate, Abort> {
    let adopted = adopted_ca(change_set.view)?.ok_or_else(none_adopted)?;
    let root = parse_certificate("root", &adopted.root_der)?;
    // The last CRLs stay, for applications with their own copy of the root. Some accept every certificate if a CA has no CRL.
    for issuer in adopted_issuers(change_set.view)? {
        let row = ADOPTED_ISSUERS.at(parse_certificate("CA", &issuer.der)?.key_hash());
        change_set.put(row, &AdoptedIssuer { key_sealed: Vec::new(), ..issuer });
    }
    change_set.delete_all(ADOPTED_CERTS.span())?;
    change_set.delete(ADOPTED_CA);
    change_set.change(Change::AdoptedRoots(Vec::new()));
    Ok(root)
}

/// Deletes the imported CA and its cross-certificate, and returns the hash of its root's key.
pub fn end_adopted_trust(change_set: &mut ChangeSet<'_>) -> Result<Sha256, Abort> {
    let root = delete_adopted(change_set)?;
    if let Some(mut rotation) = root_rotation(change_set.view)? {
        let others = |ca: &Certificate| ca.issuer_der != root.subject_der || !ca.verify_signed_by(&root);
        rotation.trusted.intermediates.retain(others);
        if let Some(before) = &mut rotation.before {
            before.intermediates.retain(others);
        }
        put_rotation(change_set, &rotation)?;
    }
    Ok(root.key_hash())
}

/// Revokes a certificate of the imported CA. `None` if there is no such certificate.
pub(crate) fn revoke_adopted_cert(
    change_set: &mut ChangeSet<'_>,
    cert: &CertId,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Option<Reply>, Abort> {
    let Some(record) = adopted_cert(change_set.view, cert)? else { return Ok(None) };
    if let Some((since, reason)) = record.revoked {
        let what = format!("certificate {} of {}", cert.serial, record.name);
        return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
    }
    change_set.revoke_now(*cert, record.not_after, reason);
    let names = vec![record.name.clone()];
    change_set.put(ADOPTED_CERTS.at(cert), &AdoptedCert { revoked: Some((change_set.at, reason)), ..record });
    change_set.audit_revocation(by, (*cert, reason), None, names)?;
    Ok(Some(Reply::AdoptedCertRevoked { cert: *cert, revision: change_set.next_revision() }))
}

pub fn adoption_event(adopt: &AdoptCa) -> Event {
    let root = Certificate::from_der(&adopt.root_der).map(|root| root.key_hash());
    let root = root.unwrap_or_else(|_| Sha256::of(&adopt.root_der));
    Event::CaAdopted { root, certs: adopt.certs.len() as u64 }
}

/// Checks that the root is valid, and is not one of the cluster's roots.
fn check_adoptable(change_set: &ChangeSet<'_>, adopt: &AdoptCa) -> Result<Root, Abort> {
    let bad_root = |error| Refusal::mismatch("root", "a CA certificate", error);
    let root = Root::from_der(&adopt.root_der).map_err(bad_root)?;
    let certificate = parse_certificate("root", &adopt.root_der)?;
    if !certificate.verify_signed_by(&certificate) {
        return Err(Refusal::mismatch("root", "a self-signed root", &certificate.subject).into());
    }
    if !root.valid_at(change_set.at) {
        let validity = format!("valid from {} to {}", root.not_before(), root.not_after());
        return Err(Refusal::mismatch("root", format!("valid at {}", change_set.at), validity).into());
    }
    if super::root(change_set.view, &root.key_hash())?.is_some() {
        let what = format!("root {} of the cluster", root.key_hash().short());
        return Err(Refusal::AlreadyExists { what }.into());
    }
    Ok(root)
}

/// Checks that the imported root signed the name and key of the cluster's signing root.
fn check_cross(adopt: &AdoptCa, cross: &[u8], signing: &RootRecord) -> Result<Certificate, Abort> {
    let cross = parse_certificate("cross-certificate", cross)?;
    let root = parse_certificate("root", &adopt.root_der)?;
    let own = parse_certificate("root", &signing.der)?;
    let is_own = cross.key_hash() == own.key_hash() && cross.subject_der == own.subject_der && cross.is_ca;
    if !is_own {
        return Err(Refusal::mismatch("cross-certificate", &own.subject, &cross.subject).into());
    }
    if !cross.verify_signed_by(&root) {
        let expected = format!("signed by {}", root.subject);
        return Err(Refusal::mismatch("cross-certificate", expected, "another signature").into());
    }
    Ok(cross)
}

/// Adds the cross-certificate to the chains that nodes present. It is stored with the cross-certificates of root rotations,
/// so that it stays in the chains after the next rotation.
fn add_cross_certificate(
    change_set: &mut ChangeSet<'_>,
    signing: &RootRecord,
    cross: Certificate,
) -> Result<(), Abort> {
    let damaged = |error: certus_pki::cert::CertificateError| StoreError {
        table: Table::Roots,
        what: error.to_string(),
    };
    let mut rotation = match root_rotation(change_set.view)? {
        Some(rotation) => rotation,
        None => RootRotation {
            signing: signing.key_hash,
            replaced: None,
            began_at: change_set.at,
            finish_at: change_set.at,
            first: Some(signing.key_hash),
            data_key: signing.key_hash,
            trusted: TrustedRoots {
                roots: vec![Root::from_der(&signing.der).map_err(damaged)?],
                intermediates: Vec::new(),
            },
            before: None,
        },
    };
    rotation.trusted.intermediates.push(cross);
    put_rotation(change_set, &rotation)
}
