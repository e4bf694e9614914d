//! The handle to an admitted connection: its peer, its state, and new checks of its peer.

use std::sync::Arc;

use certus_pki::{AgentId, AgentProof, Epoch, Rejection, Sha256, Verdict};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::connections::connection::{Bearer, BearerCaller, Connection, NewConnection};
use crate::connections::connection_info::PeerIdentity;
use crate::connections::lifecycle::Cut;
use crate::connections::registry::Registration;
use crate::peer_check::authorize::{FinishedHandshake, PeerAuthorizer};
use crate::trust::snapshot::View;

/// A connection whose peer was accepted. It can be kept apart from the stream: by a proxy that carries
/// several streams over the connection, or by an end-to-end protocol that learns more about the peer than TLS
/// does. Cheap to clone. The connection leaves the registry when the last clone is dropped.
#[derive(Clone)]
pub struct Admission {
    registration: Arc<Registration>,
    /// `None` for the first connection of a joining node, which has no policy yet.
    authorizer: Option<Arc<PeerAuthorizer>>,
    /// The view of the last successful check.
    checked: Arc<Mutex<Option<View>>>,
}

impl Admission {
    pub(crate) fn new(registration: Registration, authorizer: Option<Arc<PeerAuthorizer>>) -> Admission {
        Admission { registration: Arc::new(registration), authorizer, checked: Arc::default() }
    }

    /// Checks the peer of a finished handshake and registers the connection.
    pub(crate) fn of_handshake(
        authorizer: &Arc<PeerAuthorizer>,
        finished: FinishedHandshake,
    ) -> Result<Admission, Rejection> {
        let registration = authorizer.admit(finished)?;
        Ok(Admission::new(registration, Some(authorizer.clone())))
    }

    /// Admits a connection that our TLS does not authenticate: a plaintext client, or a peer behind a proxy
    /// that terminates TLS.
    pub(crate) fn unauthenticated(
        authorizer: &Arc<PeerAuthorizer>,
        plaintext: bool,
    ) -> Result<Admission, Rejection> {
        let registration = authorizer.register_unauthenticated(plaintext);
        let admission = Admission::new(registration, Some(authorizer.clone()));
        admission.recheck().map(|()| admission)
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.registration.connection
    }

    /// Returns the peer that TLS authenticated.
    pub fn peer(&self) -> Option<&PeerIdentity> {
        self.connection().peer.as_ref()
    }

    /// Returns a name for the peer in logs: its identity, the id of its agent, or that it is not
    /// authenticated.
    pub fn peer_name(&self) -> String {
        self.connection().peer_name()
    }

    /// Returns the certificate chain of the peer, leaf first.
    pub fn chain(&self) -> &[Vec<u8>] {
        &self.connection().chain
    }

    /// Returns the certificate chain of the peer, as a handle that may outlive the connection.
    pub fn shared_chain(&self) -> Arc<[Vec<u8>]> {
        self.connection().chain.clone()
    }

    /// Returns the epoch of the bundle at admission.
    pub fn epoch(&self) -> Epoch {
        self.connection().epoch
    }

    /// Returns true if the handshake resumed a session.
    pub fn resumed(&self) -> bool {
        self.connection().resumed
    }

    /// Returns why the connection was cut; `None` while it is open.
    pub fn cut(&self) -> Option<Cut> {
        self.connection().cut_reason().cloned().map(|reason| Cut { reason })
    }

    /// Returns why the connection was cut, returned to the first caller only. For logs that record each cut
    /// once.
    pub fn take_cut(&self) -> Option<Cut> {
        self.cut().filter(|_| self.connection().take_report())
    }

    /// Returns true if the client connected in plaintext.
    pub fn is_plaintext(&self) -> bool {
        self.connection().plaintext
    }

    /// Returns true if another stream may be opened on the connection: it is neither cut nor draining, its
    /// peer is still accepted, and our certificate in it is the current one.
    pub fn is_usable(&self) -> bool {
        let connection = self.connection();
        if connection.draining.is_cancelled() || self.recheck().is_err() {
            return false;
        }
        // A connection with an older certificate of ours would be cut when that expires.
        match (&self.authorizer, &connection.own) {
            (Some(authorizer), Some(own)) => {
                authorizer.view().snapshot.identity().is_none_or(|current| Arc::ptr_eq(current, own))
            }
            _ => true,
        }
    }

    /// Returns true if both admissions belong to the same connection.
    pub fn is_same(&self, other: &Admission) -> bool {
        self.connection().id == other.connection().id
    }

    /// Marks the connection as closing: the peer has closed it, or has announced that it will.
    pub fn end(&self) {
        self.connection().draining.cancel();
    }

    /// Marks the connection as closed. It is no longer listed or counted, although clones of this admission remain.
    pub fn close(&self) {
        self.connection().is_closed.store(true, std::sync::atomic::Ordering::Relaxed);
        self.end();
    }

    /// Returns a token that is cancelled when the connection is cut.
    pub fn cancelled(&self) -> CancellationToken {
        self.connection().cancelled.clone()
    }

    /// Returns a token that is cancelled when both ends should finish. The connection may be cut afterwards.
    pub fn draining(&self) -> CancellationToken {
        self.connection().draining.clone()
    }

    /// Records that an end-to-end session authenticated the peer as `agent`, and checks the policy again.
    ///
    /// # Errors
    /// The policy does not accept the agent. The connection must then be closed.
    pub fn prove_agent(&self, agent: AgentId) -> Result<(), Rejection> {
        self.set_agent(AgentProof::Is(agent))
    }

    /// Creates a separate admission for one stream of this connection whose end-to-end session authenticated
    /// `agent`. One connection may carry streams of several agents.
    ///
    /// # Errors
    /// The policy does not accept the agent.
    pub fn for_agent(&self, agent: AgentId) -> Result<Admission, Rejection> {
        match self.for_stream(self.connection().bearer.clone()) {
            Some(admission) => admission.prove_agent(agent).map(|()| admission),
            None => Ok(self.clone()),
        }
    }

    /// Creates a separate admission for one stream of this connection whose caller showed a verified bearer
    /// token. The admission ends when the token expires.
    ///
    /// # Errors
    /// The policy does not accept the subject of the token.
    pub fn for_bearer(&self, bearer: BearerCaller) -> Result<Admission, Rejection> {
        self.for_token(Bearer { caller: bearer, key: None, has_session: false })
    }

    /// Returns an admission like [`for_bearer`](Self::for_bearer), but the admission also ends when the
    /// token's key is withdrawn: see [`Server::retain_bearers`](crate::Server::retain_bearers). With
    /// `has_session`, conditions for agents are decided by [`for_agent`](Self::for_agent), which must follow.
    ///
    /// # Errors
    /// The policy does not accept the subject of the token.
    pub fn for_bearer_of_key(
        &self,
        bearer: BearerCaller,
        key: Sha256,
        has_session: bool,
    ) -> Result<Admission, Rejection> {
        self.for_token(Bearer { caller: bearer, key: Some(key), has_session })
    }

    fn for_token(&self, bearer: Bearer) -> Result<Admission, Rejection> {
        match self.for_stream(Some(bearer)) {
            Some(admission) => admission.recheck().map(|()| admission),
            None => Ok(self.clone()),
        }
    }

    /// Returns true if the caller is known by a bearer token.
    pub fn is_bearer(&self) -> bool {
        self.connection().bearer.is_some()
    }

    /// Registers a stream as a connection of its own; `None` if this one is in no registry.
    fn for_stream(&self, bearer: Option<Bearer>) -> Option<Admission> {
        let registry = self.registration.registry()?;
        let connection = self.connection();
        let chain = connection.newest_peer().map(|(_, chain)| chain);
        let registration = registry.register(NewConnection {
            name: connection.name.clone(),
            peer: connection.newest_identity(),
            chain: chain.unwrap_or_default(),
            own: connection.newest_own(),
            policy_exempt: false,
            plaintext: false,
            plaintext_until: connection.without_tls.then(|| connection.deadline()),
            bearer,
            epoch: connection.epoch,
            purpose: connection.purpose,
            endpoint: connection.endpoint,
            resumed: connection.resumed,
            since: connection.since,
        });
        let registration = registration.inside(self.registration.connection.clone());
        Some(Admission::new(registration, self.authorizer.clone()))
    }

    /// Records that no end-to-end session runs on this connection, and checks the policy again.
    ///
    /// # Errors
    /// The policy requires an agent.
    pub fn without_agent(&self) -> Result<(), Rejection> {
        self.set_agent(AgentProof::Absent)
    }

    /// Checks the policy for one stream without an end-to-end session. Other streams of the connection may
    /// have one.
    ///
    /// # Errors
    /// The policy does not accept the peer, or requires an agent.
    pub fn check_bare_stream(&self) -> Result<(), Rejection> {
        // Recorded first, so that a concurrent change of the policy checks this stream too.
        self.connection().set_bare_stream();
        self.recheck()?;
        let Some(authorizer) = &self.authorizer else { return Ok(()) };
        if self.connection().policy_exempt {
            return Ok(());
        }
        authorizer.view().accept.allow().check(&self.connection().least_authenticated_caller())
    }

    fn set_agent(&self, agent: AgentProof) -> Result<(), Rejection> {
        let earlier = self.connection().replace_agent(agent);
        // Each stream of a connection sets the same agent again: only a change needs a new check.
        if earlier != agent {
            *self.checked.lock() = None;
        }
        self.recheck()
    }

    /// Checks whether the peer is still trusted and accepted. Call it for every new stream of a connection
    /// that carries several. Costs nothing while neither trust nor policy has changed.
    ///
    /// # Errors
    /// Why the peer is rejected.
    pub fn recheck(&self) -> Result<(), Rejection> {
        let Some(authorizer) = &self.authorizer else { return Ok(()) };
        let connection = self.connection();
        authorizer.check_certificate_shown(connection)?;
        let view = authorizer.view();
        let mut checked = self.checked.lock();
        let expired = authorizer.now() > connection.deadline();
        if !expired && checked.as_ref().is_some_and(|earlier| earlier.is_same(&view)) {
            return Ok(());
        }
        if connection.policy_exempt {
            return Ok(());
        }
        if expired && connection.bearer.is_some() {
            let now = authorizer.now();
            let not_after = connection.deadline();
            return Err(Rejection::Expired { what: "the bearer token", now, not_after });
        }
        if expired && connection.without_tls {
            return Err(Rejection::NotAllowed {
                came: connection.peer_name(),
                expected: format!("TLS (plaintext was accepted until {})", connection.deadline()),
            });
        }
        if let Some((_, chain)) = connection.newest_peer() {
            authorizer.authorize(&view, &chain)?;
        }
        let caller = connection.caller();
        view.accept.allow().check(&caller)?;
        if caller.plaintext && view.accept.allow().judge(&caller) != Verdict::Yes {
            return Err(Rejection::NotAllowed {
                came: connection.peer_name(),
                expected: view.accept.allow().to_string(),
            });
        }
        *checked = Some(view);
        Ok(())
    }
}
