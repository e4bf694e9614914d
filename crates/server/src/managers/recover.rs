//! Recovers a cluster that lost its majority from one remaining manager.
//!
//! Recovery runs while that manager is stopped. If another manager answers, the cluster is not lost, and
//! recovery would create a second cluster of the same name: it refuses unless the operator names that
//! manager.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_ca::store::{StoreError, View};
use certus_ca::{BeginGeneration, Circumstances, Command, Effects, LifeCycleCommand, NodeState};
use certus_client::api::is_manager_of;
use certus_client::files::NodeDir;
use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Epoch, Feature, NodeId, Role, SpiffeId, UnixTime, error_code};
use certus_raft::limits::Cadence;
use certus_raft::storage::{Storage, StorageError, blocking};
use certus_raft::{
    FIRST_MEMBER, MemberId, NoPeers, OpenError, Replayed, Replica, SingleVoterError, group,
    make_single_voter, replay_log,
};
use certus_server_core::keys::{KeysError, ManagerDir};
use certus_server_core::state::migration;
use certus_server_core::state::replicated_state::{CaMachine, ReplicatedState, StateError};
use certus_tls::Clock;
use futures_util::future::join_all;

/// The effects of a recovery, read without a change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryPreview {
    /// The manager that would remain.
    pub manager: SpiffeId,
    /// The number of voters in its group.
    pub voters: usize,
    /// The other members of its group, each with its number and its last address.
    pub others: Vec<(u64, String)>,
    /// Their identities by number, as far as they are on record.
    pub names: BTreeMap<MemberId, SpiffeId>,
    /// The epoch of the state.
    pub epoch: Epoch,
    /// The last entry that the state contains.
    pub applied: Option<u64>,
    /// The last entry of the log. All entries are kept.
    pub last: Option<u64>,
    /// The term and leader of that entry. Of two logs, the one with the higher pair is newer, even if it is shorter.
    pub last_term: (u64, MemberId),
    /// The effects of the recovery on holders and credentials.
    pub effects: Effects,
}

impl RecoveryPreview {
    /// Returns the numbers of the other members that answer now as managers of this cluster, at their
    /// addresses on record.
    pub async fn answering(&self, clock: &Clock) -> Vec<MemberId> {
        let probes =
            self.others.iter().filter(|(_, address)| !address.is_empty()).map(async |(id, address)| {
                // Not by the root: the others may have replaced it while this manager was away.
                is_manager_of(address, &self.manager.cluster, clock).await.then_some(*id)
            });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Returns the id of another member, or its number if it is not on record.
    pub fn name(&self, member: MemberId) -> String {
        self.names.get(&member).map_or_else(|| member.to_string(), |node| node.id.to_string())
    }

    /// Fails if another manager answers that is not in `abandoned`, by id or number.
    ///
    /// # Errors
    /// [`RecoverError::Answers`].
    pub async fn refuse_if_others_answer(
        &self,
        abandoned: &[String],
        clock: &Clock,
    ) -> Result<(), RecoverError> {
        let answering = self.answering(clock).await.into_iter().map(|member| {
            let address =
                self.others.iter().find(|(id, _)| *id == member).map(|(_, address)| address.clone());
            (self.name(member), address.unwrap_or_default())
        });
        let answering: Vec<(String, String)> =
            answering.filter(|(name, _)| !abandoned.contains(name)).collect();
        if answering.is_empty() { Ok(()) } else { Err(RecoverError::Answers { answering }) }
    }
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Recovered {
    /// The steps that are left.
    pub checklist: certus_wire::v1::Checklist,
    /// The state before the recovery.
    pub preview: RecoveryPreview,
    /// The first epoch of the new generation.
    pub epoch: Epoch,
}

/// Previews a recovery of the manager in `data_dir`.
///
/// # Errors
/// The manager runs, does not exist, or is the only one already.
pub fn preview(data_dir: &Path) -> Result<RecoveryPreview, RecoverError> {
    StoppedManager::open(data_dir)?.preview(certus_runtime::clock::system_clock()())
}

/// Makes the manager in `data_dir` the only voter of its group, and starts a new generation.
///
/// # Errors
/// As [`preview`], or a file cannot be written. An interrupted recovery either did not happen, or the
/// manager's next start completes it.
pub async fn recover(data_dir: &Path, clock: Clock) -> Result<Recovered, RecoverError> {
    let stopped = StoppedManager::open(data_dir)?;
    let preview = stopped.preview(clock())?;
    let at = clock();
    let commands = recovery(&stopped.replay()?, &preview.manager).map_err(RecoverError::Store)?;
    let member = stopped.member;
    blocking(|| make_single_voter::<CaMachine>(&stopped.storage, member, at.secs(), &commands))?;
    let (state, _lock) = stopped.start_alone(clock).await?;
    let epoch = state.read(|view| certus_ca::epoch(view)).map_err(RecoverError::StateError);
    let checklist = crate::effects::checklist(&state, Circumstances::default()).unwrap_or_default();
    // The log has the change, and a start repairs a store that was not closed.
    let _ = state.replica.shutdown().await;
    let epoch = epoch?;
    if epoch.generation <= preview.epoch.generation {
        return Err(RecoverError::NotBegun { manager: preview.manager, epoch });
    }
    Ok(Recovered { preview, epoch, checklist })
}

/// Opens the state of a stopped manager that is the only voter. Its directory stays locked by the last value.
pub(crate) async fn open_only_voter(
    data_dir: &Path,
    clock: Clock,
) -> Result<(ReplicatedState, SpiffeId, NodeDir), Diagnostic> {
    let stopped = StoppedManager::open(data_dir)?;
    let read = || {
        let is_alone = group(&stopped.storage)?.voters.into_iter().eq([stopped.member]);
        let manager = stopped.identity(&stopped.replay()?.whole).map_err(RecoverError::Store)?;
        Ok((is_alone, manager.ok_or_else(|| RecoverError::NoData { path: stopped.path.clone() })?))
    };
    let (is_alone, manager) = read().map_err(|error: RecoverError| error.explain())?;
    if !is_alone {
        let why = Diagnostic::new(error_code::NOT_RUNNING, "this manager does not run, and has other voters");
        return Err(why.hint("start a quorum of the managers, and repeat this"));
    }
    let (state, lock) = stopped.start_alone(clock).await?;
    Ok((state, manager, lock))
}

fn recovery(log: &Replayed, by: &SpiffeId) -> Result<Vec<Command>, StoreError> {
    let mut commands = migration::steps(&log.whole, by)?;
    commands.push(BeginGeneration { backup_made_at: None, generation: None, by: by.clone() }.into());
    let after = certus_ca::revision(&log.committed)?;
    if let Some(cluster) = certus_ca::cluster_state(&log.whole)?
        && after < cluster.epoch.revision
        && certus_ca::uses(&log.whole, Feature::Journal)?
    {
        commands
            .push(LifeCycleCommand::MarkUnconfirmed { after, since: cluster.last_at, by: by.clone() }.into());
    }
    Ok(commands)
}

/// A stopped manager. Its directory is locked, so that it does not start meanwhile.
struct StoppedManager {
    /// The ids of the managers that have credentials in the directory.
    ids: Vec<NodeId>,
    /// Its number in its group.
    member: MemberId,
    storage: Storage,
    path: PathBuf,
    dir: NodeDir,
}

impl StoppedManager {
    fn open(data_dir: &Path) -> Result<StoppedManager, RecoverError> {
        let manager_dir = ManagerDir::of(data_dir);
        let path = manager_dir.path().to_owned();
        if !manager_dir.exists().map_err(RecoverError::Keys)? {
            return Err(RecoverError::NoData { path });
        }
        let dir = NodeDir::open(data_dir).map_err(RecoverError::Files)?;
        let ids = dir.enrolled(Role::Manager).map_err(RecoverError::Files)?;
        let storage = Storage::open_existing(&manager_dir.store()).map_err(RecoverError::Storage)?;
        let member = manager_dir.member().map_err(RecoverError::Keys)?.unwrap_or(FIRST_MEMBER);
        Ok(StoppedManager { ids, member, storage, path, dir })
    }

    /// Applies the log without any other manager.
    async fn start_alone(self, clock: Clock) -> Result<(ReplicatedState, NodeDir), RecoverError> {
        let seconds = clock.clone();
        let seconds = Arc::new(move || seconds().secs());
        let opened =
            Replica::join_group(self.storage, seconds, Cadence::default(), self.member, NoPeers).await;
        let replica = opened.map_err(|error| RecoverError::Open(Box::new(error)))?;
        Ok((ReplicatedState::alone(replica, clock), self.dir))
    }

    /// After a crash the tables lack the entries since the last barrier, which may be all of them.
    fn replay(&self) -> Result<Replayed, SingleVoterError> {
        Ok(replay_log::<CaMachine>(&self.storage)?)
    }

    fn preview(&self, now: UnixTime) -> Result<RecoveryPreview, RecoverError> {
        let group = group(&self.storage)?;
        let is_alone = group.voters.len() == 1 && group.voters.contains(&self.member);
        let log = self.replay()?;
        let read = |view: &dyn View| {
            let Some(manager) = self.identity(view)? else { return Ok(None) };
            let managers = certus_ca::all_managers(view)?;
            let epoch = certus_ca::epoch(view)?;
            let effects = certus_ca::preview(view, now, &recovery(&log, &manager)?)?;
            Ok(Some(effects.map(|effects| RecoveryPreview {
                effects,
                manager,
                voters: group.voters.len(),
                others: group.members.into_iter().filter(|(id, _)| *id != self.member).collect(),
                names: managers.into_iter().map(|manager| (manager.member, manager.node)).collect(),
                epoch,
                applied: group.applied,
                last: group.last,
                last_term: (log.last[0], log.last[1]),
            })))
        };
        let preview = read(&log.whole).map_err(RecoverError::Store)?;
        let preview = preview.ok_or_else(|| RecoverError::NoData { path: self.path.clone() })?;
        let preview = preview.map_err(|refusal| RecoverError::StateError(StateError::Refused(refusal)))?;
        if is_alone { Err(SingleVoterError::Already.into()) } else { Ok(preview) }
    }

    /// Returns the identity in the directory that is an active manager on record.
    fn identity(&self, view: &dyn View) -> Result<Option<SpiffeId>, StoreError> {
        let Some(cluster) = certus_ca::cluster_state(view)? else { return Ok(None) };
        for id in &self.ids {
            let identity = SpiffeId { cluster: cluster.name.clone(), role: Role::Manager, id: id.clone() };
            if certus_ca::node(view, &identity)?.is_some_and(|record| record.state == NodeState::Active) {
                return Ok(Some(identity));
            }
        }
        Ok(None)
    }
}

/// A cluster was not recovered.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The directory has no manager's data.
    #[error("{} holds no manager of a cluster", .path.display())]
    NoData {
        /// The missing directory.
        path: PathBuf,
    },
    /// The node's files cannot be used, for example because it runs.
    #[error(transparent)]
    Files(FileError),
    /// The manager's own files cannot be read.
    #[error(transparent)]
    Keys(KeysError),
    /// The store cannot be used.
    #[error("the manager's store cannot be used")]
    Storage(#[source] StorageError),
    /// A table is damaged.
    #[error("the manager's store is damaged")]
    Store(#[source] StoreError),
    /// The state of its group does not allow it.
    #[error("this manager cannot be made the only one")]
    Alone(#[from] SingleVoterError),
    /// The log cannot be opened.
    #[error("the manager's log cannot be opened")]
    Open(#[source] Box<OpenError>),
    /// The state cannot be read.
    #[error(transparent)]
    StateError(StateError),
    /// Other managers answer, so the cluster still exists there.
    #[error("other managers of this cluster answer: a recovery would make two clusters of one name")]
    Answers {
        /// Their ids and addresses.
        answering: Vec<(String, String)>,
    },
    /// The manager is the only voter now, but the rules refused a new generation.
    #[error("{manager} is the only voter now, but did not start a new generation")]
    NotBegun {
        /// The manager.
        manager: SpiffeId,
        /// The epoch of the cluster.
        epoch: Epoch,
    },
}

impl Explain for RecoverError {
    fn explain(&self) -> Diagnostic {
        let new = |code| Diagnostic::new(code, self.to_string());
        match self {
            RecoverError::NoData { path } => new(error_code::NO_MANAGER_DATA)
                .compared("the data of a stopped manager", path.display())
                .hint("certus cluster recover --data-dir DIR"),
            RecoverError::Files(error) => error.explain(),
            RecoverError::Keys(error) => error.explain(),
            RecoverError::Storage(error) => error.explain(),
            RecoverError::Store(error) => new(error_code::STORE).fact("because", error),
            RecoverError::Alone(SingleVoterError::Already) => new(error_code::NOT_RECOVERABLE)
                .compared("a manager whose group has other voters", "the only voter of its group")
                .hint("no recovery is needed: certus manager start"),
            RecoverError::Alone(SingleVoterError::Storage(error)) => error.explain(),
            RecoverError::Alone(error) => new(error_code::NOT_RECOVERABLE)
                .fact("because", error)
                .hint("use another remaining manager, or certus cluster restore FILE"),
            RecoverError::Answers { answering } => answering
                .iter()
                .fold(new(error_code::NOT_RECOVERABLE), |why, (name, address)| why.fact(name, address))
                .hint(format!(
                    "start this manager too: certus manager start. If the others are too few for a quorum, \
                     stop them permanently first. If one cannot be stopped, for example because it is \
                     compromised: --abandon {}",
                    answering.first().map_or("ID", |(name, _)| name)
                )),
            RecoverError::Open(error) => new(error_code::STORE)
                .fact("because", error)
                .hint("the manager is the only voter already: fix the cause, then certus manager start"),
            RecoverError::StateError(error) => error.explain(),
            RecoverError::NotBegun { epoch, .. } => new(error_code::PERMISSION_DENIED)
                .fact("epoch", epoch)
                .hint("it may have been revoked: start it, then certus node list"),
        }
    }
}

certus_pki::into_diagnostic!(RecoverError);

#[cfg(test)]
mod tests;
