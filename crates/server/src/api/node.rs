//! The `Node` service: renewal, certificates for other programs, and the watch for changes.

mod former;
pub(super) mod journal;
mod refused;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use certus_ca::RenewRequest;
use certus_pki::{Feature, Features, Role, ServiceName};
use certus_server_core::issuing::admission::Proof;
use certus_wire::rpc::{Incoming, Outgoing};
use certus_wire::v1;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use tracing::{debug, info, warn};

use self::watcher::{Watcher, lost_contact, removed_manager};
use super::auth_layer::RefusedWorker;
use super::directory::Reporter;
use super::{Caller, caller_of, identity_of, peer_of, programs, refuse, too_old};
use crate::admit::{Application, admit, optional_id};
use crate::context::ManagerContext;

/// Updates queued for a slow node. When the queue is full, its watcher waits and then continues from the
/// table.
const UPDATES_QUEUED: usize = 16;

/// The timeout of a node's first report, which it sends as soon as it opens the stream.
const FIRST_REPORT: Duration = Duration::from_secs(10);

pub(crate) struct Node {
    pub(crate) context: Arc<ManagerContext>,
}

#[tonic::async_trait]
impl v1::node_server::Node for Node {
    async fn renew(&self, request: Request<v1::RenewRequest>) -> Result<Response<v1::Credentials>, Status> {
        let peer = peer_of(&request)?;
        let csr = certus_wire::csr_of(&request.get_ref().csr)?;
        let node = identity_of(&peer)?;
        let v1::RenewRequest { token, rule, .. } = request.get_ref();
        let state = &self.context.state;
        let is_by_rule = !token.is_empty() && state.read(|view| certus_ca::admission(view, &node))?.is_some();
        let (from, public_key) = (peer.peer.cert, csr.public_key);
        let renewed = if is_by_rule {
            let rule = optional_id("rule", rule)?;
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
            let renewed = self
                .context
                .issuance
                .renew(RenewRequest { node: node.clone(), from, public_key }, None)
                .await;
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
        certified.map(Response::new).map_err(refuse)
    }

    async fn metrics_targets(
        &self,
        request: Request<v1::MetricsTargetsRequest>,
    ) -> Result<Response<v1::MetricsTargetList>, Status> {
        Ok(Response::new(self.context.metrics_targets.list(&self.context.view, &caller_of(&request)?).await?))
    }

    async fn return_journal(
        &self,
        request: Request<v1::ReturnJournalRequest>,
    ) -> Result<Response<v1::ReturnJournalReply>, Status> {
        let node = caller_of(&request)?;
        let reply = journal::take_back(&self.context, node, request.into_inner()).await;
        reply.map(Response::new).map_err(refuse)
    }

    async fn watch(
        &self,
        request: Request<Incoming<v1::WatchReport>>,
    ) -> Result<Response<Outgoing<v1::WatchUpdate>>, Status> {
        let node = caller_of(&request)?;
        let peer = peer_of(&request)?;
        let address = request.extensions().get::<Caller>().map(|caller| caller.address);
        if self.context.removed.is_cancelled() {
            return Err(refuse(removed_manager()));
        }
        if let Some(since) = self.context.contact.lost_since() {
            return Err(refuse(lost_contact(since)));
        }
        let refused = request.extensions().get::<RefusedWorker>().cloned();
        let mut reports = request.into_inner();
        let first = tokio::time::timeout(FIRST_REPORT, reports.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no first report"))??;
        let first =
            first.ok_or_else(|| Status::invalid_argument("the stream ended before its first report"))?;
        if let Some(refused) = refused {
            return refused::answer(refused, &self.context, &first).await.map(Response::new);
        }
        if !Features::of_names(&first.understands).has_baseline() {
            let why = too_old("worker").hint("upgrade this worker: until then it learns of no revocation");
            address.inspect(|address| {
                self.context.rejected_nodes.rejected(&node, &why, *address, self.context.state.now())
            });
            return Err(refuse(&why));
        }
        let node_epoch = certus_wire::epoch(first.enforced.as_ref());

        let context = self.context.clone();
        let journal = journal::Sent::begin(&context, first.journal.as_ref()).await.map_err(refuse)?;
        let kept = journal::note_kept(&context, &node, &first.kept.unwrap_or_default());
        let kept = journal::left_to_record(&context, &node, kept).await;
        let issuer = peer.peer.cert.issuer;
        let stream = context.presence.arrived(&node, context.state.now(), node_epoch);
        context.presence.authenticated(&node, stream, &peer.peer, &first.version);
        // A restart of a worker with a full disk needs its previous certificate.
        let is_stored = first.gaps.as_ref().is_some_and(|gaps| gaps.unsaved_certificate.is_none());
        if is_stored && node.role == Role::Worker {
            former::end_in_background(context.clone(), node.clone(), peer.peer.cert);
        }
        context.presence.gaps_reported(&node, stream, first.gaps);
        let reachable = |port| context.metrics_targets.reachable(port, address.map(|address| address.ip()));
        if let Some(port) = first.metrics.and_then(reachable) {
            context.presence.metrics_reported(&node, stream, port);
        }
        let from = address.map(tracing::field::display);
        info!(%node, enforces = %node_epoch, from, "watch started");
        context.older_data.compare_epoch(&node, node_epoch);
        let report_request = match address {
            Some(address) => context.copies.opened(&node, stream, &first.installation, address),
            None => Arc::default(),
        };
        // A worker of 0.1.0 would take the rules for the end of the changes that it has missed.
        let gets_rules = node.role == Role::Worker
            && Features::of_names(&first.understands).contains(Feature::SafeDefaults);
        let services = Vec::from_iter(ServiceName::all_in(&peer.peer.sans).filter(|_| gets_rules));
        let (updates, receiver) = mpsc::channel(UPDATES_QUEUED);
        tokio::spawn(async move {
            let peer = &peer.peer;
            let watcher = Watcher {
                context: &context,
                node: &node,
                peer,
                stream,
                report_request,
                journal: Mutex::new(journal),
                access: (services, Mutex::new(None)),
                counts_calls: gets_rules,
                reporter: Reporter {
                    node: &node,
                    peer,
                    from: address.map(|address| address.ip()),
                    since: context.state.now(),
                },
                mailbox: Arc::default(),
                updates,
            };
            let Err(why) = watcher.run(node_epoch, kept, reports).await;
            let must_renew = context.issuance.is_ended(&issuer);
            context.presence.left(
                &node,
                stream,
                context.state.now(),
                must_renew.then_some(&context.identity),
            );
            context.reports.left(&node, stream, context.state.now());
            context.directory.left(&node.to_string(), stream, context.state.now());
            context.copies.closed(&node, stream);
            info!(%node, why, "watch ended");
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver).map(|update| *update))))
    }
}
