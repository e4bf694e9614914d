//! Restores a manager's directory from a backup, atomically. The restored manager is the first of a new
//! generation.
//!
//! Everything is written to `manager.unfinished`, which is renamed at the end, as for a new cluster. A dry
//! run does the same in a temporary directory, which it removes.

mod generation;
mod issuer;
pub(super) mod replaced_root;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use certus_ca::Effects;
use certus_ca::journal::Waiting;
use certus_ca::store::Store;
use certus_client::files::{KeyLock, NewCredentials, NodeDir};
use certus_hsm::{CaKey, KeyPlace};
use certus_os::files::replace::sync_dir;
use certus_pki::{
    Diagnostic, Epoch, Lifetime, NodeId, Passphrase, Role, Root, SpiffeId, TrustedRoots, UnixTime,
};
use certus_raft::limits::Cadence;
use certus_raft::storage::{Durability, Storage, StorageError, blocking};
use certus_raft::{FIRST_MEMBER, NoPeers, Replica, SnapshotEnd, SnapshotRows, init_single_voter};
use certus_server_core::keys::sealing::SealingKey;
use certus_server_core::keys::{CLUSTER_KEY, KeysError, ManagerDir, StoredKey, fresh_serial};
use certus_server_core::state::replicated_state::{CaMachine, ReplicatedState};
use certus_server_public::public_port_options::PublicPortOptions;
use certus_tls::Clock;

use self::generation::{NewGeneration, begin};
use super::BackupError;
use super::encryption::BackupKey;
use super::read::{self, Backup, Progress};
use super::records::{Discard, Sink};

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
    /// The unlock key of the restored manager. Without it, a manager that had autolock is locked with the passphrase.
    /// An older backup has a locked cluster key, which this must open.
    pub unlock: Option<Arc<Passphrase>>,
    /// The new generation; by default the time in seconds.
    pub generation: Option<u64>,
    /// The managers whose issuers are to be distrusted. The issuers of the other managers retire.
    pub distrust: Vec<NodeId>,
    /// The key of an offline root, which is brought online.
    pub root_key: Option<Arc<CaKey>>,
    /// The place of the issuers' keys; by default that of the backup's manager.
    pub issuer_key: Option<KeyPlace>,
    /// If set, the restore happens in a new directory below this one, which is removed again.
    pub dry_run_in: Option<PathBuf>,
    /// True for a drill: the restored manager has no webhook, calls no other manager, and serves no node of the cluster.
    pub is_drill: bool,
    /// The operator who restores. The others of the backup change nothing until nodes have returned their journals.
    pub operator: Option<SpiffeId>,
    /// That operator's bundle, which may be newer than the backup.
    pub operator_bundle: Option<certus_pki::Bundle>,
}

impl RestoreOptions {
    /// Returns the unlock key of the manager that is restored from `backup`, if it has autolock.
    pub fn unlock_key(&self, backup: &Backup) -> Option<&Passphrase> {
        self.unlock.as_deref().or(backup.autolock.then_some(&self.passphrase))
    }

    /// Creates the options for a manager that listens on the address in the backup.
    pub fn new(file: PathBuf, passphrase: Passphrase, data_dir: PathBuf) -> RestoreOptions {
        RestoreOptions {
            file,
            passphrase,
            data_dir,
            listen: None,
            unlock: None,
            generation: None,
            distrust: Vec::new(),
            root_key: None,
            issuer_key: None,
            dry_run_in: None,
            is_drill: false,
            operator: None,
            operator_bundle: None,
        }
    }
}

/// A restored manager.
#[derive(Clone, Debug, PartialEq)]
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
    /// True if the manager got a new issuer, because the issuer in the backup could no longer sign.
    pub new_issuer: bool,
    /// True if the root's key was offline, and is in the cluster now.
    pub root_brought_online: bool,
    /// Why the PKCS#11 token of the online root does not sign here.
    pub root_token_fault: Option<Diagnostic>,
    /// Why issuers in a PKCS#11 token were given up.
    pub issuer_token_fault: Option<Diagnostic>,
    /// The address on which it will listen.
    pub listen: Option<SocketAddr>,
    /// The other managers in the backup. They are not members of the new group and have to join again.
    pub other_managers: Vec<SpiffeId>,
    /// The removed managers whose issuers stay trusted. They may have been distrusted since the backup.
    pub retiring: Vec<NodeId>,
    /// The effects of the restore on the holders and credentials in the backup.
    pub effects: Effects,
    /// The roots that the cluster trusts again. They may have been replaced since the backup.
    pub roots: Vec<Root>,
    /// The rules and accounts that are suspended until an admin approves.
    pub waiting: Waiting,
    /// The steps that are left once the manager runs.
    pub checklist: certus_wire::v1::Checklist,
    /// False if nodes kept no journal of withdrawals yet when the backup was made.
    pub had_journal: bool,
    /// True if the backup has valid certificates of ACME clients, of programs, or by hand.
    pub has_other_programs: bool,
    /// The record of [`RestoreOptions::operator`].
    pub operator: Option<certus_ca::NodeRecord>,
    /// True if it listens at another address than the manager of the backup.
    pub has_moved: bool,
    trusted: TrustedRoots,
    at: UnixTime,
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

async fn restore_with_progress(
    options: &RestoreOptions,
    clock: Clock,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<Restored, BackupError> {
    require_unused_dir(&options.data_dir)?;
    // Verify the whole backup first: an incomplete backup must not be restored.
    let (head, input) = read::open(&options.file)?;
    let key = blocking(|| BackupKey::of(&head, &options.passphrase))?;
    let checking = |rows| progress(Progress::Checking { rows });
    let backup = blocking(|| read::read_with(&key, head, input, &mut Discard, checking))?;

    let by: SpiffeId = backup.manager.parse().map_err(|_| BackupError::record("a manager's name", 1))?;

    if let Some(parent) = &options.dry_run_in {
        let scratch = Scratch::create(parent)?;
        let unfinished = ManagerDir::unfinished(&scratch.0);
        let started = build(options, &backup, &by, key, &unfinished, clock, progress).await?;
        return Ok(Restored::new(backup, by, started, &unfinished));
    }
    let node_dir = NodeDir::open(&options.data_dir).map_err(BackupError::Files)?;
    // Checked again under the lock, in case another restore was faster.
    require_unused_dir(&options.data_dir)?;
    let unfinished = ManagerDir::unfinished(&options.data_dir);
    discard(unfinished.path())?;
    let started = build(options, &backup, &by, key, &unfinished, clock, progress).await?;
    let fresh = NewCredentials { key: &started.key, chain: &started.chain, bundle: &started.bundle };
    let lock = unfinished.cluster_key().and_then(|key| key.passphrase(&by.cluster).map_err(KeysError::Seal));
    let lock = KeyLock::new(lock.map_err(BackupError::Keys)?, options.unlock_key(&backup).is_some());
    node_dir.identity(Role::Manager, &by.id).under(lock).store(&fresh).map_err(BackupError::Files)?;
    let manager_dir = ManagerDir::of(&options.data_dir);
    // The restore takes effect with this rename.
    let moved = unfinished.rename_to(&manager_dir);
    moved.map_err(|error| BackupError::io("put in place", manager_dir.path(), error))?;
    Ok(Restored::new(backup, by, started, &manager_dir))
}

impl Restored {
    fn new(backup: Backup, manager: SpiffeId, started: NewGeneration, dir: &ManagerDir) -> Restored {
        Restored {
            backup,
            manager,
            epoch: started.epoch,
            tokens_voided: started.tokens,
            new_issuer: started.new_issuer,
            root_brought_online: started.root_brought_online,
            root_token_fault: started.root_token_fault,
            issuer_token_fault: started.issuer_token_fault,
            listen: dir.listen().ok(),
            other_managers: started.other_managers,
            retiring: started.retiring,
            effects: started.effects,
            waiting: started.waiting,
            checklist: started.checklist,
            operator: started.operator,
            has_moved: started.has_moved,
            had_journal: started.had_journal,
            has_other_programs: started.has_other_programs,
            trusted: started.bundle.trusted_roots().clone(),
            at: started.at,
            roots: started.bundle.roots().to_vec(),
        }
    }
}

/// Builds the manager `by` in a new directory.
async fn build(
    options: &RestoreOptions,
    backup: &Backup,
    by: &SpiffeId,
    key: BackupKey,
    dir: &ManagerDir,
    clock: Clock,
    progress: &mut (dyn FnMut(Progress) + Send),
) -> Result<NewGeneration, BackupError> {
    dir.create().map_err(BackupError::Keys)?;
    write_content(options, backup, &key, dir, progress)?;
    drop(key);
    if dir.cluster_key().is_err() {
        open_cluster_key(dir, options.unlock.as_deref())?;
    }
    if options.dry_run_in.is_none() {
        let write = || dir.write_cluster_key(&by.cluster, &dir.cluster_key()?, options.unlock_key(backup));
        blocking(write).map_err(BackupError::Keys)?;
    }
    let state = open_state(dir, clock).await?;
    let started = begin(&state, dir, options, by, backup).await;
    let closed = state.replica.shutdown().await;
    let started = started?;
    closed.map_err(BackupError::Storage)?;
    if let Some(listen) = options.listen {
        dir.write_listen(listen).map_err(BackupError::Keys)?;
        // A copy with the cluster's keys must not serve its ACME clients. A drill could take the port of a manager that restarts.
        let mut public = PublicPortOptions::stored(dir).map_err(BackupError::Keys)?;
        if options.is_drill {
            public.listen = Some(crate::PublicListen::Off);
            public.store(dir).map_err(BackupError::Keys)?;
        } else if let Some(crate::PublicListen::At(address)) = &mut public.listen
            && listen.ip().is_loopback()
            && !address.ip().is_loopback()
        {
            address.set_ip(listen.ip());
            public.store(dir).map_err(BackupError::Keys)?;
        }
        dir.write_advertise(&crate::managers::announce::dialable(listen)).map_err(BackupError::Keys)?;
    }
    Ok(started)
}

/// The private directory of a dry run, removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn create(parent: &Path) -> Result<Scratch, BackupError> {
        let path = parent.join(format!("certus-restore-{}", fresh_serial().map_err(BackupError::Keys)?));
        match fs::DirBuilder::new().mode(0o700).create(&path) {
            Ok(()) => Ok(Scratch(path)),
            Err(error) => Err(BackupError::NoScratch { path: parent.to_owned(), error }),
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Ignore errors: the files that remain hold no key in plaintext.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Opens the locked cluster key of an older backup, like a manager at its start.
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
fn require_unused_dir(data_dir: &Path) -> Result<(), BackupError> {
    let entries = match fs::read_dir(data_dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(BackupError::io("read", data_dir, error)),
    };
    let names: Vec<String> = entries
        .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
        .collect::<Result<_, _>>()
        .map_err(|error| BackupError::io("read", data_dir, error))?;
    let was_interrupted = names.iter().any(|name| name == "manager.unfinished");
    let ours = |name: &str| {
        name == "lock"
            || name == "lost+found"
            || was_interrupted && (name == "manager.unfinished" || name == "certs")
    };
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
            let path = options.file.clone();
            let expected = checked.sha256.clone();
            let actual = filled.sha256.clone();
            return Err(BackupError::ReadBack { path, expected, actual });
        }
        let end = sink.finish()?;
        // The manager's member number is among the files of the backup.
        let own = manager_dir.member().map_err(BackupError::Keys)?.unwrap_or(FIRST_MEMBER);
        init_single_voter(&storage, own, filled.term, filled.applied, &end.at)
            .map_err(BackupError::Storage)?;
        storage.close();
        let dir = manager_dir.path();
        sync_dir(dir).map_err(|error| BackupError::io("sync", dir, error))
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
    fn flush(&mut self, durability: Durability) -> Result<(), BackupError> {
        let queued = std::mem::take(&mut self.queued);
        self.storage.write_state(|pending| {
            for QueuedRows { table, rows } in &queued {
                for (key, value) in rows {
                    pending.put(*table, key, value).map_err(BackupError::Store)?;
                }
            }
            Ok::<_, BackupError>(((), durability))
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
        // Keep the plaintext cluster key in memory: neither a dry run nor a manager with autolock may have it on disk.
        if name == CLUSTER_KEY && content.len() == SealingKey::BYTES {
            let key = SealingKey::from_bytes(content).map_err(KeysError::Seal).map_err(BackupError::Keys)?;
            self.manager_dir.hold(key);
            return Ok(());
        }
        let path = self.manager_dir.path().join(name);
        let written = OpenOptions::new()
            .create_new(true)
            .write(true)
            .mode(0o600)
            .open(&path)
            .and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()));
        written.map_err(|error| BackupError::io("write", &path, error))
    }

    fn file(&mut self, folder: &str, name: &str, content: &[u8]) -> Result<(), BackupError> {
        let dir = self.manager_dir.path().join(folder);
        fs::create_dir_all(&dir).map_err(|error| BackupError::io("create", &dir, error))?;
        self.secret(&format!("{folder}/{name}"), content)?;
        certus_os::files::replace::sync_dir(&dir).map_err(|error| BackupError::io("write", &dir, error))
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

/// Opens the state with a clock that is after its last change: times tell the records of the backup from later ones.
async fn open_state(manager_dir: &ManagerDir, clock: Clock) -> Result<ReplicatedState, BackupError> {
    let storage = Storage::open_existing(&manager_dir.store()).map_err(BackupError::Storage)?;
    let own = manager_dir.member().map_err(BackupError::Keys)?.unwrap_or(FIRST_MEMBER);
    let earliest = Arc::new(OnceLock::<UnixTime>::new());
    let clock: Clock = {
        let earliest = earliest.clone();
        Arc::new(move || earliest.get().copied().unwrap_or_default().max(clock()))
    };
    let seconds = clock.clone();
    let seconds = Arc::new(move || seconds().secs());
    let replica = Replica::<CaMachine>::join_group(storage, seconds, Cadence::default(), own, NoPeers).await;
    let state = ReplicatedState::alone(replica.map_err(|error| BackupError::Open(Box::new(error)))?, clock);
    if let Ok(Some(cluster)) = state.read(|view| certus_ca::cluster_state(view)) {
        earliest.get_or_init(|| cluster.last_at.plus(Lifetime::from_secs(1)));
    }
    Ok(state)
}
