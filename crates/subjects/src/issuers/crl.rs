//! The required content of the CRLs of the cluster's CAs.

use std::collections::BTreeSet;

use certus_pki::defaults::ROOT_LIFETIME;
use certus_pki::{Certificate, Reason, Revocation, RevokedCert, Role, Root, Sha256, SpiffeId, UnixTime};

use super::{
    ISSUER_CERTS, IssuerCert, IssuerPurpose, IssuerState, IssuerView, all_issuers, further_certs,
    issuer_certs, lost_with_distrusted, parse_stored,
};
use crate::apps::{CHAIN_ROOTS, SERVICE_CERTS, ServiceHolder, each_live_service_cert, service_cert};
use crate::limits::{LISTED_AFTER_EXPIRY, LOADED_WITHIN};
use crate::nodes::{CERTS, revocations_from};
use crate::roots::{
    self, FORMER_ROOTS, RootRecord, UNDONE_ROOTS, adopted_cert, adopted_issuers, root, root_rotation,
    signing_root, trusted_roots,
};
use crate::store::{StoreError, Table, View};
use crate::{cluster, journal, managers};

/// A CA of the cluster, with the certificates that it issued and that were revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListingCa {
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    pub certificate: Certificate,
    /// The manager that owns the issuer; `None` for a root.
    pub manager: Option<SpiffeId>,
    /// True if the CA issues certificates for applications, not for nodes.
    pub for_services: bool,
    /// The CA's revoked certificates, except those that expired long ago.
    pub revoked: Vec<RevokedCert>,
    /// True if no manager has the CA's key any more, so that its last CRL is final: a previous root or a
    /// retiring issuer.
    pub is_frozen: bool,
    /// True for an issuer whose key is in the Raft log. The leader signs its CRLs.
    pub is_shared: bool,
    /// True if the CA is a root, or an imported CA. The leader signs its CRLs, which last as long as the CA.
    pub is_root: bool,
    /// For an imported CA, the highest CRL number from before the import.
    pub adopted_after: Option<u64>,
    /// The latest expiry of the CA's valid certificates that may outlive those of nodes.
    pub signed_until: Option<UnixTime>,
}

/// Returns the CAs that need a CRL at `at`: the trusted roots, the previous roots that external clients may
/// still trust, the issuers whose certificates are accepted, and the imported CAs.
/// Empty before the cluster is initialised.
pub fn listing_cas(view: &dyn View, at: UnixTime) -> Result<Vec<ListingCa>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let issuers = all_issuers(view, at)?;
    let mut ended = ended_issuer_certs(view, &issuers, at)?;
    ended.extend(unneeded_crosses(view, &issuers, at)?);
    let trusted = trusted_roots(view)?.roots.into_iter().map(|root| (root.der().to_vec(), false));
    let former = former_roots(view, at)?.into_iter().map(|root| (root.der, true));
    let mut cas = Vec::new();
    for (der, is_frozen) in trusted.chain(former) {
        let certificate = parse_stored(Table::Roots, &der)?;
        let key_hash = certificate.key_hash();
        let of_root = ended.iter().filter(|(root_id, _)| *root_id == certificate.key_id());
        let revoked = of_root.map(|(_, revoked)| *revoked).collect();
        cas.push(ListingCa {
            key_hash,
            certificate,
            manager: None,
            for_services: false,
            revoked,
            is_frozen,
            is_shared: false,
            is_root: true,
            adopted_after: None,
            signed_until: None,
        });
    }
    let mut revocations = revocations_from(view, &cluster, at.minus(LISTED_AFTER_EXPIRY))?;
    revocations.extend(journal::listed_by_report(view, at)?);
    for issuer in issuers.into_iter().filter(|issuer| issuer.state.is_trusted()) {
        let of_issuer = revocations.iter().filter(|revocation| revocation.cert.issuer == issuer.key_hash);
        let revoked = entries(of_issuer);
        cas.push(ListingCa {
            key_hash: issuer.key_hash,
            certificate: parse_stored(Table::Issuers, &issuer.der)?,
            manager: issuer.manager,
            for_services: issuer.purpose == IssuerPurpose::Services,
            revoked,
            is_frozen: !issuer.signs_lists,
            is_shared: issuer.is_shared,
            is_root: false,
            adopted_after: None,
            signed_until: issuer.signed_until.filter(|latest| *latest >= at),
        });
    }
    cas.extend(adopted_cas(view, &revocations, at)?);
    Ok(cas)
}

fn entries<'a>(revocations: impl Iterator<Item = &'a Revocation>) -> Vec<RevokedCert> {
    let listed =
        |entry: &Revocation| RevokedCert { serial: entry.cert.serial, at: entry.at, reason: entry.reason };
    let mut revoked: Vec<RevokedCert> = revocations.map(listed).collect();
    revoked.sort_by_key(|revoked| revoked.serial);
    revoked.dedup_by_key(|revoked| revoked.serial);
    revoked
}

/// Returns the imported CAs that have a CRL.
fn adopted_cas(
    view: &dyn View,
    revocations: &[Revocation],
    at: UnixTime,
) -> Result<Vec<ListingCa>, StoreError> {
    let mut cas = Vec::new();
    for issuer in adopted_issuers(view)? {
        let certificate = parse_stored(Table::Meta, &issuer.der)?;
        let key_hash = certificate.key_hash();
        let (mut listed, signatures) = (Vec::new(), roots::revoked_certs(view)?);
        for revocation in revocations.iter().filter(|entry| entry.cert.issuer == key_hash) {
            // A certificate for the cluster's root is revoked for nodes only, as long as applications build chains with it.
            let is_listed =
                adopted_cert(view, &revocation.cert)?.is_some() || signatures.contains(&revocation.cert);
            listed.extend(is_listed.then_some(revocation));
        }
        cas.extend((certificate.not_after >= at).then(|| ListingCa {
            key_hash,
            certificate,
            manager: None,
            for_services: false,
            revoked: entries(listed.into_iter()),
            is_frozen: issuer.key_sealed.is_empty(),
            is_shared: false,
            is_root: true,
            adopted_after: Some(issuer.list_number),
            signed_until: None,
        }));
    }
    Ok(cas)
}

/// Returns the root below which chains are built: the signing root, unless a rotation holds chains below the previous one.
/// `issuer` is the recorded certificate. The issuer of a manager that joined during the rotation has only the new root.
pub(crate) fn chain_root(
    view: &dyn View,
    issuer: &[u8],
    now: UnixTime,
) -> Result<Option<RootRecord>, StoreError> {
    let signing = signing_root(view)?;
    let Some(held) = roots::held_root(view, now)? else { return Ok(signing) };
    let signer = parse_stored(Table::Issuers, issuer)?.authority_key_id;
    match signing.filter(|root| signer == Some(root.key_id())) {
        Some(signing) => Ok(Some(signing)),
        None => root(view, &held),
    }
}

/// Returns an issuer as the newest root signed it, and the certificates from there to the external root CA or to previous
/// roots. External clients with such a root accept this chain, and no issuer occurs twice in it.
pub fn issuer_chain(view: &dyn View, issuer_der: &[u8]) -> Result<Vec<Vec<u8>>, StoreError> {
    let rotation = root_rotation(view)?;
    let signatures = roots::root_signatures(view)?;
    if rotation.is_none() && signatures.is_empty() {
        return Ok(vec![issuer_der.to_vec()]);
    }
    let now = cluster::cluster_state(view)?.map(|cluster| cluster.last_at).unwrap_or_default();
    let mut trusted = roots::distributed_roots(view, &signatures, rotation.as_ref(), now)?;
    let has_signed = |root: &RootRecord, ca: &Certificate| ca.authority_key_id == Some(root.key_id());
    let on_record = parse_stored(Table::Issuers, issuer_der)?;
    // A rotation re-signs the issuers for nodes, but does not change their records.
    let signing = chain_root(view, issuer_der, now)?.filter(|root| !has_signed(root, &on_record));
    let signed_again = signing.and_then(|root| {
        let mut intermediates = trusted.intermediates.iter();
        intermediates.find(|ca| ca.public_key == on_record.public_key && has_signed(&root, ca))
    });
    let issuer = signed_again.unwrap_or(&on_record);
    let mut chain = vec![issuer.der.clone()];
    // A previous or undone root counts too: the signing root may be offline.
    let root = roots::all_roots(view)?.into_iter().find(|root| has_signed(root, issuer));
    if let Some(root) = root.and_then(|root| Root::from_der(&root.der).ok()) {
        // The next rotation keeps the cross-certificate of an undone root only in case that rotation is undone too.
        if above_undone(view, root.key_id())?.is_some() && trusted.crosses_above(&root).is_empty() {
            let before = rotation.and_then(|rotation| rotation.before).unwrap_or_default();
            trusted.intermediates.extend(before.crosses_above(&root).first().copied().cloned());
        }
        chain.extend(trusted.crosses_above(&root).into_iter().map(|cross| cross.der.clone()));
    }
    Ok(chain)
}

/// Returns the roots that a planned rotation replaced or undid, and that have not expired at `at`.
pub fn former_roots(view: &dyn View, at: UnixTime) -> Result<Vec<RootRecord>, StoreError> {
    let mut former = Vec::new();
    for root in roots::all_roots(view)?.into_iter().filter(|root| !root.active && root.not_after >= at) {
        if FORMER_ROOTS.at(root.key_hash).exists(view)? {
            former.push(root);
        }
    }
    Ok(former)
}

/// Returns the key identifier of the root that signed an undone root; `None` if `root_id` is not that of an
/// undone root.
pub fn above_undone(view: &dyn View, root_id: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(UNDONE_ROOTS.at(root_id).get(view)?.map(|above| above.root_id))
}

/// Returns true if a chain leads from `issuer` to a trusted root through a root that can sign no new CRL: a
/// [stray one](has_stray_root), or the previous root of a rotation while its key is offline.
pub fn has_unlisted_chain(view: &dyn View, issuer: &IssuerView) -> Result<bool, StoreError> {
    let former = root_rotation(view)?.and_then(|rotation| rotation.replaced);
    let former = former.map(|key| root(view, &key)).transpose()?.flatten();
    let offline = former.filter(RootRecord::is_offline).map(|root| root.key_id());
    let certs = issuer_certs(view, &issuer.key_hash, UnixTime::default())?;
    let signers = BTreeSet::from_iter(certs.into_iter().map(|cert| cert.root_id));
    Ok(offline.is_some_and(|root| signers.contains(&root)) || is_any_stray(view, &signers)?)
}

/// Returns true if a trusted root has cross-signed a root that was undone, or lost in a restore. The managers had the
/// stray root's key, and applications accept what it signs for as long as they trust the cross-signing root.
pub fn has_stray_root(view: &dyn View) -> Result<bool, StoreError> {
    let mut known = BTreeSet::from_iter(roots::all_roots(view)?.iter().map(RootRecord::key_id));
    // A lost root is known only from the issuers that it signed.
    known.extend(ISSUER_CERTS.span().all(view)?.into_iter().map(|cert| cert.root_id));
    is_any_stray(view, &known)
}

fn is_any_stray(view: &dyn View, root_ids: &BTreeSet<Vec<u8>>) -> Result<bool, StoreError> {
    let (roots, rotation) = (roots::all_roots(view)?, root_rotation(view)?);
    let find = |id: &[u8]| roots.iter().find(|root| root.key_id() == id);
    let has_restored_root = journal::last_restore(view)?.is_some_and(|restore| {
        rotation.is_none_or(|rotation| rotation.replaced.is_some() || rotation.began_at <= restore.at)
    });
    for id in root_ids {
        if above_undone(view, id)?.is_some_and(|above| find(&above).is_some_and(|root| root.active))
            || (has_restored_root && find(id).is_none())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the cross-certificates of undone roots that no chain in use needs, each with the key identifier of its signer.
fn unneeded_crosses(
    view: &dyn View,
    issuers: &[IssuerView],
    now: UnixTime,
) -> Result<Vec<(Vec<u8>, RevokedCert)>, StoreError> {
    let known = root_rotation(view)?.map(|rotation| rotation.trusted.intermediates).unwrap_or_default();
    let mut unneeded = Vec::new();
    for root in former_roots(view, now)? {
        let Some(above) = above_undone(view, &root.key_id())? else { continue };
        if is_in_use(view, &root, issuers, now)? {
            continue;
        }
        // 0.1.0 did not record the cross-certificate.
        let in_bundle = known.iter().filter(|ca| ca.key_hash() == root.key_hash).map(IssuerCert::of);
        let mut crosses = further_certs(view, &root.key_hash)?.into_iter().chain(in_bundle);
        // The time of the undo is not recorded, so use the time of the rotation.
        let (at, reason) = (root.not_after.minus(ROOT_LIFETIME), Reason::CessationOfOperation);
        let cross = crosses.find(|cross| cross.root_id == above && cross.not_after >= now);
        unneeded.extend(cross.map(|cross| (above, RevokedCert { serial: cross.serial, at, reason })));
    }
    Ok(unneeded)
}

/// Returns true if an issuer's chain, or that of a certificate in use, leads through `root`.
fn is_in_use(
    view: &dyn View,
    root: &RootRecord,
    issuers: &[IssuerView],
    now: UnixTime,
) -> Result<bool, StoreError> {
    let root_id = root.key_id();
    for issuer in issuers.iter().filter(|issuer| issuer.state.is_trusted()) {
        // Nodes build their chains from the bundle. Applications keep the chain that they got.
        let has_chains = issuer.purpose == IssuerPurpose::Nodes || issuer.state == IssuerState::Signing;
        let chain = issuer_chain(view, &issuer.der)?;
        if has_chains && parse_stored(Table::Issuers, &chain[0])?.authority_key_id.as_ref() == Some(&root_id)
        {
            return Ok(true);
        }
    }
    // A root that is being replaced may be about to sign its last CRL.
    let can_wait = root_rotation(view)?.is_none_or(|rotation| rotation.replaced.is_none());
    for cert in each_live_service_cert(view, now)? {
        let cert = cert?;
        let chain_root = CHAIN_ROOTS.at(cert.cert).get(view)?;
        if chain_root.is_none_or(|chain| chain.root_id != root_id) {
            continue;
        }
        let Some(successor) = &cert.replaced_by else { return Ok(true) };
        let is_loading =
            service_cert(view, successor)?.is_some_and(|next| now < next.issued_at.plus(LOADED_WITHIN));
        // A person needs longer to install the successor of a manually issued certificate.
        if can_wait && is_loading || matches!(cert.holder, ServiceHolder::Manual { .. }) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the time of the manager's removal if `issuer` was its next issuer. Such an issuer signed only the manager's own
/// certificates, and its key is gone, so the root's CRL revokes it. Nodes accept it longer: the manager's backup needs it.
fn removed_before_its_turn(view: &dyn View, issuer: &IssuerView) -> Result<Option<UnixTime>, StoreError> {
    let (Some(cluster), IssuerPurpose::Nodes, false) =
        (cluster::cluster_state(view)?, issuer.purpose, issuer.was_shared)
    else {
        return Ok(None);
    };
    let owner =
        managers::all_managers(view)?.into_iter().find(|manager| Some(manager.member) == issuer.member);
    // After its turn began, the issuer may have signed certificates that a restore has lost.
    let turn = issuer.not_after.minus(cluster.settings.issuer_lifetime);
    let Some(at) = owner.and_then(|owner| owner.removed_at).filter(|at| *at < turn) else { return Ok(None) };
    for cert in CERTS.under(issuer.key_hash).values(view) {
        if cert?.node.role != Role::Manager {
            return Ok(None);
        }
    }
    Ok(SERVICE_CERTS.under(issuer.key_hash).is_empty(view)?.then_some(at))
}

/// Returns every unexpired certificate of the retired or distrusted issuers, with the key identifier of its root.
fn ended_issuer_certs(
    view: &dyn View,
    issuers: &[IssuerView],
    now: UnixTime,
) -> Result<Vec<(Vec<u8>, RevokedCert)>, StoreError> {
    let mut on_record = Vec::new();
    for issuer in issuers.iter().filter(|issuer| issuer.not_after >= now) {
        let reason = match issuer.state {
            IssuerState::Distrusted => Reason::KeyCompromise,
            _ => Reason::CessationOfOperation,
        };
        let ended_at = removed_before_its_turn(view, issuer)?.or(issuer.ended_at);
        on_record.extend(ended_at.map(|at| (issuer.key_hash, at, reason)));
    }
    // The restore has lost the time at which these issuers were distrusted.
    let lost_since = journal::restores(view)?.first().map_or(now, |restore| restore.data_at);
    let lost = lost_with_distrusted(view, issuers, now)?.into_iter();
    let lost = lost.map(|issuer| (issuer, lost_since, Reason::KeyCompromise));
    let mut ended = Vec::new();
    for (issuer, at, reason) in on_record.into_iter().chain(lost) {
        let certs = issuer_certs(view, &issuer, now)?.into_iter();
        ended.extend(certs.map(|cert| (cert.root_id, RevokedCert { serial: cert.serial, at, reason })));
    }
    Ok(ended)
}
