//! Encrypts the cluster key with a passphrase: autolock writes the result instead of the plain key.
//!
//! It uses no files and no sockets.

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::rand::fill;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::key::Passphrase;
use certus_pki::{ClusterName, Sha256, error_code};
use zeroize::Zeroizing;

use crate::keys::sealing::{Purpose, SealError, SealingKey};

/// The first bytes of a wrapped key, and the version of its format. The length tells a plain key (32 bytes)
/// from a wrapped key (longer).
const MAGIC: &[u8; 4] = b"CLCK";
const VERSION: u8 = 1;
/// The salt length that RFC 9106 §3.1 recommends.
const SALT_BYTES: usize = 16;

/// The Argon2id parameters in the header of a wrapped key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Argon2Cost {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

impl Argon2Cost {
    /// The second recommended option of RFC 9106 §4, for machines with little memory: 64 MiB and three
    /// passes. It takes about 0.2 s, once at each start.
    pub(crate) const DEFAULT: Argon2Cost = Argon2Cost { memory_kib: 64 << 10, passes: 3, lanes: 4 };
    /// For tests that open thousands of keys. It protects nothing.
    #[cfg(test)]
    pub(crate) const MINIMAL: Argon2Cost = Argon2Cost { memory_kib: 32, passes: 1, lanes: 1 };

    /// The maximum memory cost, above what any version uses. The limit keeps an altered header from
    /// exhausting the machine's memory.
    const MEMORY_KIB_MAX: u32 = 256 << 10;
    /// The maximum number of passes, above what any version uses. That many take seconds, not minutes.
    const PASSES_MAX: u32 = 16;
    /// The maximum number of lanes, above what any version uses.
    const LANES_MAX: u32 = 16;

    fn params(self) -> Result<Params, LockError> {
        let is_within_limits = self.memory_kib <= Argon2Cost::MEMORY_KIB_MAX
            && self.passes <= Argon2Cost::PASSES_MAX
            && self.lanes <= Argon2Cost::LANES_MAX;
        let params = Params::new(self.memory_kib, self.passes, self.lanes, Some(SealingKey::BYTES));
        params.ok().filter(|_| is_within_limits).ok_or(LockError::Cost { actual: self })
    }

    fn derive(self, passphrase: &Passphrase, salt: &[u8]) -> Result<SealingKey, LockError> {
        let mut key = Zeroizing::new([0; SealingKey::BYTES]);
        Argon2::new(Algorithm::Argon2id, Version::V0x13, self.params()?)
            .hash_password_into(passphrase.as_str().as_bytes(), salt, &mut *key)
            .map_err(|_| LockError::Cost { actual: self })?;
        SealingKey::from_bytes(&*key).map_err(LockError::Seal)
    }
}

/// An encrypted cluster key, as in its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedKey {
    cluster: ClusterName,
    cost: Argon2Cost,
    salt: [u8; SALT_BYTES],
    sealed: Vec<u8>,
}

impl WrappedKey {
    /// Encrypts `key`, the cluster key of `cluster`, with `passphrase`.
    pub(crate) fn wrap(
        key: &SealingKey,
        cluster: &ClusterName,
        passphrase: &Passphrase,
        cost: Argon2Cost,
    ) -> Result<WrappedKey, LockError> {
        if passphrase.is_empty() {
            return Err(LockError::Empty);
        }
        let mut salt = [0; SALT_BYTES];
        fill(&mut salt).map_err(|_| LockError::Seal(SealError::NoRandomness))?;
        let mut wrapped = WrappedKey { cluster: cluster.clone(), cost, salt, sealed: Vec::new() };
        // The header is authenticated too: decryption fails if it was altered.
        let head = Sha256::of(&wrapped.head());
        let wrapping_key = cost.derive(passphrase, &salt)?;
        let sealed = wrapping_key.seal(Purpose::ClusterKey, cluster, &head, key.reveal());
        wrapped.sealed = sealed.map_err(LockError::Seal)?;
        Ok(wrapped)
    }

    /// Decrypts the cluster key.
    pub fn open(&self, passphrase: &Passphrase) -> Result<SealingKey, LockError> {
        let wrapping_key = self.cost.derive(passphrase, &self.salt)?;
        let head = Sha256::of(&self.head());
        let key = wrapping_key.open(Purpose::ClusterKey, &self.cluster, &head, &self.sealed);
        let key = key.map_err(|error| match error {
            SealError::Broken { .. } => LockError::WrongKey { cluster: self.cluster.clone() },
            error => LockError::Seal(error),
        })?;
        SealingKey::from_bytes(&key).map_err(LockError::Seal)
    }

    /// Returns the cluster that the key belongs to.
    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// Encodes the content of the file.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        [self.head(), self.sealed.clone()].concat()
    }

    /// Reads the result of [`WrappedKey::to_bytes`].
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<WrappedKey, LockError> {
        let rest = bytes.strip_prefix(MAGIC).ok_or(LockError::Form)?;
        let (version, rest) = rest.split_first().ok_or(LockError::Form)?;
        if *version != VERSION {
            return Err(LockError::Version { actual: *version });
        }
        let (memory_kib, rest) = number(rest)?;
        let (passes, rest) = number(rest)?;
        let (lanes, rest) = number(rest)?;
        let (salt, rest) = rest.split_first_chunk().ok_or(LockError::Form)?;
        let (length, rest) = rest.split_first().ok_or(LockError::Form)?;
        let (name, sealed) = rest.split_at_checked(usize::from(*length)).ok_or(LockError::Form)?;
        let name = std::str::from_utf8(name).map_err(|_| LockError::Form)?;
        let cluster = name.parse().map_err(|_| LockError::Form)?;
        let cost = Argon2Cost { memory_kib, passes, lanes };
        cost.params()?;
        Ok(WrappedKey { cluster, cost, salt: *salt, sealed: sealed.to_vec() })
    }

    /// Encodes the header, which precedes the sealed key; see `docs/internals/formats.md`.
    fn head(&self) -> Vec<u8> {
        let name = self.cluster.as_str().as_bytes();
        let mut head = [MAGIC, &[VERSION][..]].concat();
        for number in [self.cost.memory_kib, self.cost.passes, self.cost.lanes] {
            head.extend_from_slice(&number.to_be_bytes());
        }
        head.extend_from_slice(&self.salt);
        // A cluster's name has 63 characters at most.
        head.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
        head.extend_from_slice(name);
        head
    }
}

fn number(bytes: &[u8]) -> Result<(u32, &[u8]), LockError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(LockError::Form)?;
    Ok((u32::from_be_bytes(*number), rest))
}

/// Generates an unlock key: 256 random bits, as `CERTUSKEY-1-` and 52 letters and digits.
///
/// # Errors
/// The system gave no randomness.
pub fn fresh_unlock_key() -> Result<Passphrase, LockError> {
    let mut random = Zeroizing::new([0; 32]);
    fill(&mut *random).map_err(|_| LockError::Seal(SealError::NoRandomness))?;
    let mut text = Zeroizing::new(String::with_capacity(UNLOCK_KEY.len() + 52));
    text.push_str(UNLOCK_KEY);
    for group in random.chunks(5) {
        let mut bits = group.iter().fold(0u64, |bits, byte| bits << 8 | u64::from(*byte));
        // Five bits per digit, most significant first. The key's last digit is padded with zero bits.
        let digits = (group.len() * 8).div_ceil(5);
        bits <<= digits * 5 - group.len() * 8;
        for position in (0..digits).rev() {
            text.push(char::from(BASE32[usize::try_from(bits >> (position * 5) & 31).unwrap_or(0)]));
        }
    }
    Ok(Passphrase::new(text))
}

const UNLOCK_KEY: &str = "CERTUSKEY-1-";
/// The base32 alphabet (RFC 4648 §6): no letter looks like a digit, and a double click selects the whole key.
const BASE32: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// A cluster key was not encrypted or decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The passphrase is wrong, or the file was altered.
    #[error("this is not the unlock key of cluster {cluster}")]
    WrongKey {
        /// The cluster of the key.
        cluster: ClusterName,
    },
    /// The passphrase is empty.
    #[error("an empty passphrase unlocks nothing")]
    Empty,
    /// The file is neither a plain nor a wrapped key.
    #[error("cluster.key holds neither a plain key nor a locked one")]
    Form,
    /// A newer version wrote the file.
    #[error("cluster.key is of version {actual}, expected {VERSION}")]
    Version {
        /// The version in the file.
        actual: u8,
    },
    /// The parameters are out of range.
    #[error("cluster.key needs {} KiB, {} passes and {} lanes", .actual.memory_kib, .actual.passes, .actual.lanes)]
    Cost {
        /// The parameters in the file.
        #[allow(private_interfaces, reason = "only its text is public")]
        actual: Argon2Cost,
    },
    /// Encryption failed for another reason.
    #[error(transparent)]
    Seal(SealError),
}

impl Explain for LockError {
    fn explain(&self) -> Diagnostic {
        let new = |code| Diagnostic::new(code, self.to_string());
        match self {
            LockError::WrongKey { .. } => new(error_code::WRONG_PASSPHRASE)
                .compared("the key that autolock printed last, or your own passphrase", "another one")
                .hint("each `autolock on` and `rotate` makes a new key: use the last one; no other unlocks the manager"),
            LockError::Empty => new(error_code::USAGE).hint("--passphrase-file FILE"),
            LockError::Form | LockError::Version { .. } | LockError::Cost { .. } => {
                new(error_code::SEALED_KEY)
                    .hint("restore manager/cluster.key, or use the version that wrote it")
            }
            LockError::Seal(error) => error.explain(),
        }
    }
}

certus_pki::into_diagnostic!(LockError);

#[cfg(test)]
mod tests;
