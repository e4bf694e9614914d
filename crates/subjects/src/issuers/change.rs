//! Decides on single issuers: shares a key, retires an issuer, or distrusts it.

use certus_pki::{Change, Grant, Sha256, SpiffeId};

use super::{
    ABANDONED_ISSUERS, IssuerPurpose, IssuerState, IssuerView, LISTING_ISSUERS, SHARED_KEYS, SharedKey,
    UNRECORDED_DISTRUSTED, all_issuers, end_trust, keys_to_share, lost_issuers, manager_below,
};
use crate::cluster::Since;
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::limits::ROOT_KEY_SEALED_MAX;
use crate::nodes::require_grant;
use crate::roots;

/// Records an issuer's sealed key. For a node issuer, `beside` proves that the root data key is unchanged since the sealing.
pub fn share_key(
    change_set: &mut ChangeSet<'_>,
    key_hash: &Sha256,
    sealed: &[u8],
    beside: Option<Sha256>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let root = roots::signing_root(change_set.view)?.map(|root| Sha256::of(&root.key_sealed));
    let is_due = keys_to_share(change_set.view, by, change_set.at)?.iter().any(|issuer| {
        issuer.key_hash == *key_hash && (issuer.purpose == IssuerPurpose::Services || beside == root)
    });
    if !is_due {
        return Err(Refusal::IssuerNotActive { actual: key_hash.short() }.into());
    }
    if !(1..=ROOT_KEY_SEALED_MAX).contains(&sealed.len()) {
        let allowed = format!("1 to {ROOT_KEY_SEALED_MAX} bytes");
        return Err(Refusal::out_of_bounds("sealed key", allowed, sealed.len()).into());
    }
    change_set.put(SHARED_KEYS.at(key_hash), &SharedKey { sealed: sealed.to_vec() });
    Ok(())
}

/// Distrusts an issuer at an admin's request, even if a restore has lost the issuer.
pub fn distrust(change_set: &mut ChangeSet<'_>, key_hash: &Sha256, by: &SpiffeId) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let lost = lost_issuers(change_set.view, change_set.at)?;
    if let Some((_, issuer)) = lost.iter().find(|(_, issuer)| issuer.key_hash == *key_hash) {
        change_set.put(UNRECORDED_DISTRUSTED.at(key_hash), issuer);
        change_set.change(Change::IssuerRemoved(*key_hash));
        return Ok(());
    }
    let issuer = find_issuer(change_set, key_hash, |issuer| issuer.state.is_trusted())?;
    if let Some(manager) = manager_below(change_set.view, &issuer)? {
        let actual = format!("that of {0}, which `certus manager remove {0}` ends", manager.id);
        let allowed = "one that has not signed the certificate of a present manager";
        return Err(Refusal::out_of_bounds("intermediate CA", allowed, actual).into());
    }
    end_trust(change_set, &issuer, true)
}

pub fn retire(change_set: &mut ChangeSet<'_>, key_hash: &Sha256) -> Result<(), Abort> {
    let at = change_set.at;
    let issuer = find_issuer(
        change_set,
        key_hash,
        |issuer| matches!(issuer.state, IssuerState::Retiring { until } if until < at),
    )?;
    end_trust(change_set, &issuer, false)
}

pub fn disown(change_set: &mut ChangeSet<'_>, key_hash: &Sha256, by: &SpiffeId) -> Result<(), Abort> {
    let issuer = own_issuer(change_set, key_hash, by)?;
    end_trust(change_set, &issuer, true)
}

pub fn abandon(
    change_set: &mut ChangeSet<'_>,
    key_hash: &Sha256,
    signs_lists: bool,
    by: &SpiffeId,
) -> Result<(), Abort> {
    let is_abandoned = ABANDONED_ISSUERS.at(key_hash).exists(change_set.view)?;
    if is_abandoned {
        change_set.require_manager(by)?;
        find_issuer(change_set, key_hash, |issuer| {
            issuer.state.is_trusted() && issuer.manager.as_ref() == Some(by)
        })?;
    } else {
        own_issuer(change_set, key_hash, by)?;
        change_set.put(ABANDONED_ISSUERS.at(key_hash), &Since { at: change_set.at });
    }
    if signs_lists {
        change_set.put(LISTING_ISSUERS.at(key_hash), &Since { at: change_set.at });
    } else if is_abandoned {
        change_set.delete(LISTING_ISSUERS.at(key_hash));
    }
    change_set.wake_watchers();
    Ok(())
}

fn own_issuer(change_set: &ChangeSet<'_>, key_hash: &Sha256, by: &SpiffeId) -> Result<IssuerView, Abort> {
    find_issuer(change_set, key_hash, |issuer| {
        issuer.state == IssuerState::Signing && issuer.manager.as_ref() == Some(by)
    })
}

fn find_issuer(
    change_set: &ChangeSet<'_>,
    key_hash: &Sha256,
    matches: impl Fn(&IssuerView) -> bool,
) -> Result<IssuerView, Abort> {
    let issuer =
        all_issuers(change_set.view, change_set.at)?.into_iter().find(|issuer| issuer.key_hash == *key_hash);
    Ok(issuer.filter(matches).ok_or_else(|| Refusal::IssuerNotActive { actual: key_hash.short() })?)
}
