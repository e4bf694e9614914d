//! The watch stream of one node: sends it each change of trust, and records its reports.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use certus_ca::{Deltas, Successor, access};
use certus_pki::defaults::{HEARTBEAT, PROGRAMS_MAX};
use certus_pki::{
    CertId, Change, Diagnostic, Epoch, Explain, Features, KeptTrust, Peer, ServiceName, SpiffeId, error_code,
};
use certus_server_core::issuing::holders::is_live;
use certus_server_core::state::directory::Mailbox;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::rpc::Incoming;
use certus_wire::v1;
use certus_wire::v1::watch_update::Kind;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::StreamExt;
use tonic::Status;
use tracing::warn;

use super::journal;
use crate::api::auth_layer::{forged, is_on_record};
use crate::api::directory::Reporter;
use crate::api::refuse;
use crate::context::ManagerContext;

/// The reports of connections that are read between two heartbeats. A node sends one, and a few after a stall.
const TRAFFIC_REPORTS_MAX: u64 = 8;

/// After this many reports of services between two heartbeats, each further one is followed by a pause.
const SERVICE_REPORTS_MAX: u64 = 20;
const SERVICE_REPORT_PAUSE: Duration = Duration::from_millis(50);

/// A queued update. Boxed: a channel allocates 32 slots at once, of the size of its items.
type Update = Box<Result<v1::WatchUpdate, Status>>;

/// The stream of one node.
pub(super) struct Watcher<'a> {
    pub(super) context: &'a ManagerContext,
    pub(super) node: &'a SpiffeId,
    /// The certificate that the node authenticated with.
    pub(super) peer: &'a Peer,
    pub(super) stream: u64,
    /// Notified when the node has to report that it is alive.
    pub(super) report_request: Arc<Notify>,
    pub(super) journal: Mutex<journal::Sent>,
    /// The services whose access rules the node gets, and the version that it was last sent.
    pub(super) access: (Vec<ServiceName>, Mutex<Option<Epoch>>),
    /// False for a worker of 0.1.0.
    pub(super) counts_calls: bool,
    pub(super) reporter: Reporter<'a>,
    /// The changes of the services that the node calls.
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) updates: mpsc::Sender<Update>,
}

/// The state of one stream between its events.
#[derive(Default)]
struct Progress {
    /// The epoch of the last change that was sent.
    sent: Epoch,
    /// The withdrawals that the node has reported, and that could not be recorded yet.
    unrecorded: KeptTrust,
    /// The certificates that the node keeps for others.
    dependents: Vec<CertId>,
    /// The epoch at which the dependents were checked; `None` after a new report.
    checked: Option<Epoch>,
    /// The reports of connections since the last heartbeat.
    traffic_reports: u64,
    /// The same for its services.
    service_reports: u64,
    /// True if the node may lack a receipt.
    has_new_certs: bool,
}

enum Event {
    Revision,
    Managers,
    Report(Box<v1::WatchReport>),
    ReportRequested,
    Mail,
    Heartbeat,
}

/// The reason why a stream ended, for the log.
type Ended = &'static str;
const DISCONNECTED: Ended = "the node disconnected";
const STOPPING: Ended = "the manager is stopping";

impl Watcher<'_> {
    /// Sends changes and receives reports until either side closes the stream. `unrecorded` is left of the node's first report.
    ///
    /// Each node has this future for as long as it is connected, so large values are boxed.
    pub(super) async fn run(
        &self,
        sent: Epoch,
        unrecorded: KeptTrust,
        mut reports: Incoming<v1::WatchReport>,
    ) -> Result<!, Ended> {
        let context = self.context;
        let mut revision = context.state.replica.revision();
        let mut managers = context.managers.addresses.subscribe();
        self.send_features(sent).await.or(Err(DISCONNECTED))?;
        self.send_managers(&mut managers).await.or(Err(DISCONNECTED))?;
        let mut heartbeat = tokio::time::interval(Duration::from_secs(HEARTBEAT.secs().into()));
        heartbeat.tick().await;
        let mut progress = Progress { sent, unrecorded, has_new_certs: true, ..Progress::default() };
        loop {
            // Marked before the table is read, so that a commit in between starts another round.
            revision.mark_unchanged();
            self.send_changes(&mut progress).await?;
            let event = tokio::select! {
                changed = revision.changed() => changed.map(|()| Event::Revision).or(Err(STOPPING))?,
                changed = managers.changed() => changed.map(|()| Event::Managers).or(Err(STOPPING))?,
                report = reports.next() => {
                    let report = report.ok_or("the node closed the stream")?.or(Err("the connection broke"))?;
                    Event::Report(Box::new(report))
                }
                () = self.report_request.notified() => Event::ReportRequested,
                () = self.mailbox.has_mail.notified() => Event::Mail,
                _ = heartbeat.tick() => Event::Heartbeat,
                () = context.removed.cancelled() => return Err(self.end(&removed_manager(), "this manager was removed")),
                () = context.stopping.cancelled() => return Err(STOPPING),
            };
            match event {
                Event::Revision => context.fan_out.pacer.wait_turn().await,
                Event::Managers => {
                    context.fan_out.pacer.wait_turn().await;
                    self.send_managers(&mut managers).await.or(Err(DISCONNECTED))?;
                }
                Event::Report(report) => self.take_report(report, &mut progress).await?,
                Event::Mail => Box::pin(self.send_mail()).await.or(Err(DISCONNECTED))?,
                Event::ReportRequested => self.send_heartbeat(progress.sent, true).await?,
                Event::Heartbeat => {
                    (progress.traffic_reports, progress.service_reports) = (0, 0);
                    // This manager may have lagged.
                    progress.has_new_certs = true;
                    if let Some(since) = context.contact.lost_since() {
                        return Err(
                            self.end(&lost_contact(since), "this manager has lost contact with the others")
                        );
                    }
                    self.send_heartbeat(progress.sent, false).await?;
                }
            }
        }
    }

    /// Sends the changes, renewals and receipts that the node lacks.
    async fn send_changes(&self, progress: &mut Progress) -> Result<(), Ended> {
        progress.sent = self.catch_up(progress.sent).await.map_err(|error| match error {
            WatchError::Disconnected => DISCONNECTED,
            WatchError::Forged => self.end(
                &forged(self.node, self.peer),
                "its intermediate CA is distrusted, and its certificate is not in the database",
            ),
            WatchError::StateError(error) => self.end(&error.explain(), "the store could not be read"),
        })?;
        if progress.checked != Some(progress.sent) && !progress.dependents.is_empty() {
            match self.send_renewals(&progress.dependents).await {
                Ok(()) => progress.checked = Some(progress.sent),
                Err(WatchError::Disconnected) => return Err(DISCONNECTED),
                // They are checked again at the next heartbeat.
                Err(WatchError::Forged | WatchError::StateError(_)) => {}
            }
        }
        if take(&mut progress.has_new_certs) {
            let certs = [&[self.peer.cert], &progress.dependents[..]].concat();
            self.send_journal(&certs).await.or(Err(DISCONNECTED))?;
        }
        progress.unrecorded =
            journal::left_to_record(self.context, self.node, take(&mut progress.unrecorded)).await;
        Ok(())
    }

    /// Records a report, and answers its questions.
    async fn take_report(
        &self,
        mut report: Box<v1::WatchReport>,
        progress: &mut Progress,
    ) -> Result<(), Ended> {
        let Watcher { context, node, stream, .. } = *self;
        // First, because the epoch ends the wait of a command, and of a request for CRLs.
        if let Some(kept) = &report.kept {
            let kept = journal::note_kept(context, node, kept);
            progress.unrecorded = journal::left_to_record(context, node, kept).await;
        }
        context.presence.gaps_reported(node, stream, report.gaps.take());
        context.presence.reported(node, stream, certus_wire::epoch(report.enforced.as_ref()), report.cut);
        if let Some(report) = report.dependents.take() {
            let certs = report.certs.iter().take(2 * PROGRAMS_MAX);
            progress.dependents = certs.filter_map(|cert| certus_wire::cert_id(Some(cert)).ok()).collect();
            progress.checked = None;
            progress.has_new_certs = true;
            context.presence.dependents_reported(node, stream, report);
        }
        if let Some(services) = report.services.take() {
            context.directory.record(stream, &self.mailbox, self.reporter.complete(context, services));
            progress.service_reports += 1;
            // Each report may wake all callers of a service.
            if progress.service_reports > SERVICE_REPORTS_MAX {
                tokio::time::sleep(SERVICE_REPORT_PAUSE).await;
            }
        }
        if let Some(mut traffic) = report.traffic.take() {
            progress.traffic_reports += 1;
            if progress.traffic_reports <= TRAFFIC_REPORTS_MAX {
                if !self.counts_calls && (traffic.off || traffic.endpoints.iter().any(|one| !one.dialed)) {
                    context.access_log.record_gap(&node.id, context.state.now());
                }
                let is_member = |service: &str| self.access.0.iter().any(|own| own.as_str() == service);
                traffic
                    .endpoints
                    .retain(|one| certus_wire::traffic::ssh_service_of(one).is_none_or(is_member));
                context.reports.record(node, stream, traffic, context.state.now());
            }
        }
        if self.counts_calls && !report.calls.is_empty() {
            let services = Vec::from_iter(self.access.0.iter().map(ServiceName::as_str));
            context.access_log.record(&node.id, &services, take(&mut report.calls), context.state.now());
        }
        context.copies.sign_of_life(node, stream);
        match self.send_holders(&report.holders).await {
            Err(WatchError::Disconnected) => Err(DISCONNECTED),
            // After another error, the node repeats its request.
            Ok(()) | Err(WatchError::Forged | WatchError::StateError(_)) => Ok(()),
        }
    }

    /// Sends an operator's drain, and the replicas of each service that has changed.
    async fn send_mail(&self) -> Result<(), WatchError> {
        if let Some(request) = self.mailbox.take_drain() {
            self.send(Kind::Drain(request)).await?;
        }
        // One at a time, so that a revocation never waits behind them.
        if let Some(service) = self.mailbox.next_change() {
            self.mailbox.has_mail.notify_one();
            self.context.fan_out.pacer.wait_turn().await;
            self.send(Kind::Replicas(self.context.directory.listing(service))).await?;
        }
        Ok(())
    }

    /// Queues the error that ends the stream, and returns `why`.
    fn end(&self, error: &Diagnostic, why: Ended) -> Ended {
        let _ = self.updates.try_send(Box::new(Err(refuse(error))));
        why
    }

    /// Sends every change after `sent`; returns the epoch that the node then has.
    async fn catch_up(&self, mut sent: Epoch) -> Result<Epoch, WatchError> {
        // Also checked here, not only for each change: the caller states itself which epoch it has.
        if self.context.publisher.current().bundle().has_distrusted(&self.peer.cert.issuer) {
            self.require_record()?;
        }
        loop {
            let deltas = self.context.state.read(|view| self.context.fan_out.deltas_since(view, sent));
            let deltas = deltas.map_err(WatchError::StateError)?;
            // Read after the deltas and sent before them: a node that reports an epoch enforces the rules until then.
            if !matches!(&*deltas, Deltas::UpToDate) || self.access.1.lock().is_none() {
                self.send_access().await?;
            }
            // A node that reports an epoch has stored the withdrawals until then.
            if !matches!(&*deltas, Deltas::UpToDate) {
                self.send_journal(&[]).await?;
            }
            match &*deltas {
                Deltas::UpToDate => return Ok(sent),
                Deltas::Changed(deltas) => {
                    for delta in deltas {
                        if delta.changes.contains(&Change::IssuerRemoved(self.peer.cert.issuer)) {
                            self.require_record()?;
                        }
                        sent = delta.epoch;
                        let mut message = v1::Delta::from(delta);
                        let mut changes = delta.changes.iter();
                        message
                            .changes
                            .retain(|_| changes.next().is_some_and(|change| concerns(change, self.node)));
                        self.send(Kind::Delta(message)).await?;
                    }
                }
                Deltas::TooOld => {
                    let bundle = self
                        .context
                        .fan_out
                        .bundle(&self.context.state)
                        .await
                        .map_err(WatchError::StateError)?;
                    let Some(bundle) = &*bundle else { return Ok(sent) };
                    if bundle.has_distrusted(&self.peer.cert.issuer) {
                        self.require_record()?;
                    }
                    sent = bundle.epoch();
                    self.send(Kind::Bundle(certus_wire::bundle_to_wire(bundle))).await?;
                }
            }
        }
    }

    /// Sends the access rules of the node's services, if they may be new to it.
    async fn send_access(&self) -> Result<(), WatchError> {
        let (services, sent) = &self.access;
        if services.is_empty() {
            return Ok(());
        }
        let message = self.context.state.read(|view| {
            let version = access::version(view)?;
            if sent.lock().replace(version) == Some(version) || access::is_withheld(view)? {
                return Ok(None);
            }
            let rules =
                access::enforced(view, services)?.iter().map(certus_wire::access::rule_to_wire).collect();
            // Before the first rule, this replaces any rules that a compromised manager has sent.
            let version = if version == Epoch::default() { certus_ca::epoch(view)? } else { version };
            Ok(Some(v1::AccessRules { rules, version: Some(certus_wire::epoch_to_wire(version)) }))
        });
        let sending = match message.map_err(WatchError::StateError)? {
            Some(rules) => self.send(Kind::Access(rules)),
            None => return Ok(()),
        };
        sending.await
    }

    /// Sends the new entries of the journal, and the receipts for `certs`. A failure must not hold up a revocation.
    async fn send_journal(&self, certs: &[CertId]) -> Result<(), WatchError> {
        let next = || self.journal.lock().next(self.context, self.node, certs);
        let sending = match next()
            .inspect_err(|why| warn!(node = %self.node, %why, "the revocation journal was not sent"))
        {
            Ok(Some(update)) => self.send(Kind::Journal(update)),
            Ok(None) | Err(_) => return Ok(()),
        };
        sending.await
    }

    /// Fails unless the node's certificate is on record, as is required if its issuer is distrusted. The
    /// connection itself stays open, so that the node can renew.
    fn require_record(&self) -> Result<(), WatchError> {
        let known = self.context.state.read(|view| is_on_record(view, self.peer));
        if known.map_err(WatchError::StateError)? { Ok(()) } else { Err(WatchError::Forged) }
    }

    /// Sends this manager's features, before any other update.
    async fn send_features(&self, sent: Epoch) -> Result<(), WatchError> {
        self.queue(v1::WatchUpdate { understands: Features::own_names(), ..self.heartbeat(sent) }).await
    }

    /// Tells the node who now holds the certificates that its peers presented. Any node may ask about any
    /// certificate: certificates are not secret.
    async fn send_holders(&self, requested: &[v1::CertId]) -> Result<(), WatchError> {
        if requested.is_empty() {
            return Ok(());
        }
        let requested = requested.iter().take(certus_wire::HOLDERS_AT_ONCE);
        let requested: Vec<CertId> =
            requested.filter_map(|cert| certus_wire::cert_id(Some(cert)).ok()).collect();
        let mut holders = self.context.issuance.holders(&requested).map_err(WatchError::StateError)?;
        // A holder may appear not to have renewed because this manager lags, or was restored. Without an answer, the node waits.
        let now = self.context.state.now();
        if holders.iter().any(|(_, holder)| !is_live(holder, now)) {
            if self.catch_up_with_leader().await {
                holders = self.context.issuance.holders(&requested).map_err(WatchError::StateError)?;
                let restore = self.context.state.read(|view| certus_ca::journal::last_restore(view));
                if restore.map_err(WatchError::StateError)?.is_some_and(|restore| restore.is_pending) {
                    holders.retain(|(_, holder)| {
                        is_live(holder, now) || matches!(holder, Successor::Revoked { .. })
                    });
                }
            } else {
                holders.retain(|(_, holder)| is_live(holder, now));
            }
        }
        // If an issuer cannot be read, the node asks about that certificate again.
        let holders = holders.into_iter().filter_map(|(cert, holder)| {
            self.context.issuance.holder_to_wire(cert, holder, &self.context.trust).ok()
        });
        self.send(Kind::Holders(v1::Holders { holders: holders.collect() })).await
    }

    /// Tells a worker which of the certificates that it keeps for others it should renew now.
    async fn send_renewals(&self, kept: &[CertId]) -> Result<(), WatchError> {
        let state = &self.context.state;
        let due = || {
            let due = state.read(|view| certus_ca::dependents_to_renew(view, self.node, kept, state.now()));
            due.map_err(WatchError::StateError)
        };
        if due()?.is_empty() {
            return Ok(());
        }
        // A certificate may be missing here only because this manager lags.
        if !self.catch_up_with_leader().await {
            return Err(WatchError::StateError(StateError::Behind));
        }
        let certs = due()?.into_iter().map(certus_wire::cert_id_to_wire).collect();
        self.send(Kind::Renew(v1::CertIds { certs })).await
    }

    /// Calls the leader. The future is boxed, because it is large and would be part of every watcher's task.
    async fn catch_up_with_leader(&self) -> bool {
        Box::pin(self.context.state.catch_up()).await
    }

    /// Sends the managers' addresses, if they are known.
    async fn send_managers(&self, managers: &mut watch::Receiver<Vec<String>>) -> Result<(), WatchError> {
        let addresses = managers.borrow_and_update().clone();
        match addresses.is_empty() {
            true => Ok(()),
            false => self.send(Kind::Managers(v1::Managers { addresses })).await,
        }
    }

    fn update(&self, kind: Kind) -> v1::WatchUpdate {
        let now = self.context.state.now().secs();
        v1::WatchUpdate { kind: Some(kind), now, ..v1::WatchUpdate::default() }
    }

    fn heartbeat(&self, sent: Epoch) -> v1::WatchUpdate {
        self.update(Kind::Heartbeat(certus_wire::epoch_to_wire(sent)))
    }

    /// Sends a heartbeat. With `report`, the node has to answer.
    async fn send_heartbeat(&self, sent: Epoch, report: bool) -> Result<(), Ended> {
        self.send_journal(&[]).await.or(Err(DISCONNECTED))?;
        let complete_at = self.journal.lock().complete_at;
        self.queue(v1::WatchUpdate { report, complete_at, ..self.heartbeat(sent) })
            .await
            .or(Err(DISCONNECTED))
    }

    fn send(&self, kind: Kind) -> impl Future<Output = Result<(), WatchError>> {
        self.queue(self.update(kind))
    }

    /// Queues an update. The future holds only its box.
    fn queue(&self, update: v1::WatchUpdate) -> impl Future<Output = Result<(), WatchError>> {
        let update = Box::new(Ok(update));
        async move { self.updates.send(update).await.map_err(|_| WatchError::Disconnected) }
    }
}

enum WatchError {
    Disconnected,
    /// The node's certificate was forged with the key of a distrusted issuer.
    Forged,
    StateError(StateError),
}

/// Returns the error of a manager that may be partitioned, or removed without knowing it: its data may be
/// outdated.
pub(super) fn lost_contact(since: Duration) -> Diagnostic {
    Diagnostic::new(error_code::UNAVAILABLE, "this manager has lost contact with the other managers")
        .fact("since", format!("{} s", since.as_secs()))
        .hint("connect to another manager")
}

/// Returns the error of a manager that was removed. The code is not `REVOKED`: a node would conclude that it
/// is revoked itself.
pub(super) fn removed_manager() -> Diagnostic {
    Diagnostic::new(error_code::UNAVAILABLE, "this manager was removed from the cluster")
        .hint("connect to another manager")
}

/// Returns true if `node` receives `change`: every node receives changes of trust, only its addressee a
/// directive.
fn concerns(change: &Change, node: &SpiffeId) -> bool {
    match change {
        Change::Direct { node: to, .. } => to == node,
        Change::Revoked(_)
        | Change::IssuerAdded(_)
        | Change::IssuerRemoved(_)
        | Change::RootsReplaced(_)
        | Change::AdoptedRoots(_) => true,
    }
}
