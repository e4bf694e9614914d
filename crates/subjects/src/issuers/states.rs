//! The issuers of both purposes, each with its manager and its state.

use std::collections::BTreeSet;

use certus_pki::{Feature, IssuerRef, Sha256, SpiffeId, UnixTime};

use super::{
    ABANDONED_ISSUERS, ISSUER_CERTS, ISSUER_ENDS, IssuerCert, IssuerEnd, LISTING_ISSUERS, LOST_ISSUERS,
    SHARED_KEYS, SIGNED_UNTIL, UNRECORDED_DISTRUSTED, issuer, node_issuers, parse_stored, service_issuer,
    service_issuers,
};
use crate::checklist::{Task, open_tasks};
use crate::cluster::{self, uses};
use crate::limits::PLAN_TOLERANCE;
use crate::managers::{self, ManagerRecord};
use crate::nodes::node;
use crate::roots::signing_root;
use crate::store::{StoreError, Table, View};
use crate::tables::Slash;

/// The kind of certificates that an issuer signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IssuerPurpose {
    /// Certificates with a SPIFFE ID. The issuer is in the bundle.
    Nodes,
    /// Certificates for applications, without a SPIFFE ID.
    Services,
}

/// The state of an issuer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IssuerState {
    /// The issuer is trusted, and its manager is present.
    Signing,
    /// The issuer is trusted, but signs no certificates any more: its manager was removed, or has moved its keys.
    Retiring {
        /// The latest expiry of any certificate that the issuer can have signed.
        until: UnixTime,
    },
    /// All of the issuer's certificates have expired.
    Retired,
    /// The issuer's key may have leaked.
    Distrusted,
}

impl IssuerState {
    /// Returns true if the issuer's certificates are accepted.
    pub fn is_trusted(self) -> bool {
        matches!(self, IssuerState::Signing | IssuerState::Retiring { .. })
    }
}

/// An issuer of either purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerView {
    /// The SHA-256 of the key's SubjectPublicKeyInfo.
    pub key_hash: Sha256,
    /// The kind of certificates that the issuer signs.
    pub purpose: IssuerPurpose,
    pub state: IssuerState,
    /// True if a manager signs the issuer's CRLs.
    pub signs_lists: bool,
    /// True if the issuer's key is in the Raft log. The leader then signs its CRLs, and any compromised manager exposes it.
    pub is_shared: bool,
    /// True if the issuer's key was ever in the Raft log. A compromise of the root then exposes the key.
    pub was_shared: bool,
    /// The issuer's manager; `None` before the first manager has its member number, and for a manager that a restore
    /// has lost.
    pub manager: Option<SpiffeId>,
    /// The member number of that manager.
    pub member: Option<u64>,
    /// The key of that manager's oldest issuer.
    pub(crate) owner: Option<Sha256>,
    /// The issuer's recorded certificate. Later roots may have re-signed the issuer.
    pub der: Vec<u8>,
    /// The end of the validity period.
    pub not_after: UnixTime,
    pub added_at: UnixTime,
    /// The time at which the issuer was retired or distrusted; `None` if it is trusted, or has only expired.
    pub ended_at: Option<UnixTime>,
    /// The latest expiry of the issuer's certificates that outlive node certificates, if there are any.
    pub signed_until: Option<UnixTime>,
}

impl IssuerView {
    /// Returns true if the issuer was distrusted because of its own manager. A shared key can leak at any manager.
    pub fn implicates_its_manager(&self) -> bool {
        self.state == IssuerState::Distrusted && !self.was_shared
    }
}

/// Returns all issuers, including inactive ones: first those for nodes, then those for applications, each by key.
pub fn all_issuers(view: &dyn View, now: UnixTime) -> Result<Vec<IssuerView>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let managers = managers::all_managers(view)?;
    let mut all = Vec::new();
    let mut add =
        |purpose, (key_hash, der, not_after, added_at), active: bool, owner: Option<&ManagerRecord>| {
            // An issuer without a manager signs nothing, unless no manager has a member number yet.
            let removed_at =
                owner.map_or((!managers.is_empty()).then_some(added_at), |owner| owner.removed_at);
            let abandoned = ABANDONED_ISSUERS.at(key_hash).get(view)?;
            let removed_at = abandoned.map(|since| since.at).or(removed_at);
            let end = if active { None } else { ISSUER_ENDS.at(key_hash).get(view)? };
            let signed_until = signed_until(view, &key_hash)?;
            let state = match (active, end, removed_at) {
                (_, Some(IssuerEnd { distrusted: true, .. }), _) => IssuerState::Distrusted,
                (_, Some(_), _) => IssuerState::Retired,
                _ if not_after < now => IssuerState::Retired,
                (false, None, _) => IssuerState::Distrusted,
                (true, None, None) => IssuerState::Signing,
                (true, None, Some(since)) => {
                    let until = since.plus(cluster.longest_lifetime()).plus(PLAN_TOLERANCE);
                    let until = signed_until.map_or(until, |latest| latest.max(until));
                    IssuerState::Retiring { until: until.min(not_after) }
                }
            };
            // Earlier versions did not record the time.
            let ended_at = (!active).then(|| end.map(|end| end.at).or(removed_at).unwrap_or(added_at));
            let (manager, member) = owner.map(|owner| (owner.node.clone(), owner.member)).unzip();
            let is_kept = abandoned.is_some()
                && owner.is_some_and(|owner| owner.removed_at.is_none())
                && LISTING_ISSUERS.at(key_hash).exists(view)?;
            let shared = shared_key(view, &key_hash)?;
            let is_shared = shared.as_ref().is_some_and(|sealed| !sealed.is_empty());
            all.push(IssuerView {
                signs_lists: state == IssuerState::Signing || ((is_kept || is_shared) && state.is_trusted()),
                is_shared,
                was_shared: shared.is_some(),
                key_hash,
                purpose,
                state,
                manager,
                member,
                owner: owner.and_then(|owner| owner.issuers.first().copied()),
                der,
                not_after,
                added_at,
                ended_at,
                signed_until,
            });
            Ok::<_, StoreError>(())
        };
    for issuer in node_issuers(view)? {
        let owner = managers.iter().rfind(|manager| manager.issuers.contains(&issuer.key_hash));
        let record = (issuer.key_hash, issuer.der, issuer.not_after, issuer.added_at);
        add(IssuerPurpose::Nodes, record, issuer.active, owner)?;
    }
    for issuer in service_issuers(view)? {
        // A manager that joins again has a new number.
        let owner = managers.iter().find(|manager| {
            manager.node == issuer.manager && manager.removed_at.is_none_or(|at| issuer.added_at <= at)
        });
        let record = (issuer.key_hash, issuer.der, issuer.not_after, issuer.added_at);
        add(IssuerPurpose::Services, record, issuer.active, owner)?;
    }
    Ok(all)
}

/// Returns the issuers whose keys `manager` should share, unless they are in a PKCS#11 token.
///
/// Keys of node issuers are sealed like the root's key, so the root must be online. A compromise distrusts every shared
/// issuer, so the issuer of the manager's own certificate stays private. Sharing also waits until an exposed root is
/// replaced, or nodes would have to renew twice.
pub fn keys_to_share(
    view: &dyn View,
    manager: &SpiffeId,
    now: UnixTime,
) -> Result<Vec<IssuerView>, StoreError> {
    if !uses(view, Feature::SafeDefaults)? {
        return Ok(Vec::new());
    }
    let has_safe_root = signing_root(view)?.is_some_and(|root| !root.is_offline())
        && open_tasks(view)?.iter().all(|open| open.task != Task::ReplaceRoot);
    let own = node(view, manager)?.map(|record| record.newest.issuer);
    let mut issuers = all_issuers(view, now)?;
    issuers.retain(|issuer| {
        issuer.manager.as_ref() == Some(manager)
            && issuer.state.is_trusted()
            && !issuer.is_shared
            && (issuer.purpose == IssuerPurpose::Services || (has_safe_root && own != Some(issuer.key_hash)))
    });
    Ok(issuers)
}

/// Returns a present manager whose newest certificate is from `issuer`.
pub(crate) fn manager_below(view: &dyn View, issuer: &IssuerView) -> Result<Option<SpiffeId>, StoreError> {
    for manager in managers::all_managers(view)?.into_iter().filter(|manager| manager.removed_at.is_none()) {
        if node(view, &manager.node)?.is_some_and(|record| record.newest.issuer == issuer.key_hash) {
            return Ok(Some(manager.node));
        }
    }
    Ok(None)
}

/// Returns the sealed private key of an issuer, if its manager has shared it.
pub fn shared_key(view: &dyn View, issuer: &Sha256) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(SHARED_KEYS.at(issuer).get(view)?.map(|key| key.sealed))
}

/// Returns the latest expiry of an issuer's certificates that outlive node certificates, if there are any.
pub(crate) fn signed_until(view: &dyn View, issuer: &Sha256) -> Result<Option<UnixTime>, StoreError> {
    Ok(SIGNED_UNTIL.at(issuer).get(view)?.map(|latest| latest.at))
}

/// Returns the certificates of an issuer, apart from the one in its record.
pub fn further_certs(view: &dyn View, issuer: &Sha256) -> Result<Vec<IssuerCert>, StoreError> {
    ISSUER_CERTS.under(Slash(issuer)).all(view)
}

/// Returns the known certificates of an issuer that have not expired at `now`. The issuer need not be in the database.
pub fn issuer_certs(
    view: &dyn View,
    key_hash: &Sha256,
    now: UnixTime,
) -> Result<Vec<IssuerCert>, StoreError> {
    let mut certs = further_certs(view, key_hash)?;
    let on_record = match issuer(view, key_hash)? {
        Some(record) => Some(record.der),
        None => service_issuer(view, key_hash.key_id())?.map(|record| record.der),
    };
    if let Some(der) = on_record {
        let cert = IssuerCert::of(&parse_stored(Table::Issuers, &der)?);
        certs.retain(|further| further.serial != cert.serial);
        certs.push(cert);
    }
    certs.retain(|cert| cert.not_after >= now);
    Ok(certs)
}

/// Returns the unexpired distrusted issuers that a restore has lost, so that only nodes knew them.
pub fn unrecorded_distrusted(view: &dyn View, now: UnixTime) -> Result<Vec<IssuerRef>, StoreError> {
    UNRECORDED_DISTRUSTED.span().filter(view, |issuer| issuer.not_after >= now)
}

/// Returns the issuers that workers have reported from their journals. Each pair has the key hash of the manager's oldest
/// issuer, and then that of the reported issuer.
fn returned_issuers(view: &dyn View) -> Result<Vec<(Sha256, Sha256)>, StoreError> {
    let mut lost = Vec::new();
    for row in LOST_ISSUERS.span().keys(view) {
        if let [owner, issuer] = row?.suffix().as_chunks().0 {
            lost.push((Sha256::from_bytes(*owner), Sha256::from_bytes(*issuer)));
        }
    }
    Ok(lost)
}

/// Returns the valid issuers known only from workers' journals, each with the key hash of its manager's oldest issuer.
pub fn lost_issuers(view: &dyn View, now: UnixTime) -> Result<Vec<(Sha256, IssuerRef)>, StoreError> {
    let on_record = all_issuers(view, now)?;
    let mut found = Vec::new();
    for (oldest, key_hash) in returned_issuers(view)? {
        if on_record.iter().all(|known| known.key_hash != key_hash) {
            let not_after = issuer_certs(view, &key_hash, now)?.iter().map(|cert| cert.not_after).max();
            found.extend(not_after.map(|not_after| (oldest, IssuerRef { key_hash, not_after })));
        }
    }
    Ok(found)
}

/// Returns the lost issuers that may be a compromised manager's: no trusted issuer in the database identifies their manager.
pub fn lost_without_manager(view: &dyn View, now: UnixTime) -> Result<Vec<IssuerRef>, StoreError> {
    let mut named = all_issuers(view, now)?;
    named.retain(|issuer| issuer.state.is_trusted() && issuer.manager.is_some());
    let lost = lost_issuers(view, now)?.into_iter();
    Ok(lost
        .filter(|(oldest, _)| named.iter().all(|known| known.key_hash != *oldest))
        .map(|(_, issuer)| issuer)
        .collect())
}

/// Returns the issuers that are not in `on_record`, and whose manager has a distrusted issuer. Nodes do not know the issuers
/// for applications, but an attacker has all keys of a manager.
pub fn lost_with_distrusted(
    view: &dyn View,
    on_record: &[IssuerView],
    now: UnixTime,
) -> Result<BTreeSet<Sha256>, StoreError> {
    let mut lost = returned_issuers(view)?;
    let recorded = on_record.iter().filter(|issuer| issuer.implicates_its_manager());
    let mut keys = BTreeSet::from_iter(
        recorded.flat_map(|known| [known.key_hash, known.owner.unwrap_or(known.key_hash)]),
    );
    keys.extend(unrecorded_distrusted(view, now)?.iter().map(|issuer| issuer.key_hash));
    // A manager's oldest issuer changes at each expiry.
    while let Some(place) = lost.iter().position(|(owner, key)| keys.contains(owner) || keys.contains(key)) {
        keys.extend(<[Sha256; 2]>::from(lost.swap_remove(place)));
    }
    keys.retain(|key| on_record.iter().all(|known| known.key_hash != *key));
    Ok(keys)
}
