//! Records or removes an external root CA's signature of the root. The signature adds no trust anchor for nodes.

use certus_pki::chain::CHAIN_MAX;
use certus_pki::{Certificate, Change, Epoch, Reason, SpiffeId};

use super::{
    CompanyState, EXPIRED_SIGNATURES, ROOT_SIGNATURES, RootSignature, SIGNATURES_REMOVED, adopted_ca,
    company, current_roots, root_awaiting_lists, root_rotation, signatures_on_record, signing_root,
    unnoticed_expiries, valid_signatures,
};
use crate::apps::{self, SERVICE_CERTS, ServiceCert, ServiceHolder};
use crate::audit::LifeCycleEvent;
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::issuers::parse_certificate;
use crate::limits::ROOT_SIGNATURES_MAX;
use crate::nodes;
use crate::tokens::{self, Selection};

pub fn set_signature(change_set: &mut ChangeSet<'_>, signature: Option<&RootSignature>) -> Result<(), Abort> {
    let mut all = signatures_on_record(change_set.view)?;
    match signature {
        Some(signature) => {
            accept(change_set, signature)?;
            revoke_for_nodes(change_set, signature)?;
            all.removed.extend(
                of_adoption(change_set, signature)?.filter(|cross| all.iter().all(|known| known != cross)),
            );
            all.install(signature, change_set.at);
        }
        None => {
            all.remove(|_| true, change_set.at);
            let epoch = Epoch { revision: change_set.next_revision(), ..change_set.cluster.epoch };
            change_set.put(SIGNATURES_REMOVED, &epoch);
        }
    }
    change_set.put(ROOT_SIGNATURES, &all);
    publish_chains(change_set)
}

/// Updates the chains after an expiry. Some TLS libraries reject an expired certificate even if the path does not need it.
pub fn expire_signatures(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let (view, at) = (change_set.view, change_set.at);
    let changed = unnoticed_expiries(view, at)?;
    for (id, has_expired) in &changed {
        match has_expired {
            true => change_set.mark(EXPIRED_SIGNATURES.at(id)),
            false => change_set.delete(EXPIRED_SIGNATURES.at(id)),
        }
    }
    let is_presented = company(view, at)?.is_some_and(|company| company.is_presented());
    if changed.iter().any(|(_, has_expired)| *has_expired != is_presented) {
        tokens::renew_selected(change_set, Selection::Services)?;
        change_set.change(Change::RootsReplaced(current_roots(view, at)?));
    }
    Ok(())
}

/// Returns the cross-certificate that a CA in the signature's path signed at its import. The external CA has no record of it.
fn of_adoption(
    change_set: &ChangeSet<'_>,
    signature: &RootSignature,
) -> Result<Option<RootSignature>, Abort> {
    let crosses =
        root_rotation(change_set.view)?.map(|rotation| rotation.trusted.intermediates).unwrap_or_default();
    Ok(signature.certificates().into_iter().skip(1).find_map(|ca| {
        let cross =
            crosses.iter().find(|cross| cross.issuer_der == ca.subject_der && cross.verify_signed_by(&ca))?;
        let path = vec![cross.der.clone(), ca.der];
        Some(RootSignature {
            root: cross.key_hash(),
            path,
            not_after: cross.not_after,
            room: 0,
            limits_names: false,
        })
    }))
}

/// Sends the changed chains to the nodes. Other holders present the chain that came with their certificate.
pub fn publish_chains(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let (view, after, at) = (change_set.view, change_set.after(), change_set.at);
    let roots = current_roots(&after, at)?;
    if roots != current_roots(view, at)? {
        tokens::renew_selected(change_set, Selection::Services)?;
    }
    change_set.change(Change::RootsReplaced(roots));
    let both = company(view, at)?.zip(company(&after, at)?);
    let Some((was, is)) = both.filter(|(_, is)| is.state == CompanyState::Signed) else { return Ok(()) };
    let ends = match was.state {
        // The rotation waits for these certificates.
        _ if was.is_awaited => return Ok(()),
        _ if was.signature.company_key() != is.signature.company_key() => at,
        CompanyState::Signed | CompanyState::Awaited | CompanyState::Expired => was.signature.not_after,
        // The external CA is asked to revoke the previous root's signature, or the chains contain no signature.
        CompanyState::ThroughFormerRoot | CompanyState::Missing => at,
    };
    for cert in apps::live_service_certs(view, at)? {
        let is_by_hand = matches!(cert.holder, ServiceHolder::Manual { .. }) && cert.replaced_by.is_none();
        if is_by_hand && ends < cert.not_after.min(is.signature.not_after) {
            let record = ServiceCert { renewal_requested_at: Some(at), ..cert };
            change_set.put(SERVICE_CERTS.at(record.cert), &record);
        }
    }
    Ok(())
}

/// Checks that the certificate is for the signing root, which may have been replaced since the manager's check.
fn accept(change_set: &ChangeSet<'_>, signature: &RootSignature) -> Result<(), Abort> {
    if !(2..CHAIN_MAX).contains(&signature.path.len()) {
        let allowed = format!("2 to {}", CHAIN_MAX - 1);
        return Err(
            Refusal::out_of_bounds("certificates of the external CA", allowed, signature.path.len()).into()
        );
    }
    let path: Vec<Certificate> = signature
        .path
        .iter()
        .map(|der| parse_certificate("external CA's chain", der))
        .collect::<Result<_, _>>()?;
    let signing = signing_root(change_set.view)?.map(|root| root.key_hash);
    if signing != Some(signature.root) || path[0].key_hash() != signature.root {
        return Err(Refusal::RootNotActive { actual: path[0].key_hash() }.into());
    }
    // Chains are still below the previous root, and would lose their path to the external CA.
    if root_awaiting_lists(change_set.view)?.is_some() {
        let expected = "a new root whose CRL applications have loaded".to_owned();
        return Err(Refusal::RotationState {
            expected,
            actual: "a new root that still waits for applications".to_owned(),
        }
        .into());
    }
    for ca in &path[1..] {
        if super::root(change_set.view, &ca.key_hash())?.is_some() {
            return Err(
                Refusal::mismatch("external CA's chain", "CAs outside the cluster", &ca.subject).into()
            );
        }
    }
    let valid = valid_signatures(change_set.view, change_set.at)?;
    let others =
        valid.iter().filter(|other| other.root == signature.root && other.id() != signature.id()).count();
    if others >= ROOT_SIGNATURES_MAX {
        let allowed = format!("at most {ROOT_SIGNATURES_MAX}: wait until one expires, or rotate the root");
        return Err(Refusal::out_of_bounds("valid signatures of one root", allowed, others + 1).into());
    }
    Ok(())
}

/// If nodes accept the external CA's certificates by name, an attacker with the root's key could issue such certificates, even
/// after a rotation. So the signature is revoked for nodes, like the cross-certificate of an imported CA.
pub fn revoke_for_nodes(change_set: &mut ChangeSet<'_>, signature: &RootSignature) -> Result<(), Abort> {
    let Some((cert, signed)) = signature.cert_id().zip(signature.certificate()) else { return Ok(()) };
    if adopted_ca(change_set.view)?.is_some() && nodes::revocation(change_set.view, &cert)?.is_none() {
        change_set.revoke_now(cert, signed.not_after, Reason::Unspecified);
    }
    Ok(())
}

pub fn signature_event(signature: Option<&RootSignature>) -> LifeCycleEvent {
    let Some(signature) = signature else { return LifeCycleEvent::RootSignatureRemoved };
    let (signer, serial) = signature.certificate().map(|ca| (ca.issuer, ca.serial)).unzip();
    LifeCycleEvent::RootSigned { root: signature.root, signer: signer.unwrap_or_default(), serial }
}
