//! Reapplies the changes of an external root CA's signatures that a restore has lost.

use certus_pki::{Epoch, Sha256};
use certus_subjects::decision::{Abort, ChangeSet};
use certus_subjects::journal::{self, Withdrawal};
use certus_subjects::roots::{self, REVOKED_SIGNATURES, ROOT_SIGNATURES, RootSignature, revoke_for_nodes};

/// Reapplies a change from `epoch` that a restore has lost. If a later change exists, only records the signature.
pub(super) fn recover_signature(
    change_set: &mut ChangeSet<'_>,
    signature: &RootSignature,
    is_installed: bool,
    epoch: Epoch,
) -> Result<(), Abort> {
    let (view, id) = (change_set.view, signature.id());
    let mut all = roots::signatures_on_record(view)?;
    let mut is_outdated =
        is_installed && has_later(change_set, &Withdrawal::SignaturesRemoved { epoch }, epoch)?;
    for other in all.iter().filter(|other| other.id() == id || is_installed && other.root == signature.root) {
        is_outdated |=
            has_later(change_set, &Withdrawal::Signature { signature: other.clone(), is_installed }, epoch)?;
    }
    if all.iter().all(|known| known.id() != id) {
        all.removed.insert(0, signature.clone());
    }
    if is_installed && !is_outdated {
        all.install(signature, change_set.at);
    } else {
        all.remove(|known| known.id() == id && !is_outdated, change_set.at);
    }
    revoke_for_nodes(change_set, signature)?;
    change_set.put(ROOT_SIGNATURES, &all);
    roots::publish_chains(change_set)
}

/// Reapplies the removal of all signatures in `epoch`. Signatures that were installed since stay.
pub(super) fn recover_removal(change_set: &mut ChangeSet<'_>, epoch: Epoch) -> Result<(), Abort> {
    let mut all = roots::signatures_on_record(change_set.view)?;
    let mut earlier = Vec::new();
    for signature in &all.installed {
        let installed = Withdrawal::Signature { signature: signature.clone(), is_installed: true };
        earlier.extend((!has_later(change_set, &installed, epoch)?).then(|| signature.id()));
    }
    if earlier.is_empty() {
        return Ok(());
    }
    all.remove(|known| earlier.contains(&known.id()), change_set.at);
    change_set.put(ROOT_SIGNATURES, &all);
    roots::publish_chains(change_set)
}

/// Marks a signature as revoked or as not revoked, as a lost journal entry says, unless a later entry exists.
pub(super) fn recover_revocation(
    change_set: &mut ChangeSet<'_>,
    id: &Sha256,
    is_revoked: bool,
    epoch: Epoch,
) -> Result<(), Abort> {
    if has_later(change_set, &Withdrawal::SignatureRevoked { id: *id, is_revoked }, epoch)? {
        return Ok(());
    }
    match is_revoked {
        true => change_set.mark(REVOKED_SIGNATURES.at(id)),
        false => change_set.delete(REVOKED_SIGNATURES.at(id)),
    }
    roots::publish_chains(change_set)
}

fn has_later(change_set: &ChangeSet<'_>, like: &Withdrawal, epoch: Epoch) -> Result<bool, Abort> {
    Ok(journal::about(change_set.view, &like.subject())?.iter().any(|entry| entry.epoch > epoch))
}
