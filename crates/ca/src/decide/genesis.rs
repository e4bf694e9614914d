//! Initialises a cluster.

use certus_pki::cert::CertificateError;
use certus_pki::defaults::BACKDATE;
use certus_pki::renewal::overdue_at;
use certus_pki::{
    Bundle, Certificate, Epoch, Grant, IssuerRef, LeafPlan, NodeSubject, PublicUrl, Purpose, Role, Root,
    UnixTime, Validity, verify_peer,
};
use certus_subjects::audit::Event;
use certus_subjects::cluster::{self, CONSTANTS, ClusterConstants, ClusterState, PublicUrls, Since};
use certus_subjects::decision::{Abort, ChangeSet, Refusal, Reply};
use certus_subjects::issuers::{check_issuer, check_signer_outlives, parse_certificate, put_issuer};
use certus_subjects::limits::PLAN_TOLERANCE;
use certus_subjects::nodes::{CertRecord, IssueReason, NodeRecord, issue};
use certus_subjects::roots::{ROOTS, RootRecord};
use certus_subjects::settings::{ROLE_IN_SUBJECT, check_settings};
use certus_subjects::store::View;
use certus_subjects::tables::Write;

use crate::command::Genesis;

/// The first revision. It has no changes for watchers: they start with a bundle.
const FIRST_REVISION: u64 = 1;

pub(super) fn genesis(
    view: &dyn View,
    at: UnixTime,
    genesis: &Genesis,
) -> Result<(Reply, Vec<Write>), Abort> {
    if let Some(cluster) = cluster::cluster_state(view)? {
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
    // The first certificates decide the subject's form, so the genesis of an earlier version keeps its meaning (I2).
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
        // In effect from the start: this cluster has no certificate with a bare id.
        change_set.put(ROLE_IN_SUBJECT, &Since { at: UnixTime::default() });
    }
    put_root(&mut change_set, &root, genesis.root_key_sealed.clone());
    put_issuer(&mut change_set, issuer);
    for (record, grant) in [(&manager, Grant::None), (&operator, Grant::Admin)] {
        let sans = parse_certificate("certificate", &record.der)?.sans;
        issue(&mut change_set, record, &NodeRecord::new(record.node.clone(), grant, sans, record.cert, at));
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

fn put_root(change_set: &mut ChangeSet<'_>, root: &Root, key_sealed: Vec<u8>) {
    let key_hash = root.key_hash();
    let der = root.der().to_vec();
    let not_after = root.not_after();
    let record = RootRecord { key_hash, der, not_after, active: true, key_sealed };
    change_set.put(ROOTS.at(key_hash), &record);
}
