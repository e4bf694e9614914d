//! The key types that the certificates of a source may have. Every generation is checked, so that a
//! certificate that violates the policy never replaces the last good one (I9).

use std::sync::Arc;

use certus_pki::{Certificate, KeyPolicy, UnixTime};
use parking_lot::{Mutex, MutexGuard};

use super::error::SourceError;
use super::material::Material;
use super::reader::{SourceReader, WatchSettings};

/// The policy for keys of own certificates. Clones share it.
#[derive(Clone)]
pub struct OwnKeys(Arc<Mutex<KeyPolicy>>);

impl Default for OwnKeys {
    /// Allows every type of key.
    fn default() -> OwnKeys {
        OwnKeys::new(KeyPolicy::any())
    }
}

impl OwnKeys {
    /// Returns the shared policy, which starts as `keys`.
    pub fn new(keys: KeyPolicy) -> OwnKeys {
        OwnKeys(Arc::new(Mutex::new(keys)))
    }

    /// Changes the policy for the next generations.
    pub fn set(&self, keys: KeyPolicy) {
        *self.lock() = keys;
    }

    fn lock(&self) -> MutexGuard<'_, KeyPolicy> {
        self.0.lock()
    }
}

/// Checks the key type of an own certificate.
///
/// # Errors
/// [`SourceError::KeyKind`] with the expected and the actual type.
pub fn check_own(keys: KeyPolicy, leaf: &Certificate) -> Result<(), SourceError> {
    keys.check(leaf.public_key.key_type()).map_err(SourceError::KeyKind)
}

/// A source whose certificates are checked against a key policy.
pub(super) struct CheckedSource {
    pub(super) reader: Arc<dyn SourceReader>,
    pub(super) keys: OwnKeys,
}

impl SourceReader for CheckedSource {
    fn read(&self, current: Option<&Material>, now: UnixTime) -> Result<Option<Material>, SourceError> {
        let material = self.reader.read(current, now)?;
        if let Some(pair) = material.as_ref().and_then(Material::pair) {
            check_own(*self.keys.lock(), pair.leaf())?;
        }
        Ok(material)
    }

    fn refresh(&self) {
        self.reader.refresh();
    }

    fn settings(&self) -> WatchSettings {
        self.reader.settings()
    }
}
