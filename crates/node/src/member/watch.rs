//! The watch stream, by which managers send changes to a node. Reopened after each failure.
//!
//! Passes events and reports on; the credential task decides what they mean.

use std::time::Duration;

use certus_client::api::{Api, ApiError, WatchStream};
use certus_client::skew::ClockCheck;
use certus_node_proxy::links::calls::Calls;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::renewal::backoff_secs;
use certus_pki::{Bundle, KeptTrust, Revocation};
use certus_pki::{Epoch, Feature, Features, UnixTime, defaults, error_code};
use certus_runtime::clock::{duration, jitter, wait};
use certus_tls::Credentials;
use certus_wire::{HOLDERS_AT_ONCE, KEPT_AT_ONCE, cert_id_to_wire, epoch_to_wire, kept_to_wire, v1};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::member::credential_task::State;
use crate::member::dependents::Dependents;
use crate::member::events::{CredentialEvent, Enforced, WatchEvent, parse_update};
use crate::member::gaps;
use crate::member::journal::Journal;
use crate::member::kept_file::KeptFile;
use crate::member::services::Services;

/// The longest pause between attempts, so that a manager that is back is found soon, even after a long
/// absence.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// When a manager stops, its nodes reconnect to the others within this time: long enough for a thousand
/// handshakes, short enough that a revocation arrives soon.
const RECONNECT_SPREAD: Duration = Duration::from_secs(2);

/// A node stays at one manager at least this long, then selects one anew. A compromised manager could
/// withhold revocations from its watchers; this limits it to half of [`defaults::REVOCATION_STALE_AFTER`]. It
/// also balances the watchers after managers joined or left.
const STAY_MIN: Duration = Duration::from_secs(15 * 60);
/// Random part of the stay, so that nodes do not move together.
const STAY_SPREAD: Duration = Duration::from_secs(15 * 60);

/// How often expiring peer certificates and the node's gaps are checked. Connections outlive their peer's identity by
/// this at most.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a node that stops waits until the manager has its last calls.
const LAST_REPORT_WITHIN: Duration = Duration::from_millis(300);

/// The first report and one more. A newer report replaces one that was not sent.
const REPORTS_QUEUED_MAX: usize = 2;

/// What a node reports beside the trust that it enforces.
pub(crate) struct Reported {
    /// See `WatchReport.installation` in the protocol.
    pub(crate) installation: Vec<u8>,
    pub(crate) metrics_port: Option<v1::MetricsPort>,
    pub(crate) dependents: Dependents,
    /// The newest report of the node's connections.
    pub(crate) traffic: watch::Receiver<Option<v1::Traffic>>,
    pub(crate) calls: Calls,
    pub(crate) state: watch::Receiver<State>,
    /// The files of the journal and of the receipts.
    pub(crate) kept: [KeptFile; 2],
}

/// Watches until the credential task ends or `stop` is cancelled.
pub(crate) async fn run(
    api: Api,
    credentials: Credentials,
    events: mpsc::Sender<CredentialEvent>,
    mut enforced: watch::Receiver<Enforced>,
    mut clocks: ClockCheck,
    (own, mut services): (Reported, Services),
    stop: CancellationToken,
) {
    let mut failures = 0;
    let mut attempts = Attempts::default();
    let mut journal = Journal::load(own.kept.clone()).await;
    loop {
        attempts.received = false;
        tokio::select! {
            () = stop.cancelled() => break,
            _ = enforced.wait_for(|enforced| !enforced.is_paused) => {}
        }
        let identity = enforced.borrow().identity;
        let ended = tokio::select! {
            () = async { stop.cancelled().await; tokio::time::sleep(LAST_REPORT_WITHIN).await } => break,
            ended = watch_once(
                (&api, &stop), &credentials, &events, &mut enforced, (&mut clocks, &mut journal, &mut services), &own, &mut attempts,
            ) => ended,
        };
        journal.save().await;
        services.save().await;
        let error = match ended {
            // Reopen under the new certificate, from the current epoch.
            StreamEnd::IdentityChanged => continue,
            StreamEnd::ReselectManager => {
                api.move_on();
                continue;
            }
            StreamEnd::TaskEnded => break,
            StreamEnd::Failed(error) => error,
        };
        // Restored managers ask for the journal, or do not know this node.
        if !attempts.received && !error.is_passing() && !error.says_revoked() {
            let is_unknown = error.explain().code == error_code::UNKNOWN_NODE;
            let kept = is_unknown.then(|| newest_revocations(credentials.current().bundle()));
            match stop.run_until_cancelled(journal.give_back(&api, kept)).await {
                Some(Ok(true)) => continue,
                Some(Err(error)) => {
                    tracing::debug!(why = %error.explain(), "the revocation journal was not sent to the managers");
                    stop.run_until_cancelled(
                        journal.give_back_without_certificate(&api.addresses(), &credentials),
                    )
                    .await;
                }
                Some(Ok(false)) | None => {}
            }
        }
        failures = if attempts.received { 1 } else { failures + 1 };
        let pause = match failures {
            // All nodes of a stopped manager notice it at once, and must not reconnect at once.
            1 => wait(RECONNECT_SPREAD.as_secs_f64() * f64::from(jitter()) / 255.0),
            _ => wait(backoff_secs(failures, i64::MAX, jitter())).min(RETRY_PAUSE_MAX),
        };
        let closed = WatchEvent::Closed { error, pause, was_open: attempts.received };
        if events.send(CredentialEvent::Watch(closed)).await.is_err() {
            break;
        }
        tokio::select! {
            () = stop.cancelled() => break,
            () = tokio::time::sleep(pause) => {}
            // A manager has answered a renewal, so it is back.
            _ = enforced.wait_for(|enforced| enforced.identity != identity) => {}
        }
        api.redial();
    }
    journal.save_all().await;
    services.save().await;
}

/// Returns the revocations that a backup is most likely to lack.
fn newest_revocations(bundle: &Bundle) -> v1::KeptTrust {
    let mut all: Vec<Revocation> = bundle.revocations().copied().collect();
    all.sort_by_key(|revocation| std::cmp::Reverse(revocation.at));
    all.truncate(KEPT_AT_ONCE);
    kept_to_wire(&KeptTrust::default().with_revocations(all))
}

/// The state that one attempt to watch passes to the next.
#[derive(Default)]
struct Attempts {
    /// True if the last stream had an update.
    received: bool,
    /// The addresses of the last managers that the node did not recognise.
    skipped: Vec<String>,
}

impl Attempts {
    /// Returns true if the node watches another manager first, because it does not recognise the one at
    /// `address` ([`Bundle::recognises_manager`](certus_pki::Bundle::recognises_manager)). A thief of a
    /// root's key can make such a manager, and would replace the node's trust. If the node recognises none at
    /// all of its `addresses`, all managers were replaced while it was away, and it watches any of them.
    fn should_skip(&mut self, address: String, is_recognised: bool, addresses: usize) -> bool {
        let is_last = self.skipped.len() + 1 >= addresses || self.skipped.contains(&address);
        if is_recognised || is_last {
            self.skipped.clear();
            return false;
        }
        self.skipped.push(address);
        true
    }
}

enum StreamEnd {
    IdentityChanged,
    /// The node must watch at another manager.
    ReselectManager,
    TaskEnded,
    Failed(ApiError),
}

async fn watch_once(
    (api, stop): (&Api, &CancellationToken),
    credentials: &Credentials,
    events: &mpsc::Sender<CredentialEvent>,
    enforced: &mut watch::Receiver<Enforced>,
    (clocks, journal, services): (&mut ClockCheck, &mut Journal, &mut Services),
    Reported { installation, metrics_port, dependents, traffic, calls, state, .. }: &Reported,
    attempts: &mut Attempts,
) -> StreamEnd {
    let (reports, outgoing) = mpsc::channel(REPORTS_QUEUED_MAX);
    let mut reported = *enforced.borrow_and_update();
    // The published epoch is current; the credential task's report of it may still be on its way.
    reported.epoch = credentials.current().epoch();
    let report = |epoch: Epoch, cut: u32| v1::WatchReport {
        enforced: Some(epoch_to_wire(epoch)),
        cut,
        installation: installation.clone(),
        ..v1::WatchReport::default()
    };
    let (only_listed, mut listed_changes) = (dependents.only_listed(), dependents.only_listed());
    let kept_now = || {
        let snapshot = credentials.current();
        let mut kept = snapshot.bundle().kept().live(credentials.now(), KEPT_AT_ONCE);
        kept.revocations.extend(
            only_listed
                .borrow()
                .iter()
                .filter(|one| snapshot.bundle().revocation(&one.cert).is_none())
                .take(KEPT_AT_ONCE),
        );
        kept.revocations.truncate(KEPT_AT_ONCE);
        kept
    };
    let mut reported_kept = kept_now();
    let kept = (!reported_kept.is_empty()).then(|| kept_to_wire(&reported_kept));
    let mut reported_gaps = gaps::report(credentials, state);
    let first = v1::WatchReport {
        understands: Features::own_names(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        kept,
        gaps: Some(reported_gaps.clone()),
        journal: journal.head(),
        metrics: metrics_port.clone(),
        ..report(reported.epoch, 0)
    };
    if reports.send(first).await.is_err() {
        return StreamEnd::TaskEnded;
    }
    // A manager answers a question only after all changes that the node lacks, so the answer marks their end.
    let is_waiting = state.borrow().is_held || state.borrow().closed.is_some();
    let own = credentials.current().identity().and_then(|own| own.cert_id());
    if let Some(own) = own.filter(|_| is_waiting) {
        let question = v1::WatchReport { holders: vec![cert_id_to_wire(own)], ..report(reported.epoch, 0) };
        if reports.send(question).await.is_err() {
            return StreamEnd::TaskEnded;
        }
    }
    let outgoing = ReceiverStream::new(outgoing);
    let mut stream = match stop.run_until_cancelled(api.watch(outgoing)).await {
        Some(Ok(stream)) => stream,
        Some(Err(error)) => return StreamEnd::Failed(error),
        None => return StreamEnd::TaskEnded,
    };
    let issuer = stream.issuer();
    let is_recognised = issuer
        .is_none_or(|issuer| credentials.current().bundle().recognises_manager(&issuer, credentials.now()));
    if attempts.should_skip(stream.address(), is_recognised, api.addresses().len()) {
        let manager = stream.address();
        tracing::info!(
            manager,
            "the intermediate CA of this manager is not known here: looking for a known one first"
        );
        stream.leave("the intermediate CA of its certificate is not known here");
        return StreamEnd::ReselectManager;
    }
    if events.send(CredentialEvent::Watch(WatchEvent::Opened(issuer))).await.is_err() {
        return StreamEnd::TaskEnded;
    }
    let stay = STAY_MIN + STAY_SPREAD.mul_f64(f64::from(jitter()) / 255.0);
    let reselect_at = tokio::time::Instant::now() + stay;
    let mut dependent_changes = dependents.changes();
    dependent_changes.mark_changed();
    dependents.connected();
    let mut traffic = traffic.clone();
    traffic.mark_changed();
    // A report fails once the stream has ended. The updates then say why, which may be a refusal of this node.
    let send = async |report| {
        let _ = reports.send(report).await;
    };
    // Before the connections, which the manager sums up by service.
    if let Some(first) = services.report(&stream.address()).await {
        send(v1::WatchReport { services: Some(first), ..report(reported.epoch, 0) }).await;
    }
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    // A manager of 0.1.0 would drop the sums.
    let mut takes_calls = false;
    calls.repeat();
    let end = loop {
        tokio::select! {
            () = stop.cancelled() => break StreamEnd::TaskEnded,
            () = tokio::time::sleep_until(reselect_at), if api.addresses().len() > 1 => {
                break StreamEnd::ReselectManager;
            }
            _ = checks.tick() => {
                journal.save().await;
                services.save().await;
                let expiring = credentials.expiring_peers(HOLDERS_AT_ONCE);
                let calls = if takes_calls { calls.take_reports() } else { Vec::new() };
                if !calls.is_empty() {
                    send(v1::WatchReport { calls, ..report(reported.epoch, 0) }).await;
                }
                let gaps = changed(&mut reported_gaps, gaps::report(credentials, state));
                if expiring.is_empty() && gaps.is_none() {
                    continue;
                }
                let holders = expiring.into_iter().map(cert_id_to_wire).collect();
                send(v1::WatchReport { holders, gaps, ..report(reported.epoch, 0) }).await;
            }
            Ok(()) = dependent_changes.changed() => {
                let dependents = Some(dependents.report());
                send(v1::WatchReport { dependents, ..report(reported.epoch, 0) }).await;
            }
            Ok(()) = listed_changes.changed() => {
                let kept = changed(&mut reported_kept, kept_now()).as_ref().map(kept_to_wire);
                if kept.is_some() {
                    send(v1::WatchReport { kept, ..report(reported.epoch, 0) }).await;
                }
            }
            Ok(()) = services.reports.changed() => {
                let services = services.report(&stream.address()).await;
                send(v1::WatchReport { services, ..report(reported.epoch, 0) }).await;
            }
            Ok(()) = traffic.changed() => {
                let traffic = traffic.borrow_and_update().clone();
                if traffic.is_some() {
                    send(v1::WatchReport { traffic, ..report(reported.epoch, 0) }).await;
                }
            }
            update = stream.next_within(duration(defaults::SILENCE_MAX)) => {
                let event = match update {
                    Some(Ok(Some(update))) => {
                        clocks.record(UnixTime::from_secs(update.now), &stream.address());
                        takes_calls |= Features::of_names(&update.understands).contains(Feature::SafeDefaults);
                        if update.report {
                            // If the queue is full, the queued report serves as the sign of life.
                            let _ = reports.try_send(report(reported.epoch, 0));
                        }
                        match update.kind {
                            Some(v1::watch_update::Kind::Renew(due)) => {
                                dependents.renew(&due.certs);
                                continue;
                            }
                            Some(v1::watch_update::Kind::Journal(new)) => {
                                // A program already has the certificate of a receipt.
                                let has_receipts = !new.receipts.is_empty();
                                journal.add(new);
                                if has_receipts {
                                    journal.save().await;
                                }
                                continue;
                            }
                            Some(v1::watch_update::Kind::Replicas(list)) => {
                                services.update(list);
                                continue;
                            }
                            Some(v1::watch_update::Kind::Drain(request)) => {
                                services.drain(&request);
                                continue;
                            }
                            _ => {}
                        }
                        if let Some(at) = update.complete_at {
                            journal.heard(at);
                        }
                        parse_update(&update)
                    }
                    Some(Ok(None)) => Err(manager_failed(&stream, "the manager ended the stream")),
                    Some(Err(error)) => Err(error),
                    None => Err(manager_failed(&stream, "no heartbeat from the manager for 30 s")),
                };
                match event {
                    Ok(event) => {
                        attempts.received = true;
                        if events.send(CredentialEvent::Watch(event)).await.is_err() {
                            break StreamEnd::TaskEnded;
                        }
                    }
                    Err(error) => {
                        // A worker that is refused after a restore gets the bundle first, and still has to return its journal.
                        let refusals = [error_code::UNKNOWN_NODE, error_code::ISSUER_NOT_ACTIVE];
                        attempts.received &= !refusals.contains(&error.explain().code);
                        break StreamEnd::Failed(error);
                    }
                }
            }
            outcome = enforced.changed() => {
                let now = *enforced.borrow_and_update();
                if outcome.is_err() {
                    break StreamEnd::TaskEnded;
                }
                if now.epoch > reported.epoch || now.cut > reported.cut {
                    journal.save().await;
                    let cut = u32::try_from(now.cut - reported.cut).unwrap_or(u32::MAX);
                    let kept = changed(&mut reported_kept, kept_now()).as_ref().map(kept_to_wire);
                    let gaps = changed(&mut reported_gaps, gaps::report(credentials, state));
                    send(v1::WatchReport { kept, gaps, ..report(now.epoch, cut) }).await;
                }
                if now.rejected != reported.rejected {
                    // Back off: the next attempt may get the same roots.
                    attempts.received = false;
                    let why = "the manager sent roots that do not follow from the trusted ones";
                    break StreamEnd::Failed(manager_failed(&stream, why));
                }
                if now.identity != reported.identity || now.is_paused {
                    break StreamEnd::IdentityChanged;
                }
                reported = now;
            }
        }
    };
    if stop.is_cancelled() && takes_calls {
        calls.finish();
        while let calls = calls.take_reports()
            && !calls.is_empty()
        {
            send(v1::WatchReport { calls, ..report(reported.epoch, 0) }).await;
        }
        // The manager ends the stream once it has read all reports.
        drop(reports);
        while let Some(Ok(Some(_))) = stream.next_within(LAST_REPORT_WITHIN).await {}
    }
    if stop.is_cancelled() { StreamEnd::TaskEnded } else { end }
}

/// Returns `current` if it differs from `reported`, which it replaces.
fn changed<T: Clone + PartialEq>(reported: &mut T, current: T) -> Option<T> {
    (std::mem::replace(reported, current) != *reported).then(|| reported.clone())
}

/// Marks the manager as failed, so that the next stream goes to another. Returns the error to report.
fn manager_failed(stream: &WatchStream, why: &str) -> ApiError {
    stream.leave(why);
    unavailable(why)
}

fn unavailable(why: &str) -> ApiError {
    ApiError::Refused(Diagnostic::new(error_code::UNAVAILABLE, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_that_is_not_recognised_is_watched_only_if_no_other_is() {
        let mut attempts = Attempts::default();
        let mut should_skip =
            |address: &str, is_recognised| attempts.should_skip(address.to_owned(), is_recognised, 3);
        assert!(should_skip("a:1", false) && !should_skip("b:1", true));
        // All managers were replaced while the node was away; one address is dead.
        assert!(should_skip("a:1", false) && should_skip("b:1", false) && !should_skip("c:1", false));
        assert!(should_skip("a:1", false) && !should_skip("a:1", false));
        assert!(!Attempts::default().should_skip("a:1".to_owned(), false, 1), "there is no other");
    }
}
