//! The client for the managers' API, with this user's identity. One method for each call.

mod access;
mod events;
mod hurried;
mod reports;
pub mod restored;
mod rules;
mod saved;
mod settings;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use certus_pki::{
    Bundle, Certificate, ClusterName, Diagnostic, Explain, Grant, Reason, Role, Root, Serial, Sha256,
    SpiffeId, TokenId, UnixTime, defaults, error_code,
};
use certus_runtime::clock::system_clock;
use certus_tls::Credentials;
use certus_wire::v1;

use crate::api::{Api, ApiError};
use crate::files::Stored;
use crate::home::Home;

/// Added to the time that a call waits on the manager's side.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Removing a manager can need an election before and after.
const REMOVED_WITHIN: Duration = Duration::from_secs(15);

/// A rotation of the root, and a dry run, poll the managers several times, and each poll waits for one that hangs.
const POLLED_WITHIN: Duration = Duration::from_secs(20);

/// Rows in one reply, the most that a manager returns.
pub const PAGE: u32 = 500;

/// The managers of one cluster, under this user's identity.
#[derive(Clone)]
pub struct ManagerClient {
    api: Api,
    cluster: ClusterName,
    /// This user's identity, for a client of its own.
    credentials: Credentials,
}

type CallResult<T> = Result<T, Diagnostic>;

impl ManagerClient {
    /// Returns a client for the given managers, or for the known ones if none is given. Renews this user's
    /// certificate first if it is due; otherwise no connection is made.
    pub async fn of(home: &Home, addresses: &[String]) -> CallResult<ManagerClient> {
        let stored = home.require_identity()?;
        // A login by a rule renews only with a token, which this client does not have.
        let own = stored.leaf.authority_key_id.as_deref();
        let is_distrusted = stored.bundle.distrusted().any(|issuer| Some(issuer.key_hash.key_id()) == own);
        let due =
            (is_distrusted || is_renewal_due(&stored.leaf)) && home.rule_login(&stored.identity).is_none();
        let ends = stored.leaf.not_after.relative_to(system_clock()());
        let managers = ManagerClient::under(home, addresses, stored)?;
        if !due {
            return Ok(managers);
        }
        match managers.renew(home).await {
            Ok(stored) => ManagerClient::under(home, addresses, stored),
            Err(why) => {
                tracing::warn!(%why, ends, hint = "after that: certus login",
                    "could not renew this user's certificate, which is due");
                Ok(managers)
            }
        }
    }

    /// Returns a client like [`of`](Self::of) with the identity `stored`, which is not renewed.
    pub fn under(home: &Home, addresses: &[String], stored: Stored) -> CallResult<ManagerClient> {
        let cluster = stored.identity.cluster;
        let known = home.known(&cluster)?;
        // Named managers replace the known ones.
        let (managers, learned) = match known {
            Some(known) if addresses.is_empty() => (known.managers, known.learned),
            _ => (addresses.to_vec(), Vec::new()),
        };
        if managers.is_empty() {
            let message = format!("no manager address is known for {cluster}");
            return Err(Diagnostic::new(error_code::USAGE, message)
                .hint("add --manager HOST:PORT, or set CERTUS_MANAGER"));
        }
        let identity = certus_tls::Identity::new(&stored.key, stored.chain)?;
        let snapshot = certus_tls::Snapshot::new(Some(Arc::new(identity)), Arc::new(stored.bundle));
        let publisher = certus_tls::Publisher::new(snapshot, system_clock());
        let credentials = publisher.credentials();
        let api = Api::new(managers, credentials.clone());
        api.learn(&learned);
        Ok(ManagerClient { api, cluster, credentials })
    }

    /// Returns this user's identity and trust bundle, as they were stored when this client was made.
    pub fn snapshot(&self) -> Arc<certus_tls::Snapshot> {
        self.credentials.current()
    }

    /// Returns the root that signed when this user last used the cluster.
    pub fn known_root(&self) -> Option<Sha256> {
        self.credentials.current().bundle().roots().first().map(Root::key_hash)
    }

    /// Returns the managers of the cluster, and the epoch of the trust bundle.
    pub async fn list(&self) -> CallResult<v1::ManagerList> {
        let request = v1::ListManagersRequest::default();
        self.explain_result(self.api.cluster(async |mut c| c.list_managers(request).await).await)
    }

    /// Lists the managers with the versions of those that answer.
    pub async fn list_with_versions(&self) -> CallResult<v1::ManagerList> {
        let request = v1::ListManagersRequest { with_versions: true };
        self.explain_result(self.api.cluster(async |mut c| c.list_managers(request).await).await)
    }

    /// Promotes the manager `name`.
    pub async fn promote(&self, name: &str) -> CallResult<v1::PromoteManagerReply> {
        let request = v1::PromoteManagerRequest { name: name.to_owned() };
        let answer = self.api.cluster(async |mut c| c.promote_manager(request).await).await;
        self.map_change(answer, || "run `certus manager list` to see whether it took effect".into())
    }

    /// Returns a client that avoids the manager `name`: a compromised manager could ignore an order and claim
    /// that it was executed.
    pub fn avoiding(&self, name: &str) -> CallResult<ManagerClient> {
        let api = Api::avoiding(self.manager(name)?, self.api.addresses(), self.credentials.clone());
        Ok(ManagerClient { api, ..self.clone() })
    }

    /// Removes a manager. For a compromised one, call this on the result of [`ManagerClient::avoiding`].
    pub async fn remove(&self, request: v1::RemoveManagerRequest) -> CallResult<v1::RemoveManagerReply> {
        let (name, compromised) = (&request.name.clone(), request.compromised);
        let answer =
            self.api.cluster_within(REMOVED_WITHIN, async |mut c| c.remove_manager(request).await).await;
        if compromised {
            require_other_manager(name, &answer)?;
        }
        self.map_change(answer, || "run the command again: it finishes what is left".into())
    }

    /// Returns the identity of a manager named by its id, by `manager/ID`, or in full.
    fn manager(&self, name: &str) -> CallResult<SpiffeId> {
        let id = name.rsplit('/').next().unwrap_or(name).parse();
        let id = id.map_err(|error| {
            Diagnostic::new(error_code::USAGE, format!("`{name}` is not the id of a manager"))
                .fact("because", error)
        })?;
        Ok(SpiffeId { cluster: self.cluster.clone(), role: Role::Manager, id })
    }

    /// Returns the status of the cluster.
    pub async fn status(&self) -> CallResult<v1::ClusterStatus> {
        self.explain_result(
            self.api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await,
        )
    }

    /// Returns the programs and workloads whose workers are not connected.
    pub async fn programs_away(&self) -> CallResult<Option<v1::Names>> {
        let request = v1::StatusRequest { with_programs_away: true };
        let status = self.explain_result(self.api.cluster(async |mut c| c.status(request).await).await)?;
        Ok(status.outstanding.and_then(|outstanding| outstanding.programs_away))
    }

    /// Returns the name of the cluster.
    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// Replaces the cluster's root, or finishes or undoes that.
    pub async fn rotate_root(&self, request: v1::RotateRootRequest) -> CallResult<v1::RotateRootReply> {
        let answer = self.api.cluster_within(POLLED_WITHIN, async |mut c| c.rotate_root(request).await).await;
        self.map_change(answer, || "run `certus cluster status` to see whether a new root signs".into())
    }

    /// Requests, checks, records or removes a company's signature of the root.
    pub async fn company_root(&self, request: v1::CompanyRootRequest) -> CallResult<v1::CompanyRootReply> {
        let answer = self.api.cluster(async |mut c| c.company_root(request).await).await;
        self.map_change(answer, || "run the command again".into())
    }

    /// Returns the trust bundle. Its roots must follow from those that this user trusts.
    pub async fn bundle(&self) -> CallResult<Bundle> {
        let bundle =
            self.explain_result(self.api.cluster(async |mut c| c.bundle(v1::BundleRequest {}).await).await)?;
        let bundle = certus_wire::bundle_from_wire(&bundle)?;
        let current = self.credentials.current();
        let issuer = self.api.manager_issuer();
        let now = system_clock()();
        if !current.bundle().may_replace_roots(bundle.trusted_roots(), issuer.as_ref(), now) {
            let message = "a manager sent roots that do not follow from the trusted ones";
            return Err(Diagnostic::new(error_code::FOREIGN_ROOTS, message)
                .hint("if the cluster was initialised again: certus cluster operators create"));
        }
        Ok(bundle)
    }

    /// Returns the revocation lists of the cluster's CAs.
    pub async fn revocation_lists(&self) -> CallResult<v1::RevocationListSet> {
        let request = v1::RevocationListsRequest::default();
        self.explain_result(self.api.cluster(async |mut c| c.revocation_lists(request).await).await)
    }

    /// Publishes newer lists of adopted CAs. Each is DER.
    pub async fn add_revocation_lists(
        &self,
        lists: &[certus_pki::Crl],
    ) -> CallResult<v1::AddRevocationListsReply> {
        let parts = certus_wire::lists::parts(lists);
        let added = self.api.cluster_within(certus_wire::lists::UPLOAD_WITHIN, async |mut c| {
            c.add_revocation_lists(parts).await
        });
        self.explain_result(added.await)
    }

    /// Creates a join token.
    pub async fn create_token(&self, request: v1::CreateTokenRequest) -> CallResult<v1::CreateTokenReply> {
        let answer = self.api.cluster(async |mut c| c.create_token(request).await).await;
        self.map_change(answer, || {
            "run `certus token list` to see whether it was created; `certus token revoke ID` revokes it"
                .into()
        })
    }

    /// Requests a certificate that a person installs and renews.
    pub async fn sign(&self, request: v1::SignRequest) -> CallResult<v1::Certified> {
        let answer = self.api.cluster(async |mut c| c.sign(request).await).await;
        match answer {
            // This refusal is about the key of the request, not about the operator's.
            Err(ApiError::Refused(why)) if why.code == error_code::REVOKED && why.hint.is_some() => Err(why),
            answer => self.map_change(answer, || {
                "run the command again: the new certificate replaces one that was lost".into()
            }),
        }
    }

    /// Creates a token for ACME clients.
    pub async fn create_service_token(
        &self,
        request: v1::CreateServiceTokenRequest,
    ) -> CallResult<v1::ServiceToken> {
        let answer = self.api.cluster(async |mut c| c.create_service_token(request).await).await;
        self.map_change(answer, || "run `certus token list` to see whether it was created".into())
    }

    /// Returns the accounts of ACME clients, page by page.
    pub async fn accounts(&self) -> CallResult<Vec<v1::Account>> {
        let mut accounts = Vec::new();
        let mut after = Vec::new();
        loop {
            let request = v1::ListRequest { after, limit: PAGE };
            let page = self.account_page(request).await?;
            accounts.extend(page.accounts);
            if page.next.is_empty() {
                return Ok(accounts);
            }
            after = page.next;
        }
    }

    /// Ends an account of an ACME client.
    pub async fn deactivate_account(&self, id: &str) -> CallResult<()> {
        let request = v1::DeactivateAccountRequest { id: id.to_owned() };
        let answer = self.api.cluster(async |mut c| c.deactivate_account(request).await).await;
        self.map_change(answer, || "run `certus acme accounts` to see whether it is deactivated".into())
            .map(drop)
    }

    /// Returns all tokens, page by page.
    pub async fn tokens(&self) -> CallResult<Vec<v1::Token>> {
        let mut tokens = Vec::new();
        let mut after = Vec::new();
        loop {
            let request = v1::ListRequest { after, limit: PAGE };
            let page = self.token_page(request).await?;
            tokens.extend(page.tokens);
            if page.next.is_empty() {
                return Ok(tokens);
            }
            after = page.next;
        }
    }

    /// Revokes a join token.
    pub async fn revoke_token(&self, id: TokenId) -> CallResult<()> {
        let request = v1::RevokeTokenRequest { id: id.as_bytes().to_vec() };
        match self.api.cluster(async |mut c| c.revoke_token(request).await).await {
            Err(error) if error.may_be_done() => Ok(()),
            answer => self
                .map_change(answer, || "run `certus token list` to see whether it is revoked".into())
                .map(drop),
        }
    }

    /// Returns one page of nodes.
    pub async fn nodes(&self, request: v1::ListNodesRequest) -> CallResult<v1::NodeList> {
        self.explain_result(self.api.cluster(async |mut c| c.list_nodes(request).await).await)
    }

    /// Returns all that is on record about a node.
    pub async fn node(&self, name: &str) -> CallResult<v1::NodeDetail> {
        let request = v1::GetNodeRequest { name: name.to_owned() };
        self.explain_result(self.api.cluster(async |mut c| c.get_node(request).await).await)
    }

    /// Returns one page of certificates.
    pub async fn certs(&self, request: v1::ListCertsRequest) -> CallResult<v1::CertList> {
        self.explain_result(self.api.cluster(async |mut c| c.list_certs(request).await).await)
    }

    /// Returns the certificate with this serial, or those of this node.
    pub async fn cert(&self, name: &str) -> CallResult<Vec<v1::Cert>> {
        Ok(self.find_certs(name).await?.certs)
    }

    /// Returns the certificates of a node or a service, by name or serial.
    pub async fn find_certs(&self, name: &str) -> CallResult<v1::CertList> {
        let request = v1::GetCertRequest { name: name.to_owned() };
        self.explain_result(self.api.cluster(async |mut c| c.get_cert(request).await).await)
    }

    /// Revokes the node or certificate `name`.
    pub async fn revoke(&self, name: &str, reason: Reason) -> CallResult<v1::RevokeReply> {
        let request = v1::RevokeRequest { name: name.to_owned(), reason: reason.number().into() };
        let own = self.own_revocation(name).await?;
        let answer = self.api.cluster(async |mut c| c.revoke(request).await).await;
        // A manager cuts the connection of a revoked user before it answers.
        if let (Err(_), Some(own)) = (&answer, own)
            && self.is_revoked().await
        {
            return Ok(own);
        }
        match answer {
            Err(error) if error.may_be_done() => self.revoked(name).await,
            answer => self
                .map_change(answer, || format!("run `certus cert info {name}` to see whether it is revoked")),
        }
    }

    /// Returns the result of revoking `name` if that is this user, whom the managers still accept.
    async fn own_revocation(&self, name: &str) -> CallResult<Option<v1::RevokeReply>> {
        let current = self.credentials.current();
        let Some((own, node)) = current.identity().and_then(|own| Some((own, own.id()?))) else {
            return Ok(None);
        };
        let is_node = [node.id.to_string(), format!("{}/{}", node.role, node.id), node.to_string()]
            .iter()
            .any(|own| own == name);
        if !is_node && name.parse().ok() != Some(own.leaf().serial) {
            return Ok(None);
        }
        let epoch = self.list().await?.epoch;
        let certs = own.cert_id().map(certus_wire::cert_id_to_wire).into_iter().collect();
        Ok(Some(v1::RevokeReply {
            epoch,
            node: is_node.then(|| node.to_string()),
            certs,
            ..Default::default()
        }))
    }

    /// Returns true if a manager refuses this user's certificate as revoked.
    async fn is_revoked(&self) -> bool {
        self.api.redial();
        let answer =
            self.api.cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
        answer.is_err_and(|error| error.says_revoked())
    }

    /// Returns the result of an earlier revocation whose reply was lost. Nodes that enforce the newest
    /// revision enforce this revocation too.
    pub async fn revoked(&self, name: &str) -> CallResult<v1::RevokeReply> {
        let found = self.cert(name).await?;
        let epoch = self.status().await?.epoch;
        let serial = name.parse::<Serial>().ok();
        let is_serial = |cert: &v1::Cert| {
            let id = cert.id.as_ref().and_then(|id| Serial::from_be_bytes(&id.serial));
            id.is_some() && id == serial
        };
        let Some(cert) = found.into_iter().next() else {
            return Ok(v1::RevokeReply { epoch, ..Default::default() });
        };
        if is_serial(&cert) {
            return Ok(v1::RevokeReply { epoch, certs: cert.id.into_iter().collect(), ..Default::default() });
        }
        let mut certs = Vec::new();
        let mut after = Vec::new();
        loop {
            let node = Some(
                cert.node
                    .parse::<SpiffeId>()
                    .map_or(cert.node.clone(), |node| format!("{}/{}", node.role, node.id)),
            );
            let request = v1::ListCertsRequest { after, limit: PAGE, node, all: true, ..Default::default() };
            let page = self.certs(request).await?;
            let revoked = page.certs.into_iter().filter(|cert| cert.revoked_at.is_some());
            certs.extend(revoked.filter_map(|cert| cert.id));
            after = page.next;
            if after.is_empty() {
                return Ok(v1::RevokeReply { epoch, node: Some(cert.node), certs, ..Default::default() });
            }
        }
    }

    /// Returns which connected nodes enforce `epoch`, after at most `wait`.
    pub async fn enforcement(&self, epoch: v1::Epoch, wait: Duration) -> CallResult<v1::EnforcementReply> {
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let request = v1::EnforcementRequest { epoch: Some(epoch), wait_ms };
        let limit = wait.saturating_add(ANSWER_WITHIN);
        self.explain_result(self.api.cluster_within(limit, async |mut c| c.enforcement(request).await).await)
    }

    /// Returns the requests that wait for approval.
    pub async fn waiting(&self) -> CallResult<v1::WaitingList> {
        let request = v1::ListWaitingRequest {};
        self.explain_result(self.api.cluster(async |mut c| c.list_waiting(request).await).await)
    }

    /// Approves or refuses a request.
    pub async fn approve(&self, request: v1::ApproveRequest) -> CallResult<v1::ApproveReply> {
        let answer = self.api.cluster(async |mut c| c.approve(request).await).await;
        self.map_change(answer, || "run `certus approve` to see whether it still waits".into())
    }

    /// Changes the cluster's policy.
    pub async fn set_policy(&self, policy: v1::Policy) -> CallResult<v1::Policy> {
        let answer = self.api.cluster(async |mut c| c.set_policy(policy).await).await;
        self.map_change(answer, || "run `certus cluster set` to see whether it took effect".into())
    }

    /// Changes what an operator may do.
    pub async fn set_grant(&self, name: &str, grant: Grant) -> CallResult<v1::SetGrantReply> {
        let request = v1::SetGrantRequest { name: name.to_owned(), grant: grant.to_string() };
        let answer = self.api.cluster(async |mut c| c.set_grant(request).await).await;
        self.map_change(answer, || "run `certus cluster operators` to see whether it took effect".into())
    }

    /// Returns the address of the manager that answered last.
    pub fn working(&self) -> Option<String> {
        self.api.working()
    }

    /// Returns one page of the cluster's audit log.
    pub async fn audit(&self, request: v1::ListAuditRequest) -> CallResult<v1::AuditList> {
        self.explain_result(self.api.cluster(async |mut c| c.list_audit(request).await).await)
    }

    /// Searches the next files of the archive for certificates.
    pub async fn search_archive(&self, request: v1::SearchArchiveRequest) -> CallResult<v1::ArchivedCerts> {
        self.explain_result(self.api.cluster(async |mut c| c.search_archive(request).await).await)
    }

    /// Converts the result of a change. If its outcome is unknown, the hint says how to check it.
    fn map_change<T>(
        &self,
        answer: Result<T, ApiError>,
        check_hint: impl FnOnce() -> String,
    ) -> CallResult<T> {
        match answer {
            Err(error @ ApiError::RefusedAgain(_)) if error.is_undecided() => {
                Err(error.explain().hint(check_hint()))
            }
            Err(error) if error.is_undecided() || matches!(error, ApiError::Deadline { .. }) => Err(error
                .explain()
                .fact("outcome", "unknown: the request may have taken effect")
                .hint(check_hint())),
            answer => self.explain_result(answer),
        }
    }

    fn explain_result<T>(&self, answer: Result<T, ApiError>) -> CallResult<T> {
        answer.map_err(|error| {
            let current = self.credentials.current();
            match current.identity() {
                Some(own) => explain_to_operator(&error, own, system_clock()()),
                None => error.explain(),
            }
        })
    }

    /// Tells a node to renew its certificate.
    pub async fn rotate(&self, node: &str) -> CallResult<v1::RotateReply> {
        let request = v1::RotateRequest { name: node.to_owned() };
        self.explain_result(self.api.cluster(async |mut c| c.rotate(request).await).await)
    }
}

/// Fails if only the compromised manager is known or reachable, with the reason of each address.
fn require_other_manager<T>(name: &str, answer: &Result<T, ApiError>) -> CallResult<()> {
    let why = match answer {
        Err(error @ ApiError::Unreachable { .. }) if !error.is_undecided() => error.explain(),
        _ => return Ok(()),
    };
    let message = format!("no manager other than {name} answered, and it cannot remove itself");
    let diagnostic = Diagnostic::new(why.code, message);
    let diagnostic =
        why.facts.iter().fold(diagnostic, |diagnostic, (label, value)| diagnostic.fact(label, value));
    Err(diagnostic.hint(
        "add --manager HOST:PORT for another manager. If no other one runs, start one. If all others are lost, \
         stop them all, and run `certus cluster recover --data-dir DIR` on one that you trust",
    ))
}

/// Returns true if a third of a certificate's lifetime is over. An operator renews only by a command, and so
/// earlier than a daemon: after any command, two thirds of the lifetime are left.
pub fn is_renewal_due(leaf: &Certificate) -> bool {
    let issued = leaf.not_before.plus(defaults::BACKDATE);
    system_clock()().secs_since(issued) >= leaf.not_after.secs_since(issued) / 3
}

/// Explains a failed call to an operator, who recovers in another way than a node.
fn explain_to_operator(error: &ApiError, own: &certus_tls::Identity, now: UnixTime) -> Diagnostic {
    let diagnostic = error.explain();
    let end = own.leaf().not_after;
    let Some(node) = own.id() else { return diagnostic };
    let back = crate::readmission::readmission_hint(node);
    if end < now && matches!(error, ApiError::Handshake { .. }) {
        let message = format!("this operator's certificate expired {}", end.relative_to(now));
        return Diagnostic::new(diagnostic.code, message).fact("now", now).fact("not after", end).hint(
            format!("{back}. An operator's certificate renews when it is used after a third of its lifetime"),
        );
    }
    // This code is about the requested node, not about the operator.
    match error.refuses_certificate() && diagnostic.code != error_code::UNKNOWN_NODE {
        true => diagnostic.hint(back.to_string()),
        false => diagnostic,
    }
}
