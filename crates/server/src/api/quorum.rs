//! The `Quorum` service, which managers call: Raft messages, commands forwarded to the leader, and the state
//! of the nodes that are connected to each manager.

use std::sync::Arc;

use certus_ca::Command;
use certus_raft::limits::BATCH_COMMANDS;
use certus_raft::{ProposeError, sender_of};
use certus_server_core::keys::tokens::keys_on_record;
use certus_server_core::state::requester::{self, Requester};
use certus_wire::rpc::{Incoming, Outgoing};
use certus_wire::v1;
use certus_wire::v1::proposed::Kind;
use futures_util::StreamExt;
use futures_util::future::join_all;
use tonic::{Request, Response, Status};

use super::auth_layer::unconfirmed;
use super::raft_sender::{is_newer_than_state, may_send_as};
use super::{Caller, caller_of, enforcement, refuse};
use crate::context::ManagerContext;
use crate::life_cycle::{clock, trials};
use crate::managers::register::RegistrationRequest;

pub(crate) struct Quorum {
    pub(crate) context: Arc<ManagerContext>,
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::quorum_server::Quorum for Quorum {
    async fn replicate(&self, request: Request<v1::ReplicaMessage>) -> Answer<v1::ReplicaMessage> {
        self.check_sender(&request, &request.get_ref().body)?;
        let answered = self.context.state.replica.answer(&request.get_ref().body).await;
        let body = answered.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(v1::ReplicaMessage { body }))
    }

    async fn snapshot(&self, request: Request<Incoming<v1::ReplicaMessage>>) -> Answer<v1::ReplicaMessage> {
        let refused = |error: &dyn std::error::Error| Status::failed_precondition(error.to_string());
        let caller = request.extensions().get::<Caller>().cloned();
        let mut parts = request.into_inner();
        let header = parts.message().await?;
        let header = header.ok_or_else(|| Status::invalid_argument("a snapshot without a header"))?;
        let mut authenticated = Request::new(());
        caller.map(|caller| authenticated.extensions_mut().insert(caller));
        self.check_sender(&authenticated, &header.body)?;
        let replica = &self.context.state.replica;
        let received = async {
            let mut receiving = replica.receive_snapshot(&header.body).map_err(|error| refused(&error))?;
            while let Some(part) = parts.message().await? {
                receiving.accept(&part.body).map_err(|error| refused(&error))?;
            }
            receiving.finish().await.map_err(|error| refused(&error))
        };
        let received: Result<Vec<u8>, Status> = received.await;
        self.context.metrics.snapshot_received(received.is_ok());
        Ok(Response::new(v1::ReplicaMessage { body: received? }))
    }

    async fn propose(&self, request: Request<v1::ProposeRequest>) -> Answer<v1::ProposeReply> {
        let node = caller_of(&request)?;
        let commands = request.into_inner().commands;
        if commands.len() > BATCH_COMMANDS {
            let message = format!("{} commands at once, at most {BATCH_COMMANDS}", commands.len());
            return Err(Status::invalid_argument(message));
        }
        // Only one manager moves at a time, so its new address arrives as a single command.
        if let [command] = &commands[..]
            && let Ok(Command::SetManagerAddress { node: moved, address }) =
                certus_ca::format::decode_command(command)
            && let Some(clients) = self.context.state.clients().filter(|_| moved == node)
        {
            clients.moved(&node, &address);
        }
        let proposed = commands.into_iter().map(|command| self.propose_one(command));
        let proposed = join_all(proposed).await;
        Ok(Response::new(v1::ProposeReply { proposed }))
    }

    async fn read_index(&self, request: Request<v1::ReadIndexRequest>) -> Answer<v1::ReadIndexReply> {
        if let Some(caller) = request.extensions().get::<Caller>() {
            let node = caller_of(&request)?;
            let now = self.context.state.now();
            self.context.copies.manager_called(&node, &request.get_ref().installation, caller.address, now);
        }
        match self.context.state.replica.read_index().await {
            Ok(index) => {
                let now = self.context.state.replica.confirmed_time().ok();
                Ok(Response::new(v1::ReadIndexReply { index, now }))
            }
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }

    async fn enlist(&self, request: Request<v1::EnlistRequest>) -> Answer<v1::EnlistReply> {
        let node = caller_of(&request)?;
        let request = request.into_inner();
        let csr = certus_wire::csr_of(&request.issuer_csr)?;
        // The log itself refuses the key of another issuer for nodes.
        let (state, key) = (&self.context.state, csr.public_key.hash());
        let is_of_other_kind = state.read(|view| {
            Ok(certus_ca::issuer(view, &key)?.is_none() && keys_on_record(view, state.now())?.contains(&key))
        });
        if is_of_other_kind? {
            let message = format!("another CA of the cluster has or had the key {}", key.short());
            return Err(refuse(certus_pki::Diagnostic::new(certus_pki::error_code::ALREADY_EXISTS, message)));
        }
        let registration = RegistrationRequest {
            node,
            address: request.address,
            issuer_key: csr.public_key,
            sealing_key: request.public_key,
            voter: request.voter,
            autolock: request.autolock,
            understands: request.understands,
        };
        let enlisted = self.context.registration.register(registration).await.map_err(refuse)?;
        Ok(Response::new(enlisted))
    }

    async fn keys(&self, request: Request<v1::KeysRequest>) -> Answer<v1::KeysReply> {
        let node = caller_of(&request)?;
        let sealed = self.context.registration.keys_for(&node, &request.get_ref().public_key);
        let (encapsulated, sealed) = sealed.map_err(refuse)?;
        Ok(Response::new(v1::KeysReply { encapsulated, sealed }))
    }

    async fn retire(&self, request: Request<v1::RetireRequest>) -> Answer<v1::RetireReply> {
        let request = request.get_ref();
        // The caller passes on what an operator requested from it.
        let operator = request.by.parse().ok().zip(request.from.parse().ok());
        let operator = operator.map(|(node, address)| Requester { node: Some(node), address });
        let retired = requester::serve(operator, self.context.removal.remove_if_leading(request)).await?;
        retired.map(Response::new).ok_or_else(|| Status::failed_precondition("this manager does not lead"))
    }

    async fn connected(&self, request: Request<v1::ConnectedRequest>) -> Answer<v1::ConnectedList> {
        let elsewhere = &request.get_ref().elsewhere;
        if !elsewhere.is_empty() {
            self.context.presence.arrived_at(&caller_of(&request)?, elsewhere);
            let connected = self.context.copies.watching_here_too(elsewhere).await;
            return Ok(Response::new(v1::ConnectedList { connected, ..v1::ConnectedList::default() }));
        }
        let connected = self.context.presence.connected();
        let refused = self.context.rejected_nodes.list(self.context.state.now());
        Ok(Response::new(v1::ConnectedList { connected, copied: self.context.copies.copied(), refused }))
    }

    async fn enforcement_here(
        &self,
        request: Request<v1::EnforcementRequest>,
    ) -> Answer<v1::EnforcementReply> {
        let answer = enforcement::local(&self.context, request.get_ref());
        super::unless_stopping(&self.context, answer).await.map(Response::new)
    }

    async fn stopping(&self, request: Request<v1::StoppingRequest>) -> Answer<v1::StoppingReply> {
        let manager = caller_of(&request)?;
        let nodes = request.get_ref().nodes.iter().filter_map(|node| node.parse().ok());
        self.context.presence.expect(&manager, nodes.collect());
        self.context.presence.manager_stopped(manager, self.context.state.now());
        Ok(Response::new(v1::StoppingReply {}))
    }

    async fn roll_call(&self, request: Request<v1::RollCallRequest>) -> Answer<v1::RollCallReply> {
        let context = &self.context;
        let v1::RollCallRequest { applied, try_health, accept_clock, ref operator } = *request.get_ref();
        let refuses_operator =
            operator.as_ref().map_or(Ok(false), |check| unconfirmed::refuses(context, check));
        let refuses_operator = refuses_operator.map_err(refuse)?;
        if accept_clock {
            // Its connection may be from the time when the clocks were ahead.
            let caller = request.extensions().get::<super::Caller>();
            let cannot_propose = caller.is_some_and(|caller| !caller.is_valid_now(context));
            clock::accept_for_manager(context, cannot_propose).await;
        }
        Ok(Response::new(v1::RollCallReply {
            opens_root: context.root_data_key.is_held_after(applied).await,
            heard: context.managers.last_contacts(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            autolock: Some(context.dir.autolock()),
            keys: Some(crate::life_cycle::key_places::report(context)),
            review_fault: context.admission.review_fault(),
            understands: certus_pki::Features::own_names(),
            health: try_health.then(|| trials::run(context).to_wire()),
            refuses_operator,
            metrics: context.metrics_targets.own(),
        }))
    }

    async fn use_root_key(&self, request: Request<v1::RootKeyRequest>) -> Answer<v1::RootKeyReply> {
        let caller = caller_of(&request)?;
        let reply = crate::root::token::answer(
            &self.context.managers,
            &self.context.dir,
            &caller,
            request.into_inner(),
        )
        .await;
        reply.map(Response::new).map_err(refuse)
    }

    async fn waiting(&self, request: Request<v1::WaitingRequest>) -> Answer<v1::WaitingList> {
        self.context.approval_queue.refuse(&request.get_ref().refuse);
        let waiting = crate::approvals::waiting_here(&self.context).await.map_err(refuse)?;
        Ok(Response::new(v1::WaitingList { waiting, ..Default::default() }))
    }

    async fn restored_here(&self, _request: Request<v1::RestoredRequest>) -> Answer<v1::Restored> {
        super::restored::here(&self.context).map(Response::new).map_err(refuse)
    }

    async fn flows_here(&self, request: Request<v1::ListFlowsRequest>) -> Answer<v1::FlowList> {
        Ok(Response::new(super::reports::flows_here(&self.context, request.get_ref())))
    }

    async fn listeners_here(&self, request: Request<v1::ListenersRequest>) -> Answer<v1::ListenerList> {
        Ok(Response::new(certus_raft::storage::blocking(|| {
            self.context.reports.listeners(request.get_ref())
        })))
    }

    async fn call_hours(&self, request: Request<v1::CallHoursRequest>) -> Answer<v1::CallHourList> {
        Ok(Response::new(certus_runtime::blocking(|| self.context.access_log.differing(request.get_ref()))))
    }

    async fn report_here(&self, request: Request<v1::GetNodeRequest>) -> Answer<v1::NodeReport> {
        let node = certus_wire::parsed("name", &request.get_ref().name)?;
        Ok(Response::new(self.context.reports.of(&node)))
    }

    async fn follow_directory(
        &self,
        _: Request<v1::FollowDirectoryRequest>,
    ) -> Answer<Outgoing<v1::DirectoryChanges>> {
        let changes = certus_server_core::state::directory::changes(self.context.directory.clone());
        Ok(Response::new(Box::pin(
            changes.take_until(self.context.stopping.clone().cancelled_owned()).map(Ok),
        )))
    }

    async fn drain_here(&self, request: Request<v1::DrainRequest>) -> Answer<v1::DrainReply> {
        Ok(Response::new(v1::DrainReply { is_sent: self.context.directory.drain(request.get_ref()) }))
    }

    async fn outbox(&self, _request: Request<v1::OutboxRequest>) -> Answer<v1::WebhookOutbox> {
        Ok(Response::new(self.context.webhook.outbox.lock().clone()))
    }

    async fn read_segment(&self, request: Request<v1::ReadSegmentRequest>) -> Answer<v1::ReadSegmentReply> {
        let encoded = crate::archive::send(&self.context, request.get_ref().number).map_err(refuse)?;
        Ok(Response::new(v1::ReadSegmentReply { encoded }))
    }

    async fn redeem(&self, request: Request<v1::RedeemRequest>) -> Answer<v1::RedeemReply> {
        let acme = self.context.acme.get().and_then(Option::as_ref);
        let accepted = acme.is_some_and(|acme| acme.redeem(&request.get_ref().nonce));
        Ok(Response::new(v1::RedeemReply { accepted }))
    }
}

impl Quorum {
    /// Checks that a Raft message names the calling manager as its sender.
    fn check_sender<T>(&self, request: &Request<T>, message: &[u8]) -> Result<(), Status> {
        let node = caller_of(request)?;
        let sender = sender_of(message).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let peer = request.extensions().get::<Caller>().and_then(|caller| caller.peer.as_ref());
        let read = self.context.state.read(|view| {
            let newer = peer.map(|peer| is_newer_than_state(view, &peer.peer)).transpose()?;
            Ok((certus_ca::all_managers(view)?, newer.unwrap_or_default()))
        });
        let (managers, newer) = read?;
        may_send_as(&managers, &node, sender, newer).map_err(Status::permission_denied)
    }

    async fn propose_one(&self, command: Vec<u8>) -> v1::Proposed {
        let kind = match self.commit(command).await {
            Ok(committed) => Kind::Committed(committed),
            Err(kind) => kind,
        };
        v1::Proposed { kind: Some(kind) }
    }

    async fn commit(&self, command: Vec<u8>) -> Result<v1::Committed, Kind> {
        // A command that this version cannot decode must not enter the log: it would stop every replica.
        let read = certus_ca::format::decode_logged(&command);
        read.map_err(|error| Kind::Failed(format!("the command cannot be read: {error}")))?;
        match self.context.state.replica.propose_encoded(command).await {
            Ok(committed) => Ok(v1::Committed {
                outcome: certus_ca::format::encode_outcome(&committed.reply),
                index: committed.index,
            }),
            Err(ProposeError::NotLeading { leader }) => {
                let clients = self.context.state.clients();
                let address = leader.zip(clients).and_then(|(leader, clients)| clients.address(leader));
                Err(Kind::NotLeading(v1::NotLeading { leader, address: address.unwrap_or_default() }))
            }
            Err(
                error @ (ProposeError::TooLarge { .. }
                | ProposeError::ClockError { .. }
                | ProposeError::ClockJumped { .. }),
            ) => Err(Kind::Failed(error.to_string())),
            Err(error) => Err(Kind::Unknown(error.to_string())),
        }
    }
}
