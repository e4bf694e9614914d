//! The root data key on a manager's disk, which decrypts the root's private key.

use std::fs;

use certus_hsm::CaKey;
use certus_os::files::replace::{rename, sync_dir};
use certus_pki::{ClusterName, Sha256};

use super::{KeysError, ManagerDir, NEXT_ROOT_DATA_KEY, ROOT_DATA_KEY, open_to_overwrite, overwrite};
use crate::keys::sealing::{Purpose, SealingKey};
use crate::keys::signing_key::SigningKey;
use crate::keys::signing_root::SigningRoot;

impl ManagerDir {
    /// Writes the root data key, sealed with the cluster key.
    pub fn write_root_data_key(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        root: &Sha256,
        root_data_key: &SealingKey,
    ) -> Result<(), KeysError> {
        let sealed = cluster_key.seal(Purpose::RootDataKey, cluster, root, root_data_key.reveal());
        self.put_and_overwrite(ROOT_DATA_KEY, &sealed.map_err(KeysError::Seal)?)
    }

    /// Writes the data key of the next signing root, beside the data key of the current root.
    pub fn write_next_root_data_key(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        root: &Sha256,
        root_data_key: &SealingKey,
    ) -> Result<(), KeysError> {
        let sealed = cluster_key.seal(Purpose::RootDataKey, cluster, root, root_data_key.reveal());
        self.put_and_overwrite(NEXT_ROOT_DATA_KEY, &sealed.map_err(KeysError::Seal)?)
    }

    /// If the next root data key belongs to the current signing root, makes it the root data key; otherwise
    /// deletes it. Call this only when the log cannot hold a root rotation whose outcome is unknown.
    pub fn settle_root_data_key(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        signing: &SigningRoot,
    ) -> Result<(), KeysError> {
        if !self.path.join(NEXT_ROOT_DATA_KEY).exists() {
            return Ok(());
        }
        match self.open_data_key(NEXT_ROOT_DATA_KEY, cluster, cluster_key, &signing.data_key) {
            Ok(_) => {}
            // The next key is sealed for another root.
            Err(KeysError::Seal(_)) => return self.destroy(NEXT_ROOT_DATA_KEY).map(drop),
            // An unreadable file may be the only copy of the signing root's data key.
            Err(error) => return Err(error),
        }
        self.destroy(ROOT_DATA_KEY)?;
        let next = self.path.join(NEXT_ROOT_DATA_KEY);
        let current = self.path.join(ROOT_DATA_KEY);
        rename(&next, &current).map_err(|error| KeysError::file("write", &current, error))
    }

    /// Returns true if a root data key is on this disk.
    pub fn has_root_data_key(&self) -> bool {
        self.path.join(ROOT_DATA_KEY).exists() || self.path.join(NEXT_ROOT_DATA_KEY).exists()
    }

    /// Overwrites and deletes the current and the next root data key. Returns true if either existed.
    pub fn destroy_root_data_key(&self) -> Result<bool, KeysError> {
        self.detach_roots()?;
        let next = self.destroy(NEXT_ROOT_DATA_KEY)?;
        Ok(self.destroy(ROOT_DATA_KEY)? || next)
    }

    pub(super) fn destroy(&self, name: &str) -> Result<bool, KeysError> {
        let path = self.path.join(name);
        let destroyed = open_to_overwrite(&path)
            .and_then(|old| fs::remove_file(&path).map(|()| old))
            .and_then(|old| sync_dir(&self.path).map(|()| old))
            .and_then(overwrite);
        match destroyed {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(KeysError::file("destroy", &path, error)),
        }
    }

    /// Returns the cluster key, and the root data key if this manager has it. Use them only to seal them
    /// to another manager.
    pub fn reveal_for_sealing(
        &self,
        cluster: &ClusterName,
        root: &SigningRoot,
    ) -> Result<(SealingKey, Option<SealingKey>), KeysError> {
        let cluster_key = self.cluster_key()?;
        match self.root_data_key(cluster, &cluster_key, root) {
            Ok(root_data_key) => Ok((cluster_key, Some(root_data_key))),
            Err(KeysError::RootNotHere { .. }) => Ok((cluster_key, None)),
            Err(error) => Err(error),
        }
    }

    /// Decrypts the root data key. Fails unless it opens the key of `root`: this disk may still have an earlier one.
    pub(super) fn current_data_key(
        &self,
        cluster: &ClusterName,
        root: &SigningRoot,
    ) -> Result<SealingKey, KeysError> {
        let opens =
            |key: &SealingKey| key.open(Purpose::RootKey, cluster, &root.key_hash, &root.key_sealed).is_ok();
        let key = self.root_data_key(cluster, &self.cluster_key()?, root).ok().filter(opens);
        key.ok_or(KeysError::RootNotHere { root: root.key_hash })
    }

    /// Decrypts the root data key. Fails if this disk has none.
    fn root_data_key(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        root: &SigningRoot,
    ) -> Result<SealingKey, KeysError> {
        if !self.has_root_data_key() {
            return Err(KeysError::RootNotHere { root: root.key_hash });
        }
        let open = |file, name| self.open_data_key(file, cluster, cluster_key, name);
        open(ROOT_DATA_KEY, &root.data_key)
            // A manager that joined after a rotation bound the sealed key to the current signing root.
            .or_else(|error| open(ROOT_DATA_KEY, &root.key_hash).map_err(|_| error))
            // A crash while the root was replaced left the new key in the second file.
            .or_else(|error| open(NEXT_ROOT_DATA_KEY, &root.data_key).map_err(|_| error))
    }

    fn open_data_key(
        &self,
        file: &str,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        root: &Sha256,
    ) -> Result<SealingKey, KeysError> {
        let opened = cluster_key.open(Purpose::RootDataKey, cluster, root, &self.get(file)?);
        opened.and_then(|bytes| SealingKey::from_bytes(&bytes)).map_err(KeysError::Seal)
    }

    /// Decrypts the root's key. Drop it after one signature.
    ///
    /// # Errors
    /// [`KeysError::RootOffline`] if the root key is offline. [`KeysError::RootNotHere`] if it was brought
    /// online at another manager, and this manager lacks the root data key.
    pub fn root_key(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        root: &SigningRoot,
    ) -> Result<SigningKey, KeysError> {
        if root.is_offline() {
            return Err(KeysError::RootOffline { root: root.key_hash });
        }
        let data_key = self.root_data_key(cluster, cluster_key, root)?;
        let key = data_key.open(Purpose::RootKey, cluster, &root.key_hash, &root.key_sealed);
        let key = key.map_err(KeysError::Seal)?;
        match CaKey::from_document(&key).map_err(KeysError::Explained)? {
            CaKey::Token(named) => self.root_in_token(named),
            key => Ok(key.into()),
        }
    }
}
