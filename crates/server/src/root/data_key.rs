//! The root data key: it decrypts the root's key, and each manager holds it on its disk while the root is
//! online.
//!
//! When the root goes offline, every manager deletes its copy. When the root comes back at one manager, the
//! others fetch the new key from it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{LifeCycleCommand, ManagerRecord};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Feature, UnixTime, error_code};
use certus_server_core::issuing::error::MaintenanceError;
use certus_server_core::keys::ManagerDir;
use certus_server_core::keys::cluster_keys::{Receiver, TransferError};
use certus_server_core::keys::sealing::{Purpose, SealingKey};
use certus_server_core::keys::signing_root::{SigningRoot, active_root};
use certus_server_core::state::group::Managers;
use certus_server_core::state::poll::ManagerPoll;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tracing::{error, info, warn};

/// How soon a manager deletes its copy after the log took the root offline.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The timeout of a call to another manager, which only has to read its disk.
const REPLY_WITHIN: Duration = Duration::from_secs(3);
/// How long to wait until the log entry that a polling manager names is applied here.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);
/// The time to check that the root is still offline, and to delete the copy.
const DELETED_WITHIN: Duration = Duration::from_millis(500);
/// How long a new copy is kept if the outcome of bringing the root online is unknown. If the command is still
/// committed, no other key decrypts the root's key.
const OUTCOME_WITHIN: Duration = Duration::from_secs(600);
/// The pause between polls that ask whether the other managers have deleted their copies.
const POLL_AGAIN: Duration = Duration::from_millis(300);
/// How long to wait for managers that answer and have not deleted their copies yet.
const ALL_DELETED_WITHIN: Duration = Duration::from_secs(3);

/// How long a command waits for a majority to have a new key, and then for the other managers.
const SHARED_WITHIN: Duration = Duration::from_secs(6);
const ALL_SHARED_WITHIN: Duration = Duration::from_secs(2);
/// How long a manager that cannot be reached is asked for a new key, and the pause in between.
const AWAY_AFTER: Duration = Duration::from_secs(1);
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// The hint for a manager that lacks the key.
pub(crate) const WAY_OUT: &str = "start the manager that made the key: the others then fetch it by \
                                  themselves. If that manager is lost: certus cluster root rotate \
                                  --compromised --yes; or, if you have the root key in a file: certus \
                                  cluster root bring-online FILE --data-dir DIR";

/// Another manager's answer to a request for the data key.
enum KeyAt {
    Held(SealingKey),
    Missing,
    /// It does not answer.
    Unknown,
}

/// This manager's copy of the root data key.
pub(crate) struct RootDataKey {
    managers: Arc<Managers>,
    dir: ManagerDir,
    /// Held while the root's key leaves the cluster or comes back.
    pub(super) changing: tokio::sync::Mutex<()>,
    /// Until when the log may still bring the root online after an attempt with unknown outcome.
    undecided_until: Mutex<Option<Instant>>,
}

impl RootDataKey {
    pub(crate) fn new(managers: Arc<Managers>, dir: ManagerDir) -> RootDataKey {
        let changing = tokio::sync::Mutex::default();
        let undecided_until = Mutex::default();
        RootDataKey { managers, dir, changing, undecided_until }
    }

    /// Deletes the copy on this disk soon after the log took the root offline; runs until the manager stops.
    pub(crate) async fn delete_in_time(&self) {
        loop {
            if let Err(failed) = self.delete_if_offline().await {
                error!(explanation = %failed.explain(), "the key that decrypts the root key is still on this disk");
            }
            if let Err(failed) = self.record_deletion().await {
                tracing::debug!(explanation = %failed.explain(), "the deletion of the root data key is not recorded yet");
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Records in the log that this disk has no copy, so that the others still know it after this manager is lost.
    async fn record_deletion(&self) -> Result<(), StateError> {
        let (own, state) = (&self.managers.own, &self.managers.state);
        let is_due = |view: &certus_raft::storage::StateView| {
            Ok(certus_ca::uses(view, Feature::SafeDefaults)? && !certus_ca::has_deleted_root_key(view, own)?)
        };
        if self.dir.has_root_data_key() || !state.replica.has_leader() || !state.read(is_due)? {
            return Ok(());
        }
        // Held until the commit, so that this manager gets no new copy in between.
        let Ok(_not_changing) = self.changing.try_lock() else { return Ok(()) };
        let root = state.read(|view| active_root(view))?;
        let Some(root) = root.filter(|root| root.is_offline() && !self.dir.has_root_data_key()) else {
            return Ok(());
        };
        let command = LifeCycleCommand::ConfirmKeyDeletion { root: root.key_hash, by: own.clone() }.into();
        // A refused command would be audited, once a second.
        if state.read(|view| Ok(certus_ca::decide(view, state.now(), &command)?.reply.is_ok()))? {
            state.propose(&command).await?;
        }
        Ok(())
    }

    /// Deletes the copy on this disk if the root is recorded as offline.
    pub(super) async fn delete_if_offline(&self) -> Result<(), MaintenanceError> {
        if !self.dir.has_root_data_key() || !self.is_root_offline()? {
            return Ok(());
        }
        // While the root comes back, the new key is written before the record changes.
        let Ok(_not_changing) = self.changing.try_lock() else { return Ok(()) };
        // A committed entry that is not applied here yet may have brought the root back with this very key.
        if !self.is_undecided() && self.managers.state.catch_up().await && self.is_root_offline()? {
            self.delete()?;
        }
        Ok(())
    }

    /// Returns true if the root is offline according to this manager's state. False for a new manager that
    /// knows no root yet.
    pub(super) fn is_root_offline(&self) -> Result<bool, MaintenanceError> {
        let root = self.managers.state.read(|view| active_root(view)).map_err(MaintenanceError::State)?;
        Ok(root.is_some_and(|root| root.is_offline()))
    }

    pub(super) fn delete(&self) -> Result<(), MaintenanceError> {
        if self.dir.destroy_root_data_key().map_err(MaintenanceError::Keys)? {
            warn!("the root is offline: this manager has deleted the key that decrypts the root key");
        }
        Ok(())
    }

    /// Notes that a command that brings the root online may be committed, and that its outcome is unknown.
    pub(super) fn begin_undecided(&self) {
        *self.undecided_until.lock() = Some(Instant::now() + OUTCOME_WITHIN);
    }

    /// Notes that the outcome of that command is known.
    pub(super) fn end_undecided(&self) {
        *self.undecided_until.lock() = None;
    }

    fn is_undecided(&self) -> bool {
        let until = *self.undecided_until.lock();
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Fetches the key from another manager if the root is online and this disk has no copy: the root may
    /// have come back at another manager a moment ago.
    pub(crate) async fn fetch_if_missing(&self) -> Result<(), TransferError> {
        let root = self.managers.state.read(|view| active_root(view)).map_err(TransferError::State)?;
        match root.filter(|root| !root.is_offline() && !self.opens(root)) {
            Some(root) => self.fetch(&root).await.map(drop),
            None => Ok(()),
        }
    }

    /// Returns true if the copy on this disk decrypts the key of `root`.
    pub(super) fn opens(&self, root: &SigningRoot) -> bool {
        self.dir
            .cluster_key()
            .and_then(|key| self.dir.root_key(&self.managers.own.cluster, &key, root))
            .is_ok()
    }

    /// Requests the data key of `root` from the other managers. Returns true if any of them had it.
    pub(super) async fn fetch(&self, root: &SigningRoot) -> Result<bool, TransferError> {
        let others = self.managers.others();
        let mut answers: FuturesUnordered<_> = others.iter().map(|manager| self.ask(manager, root)).collect();
        while let Some((manager, answer)) = answers.next().await {
            let KeyAt::Held(root_data_key) = answer else { continue };
            let cluster_key = self.dir.cluster_key().map_err(TransferError::Keys)?;
            let cluster = &self.managers.own.cluster;
            let written = self.dir.write_root_data_key(cluster, &cluster_key, &root.data_key, &root_data_key);
            written.map_err(TransferError::Keys)?;
            info!(from = %manager.node, "fetched the key that decrypts the root key from another manager");
            return Ok(true);
        }
        Ok(false)
    }

    /// Requests the data key from one manager, and tries it on the key of `root`.
    async fn ask<'a>(&self, manager: &'a ManagerRecord, root: &SigningRoot) -> (&'a ManagerRecord, KeyAt) {
        let (own, state) = (&self.managers.own, &self.managers.state);
        let asked = async {
            let mut client = state.clients()?.client(manager.member, Some(&manager.address))?;
            let receiver = Receiver::generate().ok()?;
            let reply = client.keys(v1::KeysRequest { public_key: receiver.public() });
            let reply = match tokio::time::timeout(REPLY_WITHIN, reply).await.ok()? {
                Ok(reply) => reply.into_inner(),
                // It has answered, and has an outdated key or has not applied the change yet.
                Err(status) => return (!status.details().is_empty()).then_some(KeyAt::Missing),
            };
            let member = state.replica.status().member;
            let keys = receiver.open(&reply.encapsulated, &reply.sealed, &own.cluster, own, member).ok()?;
            let opens = |key: &SealingKey| {
                key.open(Purpose::RootKey, &own.cluster, &root.key_hash, &root.key_sealed).is_ok()
            };
            Some(keys.root_data_key.filter(opens).map_or(KeyAt::Missing, KeyAt::Held))
        };
        (manager, asked.await.unwrap_or(KeyAt::Unknown))
    }

    /// Waits until the other managers that answer have fetched the new data key of `root`. `done` says what is committed.
    ///
    /// # Errors
    /// No majority of the voters has it in time, so it could be lost with this manager.
    pub(super) async fn wait_shared(&self, root: &SigningRoot, done: &str) -> Result<(), Diagnostic> {
        let members = self.managers.state.replica.members();
        let votes = |member| members.iter().any(|known| known.id == member && known.voter);
        let majority = members.iter().filter(|member| member.voter).count() / 2 + 1;
        let mut holders = usize::from(votes(self.managers.state.replica.status().member));
        let others = self.managers.others();
        let begin = tokio::time::Instant::now();
        let fetched = others.iter().map(|manager| async move {
            loop {
                match self.ask(manager, root).await {
                    (_, KeyAt::Held(_)) => return votes(manager.member),
                    // One that is away must not delay the others' result.
                    (_, KeyAt::Unknown) if begin.elapsed() > AWAY_AFTER => return false,
                    _ => tokio::time::sleep(ASK_AGAIN).await,
                }
            }
        });
        let mut fetched: FuturesUnordered<_> = fetched.collect();
        let deadline = |holders| begin + if holders < majority { SHARED_WITHIN } else { ALL_SHARED_WITHIN };
        while let Ok(Some(is_held)) = tokio::time::timeout_at(deadline(holders), fetched.next()).await {
            holders += usize::from(is_held);
        }
        if holders >= majority {
            return Ok(());
        }
        let message = format!(
            "{done}, but no quorum of the managers has its key yet: if {} is lost, so is the key",
            self.managers.own.id
        );
        Err(Diagnostic::new(error_code::ROOT_ROTATION, message).compared(format!("{majority} voters"), holders).hint(
            "do not repeat the command. Keep this manager running, and start the others: they fetch the key \
             by themselves. certus cluster status shows who lacks it, and the remaining tasks",
        ))
    }

    /// Returns true if this disk has a copy once the log is applied up to `applied`; `None` on timeout. A
    /// manager that just took the root offline polls for this.
    pub(crate) async fn is_held_after(&self, applied: u64) -> Option<bool> {
        if !self.managers.state.replica.wait_applied(applied, APPLIED_WITHIN).await {
            return None;
        }
        let checked = tokio::time::timeout(DELETED_WITHIN, self.delete_if_offline()).await;
        matches!(checked, Ok(Ok(()))).then(|| self.dir.has_root_data_key())
    }

    /// Returns the managers that may still have a copy: by their answers in this poll, or for the others by the log.
    pub(crate) fn unconfirmed(&self, poll: &ManagerPoll) -> Vec<v1::Unconfirmed> {
        let own = self.dir.has_root_data_key().then(|| self.managers.own.clone());
        let others = poll.present.iter().filter(|present| present.opens_root != Some(false));
        let present = own.into_iter().chain(others.map(|present| present.node.clone()));
        let present =
            present.map(|node| v1::Unconfirmed { node: node.to_string(), answers: true, heard: None });
        let has_deleted = |node| {
            self.managers.state.read(|view| certus_ca::has_deleted_root_key(view, node)).unwrap_or(false)
        };
        let away = poll.away.iter().filter(|away| !has_deleted(&away.node)).map(|away| v1::Unconfirmed {
            node: away.node.to_string(),
            answers: false,
            heard: away.last_contact.map(UnixTime::secs),
        });
        present.chain(away).collect()
    }

    /// Waits until all managers that answer deleted their copies, for [`ALL_DELETED_WITHIN`] at most. Returns
    /// those that did not confirm it.
    pub(super) async fn wait_deleted_by_all(&self) -> Vec<String> {
        let until = Instant::now() + ALL_DELETED_WITHIN;
        loop {
            let poll = self.managers.poll().await.unwrap_or_default();
            let unconfirmed = self.unconfirmed(&poll);
            if !unconfirmed.iter().any(|manager| manager.answers) || Instant::now() >= until {
                return unconfirmed.into_iter().map(|manager| manager.node).collect();
            }
            tokio::time::sleep(POLL_AGAIN).await;
        }
    }
}

#[cfg(test)]
mod tests;
