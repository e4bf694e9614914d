//! The current credentials of a process: published as whole snapshots, read by listeners and dialers.
//!
//! When [`Publisher::publish`] returns, the connections that the new snapshot does not trust are cut.

use std::sync::{Arc, Weak};
use std::time::Duration;

use certus_pki::{Bundle, CertId, Delta, Lifetime, Rejection, UnixTime};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Clock;
use crate::connections::connection_info::{ConnectionInfo, CutRecord};
use crate::connections::registry::{ChangedBy, Holder, Registry, Scope};
use crate::trust::identity::Identity;
use crate::trust::snapshot::{PublishError, Snapshot};

/// Credentials that are derived from others, and must be updated when those change.
pub trait Follower: Send + Sync {
    /// Updates the derived credentials after the base credentials were published, and returns the connections
    /// that this cut.
    fn base_changed(&self, by: ChangedBy) -> Vec<CutRecord>;
}

type Followers = Arc<Mutex<Vec<Weak<dyn Follower>>>>;

/// Replaces the snapshot, and enforces the new one on live connections.
pub struct Publisher {
    current: watch::Sender<Arc<Snapshot>>,
    registry: Arc<Registry>,
    scope: Scope,
    followers: Followers,
    clock: Clock,
    /// Held while a snapshot is checked, published and enforced.
    publish_lock: Mutex<()>,
}

impl Publisher {
    /// Starts with `initial`, unchecked: a node whose certificate has expired must still be able to start
    /// and report it. [`Snapshot::check`] tells whether the snapshot is usable.
    pub fn new(initial: Snapshot, clock: Clock) -> Publisher {
        let registry = Arc::new(Registry::default());
        let scope = registry.new_scope(None);
        Publisher::in_registry(initial, registry, scope, clock)
    }

    /// Creates a publisher for credentials that are derived from `base` and share its registry. With
    /// `own_roots` its peers are verified by its own roots, otherwise by those of `base`. See
    /// [`Credentials::follow`].
    pub fn above(base: &Credentials, initial: Snapshot, own_roots: bool) -> Publisher {
        let scope = base.registry.new_scope((!own_roots).then_some(base.scope));
        Publisher::in_registry(initial, base.registry.clone(), scope, base.clock.clone())
    }

    fn in_registry(initial: Snapshot, registry: Arc<Registry>, scope: Scope, clock: Clock) -> Publisher {
        Publisher {
            current: watch::Sender::new(Arc::new(initial)),
            registry,
            scope,
            followers: Followers::default(),
            clock,
            publish_lock: Mutex::new(()),
        }
    }

    /// Returns a handle for listeners and dialers. Cheap to clone.
    pub fn credentials(&self) -> Credentials {
        Credentials {
            current: self.current.subscribe(),
            registry: self.registry.clone(),
            scope: self.scope,
            followers: self.followers.clone(),
            clock: self.clock.clone(),
        }
    }

    /// Returns the live connections under these credentials and under those derived from them.
    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// Returns the current snapshot.
    pub fn current(&self) -> Arc<Snapshot> {
        self.current.borrow().clone()
    }

    /// Replaces the snapshot. When this returns, new handshakes use the new one, and the connections that it
    /// does not trust have been cut. Returns those connections. Credentials that are derived from these are
    /// updated too.
    ///
    /// A new identity must be valid under the snapshot's own bundle. An unchanged one is not checked: if it
    /// was revoked, the rest of the new bundle must still be enforced.
    ///
    /// # Errors
    /// [`PublishError`]; the current snapshot then stays in force unchanged (I9).
    pub fn publish(&self, snapshot: Snapshot) -> Result<Vec<CutRecord>, PublishError> {
        self.replace(ChangedBy::Authority, |_| snapshot)
    }

    /// Publishes like [`Publisher::publish`], with the origin of the change. If it is the configuration,
    /// connections that the new roots do not trust are closed by
    /// [`on_policy_change`](crate::Lifecycle::on_policy_change).
    ///
    /// # Errors
    /// As [`Publisher::publish`].
    pub fn publish_by(&self, by: ChangedBy, snapshot: Snapshot) -> Result<Vec<CutRecord>, PublishError> {
        self.replace(by, |_| snapshot)
    }

    /// Replaces the identity and keeps the bundle; see [`Publisher::publish`].
    pub fn publish_identity(&self, identity: Arc<Identity>) -> Result<Vec<CutRecord>, PublishError> {
        self.replace(ChangedBy::Authority, |current| Snapshot::new(Some(identity), current.bundle().clone()))
    }

    /// Replaces the bundle and keeps the identity; see [`Publisher::publish`].
    pub fn publish_bundle(&self, bundle: Arc<Bundle>) -> Result<Vec<CutRecord>, PublishError> {
        self.replace(ChangedBy::Authority, |current| Snapshot::new(current.identity().cloned(), bundle))
    }

    /// Applies a change to the bundle. A delta that is not newer than the bundle changes nothing. See
    /// [`Publisher::publish`].
    pub fn apply(&self, delta: &Delta) -> Result<Vec<CutRecord>, PublishError> {
        self.replace(ChangedBy::Authority, |current| {
            let mut bundle = Bundle::clone(current.bundle());
            bundle.apply(delta);
            bundle.forget_expired((self.clock)());
            Snapshot::new(current.identity().cloned(), Arc::new(bundle))
        })
    }

    /// Checks whether [`Publisher::publish`] would accept `snapshot` now.
    ///
    /// # Errors
    /// Why it would not.
    pub fn check(&self, snapshot: &Snapshot) -> Result<(), PublishError> {
        match self.current().check_successor(snapshot)? {
            true => snapshot.check((self.clock)()),
            false => Ok(()),
        }
    }

    /// Closes the connections whose peers the current roots authenticated, by
    /// [`on_revocation`](crate::Lifecycle::on_revocation): no revocation data has arrived since `since`.
    pub fn trust_stale(&self, since: UnixTime) -> Vec<CutRecord> {
        self.registry.trust_stale(self.scope, since)
    }

    /// Lets connections outlive the certificates of peers that renew, where the lifecycle says
    /// [`Action::Follow`](crate::Action::Follow). After a peer certificate expires, its connections wait up
    /// to `max_wait` for a manager to report the renewed one. With `None`, the initial state, no manager can
    /// be asked, and connections end when the certificate expires.
    ///
    /// The application asks managers about [`Credentials::expiring_peers`], and passes their answers to
    /// [`Publisher::update_holder`].
    pub fn follow_peers(&self, max_wait: Option<Lifetime>) {
        self.registry.follow(self.scope, max_wait);
    }

    /// Applies what a manager reports about the holder of `cert`: the holder's connections live as long as
    /// its newest certificate, or are closed if its identity is revoked. Returns the connections that were
    /// cut.
    pub fn update_holder(&self, cert: CertId, holder: &Holder) -> Vec<CutRecord> {
        // Locked, so that no revocation is published between the check and the update of the registry.
        let _publishing = self.publish_lock.lock();
        self.registry.update_holder(self.scope, cert, holder, self.current().bundle(), (self.clock)())
    }

    /// Makes the next snapshot from the current one, publishes and enforces it, all under one lock.
    fn replace(
        &self,
        by: ChangedBy,
        next: impl FnOnce(&Snapshot) -> Snapshot,
    ) -> Result<Vec<CutRecord>, PublishError> {
        let _publishing = self.publish_lock.lock();
        let now = (self.clock)();
        let current = self.current();
        let snapshot = next(&current);
        let has_new_identity = current.check_successor(&snapshot)?;
        if has_new_identity {
            snapshot.check(now)?;
        }
        let snapshot = Arc::new(snapshot);
        // Published before it is enforced: a handshake that registers in between reads it and checks again.
        self.current.send_replace(snapshot.clone());
        if let Some(identity) = snapshot.identity().filter(|_| has_new_identity) {
            self.registry.own_renewed(self.scope, identity);
        }
        let mut cuts = self.registry.enforce(self.scope, current.bundle(), snapshot.bundle(), by, now);
        if let Some(identity) = snapshot.identity().filter(|_| has_new_identity) {
            cuts.extend(self.registry.rotated(self.scope, identity));
        }
        let followers = {
            let mut followers = self.followers.lock();
            followers.retain(|follower| follower.strong_count() > 0);
            followers.clone()
        };
        cuts.extend(
            followers.iter().filter_map(Weak::upgrade).flat_map(|follower| follower.base_changed(by)),
        );
        Ok(cuts)
    }
}

/// A handle to the current credentials, for listeners and dialers.
#[derive(Clone)]
pub struct Credentials {
    current: watch::Receiver<Arc<Snapshot>>,
    registry: Arc<Registry>,
    pub(crate) scope: Scope,
    followers: Followers,
    clock: Clock,
}

impl Credentials {
    /// Returns the newest snapshot.
    pub fn current(&self) -> Arc<Snapshot> {
        self.current.borrow().clone()
    }

    /// Waits for a snapshot that this handle has not reported yet. Returns false once the publisher is
    /// dropped.
    pub async fn changed(&mut self) -> bool {
        self.current.changed().await.is_ok()
    }

    /// Returns the live connections under these credentials and all others that share their registry; see
    /// [`Publisher::above`].
    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// Calls `follower` in every publish, before that returns, until the follower is dropped.
    pub fn follow(&self, follower: Weak<dyn Follower>) {
        self.followers.lock().push(follower);
    }

    /// Returns peer certificates that expire soon, or have expired, while connections depend on them: up to
    /// about `limit` certificates whose holders a manager should be asked about now. See
    /// [`Publisher::follow_peers`].
    pub fn expiring_peers(&self, limit: usize) -> Vec<CertId> {
        self.registry.expiring_peers(self.now(), limit)
    }

    /// Returns true if a live connection uses these credentials, not just others in the same registry.
    pub fn is_used(&self) -> bool {
        self.registry.is_used(self.scope)
    }

    /// Lists the live connections that would be rejected if `bundle` replaced the current one, with the
    /// reason. Nothing is cut. Connections whose peers other roots verify are not included.
    pub fn shadow(&self, bundle: &Bundle) -> Vec<(ConnectionInfo, Rejection)> {
        self.registry.shadow(self.scope, bundle, self.now())
    }

    /// Lists the recent callers that have no live connection, each with the reason for which `bundle` would reject it.
    #[doc(hidden)]
    pub fn shadow_recent(&self, bundle: &Bundle) -> Vec<(ConnectionInfo, Option<Rejection>)> {
        self.registry.shadow_recent(self.scope, [self.current().bundle(), bundle], self.now())
    }

    /// Returns the clock that certificates are checked by.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the current time by that clock.
    pub fn now(&self) -> UnixTime {
        (self.clock)()
    }

    fn is_closed(&self) -> bool {
        self.current.has_changed().is_err()
    }
}

/// Cuts connections whose certificates have expired, at the start of each second of the clock, until the
/// publisher is dropped. Passes each batch to `report`. Spawn it once for each publisher.
pub async fn sweep_each_second(credentials: Credentials, mut report: impl FnMut(Vec<CutRecord>) + Send) {
    let mut tick = tokio::time::interval(CLOCK_POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut swept = None;
    while !credentials.is_closed() {
        tick.tick().await;
        let now = credentials.now();
        if swept.replace(now) == Some(now) {
            continue;
        }
        let cuts = credentials.registry.sweep(now);
        if !cuts.is_empty() {
            report(cuts);
        }
    }
}

/// Certificates expire at the end of a second; their connections are cut at most this much later.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
