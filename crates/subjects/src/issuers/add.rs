//! Adds intermediate CAs, for nodes and for applications.

use certus_pki::defaults::ISSUER_OVER_LEAF;
use certus_pki::{Certificate, Change, Issuer, IssuerRef, Lifetime, Sha256, SpiffeId};

use super::{
    ISSUERS, IssuerRecord, SERVICE_ISSUERS, ServiceIssuer, check_issuer, node_issuers, parse_certificate,
    remember_issuer_cert, service_issuer,
};
use crate::apps::{self, CHAIN_ROOTS};
use crate::audit::{Event, ServiceEvent};
use crate::cluster::replay;
use crate::decision::{self, Abort, ChangeSet, Refusal, Reply, ServiceReply};
use crate::limits::PLAN_TOLERANCE;
use crate::managers::{self, MANAGERS};
use crate::roots::{self, ChainRoot};

pub fn put_issuer(change_set: &mut ChangeSet<'_>, issuer: Certificate) -> IssuerRef {
    let key_hash = issuer.key_hash();
    let not_after = issuer.not_after;
    let record = IssuerRecord {
        key_hash,
        der: issuer.der,
        subject_der: issuer.subject_der,
        not_after,
        active: true,
        added_at: change_set.at,
    };
    change_set.put(ISSUERS.at(key_hash), &record);
    IssuerRef { key_hash, not_after }
}

pub fn add_issuer(change_set: &mut ChangeSet<'_>, der: &[u8], by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let issuer = acceptable_issuer(change_set, der)?;
    let key_hash = issuer.key_hash();
    forget_ended_issuers(change_set)?;
    let issuer = put_issuer(change_set, issuer);
    record_issuer(change_set, by, key_hash)?;
    change_set.change(Change::IssuerAdded(issuer));
    change_set.audit_by(by, issuer_added(der));
    Ok(Reply::IssuerAdded { key_hash, revision: change_set.next_revision() })
}

/// Checks a new issuer: the signing root must have signed it, for a sufficient lifetime.
pub(crate) fn acceptable_issuer(change_set: &ChangeSet<'_>, der: &[u8]) -> Result<Certificate, Abort> {
    let issuer = parse_certificate("issuer", der)?;
    let authority = issuer.authority_key_id.as_deref().unwrap_or_default();
    let root = roots::signing_root(change_set.view)?;
    let root = root.filter(|root| root.key_id() == authority);
    let root = root.ok_or_else(|| Refusal::mismatch("issuer's root", "the active root", &issuer.issuer))?;
    check_issuer(&issuer, &parse_certificate("root", &root.der)?)?;
    let leaf_lifetime = change_set.cluster.settings.leaf_lifetime;
    let left = u32::try_from(issuer.not_after.secs_since(change_set.at)).unwrap_or(0);
    // The issuer was signed shortly before this command.
    if u64::from(left) + u64::from(PLAN_TOLERANCE.secs())
        < u64::from(leaf_lifetime.secs()) * u64::from(ISSUER_OVER_LEAF)
    {
        let issuer_lifetime = Lifetime::from_secs(left);
        return Err(Refusal::IssuerTooShort { issuer_lifetime, leaf_lifetime }.into());
    }
    let key_hash = issuer.key_hash();
    if super::issuer(change_set.view, &key_hash)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("issuer {}", key_hash.short()) }.into());
    }
    Ok(issuer)
}

/// Removes expired issuers from the bundle, which would otherwise grow with every rollover. Their records are
/// kept, like those of their leaf certificates.
fn forget_ended_issuers(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let ended = |issuer: &IssuerRecord| issuer.active && issuer.not_after < change_set.at;
    let ended: Vec<IssuerRecord> = node_issuers(change_set.view)?.into_iter().filter(ended).collect();
    for issuer in ended {
        change_set.change(Change::IssuerRemoved(issuer.key_hash));
        let record = IssuerRecord { active: false, ..issuer };
        change_set.put(ISSUERS.at(record.key_hash), &record);
    }
    Ok(())
}

pub fn issuer_added(der: &[u8]) -> Event {
    Event::IssuerAdded { fingerprint: Sha256::of(der) }
}

/// Adds an issuer to a manager's record.
fn record_issuer(change_set: &mut ChangeSet<'_>, node: &SpiffeId, issuer: Sha256) -> Result<(), Abort> {
    if let Some(mut manager) = managers::manager(change_set.view, node)? {
        let mut issuers = Vec::new();
        for key_hash in manager.issuers {
            // Expired issuers need not be distrusted later.
            let live = super::issuer(change_set.view, &key_hash)?
                .is_some_and(|known| known.not_after >= change_set.at);
            issuers.extend(live.then_some(key_hash));
        }
        issuers.push(issuer);
        manager.issuers = issuers;
        change_set.put(MANAGERS.at(manager.member), &manager);
    }
    Ok(())
}

pub fn add_service_issuer(
    change_set: &mut ChangeSet<'_>,
    der: &[u8],
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_manager(by)?;
    let issuer = parse_certificate("issuer", der)?;
    let root = roots::required_signing_root(change_set.view)?;
    check_issuer(&issuer, &parse_certificate("root", &root.der)?)?;
    // Earlier versions accept only a critical constraint.
    let is_known = |issuer: &Issuer| {
        replay::has_life_cycle(&change_set.cluster) || issuer.has_critical_name_constraints()
    };
    if !Issuer::from_der(der).is_ok_and(|issuer| issuer.is_for_services() && is_known(&issuer)) {
        return Err(Refusal::mismatch("issuer", "one that may sign no URI", "another").into());
    }
    let key_hash = issuer.key_hash();
    let known = service_issuer(change_set.view, key_hash.key_id())?;
    let is_taken = known.as_ref().is_some_and(|known| known.manager != *by || !known.active);
    if is_taken || super::issuer(change_set.view, &key_hash)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("issuer {}", key_hash.short()) }.into());
    }
    if let Some(known) = known.as_ref().filter(|_| replay::has_life_cycle(&change_set.cluster)) {
        remember_chains(change_set, &parse_certificate("issuer", &known.der)?)?;
    }
    let record = ServiceIssuer {
        manager: by.clone(),
        key_hash,
        der: der.to_vec(),
        not_after: issuer.not_after,
        active: true,
        added_at: known.map_or(change_set.at, |known| known.added_at),
    };
    change_set.put(SERVICE_ISSUERS.at(key_hash), &record);
    decision::audit_service(change_set, by, ServiceEvent::IssuerAdded { fingerprint: Sha256::of(der) });
    Ok(ServiceReply::IssuerAdded { key_hash })
}

/// Records the issuer's `former` certificate when the issuer gets a new one: applications present the previous chain
/// until they renew.
fn remember_chains(change_set: &mut ChangeSet<'_>, former: &Certificate) -> Result<(), Abort> {
    remember_issuer_cert(change_set, former);
    let root = ChainRoot { root_id: former.authority_key_id.clone().unwrap_or_default() };
    let issuer = former.key_hash();
    for cert in apps::each_live_service_cert(change_set.view, change_set.at)? {
        let cert = cert?;
        let row = CHAIN_ROOTS.at(cert.cert);
        if cert.cert.issuer == issuer && !row.exists(change_set.view)? {
            change_set.put(row, &root);
        }
    }
    Ok(())
}
