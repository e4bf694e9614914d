//! Decides whether a worker or an operator gets a certificate for an application, and limits its lifetime.

use certus_pki::alt_name::is_for;
use certus_pki::defaults::{MANUAL_LIFETIME_MAX, WORKLOAD_LIFETIME};
use certus_pki::escape::is_unprintable;
use certus_pki::{Feature, Grant, Lifetime, Role, San, SpiffeId, Subject, UnixTime};

use super::{
    DEPENDENTS_COUNTS, DayCount, ServiceHolder, ServiceProfile, ServiceRequest, active_parent, dependent_ids,
    last_of_series, service_cert, workload_permit,
};
use crate::cluster::{ClusterState, replay};
use crate::decision::{Abort, Refusal, ServiceRefusal};
use crate::journal::{self, check_approved};
use crate::limits::{DEPENDENTS_A_DAY_MAX, DEPENDENTS_LIVE_MAX, ENTRY_BYTES_MAX};
use crate::nodes::{self, NodeRecord, require_grant};
use crate::store::View;
use crate::suspensions::Permit;
use crate::tokens::{self, SERVICE_TOKENS, Terms};

/// Checks the request of a worker. Returns the certificate's terms, which derive from the worker's own.
pub(super) fn check_worker(
    view: &dyn View,
    cluster: &ClusterState,
    worker: &SpiffeId,
    request: &ServiceRequest,
) -> Result<Terms, Abort> {
    let refuse = |why: &str| Refusal::NotPermitted { by: worker.clone(), why: why.to_owned() };
    if worker.role != Role::Worker {
        return Err(refuse("only workers request certificates for the applications on their machines").into());
    }
    let record = active_parent(view, worker)?.ok_or_else(|| refuse("it is unknown or revoked"))?;
    let terms = record.admitted_by.map(|token| tokens::terms(view, &token)).transpose()?.flatten();
    let mut lifetime = terms.and_then(|terms| terms.leaf_lifetime).unwrap_or(cluster.settings.leaf_lifetime);
    let node = worker.id.clone();
    if replay::has(view, Feature::GrantedNames)? {
        check_not_withdrawn(view, &record, request)?;
    }
    if let Some(name) = request.names.iter().find(|name| !is_for(&record.sans, name)) {
        return Err(ServiceRefusal::NameNotOwn { name: name.clone(), node, own: record.sans }.into());
    }
    match &request.holder {
        ServiceHolder::Workload { workload, .. } => {
            // Nodes accept a workload's certificate, so with a SAN they would mistake it for the worker that has that SAN.
            if !request.names.is_empty() {
                return Err(
                    Refusal::out_of_bounds("number of a workload's SANs", "0", request.names.len()).into()
                );
            }
            let permit = workload_permit(view, workload, &node)?;
            if permit != Permit::Open {
                let is_suspended = permit != Permit::Ended;
                return Err(ServiceRefusal::WorkloadNotAllowed {
                    workload: workload.clone(),
                    node,
                    is_suspended,
                }
                .into());
            }
            check_approved(view, cluster)?;
            lifetime = lifetime.min(WORKLOAD_LIFETIME);
        }
        ServiceHolder::Program { entry, .. }
            if entry.len() > ENTRY_BYTES_MAX || entry.contains(is_unprintable) =>
        {
            let allowed = format!("at most {ENTRY_BYTES_MAX} bytes of printable text");
            return Err(Refusal::out_of_bounds("name of the entry", allowed, "another").into());
        }
        _ => {}
    }
    Ok(Terms { leaf_lifetime: Some(lifetime), ..Terms::default() })
}

/// Refuses a SAN or a workload that an operator has removed from the worker. The worker's own certificate keeps a removed
/// SAN until its renewal.
fn check_not_withdrawn(view: &dyn View, worker: &NodeRecord, request: &ServiceRequest) -> Result<(), Abort> {
    let node = worker.identity.id.clone();
    let last = last_of_series(view, request)?.filter(|last| last.issued_at >= worker.admitted_at);
    if let ServiceHolder::Workload { workload, .. } = &request.holder
        && last.is_some()
        && workload_permit(view, workload, &node)? == Permit::Ended
    {
        return Err(ServiceRefusal::WorkloadWithdrawn { workload: workload.clone(), node }.into());
    }
    let (_, granted) = tokens::terms_and_names(view, worker.admitted_by, &worker.sans)?;
    let had = |name: &San| {
        is_for(&worker.sans, name) || last.as_ref().is_some_and(|last| last.names.contains(name))
    };
    match request.names.iter().find(|name| had(name) && !is_for(&granted, name)) {
        Some(name) => Err(ServiceRefusal::NameWithdrawn { name: name.clone(), node }.into()),
        None => Ok(()),
    }
}

/// Counts a new certificate against the limits of `worker`. Refuses if a limit is reached (I6).
pub(super) fn charge_worker(view: &dyn View, worker: &SpiffeId, at: UnixTime) -> Result<DayCount, Abort> {
    let too_many = |again_at| ServiceRefusal::TooManyDependents { node: worker.id.clone(), again_at };
    let live = dependent_ids(view, worker, at)?;
    if live.len() >= DEPENDENTS_LIVE_MAX {
        return Err(too_many(service_cert(view, &live[0])?.map_or(at, |first| first.not_after)).into());
    }
    let day_ends = |day: &DayCount| day.from.plus(Lifetime::from_days(1));
    match DEPENDENTS_COUNTS.at(worker).get(view)?.filter(|day| at < day_ends(day)) {
        Some(day) if day.count >= DEPENDENTS_A_DAY_MAX => Err(too_many(day_ends(&day)).into()),
        Some(day) => Ok(DayCount { count: day.count + 1, ..day }),
        None => Ok(DayCount { from: at, count: 1 }),
    }
}

/// Checks the request of an operator. Returns the longest lifetime that the certificate may have.
///
/// An admin may choose anything. The permission level `operate` allows only what existing EAB credentials allow: their
/// SANs, no other subject, and the cluster's lifetime.
pub(super) fn check_operator(
    view: &dyn View,
    cluster: &ClusterState,
    operator: &SpiffeId,
    subject: &Subject,
    request: &ServiceRequest,
    planned_at: UnixTime,
) -> Result<Lifetime, Abort> {
    require_grant(view, operator, Grant::Operate)?;
    let of_cluster = cluster.settings.leaf_lifetime;
    let longest = of_cluster.max(MANUAL_LIFETIME_MAX);
    if let Some(end) = request.not_after.filter(|end| *end > planned_at.plus(longest)) {
        let asked = Lifetime::from_secs(u32::try_from(end.secs_since(planned_at)).unwrap_or(u32::MAX));
        return Err(Refusal::out_of_bounds("lifetime", format!("at most {longest}"), asked).into());
    }
    if request.names.is_empty()
        && (request.profile != ServiceProfile::Client || subject.first_common_name().is_none())
    {
        return Err(
            Refusal::out_of_bounds("number of SANs", "at least 1, or a client's common name", 0).into()
        );
    }
    if journal::acting_grant(view, operator)? == Grant::Admin {
        return Ok(longest);
    }
    let checked = check_below_admin(view, of_cluster, operator, subject, request, planned_at);
    if checked.is_err() && nodes::grant_of(view, operator)? == Grant::Admin {
        require_grant(view, operator, Grant::Admin)?;
    }
    checked
}

fn check_below_admin(
    view: &dyn View,
    of_cluster: Lifetime,
    operator: &SpiffeId,
    subject: &Subject,
    request: &ServiceRequest,
    planned_at: UnixTime,
) -> Result<Lifetime, Abort> {
    if request.not_after > Some(planned_at.plus(of_cluster)) {
        let why = format!("a lifetime above the cluster's {of_cluster} requires the permission level admin");
        return Err(Refusal::NotPermitted { by: operator.clone(), why }.into());
    }
    // EAB credentials never permit an e-mail address.
    if let Some(email) = request.holder.emails().first() {
        return Err(ServiceRefusal::NameNeedsAdmin { name: email.clone() }.into());
    }
    let mut unpermitted: Vec<San> = request.names.clone();
    // Applications read users and groups from the subject, so the subject may contain at most one permitted name.
    if !subject.is_empty() {
        let is_whole = |name: &String| {
            Subject::common_name(name).is_ok_and(|alone| alone.to_string() == subject.to_string())
        };
        // PostgreSQL treats `APP` and `app` as different users.
        let is_user = request.profile != ServiceProfile::Server && replay::has(view, Feature::GrantedNames)?;
        let name = subject.first_common_name().filter(is_whole);
        let name =
            name.filter(|name| !is_user || *name == name.to_lowercase()).and_then(|name| name.parse().ok());
        unpermitted.push(name.ok_or_else(|| ServiceRefusal::NameNeedsAdmin { name: subject.to_string() })?);
    }
    for token in SERVICE_TOKENS.span().filter(view, |token| token.revoked_at.is_none())? {
        let permitted = tokens::token_names(view, &token)?;
        unpermitted.retain(|name| !permitted.iter().any(|permitted| permitted.permits(name)));
    }
    match unpermitted.first() {
        Some(name) => Err(ServiceRefusal::NameNeedsAdmin { name: name.to_string() }.into()),
        None => Ok(of_cluster),
    }
}
