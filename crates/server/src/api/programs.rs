//! The calls that issue certificates for other programs: `Certify` of workers, and `Sign` of operators.

use certus_ca::{Refusal, ServiceHolder, ServiceProfile, ServiceRefusal, ServiceRequest};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::escape::shorten;
use certus_pki::{Lifetime, Lineage, Peer, San, SpiffeId, Subject, UnixTime, error_code};
use certus_server_core::issuing::issuance::IssueError;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1::certify_request::Holder;
use certus_wire::{csr_of, parsed, v1};
use tracing::{debug, info};

use super::auth_layer::is_on_record;
use crate::context::ManagerContext;

/// The prefix of an e-mail address among the names of a request.
const EMAIL: &str = "email:";

/// Issues a certificate to the worker `node`, which has authenticated as `peer`.
pub(super) async fn certify(
    context: &ManagerContext,
    request: &v1::CertifyRequest,
    node: SpiffeId,
    peer: &Peer,
) -> Result<v1::Certified, Diagnostic> {
    require_current(context, &node, peer).await?;
    let worker = node.clone();
    let (holder, profile) = match &request.holder {
        Some(Holder::Program(entry)) => {
            (ServiceHolder::Program { node, entry: entry.clone() }, profile(&request.profile)?)
        }
        Some(Holder::Workload(name)) => {
            let workload = parsed("workload", name)?;
            (ServiceHolder::Workload { node, workload }, ServiceProfile::Mutual)
        }
        None => {
            return Err(Diagnostic::new(
                error_code::BAD_MESSAGE,
                "the request names neither an application nor a workload",
            ));
        }
    };
    let now = context.state.now();
    let own_end = context.state.read(|view| certus_ca::dependents_end(view, &worker, now));
    let not_after = end(now, request.lifetime_secs).into_iter().chain(own_end?).min();
    let request = service_request(holder, profile, &request.csr, &request.names, not_after)?;
    // Nodes accept no certificate of a program.
    let is_workload = matches!(request.holder, ServiceHolder::Workload { .. });
    let lineage = is_workload.then_some(Lineage::workload(peer.cert.serial));
    let issued = issue(context, now, request.clone(), lineage).await;
    if issued.as_ref().is_err_and(is_forbidden) {
        context.services.record_refusal(request).await;
    }
    Ok(v1::Certified { chain: issued? })
}

/// Issues a certificate that `operator` installs and renews.
pub(super) async fn sign(
    context: &ManagerContext,
    request: &v1::SignRequest,
    operator: SpiffeId,
) -> Result<v1::Certified, Diagnostic> {
    let subject = match &request.subject[..] {
        [] => Subject::empty(),
        der => Subject::from_der(der).and_then(|subject| subject.well_formed())?,
    };
    let (emails, names): (Vec<String>, _) =
        request.names.iter().cloned().partition(|name| name.starts_with(EMAIL));
    let emails: Vec<String> = emails.iter().map(|email| email[EMAIL.len()..].to_owned()).collect();
    let holder = ServiceHolder::Manual { operator, subject: subject.der().to_vec(), emails };
    let now = context.state.now();
    let not_after = end(now, request.lifetime_secs);
    let request = service_request(holder, profile(&request.profile)?, &request.csr, &names, not_after)?;
    let chain = issue(context, now, request, None).await?;
    Ok(v1::Certified { chain })
}

/// Refuses a certificate that only serves to renew: one that is not on record, or whose issuer is distrusted.
/// A thief of an issuer's key can have made either.
async fn require_current(context: &ManagerContext, node: &SpiffeId, peer: &Peer) -> Result<(), Diagnostic> {
    let is_recorded = || context.state.read(|view| is_on_record(view, peer)).map_err(Diagnostic::from);
    // The worker may just have renewed at another manager.
    let is_recorded = is_recorded()? || (context.state.catch_up().await && is_recorded()?);
    let issuer = &peer.cert.issuer;
    let is_distrusted = context.publisher.current().bundle().has_distrusted(issuer)
        || context.distrusted.includes_issuer(issuer);
    if is_recorded && !is_distrusted {
        return Ok(());
    }
    let message =
        format!("{} gets no certificates for applications until it has a current one of its own", node.id);
    Err(match is_recorded {
        true => Diagnostic::new(error_code::ISSUER_NOT_ACTIVE, message)
            .fact("because", "its intermediate CA is distrusted"),
        false => Diagnostic::new(error_code::UNKNOWN_NODE, message)
            .fact("because", "its certificate is not in the database")
            .hint("after a restore, an admin runs: certus approve --restored"),
    })
}

fn service_request(
    holder: ServiceHolder,
    profile: ServiceProfile,
    csr: &[u8],
    names: &[String],
    not_after: Option<UnixTime>,
) -> Result<ServiceRequest, Diagnostic> {
    let public_key = csr_of(csr)?.public_key;
    let names = names.iter().map(|name| parsed("name", name)).collect::<Result<Vec<San>, _>>();
    Ok(ServiceRequest { holder, names: names?, profile, public_key, not_after, replaces: None })
}

fn end(now: UnixTime, lifetime_secs: u32) -> Option<UnixTime> {
    (lifetime_secs > 0).then(|| now.plus(Lifetime::from_secs(lifetime_secs)))
}

fn profile(name: &str) -> Result<ServiceProfile, Diagnostic> {
    let mut known = ServiceProfile::ALL.into_iter().chain([ServiceProfile::Client]);
    known.find(|profile| profile.name() == name).ok_or_else(|| {
        Diagnostic::new(error_code::BAD_MESSAGE, "there is no such profile")
            .compared("server, client, mutual or short", shorten(name, 40))
    })
}

/// Issues a certificate, and returns its chain.
async fn issue(
    context: &ManagerContext,
    now: UnixTime,
    request: ServiceRequest,
    lineage: Option<Lineage>,
) -> Result<Vec<Vec<u8>>, IssueError> {
    let by = request.holder.requester().map(|by| by.id.to_string());
    match context.services.issue_at(now, request, lineage).await {
        Ok((cert, der)) => {
            debug!(by, serial = %cert.serial, "a certificate for an application was issued");
            context.services.chain_of(&cert, der)
        }
        Err(error) => {
            let explanation = error.explain();
            context.metrics.refused(explanation.code);
            info!(by, %explanation, "a certificate for an application was refused");
            Err(error)
        }
    }
}

/// Returns true if the worker has asked for a name or a workload that it may not have.
fn is_forbidden(error: &IssueError) -> bool {
    matches!(
        error,
        IssueError::State(StateError::Refused(Refusal::Service(
            ServiceRefusal::NameNotOwn { .. }
                | ServiceRefusal::WorkloadNotAllowed { .. }
                | ServiceRefusal::NameWithdrawn { .. }
                | ServiceRefusal::WorkloadWithdrawn { .. }
        )))
    )
}
