//! Records or removes a company's signature of the root. No node trusts anything new by it.

use certus_pki::chain::CHAIN_MAX;
use certus_pki::{CertId, Certificate, Change, Reason, Revocation};

use super::selected;
use crate::decide::ChangeSet;
use crate::decide::admit::parse_certificate;
use crate::limits::ROOT_SIGNATURES_MAX;
use crate::plan::Abort;
use crate::read::{self, company};
use crate::record::{LifeCycleEvent, RootSignature, RootSignatures, Selection};
use crate::refusal::Refusal;
use crate::store::Table;
use crate::tables::META_ROOT_SIGNATURES;

pub(super) fn set(change_set: &mut ChangeSet<'_>, signature: Option<&RootSignature>) -> Result<(), Abort> {
    let view = change_set.view;
    let at = change_set.at;
    let mut all = Vec::new();
    if let Some(signature) = signature {
        accept(change_set, signature)?;
        all = company::root_signatures(view)?;
        all.retain(|earlier| earlier.not_after >= at && earlier.path.first() != signature.path.first());
        all.insert(0, signature.clone());
        all.truncate(ROOT_SIGNATURES_MAX);
    }
    let roots = company::distributed_roots(view, &all, read::root_rotation(view)?.as_ref(), at)?;
    if roots != company::current_roots(view, at)? {
        // Services present the chain that came with their certificate.
        selected::renew(change_set, Selection::Services)?;
    }
    let mut removed = company::valid_signatures(view, at)?;
    removed.retain(|earlier| all.iter().all(|kept| kept.path.first() != earlier.path.first()));
    removed.truncate(ROOT_SIGNATURES_MAX);
    change_set.put(Table::Meta, META_ROOT_SIGNATURES.to_vec(), &RootSignatures { all, removed });
    change_set.change(Change::RootsReplaced(roots));
    Ok(())
}

/// Checks that the certificate is for the signing root, which may have been replaced since the manager looked.
fn accept(change_set: &mut ChangeSet<'_>, signature: &RootSignature) -> Result<(), Abort> {
    if !(2..CHAIN_MAX).contains(&signature.path.len()) {
        let allowed = format!("2 to {}", CHAIN_MAX - 1);
        return Err(
            Refusal::out_of_bounds("certificates of the company", allowed, signature.path.len()).into()
        );
    }
    let path: Vec<Certificate> = signature
        .path
        .iter()
        .map(|der| parse_certificate("company's chain", der))
        .collect::<Result<_, _>>()?;
    let signing = read::signing_root(change_set.view)?.map(|root| root.key_hash);
    if signing != Some(signature.root) || path[0].key_hash() != signature.root {
        return Err(Refusal::RootNotActive { actual: path[0].key_hash() }.into());
    }
    // Chains are still below the former root, and would lose their path to the company.
    if company::root_awaiting_lists(change_set.view)?.is_some() {
        let expected = "a new root whose revocation list other programs have loaded".to_owned();
        return Err(Refusal::RotationState { expected, actual: "one that waits for them".to_owned() }.into());
    }
    for ca in &path[1..] {
        if read::root(change_set.view, &ca.key_hash())?.is_some() {
            return Err(Refusal::mismatch("company's chain", "CAs outside the cluster", &ca.subject).into());
        }
    }
    // If nodes accept the company's certificates by name, a thief of the root's key could make such certificates, even
    // after a rotation. So the signature is revoked for nodes, as the cross-certificate of an adoption is.
    let cert = CertId { issuer: path[1].key_hash(), serial: path[0].serial };
    if read::adopted_ca(change_set.view)?.is_some() && read::revocation(change_set.view, &cert)?.is_none() {
        change_set.put_revocation(Revocation {
            cert,
            at: change_set.at,
            reason: Reason::Unspecified,
            not_after: path[0].not_after,
        });
    }
    Ok(())
}

pub(super) fn event(signature: Option<&RootSignature>) -> LifeCycleEvent {
    let Some(signature) = signature else { return LifeCycleEvent::RootSignatureRemoved };
    let (signer, serial) =
        signature.certificates().into_iter().next().map(|ca| (ca.issuer, ca.serial)).unzip();
    LifeCycleEvent::RootSigned { root: signature.root, signer: signer.unwrap_or_default(), serial }
}
