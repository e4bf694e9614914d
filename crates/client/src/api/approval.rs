//! Joining without a token: the managers show the request to an operator, who approves its key.

use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::token::Pin;
use certus_pki::{Certificate, Csr, NodeId, PrivateKey, Role, UnixTime, defaults, error_code};
use certus_runtime::boxed;
use certus_runtime::clock::duration;
use certus_runtime::net::lookup_timeout;
use certus_tls::Clock;
use certus_wire::v1;

use super::address_book::dialable;
use super::dial::connect_manager;
use super::error::ApiError;
use super::join::{
    JoinError, JoinParameters, Joined, clock_behind, connect_bootstrap, failed, join_first, not_connected,
    timed_out,
};

/// A request for an operator's approval.
pub struct ApprovalRequest<'a> {
    /// The root that a manager's certificate must lead to.
    pub pin: Pin,
    /// The wanted role: worker or client.
    pub role: Role,
    /// The wanted id.
    pub id: &'a NodeId,
    /// The name of this machine, which the operator sees.
    pub machine: &'a str,
    /// The key that is to be admitted.
    pub key: &'a PrivateKey,
    /// The last key and certificate of a node whose certificate expired too long ago for a renewal.
    pub former: Option<(&'a PrivateKey, &'a Certificate)>,
    /// The clock.
    pub clock: &'a Clock,
}

/// A request that no operator has answered yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingApproval {
    /// The operator approves this code.
    pub code: String,
    /// When the request expires. A new request gets a new code.
    pub until: UnixTime,
    /// The time until the next poll.
    pub again_in: Duration,
    /// The address of the manager that keeps the request. The others do not know the code until it is
    /// approved.
    pub manager: String,
    /// The managers' addresses, as reported by this one.
    pub managers: Vec<String>,
}

/// The progress of a waiting request, for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApprovalProgress {
    /// The operator has to approve this code. If it replaces another, there is a reason.
    Code(PendingApproval, Option<String>),
    /// No manager has answered several times, for this reason. The request goes on.
    NoAnswer(Diagnostic),
}

/// The answer to a request.
pub enum Approval {
    /// An operator has to approve it first.
    Pending(PendingApproval),
    /// The key was admitted, at the manager with this address.
    Joined(String, Box<Joined>),
}

/// Sends the request once. `last` is the previous response. Its manager is tried first, because the others
/// would assign another code. If it does not answer, the first of `addresses` that does gets the request.
///
/// # Errors
/// A [`JoinError`]: no manager answers, or an operator refused the request.
#[boxed]
pub async fn ask_approval(
    addresses: &[String],
    request: &ApprovalRequest<'_>,
    last: Option<&PendingApproval>,
) -> Result<Approval, JoinError> {
    let last_manager = last.map(|last| last.manager.clone());
    let others = addresses.iter().filter(|address| Some(*address) != last_manager.as_ref());
    let order: Vec<String> = last_manager.iter().chain(others).cloned().collect();
    let mut best_error: Option<JoinError> = None;
    for address in &order {
        match request_at(address, request, last.map_or("", |last| &last.code)).await {
            Ok(reply) if reply.approved => {
                // This manager first: another may not know of the approval yet.
                let others = order.iter().filter(|other| *other != address);
                let order: Vec<String> = std::iter::once(address).chain(others).cloned().collect();
                let ApprovalRequest { pin, role, id, key, clock, .. } = *request;
                let parameters =
                    JoinParameters { pin, secret: reply.code.as_bytes(), role, id, key, clock, rule: None };
                let (manager, joined) = join_first(&order, &parameters).await?;
                return Ok(Approval::Joined(manager, Box::new(joined)));
            }
            Ok(reply) => {
                return Ok(Approval::Pending(PendingApproval {
                    code: format_code(&reply.code),
                    until: UnixTime::from_secs(reply.until),
                    again_in: Duration::from_secs(reply.again_in_secs.max(1).into()),
                    manager: address.clone(),
                    managers: reply.managers,
                }));
            }
            // The manager still has the request, and is only busy.
            Err(error) if last.is_some_and(|last| is_busy(&error, last, address, request)) => {
                return Err(error);
            }
            Err(error) if error.another_may_admit() => {
                best_error = best_error.filter(|other| other.relevance() > error.relevance()).or(Some(error));
            }
            Err(error) => return Err(error),
        }
    }
    Err(best_error.unwrap_or(JoinError::NoAddress))
}

fn is_busy(error: &JoinError, last: &PendingApproval, address: &str, request: &ApprovalRequest<'_>) -> bool {
    let JoinError::Api(ApiError::Refused(why)) = error else { return false };
    why.code == error_code::RATE_LIMITED && last.manager == address && (request.clock)() < last.until
}

/// Polls until an operator approves or refuses. If the manager stops, another one gets the request. Calls
/// `show` with the progress for the user.
///
/// # Errors
/// As [`ask_approval`], if the first attempt fails, an operator refuses, or the pinned root is gone.
#[boxed]
pub async fn await_approval(
    addresses: &[String],
    request: &ApprovalRequest<'_>,
    show: &mut (dyn FnMut(ApprovalProgress) + Send),
) -> Result<(String, Joined), JoinError> {
    let mut known = addresses.to_vec();
    let mut last: Option<PendingApproval> = None;
    let mut failures = 0;
    loop {
        let pause = match ask_approval(&known, request, last.as_ref()).await {
            Ok(Approval::Joined(manager, joined)) => return Ok((manager, *joined)),
            Ok(Approval::Pending(pending)) => {
                failures = 0;
                for address in dialable(&pending.managers) {
                    if !known.contains(&address) {
                        known.push(address);
                    }
                }
                if last.as_ref().is_none_or(|last| last.code != pending.code) {
                    let because = last.as_ref().map(|last| new_code_reason(last, &pending));
                    show(ApprovalProgress::Code(pending.clone(), because));
                }
                let again_in = pending.again_in;
                last = Some(pending);
                again_in
            }
            // Waiting does not help: an approval would be of no use.
            Err(error) if error.is_wrong_pin() => {
                return Err(JoinError::Api(ApiError::Refused(error.explain().hint(ANOTHER_PIN))));
            }
            // Managers may be restarted meanwhile.
            Err(error) if last.is_some() && error.another_may_admit() => {
                failures += 1;
                if failures == FAILURES_SHOWN {
                    show(ApprovalProgress::NoAnswer(error.explain()));
                }
                PAUSE
            }
            Err(error) => return Err(error),
        };
        tokio::time::sleep(pause).await;
    }
}

const ANOTHER_PIN: &str = "the root fingerprint belongs to another cluster, or to a root that is no longer \
                           trusted, for example after a compromise. Start again with the URL that `certus \
                           cluster status` shows now";

/// The pause while no manager answers.
const PAUSE: Duration = Duration::from_secs(3);
/// Failures are shown after this many attempts, which outlast the restart of a manager.
const FAILURES_SHOWN: u32 = 3;

/// Explains why the request has a new code. Managers keep requests in memory only.
fn new_code_reason(last: &PendingApproval, now: &PendingApproval) -> String {
    if last.manager == now.manager {
        return "the last code has expired, or its manager was restarted: use the new code".to_owned();
    }
    format!(
        "the manager at {} does not answer any more, so the one at {} has the request now: use the new code",
        last.manager, now.manager
    )
}

async fn request_at(
    address: &str,
    request: &ApprovalRequest<'_>,
    code: &str,
) -> Result<v1::LoginReply, JoinError> {
    let limit = duration(defaults::CALL_TIMEOUT);
    let exchange = lookup_timeout::timeout(limit, async {
        let tcp = connect_manager(address).await.map_err(|error| not_connected(address, &error))?;
        let (mut client, _) = connect_bootstrap(tcp, address, request.pin, (request.clock)()).await?;
        if code.is_empty() {
            // Compare the clocks first, so that no operator approves a certificate that this machine could
            // not use.
            let info = client.info(v1::InfoRequest {}).await.map_err(|status| failed(address, &status))?;
            let theirs = UnixTime::from_secs(info.into_inner().now);
            if let Some(behind) = clock_behind((request.clock)(), theirs, address) {
                return Err(JoinError::Api(ApiError::Refused(behind)));
            }
        }
        let csr = |key: &PrivateKey| Csr::make(key, request.id.as_str()).map_err(JoinError::Request);
        let message = v1::LoginRequest {
            role: request.role.to_string(),
            id: request.id.to_string(),
            csr: csr(request.key)?,
            code: code.to_owned(),
            machine: request.machine.to_owned(),
            former_csr: request.former.map(|(key, _)| csr(key)).transpose()?.unwrap_or_default(),
            former_serial: request
                .former
                .map_or_else(Vec::new, |(_, leaf)| leaf.serial.significant().to_vec()),
        };
        client.login(message).await.map_err(|status| failed(address, &status))
    });
    Ok(exchange.await.map_err(|_| timed_out(address, limit))??.into_inner())
}

/// Formats a code as two groups of four letters, which are easier to read out.
fn format_code(code: &str) -> String {
    match code.split_at_checked(4) {
        Some((first, second)) if !second.is_empty() => format!("{first}-{second}"),
        _ => code.to_owned(),
    }
}
