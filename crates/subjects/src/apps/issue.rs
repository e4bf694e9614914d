//! Records an application's certificate: compares the certificate with a current plan, then stores it.

use certus_pki::defaults::MANUAL_WARNING;
use certus_pki::renewal::overdue_at;
use certus_pki::{CertId, CertPlan, Certificate, Issuer, SpiffeId, UnixTime};

use super::{
    ACCOUNTS, CHAIN_ROOTS, Counted, DEPENDENTS, DEPENDENTS_COUNTS, ORDERS, PlannedService, SERVICE_CERTS,
    SERVICE_CERTS_BY_EXPIRY, SERVICE_NAMES, SUCCESSORS, ServiceCert, ServiceHolder, ServiceRequest, append,
    append_to_token, find_service_certs, planned_service, service_cert,
};
use crate::audit::ServiceEvent;
use crate::cluster::{Until, replay};
use crate::decision::{self, Abort, ChangeSet, Refusal, ServiceReply};
use crate::issuers::{self, SIGNED_UNTIL, check_signer_outlives, parse_certificate};
use crate::limits::PLAN_TOLERANCE;
use crate::nodes;
use crate::roots::ChainRoot;
use crate::tables::Slash;

pub fn issue(
    change_set: &mut ChangeSet<'_>,
    request: &ServiceRequest,
    planned_at: UnixTime,
    der: &[u8],
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_manager(by)?;
    let (plan, counted) =
        match planned_service(change_set.view, &change_set.cluster, change_set.at, planned_at, request)? {
            PlannedService::New { plan, counted } => (plan, counted),
            PlannedService::Existing(record) => {
                let ServiceCert { cert, der, .. } = *record;
                return Ok(ServiceReply::Issued { cert, der, existing: true });
            }
        };
    let at = change_set.at;
    let not_after = plan.validity.not_after;
    let apart = at.secs_since(planned_at).unsigned_abs();
    if apart > u64::from(PLAN_TOLERANCE.secs()) || not_after <= at {
        return Err(Refusal::StalePlan { planned_at, at }.into());
    }
    let cert = check_against_plan(change_set, request, &plan, der)?;
    mark_replaced(change_set, request, cert)?;
    let record = ServiceCert {
        cert,
        holder: request.holder.clone(),
        names: request.names.clone(),
        der: der.to_vec(),
        issued_at: at,
        not_after,
        key_hash: request.public_key.hash(),
        renew_by: match request.holder {
            // Most pods are deleted before their certificate expires, so a pod's renewal is never overdue.
            ServiceHolder::Pod { .. } => not_after,
            ServiceHolder::Manual { .. } => not_after.minus(MANUAL_WARNING),
            _ => overdue_at(planned_at, not_after),
        },
        renewal_requested_at: None,
        replaced_by: None,
        revoked: None,
    };
    change_set.put(SERVICE_CERTS.at(cert), &record);
    change_set.mark(SERVICE_CERTS_BY_EXPIRY.at((not_after, cert)));
    for name in record.all_names() {
        change_set.put(SERVICE_NAMES.at(&name), &cert);
    }
    put_rows_of_holder(change_set, &record, counted)?;
    decision::audit_service(
        change_set,
        request.holder.requester().unwrap_or(by),
        issuance_event(request, Some(cert)),
    );
    Ok(ServiceReply::Issued { cert, der: der.to_vec(), existing: false })
}

/// Checks that a certificate matches its plan, has an active issuer and has an unused serial. Returns its id.
fn check_against_plan(
    change_set: &ChangeSet<'_>,
    request: &ServiceRequest,
    plan: &CertPlan,
    der: &[u8],
) -> Result<CertId, Abort> {
    let certificate = parse_certificate("certificate", der)?;
    let malformed = |error| Refusal::mismatch("certificate", "one that can be planned", error);
    let issuer =
        Issuer::from_der(&issuer_der(change_set, &request.holder, &certificate)?).map_err(malformed)?;
    check_signer_outlives("issuer", issuer.certificate().not_after, plan.validity.not_after)?;
    let mut serial = None;
    for url in change_set.cluster.urls.accepted() {
        if serial.is_none() {
            let issuer = issuer.clone().published_at(url.cloned());
            serial = issuer.recognise_parsed(plan, &request.public_key, &certificate).map_err(malformed)?;
        }
    }
    let serial =
        serial.ok_or_else(|| Refusal::mismatch("certificate", "exactly what was planned", "another"))?;
    let cert = CertId { issuer: issuer.key_hash(), serial };
    if let Some(earlier) = nodes::certs_by_serial(change_set.view, &serial)?.first() {
        return Err(Refusal::SerialInUse { cert: earlier.cert }.into());
    }
    if service_cert(change_set.view, &cert)?.is_some() {
        return Err(Refusal::SerialInUse { cert }.into());
    }
    Ok(cert)
}

/// Finds the active issuer that a certificate names. Only an issuer for nodes can sign a workload's SPIFFE ID.
fn issuer_der(
    change_set: &ChangeSet<'_>,
    holder: &ServiceHolder,
    certificate: &Certificate,
) -> Result<Vec<u8>, Abort> {
    let key_id = certificate.authority_key_id.as_deref().unwrap_or_default();
    if let ServiceHolder::Workload { .. } = holder {
        return Ok(issuers::issuer_of(change_set.view, key_id, &certificate.issuer_der)?.der);
    }
    let issuer = issuers::service_issuer(change_set.view, key_id)?.filter(|issuer| issuer.active);
    Ok(issuer.ok_or_else(|| Refusal::IssuerNotActive { actual: issuers::hex(key_id) })?.der)
}

/// Writes the rows that are specific to the kind of certificate owner.
fn put_rows_of_holder(
    change_set: &mut ChangeSet<'_>,
    record: &ServiceCert,
    counted: Counted,
) -> Result<(), Abort> {
    let ServiceCert { cert, not_after, .. } = *record;
    match (counted, &record.holder) {
        (Counted::Account(account), ServiceHolder::Account { order, .. }) => {
            change_set.put(ORDERS.at((&account.id, order)), &cert);
            change_set.put(ACCOUNTS.at(&account.id), &*account);
        }
        (
            Counted::Worker(day),
            ServiceHolder::Program { node, .. } | ServiceHolder::Workload { node, .. },
        ) => {
            change_set.mark(DEPENDENTS.at((Slash(node), not_after, cert)));
            change_set.put(DEPENDENTS_COUNTS.at(node), &day);
        }
        // After its manager is removed, the issuer must stay trusted and keep a valid CRL until this certificate expires.
        (_, ServiceHolder::Manual { .. })
            if not_after > change_set.at.plus(change_set.cluster.longest_lifetime())
                && issuers::signed_until(change_set.view, &cert.issuer)? < Some(not_after) =>
        {
            change_set.put(SIGNED_UNTIL.at(cert.issuer), &Until { at: not_after });
        }
        _ => {}
    }
    // The record of a node issuer keeps the issuer's first certificate, even if another root has signed the issuer since.
    if let ServiceHolder::Workload { .. } = record.holder
        && let Some(issuer) = issuers::issuer(change_set.view, &cert.issuer)?
        && let Some(root) = issuers::chain_root(change_set.view, &issuer.der, change_set.at)?
    {
        change_set.put(CHAIN_ROOTS.at(cert), &ChainRoot { root_id: root.key_id() });
    }
    Ok(())
}

/// Marks as replaced the certificate that the request names in `replaces`, and the last certificate of its series.
fn mark_replaced(change_set: &mut ChangeSet<'_>, request: &ServiceRequest, by: CertId) -> Result<(), Abort> {
    let is_same_set = |cert: &ServiceCert| {
        cert.names.len() == request.names.len() && cert.names.iter().all(|name| request.names.contains(name))
    };
    let mut replaced = Vec::new();
    // The pods of a Kubernetes Service share their first SAN; the last SAN is unique to each pod.
    let is_pod = matches!(request.holder, ServiceHolder::Pod { .. });
    if replay::has_life_cycle(&change_set.cluster) {
        replaced.extend(append(change_set, request, by)?);
    } else if let Some(name) = if is_pod { request.names.last() } else { request.names.first() } {
        let last = find_service_certs(change_set.view, &name.to_string(), 1)?.pop();
        replaced.extend(last.filter(is_same_set));
    }
    let named = request.replaces.map(|id| service_cert(change_set.view, &id)).transpose()?.flatten();
    if let Some(named) = named.as_ref().filter(|_| replay::has_life_cycle(&change_set.cluster)) {
        change_set.put(SUCCESSORS.at(named.cert), &by);
    }
    replaced.extend(named);
    replaced.retain(|record| record.holder.is_same(&request.holder));
    replaced.extend(append_to_token(change_set, request, by)?);
    for record in replaced {
        let record = ServiceCert { replaced_by: Some(by), ..record };
        change_set.put(SERVICE_CERTS.at(record.cert), &record);
    }
    Ok(())
}

pub fn issuance_event(request: &ServiceRequest, cert: Option<CertId>) -> ServiceEvent {
    ServiceEvent::CertIssued { holder: request.holder.clone(), name: request.names.first().cloned(), cert }
}
