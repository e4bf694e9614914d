//! The state of one live connection, shared by its stream and the registry.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use certus_pki::{AgentProof, Caller, CertId, Epoch, Peer, Purpose, Sha256, UnixTime};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::Chain;
use crate::connections::connection_info::{ConnectionId, ConnectionInfo, PeerIdentity};
use crate::connections::lifecycle::CutReason;
use crate::trust::identity::Identity;

/// The number of a listener or dialer in its registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EndpointId(pub(crate) u64);

impl EndpointId {
    /// The endpoint of connections that are in no registry.
    pub(crate) const UNREGISTERED: EndpointId = EndpointId(0);
}

/// The facts that are known about a connection when it is registered.
pub(crate) struct NewConnection {
    /// The name of its listener or dialer.
    pub(crate) name: Arc<str>,
    pub(crate) peer: Option<PeerIdentity>,
    pub(crate) chain: Chain,
    /// The identity that we presented in the handshake.
    pub(crate) own: Option<Arc<Identity>>,
    /// True if the peer presented no certificate and the accept policy does not apply to it; see
    /// `AnonymousPeers::Accept`.
    pub(crate) policy_exempt: bool,
    /// True if the peer is a plaintext client.
    pub(crate) plaintext: bool,
    /// The time until which the connection is accepted, if it has no TLS.
    pub(crate) plaintext_until: Option<UnixTime>,
    /// The bearer token by which the caller is known.
    pub(crate) bearer: Option<Bearer>,
    pub(crate) epoch: Epoch,
    pub(crate) purpose: Purpose,
    pub(crate) endpoint: EndpointId,
    pub(crate) resumed: bool,
    pub(crate) since: UnixTime,
}

/// A caller that is known by a bearer token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BearerCaller {
    /// The token's subject.
    pub subject: Arc<str>,
    /// The token's expiry.
    pub expires_at: UnixTime,
}

/// A caller with a bearer token, and the id of the key that verified its token.
#[derive(Clone)]
pub(crate) struct Bearer {
    pub(crate) caller: BearerCaller,
    pub(crate) key: Option<Sha256>,
    /// True if an end-to-end session follows the token.
    pub(crate) has_session: bool,
}

/// A live connection.
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    pub(crate) name: Arc<str>,
    pub(crate) peer: Option<PeerIdentity>,
    pub(crate) chain: Chain,
    pub(crate) own: Option<Arc<Identity>>,
    pub(crate) policy_exempt: bool,
    pub(crate) plaintext: bool,
    /// True if the connection has no TLS. An end-to-end session may still authenticate the peer.
    pub(crate) without_tls: bool,
    pub(crate) bearer: Option<Bearer>,
    agent: Mutex<AgentProof>,
    /// True if a stream without an end-to-end session was opened on the connection.
    has_bare_stream: AtomicBool,
    /// The number of its streams that are registered as connections of their own, because an end-to-end
    /// session authenticated their sender.
    inner_sessions: AtomicUsize,
    /// True if the connection is closed, although a pool may still have its admission.
    pub(crate) is_closed: AtomicBool,
    pub(crate) epoch: Epoch,
    pub(crate) purpose: Purpose,
    pub(crate) endpoint: EndpointId,
    pub(crate) resumed: bool,
    pub(crate) since: UnixTime,
    /// The last second in which the newest check allows the connection, in Unix seconds. Written under the
    /// lock of the registry, whose index depends on it.
    deadline: AtomicI64,
    /// The time at which the registry looks at the connection next: at its deadline, or later while it waits
    /// for a manager to report the peer's renewed certificate. Written under the lock of the registry.
    next_sweep: AtomicI64,
    /// The time at which a manager is asked about the peer next. Written under the lock of the registry.
    next_check: AtomicI64,
    renewed: Mutex<Renewed>,
    cut_reason: OnceLock<CutReason>,
    /// True if the cut was reported; see [`Connection::take_report`].
    cut_reported: AtomicBool,
    pub(crate) reader: AtomicWaker,
    pub(crate) writer: AtomicWaker,
    pub(crate) cancelled: CancellationToken,
    /// Cancelled when both ends should finish.
    pub(crate) draining: CancellationToken,
}

/// Certificates that are newer than those of the handshake, for a connection that outlives them.
#[derive(Default)]
struct Renewed {
    peer: Option<(Arc<Peer>, Chain)>,
    own: Option<Arc<Identity>>,
}

impl Connection {
    pub(crate) fn new(id: ConnectionId, new: NewConnection) -> Connection {
        let chain_not_after = new.peer.as_ref().map(|peer| peer.peer.chain_not_after);
        let token_ends = new.bearer.as_ref().map(|bearer| bearer.caller.expires_at);
        let deadline =
            token_ends.or(chain_not_after).or(new.plaintext_until).map_or(i64::MAX, UnixTime::secs);
        Connection {
            id,
            name: new.name,
            peer: new.peer,
            chain: new.chain,
            own: new.own,
            policy_exempt: new.policy_exempt,
            plaintext: new.plaintext,
            without_tls: new.plaintext_until.is_some(),
            agent: Mutex::new(
                if new.plaintext || new.bearer.as_ref().is_some_and(|bearer| !bearer.has_session) {
                    AgentProof::Absent
                } else {
                    AgentProof::Awaited
                },
            ),
            bearer: new.bearer,
            has_bare_stream: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            inner_sessions: AtomicUsize::new(0),
            epoch: new.epoch,
            purpose: new.purpose,
            endpoint: new.endpoint,
            resumed: new.resumed,
            since: new.since,
            deadline: AtomicI64::new(deadline),
            next_sweep: AtomicI64::new(deadline),
            next_check: AtomicI64::new(i64::MAX),
            renewed: Mutex::default(),
            cut_reason: OnceLock::new(),
            cut_reported: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
            cancelled: CancellationToken::new(),
            draining: CancellationToken::new(),
        }
    }

    /// Returns a copy that policies judge alike. It holds neither our key nor the wakers of tasks.
    pub(crate) fn without_resources(&self) -> Connection {
        let chain = self.newest_peer().map(|(_, chain)| chain).unwrap_or_default();
        let new = NewConnection {
            name: self.name.clone(),
            peer: self.newest_identity(),
            chain,
            own: None,
            policy_exempt: self.policy_exempt,
            plaintext: self.plaintext,
            plaintext_until: self.without_tls.then(|| self.deadline()),
            bearer: self.bearer.clone(),
            epoch: self.epoch,
            purpose: self.purpose,
            endpoint: self.endpoint,
            resumed: self.resumed,
            since: self.since,
        };
        let copy = Connection::new(self.id, new);
        copy.replace_agent(*self.agent.lock());
        copy.has_bare_stream.store(self.has_bare_stream.load(Ordering::Relaxed), Ordering::Relaxed);
        copy
    }

    /// Returns the agent that an end-to-end session has authenticated.
    pub(crate) fn agent(&self) -> Option<certus_pki::AgentId> {
        match *self.agent.lock() {
            AgentProof::Is(agent) => Some(agent),
            AgentProof::Awaited | AgentProof::Absent => None,
        }
    }

    /// Returns why the connection was cut; `None` while it is open.
    pub(crate) fn cut_reason(&self) -> Option<&CutReason> {
        self.cut_reason.get()
    }

    /// Closes the connection. Only the first reason is kept.
    pub(crate) fn cut(&self, reason: CutReason) {
        if self.cut_reason.set(reason).is_ok() {
            // In this order, so that a task that waits for both does not take the cut for a drain.
            self.cancelled.cancel();
            self.draining.cancel();
            self.reader.wake();
            self.writer.wake();
        }
    }

    /// Closes a connection whose inner sessions are reported instead of it.
    pub(crate) fn cut_unreported(&self, reason: CutReason) {
        self.cut_reported.store(true, Ordering::Relaxed);
        self.cut(reason);
    }

    /// Returns true for the first call only: each cut is reported once.
    pub(crate) fn take_report(&self) -> bool {
        !self.cut_reported.swap(true, Ordering::Relaxed)
    }

    /// Returns true if listings and metrics include the connection. They omit it if all its streams are
    /// listed separately.
    pub(crate) fn is_listed(&self) -> bool {
        !self.is_closed.load(Ordering::Relaxed)
            && (self.inner_sessions.load(Ordering::Relaxed) == 0
                || self.has_bare_stream.load(Ordering::Relaxed))
    }

    pub(crate) fn add_inner_session(&self) {
        self.inner_sessions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn remove_inner_session(&self) {
        self.inner_sessions.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn set_bare_stream(&self) {
        self.has_bare_stream.store(true, Ordering::Relaxed);
    }

    /// Sets what is known of the agent behind the connection, and returns what was known before.
    pub(crate) fn replace_agent(&self, agent: AgentProof) -> AgentProof {
        std::mem::replace(&mut *self.agent.lock(), agent)
    }

    /// Returns true if the connection must be closed once a certificate is required.
    pub(crate) fn lacks_certificate(&self) -> bool {
        self.peer.is_none() && !self.without_tls && !self.policy_exempt
    }

    /// Returns the last second in which the newest check allows the connection.
    pub(crate) fn deadline(&self) -> UnixTime {
        UnixTime::from_secs(self.deadline.load(Ordering::Acquire))
    }

    pub(crate) fn set_deadline(&self, deadline: UnixTime) {
        self.deadline.store(deadline.secs(), Ordering::Release);
        self.set_next_sweep(deadline);
    }

    pub(crate) fn next_sweep(&self) -> UnixTime {
        UnixTime::from_secs(self.next_sweep.load(Ordering::Acquire))
    }

    pub(crate) fn set_next_sweep(&self, at: UnixTime) {
        self.next_sweep.store(at.secs(), Ordering::Release);
    }

    pub(crate) fn next_check(&self) -> UnixTime {
        UnixTime::from_secs(self.next_check.load(Ordering::Acquire))
    }

    pub(crate) fn set_next_check(&self, at: UnixTime) {
        self.next_check.store(at.secs(), Ordering::Release);
    }

    /// Returns the peer by its newest known certificate, and the chain of that certificate.
    pub(crate) fn newest_peer(&self) -> Option<(Arc<Peer>, Chain)> {
        let renewed = self.renewed.lock().peer.clone();
        renewed.or_else(|| self.peer.as_ref().map(|shown| (shown.peer.clone(), self.chain.clone())))
    }

    /// Returns the peer by its newest known certificate, as a [`PeerIdentity`]. Renewals are known for nodes
    /// of a cluster only, and their certificates have no other names.
    pub(crate) fn newest_identity(&self) -> Option<PeerIdentity> {
        let renewed = self.renewed.lock().peer.clone();
        renewed.map(|(peer, _)| PeerIdentity::of_cluster(peer, self.epoch)).or_else(|| self.peer.clone())
    }

    /// Returns our own identity by our newest certificate, if the connection may outlive the one in the
    /// handshake.
    pub(crate) fn newest_own(&self) -> Option<Arc<Identity>> {
        self.renewed.lock().own.clone().or_else(|| self.own.clone())
    }

    pub(crate) fn peer_renewed(&self, peer: Arc<Peer>, chain: Chain) {
        self.renewed.lock().peer = Some((peer, chain));
    }

    pub(crate) fn own_renewed(&self, own: Arc<Identity>) {
        self.renewed.lock().own = Some(own);
    }

    /// Returns true if a revocation of `cert`, a certificate of the peer, affects the connection. It does not
    /// if `cert` has expired and the peer has a newer one.
    pub(crate) fn depends_on(&self, cert: &CertId, now: UnixTime) -> bool {
        let is_newest = self.newest_peer().is_some_and(|(newest, _)| newest.cert == *cert);
        is_newest || self.peer.as_ref().is_some_and(|shown| now <= shown.peer.not_after)
    }

    /// Returns true if a revocation of `cert`, a certificate of ours, affects the connection.
    pub(crate) fn depends_on_own(&self, cert: &CertId, now: UnixTime) -> bool {
        let is_newest = self.newest_own().is_some_and(|newest| newest.cert_id() == Some(*cert));
        is_newest || self.own.as_ref().is_some_and(|shown| now <= shown.leaf().not_after)
    }

    /// Returns true if we presented another certificate than `current` in the handshake. The same files may
    /// have been loaded twice, and a new root gives the same certificate another chain.
    pub(crate) fn has_other_identity_than(&self, current: &Arc<Identity>) -> bool {
        self.own
            .as_ref()
            .is_some_and(|own| !Arc::ptr_eq(own, current) && own.leaf().der != current.leaf().der)
    }

    /// Returns the peer as accept policies see it.
    pub(crate) fn caller(&self) -> Caller<'_> {
        let mut caller = Caller::known(self.peer.as_ref().map(|peer| &*peer.peer), *self.agent.lock());
        caller.names = self.peer.as_ref().map(|peer| &peer.names);
        caller.plaintext = self.plaintext;
        caller.bearer = self.bearer.as_ref().map(|bearer| &*bearer.caller.subject);
        caller
    }

    /// Returns the peer of the least authenticated stream, as accept policies see it.
    pub(crate) fn least_authenticated_caller(&self) -> Caller<'_> {
        let mut caller = self.caller();
        if caller.agent == AgentProof::Awaited && self.has_bare_stream.load(Ordering::Relaxed) {
            caller.agent = AgentProof::Absent;
        }
        caller
    }

    /// Returns the name of the peer in records.
    pub(crate) fn peer_name(&self) -> String {
        if let Some(bearer) = &self.bearer {
            return format!("jwt:{}", bearer.caller.subject);
        }
        match (&self.peer, *self.agent.lock()) {
            (Some(peer), _) => peer.name(),
            (None, AgentProof::Is(agent)) => format!("agent:{agent}"),
            (None, _) if self.plaintext => "plaintext".to_owned(),
            (None, _) => "an unknown caller".to_owned(),
        }
    }

    pub(crate) fn info(&self) -> ConnectionInfo {
        ConnectionInfo {
            id: self.id,
            name: self.name.clone(),
            peer: self.newest_identity(),
            agent: self.agent(),
            plaintext: self.plaintext,
            purpose: self.purpose,
            resumed: self.resumed,
            since: self.since,
        }
    }
}
