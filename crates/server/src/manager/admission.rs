//! For programs that embed a manager and admit nodes through it: facts about the cluster, and join tokens.

use certus_ca::NodeState;
use certus_ca::store::{StoreError, View};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{JoinToken, Lifetime, NodeId, Reason, Role, Sha256, SpiffeId, error_code};
use certus_server_core::issuing::tokens::replacing_token;
use certus_server_core::state::replicated_state::StateError;
use tracing::info;

use super::Manager;

impl Manager {
    /// Returns true if this manager is the leader, and a majority has confirmed that recently.
    pub fn leads(&self) -> bool {
        let replica = &self.context.state.replica;
        replica.leads() && replica.has_leader()
    }

    /// Returns the addresses of the managers on record, `host:port`.
    pub fn addresses(&self) -> Vec<String> {
        self.context.managers.addresses.borrow().clone()
    }

    /// Returns the namespaces of the pods that rules or this manager's options admit.
    ///
    /// # Errors
    /// The record cannot be read.
    pub fn namespaces(&self) -> Result<std::collections::BTreeSet<String>, Diagnostic> {
        let rules = self.context.admission.candidates()?.into_iter().map(|one| one.rule);
        let claims = rules.filter(certus_ca::AdmissionRule::is_for_pods).flat_map(|rule| rule.claims);
        Ok(claims.filter(|one| one.claim == "namespace").flat_map(|one| one.values).collect())
    }

    /// Returns true if the root with this key is or was a root of the cluster.
    ///
    /// # Errors
    /// The record cannot be read.
    pub fn knows_root(&self, key_hash: &Sha256) -> Result<bool, Diagnostic> {
        let known = self.context.state.read(|view| certus_ca::root(view, key_hash));
        known.map(|root| root.is_some()).map_err(Diagnostic::from)
    }

    /// Creates a join token for a manager that is new or has lost its data. Call this on the leader: only the
    /// leader knows which managers are unreachable.
    ///
    /// # Errors
    /// A manager with this id answers, a compromised one has not come back, or the managers cannot decide
    /// now.
    pub async fn manager_token(&self, id: NodeId, ttl: Lifetime) -> Result<JoinToken, Diagnostic> {
        let node = SpiffeId { id, ..self.context.identity.clone() };
        if self.context.managers.has_contact(&node)? {
            let message = format!("{} runs, and its token would replace it", node.id);
            return Err(Diagnostic::new(error_code::ID_IN_USE, message));
        }
        self.token(Role::Manager, node.id, ttl).await
    }

    /// Creates a join token for an operator with the grant `admin`. It replaces an operator with this id.
    ///
    /// # Errors
    /// A compromised manager has not come back, or the managers cannot decide now.
    pub async fn operator_token(&self, id: NodeId, ttl: Lifetime) -> Result<JoinToken, Diagnostic> {
        self.token(Role::Client, id, ttl).await
    }

    async fn token(&self, role: Role, id: NodeId, ttl: Lifetime) -> Result<JoinToken, Diagnostic> {
        let state = &self.context.state;
        self.check_not_compromised()?;
        let token = replacing_token(state, &self.context.identity, role, id.clone(), ttl).await?;
        // A removal revokes the tokens that exist. A removal that was committed meanwhile may have missed
        // this token.
        if !state.catch_up().await {
            return Err(StateError::Behind.explain());
        }
        self.check_not_compromised()?;
        info!(%role, %id, token = %token.id(), "token created");
        Ok(token)
    }

    /// Fails if a manager was removed as compromised, until an operator has brought it back: it may know how
    /// to request tokens in the place of others.
    fn check_not_compromised(&self) -> Result<(), Diagnostic> {
        let removed = self.context.state.read(|view| compromised(view))?;
        let Some(SpiffeId { id, .. }) = removed else { return Ok(()) };
        let message = format!(
            "{id} was removed as compromised: until it has joined again, only operators create tokens"
        );
        Err(Diagnostic::new(error_code::PERMISSION_DENIED, message)
            .hint(format!("certus token create --role manager --id {id} --replace")))
    }
}

/// Returns a manager that was removed as compromised and has not joined again.
fn compromised(view: &dyn View) -> Result<Option<SpiffeId>, StoreError> {
    for manager in certus_ca::all_managers(view)? {
        let state = certus_ca::node(view, &manager.node)?.map(|node| node.state);
        if matches!(state, Some(NodeState::Revoked { reason: Reason::KeyCompromise, .. })) {
            return Ok(Some(manager.node));
        }
    }
    Ok(None)
}
