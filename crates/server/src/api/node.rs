//! The `Node` service: renewal, certificates for other programs, and the watch for changes.

pub(super) mod journal;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use certus_ca::{Deltas, RenewRequest};
use certus_pki::defaults::{HEARTBEAT, PROGRAMS_MAX};
use certus_pki::{
    Bundle, CertId, Change, Diagnostic, Epoch, Feature, Features, KeptTrust, Peer, Role, SpiffeId, error_code,
};
use certus_wire::rpc::{Incoming, Outgoing};
use certus_wire::v1;
use certus_wire::v1::watch_update::Kind;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};
use tracing::{debug, info, warn};

use super::auth_layer::{forged, is_on_record};
use super::{Caller, caller_of, identity_of, peer_of, programs, refuse};
use crate::admit::{Application, admit, optional_id};
use crate::context::ManagerContext;
use crate::issuing::admission::Proof;
use crate::issuing::holders::is_live;
use crate::state::features::use_feature;
use crate::state::replicated_state::StateError;

/// Updates queued for a slow node. When the queue is full, its watcher waits and then continues from the
/// table.
const UPDATES_QUEUED: usize = 16;

/// The timeout of a node's first report, which it sends as soon as it opens the stream.
const FIRST_REPORT: Duration = Duration::from_secs(10);
/// The reports of connections that are read between two heartbeats. A node sends one, and a few after a stall.
const TRAFFIC_REPORTS_MAX: u64 = 8;

pub(crate) struct Node {
    pub(crate) context: Arc<ManagerContext>,
}

#[tonic::async_trait]
impl v1::node_server::Node for Node {
    async fn renew(&self, request: Request<v1::RenewRequest>) -> Result<Response<v1::Credentials>, Status> {
        let peer = peer_of(&request)?;
        let csr = certus_wire::csr_of(&request.get_ref().csr).map_err(|error| refuse(&error))?;
        let node = identity_of(&peer)?;
        if peer.peer.expired && node.role == Role::Worker {
            let used = use_feature(&self.context.managers, Feature::ClusterPolicy).await;
            used.map_err(|error| refuse(&error))?;
        }
        let v1::RenewRequest { token, rule, .. } = request.get_ref();
        let state = &self.context.state;
        let is_by_rule = !token.is_empty()
            && state
                .read(|view| certus_ca::admission(view, &node))
                .map_err(|error| refuse(&error))?
                .is_some();
        let (from, public_key) = (peer.peer.cert, csr.public_key);
        let renewed = if is_by_rule {
            let rule = optional_id("rule", rule).map_err(|error| refuse(&error))?;
            let application = Application {
                proof: Proof::of(token),
                role: node.role,
                rule,
                name: None,
                public_key,
                renews: Some((&node, from)),
            };
            admit(&self.context, application).await.map(|(_, chain)| chain).map_err(|why| (why, false))
        } else {
            let renewed =
                self.context.issuance.renew(RenewRequest { node: node.clone(), from, public_key }).await;
            renewed.map_err(|error| (certus_pki::Explain::explain(&error), error.is_by_copy()))
        };
        match renewed {
            Ok(chain) => {
                let chain = self.context.trust.current_chain(&chain);
                self.context.metrics.renewed();
                if node.role == Role::Worker {
                    self.context.presence.renewed(&node);
                }
                debug!(%node, from = %peer.peer.cert.serial, "certificate renewed");
                if peer.peer.expired {
                    let expired = peer.peer.not_after.relative_to(self.context.state.now());
                    warn!(%node, expired, "renewed an expired certificate");
                }
                // An expired node could not watch, so it may not know the issuer: send the bundle too.
                let bundle = peer.peer.expired.then(|| self.context.publisher.current().bundle().clone());
                let bundle = bundle.map(|bundle| certus_wire::bundle_to_wire(&bundle));
                Ok(Response::new(v1::Credentials { chain, bundle, managers: Vec::new() }))
            }
            Err((explanation, is_by_copy)) => {
                self.context.metrics.refused(explanation.code);
                if is_by_copy {
                    let hint = explanation.hint.as_deref();
                    warn!(%node, %explanation, hint, "renewal refused: a copy of this node has renewed");
                } else {
                    info!(%node, %explanation, "renewal refused");
                }
                Err(refuse(&explanation))
            }
        }
    }

    async fn certify(&self, request: Request<v1::CertifyRequest>) -> Result<Response<v1::Certified>, Status> {
        let peer = peer_of(&request)?;
        let certified =
            programs::certify(&self.context, request.get_ref(), identity_of(&peer)?, &peer.peer).await;
        certified.map(Response::new).map_err(|error| refuse(&error))
    }

    async fn return_journal(
        &self,
        request: Request<v1::ReturnJournalRequest>,
    ) -> Result<Response<v1::ReturnJournalReply>, Status> {
        let node = caller_of(&request)?;
        let reply = journal::take_back(&self.context, node, request.into_inner()).await;
        reply.map(Response::new).map_err(|error| refuse(&error))
    }

    async fn watch(
        &self,
        request: Request<Incoming<v1::WatchReport>>,
    ) -> Result<Response<Outgoing<v1::WatchUpdate>>, Status> {
        let node = caller_of(&request)?;
        let peer = peer_of(&request)?;
        let address = request.extensions().get::<Caller>().map(|caller| caller.address);
        if self.context.removed.is_cancelled() {
            return Err(refuse(&removed_manager()));
        }
        if let Some(since) = self.context.contact.lost_since() {
            return Err(refuse(&lost_contact(since)));
        }
        let mut reports = request.into_inner();
        let first = tokio::time::timeout(FIRST_REPORT, reports.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no first report"))??;
        let first =
            first.ok_or_else(|| Status::invalid_argument("the stream ended before its first report"))?;
        let node_epoch = certus_wire::epoch(first.enforced.as_ref());

        let context = self.context.clone();
        let journal =
            journal::Sent::begin(&context, first.journal.as_ref()).await.map_err(|why| refuse(&why))?;
        let kept = journal::note_kept(&context, &node, &first.kept.unwrap_or_default());
        let kept = journal::left_to_record(&context, &node, kept).await;
        let understands = Features::of_names(&first.understands);
        let stream = context.presence.arrived(&node, context.state.now(), node_epoch, &understands);
        context.presence.authenticated(&node, stream, &peer.peer);
        context.presence.gaps_reported(&node, stream, first.gaps);
        let from = address.map(tracing::field::display);
        info!(%node, enforces = %node_epoch, from, "watch started");
        context.older_data.compare_epoch(&node, node_epoch);
        let report_request = match address {
            Some(address) => context.copies.opened(&node, stream, &first.installation, address),
            None => Arc::default(),
        };
        let (updates, receiver) = mpsc::channel(UPDATES_QUEUED);
        tokio::spawn(async move {
            let peer = &peer.peer;
            let watcher = Watcher {
                context: &context,
                node: &node,
                peer,
                stream,
                report_request,
                understands,
                journal: Mutex::new(journal),
                updates,
            };
            let why = watcher.run(node_epoch, kept, reports).await;
            context.presence.left(&node, stream, context.state.now());
            context.reports.left(&node, stream, context.state.now());
            context.copies.closed(&node, stream);
            info!(%node, why, "watch ended");
        });
        Ok(Response::new(Box::pin(Updates(receiver))))
    }
}

/// A queued update. Boxed: a channel allocates 32 slots at once, of the size of its items.
type Update = Box<Result<v1::WatchUpdate, Status>>;

/// The stream of updates to a node.
pub(crate) struct Updates(mpsc::Receiver<Update>);

impl Stream for Updates {
    type Item = Result<v1::WatchUpdate, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|update| update.map(|update| *update))
    }
}

/// The stream of one node.
struct Watcher<'a> {
    context: &'a ManagerContext,
    node: &'a SpiffeId,
    /// The certificate that the node authenticated with.
    peer: &'a Peer,
    stream: u64,
    /// Notified when the node has to report that it is alive.
    report_request: Arc<Notify>,
    /// The features of the node: update kinds beyond those of the first version.
    understands: Features,
    journal: Mutex<journal::Sent>,
    updates: mpsc::Sender<Update>,
}

impl Watcher<'_> {
    /// Sends changes and receives reports until either side closes the stream; returns the reason. `unrecorded` is left of its first report.
    async fn run(
        &self,
        mut sent: Epoch,
        mut unrecorded: KeptTrust,
        mut reports: Incoming<v1::WatchReport>,
    ) -> &'static str {
        let mut revision = self.context.state.replica.revision();
        let mut managers = self.context.managers.addresses.subscribe();
        if self.send_features(sent).await.is_err() {
            return "the node disconnected";
        }
        if self.send_managers(&mut managers).await.is_err() {
            return "the node disconnected";
        }
        let mut heartbeat = tokio::time::interval(Duration::from_secs(HEARTBEAT.secs().into()));
        heartbeat.tick().await;
        let mut dependents = Vec::new();
        // The epoch at which the dependents were checked; `None` after a new report.
        let mut checked = None;
        let mut traffic_reports: u64 = 0;
        // True if the node may lack a receipt.
        let mut has_new_certs = true;
        loop {
            // Marked before the table is read, so that a commit in between starts another round.
            revision.mark_unchanged();
            match self.catch_up(sent).await {
                Ok(epoch) => sent = epoch,
                Err(WatchError::Disconnected) => return "the node disconnected",
                Err(WatchError::Forged) => {
                    let _ = self.updates.try_send(Box::new(Err(refuse(&forged(self.node, self.peer)))));
                    return "its issuer is distrusted, and its certificate is not on record";
                }
                Err(WatchError::StateError(error)) => {
                    let _ = self.updates.try_send(Box::new(Err(refuse(&error))));
                    return "the store could not be read";
                }
            }
            if checked != Some(sent) && !dependents.is_empty() {
                match self.send_renewals(&dependents).await {
                    Ok(()) => checked = Some(sent),
                    Err(WatchError::Disconnected) => return "the node disconnected",
                    // They are checked again at the next heartbeat.
                    Err(WatchError::Forged | WatchError::StateError(_)) => {}
                }
            }
            if std::mem::take(&mut has_new_certs) {
                let certs = [&[self.peer.cert], &dependents[..]].concat();
                if let Err(WatchError::Disconnected) = self.send_journal(&certs).await {
                    return "the node disconnected";
                }
            }
            unrecorded = journal::left_to_record(self.context, self.node, unrecorded).await;
            tokio::select! {
                changed = revision.changed() => {
                    if changed.is_err() {
                        return "the manager is stopping";
                    }
                    self.context.fan_out.wait_turn().await;
                }
                changed = managers.changed() => {
                    if changed.is_err() || self.send_managers(&mut managers).await.is_err() {
                        return "the node disconnected";
                    }
                }
                report = reports.next() => match report {
                    Some(Ok(report)) => {
                        let enforced = certus_wire::epoch(report.enforced.as_ref());
                        // First, because the epoch ends the wait of a command, and of a request for CRLs.
                        if let Some(kept) = &report.kept {
                            let kept = journal::note_kept(self.context, self.node, kept);
                            unrecorded = journal::left_to_record(self.context, self.node, kept).await;
                        }
                        self.context.presence.gaps_reported(self.node, self.stream, report.gaps);
                        self.context.presence.reported(self.node, self.stream, enforced, report.cut);
                        if let Some(report) = report.dependents {
                            let certs = report.certs.iter().take(2 * PROGRAMS_MAX);
                            dependents = certs.filter_map(|cert| certus_wire::cert_id(Some(cert)).ok()).collect();
                            (checked, has_new_certs) = (None, true);
                            self.context.presence.dependents_reported(self.node, self.stream, report);
                        }
                        if let Some(traffic) = report.traffic {
                            traffic_reports += 1;
                            if traffic_reports <= TRAFFIC_REPORTS_MAX {
                                self.context.reports.record(self.node, self.stream, traffic, self.context.state.now());
                            }
                        }
                        self.context.copies.sign_of_life(self.node, self.stream);
                        match self.send_holders(&report.holders).await {
                            Ok(()) => {}
                            Err(WatchError::Disconnected) => return "the node disconnected",
                            // The node repeats its request.
                            Err(WatchError::Forged | WatchError::StateError(_)) => {}
                        }
                    }
                    Some(Err(_)) => return "the connection broke",
                    None => return "the node closed the stream",
                },
                () = self.report_request.notified() => {
                    let alive = Kind::Heartbeat(certus_wire::epoch_to_wire(sent));
                    if self.send_with(alive, true).await.is_err() {
                        return "the node disconnected";
                    }
                }
                _ = heartbeat.tick() => {
                    // This manager may have lagged.
                    (traffic_reports, has_new_certs) = (0, true);
                    if let Some(since) = self.context.contact.lost_since() {
                        let _ = self.updates.try_send(Box::new(Err(refuse(&lost_contact(since)))));
                        return "this manager has lost contact with the others";
                    }
                    let alive = Kind::Heartbeat(certus_wire::epoch_to_wire(sent));
                    if self.send(alive).await.is_err() {
                        return "the node disconnected";
                    }
                }
                () = self.context.removed.cancelled() => {
                    let _ = self.updates.try_send(Box::new(Err(refuse(&removed_manager()))));
                    return "this manager was removed";
                }
                () = self.context.stopping.cancelled() => return "the manager is stopping",
            }
        }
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
                        message.changes.retain(|_| {
                            changes
                                .next()
                                .is_some_and(|change| concerns(change, self.node) && self.can_decode(change))
                        });
                        self.send(Kind::Delta(message)).await?;
                    }
                }
                Deltas::TooOld => {
                    let bundle =
                        self.context.state.scan(|view| certus_ca::bundle_at(view, self.context.state.now()));
                    let Some(bundle) = bundle.map_err(WatchError::StateError)? else { return Ok(sent) };
                    if bundle.has_distrusted(&self.peer.cert.issuer) {
                        self.require_record()?;
                    }
                    sent = bundle.epoch();
                    self.send(Kind::Bundle(self.compatible_bundle(&bundle)?)).await?;
                }
            }
        }
    }

    /// Sends the new entries of the journal, and the receipts for `certs`. A failure must not hold up a revocation.
    async fn send_journal(&self, certs: &[CertId]) -> Result<(), WatchError> {
        if !self.understands.contains(Feature::Journal) {
            return Ok(());
        }
        let next = self.journal.lock().next(self.context, self.node, certs);
        match next
            .inspect_err(|why| warn!(node = %self.node, %why, "the journal of withdrawals was not sent"))
        {
            Ok(Some(update)) => self.send(Kind::Journal(update)).await,
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Returns true if the node's version can decode `change`. A node closes the stream on an unknown change.
    fn can_decode(&self, change: &Change) -> bool {
        match change {
            Change::RootsReplaced(_) => self.understands.contains(Feature::RootRotation),
            Change::AdoptedRoots(_) => self.understands.contains(Feature::AdoptedCa),
            _ => true,
        }
    }

    /// Returns a bundle that this node can use. The first released version accepts only the root that the
    /// cluster had when the node joined. That root still works, because cross-certificates lead from it to
    /// the later ones.
    fn compatible_bundle(&self, bundle: &Bundle) -> Result<v1::Bundle, WatchError> {
        let mut message = certus_wire::bundle_to_wire(bundle);
        if !self.understands.contains(Feature::RootRotation) {
            let first = self.context.state.read(|view| {
                let first = certus_ca::root_rotation(view)?.and_then(|rotation| rotation.first);
                first.map_or(Ok(None), |first| certus_ca::root(view, &first))
            });
            if let Some(first) = first.map_err(WatchError::StateError)? {
                message.roots = vec![first.der];
                message.intermediates.clear();
            }
        }
        Ok(message)
    }

    /// Fails unless the node's certificate is on record, as is required if its issuer is distrusted. The
    /// connection itself stays open, so that the node can renew.
    fn require_record(&self) -> Result<(), WatchError> {
        let known = self.context.state.read(|view| is_on_record(view, self.peer));
        if known.map_err(WatchError::StateError)? { Ok(()) } else { Err(WatchError::Forged) }
    }

    /// Sends this manager's features to a node that has sent its own, before any other update.
    async fn send_features(&self, sent: Epoch) -> Result<(), WatchError> {
        if self.understands.is_empty() {
            return Ok(());
        }
        let mut update = self.update(Kind::Heartbeat(certus_wire::epoch_to_wire(sent)));
        update.understands = Features::own_names();
        self.updates.send(Box::new(Ok(update))).await.map_err(|_| WatchError::Disconnected)
    }

    /// Tells the node who now holds the certificates that its peers presented. Any node may ask about any
    /// certificate: certificates are not secret.
    async fn send_holders(&self, requested: &[v1::CertId]) -> Result<(), WatchError> {
        if requested.is_empty() || !self.understands.contains(Feature::Holders) {
            return Ok(());
        }
        let requested = requested.iter().take(certus_wire::HOLDERS_AT_ONCE);
        let requested: Vec<CertId> =
            requested.filter_map(|cert| certus_wire::cert_id(Some(cert)).ok()).collect();
        let mut holders = self.context.issuance.holders(&requested).map_err(WatchError::StateError)?;
        // A holder may appear not to have renewed because this manager lags.
        let now = self.context.state.now();
        if holders.iter().any(|(_, holder)| !is_live(holder, now)) {
            if self.context.state.catch_up().await {
                holders = self.context.issuance.holders(&requested).map_err(WatchError::StateError)?;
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
        if !state.catch_up().await {
            return Err(WatchError::StateError(StateError::Behind));
        }
        let certs = due()?.into_iter().map(certus_wire::cert_id_to_wire).collect();
        self.send(Kind::Renew(v1::CertIds { certs })).await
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

    async fn send(&self, kind: Kind) -> Result<(), WatchError> {
        self.send_with(kind, false).await
    }

    /// Sends an update, unless the node's version cannot decode it. With `report`, the node has to answer.
    async fn send_with(&self, kind: Kind, report: bool) -> Result<(), WatchError> {
        if required_feature(&kind).is_some_and(|feature| !self.understands.contains(feature)) {
            return Ok(());
        }
        let update = v1::WatchUpdate { report, ..self.update(kind) };
        self.updates.send(Box::new(Ok(update))).await.map_err(|_| WatchError::Disconnected)
    }
}

/// Returns the feature that a node needs to receive `kind`. A new kind names a feature, so that older nodes
/// never receive it. The same holds for a new kind of [`Change`] in [`concerns`]: an older node that cannot
/// decode a change closes the stream.
fn required_feature(kind: &Kind) -> Option<Feature> {
    match kind {
        Kind::Bundle(_) | Kind::Delta(_) | Kind::Heartbeat(_) | Kind::Managers(_) => None,
        Kind::Holders(_) => Some(Feature::Holders),
        Kind::Renew(_) => Some(Feature::OtherPrograms),
        Kind::Journal(_) => Some(Feature::Journal),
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
fn lost_contact(since: Duration) -> Diagnostic {
    Diagnostic::new(error_code::UNAVAILABLE, "this manager has lost contact with the other managers")
        .fact("since", format!("{} s", since.as_secs()))
        .hint("connect to another manager")
}

/// Returns the error of a manager that was removed. The code is not `REVOKED`: a node would conclude that it
/// is revoked itself.
fn removed_manager() -> Diagnostic {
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
