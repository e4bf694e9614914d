//! Opens the keys of the CAs that an import adds.

use std::collections::HashMap;

use certus_hsm::CaKey;
use certus_pki::{Explain, Sha256, Signer, error_code};

use crate::error::CaDirError;
use crate::import::authorities::Authority;
use crate::import::unusable;
use crate::keys::Secrets;
use crate::read::{is_encrypted, read_bytes};

/// The keys that were found, by their hashes. No `Debug` (I7).
#[derive(Default)]
pub(super) struct Keys {
    keys: HashMap<Sha256, CaKey>,
    /// The files that were not taken, with the reason.
    pub(super) left_out: Vec<String>,
}

impl Keys {
    /// Opens the key that the user has named, which must be that of one of `all`.
    pub(super) fn given(all: &[Authority], secrets: &Secrets) -> Result<Keys, CaDirError> {
        let mut found = Keys::default();
        if let Some(path) = &secrets.ca_key {
            let key = secrets.open(path)?;
            if all.iter().all(|ca| ca.certificate.public_key != *key.public_key()) {
                let why = unusable("the key belongs to no CA of the source").fact("file", path.display());
                return Err(why.into());
            }
            found.keys.insert(key.public_key().hash(), key);
        }
        Ok(found)
    }

    /// Adds the keys beside the `new` CAs.
    ///
    /// # Errors
    /// A key cannot be read, or the passphrase decrypts none.
    pub(super) fn open_beside(&mut self, new: &[&Authority], secrets: &Secrets) -> Result<(), CaDirError> {
        let mut locked = Vec::new();
        for Authority { certificate, keys: paths, .. } in new {
            for path in paths {
                if self.has(&certificate.key_hash()) {
                    break;
                }
                match secrets.open(path) {
                    Ok(key) if certificate.public_key == *key.public_key() => {
                        self.keys.insert(certificate.key_hash(), key);
                    }
                    Ok(_) => self.left_out.push(format!(
                        "{}: not the key of {}",
                        path.display(),
                        certificate.subject
                    )),
                    Err(error) if error.explain().code == error_code::WRONG_PASSPHRASE => {
                        locked.push((path, error))
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        // A root and its issuer often have different passphrases. The root's key is then offline for this directory.
        let opens_one = new.iter().flat_map(|ca| &ca.keys).any(|path| {
            locked.iter().all(|(locked, _)| *locked != path)
                && read_bytes(path).is_ok_and(|key| is_encrypted(&key))
        });
        for (path, error) in locked {
            if !opens_one {
                return Err(error);
            }
            self.left_out
                .push(format!("{}: it has another passphrase, and stays where it is", path.display()));
        }
        Ok(())
    }

    pub(super) fn has(&self, hash: &Sha256) -> bool {
        self.keys.contains_key(hash)
    }

    pub(super) fn of(&self, hash: &Sha256) -> Option<&CaKey> {
        self.keys.get(hash)
    }
}
