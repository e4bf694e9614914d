//! The task that owns a node's credentials. All changes reach it as events.

mod trust;
mod unsaved;

use std::sync::Arc;
use std::time::Duration;

use certus_client::api::{Api, ApiError, PendingApproval};
use certus_client::files::IdentityDir;
use certus_node_proxy::credentials::stale_gate::StaleGate;
use certus_node_proxy::spec::{OnStale, Staleness};
use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Certificate, Directive, ErrorCode, JoinToken, Sha256, SpiffeId, UnixTime, error_code};
use certus_runtime::clock::jitter;
use certus_runtime::metrics::Metrics;
use certus_runtime::ownership::Ownership;
use certus_runtime::renewal_schedule::{CHECK_INTERVAL, Schedule, Step};
use certus_sources::oidc::OidcSource;
use certus_tls::{Clock, Identity, Publisher, Snapshot};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::member::access::KnownRules;
use crate::member::backlog::Backlog;
use crate::member::events::{CredentialEvent, Enforced, WatchEvent};
use crate::member::journal::Journal;
use crate::member::kept_file::KeptFile;
use crate::member::readmission::{self, CertificateRefusals};
use crate::member::recovery::Recovery;
use crate::member::renew::{self, RenewError, Renewed, removed_diagnostic};

pub(crate) use unsaved::Disk;

/// Requests that wait for one renewal. More than this is a caller in a loop.
const WAITERS_MAX: usize = 64;

/// The state that other parts of the node can read.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// Set until other programs have their first files.
    pub(crate) awaited: Option<Diagnostic>,
    /// True from the start until the node has the changes that it missed, or cannot get them now.
    pub(crate) is_held: bool,
    /// Set once, when the node cannot continue.
    pub(crate) failed: Option<Diagnostic>,
    /// Set while no peer is accepted because revocation data is stale.
    pub(crate) closed: Option<Diagnostic>,
    /// Set while the certificate in force is not stored, or not in the files for other programs.
    pub(crate) unsaved_certificate: Option<Diagnostic>,
    /// Set while the trust in force is not stored.
    pub(crate) unsaved_trust: Option<Diagnostic>,
    /// Set from a refused reload until a later one succeeds.
    pub(crate) refused_reload: Option<Diagnostic>,
    /// The managers' refusals of the node's certificate.
    pub(crate) refused: CertificateRefusals,
}

/// The manager that sends changes of trust.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatchedManager {
    /// The key of the issuer of its certificate.
    issuer: Option<Sha256>,
    /// True if the manager sent roots that do not follow from the trusted roots. Nothing else is accepted
    /// from it then.
    is_rejected: bool,
    /// True after the first heartbeat. That one precedes the manager's bundle, and says nothing about its roots.
    has_greeted: bool,
}

pub(crate) struct CredentialTask {
    pub(crate) identity: SpiffeId,
    pub(crate) dir: IdentityDir,
    /// Once another process owns the directory, this one enforces what it receives and renews nothing.
    pub(crate) ownership: Ownership,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) api: Api,
    pub(crate) metrics: Metrics,
    pub(crate) clock: Clock,
    pub(crate) events: mpsc::Sender<CredentialEvent>,
    pub(crate) enforced: watch::Sender<Enforced>,
    pub(crate) state: watch::Sender<State>,
    pub(crate) stop: CancellationToken,
    /// Ends the watch stream.
    pub(crate) watch_stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) schedule: Schedule,
    pub(crate) disk: Disk,
    pub(crate) access: KnownRules,
    /// The files of the journal and of the receipts, which the watch task writes.
    pub(crate) journal: [KeptFile; 2],
    pub(crate) renewing: bool,
    pub(crate) waiters: Vec<oneshot::Sender<Result<(), RenewError>>>,
    /// The request that waits for an operator's approval.
    pub(crate) approval: Option<PendingApproval>,
    /// The source of tokens, if a rule admits the node.
    pub(crate) tokens: Option<OidcSource>,
    /// The token of a start with an expired certificate, until the node has a new one.
    pub(crate) unused_token: Option<JoinToken>,
    /// The time of the last contact with a manager.
    pub(crate) contact: UnixTime,
    pub(crate) stale: bool,
    pub(crate) staleness: Staleness,
    /// Closed while revocation data is stale, if that is the policy.
    pub(crate) gate: StaleGate,
    /// The manager at the other end of the watch stream.
    pub(crate) manager: WatchedManager,
    /// True from a rejection of roots until a manager sends trust that this node accepts. Meanwhile the node
    /// learns of no revocation, so an open stream does not count as contact.
    pub(crate) has_rejected_roots: bool,
    /// Why the watch stream is down, as last logged. None while it is up.
    pub(crate) watch_lost: Option<ErrorCode>,
}

impl CredentialTask {
    /// Handles events until `stop`.
    pub(crate) async fn run(mut self, inbox: mpsc::Receiver<CredentialEvent>) {
        let mut backlog = Backlog::new(inbox);
        let stop = self.stop.clone();
        self.update_metrics();
        self.follow_peers();
        loop {
            self.retry_disk().await;
            let until_rule_ends = self.access.maintain((self.clock)()).await;
            let pause = self.check_schedule().min(self.disk.pause()).min(until_rule_ends);
            tokio::select! {
                () = stop.cancelled() => break,
                () = tokio::time::sleep(pause) => {}
                event = backlog.recv() => {
                    let Some(mut event) = event else { break };
                    backlog.extend(&mut event, self.publisher.current().epoch()).await;
                    self.handle(event).await;
                }
            }
        }
        self.save_before_stop().await;
        for waiter in self.waiters {
            let _ = waiter.send(Err(RenewError::Ended));
        }
    }

    /// Starts a renewal if it is due. Returns the time until the next check.
    fn check_schedule(&mut self) -> Duration {
        let now = (self.clock)();
        let until_stale = self.check_staleness(now);
        let is_blocked = self.ownership.is_handed_over() || self.disk.blocks_renewal(now).is_some();
        if self.renewing || self.is_removed() || is_blocked {
            return until_stale;
        }
        match self.schedule.step(now, Instant::now()) {
            Step::Wait(pause) => pause.min(until_stale).max(PAUSE_MIN),
            Step::Renew => {
                self.begin_renewal();
                until_stale
            }
        }
    }

    /// Applies the staleness policy if the last contact with a manager is too long ago. Returns the time
    /// until the next check.
    fn check_staleness(&mut self, now: UnixTime) -> Duration {
        let left = self.contact.plus(self.staleness.after).secs_since(now);
        if left >= 0 || self.stale {
            let left = u64::try_from(left + 1).unwrap_or(CHECK_INTERVAL.as_secs());
            return Duration::from_secs(left).min(CHECK_INTERVAL);
        }
        self.stale = true;
        self.metrics.stale();
        let last_contact = self.contact;
        let stale_after = self.staleness.after;
        match self.staleness.then {
            OnStale::Open => tracing::warn!(%last_contact, %stale_after,
                "revocation data is stale: no contact with a manager; continuing with the last known \
                 revocations"),
            OnStale::Closed => {
                self.gate.close(last_contact);
                let cuts = self.publisher.trust_stale(last_contact);
                tracing::error!(code = %error_code::TRUST_STALE, %last_contact, %stale_after,
                    cut = cuts.len(),
                    "revocation data is stale: no contact with a manager; refusing all peers until one \
                     answers");
                self.state.send_modify(|state| state.closed = self.gate.check().err());
            }
        }
        CHECK_INTERVAL
    }

    /// Changes the staleness policy. If the data is stale by the new one, the alarm is raised again.
    fn set_staleness(&mut self, staleness: Staleness) {
        if staleness == self.staleness {
            return;
        }
        self.staleness = staleness;
        self.follow_peers();
        self.stale = false;
        let is_fresh = (self.clock)() <= self.contact.plus(staleness.after);
        if is_fresh {
            self.metrics.contact(self.contact);
        }
        if is_fresh || staleness.then == OnStale::Open {
            self.gate.open();
            self.state.send_modify(|state| state.closed = None);
        }
    }

    /// Sets how long a connection waits for the state of its peer's identity: at most as long as revocation
    /// data may age.
    fn follow_peers(&self) {
        self.publisher.follow_peers(Some(self.staleness.after));
    }

    fn begin_renewal(&mut self) {
        self.renewing = true;
        let Some(identity) = self.publisher.current().identity().cloned() else { return };
        let current = identity.leaf().public_key.clone();
        let renewal = renew::renew(
            self.api.clone(),
            self.dir.clone(),
            self.ownership.clone(),
            self.identity.clone(),
            current,
            self.tokens.clone(),
        );
        let recovery = Recovery {
            identity: self.identity.clone(),
            not_after: identity.leaf().not_after,
            bundle: self.publisher.current().bundle().clone(),
            last: self.approval.clone(),
            tokens: self.tokens.clone(),
            token: self.unused_token.clone(),
            api: self.api.clone(),
            dir: self.dir.clone(),
            ownership: self.ownership.clone(),
            enforced: self.enforced.clone(),
            clock: self.clock.clone(),
        };
        let events = self.events.clone();
        let publisher = self.publisher.clone();
        let enforced = self.enforced.subscribe();
        self.tasks.spawn(async move {
            let renewed = match renewal.await {
                Err(RenewError::Api(refused)) => recovery.run(refused).await,
                renewed => renewed,
            };
            if let Ok(renewed) = &renewed {
                renewed.wait_for_issuer(&publisher, enforced).await;
            }
            let _ = events.send(CredentialEvent::Renewed(Box::new(renewed))).await;
        });
    }

    async fn handle(&mut self, event: CredentialEvent) {
        match event {
            // Other events from a rejected manager do not count as contact with the cluster.
            CredentialEvent::Watch(event)
                if self.manager.is_rejected
                    && !matches!(event, WatchEvent::Opened(_) | WatchEvent::Closed { .. }) => {}
            CredentialEvent::Watch(WatchEvent::Opened(issuer)) => {
                self.manager = WatchedManager { issuer, ..WatchedManager::default() };
                self.record_contact();
                if !self.has_rejected_roots {
                    self.state.send_modify(|state| state.refused.accepted());
                }
                self.watch_lost = None;
                self.schedule.manager_answered();
                tracing::info!(epoch = %self.publisher.current().epoch(), "watching the managers");
            }
            CredentialEvent::Watch(WatchEvent::Heartbeat) if self.manager.has_greeted => {
                self.record_agreement();
                self.record_caught_up();
            }
            CredentialEvent::Watch(WatchEvent::Heartbeat) => {
                self.manager.has_greeted = true;
                self.record_contact();
            }
            CredentialEvent::Watch(WatchEvent::Managers(addresses)) => self.store_managers(&addresses).await,
            CredentialEvent::Watch(WatchEvent::Holders(holders)) => {
                self.record_contact();
                self.record_caught_up();
                for (cert, holder) in &holders {
                    // The registry logs the connections that are cut.
                    self.publisher.update_holder(*cert, holder);
                }
            }
            CredentialEvent::Watch(WatchEvent::Access(rules)) => {
                self.access.replace(rules, self.publisher.current().epoch(), (self.clock)()).await;
            }
            CredentialEvent::Watch(WatchEvent::Bundle(bundle)) => self.apply_bundle(*bundle).await,
            CredentialEvent::Watch(WatchEvent::Delta(delta)) => self.apply_delta(&delta).await,
            CredentialEvent::Watch(WatchEvent::Closed { error, pause, was_open }) => {
                self.handle_watch_end(&error, pause, was_open).await
            }
            CredentialEvent::TokenSource(source) => self.tokens = Some(source),
            CredentialEvent::Renewed(outcome) => self.finish_renewal(*outcome).await,
            CredentialEvent::Reconfigured(managers, staleness) => {
                if !managers.is_empty() {
                    self.api.configure(managers);
                }
                self.set_staleness(staleness);
            }
            CredentialEvent::ReloadRefused(why) => self.state.send_modify(|state| state.refused_reload = why),
            CredentialEvent::RenewNow(waiter) if self.is_removed() => {
                let _ = waiter.send(Err(RenewError::Removed));
            }
            CredentialEvent::RenewNow(waiter) => {
                if let Some(why) = self.disk.blocks_renewal((self.clock)()) {
                    let _ = waiter.send(Err(why));
                    return;
                }
                self.waiters.retain(|waiter| !waiter.is_closed());
                if self.waiters.len() < WAITERS_MAX {
                    self.waiters.push(waiter);
                }
                self.schedule.request();
            }
            CredentialEvent::DirectoryReturned => self.save_trust().await,
        }
    }

    /// Changes files on a blocking thread. None if another process owns the directory.
    async fn write<T: Send + 'static>(
        &self,
        write: impl FnOnce(&IdentityDir) -> Result<T, FileError> + Send + 'static,
    ) -> Option<Result<T, FileError>> {
        let dir = self.dir.clone();
        let ownership = self.ownership.clone();
        spawn_blocking(move || ownership.write(|| write(&dir))).await.ok().flatten()
    }

    pub(super) fn record_contact(&mut self) {
        if self.has_rejected_roots {
            return;
        }
        self.contact = (self.clock)();
        self.stale = false;
        self.metrics.contact(self.contact);
    }

    /// Uses the managers' addresses that a manager reported, and stores them for the next start.
    async fn store_managers(&mut self, addresses: &[String]) {
        self.record_contact();
        if !self.api.learn(addresses) {
            return;
        }
        let learned = self.api.learned();
        tracing::info!(managers = learned.join(", "), "the managers' addresses changed");
        if let Some(Err(error)) = self.write(move |dir| dir.keep_managers(&learned)).await {
            let why = error.explain();
            tracing::warn!(code = %why.code, %why, "cannot store the managers' addresses");
        }
    }

    async fn handle_watch_end(&mut self, error: &ApiError, pause: Duration, was_open: bool) {
        if error.says_revoked() || self.is_removed() {
            return self.handle_revoked().await;
        }
        if was_open && error.is_passing() {
            // The next attempt tells whether the managers are gone, or whether this node was revoked.
            tracing::info!(pause_secs = tenths(pause), "the connection to a manager ended; connecting again");
            return;
        }
        self.state.send_if_modified(|state| std::mem::take(&mut state.is_held));
        if !error.is_passing() {
            self.schedule.manager_answered();
        }
        // A node with a source of tokens joins again if its renewal is refused too.
        if error.refuses_certificate() && self.tokens.is_some() {
            self.schedule.request();
        }
        let diagnostic = self.explain_expired(RenewError::Api(error.clone())).explain();
        let why = readmission::refusal(error, &self.identity).unwrap_or(diagnostic);
        let pause = tenths(pause);
        let mut is_confirmed = false;
        self.state.send_modify(|state| is_confirmed = state.refused.record(error, &self.identity));
        if is_confirmed {
            tracing::error!(code = %why.code, %why, hint = why.hint,
                "the managers refuse this node until it joins again");
        }
        // Logged once, and again if the reason changes: managers that are back may report another.
        if self.watch_lost == Some(why.code) {
            tracing::debug!(code = %why.code, %why, pause_secs = pause, "still no connection to a manager");
        } else {
            self.watch_lost = Some(why.code);
            tracing::warn!(code = %why.code, %why, hint = why.hint, pause_secs = pause,
                "lost the connection to the managers; continuing with the last known trust");
        }
    }

    pub(super) async fn follow_directive(&mut self, directive: Directive) {
        match directive {
            Directive::RenewNow => {
                tracing::info!("a manager requested a renewal");
                self.schedule.request();
            }
            Directive::Removed => self.set_removed().await,
        }
    }

    /// Handles a manager's answer that the node is revoked. That manager may be a restored one, and this is the node's last call.
    async fn handle_revoked(&mut self) {
        if !self.is_removed() {
            let mut journal = Journal::load(self.journal.clone()).await;
            let credentials = self.publisher.credentials();
            self.stop
                .run_until_cancelled(
                    journal.give_back_without_certificate(&self.api.addresses(), &credentials),
                )
                .await;
        }
        self.set_removed().await;
    }

    /// Handles the node's removal from the cluster. The removal is stored, so that a restart uses a new
    /// token.
    async fn set_removed(&mut self) {
        if self.is_removed() {
            return;
        }
        let readmission = certus_client::readmission::readmission_hint(&self.identity);
        let why = removed_diagnostic().hint(format!("to enrol it again: {readmission}"));
        if let Some(identity) = self.publisher.current().identity().cloned() {
            let marked = self.write(move |dir| dir.mark_removed(identity.leaf())).await;
            if let Some(Err(error)) = marked {
                tracing::error!(why = %error.explain(), "cannot store that the node was removed");
            }
        }
        self.watch_stop.cancel();
        tracing::error!(code = %why.code, hint = why.hint, "{}", why.message);
        self.state.send_modify(|state| state.failed = Some(why));
        for waiter in self.waiters.drain(..) {
            let _ = waiter.send(Err(RenewError::Removed));
        }
    }

    fn is_removed(&self) -> bool {
        self.state.borrow().failed.is_some()
    }

    async fn finish_renewal(&mut self, outcome: Result<Renewed, RenewError>) {
        self.renewing = false;
        let outcome = match outcome {
            Ok(renewed) => self.install(renewed).await,
            Err(error) => Err(error),
        };
        let now = (self.clock)();
        self.schedule
            .set_awaits_manager(matches!(&outcome, Err(RenewError::Api(error)) if error.is_passing()));
        let outcome = outcome.map_err(|error| self.explain_expired(error));
        match &outcome {
            Ok(leaf) => {
                self.schedule = Schedule::of(leaf, jitter());
                self.approval = None;
                self.unused_token = None;
                self.metrics.renewed();
                self.update_metrics();
                // Kept connections were opened under the old certificate.
                self.api.redial();
                self.enforced.send_modify(|enforced| enforced.identity += 1);
                let serial = leaf.serial;
                let key = leaf.key_hash().short();
                tracing::info!(%serial, key, not_after = %leaf.not_after, due = %self.schedule.due(),
                    "renewed with a new key");
            }
            Err(RenewError::Api(error)) if error.says_revoked() => {
                self.metrics.renewal_failed();
                self.handle_revoked().await;
            }
            Err(error) => {
                self.metrics.renewal_failed();
                if error.explain().code == error_code::RENEWAL_BARRED {
                    self.store_refusal().await;
                }
                let pause = self.schedule.failed(now, Instant::now(), jitter());
                let pause = tenths(match error {
                    RenewError::NeedsApproval { pending, .. } => {
                        // A new code is logged, so that it can be found. Otherwise nothing has changed.
                        let is_new = self.approval.as_ref().is_none_or(|last| last.code != pending.code);
                        self.approval = Some(pending.clone());
                        self.schedule.retry_in(pending.again_in, Instant::now());
                        if !is_new {
                            return self.answer_waiters(outcome.map(drop));
                        }
                        pending.again_in
                    }
                    _ => pause,
                });
                self.log_failed_renewal(error, now, pause);
            }
        }
        self.answer_waiters(outcome.map(drop));
    }

    fn answer_waiters(&mut self, answer: Result<(), RenewError>) {
        for waiter in self.waiters.drain(..) {
            let _ = waiter.send(answer.clone());
        }
    }

    /// Stores that the managers refuse to renew the current certificate, so that a restart uses a token if it
    /// has one.
    async fn store_refusal(&self) {
        let Some(identity) = self.publisher.current().identity().cloned() else { return };
        if let Some(Err(error)) = self.write(move |dir| dir.mark_refused(identity.leaf())).await {
            tracing::debug!(why = %error.explain(), "cannot store the refusal");
        }
    }

    /// Replaces an API error by [`RenewError::Expired`] if the certificate has expired, unless the node was
    /// revoked.
    fn explain_expired(&self, error: RenewError) -> RenewError {
        let now = (self.clock)();
        let identity = self.publisher.current().identity().cloned();
        let ended = identity.map(|own| own.leaf().not_after).filter(|not_after| now > *not_after);
        match (error, ended) {
            (RenewError::Api(error), Some(not_after)) if !error.says_revoked() => {
                let id = self.identity.id.clone();
                let error = Box::new(error);
                RenewError::Expired { id, now, not_after, error }
            }
            (error, _) => error,
        }
    }

    fn log_failed_renewal(&self, error: &RenewError, now: UnixTime, pause: f64) {
        let why = error.explain();
        let failures = self.schedule.failures();
        let identity = self.publisher.current().identity().cloned();
        let not_after = identity.map_or(now, |identity| identity.leaf().not_after);
        let ends = not_after.relative_to(now);
        if matches!(error, RenewError::NeedsApproval { .. }) {
            tracing::error!(code = %why.code, %why, hint = why.hint, pause_secs = pause, "this node waits for approval");
        } else if let Some(expired) = readmission::expired(&self.identity, not_after, now) {
            if self.schedule.is_worth_logging() {
                tracing::error!(code = %expired.code, hint = expired.hint, failures, pause_secs = pause,
                    because = %why, "{}", expired.message);
            }
        } else if self.schedule.is_overdue(now) {
            tracing::warn!(code = %why.code, %why, hint = why.hint, failures, pause_secs = pause, ends,
                "renewal failed, and less than a third of the certificate's lifetime is left");
        } else {
            tracing::info!(code = %why.code, %why, hint = why.hint, failures, pause_secs = pause, ends,
                "renewal failed");
        }
    }

    /// Verifies, stores, then publishes the renewed credentials. A failure changes nothing.
    async fn install(&mut self, mut renewed: Renewed) -> Result<Certificate, RenewError> {
        // Its issuer may be newer than what this node trusts.
        if let Some(bundle) = renewed.bundle.take() {
            let sender = WatchedManager { issuer: renewed.manager_issuer, ..WatchedManager::default() };
            let watched = std::mem::replace(&mut self.manager, sender);
            self.apply_bundle(bundle).await;
            self.manager = watched;
        }
        let identity = Identity::new(&renewed.key, renewed.chain.clone()).map_err(RenewError::Identity)?;
        let identity = Arc::new(identity);
        if identity.id() != Some(&self.identity) {
            let came = identity.id().map_or("none".to_owned(), ToString::to_string);
            let expected = self.identity.clone();
            return Err(RenewError::AnotherIdentity { expected, came });
        }
        let bundle = self.publisher.current().bundle().clone();
        let snapshot = Snapshot::new(Some(identity.clone()), bundle);
        snapshot.check((self.clock)()).map_err(RenewError::NotTrusted)?;
        self.save(renewed, identity.leaf().clone()).await?;
        self.publisher.publish(snapshot).map_err(RenewError::NotTrusted)?;
        Ok(identity.leaf().clone())
    }

    /// Updates the metrics of trust and certificates.
    pub(super) fn update_metrics(&self) {
        let current = self.publisher.current();
        self.metrics.trust(current.epoch(), current.bundle().revocations().len());
        let Some(identity) = current.identity() else { return };
        let issuer = identity.chain().get(1).and_then(|der| Certificate::from_der(der).ok());
        let leaf = identity.leaf();
        let root = current.bundle().roots().iter().map(certus_pki::Root::not_after).max();
        let issuer = issuer.map_or(leaf.not_after, |issuer| issuer.not_after);
        self.metrics.certificates(leaf, issuer, root.unwrap_or(leaf.not_after));
    }
}

/// The shortest pause. A remaining time below one second is rounded to zero, which would cause a busy loop.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Rounds to tenths of a second, for log lines.
fn tenths(time: Duration) -> f64 {
    (time.as_secs_f64() * 10.0).round() / 10.0
}
