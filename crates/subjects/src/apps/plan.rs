//! Plans the certificates of applications: decides whether to issue a certificate, and with which content.
//!
//! Called twice, like the plans for nodes: before the certificate is signed, and when it is recorded.

use certus_pki::alt_name::{AltName, Names};
use certus_pki::defaults::{ACCOUNT_RECORDS_MAX, LEAF_LIFETIME_MIN, POD_BACKDATE, SERVICE_LIFETIME_SHORT};
use certus_pki::{CertId, CertPlan, Lifetime, San, Subject, UnixTime, Usage, Validity};

use super::{
    AccountId, DayCount, ServiceAccount, ServiceCert, ServiceHolder, ServiceProfile, ServiceRequest,
    charge_worker, check_operator, check_worker, is_revoked_service_key, last_of_series, name_proof,
    service_account, service_cert_of_order, suspended_since,
};
use crate::blocks::{self, BlockTarget};
use crate::cluster::{self, ClusterState, replay};
use crate::decision::{Abort, Refusal, ServiceRefusal, initialised_cluster, separate_refusal};
use crate::journal::check_approved;
use crate::roots::{self, check_company_names};
use crate::store::{StoreError, View};
use crate::tokens::{self, ServiceToken, Terms};

/// The decision on the request for an application's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceDecision {
    /// A new certificate, to be signed according to this plan.
    New(CertPlan),
    /// The certificate that was already issued for this order.
    Existing {
        /// The certificate's issuer and serial.
        cert: CertId,
        der: Vec<u8>,
    },
}

/// A permitted request.
pub(crate) enum PlannedService {
    New { plan: CertPlan, counted: Counted },
    Existing(Box<ServiceCert>),
}

/// The record that rate-limits the requester, with the new certificate counted.
pub(crate) enum Counted {
    Account(Box<ServiceAccount>),
    Worker(DayCount),
    Nothing,
}

/// The period for which the records of an account are counted.
const DAY: Lifetime = Lifetime::from_days(1);

/// Plans the certificate of an application at `at`.
///
/// An account gets a certificate for names that its token permits, and that are validated or need no validation. An
/// order yields one certificate: if the response was lost, the same request gets that certificate again.
pub fn plan_service(
    view: &dyn View,
    at: UnixTime,
    request: &ServiceRequest,
) -> Result<Result<ServiceDecision, Refusal>, StoreError> {
    let planned =
        initialised_cluster(view).and_then(|cluster| planned_service(view, &cluster, at, at, request));
    separate_refusal(planned.map(|planned| match planned {
        PlannedService::New { plan, .. } => ServiceDecision::New(plan),
        PlannedService::Existing(record) => ServiceDecision::Existing { cert: record.cert, der: record.der },
    }))
}

/// Decides on a request at `at`; its certificate is planned for `planned_at`.
pub(super) fn planned_service(
    view: &dyn View,
    cluster: &ClusterState,
    at: UnixTime,
    planned_at: UnixTime,
    request: &ServiceRequest,
) -> Result<PlannedService, Abort> {
    let at = at.max(cluster.last_at);
    let key_hash = request.public_key.hash();
    let mut terms = Terms::default();
    let mut longest = None;
    let counted = match &request.holder {
        ServiceHolder::Account { account, order } => {
            let (account, token) = open_account(view, account)?;
            if let Some(record) = service_cert_of_order(view, &account.id, order)? {
                let is_same = record.key_hash == key_hash;
                return match is_same {
                    true => Ok(PlannedService::Existing(Box::new(record))),
                    false => Err(ServiceRefusal::OrderClosed.into()),
                };
            }
            terms = tokens::terms(view, &token.token)?.unwrap_or_default();
            if !terms.profiles.is_empty() && !terms.profiles.contains(&request.profile) {
                let profile = request.profile;
                let permitted = terms.profiles;
                return Err(ServiceRefusal::ProfileNotPermitted { profile, permitted }.into());
            }
            check_names(view, &account.id, &token, &request.names, at)?;
            Counted::Account(Box::new(charge(account, at)?))
        }
        ServiceHolder::Program { node, .. } | ServiceHolder::Workload { node, .. } => {
            terms = check_worker(view, cluster, node, request)?;
            if let Some(record) = last_of_series(view, request)?.filter(|last| {
                last.key_hash == key_hash && last.is_live(at) && !cluster::is_from_future(&last.der, at)
            }) {
                return Ok(PlannedService::Existing(Box::new(record)));
            }
            Counted::Worker(charge_worker(view, node, at)?)
        }
        ServiceHolder::Manual { operator, .. } => {
            check_addresses(view, &request.holder)?;
            let subject = subject(cluster, request)?;
            let limits = roots::name_limits(view, at)?;
            limits.check_subject(&subject, &request.names, request.profile != ServiceProfile::Client)?;
            longest = Some(check_operator(view, cluster, operator, &subject, request, planned_at)?);
            Counted::Nothing
        }
        ServiceHolder::Manager(_) | ServiceHolder::Pod { .. } => Counted::Nothing,
    };
    if !matches!(request.holder, ServiceHolder::Manager(_)) {
        check_company_names(view, at, &request.names)?;
    }
    let count = request.names.len();
    if count > San::PER_CERTIFICATE_MAX || (count == 0 && request.holder.own_name().is_none()) {
        let allowed = format!("1 to {}", San::PER_CERTIFICATE_MAX);
        return Err(Refusal::out_of_bounds("number of SANs", allowed, count).into());
    }
    if is_revoked_service_key(view, &key_hash)? {
        return Err(ServiceRefusal::KeyRevoked.into());
    }
    let usage = match request.profile {
        ServiceProfile::Server | ServiceProfile::Short => Usage::SERVER,
        ServiceProfile::Mutual => Usage::ANY,
        ServiceProfile::Client => Usage::CLIENT,
    };
    let usual = service_lifetime(cluster, &terms, request.profile);
    let validity = validity(request, planned_at, usual, longest.unwrap_or(usual))?;
    let identity = match &request.holder {
        ServiceHolder::Workload { workload, .. } => {
            Some(AltName::Uri(format!("{}/workload/{workload}", cluster.name.uri())))
        }
        _ => None,
    };
    let names = identity.into_iter().chain(request.names.iter().cloned().map(AltName::from));
    let names = names.chain(emails(view, at, request)?);
    let names = Names::new(names).map_err(|many| Refusal::out_of_bounds("number of SANs", "100", many))?;
    Ok(PlannedService::New {
        plan: CertPlan::new(subject(cluster, request)?, names, usage, validity),
        counted,
    })
}

/// Refuses a certificate for a blocked e-mail address (I10).
fn check_addresses(view: &dyn View, holder: &ServiceHolder) -> Result<(), Abort> {
    for address in holder.addresses() {
        if let Some(block) = blocks::block(view, &BlockTarget::Address(address))?
            && cluster::uses(view, certus_pki::Feature::SafeDefaults)?
        {
            return Err(block.refusal().into());
        }
    }
    Ok(())
}

/// Returns the e-mail addresses of a request, if the name constraints of the external CA permit them.
fn emails(view: &dyn View, at: UnixTime, request: &ServiceRequest) -> Result<Vec<AltName>, Abort> {
    let mut names = Vec::new();
    for email in request.holder.emails() {
        let name =
            AltName::email(email).map_err(|error| Refusal::mismatch("name", "an e-mail address", error))?;
        roots::name_limits(view, at)?.check_alt_name(&name)?;
        names.push(name);
    }
    Ok(names)
}

/// Returns the validity period: the `usual` lifetime, or the requested expiry up to the `longest` lifetime.
fn validity(
    request: &ServiceRequest,
    planned_at: UnixTime,
    usual: Lifetime,
    longest: Lifetime,
) -> Result<Validity, Refusal> {
    let mut validity = Validity::starting(planned_at, usual);
    if matches!(request.holder, ServiceHolder::Pod { .. }) {
        validity.not_before = planned_at.minus(POD_BACKDATE);
    }
    if let Some(requested) = request.not_after {
        let earliest = planned_at.plus(LEAF_LIFETIME_MIN);
        let latest = planned_at.plus(longest);
        // A worker's renewals must not fail when an admin shortens the cluster's lifetime.
        let requested = if request.holder.parent().is_some() { requested.min(latest) } else { requested };
        if requested < earliest || requested > latest {
            let allowed = format!("{earliest} to {latest}");
            return Err(Refusal::out_of_bounds("expiry of the certificate", allowed, requested));
        }
        validity.not_after = requested;
    }
    Ok(validity)
}

/// Returns the longest lifetime of an application's certificate.
pub fn service_lifetime(cluster: &ClusterState, terms: &Terms, profile: ServiceProfile) -> Lifetime {
    let leaf_lifetime = terms.leaf_lifetime.unwrap_or(cluster.settings.leaf_lifetime);
    match profile {
        ServiceProfile::Server | ServiceProfile::Mutual | ServiceProfile::Client => leaf_lifetime,
        ServiceProfile::Short => leaf_lifetime.min(SERVICE_LIFETIME_SHORT),
    }
}

/// Uses the first DNS name that fits into a common name, because some applications show only that. IP addresses are
/// skipped, because certbot reads every common name as a DNS name. Earlier versions take the first name of either kind.
///
/// An operator chooses the subject of a manually issued certificate. A workload's subject is empty, because an application
/// would mistake its common name for a host or a user.
fn subject(cluster: &ClusterState, request: &ServiceRequest) -> Result<Subject, Refusal> {
    let names = match &request.holder {
        ServiceHolder::Manual { subject, .. } => {
            return Subject::from_der(subject)
                .map_err(|error| Refusal::mismatch("subject", "a distinguished name", error));
        }
        ServiceHolder::Workload { .. } => return Ok(Subject::empty()),
        _ => &request.names,
    };
    let common_name = |name: &San| Subject::common_name(&name.to_string()).ok();
    let subject = match replay::has_life_cycle(cluster) {
        true => names.iter().filter(|name| matches!(name, San::Dns(_))).find_map(common_name),
        false => names.first().and_then(common_name),
    };
    Ok(subject.unwrap_or_else(Subject::empty))
}

/// Reads an ACME account and its token. Refuses if the account is deactivated or suspended, or the token is revoked.
pub fn open_service_account(
    view: &dyn View,
    id: &AccountId,
) -> Result<Result<(ServiceAccount, ServiceToken), Refusal>, StoreError> {
    separate_refusal(open_account(view, id))
}

/// Reads an account and its token. Refuses if the account is deactivated or suspended, or the token is revoked.
pub(super) fn open_account(view: &dyn View, id: &AccountId) -> Result<(ServiceAccount, ServiceToken), Abort> {
    let found = existing_account(view, id)?;
    check_approved(view, &initialised_cluster(view)?)?;
    match suspended_since(view, id)? {
        Some(since) => Err(ServiceRefusal::AccountSuspended { account: *id, since }.into()),
        None => Ok(found),
    }
}

/// Reads an account and its token. Refuses if the account is deactivated or the token is revoked.
pub fn existing_account(view: &dyn View, id: &AccountId) -> Result<(ServiceAccount, ServiceToken), Abort> {
    let unknown = || ServiceRefusal::UnknownAccount { account: *id };
    let account = service_account(view, id)?.ok_or_else(unknown)?;
    let token = tokens::service_token(view, &id.token)?.ok_or_else(unknown)?;
    match account.deactivated_at.or(token.revoked_at) {
        Some(at) => Err(ServiceRefusal::AccountEnded { account: *id, at }.into()),
        None => Ok((account, token)),
    }
}

/// Counts a new record against the account's daily limit. Refuses if the limit is reached.
pub(super) fn charge(account: ServiceAccount, at: UnixTime) -> Result<ServiceAccount, ServiceRefusal> {
    let again_at = account.day_from.plus(DAY);
    if at >= again_at {
        return Ok(ServiceAccount { day_from: at, day_count: 1, ..account });
    }
    if account.day_count >= ACCOUNT_RECORDS_MAX {
        return Err(ServiceRefusal::TooManyRecords { account: account.id, again_at });
    }
    Ok(ServiceAccount { day_count: account.day_count + 1, ..account })
}

fn check_names(
    view: &dyn View,
    account: &AccountId,
    token: &ServiceToken,
    names: &[San],
    at: UnixTime,
) -> Result<(), Abort> {
    let permitted = tokens::token_names(view, token)?;
    for name in names {
        if !permitted.iter().any(|permitted| permitted.permits(name)) {
            let name = name.clone();
            let permitted = token.names.clone();
            return Err(ServiceRefusal::NameNotPermitted { name, permitted }.into());
        }
        let proof = if token.proven { None } else { Some(name_proof(view, account, name)?) };
        let is_missing = proof
            .is_some_and(|proof| proof.and_then(|proof| proof.valid_until).is_none_or(|until| until < at));
        if is_missing {
            return Err(ServiceRefusal::NotProven { name: name.clone() }.into());
        }
    }
    Ok(())
}
