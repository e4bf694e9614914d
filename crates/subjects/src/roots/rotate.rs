//! Replaces the root: begins a rotation, finishes it, or undoes it. No leaf is issued again.
//!
//! The manager that proposes the command has signed the certificates. Everything is checked here again,
//! because every node trusts the result.

use certus_pki::{Certificate, Change, Feature, Root, Sha256, SpiffeId, TrustedRoots, UnixTime};

use super::{
    ChainRoot, FOLLOWED_ROOTS, FORMER_ROOTS, HELD_ROOTS, ROOT_ROTATION, ROOTS, RootRecord, RootRotation,
    UNDONE_ROOTS, all_roots, distributed_roots, required_signing_root, root, root_rotation, root_signatures,
    roots_for_chains,
};
use crate::audit::Event;
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal, Reply};
use crate::format::Persist;
use crate::issuers::{self, IssuerRecord, check_issuer, parse_certificate};
use crate::limits::{CROSS_CERTIFICATES_MAX, FORMER_ROOTS_MAX, ROOT_KEY_SEALED_MAX};
use crate::store::{StoreError, Table};
use crate::tokens::{self, AnyToken};
use crate::{journal, nodes};

/// A new root, with the certificates that the new and the previous root signed.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RotateRoot {
    /// The key of the replaced root. The command is refused if another root signs by then.
    pub replaces: Sha256,
    /// The new root.
    pub root_der: Vec<u8>,
    /// The root's private key, encrypted by a manager; never decrypted here.
    pub key_sealed: Vec<u8>,
    /// True if the new root's key is encrypted under another data key than the previous root's key.
    pub has_new_data_key: bool,
    /// The cross-certificate: the new root, signed by the previous root. `None` if the previous root is compromised: then it
    /// is distrusted, and tokens that pin it are revoked.
    pub cross: Option<Vec<u8>>,
    /// The issuers whose leaves are accepted, signed by the new root.
    pub issuers: Vec<Vec<u8>>,
    /// The time at which the rotation finishes by itself.
    pub finish_at: UnixTime,
    pub by: SpiffeId,
}

/// Begins a root rotation. The new root signs from now on. Unless the current root is compromised, it stays
/// trusted until the rotation is finished.
pub fn begin_rotation(change_set: &mut ChangeSet<'_>, rotate: &RotateRoot) -> Result<Reply, Abort> {
    change_set.require_active(&rotate.by)?;
    let former = required_signing_root(change_set.view)?;
    if former.key_hash != rotate.replaces {
        let expected = former.key_hash.short();
        let actual = rotate.replaces.short();
        return Err(
            Refusal::RotationState { expected: format!("root {expected}, which signs"), actual }.into()
        );
    }
    let compromised = rotate.cross.is_none();
    if !compromised && rotate.has_new_data_key != former.is_offline() {
        // The other data key would be deleted, and without it the rotation could not be undone.
        let root = former.key_hash;
        let refusal =
            if former.is_offline() { Refusal::RootOffline { root } } else { Refusal::RootOnline { root } };
        return Err(refusal.into());
    }
    let current = root_rotation(change_set.view)?;
    if let Some(unfinished) = current.as_ref().filter(|rotation| rotation.replaced.is_some() && !compromised)
    {
        let actual = format!("one began at {}", unfinished.began_at);
        return Err(Refusal::RotationState { expected: "no unfinished rotation".to_owned(), actual }.into());
    }
    let root = check_new_root(change_set, rotate)?;
    let former_root = as_root(&former)?;
    let before = current.as_ref().map(|rotation| rotation.trusted.without_expired(change_set.at));
    let before = before.as_ref();
    let mut intermediates = check_reissued_issuers(change_set, rotate)?;
    intermediates.iter().for_each(|issuer| issuers::remember_issuer_cert(change_set, issuer));
    match &rotate.cross {
        Some(cross) => {
            intermediates.push(parse_certificate("cross-certificate", cross)?);
            let above = before.map_or_else(Vec::new, |before| before.crosses_above(&former_root));
            // The path length must allow for the new root and an issuer below the first of these. An imported CA may
            // limit it.
            let has_room = |(place, ca): &(usize, &Certificate)| {
                ca.path_len.is_none_or(|len| usize::from(len) >= place + 2)
            };
            let above = above.into_iter().enumerate().take_while(has_room).map(|(_, ca)| ca.clone());
            intermediates.extend(above.take(CROSS_CERTIFICATES_MAX - 1));
            intermediates.push(parse_certificate("previous root", &former.der)?);
            intermediates.extend(former_root_certs(before).take(FORMER_ROOTS_MAX - 1));
        }
        // Nodes that were offline recognise the managers' issuers, and take the new root from them.
        None => {
            intermediates.extend(issuers_below(change_set, before)?);
            intermediates.extend(crosses_of(before).take(CROSS_CERTIFICATES_MAX));
        }
    }
    intermediates.extend(older_issuers(before, change_set)?);
    let before = match before {
        Some(before) => before.clone(),
        None => TrustedRoots { roots: vec![former_root.clone()], intermediates: Vec::new() },
    };
    let mut trusted = TrustedRoots { roots: vec![root.clone()], intermediates };
    let signing = root.key_hash();
    if compromised {
        journal::disown_backups(change_set)?;
        for record in all_roots(change_set.view)? {
            retire(change_set, record);
        }
    } else {
        if !change_set.is_preview && !trusted.follow_from(std::slice::from_ref(&former_root), change_set.at) {
            let expected = "a signature of the root that it replaces";
            return Err(Refusal::mismatch("cross-certificate", expected, "another or none").into());
        }
        trusted.roots.push(former_root);
    }
    let first = current.as_ref().map_or(Some(former.key_hash), |rotation| rotation.first);
    let data_key = current.as_ref().map_or(former.key_hash, |rotation| rotation.data_key);
    let rotation = RootRotation {
        signing,
        replaced: (!compromised).then_some(former.key_hash),
        began_at: change_set.at,
        finish_at: rotate.finish_at.max(change_set.at),
        first: if compromised { Some(signing) } else { first },
        data_key: if rotate.has_new_data_key { signing } else { data_key },
        trusted,
        before: (!compromised).then_some(before),
    };
    let der = root.der().to_vec();
    let not_after = root.not_after();
    let key_sealed = rotate.key_sealed.clone();
    put_root(change_set, &RootRecord { key_hash: signing, der, not_after, active: true, key_sealed });
    super::forget_key_deletions(change_set)?;
    let tokens = match compromised {
        true if replay::has_life_cycle(&change_set.cluster) => contain_compromise(change_set)?,
        true => revoke_tokens(change_set, |pinned| *pinned != signing)?,
        false => 0,
    };
    put_rotation(change_set, &rotation)?;
    let event = Event::RootReplaced { from: former.key_hash, to: signing, compromised };
    change_set.audit_by(&rotate.by, event);
    Ok(Reply::RootsReplaced { signing, revision: change_set.next_revision(), tokens })
}

/// Finishes a root rotation. The previous root is no longer trusted. Tokens that pin it stay valid: a
/// cross-certificate leads from it to the new root.
pub fn finish_rotation(
    change_set: &mut ChangeSet<'_>,
    signing: &Sha256,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    end_former_root(change_set, signing)?;
    change_set.audit_by(by, Event::RootRotationFinished { root: *signing });
    Ok(Reply::RootsReplaced { signing: *signing, revision: change_set.next_revision(), tokens: 0 })
}

/// Ends the trust in the root that `signing` replaces.
pub fn end_former_root(change_set: &mut ChangeSet<'_>, signing: &Sha256) -> Result<(), Abort> {
    let (mut rotation, former) = unfinished_rotation(change_set, signing)?;
    let signing = rotation.signing;
    // The leader finishes a rotation by itself, even if the clocks are ahead. The issuers need their path afterwards.
    if !replay::has(change_set.view, Feature::TimeCorrection)? {
        rotation.trusted = rotation.trusted.without_expired(change_set.at);
    }
    rotation.trusted.roots.retain(|root| root.key_hash() == signing);
    rotation.replaced = None;
    rotation.before = None;
    retire_by_plan(change_set, former);
    put_rotation(change_set, &rotation)
}

/// Makes the rotation due. The leader finishes it once no certificate needs the previous root.
pub fn finish_soon(change_set: &mut ChangeSet<'_>, signing: &Sha256) -> Result<(), Abort> {
    let (rotation, _) = unfinished_rotation(change_set, signing)?;
    let rotation = RootRotation { finish_at: rotation.finish_at.min(change_set.at), ..rotation };
    change_set.put(ROOT_ROTATION, &rotation);
    Ok(())
}

/// Holds back the new root of an upcoming rotation, or releases it so that chains move below it.
pub fn hold_root(
    change_set: &mut ChangeSet<'_>,
    root: &Sha256,
    is_held: bool,
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let view = change_set.view;
    if is_held {
        if super::root(view, root)?.is_some() {
            return Err(Refusal::AlreadyExists { what: format!("root {}", root.short()) }.into());
        }
        change_set.mark(HELD_ROOTS.at(root));
        return Ok(());
    }
    let (rotation, _) = unfinished_rotation(change_set, root)?;
    change_set.delete(HELD_ROOTS.at(root));
    let signatures = root_signatures(view)?;
    let roots = roots_for_chains(view, &signatures, Some(&rotation), false, change_set.at)?;
    change_set.change(Change::RootsReplaced(roots));
    Ok(())
}

/// Records that the applications of `workers` no longer need the root that `root` replaces.
pub fn record_followers(
    change_set: &mut ChangeSet<'_>,
    root: &Sha256,
    workers: &[SpiffeId],
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    unfinished_rotation(change_set, root)?;
    let followed = ChainRoot { root_id: required_signing_root(change_set.view)?.key_id() };
    for worker in workers {
        change_set.put(FOLLOWED_ROOTS.at(worker), &followed);
    }
    Ok(())
}

/// Undoes a root rotation. The previous root signs again, and the new root is no longer trusted. Issuers that the new root
/// signed stay valid through its cross-certificate.
pub fn undo_rotation(
    change_set: &mut ChangeSet<'_>,
    signing: &Sha256,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let (mut rotation, former) = unfinished_rotation(change_set, signing)?;
    let undone = root(change_set.view, &rotation.signing)?;
    let before = rotation.before.take().map(|before| before.without_expired(change_set.at));
    rotation.trusted = rotation.trusted.without_expired(change_set.at);
    let issuers = issuers_below(change_set, before.as_ref())?;
    let mut crosses: Vec<Certificate> = crosses_of(Some(&rotation.trusted)).collect();
    // An issuer may be signed by a root that was undone before.
    let earlier = crosses_above(&[issuers.clone(), service_issuers(change_set)?].concat(), before.as_ref());
    crosses.extend(earlier.into_iter().filter(|cross| !crosses.contains(cross)).collect::<Vec<_>>());
    let mut intermediates = [issuers, crosses].concat();
    intermediates.extend(older_issuers(before.as_ref(), change_set)?);
    intermediates.extend(former_root_certs(before.as_ref()));
    rotation.trusted = TrustedRoots { roots: vec![as_root(&former)?], intermediates };
    let from = std::mem::replace(&mut rotation.signing, former.key_hash);
    rotation.replaced = None;
    let tokens = revoke_tokens(change_set, |pinned| *pinned == from)?;
    if former.is_offline() {
        issuers::unshare_keys_for_nodes(change_set)?;
    }
    if replay::has(change_set.view, Feature::SafeDefaults)? {
        // The next rotation drops the cross-certificate, and the root's CRL needs its serial.
        let crosses = crosses_of(Some(&rotation.trusted)).filter(|cross| cross.key_hash() == from);
        crosses.for_each(|cross| issuers::remember_issuer_cert(change_set, &cross));
    }
    if let Some(undone) = undone {
        let undone_id = undone.key_id();
        retire_by_plan(change_set, undone);
        if replay::has_life_cycle(&change_set.cluster) {
            change_set.put(UNDONE_ROOTS.at(&undone_id), &ChainRoot { root_id: former.key_id() });
        }
    }
    put_rotation(change_set, &rotation)?;
    change_set.audit_by(by, Event::RootRotationUndone { root: from });
    Ok(Reply::RootsReplaced { signing: former.key_hash, revision: change_set.next_revision(), tokens })
}

/// Returns the rotation to `signing`, which can be finished or undone, and the previous root.
fn unfinished_rotation(
    change_set: &ChangeSet<'_>,
    signing: &Sha256,
) -> Result<(RootRotation, RootRecord), Abort> {
    let none = || Refusal::RotationState {
        expected: "an unfinished root rotation".to_owned(),
        actual: "none".to_owned(),
    };
    let rotation = root_rotation(change_set.view)?.filter(|rotation| rotation.signing == *signing);
    let rotation = rotation.ok_or_else(none)?;
    let replaced = rotation.replaced.ok_or_else(none)?;
    let former = root(change_set.view, &replaced)?.ok_or_else(none)?;
    Ok((rotation, former))
}

/// Checks the new root: it is self-signed, names the cluster, and has a new key.
fn check_new_root(change_set: &ChangeSet<'_>, rotate: &RotateRoot) -> Result<Root, Abort> {
    let certificate = parse_certificate("root", &rotate.root_der)?;
    let domain = format!("spiffe://{}", change_set.cluster.name);
    if certificate.uris != [domain.as_str()] {
        return Err(Refusal::mismatch("root: URI", domain, certificate.uris.join(", ")).into());
    }
    if certificate.path_len.is_some() || !certificate.verify_signed_by(&certificate) {
        return Err(Refusal::mismatch("root", "a self-signed root", &certificate.subject).into());
    }
    // The manager that made the root may have a wrong clock. Nodes would reject each other until its `notBefore`.
    if certificate.not_before > change_set.at {
        return Err(Refusal::StalePlan { planned_at: certificate.not_before, at: change_set.at }.into());
    }
    let key_hash = certificate.key_hash();
    if root(change_set.view, &key_hash)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("root {}", key_hash.short()) }.into());
    }
    if rotate.key_sealed.is_empty() || rotate.key_sealed.len() > ROOT_KEY_SEALED_MAX {
        let allowed = format!("1 to {ROOT_KEY_SEALED_MAX} bytes");
        return Err(Refusal::out_of_bounds("encrypted root key", allowed, rotate.key_sealed.len()).into());
    }
    Root::from_der(&certificate.der)
        .map_err(|error| Refusal::mismatch("root", "a CA certificate", error).into())
}

/// Checks that the new root signed every issuer whose leaves stay accepted, with the same name and key.
fn check_reissued_issuers(
    change_set: &ChangeSet<'_>,
    rotate: &RotateRoot,
) -> Result<Vec<Certificate>, Abort> {
    let root = parse_certificate("root", &rotate.root_der)?;
    let mut anew = Vec::new();
    for der in &rotate.issuers {
        let issuer = parse_certificate("issuer", der)?;
        check_issuer(&issuer, &root)?;
        anew.push(issuer);
    }
    let mut live = live_issuers(change_set)?;
    if rotate.cross.is_none() {
        let all = issuers::all_issuers(change_set.view, change_set.at)?;
        live.retain(|record| !all.iter().any(|known| known.key_hash == record.key_hash && known.was_shared));
    }
    let has_same = |record: &IssuerRecord| {
        anew.iter().any(|issuer| {
            issuer.key_hash() == record.key_hash
                && issuer.subject_der == record.subject_der
                && issuer.not_after == record.not_after
        })
    };
    match live.iter().find(|record| !has_same(record)) {
        // An issuer was added after the manager signed the others.
        Some(lacking) => {
            Err(Refusal::mismatch("issuers", format!("one with key {}", lacking.key_hash.short()), "none")
                .into())
        }
        None if anew.len() != live.len() => Err(Refusal::mismatch("issuers", live.len(), anew.len()).into()),
        None => Ok(anew),
    }
}

/// Returns the live issuers, each with its certificate in `trusted` if there is one.
fn issuers_below(
    change_set: &ChangeSet<'_>,
    trusted: Option<&TrustedRoots>,
) -> Result<Vec<Certificate>, Abort> {
    let known = trusted.map_or(&[][..], |trusted| &trusted.intermediates);
    let mut below = Vec::new();
    for record in live_issuers(change_set)? {
        let signed_anew = known.iter().find(|ca| ca.key_hash() == record.key_hash);
        below.push(match signed_anew {
            Some(issuer) => issuer.clone(),
            None => parse_certificate("issuer", &record.der)?,
        });
    }
    Ok(below)
}

/// Returns the live issuers as compromised roots signed them. Nodes that were offline since then know no
/// other root.
fn older_issuers(
    trusted: Option<&TrustedRoots>,
    change_set: &ChangeSet<'_>,
) -> Result<Vec<Certificate>, Abort> {
    let known = trusted.map_or(&[][..], |trusted| &trusted.intermediates);
    let mut older = Vec::new();
    for record in live_issuers(change_set)? {
        let of_key = known.iter().filter(|ca| ca.key_hash() == record.key_hash);
        older.extend(of_key.skip(1).take(1).cloned());
    }
    Ok(older)
}

/// Returns the issuers for applications, which an offline root cannot re-sign. Earlier versions omit them.
fn service_issuers(change_set: &ChangeSet<'_>) -> Result<Vec<Certificate>, Abort> {
    if !replay::has(change_set.view, Feature::Journal)? {
        return Ok(Vec::new());
    }
    let all = issuers::service_issuers(change_set.view)?.into_iter();
    let live = all.filter(|issuer| issuer.active && issuer.not_after >= change_set.at);
    live.map(|issuer| Ok(parse_certificate("issuer", &issuer.der)?)).collect()
}

fn live_issuers(change_set: &ChangeSet<'_>) -> Result<Vec<IssuerRecord>, StoreError> {
    let live = |issuer: &IssuerRecord| issuer.active && issuer.not_after >= change_set.at;
    Ok(issuers::node_issuers(change_set.view)?.into_iter().filter(live).collect())
}

/// Returns the cross-certificates of earlier rotations, newest first.
fn crosses_of(trusted: Option<&TrustedRoots>) -> impl Iterator<Item = Certificate> {
    let intermediates = trusted.map_or(&[][..], |trusted| &trusted.intermediates);
    let is_cross = |ca: &&Certificate| ca.path_len != Some(0) && ca.issuer_der != ca.subject_der;
    intermediates.iter().filter(is_cross).cloned()
}

/// Returns the cross-certificates that lead from `issuers` to a trusted root.
fn crosses_above(issuers: &[Certificate], trusted: Option<&TrustedRoots>) -> Vec<Certificate> {
    let all: Vec<Certificate> = crosses_of(trusted).collect();
    let mut above: Vec<Certificate> = Vec::new();
    let mut signers: Vec<Vec<u8>> = issuers.iter().filter_map(|ca| ca.authority_key_id.clone()).collect();
    while let Some(signer) = signers.pop() {
        for cross in all.iter().filter(|cross| cross.subject_key_id.as_ref() == Some(&signer)) {
            if !above.contains(cross) {
                signers.extend(cross.authority_key_id.clone());
                above.push(cross.clone());
            }
        }
    }
    above
}

/// Returns the roots that earlier rotations replaced, newest first.
fn former_root_certs(trusted: Option<&TrustedRoots>) -> impl Iterator<Item = Certificate> {
    let intermediates = trusted.map_or(&[][..], |trusted| &trusted.intermediates);
    intermediates.iter().filter(|ca| ca.issuer_der == ca.subject_der).cloned()
}

fn as_root(record: &RootRecord) -> Result<Root, StoreError> {
    Root::from_der(&record.der).map_err(|error| StoreError { table: Table::Roots, what: error.to_string() })
}

/// Records that a root is no longer trusted, and deletes its encrypted key.
fn retire(change_set: &mut ChangeSet<'_>, record: RootRecord) {
    put_root(change_set, &RootRecord { active: false, key_sealed: Vec::new(), ..record });
}

fn put_root(change_set: &mut ChangeSet<'_>, record: &RootRecord) {
    change_set.put(ROOTS.at(record.key_hash), record);
}

/// Records that managers now seal the data key in the name of `root`, which was brought online.
pub(super) fn set_data_key(change_set: &mut ChangeSet<'_>, root: &Sha256) -> Result<(), Abort> {
    if let Some(rotation) = root_rotation(change_set.view)? {
        let rotation = RootRotation { data_key: *root, ..rotation };
        change_set.put(ROOT_ROTATION, &rotation);
    }
    Ok(())
}

/// Records the roots, and sends them to the nodes.
pub(super) fn put_rotation(change_set: &mut ChangeSet<'_>, rotation: &RootRotation) -> Result<(), Abort> {
    let signatures = root_signatures(change_set.view)?;
    let roots = distributed_roots(change_set.view, &signatures, Some(rotation), change_set.at)?;
    change_set.put(ROOT_ROTATION, rotation);
    change_set.change(Change::RootsReplaced(roots));
    Ok(())
}

/// Revokes the join tokens whose pinned root matches. Returns their number.
fn revoke_tokens(change_set: &mut ChangeSet<'_>, matches: impl Fn(&Sha256) -> bool) -> Result<u64, Abort> {
    tokens::close_matching(change_set, |token| matches!(token, AnyToken::Node(token) if matches(&token.root)))
}

/// Records that a root was retired by a planned rotation. External clients may still trust it, so its CRL is still
/// served.
fn retire_by_plan(change_set: &mut ChangeSet<'_>, record: RootRecord) {
    if replay::has_life_cycle(&change_set.cluster) {
        change_set.mark(FORMER_ROOTS.at(record.key_hash));
    }
    retire(change_set, record);
}

/// Revokes what a compromised root has exposed. Previous roots lead to that root, so their CRLs are no longer served.
fn contain_compromise(change_set: &mut ChangeSet<'_>) -> Result<u64, Abort> {
    for root in all_roots(change_set.view)? {
        change_set.delete(FORMER_ROOTS.at(root.key_hash));
    }
    // A disk or a backup that contains the root's key also contains the shared issuer keys.
    issuers::distrust_matching(change_set, |issuer| issuer.was_shared)?;
    nodes::revoke_joining_managers(change_set, None)?;
    tokens::close_matching(change_set, |_| true)
}
