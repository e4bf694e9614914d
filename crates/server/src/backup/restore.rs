//! Restores a manager's directory from a backup, as the first manager of a new generation, completely or not
//! at all.
//!
//! Everything is written to `manager.unfinished`, which is renamed at the end, as for a new cluster.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_ca::store::Store;
use certus_ca::{Command, IssueDecision, RenewRequest, Reply};
use certus_node::files::{NewCredentials, NodeDir};
use certus_node::task::boxed;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{
    Bundle, Epoch, Issuer, KeyType, Passphrase, PrivateKey, Role, Root, Signer, SpiffeId, UnixTime, Validity,
    error_code,
};
use certus_tls::{Clock, Identity, Snapshot};

use super::BackupError;
use super::encryption::BackupKey;
use super::read::{self, Backup, Progress};
use super::records::{Discard, Sink};
use crate::issuing::issuers::{issuer_plan, sign_issuer};
use crate::issuing::keys::{IssuingKey, KeysError, ManagerDir, StoredKey};
use crate::raft::limits::Cadence;
use crate::raft::{FIRST_MEMBER, NoPeers, Replica, SnapshotEnd, SnapshotRows, init_single_voter};
use crate::root::active_root;
use crate::state::replicated_state::{CaMachine, ReplicatedState, StateError};
use crate::storage::{Durability, Storage, StorageError, blocking};

/// Chunks of rows written in one transaction: they are held in memory until then.
const CHUNKS_AT_ONCE: usize = 64;

/// The options of a restore.
#[derive(Clone)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The backup file.
    pub file: PathBuf,
    /// Its passphrase.
    pub passphrase: Passphrase,
    /// The data directory of the restored manager. It must be empty or not exist.
    pub data_dir: PathBuf,
    /// The address to listen on; by default that of the backup's manager.
    pub listen: Option<SocketAddr>,
    /// The unlock key of the manager, if autolock was on when the backup was made.
    pub unlock: Option<Arc<Passphrase>>,
}

impl RestoreOptions {
    /// Options for a manager that listens on the same address as the one in the backup.
    pub fn new(file: PathBuf, passphrase: Passphrase, data_dir: PathBuf) -> RestoreOptions {
        RestoreOptions { file, passphrase, data_dir, listen: None, unlock: None }
    }
}

/// A restored manager.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The backup.
    pub backup: Backup,
    /// The manager's identity.
    pub manager: SpiffeId,
    /// The first epoch of the new generation.
    pub epoch: Epoch,
    /// The number of tokens that were revoked.
    pub tokens_voided: u64,
    /// Whether it got a new issuer, because the one in the backup could not sign any more.
    pub new_issuer: bool,
    /// The address on which it will listen.
    pub listen: Option<SocketAddr>,
    /// The other managers of the backup. They are no members of the new group and have to join again.
    pub other_managers: Vec<SpiffeId>,
    /// The roots that the cluster trusts again. They may have been replaced since the backup.
    pub roots: Vec<Root>,
}

/// Restores a backup. The new manager is the only voter of its group and begins a new generation.
///
/// # Errors
/// The backup is damaged, the passphrase is wrong, the directory is not empty, or the disk fails. Then no
/// restored manager is left behind.
pub async fn restore(
    options: &RestoreOptions,
    clock: Clock,
    mut progress: impl FnMut(Progress) + Send,
) -> Result<Restored, BackupError> {
    restore_with_progress(options, clock, &mut progress).await
}

#[boxed]
async fn restore_with_progress(
    options: &RestoreOptions,
    clock: Clock,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<Restored, BackupError> {
    refuse_used(&options.data_dir)?;
    // Verify all of it first: an incomplete backup must not be restored.
    let (head, input) = read::open(&options.file)?;
    let key = blocking(|| BackupKey::of(&head, &options.passphrase))?;
    let checking = |rows| progress(Progress::Checking { rows });
    let backup = blocking(|| read::read_with(&key, head, input, &mut Discard, checking))?;

    let node_dir = NodeDir::open(&options.data_dir).map_err(BackupError::Files)?;
    // Checked again under the lock, in case another restore was faster.
    refuse_used(&options.data_dir)?;
    let unfinished = ManagerDir::unfinished(&options.data_dir);
    discard(unfinished.path())?;
    unfinished.create().map_err(BackupError::Keys)?;
    write_content(options, &backup, &key, &unfinished, progress)?;
    drop(key);

    open_cluster_key(&unfinished, options.unlock.as_deref())?;
    let by: SpiffeId = backup.manager.parse().map_err(|_| BackupError::record("a manager's name", 1))?;
    let state = open_state(&unfinished, clock).await?;
    let started = begin(&state, &unfinished, &by, backup.made_at).await;
    let closed = state.replica.shutdown().await;
    let started = started?;
    closed.map_err(BackupError::Storage)?;
    let fresh = NewCredentials { key: &started.key, chain: &started.chain, bundle: &started.bundle };
    node_dir.identity(Role::Manager, &by.id).store(&fresh).map_err(BackupError::Files)?;
    if let Some(listen) = options.listen {
        unfinished.write_listen(listen).map_err(BackupError::Keys)?;
        let advertise = crate::managers::announce::dialable(listen);
        unfinished.write_advertise(&advertise).map_err(BackupError::Keys)?;
    }
    let manager_dir = ManagerDir::of(&options.data_dir);
    // The restore takes effect with this rename.
    let moved = unfinished.rename_to(&manager_dir);
    moved.map_err(|error| BackupError::io("put in place", manager_dir.path(), error))?;
    Ok(Restored {
        backup,
        manager: by,
        epoch: started.epoch,
        tokens_voided: started.tokens,
        new_issuer: started.new_issuer,
        listen: manager_dir.listen().ok(),
        other_managers: started.other_managers,
        roots: started.bundle.roots().to_vec(),
    })
}

/// Opens the cluster key of the backup, like a manager at its start.
fn open_cluster_key(manager_dir: &ManagerDir, unlock: Option<&Passphrase>) -> Result<(), BackupError> {
    let key = match (manager_dir.stored_cluster_key().map_err(BackupError::Keys)?, unlock) {
        (StoredKey::Plain(key), _) => key,
        (StoredKey::Locked(wrapped), Some(unlock)) => {
            let opened = blocking(|| wrapped.open(unlock));
            opened.map_err(|error| BackupError::Keys(KeysError::Lock(error)))?
        }
        (StoredKey::Locked(wrapped), None) => {
            let cluster = wrapped.cluster().clone();
            return Err(BackupError::Keys(KeysError::Locked { cluster }));
        }
    };
    manager_dir.hold(key);
    Ok(())
}

/// Refuses a directory that contains anything but the remains of an interrupted restore.
fn refuse_used(data_dir: &Path) -> Result<(), BackupError> {
    let entries = match fs::read_dir(data_dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(BackupError::io("read", data_dir, error)),
    };
    let names: Vec<String> = entries
        .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
        .collect::<Result<_, _>>()
        .map_err(|error| BackupError::io("read", data_dir, error))?;
    let cut_short = names.iter().any(|name| name == "manager.unfinished");
    let ours = |name: &str| name == "lock" || cut_short && (name == "manager.unfinished" || name == "certs");
    match names.iter().find(|name| !ours(name)) {
        Some(name) => Err(BackupError::Exists { path: data_dir.join(name), data: true }),
        None => Ok(()),
    }
}

fn discard(path: &Path) -> Result<(), BackupError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(BackupError::io("remove", path, error))
        }
        _ => Ok(()),
    }
}

/// Writes the secrets and rows of the backup to a new manager's directory.
fn write_content(
    options: &RestoreOptions,
    checked: &Backup,
    key: &BackupKey,
    manager_dir: &ManagerDir,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<(), BackupError> {
    blocking(|| {
        let storage = Storage::in_directory(&manager_dir.store()).map_err(BackupError::Storage)?;
        let (head, input) = read::open(&options.file)?;
        let mut sink = RestoreSink { manager_dir, storage: &storage, queued: Vec::new(), end: None };
        let of = checked.rows;
        let seen = |rows| progress(Progress::Restoring { rows, of });
        let filled = read::read_with(key, head, input, &mut sink, seen)?;
        if filled != *checked {
            let (path, expected, actual) =
                (options.file.clone(), checked.sha256.clone(), filled.sha256.clone());
            return Err(BackupError::ReadBack { path, expected, actual });
        }
        let end = sink.finish()?;
        // The manager's member number is among the files of the backup.
        let own = manager_dir.member().map_err(BackupError::Keys)?.unwrap_or(FIRST_MEMBER);
        let group = (filled.term, filled.applied);
        init_single_voter(&storage, own, group, &end.at).map_err(BackupError::Storage)?;
        storage.close();
        let dir = manager_dir.path();
        let synced = File::open(dir).and_then(|dir| dir.sync_all());
        synced.map_err(|error| BackupError::io("sync", dir, error))
    })
}

/// Writes the content of a backup to a new manager's directory.
struct RestoreSink<'a> {
    manager_dir: &'a ManagerDir,
    storage: &'a Storage,
    /// Rows to be written in one transaction.
    queued: Vec<QueuedRows>,
    end: Option<SnapshotEnd>,
}

struct QueuedRows {
    table: certus_ca::store::Table,
    rows: Vec<certus_ca::store::Row>,
}

impl RestoreSink<'_> {
    fn flush(&mut self, settle: Durability) -> Result<(), BackupError> {
        let queued = std::mem::take(&mut self.queued);
        self.storage.write_state(|pending| {
            for QueuedRows { table, rows } in &queued {
                for (key, value) in rows {
                    pending.put(*table, key, value).map_err(BackupError::Store)?;
                }
            }
            Ok::<_, BackupError>(((), settle))
        })
    }

    fn finish(mut self) -> Result<SnapshotEnd, BackupError> {
        self.flush(Durability::Immediate)?;
        self.end.ok_or_else(|| BackupError::record("the end of the rows", 0))
    }
}

impl From<StorageError> for BackupError {
    fn from(error: StorageError) -> BackupError {
        BackupError::Storage(error)
    }
}

impl Sink for RestoreSink<'_> {
    fn secret(&mut self, name: &str, content: &[u8]) -> Result<(), BackupError> {
        let path = self.manager_dir.path().join(name);
        let written = OpenOptions::new()
            .create_new(true)
            .write(true)
            .mode(0o600)
            .open(&path)
            .and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()));
        written.map_err(|error| BackupError::io("write", &path, error))
    }

    fn rows(&mut self, rows: &SnapshotRows<'_>) -> Result<(), BackupError> {
        let owned = rows.rows.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
        self.queued.push(QueuedRows { table: rows.table, rows: owned });
        if self.queued.len() < CHUNKS_AT_ONCE { Ok(()) } else { self.flush(Durability::None) }
    }

    fn end(&mut self, end: &SnapshotEnd) -> Result<(), BackupError> {
        self.end = Some(end.clone());
        Ok(())
    }
}

async fn open_state(manager_dir: &ManagerDir, clock: Clock) -> Result<ReplicatedState, BackupError> {
    let storage = Storage::open_existing(&manager_dir.store()).map_err(BackupError::Storage)?;
    let own = manager_dir.member().map_err(BackupError::Keys)?.unwrap_or(FIRST_MEMBER);
    let seconds = clock.clone();
    let seconds = Arc::new(move || seconds().secs());
    let replica = Replica::<CaMachine>::join_group(storage, seconds, Cadence::default(), own, NoPeers).await;
    Ok(ReplicatedState::alone(replica.map_err(|error| BackupError::Open(Box::new(error)))?, clock))
}

/// The result of beginning the new generation.
struct NewGeneration {
    epoch: Epoch,
    tokens: u64,
    key: PrivateKey,
    chain: Vec<Vec<u8>>,
    bundle: Bundle,
    new_issuer: bool,
    other_managers: Vec<SpiffeId>,
}

/// Begins the new generation, and issues what the manager needs in order to serve.
async fn begin(
    state: &ReplicatedState,
    manager_dir: &ManagerDir,
    by: &SpiffeId,
    made_at: UnixTime,
) -> Result<NewGeneration, BackupError> {
    let state_error = BackupError::StateError;
    // Read before the restore, which removes them.
    let other_managers = other_managers(state, by)?;
    let restore = Command::from(certus_ca::BeginGeneration {
        backup_made_at: Some(made_at),
        generation: None,
        by: by.clone(),
    });
    let Reply::Restored { epoch, tokens } = state.propose(&restore).await.map_err(state_error)? else {
        return Err(state_error(StateError::Mismatched { request: "restore" }));
    };
    distrust_other_issuers(state, by).await?;
    let (issuing, new_issuer) = issuer(state, manager_dir, by).await?;
    let (key, chain) = certificate(state, &issuing, by).await?;
    let bundle = state.read(|view| certus_ca::bundle(view)).map_err(state_error)?;
    let bundle = bundle.ok_or(state_error(StateError::Mismatched { request: "restore" }))?;
    let usable = Identity::new(&key, chain.clone()).map_err(|error| error.explain()).and_then(|identity| {
        let snapshot = Snapshot::new(Some(Arc::new(identity)), Arc::new(bundle.clone()));
        snapshot.check(state.now()).map_err(|error| error.explain())
    });
    usable.map_err(|why| no_certificate(by, why))?;
    Ok(NewGeneration { epoch, tokens, key, chain, bundle, new_issuer, other_managers })
}

/// Distrusts the issuers of the backup's other managers before any node learns of the new generation. Each of
/// them may have been distrusted after the backup was made; this manager cannot know. The usual grace period
/// for a removed manager's issuers would give an attacker with such a key a minute of access.
async fn distrust_other_issuers(state: &ReplicatedState, by: &SpiffeId) -> Result<(), BackupError> {
    let managers = state.read(|view| certus_ca::managers(view)).map_err(BackupError::StateError)?;
    for former in managers.into_iter().filter(|manager| manager.removed_at.is_some()) {
        let strike = Command::DistrustIssuers { member: former.member, by: by.clone() };
        state.propose(&strike).await.map_err(BackupError::StateError)?;
    }
    Ok(())
}

fn no_certificate(by: &SpiffeId, why: Diagnostic) -> BackupError {
    BackupError::NoCertificate { id: by.id.clone(), why }
}

/// The issuer of the backup, or a new one if that expires within the lifetime of a certificate.
async fn issuer(
    state: &ReplicatedState,
    manager_dir: &ManagerDir,
    by: &SpiffeId,
) -> Result<(IssuingKey, bool), BackupError> {
    let state_error = BackupError::StateError;
    let read = state.read(|view| Ok((certus_ca::cluster(view)?, certus_ca::issuers(view)?)));
    let (cluster, issuers) = read.map_err(state_error)?;
    let cluster = cluster.ok_or(state_error(StateError::Mismatched { request: "restore" }))?;
    let cluster_key = manager_dir.cluster_key().map_err(BackupError::Keys)?;
    let own = manager_dir.issuing_key(&cluster.name, &cluster_key);
    let needed = state.now().plus(cluster.settings.lifetime_of(Role::Client));
    let mut key_type = KeyType::P256;
    if let Ok(own) = own {
        let hash = own.issuer.key_hash();
        key_type = own.key.public_key().key_type();
        let signs = |issuer: &certus_ca::IssuerRecord| {
            issuer.active && issuer.key_hash == hash && issuer.not_after >= needed
        };
        if issuers.iter().any(signs) {
            return Ok((own, false));
        }
    }
    let key = PrivateKey::generate(key_type).map_err(|error| no_certificate(by, error.explain()))?;
    let issuer = signed_issuer(state, manager_dir, &cluster, &key, by)?;
    let der = issuer.certificate().der.clone();
    state.propose(&Command::AddIssuer { der, by: by.clone() }).await.map_err(state_error)?;
    let issuing = IssuingKey { issuer, key };
    manager_dir.write_issuer(&cluster.name, &cluster_key, &issuing, &[]).map_err(BackupError::Keys)?;
    Ok((issuing, true))
}

/// Signs an issuer's certificate with the root, which is opened for this one signature.
fn signed_issuer(
    state: &ReplicatedState,
    manager_dir: &ManagerDir,
    cluster: &certus_ca::ClusterState,
    key: &PrivateKey,
    by: &SpiffeId,
) -> Result<Issuer, BackupError> {
    let root = state.read(|view| active_root(view)).map_err(BackupError::StateError)?;
    let no_root = || Diagnostic::new(error_code::ISSUER_TOO_SHORT, "the backup holds no active root");
    let root = root.ok_or_else(|| no_certificate(by, no_root()))?;
    let mut validity = Validity::starting(state.now(), cluster.settings.issuer_lifetime);
    validity.not_after = validity.not_after.min(root.not_after);
    let plan = issuer_plan(state, by, validity).map_err(BackupError::StateError)?;
    sign_issuer(manager_dir, cluster, &root, &plan, key.public_key()).map_err(BackupError::Keys)
}

/// Issues a new key and certificate to the manager, through the log like all others.
async fn certificate(
    state: &ReplicatedState,
    issuing: &IssuingKey,
    by: &SpiffeId,
) -> Result<(PrivateKey, Vec<Vec<u8>>), BackupError> {
    let state_error = BackupError::StateError;
    let newest = state.read(|view| certus_ca::latest_cert(view, by)).map_err(state_error)?;
    let unknown = || certus_ca::Refusal::UnknownNode { node: by.clone() }.explain();
    let newest = newest.ok_or_else(|| no_certificate(by, unknown()))?;
    let key = PrivateKey::generate(KeyType::P256).map_err(|error| no_certificate(by, error.explain()))?;
    let ask = RenewRequest { node: by.clone(), from: newest.cert, public_key: key.public_key().clone() };
    let planned_at = state.now();
    let plan =
        match state.plan(|view| certus_ca::plan_renew(view, planned_at, &ask)).await.map_err(state_error)? {
            IssueDecision::New(plan) => plan,
            IssueDecision::Existing { .. } => {
                return Err(state_error(StateError::Mismatched { request: "renewal" }));
            }
        };
    let url = state.public_url().map_err(state_error)?;
    let der = issuing.sign(&plan, url).map_err(BackupError::Keys)?;
    let reply =
        state.propose(&Command::Renew { request: ask, planned_at, der }).await.map_err(state_error)?;
    let Reply::Renewed(issued) = reply else {
        return Err(state_error(StateError::Mismatched { request: "renewal" }));
    };
    Ok((key, vec![issued.der, issuing.issuer.certificate().der.clone()]))
}

fn other_managers(state: &ReplicatedState, by: &SpiffeId) -> Result<Vec<SpiffeId>, BackupError> {
    let managers = state.read(|view| certus_ca::managers(view)).map_err(BackupError::StateError)?;
    let others = managers.into_iter().filter(|manager| manager.removed_at.is_none() && manager.node != *by);
    Ok(others.map(|manager| manager.node).collect())
}
