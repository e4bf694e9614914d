//! Initialises a cluster, and adds issuers to it.

use certus_pki::cert::CertificateError;
use certus_pki::defaults::{BACKDATE, ISSUER_OVER_LEAF};
use certus_pki::renewal::overdue_at;
use certus_pki::{
    Bundle, Certificate, Change, Epoch, Grant, IssuerRef, LeafPlan, Lifetime, NodeSubject, PublicUrl,
    Purpose, Role, Root, Sha256, SpiffeId, UnixTime, Validity, verify_peer,
};

use super::admit::{check_issuer, check_signer_outlives, issue, parse_certificate};
use super::{ChangeSet, Write, manager};
use crate::command::{Genesis, Reply, check_settings};
use crate::limits::PLAN_TOLERANCE;
use crate::plan::Abort;
use crate::read;
use crate::record::meta::ClusterConstants;
use crate::record::{
    CertRecord, ClusterState, Event, IssueReason, IssuerRecord, NodeRecord, NodeState, PublicUrls,
    RootRecord, Since,
};
use crate::refusal::Refusal;
use crate::store::View;
use crate::tables::cluster::CONSTANTS;
use crate::tables::issuers::ISSUERS;
use crate::tables::roots::ROOTS;
use crate::tables::settings::ROLE_IN_SUBJECT;

/// The first revision. It has no changes for watchers: they start with a bundle.
const FIRST_REVISION: u64 = 1;

pub(super) fn genesis(
    view: &dyn View,
    at: UnixTime,
    genesis: &Genesis,
) -> Result<(Reply, Vec<Write>), Abort> {
    if let Some(cluster) = read::cluster(view)? {
        return Err(Refusal::AlreadyInitialised { cluster: cluster.name, at: cluster.founded_at }.into());
    }
    check_settings(&genesis.settings)?;
    let epoch = Epoch { generation: genesis.generation, revision: FIRST_REVISION };
    let bad_root = |error: CertificateError| Refusal::mismatch("root", "a CA certificate", error);
    let root = Root::from_der(&genesis.root_der).map_err(bad_root)?;
    let issuer = parse_certificate("issuer", &genesis.issuer_der)?;
    // Verifies the first certificates against the new cluster's own bundle, like every later handshake.
    let accepted = IssuerRef { key_hash: issuer.key_hash(), not_after: issuer.not_after };
    let bundle = Bundle::new(genesis.cluster.clone(), epoch, vec![root.clone()], [accepted], []);
    check_issuer(&issuer, &parse_certificate("root", &genesis.root_der)?)?;
    // The first certificates decide the form, so the genesis of an earlier version keeps its meaning (I2).
    let has_role = Certificate::from_der(&genesis.manager_der).is_ok_and(|first| first.subject.contains('/'));
    let form = if has_role { NodeSubject::RoleAndId } else { NodeSubject::Id };
    let manager = check_initial_cert(genesis, &bundle, &issuer, at, form, Role::Manager)?;
    let operator = check_initial_cert(genesis, &bundle, &issuer, at, form, Role::Client)?;
    if manager.cert == operator.cert {
        return Err(Refusal::SerialInUse { cert: operator.cert }.into());
    }
    let cluster = ClusterState {
        name: genesis.cluster.clone(),
        settings: genesis.settings,
        urls: PublicUrls::default(),
        founded_at: at,
        epoch,
        last_at: at,
        life_cycle: None,
    };
    let mut change_set = ChangeSet::new(view, at, cluster)?;
    let constants =
        ClusterConstants { name: genesis.cluster.clone(), settings: genesis.settings, founded_at: at };
    change_set.put(CONSTANTS, &constants);
    if has_role {
        // Since ever: this cluster has no certificate with a bare id.
        change_set.put(ROLE_IN_SUBJECT, &Since { at: UnixTime::default() });
    }
    put_root(&mut change_set, &root, genesis.root_key_sealed.clone());
    put_issuer(&mut change_set, issuer);
    for (record, grant) in [(&manager, Grant::None), (&operator, Grant::Admin)] {
        issue(&mut change_set, record, &initial_node(record, grant)?);
    }
    let event = Event::Initialised { cluster: genesis.cluster.clone(), root: root.key_hash() };
    change_set.audit(Some(operator.node), event, None);
    Ok((Reply::Initialised { epoch }, change_set.finish()?))
}

/// Verifies one of the first two certificates and returns its record.
fn check_initial_cert(
    genesis: &Genesis,
    bundle: &Bundle,
    issuer: &Certificate,
    at: UnixTime,
    form: NodeSubject,
    role: Role,
) -> Result<CertRecord, Refusal> {
    let (what, der, purpose) = match role {
        Role::Manager => ("first manager's certificate", &genesis.manager_der, Purpose::Server),
        _ => ("operator's certificate", &genesis.operator_der, Purpose::Client),
    };
    let rejected = |error: certus_pki::Rejection| {
        Refusal::mismatch(what, "a certificate that is valid in the new cluster", error)
    };
    let peer = verify_peer(&[der, &genesis.issuer_der], bundle, at, purpose).map_err(rejected)?;
    let named = peer.name();
    let identity = peer.identity.filter(|identity| identity.role == role);
    let identity = identity.ok_or_else(|| Refusal::mismatch(what, format!("a {role}"), named))?;
    let certificate = parse_certificate(what, der)?;
    let planned_at = certificate.not_before.plus(BACKDATE);
    if at.secs_since(planned_at).unsigned_abs() > u64::from(PLAN_TOLERANCE.secs()) {
        return Err(Refusal::StalePlan { planned_at, at });
    }
    let plan = LeafPlan {
        identity,
        public_key: certificate.public_key.clone(),
        sans: peer.sans,
        validity: Validity::starting(planned_at, genesis.settings.lifetime_of(role)),
    };
    // If there is a public URL, the next command records it.
    let url = PublicUrl::of(&certificate);
    plan.check(form, url.as_ref(), &certificate).map_err(|differs| Refusal::PlanMismatch {
        what: format!("{what}: {}", differs.what),
        expected: differs.expected,
        actual: differs.came,
    })?;
    check_signer_outlives("issuer", issuer.not_after, certificate.not_after)?;
    Ok(CertRecord {
        cert: peer.cert,
        node: plan.identity,
        key_hash: peer.key_hash,
        not_after: certificate.not_after,
        renew_by: overdue_at(planned_at, certificate.not_after),
        der: certificate.der,
        issued_at: at,
        how: IssueReason::Initialised,
        revoked: None,
    })
}

fn initial_node(record: &CertRecord, grant: Grant) -> Result<NodeRecord, Refusal> {
    Ok(NodeRecord {
        identity: record.node.clone(),
        grant,
        state: NodeState::Active,
        sans: parse_certificate("certificate", &record.der)?.sans,
        newest: record.cert,
        previous: None,
        admitted_at: record.issued_at,
        admitted_by: None,
        window_from: record.issued_at,
        window_count: 1,
    })
}

fn put_root(change_set: &mut ChangeSet<'_>, root: &Root, key_sealed: Vec<u8>) {
    let key_hash = root.key_hash();
    let der = root.der().to_vec();
    let not_after = root.not_after();
    let record = RootRecord { key_hash, der, not_after, active: true, key_sealed };
    change_set.put(ROOTS.at(key_hash), &record);
}

pub(super) fn put_issuer(change_set: &mut ChangeSet<'_>, issuer: Certificate) -> IssuerRef {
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

pub(super) fn add_issuer(change_set: &mut ChangeSet<'_>, der: &[u8], by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let issuer = acceptable_issuer(change_set, der)?;
    let key_hash = issuer.key_hash();
    forget_ended_issuers(change_set)?;
    let issuer = put_issuer(change_set, issuer);
    manager::record_issuer(change_set, by, key_hash)?;
    change_set.change(Change::IssuerAdded(issuer));
    change_set.audit(Some(by.clone()), issuer_added(der), None);
    Ok(Reply::IssuerAdded { key_hash, revision: change_set.next_revision() })
}

/// Checks a new issuer: the root that signs now must have signed it, for a sufficient lifetime.
pub(super) fn acceptable_issuer(change_set: &ChangeSet<'_>, der: &[u8]) -> Result<Certificate, Abort> {
    let issuer = parse_certificate("issuer", der)?;
    let authority = issuer.authority_key_id.as_deref().unwrap_or_default();
    let root = read::signing_root(change_set.view)?;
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
    if read::issuer(change_set.view, &key_hash)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("issuer {}", key_hash.short()) }.into());
    }
    Ok(issuer)
}

/// Removes expired issuers from the bundle, which would otherwise grow with every rollover. Their records are
/// kept, like those of their leaf certificates.
fn forget_ended_issuers(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let ended = |issuer: &IssuerRecord| issuer.active && issuer.not_after < change_set.at;
    let ended: Vec<IssuerRecord> = read::issuers(change_set.view)?.into_iter().filter(ended).collect();
    for issuer in ended {
        change_set.change(Change::IssuerRemoved(issuer.key_hash));
        let record = IssuerRecord { active: false, ..issuer };
        change_set.put(ISSUERS.at(record.key_hash), &record);
    }
    Ok(())
}

pub(super) fn issuer_added(der: &[u8]) -> Event {
    Event::IssuerAdded { fingerprint: Sha256::of(der) }
}
