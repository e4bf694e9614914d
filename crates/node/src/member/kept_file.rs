//! A file in which a node keeps a message of the managers across restarts.

use std::path::PathBuf;

use certus_os::files::data_file;
use certus_pki::Explain;
use certus_runtime::ownership::Ownership;
use prost::Message;
use tokio::task::spawn_blocking;

/// The node works without the file, so a failure is only logged.
#[derive(Clone)]
pub(crate) struct KeptFile {
    path: PathBuf,
    ownership: Ownership,
    /// True if the file lacks a change.
    pub(crate) is_outdated: bool,
    has_failed: bool,
}

impl KeptFile {
    pub(crate) fn new(path: PathBuf, ownership: Ownership) -> KeptFile {
        KeptFile { path, ownership, is_outdated: false, has_failed: false }
    }

    /// Returns the message; an empty one if the file is missing or damaged.
    pub(crate) async fn load<M: Message + Default>(&self) -> M {
        let path = self.path.clone();
        let bytes =
            spawn_blocking(move || data_file::read(&path).map_err(|error| error.explain().to_string())).await;
        let bytes = bytes.unwrap_or(Ok(None));
        let message = bytes.and_then(|bytes| {
            bytes.map(|bytes| M::decode(&bytes[..])).transpose().map_err(|error| error.to_string())
        });
        let path = self.path.display();
        message.inspect_err(|why| tracing::warn!(%path, why, "cannot read this file; the managers send its content again")).ok().flatten().unwrap_or_default()
    }

    /// Writes `message` if the file is outdated. If that fails, removes the file, so that a restart cannot use it.
    pub(crate) async fn save_or_remove(&mut self, message: &impl Message) {
        self.save(message).await;
        if self.is_outdated {
            let (path, ownership) = (self.path.clone(), self.ownership.clone());
            // `save` has logged the failure, and the node reports that its trust is not stored either.
            let _ = spawn_blocking(move || ownership.write(|| data_file::remove(&path))).await;
        }
    }

    /// Writes `message` if the file is outdated.
    pub(crate) async fn save(&mut self, message: &impl Message) {
        if !self.is_outdated {
            return;
        }
        let (path, ownership, bytes) = (self.path.clone(), self.ownership.clone(), message.encode_to_vec());
        match spawn_blocking(move || ownership.write(|| data_file::write(&path, &bytes))).await {
            Ok(Some(Ok(()))) => (self.is_outdated, self.has_failed) = (false, false),
            Ok(Some(Err(error))) if !std::mem::replace(&mut self.has_failed, true) => {
                let why = error.explain();
                tracing::warn!(path = %self.path.display(), code = %why.code, %why, "cannot store a message of the managers; trying again");
            }
            _ => {}
        }
    }
}
