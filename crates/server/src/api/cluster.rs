//! The `Cluster` service: status, tokens, nodes, certificates and managers.

mod access;
mod adopted_lists;
pub(super) mod blocks;
mod events;
mod former;
mod join_tokens;
mod outlook;
mod outstanding;
mod remove;
mod revoke;
pub(super) mod rules;
mod safe_defaults;
mod settings;
mod status;
mod webhook;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use certus_ca::{Command, Reply};
use certus_client::view::gaps;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Directive, Epoch, Role, SpiffeId, error_code};
use certus_server_core::state::features::use_feature_of;
use certus_server_core::state::replicated_state::StateError;
use certus_server_public::crl::Supply;
use certus_wire::rpc::Incoming;
use certus_wire::v1::rotate_root_request::Step;
use certus_wire::{epoch_to_wire, v1};
use tonic::{Request, Response, Status};
use tracing::info;

use super::resolve_name::{self, Named};
use super::{caller_of, enforcement, peer_of, programs, refuse, reports, restored, services};
use crate::approvals;
use crate::context::ManagerContext;
use crate::managers::remove::revoke_compromised::Reporter;

/// The longest wait for committed changes to reach this manager's own credentials. That takes milliseconds.
const ADOPTED_WITHIN: Duration = Duration::from_secs(1);
/// How long a promotion waits until the manager votes. Clients wait ten seconds for a reply.
const VOTES_WITHIN: Duration = Duration::from_secs(3);

pub(crate) struct Cluster {
    pub(crate) context: Arc<ManagerContext>,
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Cluster {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Answer<v1::ClusterStatus> {
        let mut status = self.current_status().await?;
        if request.get_ref().with_programs_away {
            status.outstanding.get_or_insert_default().programs_away = Some(self.programs_away().await?);
        }
        Ok(Response::new(status))
    }

    async fn list_access(&self, request: Request<v1::ListAccessRequest>) -> Answer<v1::AccessList> {
        self.access_list(request.get_ref()).await.map(Response::new)
    }

    async fn plan(&self, request: Request<Incoming<v1::FilePart>>) -> Answer<v1::FilePlan> {
        let by = caller_of(&request)?;
        self.plan_file(request.into_inner(), &by).await.map(Response::new)
    }

    async fn apply(&self, request: Request<Incoming<v1::FilePart>>) -> Answer<v1::EventReply> {
        let by = caller_of(&request)?;
        self.apply_file(request.into_inner(), by).await.map(Response::new)
    }

    async fn list_calls(&self, request: Request<v1::ListCallsRequest>) -> Answer<v1::CallList> {
        self.calls(request.get_ref()).await.map(Response::new)
    }

    async fn grant_access(&self, request: Request<v1::GrantAccessRequest>) -> Answer<v1::GrantAccessReply> {
        self.change_grants(request.get_ref(), caller_of(&request)?).await.map(Response::new)
    }

    async fn list_targets(&self, request: Request<v1::ListTargetsRequest>) -> Answer<v1::TargetList> {
        self.targets(&request.get_ref().to, &super::peer_of(&request)?.peer).await.map(Response::new)
    }

    async fn list_flows(&self, request: Request<v1::ListFlowsRequest>) -> Answer<v1::FlowList> {
        let list = reports::flows(&self.context, request.get_ref()).await;
        list.map(Response::new).map_err(refuse)
    }

    async fn get_report(&self, request: Request<v1::GetNodeRequest>) -> Answer<v1::NodeReport> {
        self.catch_up_for(&request.get_ref().name).await?;
        let node = self.find_node(&request.get_ref().name)?;
        Ok(Response::new(self.with_current_rules(reports::of_node(&self.context, &node).await)?))
    }

    async fn list_services(&self, request: Request<v1::ListServicesRequest>) -> Answer<v1::ServiceList> {
        let v1::ListServicesRequest { service, node } = request.get_ref();
        if !node.is_empty() {
            self.catch_up_for(node).await?;
            return Ok(Response::new(super::directory::of_node(&self.context, &self.find_node(node)?)));
        }
        if !service.is_empty() {
            certus_wire::parsed::<certus_pki::ServiceName>("service", service)?;
        }
        Ok(Response::new(super::directory::list(&self.context, service)))
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Answer<v1::DrainReply> {
        let by = caller_of(&request)?;
        let mut request = request.get_ref().clone();
        request.node = self.find_node(&request.node)?.to_string();
        tracing::info!(node = request.node, %by, drained = request.drained, "an operator has changed whether a worker is drained");
        Ok(Response::new(super::directory::drain(&self.context, request).await))
    }

    async fn outlook(&self, request: Request<v1::OutlookRequest>) -> Answer<v1::OutlookReply> {
        let connected = self.context.view.connected_everywhere().await;
        let state = &self.context.state;
        let read = state.scan(|view| {
            outlook::read(view, &request.get_ref().ends, &connected, &self.context.expiries, state.now())
        });
        read.map(Response::new).map_err(refuse)
    }

    async fn set_webhook(&self, request: Request<v1::SetWebhookRequest>) -> Answer<v1::SetWebhookReply> {
        let by = caller_of(&request)?;
        self.change_webhook(request.into_inner(), by).await.map(Response::new)
    }

    async fn accept_clocks(
        &self,
        request: Request<v1::AcceptClocksRequest>,
    ) -> Answer<v1::AcceptClocksReply> {
        let accepted = crate::life_cycle::clock::accept(&self.context, &caller_of(&request)?).await;
        let crate::AcceptedClocks { now, set_back_from } = accepted.map_err(refuse)?;
        Ok(Response::new(v1::AcceptClocksReply { now, set_back_from }))
    }

    async fn end_step(&self, request: Request<v1::EndStepRequest>) -> Answer<v1::Checklist> {
        let by = caller_of(&request)?;
        self.end_named_step(request.into_inner(), by).await.map(Response::new)
    }

    async fn set_rule(&self, request: Request<v1::SetRuleRequest>) -> Answer<v1::AdmissionRule> {
        let by = caller_of(&request)?;
        self.add_rule(request.into_inner(), by).await.map(Response::new)
    }

    async fn list_rules(&self, request: Request<v1::ListRulesRequest>) -> Answer<v1::RuleList> {
        let issuer_faults =
            if request.get_ref().check_issuers { self.issuer_faults().await? } else { Vec::new() };
        Ok(Response::new(v1::RuleList { rules: self.rules().await?, knows_options: true, issuer_faults }))
    }

    async fn list_blocks(&self, request: Request<v1::ListRequest>) -> Answer<v1::BlockList> {
        self.blocks(request.get_ref()).map(Response::new)
    }

    async fn test_rules(&self, request: Request<v1::TestRulesRequest>) -> Answer<v1::RuleTest> {
        self.test_token(request.into_inner()).await.map(Response::new)
    }

    async fn list_audit(&self, request: Request<v1::ListAuditRequest>) -> Answer<v1::AuditList> {
        self.audit(request.get_ref()).map(Response::new).map_err(refuse)
    }

    async fn search_archive(&self, request: Request<v1::SearchArchiveRequest>) -> Answer<v1::ArchivedCerts> {
        self.search(request.get_ref()).map(Response::new).map_err(refuse)
    }

    async fn bundle(&self, _request: Request<v1::BundleRequest>) -> Answer<v1::Bundle> {
        // This manager adopts committed changes a moment later.
        let revision = *self.context.state.replica.revision().borrow();
        let mut credentials = self.context.publisher.credentials();
        let adopted = async {
            while credentials.current().epoch().revision < revision && credentials.changed().await {}
        };
        let _ = tokio::time::timeout(ADOPTED_WITHIN, adopted).await;
        Ok(Response::new(certus_wire::bundle_to_wire(credentials.current().bundle())))
    }

    async fn create_token(&self, request: Request<v1::CreateTokenRequest>) -> Answer<v1::CreateTokenReply> {
        let by = caller_of(&request)?;
        self.create_join_token(by, request.into_inner()).await.map(Response::new)
    }

    async fn create_service_token(
        &self,
        request: Request<v1::CreateServiceTokenRequest>,
    ) -> Answer<v1::ServiceToken> {
        let by = caller_of(&request)?;
        let created = services::create_token(&self.context, request.get_ref(), by).await;
        created.map(Response::new).map_err(refuse)
    }

    async fn list_accounts(&self, request: Request<v1::ListRequest>) -> Answer<v1::AccountList> {
        let listed = services::accounts(&self.context, request.get_ref());
        listed.map(Response::new).map_err(refuse)
    }

    async fn deactivate_account(
        &self,
        request: Request<v1::DeactivateAccountRequest>,
    ) -> Answer<v1::DeactivateAccountReply> {
        let by = caller_of(&request)?;
        let ended = services::deactivate(&self.context, &request.get_ref().id, by).await;
        ended.map(|()| Response::new(v1::DeactivateAccountReply {})).map_err(refuse)
    }

    async fn sign(&self, request: Request<v1::SignRequest>) -> Answer<v1::Certified> {
        let signed = programs::sign(&self.context, request.get_ref(), caller_of(&request)?).await;
        signed.map(Response::new).map_err(refuse)
    }

    async fn allow_workload(&self, request: Request<v1::WorkloadRequest>) -> Answer<v1::WorkloadList> {
        let by = caller_of(&request)?;
        self.allow(request.into_inner(), by).await.map(Response::new)
    }

    async fn forbid_workload(&self, request: Request<v1::WorkloadRequest>) -> Answer<v1::EventReply> {
        let mut reply = self.forbid(request.get_ref(), caller_of(&request)?).await?;
        super::reports::add_kept(&self.context, &reply.certs, &mut reply.effects).await;
        Ok(Response::new(reply))
    }

    async fn list_workloads(&self, request: Request<v1::ListWorkloadsRequest>) -> Answer<v1::WorkloadList> {
        self.workloads_with_failures(&request.get_ref().prefix).await.map(Response::new)
    }

    async fn list_tokens(&self, request: Request<v1::ListRequest>) -> Answer<v1::TokenList> {
        self.tokens(request.get_ref()).map(Response::new)
    }

    async fn revoke_token(&self, request: Request<v1::RevokeTokenRequest>) -> Answer<v1::RevokeTokenReply> {
        let by = caller_of(&request)?;
        let token = certus_wire::token_id(&request.get_ref().id)?;
        self.propose(&Command::RevokeToken { token, by }).await?;
        info!(%token, "token revoked");
        Ok(Response::new(v1::RevokeTokenReply {}))
    }

    async fn list_nodes(&self, request: Request<v1::ListNodesRequest>) -> Answer<v1::NodeList> {
        self.nodes(request.get_ref()).await.map(Response::new)
    }

    async fn get_node(&self, request: Request<v1::GetNodeRequest>) -> Answer<v1::NodeDetail> {
        self.catch_up_for(&request.get_ref().name).await?;
        self.node(&request.get_ref().name).await.map(Response::new)
    }

    async fn list_certs(&self, request: Request<v1::ListCertsRequest>) -> Answer<v1::CertList> {
        self.certs(request.get_ref().clone()).await.map(Response::new)
    }

    async fn get_cert(&self, request: Request<v1::GetCertRequest>) -> Answer<v1::CertList> {
        self.catch_up_for(&request.get_ref().name).await?;
        let list = self.cert(&request.get_ref().name)?;
        Ok(Response::new(self.with_faults(list).await))
    }

    async fn revoke(&self, request: Request<v1::RevokeRequest>) -> Answer<v1::RevokeReply> {
        let mut reply = self.revoke_named(request.get_ref(), caller_of(&request)?).await?;
        super::reports::add_kept(&self.context, &reply.certs, &mut reply.effects).await;
        Ok(Response::new(reply))
    }

    async fn revoke_former(&self, request: Request<v1::RevokeFormerRequest>) -> Answer<v1::RevokeReply> {
        let cert = peer_of(&request)?.peer.cert;
        self.revoke_former_certs(caller_of(&request)?, cert).await.map(Response::new)
    }

    async fn preview(&self, request: Request<v1::PreviewRequest>) -> Answer<v1::PreviewReply> {
        let by = caller_of(&request)?;
        let cert = peer_of(&request)?.peer.cert;
        let mut reply = self.effects_of(request.get_ref(), &Reporter { node: &by, cert }).await?;
        let cluster = self.context.identity.cluster.as_str();
        reply.effects.extend(reply.connections.iter().flat_map(|list| gaps::effects(list, cluster)));
        Ok(Response::new(reply))
    }

    async fn carry_out(&self, request: Request<v1::EventRequest>) -> Answer<v1::EventReply> {
        let mut reply = self.event(request.get_ref(), caller_of(&request)?).await?;
        super::reports::add_kept(&self.context, &reply.certs, &mut reply.effects).await;
        Ok(Response::new(reply))
    }

    async fn revocation_lists(
        &self,
        request: Request<v1::RevocationListsRequest>,
    ) -> Answer<v1::RevocationListSet> {
        let caller = caller_of(&request)?;
        restored::await_report(&self.context, &caller).await;
        let answer = self.context.revocation_lists.answer(request.get_ref(), caller.role);
        let answer = super::unless_stopping(&self.context, answer).await?;
        answer.map(Response::new).map_err(refuse)
    }

    async fn add_revocation_lists(
        &self,
        request: Request<Incoming<v1::RevocationListPart>>,
    ) -> Answer<v1::AddRevocationListsReply> {
        self.add_adopted_lists(request, Supply::Added).await.map(Response::new)
    }

    async fn return_revocation_lists(
        &self,
        request: Request<Incoming<v1::RevocationListPart>>,
    ) -> Answer<v1::AddRevocationListsReply> {
        self.add_adopted_lists(request, Supply::Returned).await.map(Response::new)
    }

    async fn enforcement(&self, request: Request<v1::EnforcementRequest>) -> Answer<v1::EnforcementReply> {
        let answer = enforcement::cluster_wide(&self.context, *request.get_ref());
        super::unless_stopping(&self.context, answer).await?.map(Response::new)
    }

    async fn rotate(&self, request: Request<v1::RotateRequest>) -> Answer<v1::RotateReply> {
        let by = caller_of(&request)?;
        let name = &request.get_ref().name;
        if let Named::Service(cert) = self.find(name)? {
            let requested = services::request_renewal(&self.context, &cert, name, by).await;
            requested.map_err(refuse)?;
            let node = cert.holder.parent().map(SpiffeId::to_string).unwrap_or_default();
            return Ok(Response::new(v1::RotateReply {
                service: Some(cert.name()),
                node,
                ..v1::RotateReply::default()
            }));
        }
        let node = self.find_node(name)?;
        let directive = Directive::RenewNow;
        let reply = self.propose(&Command::Direct { node: node.clone(), directive, by }).await?;
        let Reply::Directed { revision } = reply else { return Err(unexpected_reply()) };
        let epoch = self.epoch_at(revision);
        self.context.presence.committed(epoch);
        info!(%node, %epoch, "renewal directive recorded");
        let connected = match node.role {
            // A manager reads the directive from the log.
            Role::Manager => self
                .context
                .managers
                .poll()
                .await
                .is_ok_and(|poll| poll.away.iter().all(|away| away.node != node)),
            _ => self.context.view.connected_everywhere().await.contains_key(&node),
        };
        Ok(Response::new(v1::RotateReply {
            connected,
            node: node.to_string(),
            epoch: Some(epoch_to_wire(epoch)),
            service: None,
        }))
    }

    async fn rotate_root(&self, request: Request<v1::RotateRootRequest>) -> Answer<v1::RotateRootReply> {
        let by = caller_of(&request)?;
        if matches!(request.get_ref().step(), Step::Finish | Step::Undo) {
            // Wait for the last CRL of the root that ends.
            self.context.revocation_lists.settle().await;
        }
        let rotated = self.context.root_rotation.handle(request.into_inner(), by).await;
        rotated.map(Response::new).map_err(refuse)
    }

    async fn company_root(&self, request: Request<v1::CompanyRootRequest>) -> Answer<v1::CompanyRootReply> {
        let by = caller_of(&request)?;
        let reply = self.context.root_rotation.company_root(request.into_inner(), by).await;
        reply.map(Response::new).map_err(refuse)
    }

    async fn list_restored(&self, _request: Request<v1::RestoredRequest>) -> Answer<v1::Restored> {
        let context = &self.context;
        let (all, connected) =
            tokio::join!(restored::everywhere(context), context.view.connected_everywhere());
        let restore = restored::state(context, |node| connected.contains_key(node)).map_err(refuse)?;
        Ok(Response::new(v1::Restored { restore, ..all.map_err(refuse)? }))
    }

    async fn list_waiting(&self, request: Request<v1::ListWaitingRequest>) -> Answer<v1::WaitingList> {
        let list = approvals::list(&self.context, &caller_of(&request)?).await;
        list.map(Response::new).map_err(refuse)
    }

    async fn approve(&self, request: Request<v1::ApproveRequest>) -> Answer<v1::ApproveReply> {
        let by = caller_of(&request)?;
        let approved = approvals::approve(&self.context, request.get_ref(), by).await;
        approved.map(Response::new).map_err(refuse)
    }

    async fn set_policy(&self, request: Request<v1::Policy>) -> Answer<v1::Policy> {
        let by = caller_of(&request)?;
        self.change_policy(request.into_inner(), by).await.map(Response::new)
    }

    async fn set_settings(&self, request: Request<v1::SetSettingsRequest>) -> Answer<v1::Settings> {
        self.change_settings(request.get_ref(), caller_of(&request)?).await.map(Response::new)
    }

    async fn set_terms(&self, request: Request<v1::SetTermsRequest>) -> Answer<v1::Token> {
        self.change_terms(request.get_ref(), caller_of(&request)?).await.map(Response::new)
    }

    async fn set_grant(&self, request: Request<v1::SetGrantRequest>) -> Answer<v1::SetGrantReply> {
        let by = caller_of(&request)?;
        let (node, grant) = self.grant_change(request.get_ref())?;
        let (_, effects) =
            self.commit(Command::SetGrant { node: node.clone(), grant, by: by.clone() }).await?;
        info!(%node, %grant, %by, "the permission level of an operator was changed");
        Ok(Response::new(v1::SetGrantReply {
            node: node.to_string(),
            effects: crate::effects::to_wire(&effects),
        }))
    }

    async fn list_managers(&self, request: Request<v1::ListManagersRequest>) -> Answer<v1::ManagerList> {
        let mut managers = self.context.managers.status().await?;
        if request.get_ref().with_versions {
            self.context.managers.add_versions(&mut managers).await?;
        }
        let epoch = self.context.state.read(|view| certus_ca::epoch(view))?;
        Ok(Response::new(v1::ManagerList { managers, epoch: Some(epoch_to_wire(epoch)) }))
    }

    async fn promote_manager(
        &self,
        request: Request<v1::PromoteManagerRequest>,
    ) -> Answer<v1::PromoteManagerReply> {
        let by = caller_of(&request)?;
        let node = self.find_manager(&request.get_ref().name)?;
        let promoted = self.propose(&Command::Promote { node: node.clone(), by: by.clone() }).await?;
        let Reply::Promoted { member } = promoted else { return Err(unexpected_reply()) };
        info!(%node, %by, "manager promoted");
        // The Raft membership follows the record (`membership_sync`).
        let votes = self.context.state.replica.wait_votes(member, VOTES_WITHIN).await;
        Ok(Response::new(v1::PromoteManagerReply { node: node.to_string(), votes }))
    }

    async fn remove_manager(
        &self,
        request: Request<v1::RemoveManagerRequest>,
    ) -> Answer<v1::RemoveManagerReply> {
        let by = caller_of(&request)?;
        let cert = peer_of(&request)?.peer.cert;
        self.remove(request.get_ref(), &Reporter { node: &by, cert }).await.map(Response::new)
    }
}

impl Cluster {
    async fn propose(&self, command: &Command) -> Result<Reply, Status> {
        let proposed = async {
            // Without a known leader: fail at once if no majority is reachable.
            if !self.context.state.replica.has_leader() {
                self.context.managers.require_majority().await?;
            }
            use_feature_of(&self.context.managers, command).await?;
            self.context.state.propose(command).await
        };
        proposed.await.map_err(|error| self.refused(&error))
    }

    fn refused(&self, error: &StateError) -> Status {
        let explanation = certus_pki::Explain::explain(error);
        self.context.metrics.refused(explanation.code);
        info!(%explanation, "command refused");
        refuse(&explanation)
    }

    /// Fails if nothing is called `name` here and this manager cannot catch up: the others may know the name.
    async fn catch_up_for(&self, name: &str) -> Result<(), Status> {
        let state = &self.context.state;
        if state.may_lag() && self.find(name).is_err() && !state.catch_up().await {
            let message = format!("this manager does not know `{name}`, and has no quorum to ask");
            return Err(match self.context.managers.require_majority().await {
                Err(StateError::Explained(why)) => refuse(&Diagnostic { message, ..why }),
                _ => refuse(&StateError::Behind),
            });
        }
        Ok(())
    }

    pub(super) fn find(&self, name: &str) -> Result<Named, Status> {
        let found = self.context.state.read(|view| resolve_name::find(view, name));
        found?.map_err(refuse)
    }

    /// Finds the manager called `name`. A bare id means the manager, even if other nodes have the same id.
    fn find_manager(&self, name: &str) -> Result<SpiffeId, Status> {
        let whole = if name.contains('/') { name.to_owned() } else { format!("{}/{name}", Role::Manager) };
        self.find_node(&whole).map_err(|refused| {
            if certus_wire::status::from_status(&refused).code != error_code::UNKNOWN_NODE {
                return refused;
            }
            let diagnostic =
                Diagnostic::new(error_code::UNKNOWN_NODE, format!("no manager is called `{name}`"));
            let mut hint = "certus manager list shows the managers there are".to_owned();
            if self.was_restored().is_ok_and(|was| was) {
                hint += &format!(
                    ". If it is newer than the restored data, and was compromised: certus manager remove {name} --compromised --unrecorded"
                );
            }
            refuse(diagnostic.compared("a manager's id", name).hint(hint))
        })
    }

    fn was_restored(&self) -> Result<bool, Status> {
        let restore = self.context.state.read(|view| certus_ca::journal::last_restore(view));
        Ok(restore?.is_some())
    }

    pub(super) fn find_node(&self, name: &str) -> Result<SpiffeId, Status> {
        let node = self.context.state.read(|view| resolve_name::find_node(view, name));
        if let Some(node) = node?.map_err(refuse)? {
            return Ok(node.identity);
        }
        match self.find(name)? {
            Named::Node(node) => Ok(node.identity),
            Named::Cert(cert) => Ok(cert.node),
            Named::Adopted(cert) => Err(refuse(resolve_name::not_a_node(&cert.name))),
            Named::Service(_) => Err(refuse(resolve_name::not_a_node(name))),
        }
    }

    fn epoch_at(&self, revision: u64) -> Epoch {
        Epoch { generation: self.context.publisher.current().epoch().generation, revision }
    }
}

fn not_initialised() -> Diagnostic {
    Diagnostic::new(error_code::NOT_FOUNDED, "the cluster is not initialised yet").hint("certus cluster init")
}

fn unexpected_reply() -> Status {
    refuse(&StateError::Mismatched { request: "command" })
}
