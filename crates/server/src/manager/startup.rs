//! Loads what a manager needs from its data directory to start: identity, keys and trust.

use std::path::Path;
use std::sync::Arc;

use certus_ca::IssuerPurpose;
use certus_client::files::{IdentityDir, KeyLock, NodeDir};
use certus_pki::defaults::{CLOCK_BEHIND_MAX, CLOCK_LEAP_MAX};
use certus_pki::{Bundle, Epoch, Rejection, Role, Sha256, SpiffeId, UnixTime};
use certus_raft::Replica;
use certus_raft::storage::Storage;
use certus_server_core::keys::{IssuingKey, KeysError, ManagerDir};
use certus_server_core::state::replicated_state::clock_check::ClockError;
use certus_server_core::state::replicated_state::{CaMachine, ReplicatedState, StateError};
use certus_tls::{Identity, PublishError, Snapshot};

use crate::error::StartError;

/// The identity of a manager, as it was stored.
pub(crate) struct StoredManager {
    pub(crate) identity: SpiffeId,
    pub(crate) snapshot: Snapshot,
    pub(crate) issuing: IssuingKey,
    pub(crate) files: IdentityDir,
    /// The key of the active root, which tokens pin.
    pub(crate) pin: Sha256,
    /// True if its certificate expired while it was off, or is not valid yet.
    pub(crate) is_expired: bool,
}

impl StoredManager {
    /// Reads the data directory. `autolock` is true if the cluster key was locked.
    pub(crate) fn read(
        storage: &Storage,
        dir: &ManagerDir,
        node_dir: &NodeDir,
        now: UnixTime,
        autolock: bool,
    ) -> Result<StoredManager, StartError> {
        let view = storage.view().map_err(StartError::Storage)?;
        let damaged = |error| StartError::State(StateError::Store(error));
        let applied = certus_ca::bundle_at(&view, now).map_err(damaged)?;
        let is_new = applied.is_none();
        if is_new && dir.member().map_err(StartError::Keys)?.is_none() {
            // `cluster init` and `cluster restore` fill the store before the directory gets its name.
            return Err(StartError::Storage(storage.state_damaged("it knows no cluster")));
        }
        for id in node_dir.enrolled(Role::Manager).map_err(StartError::Files)? {
            let cluster_key = dir.cluster_key().map_err(StartError::Keys)?;
            let files = node_dir.identity(Role::Manager, &id);
            let cluster = match certus_ca::cluster_state(&view).map_err(damaged)? {
                Some(cluster) => cluster.name,
                // A new manager knows its cluster by its certificate. Its key may be locked.
                None => match files.look().map_err(StartError::Files)? {
                    Some(stored) => stored.identity.cluster,
                    None => continue,
                },
            };
            let passphrase = cluster_key.passphrase(&cluster);
            let passphrase = passphrase.map_err(|error| StartError::Keys(KeysError::Seal(error)))?;
            let files = files.under(KeyLock::new(passphrase, autolock));
            let Some(stored) = files.load().map_err(StartError::Files)? else { continue };
            let identity = stored.identity.clone();
            // After a crash, the state lacks the last entries until the log is replayed.
            let lags = applied.as_ref().is_none_or(|applied| applied.epoch() < stored.bundle.epoch());
            let record = certus_ca::node(&view, &identity).map_err(damaged)?;
            if !lags && record.is_none() {
                continue;
            }
            let is_member = !lags && record.is_some_and(|node| node.state == certus_ca::NodeState::Active);
            let issuing = dir
                .issuing_key(IssuerPurpose::Nodes, &identity.cluster, &cluster_key)
                .map_err(StartError::Keys)?;
            let own = Arc::new(Identity::new(&stored.key, stored.chain).map_err(StartError::Identity)?);
            let under = |bundle: &Bundle| {
                let snapshot = Snapshot::new(Some(own.clone()), Arc::new(bundle.clone()));
                match snapshot.check(now) {
                    Ok(()) => Ok((snapshot, false)),
                    Err(PublishError::Identity(
                        Rejection::Expired { .. } | Rejection::NotYetValid { .. },
                    )) => Ok((snapshot, true)),
                    // Clocks that were ahead have ended its issuer.
                    Err(PublishError::Identity(Rejection::IssuerNotActive { .. })) if is_member => {
                        Ok((snapshot, true))
                    }
                    Err(unusable) => Err(unusable),
                }
            };
            // The state may not know the manager's issuer yet. The bundle that was stored with its certificate does.
            let usable = match applied.as_ref().map(under) {
                Some(checked) if checked.is_ok() || !lags => checked,
                _ => under(&stored.bundle),
            };
            let (snapshot, is_expired) = usable.map_err(StartError::Unusable)?;
            let pin = snapshot.bundle().roots().first().map(|root| root.key_hash());
            let pin = pin.ok_or_else(|| StartError::NoData { path: dir.path().to_owned() })?;
            return Ok(StoredManager { identity, snapshot, issuing, files, pin, is_expired });
        }
        Err(StartError::NoIdentity { path: node_dir.root().to_owned() })
    }
}

/// Returns true if `data_dir` contains a manager's data that this user may see.
pub fn has_manager(data_dir: &Path) -> bool {
    ManagerDir::of(data_dir).exists().unwrap_or(false)
}

/// Returns the address where the API of the manager in `data_dir` listens, or listened last.
pub fn listen_address(data_dir: &Path) -> Option<std::net::SocketAddr> {
    ManagerDir::of(data_dir).listen().ok()
}

/// Fails if the only manager has replayed its log, and has not reached the `trusted` epoch of its own files. Nobody
/// could send it the rest.
pub(crate) fn check_complete(state: &ReplicatedState, trusted: Epoch) -> Result<(), StartError> {
    let applied = state.read(|view| certus_ca::epoch(view)).map_err(StartError::State)?;
    if state.replica.is_alone() && applied < trusted {
        return Err(StartError::OlderStore { applied, trusted });
    }
    Ok(())
}

/// Fails if the clock cannot be right, and makes the replica reject later leaps of it. With `accepted`, the
/// operator confirms that the clock is right however far it is ahead.
pub(crate) fn check(state: &ReplicatedState, accepted: bool) -> Result<(), StartError> {
    if !state.replica.is_alone() {
        return Ok(());
    }
    let view = state.replica.view().map_err(StartError::Storage)?;
    let applied = UnixTime::from_secs(view.at().map_err(StartError::Storage)?);
    let cluster = certus_ca::cluster_state(&view);
    let cluster = cluster.map_err(|error| StartError::State(StateError::Store(error)))?;
    let Some(known) = cluster.map(|cluster| cluster.last_at.max(applied)) else { return Ok(()) };
    let now = state.now();
    if known.secs_since(now) > i64::from(CLOCK_BEHIND_MAX.secs()) {
        return Err(StartError::Clock(ClockError::Behind { now, known }));
    }
    if accepted {
        return Ok(());
    }
    let leap = i64::from(CLOCK_LEAP_MAX.secs());
    if now.secs_since(known) > leap {
        return Err(StartError::Clock(ClockError::Ahead { now, known }));
    }
    state.replica.limit_clock_jumps(now.max(known).secs(), leap);
    Ok(())
}

/// Abandons the replica if the start fails or is cancelled. Its core then ends with the runtime, which is no failure.
pub(crate) struct AbandonOnDrop(Option<Replica<CaMachine>>);

impl AbandonOnDrop {
    pub(crate) fn new(state: &ReplicatedState) -> AbandonOnDrop {
        AbandonOnDrop(Some(state.replica.clone()))
    }

    /// Marks the start as complete.
    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        if let Some(replica) = &self.0 {
            replica.abandon();
        }
    }
}
