//! Reads a cluster's state: single rows, pages of lists, changes for watchers.
//!
//! Every function reads from one consistent [`View`].

mod admission;
mod adopted;
mod blocks;
mod checklist;
mod clock;
pub(crate) mod company;
mod credential;
mod crl;
mod dependents;
pub(crate) mod history;
mod holder;
mod incidents;
mod inheritance;
mod issuers;
pub mod journal;
mod list;
pub(crate) mod migration;
mod page;
mod population;
pub(crate) mod replay;
mod service;
mod subjects;

pub use crate::record::Credential;
pub(crate) use admission::blocked_clients;
pub use admission::{admission, admission_rule, admission_rules, admitted, is_transient};
pub use adopted::{
    adopted_ca, adopted_cert, adopted_certs, adopted_issuer, adopted_issuers, find_adopted_certs,
    untrusted_adopted_issuers,
};
pub(crate) use blocks::by_address::{
    address_blocks, authors_without_address, ever_withheld, logins_without_address, may_have_address,
    subjects_with,
};
pub use blocks::by_address::{
    addresses, claims_with_address, clients_with_address, last_shown, required_claims,
    rule_without_complete_logins, unmatched_addresses,
};
pub(crate) use blocks::user_names::{absences, all_absences, login_rules};
pub use blocks::user_names::{last_absence, name_sources};
pub use blocks::{block, blocks, blocks_on, has_lost_id, is_stolen, last_cert_of};
pub(crate) use blocks::{blocks_on_siblings, blocks_on_subject, covered_nodes, last_admission, new_block};
pub use checklist::ends_urls;
pub(crate) use checklist::open_tasks;
pub(crate) use clock::{earliest_record_of, is_from_future};
pub use clock::{had_expired, was_ahead_of};
pub use credential::{AnyToken, Permit, grant_to_admit, handed_over_to, open_tokens, permits, terms};
pub(crate) use credential::{
    covers, has_removed_name, is_planned, replacements_of, terms_and_names, tokens_on_disk,
};
pub(crate) use credential::{grant_of, origin, suspended_accounts, suspended_since};
pub use crl::{ListingCa, active_issuers, issuer_chain, listing_cas};
pub(crate) use crl::{
    above_undone, chain_root, former_roots, has_stray_root, has_unlisted_chain, theft_below_former_root,
};
pub(crate) use dependents::{active_parent, dependent_ids, dependents, workload_permit};
pub use dependents::{dependents_end, has_lost_right, workload_rules};
pub use holder::{Successor, successor};
pub(crate) use incidents::{confirmed_incidents, incidents, is_stolen_account, open_incidents, suspensions};
pub use inheritance::{Inheritance, inheritance};
pub use issuers::{
    IssuerPurpose, IssuerState, IssuerView, all_issuers, keys_to_share, lost_issuers, shared_key,
    unrecorded_distrusted,
};
pub(crate) use issuers::{
    further_certs, issuer_certs, lost_with_distrusted, lost_without_manager, manager_below, signed_until,
};
pub use list::{
    CertFilter, CertOrder, NodeFilter, active_nodes, after_audit_record, audit, audit_end, audit_hash,
    before_last, certs, certs_by_serial, certs_like, due, find_node, nodes, tokens,
};
pub(crate) use migration::{implied_blocks, implied_incidents, replaced_after_theft};
pub use page::{Cursor, Page};
pub use population::{
    Holder, HolderKind, active_of_role, holders, holders_except_nodes, live_service_certs, node_holder,
};
pub(crate) use population::{accounts, joining_managers};
pub(crate) use service::{last_of_series, series_key, token_series_key};
pub(crate) use subjects::accepted_subjects;
pub use subjects::{bare_id_certs, has_mixed_subjects, node_subject, subject_of};

pub use service::{
    ServiceCertFilter, authorization, find_service_certs, has_successor, is_revoked_service_key, name_proof,
    proven_by, serves_services, service_account, service_account_by_key, service_accounts, service_cert,
    service_cert_of_order, service_certs, service_certs_called, service_certs_with_address, service_issuer,
    service_issuers, service_successor, service_token, service_tokens, token_names, token_options,
};

use certus_pki::{
    Bundle, CertId, Change, Delta, Epoch, Feature, IssuerRef, Lifetime, PublicUrl, Revocation, Role, Root,
    Sha256, SpiffeId, TokenId, TrustedRoots, UnixTime,
};

use crate::format::Document;
use crate::record::meta::{Counters, FeaturesInUse};
use crate::record::{
    AuditRecord, CertRecord, ClusterState, Compromise, IssuerRecord, ManagerRecord, NodeRecord, Policy,
    PublicUrls, RootRecord, RootRotation, TokenRecord, Webhook,
};
use crate::store::{StoreError, Table, View};
use crate::tables::audit::AUDIT;
use crate::tables::cluster::{
    CHANGES, CONSTANTS, COUNTERS, FEATURES, LAST_BACKUP, LIFE_CYCLE, PUBLIC_URLS, RESUMED,
};
use crate::tables::issuers::ISSUERS;
use crate::tables::managers::{COMPROMISES, MANAGERS};
use crate::tables::nodes::{CERTS, CERTS_BY_NODE, FORGOTTEN, NODES, REVOKED, REVOKED_BY_EXPIRY};
use crate::tables::roots::{ROOT_PLACES, ROOT_ROTATION, ROOTS};
use crate::tables::settings::{POLICY, WEBHOOK};
use crate::tables::tokens::TOKENS;
use crate::tables::{Nul, Rows, decode};

/// Returns the cluster; `None` before it is initialised.
pub fn cluster(view: &dyn View) -> Result<Option<ClusterState>, StoreError> {
    let Some(constants) = CONSTANTS.get(view)? else {
        return Ok(None);
    };
    let counters: Counters = COUNTERS.required(view)?;
    Ok(Some(ClusterState {
        name: constants.name,
        settings: constants.settings,
        urls: public_urls(view)?,
        founded_at: constants.founded_at,
        epoch: counters.epoch,
        last_at: counters.last_at,
        life_cycle: LIFE_CYCLE.get(view)?,
    }))
}

/// Returns the public URL of the cluster's CRLs, if it has one.
pub fn public_url(view: &dyn View) -> Result<Option<PublicUrl>, StoreError> {
    Ok(public_urls(view)?.current)
}

fn public_urls(view: &dyn View) -> Result<PublicUrls, StoreError> {
    Ok(PUBLIC_URLS.get(view)?.unwrap_or_default())
}

/// Returns the current epoch; zero before the cluster is initialised.
pub fn epoch(view: &dyn View) -> Result<Epoch, StoreError> {
    let counters = COUNTERS.get(view)?;
    Ok(counters.map_or_else(Epoch::default, |counters| counters.epoch))
}

/// Returns the revision of the last change; zero before the cluster is initialised.
pub fn revision(view: &dyn View) -> Result<u64, StoreError> {
    Ok(epoch(view)?.revision)
}

/// Returns the names of the features in use; every manager supports them.
pub fn features(view: &dyn View) -> Result<Vec<String>, StoreError> {
    let in_use = FEATURES.get(view)?;
    Ok(in_use.map(|in_use| in_use.names).unwrap_or_default())
}

/// The newest format of a store that this version reads.
pub const NEWEST_STORE_FORMAT: u64 = FeaturesInUse::VERSION as u64 + 1;

/// Returns the format that a store with this row needs, if the row enables a feature that older versions must not meet.
pub fn store_format(table: Table, key: &[u8], value: &[u8]) -> Option<u64> {
    let row = FEATURES.is(table, key).then(|| decode::<FeaturesInUse>(table, value))?;
    Some(row.ok()?.version()).filter(|version| *version > 1).map(|version| u64::from(version) + 1)
}

/// Returns the time of the last backup, if one is on record.
pub fn last_backup(view: &dyn View) -> Result<Option<UnixTime>, StoreError> {
    Ok(LAST_BACKUP.get(view)?.map(|since| since.at))
}

/// Returns the webhook for alarms, if one is set.
pub fn webhook(view: &dyn View) -> Result<Option<Webhook>, StoreError> {
    WEBHOOK.get(view)
}

/// Returns the URI of the PKCS#11 token to which the key of `root` was taken offline.
pub fn root_place(view: &dyn View, root: &Sha256) -> Result<Option<String>, StoreError> {
    Ok(ROOT_PLACES.at(root).get(view)?.map(|place| place.uri))
}

/// Returns the cluster's policy.
pub fn policy(view: &dyn View) -> Result<Policy, StoreError> {
    Ok(POLICY.get(view)?.unwrap_or_default())
}

/// Returns how long after its expiry a certificate of this role can still be renewed; `None` without a limit.
pub fn recovery_window(view: &dyn View, role: Role) -> Result<Option<Lifetime>, StoreError> {
    Ok(match role {
        // All managers may have been off at once, and nobody else could renew them.
        Role::Manager => None,
        Role::Worker if replay::has(view, Feature::ClusterPolicy)? => Some(policy(view)?.recover_within),
        Role::Worker | Role::Client => Some(Lifetime::from_secs(0)),
    })
}

/// Returns true if the log may contain entries that need `feature`.
pub fn uses(view: &dyn View, feature: Feature) -> Result<bool, StoreError> {
    let Some(row) = view.get(FEATURES.table, &FEATURES.key)? else { return Ok(false) };
    FeaturesInUse::has(&row, feature.name())
        .map_err(|error| StoreError { table: Table::Meta, what: error.to_string() })
}

/// Returns the current trust bundle; `None` before the cluster is initialised. Revocations of expired
/// certificates are omitted, and so are expired CA certificates that lead to the roots.
pub fn bundle(view: &dyn View) -> Result<Option<Bundle>, StoreError> {
    bundle_at(view, UnixTime::NO_END)
}

/// Like [`bundle`], and keeps what has not expired at `now`: the cluster's time may be ahead.
pub fn bundle_at(view: &dyn View, now: UnixTime) -> Result<Option<Bundle>, StoreError> {
    let Some(mut cluster) = cluster(view)? else { return Ok(None) };
    cluster.last_at = cluster.last_at.min(now);
    let trusted = company::current_roots(view, cluster.last_at)?.without_expired(cluster.last_at);
    let (active, inactive): (Vec<_>, Vec<_>) = issuers(view)?.into_iter().partition(|issuer| issuer.active);
    let reference =
        |issuer: IssuerRecord| IssuerRef { key_hash: issuer.key_hash, not_after: issuer.not_after };
    let distrusted = inactive.into_iter().filter(|issuer| issuer.not_after >= cluster.last_at).map(reference);
    let distrusted = distrusted.chain(unrecorded_distrusted(view, cluster.last_at)?);
    let active = active.into_iter().map(reference);
    let revoked = revocations_from(view, &cluster, cluster.last_at)?;
    let bundle = Bundle::new(cluster.name, cluster.epoch, trusted.roots, active, revoked);
    let bundle = bundle.with_intermediates(trusted.intermediates).with_distrusted(distrusted);
    Ok(Some(match adopted_ca(view)? {
        Some(adopted) => bundle.with_adopted(vec![Root::from_der(&adopted.root_der).map_err(broken_root)?]),
        None => bundle,
    }))
}

/// Returns the revocations of certificates that expire at `from` or later.
pub(crate) fn revocations_from(
    view: &dyn View,
    cluster: &ClusterState,
    from: UnixTime,
) -> Result<Vec<Revocation>, StoreError> {
    let span = match replay::has_life_cycle(cluster) {
        true => REVOKED_BY_EXPIRY.span().since(from),
        false => REVOKED.span(),
    };
    span.filter(view, |revocation| revocation.not_after >= from)
}

/// Returns the response to the compromise of the manager `node`, unless it was admitted again since.
pub fn compromise(view: &dyn View, node: &SpiffeId) -> Result<Option<Compromise>, StoreError> {
    COMPROMISES.at(node).get(view)
}

/// Returns the roots that nodes trust.
pub(crate) fn trusted_roots(view: &dyn View) -> Result<TrustedRoots, StoreError> {
    if let Some(rotation) = root_rotation(view)? {
        return Ok(rotation.trusted);
    }
    let active = roots(view)?.into_iter().filter(|root| root.active);
    let roots =
        active.map(|root| Root::from_der(&root.der).map_err(broken_root)).collect::<Result<_, _>>()?;
    Ok(TrustedRoots { roots, intermediates: Vec::new() })
}

fn broken_root(error: certus_pki::cert::CertificateError) -> StoreError {
    StoreError { table: Table::Roots, what: format!("cannot decode a root: {error}") }
}

/// The changes that a watcher lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deltas {
    /// No changes: the watcher is current, or ahead of this manager.
    UpToDate,
    /// The changes, in order and without a gap. More may follow.
    Changed(Vec<Delta>),
    /// The changes are no longer stored, or the watcher has another generation: it needs the whole bundle.
    TooOld,
}

/// Reads the changes after `since`, at most `limit`.
pub fn deltas_since(view: &dyn View, since: Epoch, limit: usize) -> Result<Deltas, StoreError> {
    let now = epoch(view)?;
    if since >= now {
        return Ok(Deltas::UpToDate);
    }
    if since.generation != now.generation {
        return Ok(Deltas::TooOld);
    }

    let limit = limit.clamp(1, crate::limits::PAGE_MAX);
    let rows = CHANGES.span().since(since.revision + 1).scan(view, None, limit)?;
    let deltas = rows.iter().map(|(_, value)| decode::<Delta>(Table::Changes, value));
    let deltas: Vec<Delta> = deltas.collect::<Result<_, _>>()?;
    let Some(first) = deltas.first() else { return Ok(Deltas::TooOld) };
    // Revisions that a single manager skipped have no changes.
    let follows = first.epoch.revision == since.revision + 1
        || gap_before(view, first.epoch.revision)?.is_some_and(|before| before.epoch <= since);
    Ok(if follows { Deltas::Changed(deltas) } else { Deltas::TooOld })
}

/// Returns whether the trusted roots changed after `since`. Also true if not all changes since then can be read.
pub fn roots_changed_since(view: &dyn View, since: Epoch) -> Result<bool, StoreError> {
    let limit = crate::limits::PAGE_MAX;
    let is_replaced = |change: &Change| matches!(change, Change::RootsReplaced(_));
    Ok(match deltas_since(view, since, limit)? {
        Deltas::UpToDate => false,
        Deltas::TooOld => true,
        Deltas::Changed(deltas) => {
            deltas.len() == limit || deltas.iter().flat_map(|delta| &delta.changes).any(is_replaced)
        }
    })
}

/// Returns the counters before the gap that ends at `revision`; `None` if there is no gap.
fn gap_before(view: &dyn View, revision: u64) -> Result<Option<Counters>, StoreError> {
    RESUMED.at(revision).get(view)
}

/// The state of a single manager's data after an older copy was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredCopy {
    /// The last epoch in the older copy.
    pub known: Epoch,
    /// The time of its last change. Later changes are lost.
    pub until: UnixTime,
}

/// Returns the restored state if `reported`, the epoch that a node enforces, was lost here. Nodes learn
/// epochs from managers only, so a reported epoch has existed.
pub fn restored_copy(view: &dyn View, reported: Epoch) -> Result<Option<RestoredCopy>, StoreError> {
    let Some(cluster) = cluster(view)? else { return Ok(None) };
    if reported > cluster.epoch {
        return Ok(Some(RestoredCopy { known: cluster.epoch, until: cluster.last_at }));
    }
    if reported.generation != cluster.epoch.generation {
        return Ok(None);
    }
    let Some(before) = RESUMED.span().since(reported.revision + 1).first(view)? else { return Ok(None) };
    let lost = before.epoch.generation == reported.generation && before.epoch < reported;
    Ok(lost.then_some(RestoredCopy { known: before.epoch, until: before.last_at }))
}

/// Returns the node with this identity.
pub fn node(view: &dyn View, identity: &SpiffeId) -> Result<Option<NodeRecord>, StoreError> {
    let record = NODES.at(identity).get(view)?;
    // The key does not contain the cluster's name.
    Ok(record.filter(|record| record.identity == *identity))
}

/// Returns the certificate with this issuer and serial.
pub fn cert(view: &dyn View, id: &CertId) -> Result<Option<CertRecord>, StoreError> {
    CERTS.at(id).get(view)
}

/// Returns the revocation of a certificate, also of one that is on no record.
pub fn revocation(view: &dyn View, cert: &CertId) -> Result<Option<Revocation>, StoreError> {
    REVOKED.at(cert).get(view)
}

/// Returns true if the managers removed the node by themselves: [`Policy::forget_after`].
pub fn is_forgotten(view: &dyn View, identity: &SpiffeId) -> Result<bool, StoreError> {
    FORGOTTEN.at(identity).exists(view)
}

/// Returns a node's newest certificate.
pub fn latest_cert(view: &dyn View, identity: &SpiffeId) -> Result<Option<CertRecord>, StoreError> {
    match node(view, identity)? {
        Some(record) => CERTS.at(record.newest).required(view).map(Some),
        None => Ok(None),
    }
}

/// Returns the certificates with which a node may renew unless they are revoked: its newest and the previous
/// one.
pub fn last_certs(view: &dyn View, node: &NodeRecord) -> Result<Vec<CertRecord>, StoreError> {
    let mut last = Vec::new();
    for id in std::iter::once(node.newest).chain(node.previous) {
        last.extend(cert(view, &id)?);
    }
    Ok(last)
}

/// Returns the token with this public id.
pub fn token(view: &dyn View, id: &TokenId) -> Result<Option<TokenRecord>, StoreError> {
    TOKENS.at(id).get(view)
}

/// Returns the issuer with this key.
pub fn issuer(view: &dyn View, key_hash: &Sha256) -> Result<Option<IssuerRecord>, StoreError> {
    ISSUERS.at(key_hash).get(view)
}

/// Returns all issuers, also former ones, by key.
pub fn issuers(view: &dyn View) -> Result<Vec<IssuerRecord>, StoreError> {
    ISSUERS.span().all(view)
}

/// Returns all managers, also removed ones, by member number.
pub fn managers(view: &dyn View) -> Result<Vec<ManagerRecord>, StoreError> {
    MANAGERS.span().all(view)
}

/// Returns the current manager record of a node.
pub fn manager(view: &dyn View, node: &SpiffeId) -> Result<Option<ManagerRecord>, StoreError> {
    let mut present = managers(view)?.into_iter().filter(|manager| manager.removed_at.is_none());
    Ok(present.find(|manager| manager.node == *node))
}

/// Returns all roots, also former ones, by key.
pub fn roots(view: &dyn View) -> Result<Vec<RootRecord>, StoreError> {
    ROOTS.span().all(view)
}

/// Returns the root that signs issuers, and that new tokens pin; none before the cluster is initialised.
pub fn signing_root(view: &dyn View) -> Result<Option<RootRecord>, StoreError> {
    match root_rotation(view)? {
        Some(rotation) => root(view, &rotation.signing),
        None => Ok(roots(view)?.into_iter().find(|root| root.active)),
    }
}

/// Returns the last replacement of the root, if there was one.
pub fn root_rotation(view: &dyn View) -> Result<Option<RootRotation>, StoreError> {
    ROOT_ROTATION.get(view)
}

/// Returns the root with this key.
pub fn root(view: &dyn View, key_hash: &Sha256) -> Result<Option<RootRecord>, StoreError> {
    ROOTS.at(key_hash).get(view)
}

/// Returns a hash over every row of every table: equal logs give equal hashes (I2).
pub fn state_hash(view: &dyn View) -> Result<Sha256, StoreError> {
    let mut hash = Sha256::of(b"certus state 1");
    for table in Table::ALL {
        for row in Rows::<(), ()>::new(table, "").span().encoded(view) {
            let (row, value) = row?;
            let name = table.name().as_bytes();
            let mut bytes = hash.as_bytes().to_vec();
            for part in [name, &row.key, &value] {
                bytes.extend_from_slice(&(part.len() as u64).to_be_bytes());
                bytes.extend_from_slice(part);
            }
            hash = Sha256::of(&bytes);
        }
    }
    Ok(hash)
}

/// Returns the node's certificates that are neither revoked nor expired at `at`, oldest first.
pub fn live_certs(view: &dyn View, identity: &SpiffeId, at: UnixTime) -> Result<Vec<CertRecord>, StoreError> {
    let Some(cluster) = cluster(view)? else { return Ok(Vec::new()) };
    let lifetime = match replay::has_life_cycle(&cluster) {
        true => cluster.longest_lifetime(),
        false => cluster.lifetime_of(identity.role),
    };
    let since = at.minus(lifetime).minus(crate::limits::PLAN_TOLERANCE);
    let mut live = Vec::new();
    for row in CERTS_BY_NODE.under(Nul(identity)).since(since).keys(view) {
        let record = CERTS.at(row?.cert()?).required(view)?;
        live.extend(record.is_live(at).then_some(record));
    }
    Ok(live)
}

/// Calls `each` for every change in the audit log, oldest first, with its time as later corrections have left it.
///
/// The cost grows with the age of the cluster. Only migrations and the response to a compromise may call this; other
/// decisions read the [`History`](history::History).
pub(crate) fn each_change(view: &dyn View, mut each: impl FnMut(AuditRecord)) -> Result<(), StoreError> {
    let corrections = clock::time_corrections(view)?;
    for record in AUDIT.span().values(view) {
        let record = record?;
        if record.refused.is_none() {
            let later = corrections.iter().filter(|correction| correction.audit > record.number);
            let at = later.fold(record.at, |at, correction| at.min(correction.to));
            each(AuditRecord { at, ..record });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
