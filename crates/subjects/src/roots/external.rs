//! Reads how the cluster's chains lead to an external root CA.
//!
//! The record of a rotation never contains the external CA's certificates. They are added to the roots that nodes get.

use certus_pki::{CertId, Certificate, Sha256, TrustedRoots, UnixTime};

use super::{
    AdoptedIssuer, EXPIRED_SIGNATURES, FORMER_ROOTS, HELD_ROOTS, REVOKED_SIGNATURES, ROOT_SIGNATURES,
    RootRotation, RootSignature, RootSignatures, adopted_issuer, all_roots, root_rotation, signing_root,
    trusted_roots,
};
use crate::issuers::issuer;
use crate::journal::{Withdrawal, about};
use crate::limits::CROSS_CERTIFICATES_MAX;
use crate::store::{StoreError, View};

/// The external root CA's current signature, and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Company {
    pub state: CompanyState,
    /// The signature in use, or else the last one.
    pub signature: RootSignature,
    /// True while a rotation waits for the external CA, even after the signature has expired: the clock may be wrong.
    pub is_awaited: bool,
}

/// The way in which chains lead to the external root CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompanyState {
    /// The external CA has signed the signing root.
    Signed,
    /// A rotation waits for the external CA to sign the new root. Until then, chains stay below the previous root.
    Awaited,
    /// Cross-certificates lead to a previous root that the external CA has signed.
    ThroughFormerRoot,
    /// No chain leads to the external CA: it has signed only other roots, or has revoked its signature.
    Missing,
    /// No chain leads to the external CA: the signature has expired.
    Expired,
}

impl Company {
    /// Returns true if applications that trust only the external root CA accept the cluster's certificates.
    pub fn is_presented(&self) -> bool {
        !matches!(self.state, CompanyState::Missing | CompanyState::Expired)
    }

    /// Selects the signature for the roots of `rotation`; `None` if there is no signature.
    fn select(
        view: &dyn View,
        signatures: &[RootSignature],
        rotation: Option<&RootRotation>,
        now: UnixTime,
    ) -> Result<Option<Company>, StoreError> {
        let Some(newest) = signatures.first() else { return Ok(None) };
        let usable = unrevoked(view, signatures.iter())?;
        let of = |root: Option<Sha256>| usable.iter().find(|signature| Some(signature.root) == root);
        let signing = match rotation {
            Some(rotation) => Some(rotation.signing),
            None => signing_root(view)?.map(|root| root.key_hash),
        };
        let (state, signature) = of(signing)
            .map(|found| (CompanyState::Signed, found))
            .or_else(|| Some((CompanyState::Awaited, of(rotation?.replaced)?)))
            .or_else(|| Some((CompanyState::ThroughFormerRoot, above(&usable, rotation?, now)?.1)))
            .unwrap_or((CompanyState::Missing, newest));
        let is_awaited = state == CompanyState::Awaited;
        let state = if signature.not_after < now { CompanyState::Expired } else { state };
        Ok(Some(Company { state, signature: signature.clone(), is_awaited }))
    }
}

/// Returns the nearest signature of a previous root with room for the cross-certificates below it, and their number.
fn above<'a>(
    signatures: &'a [RootSignature],
    rotation: &RootRotation,
    now: UnixTime,
) -> Option<(u16, &'a RootSignature)> {
    let trusted = rotation.trusted.without_expired(now);
    (1..).zip(trusted.crosses_above(trusted.roots.first()?)).find_map(|(depth, cross)| {
        let is_above = |signature: &&RootSignature| {
            signature.certificate().is_some_and(|ca| ca.subject_key_id == cross.authority_key_id)
        };
        Some((depth, signatures.iter().find(is_above).filter(|signature| signature.room >= depth)?))
    })
}

/// Returns true if chains lead to the external CA through previous roots, and one more root would not fit.
pub fn rotation_loses_company(view: &dyn View, now: UnixTime) -> Result<bool, StoreError> {
    let company = company(view, now)?.filter(|company| company.state == CompanyState::ThroughFormerRoot);
    let Some((company, rotation)) = company.zip(root_rotation(view)?) else { return Ok(false) };
    Ok(above(&[company.signature], &rotation, now).is_some_and(|(depth, signature)| {
        depth >= signature.room || usize::from(depth) >= CROSS_CERTIFICATES_MAX
    }))
}

pub fn signatures_on_record(view: &dyn View) -> Result<RootSignatures, StoreError> {
    Ok(ROOT_SIGNATURES.get(view)?.unwrap_or_default())
}

/// Returns the installed signatures, newest first.
pub fn root_signatures(view: &dyn View) -> Result<Vec<RootSignature>, StoreError> {
    Ok(signatures_on_record(view)?.installed)
}

/// Returns true if an admin has reported that the external CA revoked the certificate with this fingerprint.
pub fn is_signature_revoked(view: &dyn View, id: &Sha256) -> Result<bool, StoreError> {
    REVOKED_SIGNATURES.at(id).exists(view)
}

/// Returns the certificates of the revoked signatures.
pub(crate) fn revoked_certs(view: &dyn View) -> Result<Vec<CertId>, StoreError> {
    let mut certs = Vec::new();
    for signature in signatures_on_record(view)?.iter() {
        certs.extend(is_signature_revoked(view, &signature.id())?.then(|| signature.cert_id()).flatten());
    }
    Ok(certs)
}

/// Returns the imported CA that has made this signature, if the managers publish its CRL.
pub fn adopted_signer(
    view: &dyn View,
    signature: &RootSignature,
) -> Result<Option<AdoptedIssuer>, StoreError> {
    signature.cert_id().map_or(Ok(None), |cert| adopted_issuer(view, &cert.issuer))
}

fn unrevoked<'a>(
    view: &dyn View,
    all: impl Iterator<Item = &'a RootSignature>,
) -> Result<Vec<RootSignature>, StoreError> {
    let mut left = Vec::new();
    for signature in all {
        left.extend((!is_signature_revoked(view, &signature.id())?).then(|| signature.clone()));
    }
    Ok(left)
}

/// Returns the signatures that the external CA's relying parties accept, including renewed and removed ones.
pub fn valid_signatures(view: &dyn View, now: UnixTime) -> Result<Vec<RootSignature>, StoreError> {
    unrevoked(view, signatures_on_record(view)?.iter().filter(|signature| signature.is_live(now)))
}

/// Returns the valid signatures that the external CA should revoke, because no chain uses them.
pub fn unneeded_signatures(view: &dyn View, now: UnixTime) -> Result<Vec<RootSignature>, StoreError> {
    let mut all = valid_signatures(view, now)?;
    if let Some(company) = company(view, now)? {
        let active = all_roots(view)?.into_iter().filter(|root| root.active).map(|root| root.key_hash);
        let needed = Vec::from_iter(active.chain(company.is_presented().then_some(company.signature.root)));
        all.retain(|signature| !needed.contains(&signature.root));
    }
    Ok(all)
}

/// Returns true if `root` was replaced as compromised, even if a restore has lost that rotation.
pub fn is_stolen_root(view: &dyn View, root: &Sha256) -> Result<bool, StoreError> {
    let stolen = Withdrawal::RootEnded { root: *root, is_stolen: true };
    let has_ended = super::root(view, root)?.is_some_and(|record| !record.active);
    Ok(has_ended && !FORMER_ROOTS.at(root).exists(view)?
        || about(view, &stolen.subject())?.iter().any(|entry| entry.withdrawal == stolen))
}

/// Returns the installed signatures whose expiry the chains do not reflect yet, each with true if it has expired.
pub fn unnoticed_expiries(view: &dyn View, now: UnixTime) -> Result<Vec<(Sha256, bool)>, StoreError> {
    let mut found = Vec::new();
    for signature in root_signatures(view)? {
        let (id, has_expired) = (signature.id(), signature.not_after < now);
        let is_marked = EXPIRED_SIGNATURES.at(&id).exists(view)?;
        found.extend((has_expired != is_marked).then_some((id, has_expired)));
    }
    Ok(found)
}

/// Returns the state of a signature as a journal entry.
pub(crate) fn journal_entry(view: &dyn View, id: &Sha256) -> Result<Option<Withdrawal>, StoreError> {
    let all = signatures_on_record(view)?;
    let signature = all.iter().find(|known| known.id() == *id).cloned();
    Ok(signature.map(|signature| Withdrawal::Signature { signature, is_installed: all.is_installed(id) }))
}

/// Returns the state at `now`; `None` if no signature of an external root CA is installed.
pub fn company(view: &dyn View, now: UnixTime) -> Result<Option<Company>, StoreError> {
    let signatures = root_signatures(view)?;
    if signatures.is_empty() {
        return Ok(None);
    }
    Company::select(view, &signatures, root_rotation(view)?.as_ref(), now)
}

/// Returns the new root of a rotation, until applications have loaded its CRL.
pub fn root_awaiting_lists(view: &dyn View) -> Result<Option<Sha256>, StoreError> {
    let Some(rotation) = root_rotation(view)? else { return Ok(None) };
    Ok(awaits_lists(view, &rotation)?.then_some(rotation.signing))
}

fn awaits_lists(view: &dyn View, rotation: &RootRotation) -> Result<bool, StoreError> {
    Ok(rotation.replaced.is_some() && HELD_ROOTS.at(rotation.signing).exists(view)?)
}

/// Returns the previous root while chains stay below it: applications lack the new root's CRL, or the external CA has
/// not signed the new root.
pub fn held_root(view: &dyn View, now: UnixTime) -> Result<Option<Sha256>, StoreError> {
    if let Some(rotation) = root_rotation(view)?
        && awaits_lists(view, &rotation)?
    {
        return Ok(rotation.replaced);
    }
    Ok(company(view, now)?.filter(|company| company.is_awaited).map(|company| company.signature.root))
}

/// Returns the roots as nodes get them at `now`.
pub fn current_roots(view: &dyn View, now: UnixTime) -> Result<TrustedRoots, StoreError> {
    distributed_roots(view, &root_signatures(view)?, root_rotation(view)?.as_ref(), now)
}

/// Returns the roots as nodes get them, given `signatures` and `rotation`.
pub(crate) fn distributed_roots(
    view: &dyn View,
    signatures: &[RootSignature],
    rotation: Option<&RootRotation>,
    now: UnixTime,
) -> Result<TrustedRoots, StoreError> {
    let awaits_lists = rotation.map_or(Ok(false), |rotation| awaits_lists(view, rotation))?;
    roots_for_chains(view, signatures, rotation, awaits_lists, now)
}

/// Orders the CA certificates. A node builds its chain from the first certificate of each CA, so the path to the external
/// CA comes first. So does the path to the previous root, while the new root is held back.
pub(super) fn roots_for_chains(
    view: &dyn View,
    signatures: &[RootSignature],
    rotation: Option<&RootRotation>,
    awaits_lists: bool,
    now: UnixTime,
) -> Result<TrustedRoots, StoreError> {
    let mut trusted =
        rotation.map_or_else(|| trusted_roots(view), |rotation| Ok(rotation.trusted.clone()))?;
    let company = Company::select(view, signatures, rotation, now)?;
    let is_held = awaits_lists || company.as_ref().is_some_and(|company| company.is_awaited);
    let company = company.filter(Company::is_presented);
    let mut first = company.map(|company| company.signature.presented()).unwrap_or_default();
    if let Some(before) = rotation.and_then(|rotation| rotation.before.as_ref()).filter(|_| is_held) {
        for key in trusted.intermediates.iter().filter(|ca| ca.path_len == Some(0)).map(Certificate::key_hash)
        {
            let former = match before.intermediates.iter().find(|ca| ca.key_hash() == key) {
                Some(signed_again) => Some(signed_again.clone()),
                None => issuer(view, &key)?.and_then(|record| Certificate::from_der(&record.der).ok()),
            };
            for ca in former.map(|issuer| path_to_root(issuer, before)).unwrap_or_default() {
                first.extend(Some(ca).filter(|ca| !first.contains(ca)));
            }
        }
    }
    trusted.intermediates.splice(..0, first);
    Ok(trusted)
}

/// Returns `issuer` and, if an undone root has signed it, that root's cross-certificate. Empty if they lead to none of
/// the roots in `trusted`.
fn path_to_root(issuer: Certificate, trusted: &TrustedRoots) -> Vec<Certificate> {
    let is_below_root = |ca: &Certificate| {
        trusted.roots.iter().any(|root| ca.authority_key_id.as_deref() == Some(root.key_id()))
    };
    if is_below_root(&issuer) {
        return vec![issuer];
    }
    let leads_on = |ca: &&Certificate| ca.subject_key_id == issuer.authority_key_id && is_below_root(ca);
    let cross = trusted.intermediates.iter().find(leads_on).cloned();
    cross.map_or_else(Vec::new, |cross| vec![issuer, cross])
}
