//! The manager's side: exports an encrypted backup of itself through its admin socket.
//!
//! Only the manager's own user can open the socket: its mode is 0600, in a directory of 0700. Keys leave this
//! process in encrypted form only.

use std::collections::BTreeMap;
use std::io;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use certus_ca::LifeCycleCommand;
use certus_ca::archive::{self, SegmentInfo};
use certus_pki::{Explain, UnixTime};
use certus_raft::storage::{StateView, blocking};
use certus_raft::{Outgoing, SnapshotRows, SnapshotVerifier};
use certus_server_core::keys::signing_root::signing_root;
use certus_server_core::keys::{CLUSTER_KEY, KeysError, ManagerDir};
use certus_server_core::state::replicated_state::StateError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::encryption::{BACKUP_FORMAT, BackupKey, HEAD, Head, Sealer};
use super::records::{self, Kind, LISTS, Manifest, RECORD_HEAD, Unconfirmed, is_plain_name};
use super::{BackupError, absent_keys, directory};
use crate::archive::files::{Files, file_name};
use crate::context::ManagerContext;

/// The maximum number of concurrent backups: each backup keeps old pages from being freed, and reads the
/// whole store.
const AT_ONCE: usize = 1;
/// Queued pieces of about 256 KiB each.
const PIECES_QUEUED: usize = 4;
/// If the client reads nothing for this long, the backup is aborted and its pages are released.
const READ_WITHIN: Duration = Duration::from_secs(60);
/// The maximum size of an exported secret file: larger than any that a manager writes.
const SECRET_BYTES_MAX: u64 = 64 << 10;
/// Attempts to read the secret files: an issuer may be replaced meanwhile.
const SECRETS_TRIES: usize = 5;

#[derive(Clone)]
struct Exporter {
    context: Arc<ManagerContext>,
    slots: Arc<Semaphore>,
}

/// Returns the backup routes. `POST /backup` takes the backup's header and key, and returns the encrypted
/// backup. `POST /backup/done` records that the client has stored the backup.
pub(crate) fn router(context: Arc<ManagerContext>) -> Router {
    let exporter = Exporter { context, slots: Arc::new(Semaphore::new(AT_ONCE)) };
    Router::new()
        .route("/backup", post(export_backup))
        .route("/backup/done", post(record_backup))
        .with_state(exporter)
}

async fn record_backup(State(Exporter { context, .. }): State<Exporter>) -> Response {
    let recorded = async {
        context.managers.require_majority().await?;
        if context.state.is_migrated() {
            context
                .state
                .propose(&LifeCycleCommand::RecordBackup { by: context.identity.clone() }.into())
                .await?;
        }
        Ok::<_, StateError>(())
    };
    match recorded.await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(error) if error.explain().code == certus_pki::error_code::QUORUM => {
            (StatusCode::SERVICE_UNAVAILABLE, "no quorum of the managers answers").into_response()
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.explain().message).into_response(),
    }
}

async fn export_backup(State(exporter): State<Exporter>, body: Bytes) -> Response {
    let refused = |status, why: String| (status, format!("{why}\n")).into_response();
    let request = body
        .split_at_checked(HEAD)
        .and_then(|(head, key)| Some((Head::from_bytes(head).ok()?, BackupKey::from_bytes(key)?)))
        .filter(|(head, _)| head.format() == BACKUP_FORMAT);
    let Some((head, key)) = request else {
        return refused(
            StatusCode::BAD_REQUEST,
            "this version cannot decode the header or the key: use the manager's version of certus".into(),
        );
    };
    let Ok(slot) = exporter.slots.clone().try_acquire_owned() else {
        return refused(StatusCode::CONFLICT, "another backup is in progress".into());
    };
    let state = &exporter.context.state;
    // A backup without a majority is better than none.
    let is_confirmed = state.catch_up().await || !state.may_lag();
    // Nobody can sign the CRL of a new issuer after its key is lost.
    exporter.context.revocation_lists.settle().await;
    let export = blocking(|| Export::open(&exporter.context, is_confirmed, head, &key, slot));
    drop(key);
    match export {
        Ok(export) => {
            let (sender, pieces) = mpsc::channel(PIECES_QUEUED);
            tokio::spawn(export.run(sender));
            Body::from_stream(ReceiverStream::new(pieces)).into_response()
        }
        Err(error) => {
            warn!(%error, "a backup could not be started");
            refused(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
        }
    }
}

/// A backup in progress.
struct Export {
    writer: Writer,
    /// The files of the archive that are still to be written, the last first.
    segments: Vec<SegmentInfo>,
    dir: ManagerDir,
    view: Arc<StateView>,
    rows: Outgoing,
    made_at: UnixTime,
    _slot: OwnedSemaphorePermit,
}

impl Export {
    fn open(
        context: &ManagerContext,
        is_confirmed: bool,
        head: Head,
        key: &BackupKey,
        slot: OwnedSemaphorePermit,
    ) -> Result<Export, BackupError> {
        // The secrets come first: an issuer is recorded before its files are written, so the rows read
        // afterwards include every issuer whose key is in the backup.
        let mut secrets = secrets(&context.dir)?;
        // A backup must outlive the unlock key, so only its own passphrase encrypts the cluster key.
        let cluster_key = context.dir.cluster_key().map_err(BackupError::Keys)?;
        secrets.retain(|(name, _)| name != CLUSTER_KEY);
        secrets.push((CLUSTER_KEY.to_owned(), Zeroizing::new(cluster_key.reveal().to_vec())));
        let lists = lists(&context.dir)?;
        let (view, unconfirmed) = match is_confirmed {
            true => (context.state.replica.view().map_err(BackupError::Storage)?, None),
            false => whole_log(context).map(|(view, unconfirmed)| (view, Some(unconfirmed)))?,
        };
        let made_at = context.state.now();
        let cluster = certus_ca::cluster_state(&view).map_err(BackupError::Store)?;
        let cluster = cluster.ok_or_else(|| BackupError::Refused { why: "there is no cluster".into() })?;
        check_keys(&context.dir, &view)?;
        let (term, applied) = certus_raft::applied_in(&view).map_err(BackupError::Rows)?;
        let restore = certus_ca::journal::last_restore(&view).map_err(BackupError::Store)?;
        let is_drill = restore.is_some_and(|restore| restore.is_drill);
        let segments = archive::segments_after(&view, 0).collect::<Result<Vec<_>, _>>();
        let mut segments = segments.map_err(BackupError::Store)?;
        segments.reverse();
        let manifest = Manifest {
            segments: segments.first().map(|last| last.number),
            cluster: cluster.name.to_string(),
            generation: cluster.epoch.generation,
            revision: cluster.epoch.revision,
            made_at: made_at.secs(),
            manager: context.identity.to_string(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            term,
            applied,
            unconfirmed,
            absent_keys: absent_keys::list(&context.dir, &view, made_at)?,
            autolock: context.dir.autolock(),
            cluster_id: Some(directory::cluster_id(&cluster_key, is_drill)),
        };
        let mut writer = Writer::new(head, key)?;
        writer.manifest(&manifest)?;
        for (name, content) in secrets {
            writer.secret(&name, &content)?;
        }
        for (name, content) in lists {
            writer.list(&name, &content)?;
        }
        let view = Arc::new(view);
        let (dir, rows) = (context.dir.clone(), Outgoing::new(view.clone()));
        Ok(Export { writer, segments, dir, view, rows, made_at, _slot: slot })
    }

    /// Writes the next file or chunk of rows. Returns false after the last.
    fn write_next(&mut self) -> Result<bool, BackupError> {
        let Some(segment) = self.segments.pop() else {
            let chunk = self.rows.next_chunk().map_err(BackupError::Rows)?;
            return chunk.map_or(Ok(false), |chunk| self.writer.chunk(&chunk).map(|()| true));
        };
        let files = Files::of(&self.dir);
        match files.encoded(&*self.view, &segment) {
            Ok(Some(content)) => {
                self.writer.record(Kind::Archive, &records::secret(&file_name(&segment), &content)?)?
            }
            Ok(None) => {}
            // The keys and the database matter more. Readers of the backup report the file as absent.
            Err(why) => warn!(explanation = %why, "a backup lacks a file of the archive"),
        }
        Ok(true)
    }

    async fn run(mut self, sender: mpsc::Sender<io::Result<Bytes>>) {
        let made_at = self.made_at;
        loop {
            let more = blocking(|| self.write_next());
            let piece = match more {
                Ok(true) => self.writer.take(),
                Ok(false) => break,
                Err(error) => return abort(&sender, &error).await,
            };
            if !send_piece(&sender, piece).await {
                return;
            }
        }
        let rows = self.writer.verifier.rows();
        match self.writer.finish() {
            Ok(last) => {
                if send_piece(&sender, last).await {
                    info!(%made_at, rows, "exported a backup through the admin socket");
                }
            }
            Err(error) => abort(&sender, &error).await,
        }
    }
}

/// Returns the state after the whole log, which may hold the only copy of an acknowledged entry.
fn whole_log(context: &ManagerContext) -> Result<(StateView, Unconfirmed), BackupError> {
    let last_contact = context.contact.confirmed_at(&context.state).unwrap_or_default();
    let log = context.state.replay_log().map_err(BackupError::StateError)?;
    let after = certus_ca::revision(&log.committed).map_err(BackupError::Store)?;
    let since = log.whole.at().map_err(BackupError::Storage)?.max(last_contact.secs());
    Ok((log.whole, Unconfirmed { after, since }))
}

/// Sends a piece; returns false if the client does not read it.
async fn send_piece(sender: &mpsc::Sender<io::Result<Bytes>>, piece: Vec<u8>) -> bool {
    if piece.is_empty() {
        return true;
    }
    match tokio::time::timeout(READ_WITHIN, sender.send(Ok(piece.into()))).await {
        Ok(Ok(())) => true,
        Ok(Err(_)) | Err(_) => {
            warn!("the client of a backup has stopped reading");
            false
        }
    }
}

/// Aborts the response, which then lacks its last chunk.
async fn abort(sender: &mpsc::Sender<io::Result<Bytes>>, error: &BackupError) {
    warn!(%error, "a backup was aborted");
    let _ = sender.send(Err(io::Error::other(error.to_string()))).await;
}

/// Encodes and encrypts records.
pub(crate) struct Writer {
    sealer: Sealer,
    out: Vec<u8>,
    pub(crate) verifier: SnapshotVerifier,
    tables: BTreeMap<certus_ca::store::Table, u64>,
    end: Option<certus_raft::SnapshotEnd>,
}

impl Writer {
    pub(crate) fn new(head: Head, key: &BackupKey) -> Result<Writer, BackupError> {
        let out = head.as_bytes().to_vec();
        let sealer = Sealer::new(head, key)?;
        Ok(Writer { sealer, out, verifier: SnapshotVerifier::default(), tables: BTreeMap::new(), end: None })
    }

    fn record(&mut self, kind: Kind, bytes: &[u8]) -> Result<(), BackupError> {
        let head: [u8; RECORD_HEAD] = records::head(kind, bytes.len())?;
        self.sealer.push(&head, &mut self.out)?;
        self.sealer.push(bytes, &mut self.out)
    }

    pub(crate) fn manifest(&mut self, manifest: &Manifest) -> Result<(), BackupError> {
        let json = serde_json::to_vec(manifest).map_err(|error| BackupError::Json { error })?;
        self.record(Kind::Manifest, &json)
    }

    pub(crate) fn secret(&mut self, name: &str, content: &[u8]) -> Result<(), BackupError> {
        self.record(Kind::Secret, &records::secret(name, content)?)
    }

    pub(crate) fn list(&mut self, name: &str, content: &[u8]) -> Result<(), BackupError> {
        self.record(Kind::List, &records::secret(name, content)?)
    }

    /// Writes a chunk of the snapshot.
    pub(crate) fn chunk(&mut self, chunk: &[u8]) -> Result<(), BackupError> {
        match self.verifier.take(chunk).map_err(BackupError::Rows)? {
            None => {
                let rows = SnapshotRows::of(chunk).map_err(BackupError::Rows)?;
                *self.tables.entry(rows.table).or_insert(0) += rows.rows.len() as u64;
            }
            Some(end) => self.end = Some(end),
        }
        self.record(Kind::Rows, chunk)
    }

    /// Returns the encrypted bytes since the last call.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }

    /// Ends the backup early, for tests.
    #[cfg(test)]
    pub(crate) fn cut_off(self) -> Result<Vec<u8>, BackupError> {
        let mut out = self.out;
        self.sealer.finish(&mut out)?;
        Ok(out)
    }

    /// Writes the end record; returns the remaining bytes.
    pub(crate) fn finish(mut self) -> Result<Vec<u8>, BackupError> {
        let end = self.end.take().ok_or_else(|| BackupError::record("the end of the rows", 0))?;
        let totals = records::totals(end.rows, end.hash, std::mem::take(&mut self.tables));
        let json = serde_json::to_vec(&totals).map_err(|error| BackupError::Json { error })?;
        self.record(Kind::End, &json)?;
        let mut out = self.out;
        self.sealer.finish(&mut out)?;
        Ok(out)
    }
}

type Secrets = Vec<(String, Zeroizing<Vec<u8>>)>;

/// Reads the files of a manager's directory. Encrypted content stays encrypted.
fn secrets(dir: &ManagerDir) -> Result<Secrets, BackupError> {
    for _ in 0..SECRETS_TRIES {
        if let Some(secrets) = secrets_once(dir)? {
            return Ok(secrets);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Err(BackupError::Refused { why: "the manager's intermediate CA is being replaced; try again".into() })
}

/// Fails if a restore would lack a key. Such a backup must not replace a good one.
fn check_keys(dir: &ManagerDir, view: &StateView) -> Result<(), BackupError> {
    let Some((cluster, root)) = signing_root(view).map_err(BackupError::Store)? else { return Ok(()) };
    let check = || {
        dir.check_key_files(&cluster.name)?;
        match dir.root_key(&cluster.name, &dir.cluster_key()?, &root) {
            // Its key is offline, or in a token that this manager need not have.
            Err(KeysError::RootOffline { .. } | KeysError::Explained(_)) => Ok(()),
            opened => opened.map(drop),
        }
    };
    check().or_else(|_| check()).map_err(|error: KeysError| BackupError::Refused {
        why: format!(
            "it lacks a key ({}); use another manager, and see certus cluster status",
            error.explain().message
        ),
    })
}

/// Reads the secret files once. Returns `None` if a file was removed meanwhile.
fn secrets_once(dir: &ManagerDir) -> Result<Option<Secrets>, BackupError> {
    let path = dir.path();
    let entries = std::fs::read_dir(path).map_err(|error| BackupError::io("read", path, error))?;
    let mut secrets = Secrets::new();
    for entry in entries {
        let entry = entry.map_err(|error| BackupError::io("read", path, error))?;
        let file = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        let read = entry.metadata().and_then(|metadata| {
            let wanted = metadata.is_file() && !name.ends_with(".new") && is_plain_name(&name);
            match wanted && metadata.len() <= SECRET_BYTES_MAX {
                true => std::fs::read(&file).map(|content| Some(Zeroizing::new(content))),
                false => Ok(None),
            }
        });
        match read {
            Ok(content) => secrets.extend(content.map(|content| (name, content))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(BackupError::io("read", &file, error)),
        }
    }
    secrets.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(Some(secrets))
}

/// Reads the CRL files. After a restore, the CRLs of the other managers' issuers cannot be signed again.
fn lists(dir: &ManagerDir) -> Result<Vec<(String, Vec<u8>)>, BackupError> {
    let path = dir.path().join(LISTS);
    let entries = match std::fs::read_dir(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| BackupError::io("read", &path, error))?,
    };
    let mut lists = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| BackupError::io("read", &path, error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".new") || !is_plain_name(&name) {
            continue;
        }
        match std::fs::read(entry.path()) {
            Ok(content) => lists.push((name, content)),
            // The file was removed meanwhile, because the CRL is no longer needed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(BackupError::io("read", &entry.path(), error)),
        }
    }
    lists.sort_unstable();
    Ok(lists)
}
