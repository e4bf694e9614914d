//! The check that every handshake, full or resumed, ends with (I11).
//!
//! [`PeerAuthorizer::admit`] verifies the peer's chain against the newest snapshot and policy, registers the
//! connection, and verifies again if either has changed in the meantime. No application data is read or
//! written before.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use certus_pki::{
    AcceptPolicy, AgentProof, Caller, Issuers, PeerQuery, Purpose, Rejection, Sha256, UnixTime, VerifiedPeer,
};
use parking_lot::Mutex;

use crate::connections::connection::{Connection, EndpointId, NewConnection};
use crate::connections::connection_info::{ConnectionInfo, CutRecord, PeerIdentity};
use crate::connections::expiry_grace;
use crate::connections::lifecycle::Lifecycle;
use crate::connections::registry::{EndpointRules, Registration, Registry};
use crate::credentials::Credentials;
use crate::peer_check::handshake_notes::{HandshakeNotes, update_notes};
use crate::trust::chain_cache::{ChainCache, chain_hash};
use crate::trust::identity::Identity;
use crate::trust::pinned_keys::PinnedPeerKeys;
use crate::trust::snapshot::View;
use crate::{Chain, Clock};

/// The authorizer of one listener or dialer: it decides which peers are accepted, and registers their
/// connections.
pub(crate) struct PeerAuthorizer {
    name: Arc<str>,
    registry: Arc<Registry>,
    clock: Clock,
    active: Mutex<ActivePolicy>,
    /// Held during a change of policy, so that the policy that is set last is also enforced last.
    update_lock: Mutex<()>,
    /// The side of the connection that the peers are on.
    purpose: Purpose,
    anonymous: AnonymousPeers,
    issuers: Issuers,
    /// Peers that are accepted with an expired certificate, by their keys.
    pub(crate) pinned_keys: Option<PinnedPeerKeys>,
    /// The time until which plaintext clients are accepted, in Unix seconds.
    plaintext_until: AtomicI64,
    /// Set once peers without a certificate are no longer accepted.
    certificate_required: AtomicBool,
    chain_cache: ChainCache,
    endpoint: EndpointId,
}

/// The policy that peers are checked against.
struct ActivePolicy {
    credentials: Credentials,
    accept: Arc<AcceptPolicy>,
}

/// The treatment of peers that present no certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnonymousPeers {
    /// The peers are rejected.
    Reject,
    /// The peers are accepted, whatever the accept policy says. The application decides what they may do.
    Accept,
    /// The accept policy decides.
    AskPolicy,
}

/// The result of a handshake.
pub(crate) struct FinishedHandshake {
    /// The peer's chain. rustls restores it when a session is resumed.
    pub(crate) chain: Chain,
    pub(crate) resumed: bool,
    /// The identity that we presented.
    pub(crate) own: Option<Arc<Identity>>,
    pub(crate) notes: HandshakeNotes,
}

impl PeerAuthorizer {
    pub(crate) fn new(
        credentials: Credentials,
        accept: AcceptPolicy,
        purpose: Purpose,
        anonymous: AnonymousPeers,
        issuers: Issuers,
        lifecycle: Lifecycle,
    ) -> PeerAuthorizer {
        let registry = credentials.registry().clone();
        let clock = credentials.clock().clone();
        let endpoint = registry.add_endpoint(EndpointRules {
            scope: credentials.scope,
            lifecycle,
            issuers,
            grace: accept.grace(),
        });
        PeerAuthorizer {
            name: Arc::default(),
            registry,
            clock,
            active: Mutex::new(ActivePolicy { accept: in_own_cluster(accept, &credentials), credentials }),
            update_lock: Mutex::new(()),
            purpose,
            anonymous,
            issuers,
            pinned_keys: None,
            plaintext_until: AtomicI64::new(i64::MAX),
            certificate_required: AtomicBool::new(false),
            chain_cache: ChainCache::default(),
            endpoint,
        }
    }

    /// Sets the name of the listener or dialer in listings.
    pub(crate) fn named(mut self, name: Arc<str>) -> PeerAuthorizer {
        self.name = name;
        self
    }

    pub(crate) fn now(&self) -> UnixTime {
        (self.clock)()
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the newest snapshot and policy.
    pub(crate) fn view(&self) -> View {
        let active = self.active.lock();
        View { snapshot: active.credentials.current(), accept: active.accept.clone() }
    }

    /// Verifies a chain against `view` and checks the accept policy.
    pub(crate) fn authorize<C: AsRef<[u8]>>(
        &self,
        view: &View,
        chain: &[C],
    ) -> Result<VerifiedPeer, Rejection> {
        let now = self.now();
        let hash = chain_hash(chain);
        if !view.snapshot.bundle().has_outdated_list(now)
            && let Some(peer) = self.chain_cache.get(view, &hash, now)
        {
            return Ok(peer);
        }
        let query = self.query(view, chain, now);
        let peer = match (query.verify_names(chain), &self.pinned_keys) {
            (Err(expired @ Rejection::Expired { .. }), Some(pinned)) => {
                pinned.verify_expired(query, chain, expired)?
            }
            (Err(early @ Rejection::NotYetValid { .. }), Some(pinned)) => {
                pinned.verify_early(query, chain, early)?
            }
            (verified, _) => verified.inspect_err(|rejection| note_unverified(query, chain, rejection))?,
        };
        view.accept.check_caller(&Caller::named(&peer)).inspect_err(|_| {
            update_notes(|notes| notes.refused = Some(peer.name()));
        })?;
        self.chain_cache.insert(view, hash, now, &peer);
        Ok(peer)
    }

    fn query<'a, C: AsRef<[u8]>>(&self, view: &'a View, chain: &[C], now: UnixTime) -> PeerQuery<'a> {
        let query = PeerQuery::new(view.snapshot.bundle(), now, self.purpose);
        let query = PeerQuery { issuers: self.issuers, grace: view.accept.grace(), ..query };
        expiry_grace::limit_grace(query, chain, view.snapshot.identity().map(|own| &**own))
    }

    /// Checks whether `peer`, verified when its session began, may resume it. Does not check signatures: the
    /// check after the handshake does, and a change of roots ends all sessions. If this returns false, a full
    /// handshake follows, in which the peer gets the alert for the real reason.
    pub(crate) fn may_resume(&self, peer: &VerifiedPeer) -> bool {
        let view = self.view();
        let bundle = view.snapshot.bundle();
        self.now() <= peer.chain_not_after
            && bundle.has_issuer(&peer.cert.issuer)
            && bundle.revocation(&peer.cert).is_none()
            && !bundle.has_outdated_list(self.now())
            && view.accept.check_caller(&Caller::named(peer)).is_ok()
    }

    /// Checks the peer of a finished handshake, and registers the connection.
    pub(crate) fn admit(&self, finished: FinishedHandshake) -> Result<Registration, Rejection> {
        self.admit_with(finished, || ())
    }

    /// Admits like [`PeerAuthorizer::admit`], and calls `before_registration` between verification and
    /// registration, for tests.
    pub(crate) fn admit_with(
        &self,
        finished: FinishedHandshake,
        before_registration: impl FnOnce(),
    ) -> Result<Registration, Rejection> {
        let FinishedHandshake { chain, resumed, own, notes } = finished;
        let view = self.view();
        let peer = match notes.verified {
            // The full handshake has just verified this chain against the same view. Only time has passed.
            Some((earlier, peer))
                if !resumed && earlier.is_same(&view) && self.now() <= peer.chain_not_after =>
            {
                Some(peer)
            }
            _ => self.authorize_or_anonymous(&view, &chain)?,
        };
        before_registration();
        let epoch = view.snapshot.epoch();
        let registration = self.registry.register(NewConnection {
            name: self.name.clone(),
            peer: peer.map(|peer| PeerIdentity::new(peer, epoch)),
            policy_exempt: chain.is_empty() && self.anonymous == AnonymousPeers::Accept,
            chain,
            own,
            plaintext: false,
            plaintext_until: None,
            bearer: None,
            epoch,
            purpose: self.purpose,
            endpoint: self.endpoint,
            resumed,
            since: self.now(),
        });
        self.check_certificate_shown(&registration.connection)?;
        // A change that is published from here on finds the connection in the registry. One that was
        // published since the first look at the view is checked here.
        let newest = self.view();
        if !newest.is_same(&view)
            && let Some(peer) = self.authorize_or_anonymous(&newest, &registration.connection.chain)?
        {
            self.registry.set_deadline(&registration.connection, &peer);
        }
        if let Some(current) = newest.snapshot.identity() {
            self.registry.rotated_during_handshake(&registration.connection, current);
        }
        Ok(registration)
    }

    fn authorize_or_anonymous(
        &self,
        view: &View,
        chain: &[Vec<u8>],
    ) -> Result<Option<VerifiedPeer>, Rejection> {
        match self.anonymous {
            AnonymousPeers::Accept if chain.is_empty() => Ok(None),
            AnonymousPeers::AskPolicy if chain.is_empty() => {
                let anonymous = Caller::known(None, AgentProof::Awaited);
                view.accept.allow().check(&anonymous).map(|()| None)
            }
            _ => self.authorize(view, chain).map(Some),
        }
    }

    /// Returns whether peers are accepted that were not asked for a certificate.
    pub(crate) fn accepts_unasked_peers(&self, view: &View) -> bool {
        self.anonymous != AnonymousPeers::AskPolicy || self.authorize_or_anonymous(view, &[]).is_ok()
    }

    /// Registers a connection without a TLS peer identity. The policy is not checked yet.
    pub(crate) fn register_unauthenticated(&self, plaintext: bool) -> Registration {
        let until = self.plaintext_until();
        let registration = self.registry.register(NewConnection {
            name: self.name.clone(),
            peer: None,
            chain: Chain::default(),
            own: None,
            policy_exempt: false,
            plaintext,
            plaintext_until: plaintext.then_some(until),
            bearer: None,
            epoch: self.view().snapshot.epoch(),
            purpose: self.purpose,
            endpoint: self.endpoint,
            resumed: false,
            since: self.now(),
        });
        // A date that is set from here on finds the connection in the registry.
        if plaintext && self.plaintext_until() != until {
            self.registry.set_plaintext_until(self.endpoint, self.plaintext_until(), self.now());
        }
        registration
    }

    /// Rejects a registered connection whose peer presented no certificate, if one is required by now. A
    /// later requirement finds the connection in the registry.
    pub(crate) fn check_certificate_shown(&self, connection: &Connection) -> Result<(), Rejection> {
        let missing = connection.lacks_certificate() && self.certificate_required.load(Ordering::Acquire);
        if missing { Err(Rejection::NoCertificate) } else { Ok(()) }
    }

    fn plaintext_until(&self) -> UnixTime {
        UnixTime::from_secs(self.plaintext_until.load(Ordering::Acquire))
    }
}

/// Changes of policy. Each returns the connections that it cut.
impl PeerAuthorizer {
    /// Replaces the accept policy, and closes the connections that the new one does not accept.
    pub(crate) fn set_accept(&self, accept: AcceptPolicy) -> Vec<CutRecord> {
        let _updating = self.update_lock.lock();
        let accept = in_own_cluster(accept, &self.active.lock().credentials);
        self.active.lock().accept = accept.clone();
        self.registry.recheck_policy(self.endpoint, &accept, self.view().snapshot.bundle(), self.now())
    }

    /// Switches to the credentials of `next`, which replaces this endpoint: their future snapshots are
    /// enforced on this endpoint's connections too. Returns whether the credentials changed.
    pub(crate) fn adopt_credentials(&self, next: &PeerAuthorizer) -> bool {
        let _updating = self.update_lock.lock();
        let credentials = next.active.lock().credentials.clone();
        let scope = credentials.scope;
        self.active.lock().credentials = credentials;
        self.registry.set_scope(self.endpoint, scope)
    }

    /// Checks the live connections against the current credentials.
    pub(crate) fn recheck_connections(&self) -> Vec<CutRecord> {
        let _updating = self.update_lock.lock();
        self.registry.recheck_trust(self.endpoint, &self.view().snapshot, self.now())
    }

    /// Requires a certificate from now on, and closes the connections of peers that presented none.
    pub(crate) fn require_certificates(&self) -> Vec<CutRecord> {
        self.certificate_required.store(true, Ordering::Release);
        self.registry.require_certificates(self.endpoint)
    }

    /// Closes the streams whose bearer tokens were verified by a key that is not among `keys`.
    pub(crate) fn retain_bearers(&self, keys: &[Sha256]) -> Vec<CutRecord> {
        self.registry.retain_bearers(self.endpoint, keys)
    }

    /// Sets until when plaintext clients are accepted.
    pub(crate) fn set_plaintext_until(&self, until: UnixTime) -> Vec<CutRecord> {
        let _updating = self.update_lock.lock();
        self.plaintext_until.store(until.secs(), Ordering::Release);
        self.registry.set_plaintext_until(self.endpoint, until, self.now())
    }
}

/// Listings, and previews of a change.
impl PeerAuthorizer {
    /// Returns the live connections, oldest first.
    pub(crate) fn connections(&self) -> Vec<ConnectionInfo> {
        let live = self.registry.connections_of(self.endpoint);
        live.iter().filter(|connection| connection.is_listed()).map(|connection| connection.info()).collect()
    }

    /// Returns the live connections of `earlier` that this endpoint would reject, with the reason; nothing is
    /// cut. Expiry is not checked, because it does not depend on the policy.
    pub(crate) fn shadow(&self, earlier: &PeerAuthorizer) -> Vec<(ConnectionInfo, Rejection)> {
        let view = self.view();
        let live = earlier.registry.connections_of(earlier.endpoint);
        let checked = live.iter().filter(|connection| !connection.policy_exempt && connection.is_listed());
        let rejected = checked
            .filter_map(|connection| Some((connection.info(), self.preview(&view, connection).err()?)));
        rejected.collect()
    }

    /// Returns the recent peers that this endpoint accepts, each with the reason for which `next` would not.
    pub(crate) fn shadow_recent(&self, next: &PeerAuthorizer) -> Vec<(ConnectionInfo, Option<Rejection>)> {
        let (view, next_view) = (self.view(), next.view());
        let recent = self.registry.recent_callers(self.now()).into_iter().map(|(connection, _)| connection);
        let accepted = recent.filter(|one| {
            one.name == self.name && one.purpose == self.purpose && self.preview(&view, one).is_ok()
        });
        accepted.map(|one| (one.info(), next.preview(&next_view, &one).err())).collect()
    }

    fn preview(&self, view: &View, connection: &Connection) -> Result<(), Rejection> {
        let now = self.now();
        let until = self.plaintext_until();
        if connection.without_tls && until < now {
            let expected = format!("TLS (plaintext is accepted until {until})");
            return Err(Rejection::NotAllowed { came: connection.peer_name(), expected });
        }
        let mut caller = connection.least_authenticated_caller();
        let peer = match connection.newest_peer() {
            // This endpoint requests no certificate.
            _ if self.anonymous == AnonymousPeers::AskPolicy => None,
            None if connection.without_tls => None,
            None => return Err(Rejection::NoCertificate),
            Some((_, chain)) => {
                let query = self.query(view, &chain, now.min(connection.deadline()));
                let peer = query.verify_names(&chain)?;
                view.accept.check_caller(&Caller::named(&peer))?;
                Some(peer)
            }
        };
        caller.peer = peer.as_deref();
        caller.names = peer.as_ref().map(|peer| &peer.names);
        view.accept.allow().check(&caller)
    }
}

impl Drop for PeerAuthorizer {
    fn drop(&mut self) {
        self.registry.remove_endpoint(self.endpoint);
    }
}

/// Binds the services in `accept` to the cluster of `credentials`. With roots of its own, only the identity names that.
fn in_own_cluster(accept: AcceptPolicy, credentials: &Credentials) -> Arc<AcceptPolicy> {
    let snapshot = credentials.current();
    let of_identity = || Some(&snapshot.identity()?.id()?.cluster);
    Arc::new(match snapshot.bundle().cluster().or_else(of_identity) {
        Some(cluster) => accept.in_cluster(cluster),
        None => accept,
    })
}

/// Notes the name of a peer whose certificate a trusted CA has signed, but that is revoked or has expired.
fn note_unverified<C: AsRef<[u8]>>(query: PeerQuery<'_>, chain: &[C], rejection: &Rejection) {
    let name = match rejection {
        // Revocations are checked after the path.
        Rejection::Revoked { .. } => {
            chain.first().and_then(|leaf| certus_pki::Certificate::from_der(leaf.as_ref()).ok()).map(|leaf| {
                let uri = leaf.uris.first().filter(|uri| uri.bytes().all(|byte| byte.is_ascii_graphic()));
                uri.cloned().or_else(|| leaf.sans.first().map(ToString::to_string)).unwrap_or_default()
            })
        }
        Rejection::Expired { not_after, .. } => {
            PeerQuery { now: *not_after, ..query }.verify_names(chain).ok().map(|peer| peer.name())
        }
        _ => None,
    };
    update_notes(|notes| notes.refused = name);
}
