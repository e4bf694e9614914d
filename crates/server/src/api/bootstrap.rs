//! The calls that need no certificate: information about the manager, and joining with a token.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use certus_ca::{Candidate, JoinRequest, Login, NodeState, Refusal};
use certus_pki::{Diagnostic, Explain, NodeId, Role, SpiffeId, error_code};
use certus_server_core::issuing::admission::{Proof, service_accounts};
use certus_server_core::issuing::issuance::IssueError;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1;
use tonic::{Request, Response, Status};
use tracing::info;
use zeroize::{Zeroize, Zeroizing};

use super::node::journal;
use super::{Caller, refuse, too_old};
use crate::admit::{Application, admit, optional_id};
use crate::approvals;
use crate::context::ManagerContext;
use crate::life_cycle::forget_for_successor;

pub(crate) struct Bootstrap {
    pub(crate) context: Arc<ManagerContext>,
}

#[tonic::async_trait]
impl v1::bootstrap_server::Bootstrap for Bootstrap {
    async fn info(&self, _request: Request<v1::InfoRequest>) -> Result<Response<v1::InfoReply>, Status> {
        Ok(Response::new(v1::InfoReply {
            cluster: self.context.identity.cluster.to_string(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            now: self.context.state.now().secs(),
            node: self.context.identity.to_string(),
            knows_rules: true,
        }))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::Credentials>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let ip = caller.as_ref().map(|caller| caller.address.ip());
        let from = caller.as_ref().map(|caller| caller.address.to_string()).unwrap_or_default();
        let mut request = request.into_inner();
        if service_accounts::token_in(&request.secret).is_some() {
            request.secret.zeroize();
            let why = too_old("sidecar").hint("upgrade the image: run certus kubernetes inject again");
            return self.answer(Err(why), caller.as_ref());
        }
        let join = read(&request);
        request.secret.zeroize();
        let join = join.map_err(refuse)?;
        let token = certus_pki::TokenId::from(join.secret_hash);
        let id = join.id.clone();
        let role = join.role;
        let mut joined = self.context.issuance.join(join.clone()).await;
        if let Err(IssueError::State(StateError::Refused(Refusal::IdInUse { node, .. }))) = &joined
            && forget_for_successor(&self.context, node).await.unwrap_or(false)
        {
            joined = self.context.issuance.join(join).await;
        }
        match joined {
            Ok(chain) => {
                info!(%id, %role, %token, %from, "node joined");
                Ok(self.joined(&chain))
            }
            Err(error) => {
                let explanation = self.with_replace_hint(error.explain(), role, &id);
                self.context.metrics.refused(explanation.code);
                if self.context.rejections.should_log(explanation.code, ip) {
                    info!(%id, %role, %token, %from, %explanation, "join refused");
                }
                Err(refuse(&explanation))
            }
        }
    }

    async fn admit(&self, request: Request<v1::AdmitRequest>) -> Result<Response<v1::Credentials>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let v1::AdmitRequest { token, role, rule, csr, name, access_token, tag } = request.into_inner();
        let token = Zeroizing::new(token);
        let access_token = Zeroizing::new(access_token);
        let public_key = certus_wire::csr_of(&csr)?.public_key;
        let role = certus_wire::parsed("role", &role)?;
        let application = Application {
            proof: Proof { token: &token, access_token: &access_token, tag: &tag },
            role,
            rule: optional_id("rule", &rule)?,
            name: optional_id("name", &name)?,
            public_key,
            renews: None,
        };
        self.answer(admit(&self.context, application).await, caller.as_ref())
    }

    async fn give_way(
        &self,
        request: Request<v1::GiveWayRequest>,
    ) -> Result<Response<v1::GiveWayReply>, Status> {
        let reply = self.context.former_managers.answer(request.get_ref(), &self.context.contact);
        reply.map(Response::new).map_err(refuse)
    }

    async fn return_journal(
        &self,
        request: Request<v1::ReturnJournalRequest>,
    ) -> Result<Response<v1::ReturnJournalReply>, Status> {
        let reply = journal::take_back_from_refused(&self.context, request.into_inner()).await;
        reply.map(Response::new).map_err(refuse)
    }

    async fn list_providers(
        &self,
        _request: Request<v1::ListProvidersRequest>,
    ) -> Result<Response<v1::ProviderList>, Status> {
        self.context.state.catch_up().await;
        let candidates = self.context.admission.candidates()?;
        Ok(Response::new(v1::ProviderList { providers: providers(candidates) }))
    }

    async fn redeem_code(
        &self,
        request: Request<v1::RedeemCodeRequest>,
    ) -> Result<Response<v1::RedeemCodeReply>, Status> {
        let from = address_of(&request)?;
        let log = |why: &Diagnostic| {
            if self.context.rejections.should_log(why.code, Some(from.ip())) {
                info!(%from, explanation = %why, "the code of a login was not redeemed");
            }
        };
        // The reason may tell about the managers' network, so only the log has it.
        let reply =
            self.context.admission.redeem(request.into_inner(), from.ip(), log).await.inspect_err(log);
        let refusal =
            || refuse(Diagnostic::new(error_code::NO_OIDC_TOKEN, "this manager cannot redeem the code"));
        reply.ok().flatten().map(Response::new).ok_or_else(refusal)
    }

    async fn login(&self, request: Request<v1::LoginRequest>) -> Result<Response<v1::LoginReply>, Status> {
        let address = address_of(&request)?;
        let login = approvals::login(&self.context, request.get_ref(), address);
        login.map(Response::new).map_err(|explanation| {
            self.context.metrics.refused(explanation.code);
            if self.context.rejections.should_log(explanation.code, Some(address.ip())) {
                info!(%address, %explanation, "a request for approval was refused");
            }
            refuse(&explanation)
        })
    }
}

fn address_of<T>(request: &Request<T>) -> Result<SocketAddr, Status> {
    let caller = request.extensions().get::<Caller>();
    Ok(caller.ok_or_else(|| Status::internal("the connection has no peer information"))?.address)
}

/// Returns one entry for each client of a provider. It has what any of its rules needs.
fn providers(candidates: Vec<Candidate>) -> Vec<v1::Provider> {
    let mut providers: BTreeMap<(String, String), v1::Provider> = BTreeMap::new();
    for Candidate { rule, .. } in candidates {
        let Some(Login { client_secret, scopes, redirects, .. }) = rule.login else { continue };
        let known = providers.entry((rule.issuer.as_str().to_owned(), rule.audience)).or_default();
        known.rules.push(rule.name.to_string());
        known.adds_usual_scopes |= scopes.is_empty();
        for (known, own) in
            [(&mut known.client_secret, client_secret), (&mut known.roots, rule.roots.unwrap_or_default())]
        {
            if known.is_empty() {
                *known = own;
            }
        }
        for (known, mut own) in [(&mut known.scopes, scopes), (&mut known.redirects, redirects)] {
            own.retain(|one| !known.contains(one));
            known.extend(own);
        }
    }
    providers
        .into_iter()
        .map(|((issuer, client_id), rest)| v1::Provider { issuer, client_id, ..rest })
        .collect()
}

fn read(request: &v1::JoinRequest) -> Result<JoinRequest, Diagnostic> {
    let malformed = |error: certus_wire::Malformed| error.explain();
    let public_key = certus_wire::csr_of(&request.csr).map_err(malformed)?.public_key;
    let role = certus_wire::parsed("role", &request.role).map_err(malformed)?;
    let id = certus_wire::parsed("id", &request.id).map_err(malformed)?;
    let secret_hash = match approvals::code_in_secret(&request.secret) {
        Some(code) => approvals::approval_hash(&public_key.hash(), &code),
        None => certus_wire::secret_hash(&request.secret).map_err(malformed)?,
    };
    Ok(JoinRequest { secret_hash, role, id, public_key })
}

/// A node and its chain, or why it was refused.
type Admitted = Result<(SpiffeId, Vec<Vec<u8>>), Diagnostic>;

impl Bootstrap {
    /// Answers a node that has shown a JWT.
    fn answer(
        &self,
        admitted: Admitted,
        caller: Option<&Caller>,
    ) -> Result<Response<v1::Credentials>, Status> {
        let from = caller.map(|caller| caller.address.to_string()).unwrap_or_default();
        let (node, chain) = admitted.map_err(|why| {
            self.context.metrics.refused(why.code);
            if self.context.rejections.should_log(why.code, caller.map(|caller| caller.address.ip())) {
                info!(%from, explanation = %why, "a join with a JWT was refused");
            }
            refuse(&why)
        })?;
        info!(id = %node.id, role = %node.role, %from, "node joined with a JWT");
        Ok(self.joined(&chain))
    }

    fn joined(&self, chain: &[Vec<u8>]) -> Response<v1::Credentials> {
        let chain = self.context.trust.current_chain(chain);
        self.context.metrics.joined();
        let bundle = Some(certus_wire::bundle_to_wire(self.context.publisher.current().bundle()));
        let managers = self.context.managers.addresses.borrow().clone();
        Response::new(v1::Credentials { chain, bundle, managers })
    }

    /// Adds `--replace` to the hint if the node exists: without that option, a new token admits no other key.
    fn with_replace_hint(&self, mut diagnostic: Diagnostic, role: Role, id: &NodeId) -> Diagnostic {
        let node = SpiffeId { cluster: self.context.identity.cluster.clone(), role, id: id.clone() };
        let known = self.context.state.read(|view| certus_ca::node(view, &node));
        let exists = matches!(known, Ok(Some(known)) if known.state == NodeState::Active);
        let needs_token = [error_code::TOKEN_EXPIRED, error_code::TOKEN_USED_UP, error_code::TOKEN_WRONG_ID];
        if exists && needs_token.contains(&diagnostic.code) {
            diagnostic.hint = Some(format!("certus token create --role {role} --id {id} --replace"));
        }
        diagnostic
    }
}
