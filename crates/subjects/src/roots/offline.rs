//! Takes the root's key offline, and brings it back online.
//!
//! The key is encrypted and never decrypted here: the manager that proposes the command has verified it.

use certus_pki::{Certificate, Sha256, SpiffeId};

use super::{ROOT_KEY_DELETED, ROOTS, RootRecord, root_rotation, set_data_key};
use crate::audit::Event;
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal, Reply};
use crate::issuers::{self, IssuerPurpose, IssuerState, IssuerView};
use crate::limits::ROOT_KEY_SEALED_MAX;
use crate::store::{StoreError, View};

pub fn take_offline(change_set: &mut ChangeSet<'_>, root: &Sha256, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let record = active_root(change_set, root)?;
    let rotation = root_rotation(change_set.view)?;
    let replaced = rotation.and_then(|rotation| rotation.replaced);
    let replaced = replaced.map(|key| super::root(change_set.view, &key)).transpose()?.flatten();
    if replaced.is_some_and(|former| !former.is_offline()) {
        // The previous root's key would stay online, and deleting it would prevent undoing the rotation.
        let expected = "a finished root rotation".to_owned();
        return Err(Refusal::RotationState { expected, actual: "an unfinished one".to_owned() }.into());
    }
    if record.is_offline() {
        return Err(Refusal::RootOffline { root: *root }.into());
    }
    if replay::has_life_cycle(&change_set.cluster) {
        require_service_issuers_below(change_set, &record.key_id())?;
    }
    put(change_set, RootRecord { key_sealed: Vec::new(), ..record });
    issuers::unshare_keys_for_nodes(change_set)?;
    forget_key_deletions(change_set)?;
    change_set.audit_by(by, Event::RootTakenOffline { root: *root });
    Ok(Reply::RootTakenOffline { root: *root })
}

/// Checks that the issuers for applications are signed by the root with this key identifier.
///
/// Each manager has its issuer for applications re-signed after a rotation. Without the root's key, a manager that has
/// not done so yet would keep issuing below a root that nobody trusts.
fn require_service_issuers_below(change_set: &ChangeSet<'_>, root: &[u8]) -> Result<(), Abort> {
    let mut issuers = issuers::all_issuers(change_set.view, change_set.at)?;
    issuers
        .retain(|issuer| issuer.purpose == IssuerPurpose::Services && issuer.state == IssuerState::Signing);
    let is_below = |issuer: &IssuerView| {
        let root_id = Certificate::from_der(&issuer.der).ok().and_then(|issuer| issuer.authority_key_id);
        root_id.as_deref() == Some(root)
    };
    let has_none = |manager: &&SpiffeId| {
        !issuers.iter().any(|issuer| issuer.manager.as_ref() == Some(manager) && is_below(issuer))
    };
    match issuers.iter().filter_map(|issuer| issuer.manager.as_ref()).find(has_none) {
        Some(manager) => {
            let expected =
                "every manager running, with its intermediate CA for applications signed by this root"
                    .to_owned();
            Err(Refusal::RotationState {
                expected,
                actual: format!("the intermediate CA of {}, signed by another root", manager.id),
            }
            .into())
        }
        None => Ok(()),
    }
}

pub fn bring_online(
    change_set: &mut ChangeSet<'_>,
    root: &Sha256,
    key_sealed: &[u8],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let record = active_root(change_set, root)?;
    if !record.is_offline() {
        return Err(Refusal::RootOnline { root: *root }.into());
    }
    if key_sealed.is_empty() || key_sealed.len() > ROOT_KEY_SEALED_MAX {
        let what = "encrypted root key";
        let allowed = format!("1 to {ROOT_KEY_SEALED_MAX} bytes");
        return Err(Refusal::out_of_bounds(what, allowed, key_sealed.len()).into());
    }
    put(change_set, RootRecord { key_sealed: key_sealed.to_vec(), ..record });
    set_data_key(change_set, root)?;
    forget_key_deletions(change_set)?;
    change_set.audit_by(by, Event::RootBroughtOnline { root: *root });
    Ok(Reply::RootBroughtOnline { root: *root })
}

/// Records that the manager `by` has deleted its copy of the key that decrypts the key of `root`.
pub fn note_key_deletion(change_set: &mut ChangeSet<'_>, root: &Sha256, by: &SpiffeId) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    if !active_root(change_set, root)?.is_offline() {
        return Err(Refusal::RootOnline { root: *root }.into());
    }
    change_set.mark(ROOT_KEY_DELETED.at(by));
    Ok(())
}

/// Returns true if `manager` has recorded that it deleted its copy of the root's data key.
pub fn has_deleted_root_key(view: &dyn View, manager: &SpiffeId) -> Result<bool, StoreError> {
    ROOT_KEY_DELETED.at(manager).exists(view)
}

/// Deletes these records. Called whenever managers can get a data key again.
pub(super) fn forget_key_deletions(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    change_set.delete_all(ROOT_KEY_DELETED.span())
}

fn active_root(change_set: &ChangeSet<'_>, root: &Sha256) -> Result<RootRecord, Abort> {
    let record = super::root(change_set.view, root)?.filter(|record| record.active);
    Ok(record.ok_or(Refusal::RootNotActive { actual: *root })?)
}

fn put(change_set: &mut ChangeSet<'_>, record: RootRecord) {
    change_set.put(ROOTS.at(record.key_hash), &record);
}
