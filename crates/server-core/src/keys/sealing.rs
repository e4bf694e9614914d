//! Encrypts keys at rest: AES-256-GCM with keys derived from the cluster key, one for each purpose.
//!
//! Associated data bind a sealed secret to its purpose, cluster and key, so that it opens nowhere
//! else.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::rand::fill;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::key::Passphrase;
use certus_pki::{ClusterName, Sha256, error_code};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// The first bytes of a sealed secret: its type and version.
const MAGIC: &[u8; 5] = b"CSEA\x01";

/// 32 random bytes from which the encryption keys are derived. No `Debug` (I7).
#[derive(Zeroize, ZeroizeOnDrop)]
pub struct SealingKey([u8; SealingKey::BYTES]);

/// The purpose of a sealed secret. Each has its own derived key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The root data key, which encrypts the root's private key. It is never in the log or in snapshots.
    RootDataKey,
    /// The root's private key, which is replicated.
    RootKey,
    /// The key of a manager's issuer for nodes. The replicated copy is sealed with the root data key.
    IssuerKey,
    /// The cluster key, encrypted with a key derived from a passphrase.
    ClusterKey,
    /// The passphrase of a manager's own TLS key, whose file has a standard format.
    NodeKey,
    /// The key of a manager's issuer for services, which is replicated.
    ServiceIssuerKey,
    /// The URL and the signing key of the webhook, which are replicated.
    Webhook,
    /// The withdrawals and receipts that nodes keep.
    Journal,
    /// The key of an adopted CA, which is replicated.
    AdoptedKey,
}

impl Purpose {
    const fn as_str(self) -> &'static str {
        match self {
            Purpose::RootDataKey => "certus root data key",
            Purpose::RootKey => "certus root key",
            Purpose::IssuerKey => "certus issuer key",
            Purpose::ClusterKey => "certus cluster key",
            Purpose::NodeKey => "certus node key",
            Purpose::ServiceIssuerKey => "certus service issuer key",
            Purpose::Webhook => "certus webhook",
            Purpose::Journal => "certus journal",
            Purpose::AdoptedKey => "certus adopted key",
        }
    }
}

/// Generates a salt for [`SealingKey::derived_secret`].
pub fn new_salt() -> Result<Sha256, SealError> {
    let mut salt = [0; 32];
    fill(&mut salt).map_err(|_| SealError::NoRandomness)?;
    Ok(Sha256::from_bytes(salt))
}

impl SealingKey {
    /// The key length of AES-256.
    pub const BYTES: usize = 32;

    /// Generates a key.
    pub fn generate() -> Result<SealingKey, SealError> {
        let mut key = SealingKey([0; SealingKey::BYTES]);
        fill(&mut key.0).map_err(|_| SealError::NoRandomness)?;
        Ok(key)
    }

    /// Creates a key from its bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<SealingKey, SealError> {
        let wrong = |_| SealError::Length { expected: SealingKey::BYTES, actual: bytes.len() };
        Ok(SealingKey(bytes.try_into().map_err(wrong)?))
    }

    /// Returns the key's bytes, to be written to a file of mode 0600 or to be sealed.
    pub fn reveal(&self) -> &[u8; SealingKey::BYTES] {
        &self.0
    }

    /// Seals `plain` for `purpose`, and binds it to the cluster and to the key that it belongs to.
    pub fn seal(
        &self,
        purpose: Purpose,
        cluster: &ClusterName,
        key: &Sha256,
        plain: &[u8],
    ) -> Result<Vec<u8>, SealError> {
        let mut nonce = [0; NONCE_LEN];
        fill(&mut nonce).map_err(|_| SealError::NoRandomness)?;
        let mut body = Zeroizing::new(plain.to_vec());
        let tag = self
            .derive(purpose)?
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(associated_data(purpose, cluster, key)),
                &mut body,
            )
            .map_err(|_| SealError::Broken { purpose })?;
        Ok([MAGIC, &nonce[..], &body, tag.as_ref()].concat())
    }

    /// Opens a secret that [`SealingKey::seal`] sealed for the same purpose, cluster and key.
    pub fn open(
        &self,
        purpose: Purpose,
        cluster: &ClusterName,
        key: &Sha256,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let rest = sealed.strip_prefix(MAGIC).ok_or(SealError::Form { purpose })?;
        let (nonce, body) = rest.split_at_checked(NONCE_LEN).ok_or(SealError::Form { purpose })?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| SealError::Form { purpose })?;
        let mut body = Zeroizing::new(body.to_vec());
        let length = self
            .derive(purpose)?
            .open_in_place(nonce, Aad::from(associated_data(purpose, cluster, key)), &mut body)
            .map_err(|_| SealError::Broken { purpose })?
            .len();
        body.truncate(length);
        Ok(body)
    }

    /// Derives a passphrase from this key, for file formats that need one.
    pub fn passphrase(&self, cluster: &ClusterName) -> Result<Passphrase, SealError> {
        let purpose = Purpose::NodeKey;
        let secret = Salt::new(HKDF_SHA256, b"certus.v1").extract(&self.0);
        let mut bytes = Zeroizing::new([0; SealingKey::BYTES]);
        secret
            .expand(&[purpose.as_str().as_bytes(), b"\0", cluster.as_str().as_bytes()], HKDF_SHA256)
            .and_then(|derived| derived.fill(&mut *bytes))
            .map_err(|_| SealError::Broken { purpose })?;
        let mut digits = Zeroizing::new(String::with_capacity(2 * SealingKey::BYTES));
        for byte in bytes.iter() {
            for digit in [byte >> 4, byte & 15] {
                digits.push(char::from_digit(digit.into(), 16).unwrap_or_default());
            }
        }
        Ok(Passphrase::new(digits))
    }

    /// Derives a secret that all managers share, for one purpose and context. A removed manager cannot derive
    /// the secret if `salts` includes a salt that was recorded after its removal.
    pub fn derived_secret(
        &self,
        purpose: &str,
        context: &[u8],
        salts: &[Sha256],
    ) -> Result<Zeroizing<[u8; SealingKey::BYTES]>, SealError> {
        let mut salt = b"certus.v1".to_vec();
        salt.extend(salts.iter().flat_map(Sha256::as_bytes));
        let secret = Salt::new(HKDF_SHA256, &salt).extract(&self.0);
        let mut bytes = Zeroizing::new([0; SealingKey::BYTES]);
        secret
            .expand(&[purpose.as_bytes(), b"\0", context], HKDF_SHA256)
            .and_then(|derived| derived.fill(&mut *bytes))
            .map_err(|_| SealError::Broken { purpose: Purpose::ClusterKey })?;
        Ok(bytes)
    }

    fn derive(&self, purpose: Purpose) -> Result<LessSafeKey, SealError> {
        let broken = |_| SealError::Broken { purpose };
        let secret = Salt::new(HKDF_SHA256, b"certus.v1").extract(&self.0);
        let info = [purpose.as_str().as_bytes()];
        let derived = secret.expand(&info, &AES_256_GCM).map_err(broken)?;
        Ok(LessSafeKey::new(UnboundKey::from(derived)))
    }
}

/// Builds the associated data: purpose, cluster and key, each ended by a zero byte, which none of them can
/// contain.
fn associated_data(purpose: Purpose, cluster: &ClusterName, key: &Sha256) -> Vec<u8> {
    let mut bytes = Vec::new();
    for part in [purpose.as_str(), cluster.as_str(), &key.to_string()] {
        bytes.extend_from_slice(part.as_bytes());
        bytes.push(0);
    }
    bytes
}

/// A secret could not be sealed or opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The format is unknown.
    #[error("the {} is not in a format of this version", .purpose.as_str())]
    Form {
        /// The expected purpose.
        purpose: Purpose,
    },
    /// The secret was altered, or was sealed with another key or for another cluster or purpose.
    #[error("the {} cannot be decrypted: it was altered, or encrypted with another cluster key", .purpose.as_str())]
    Broken {
        /// The expected purpose.
        purpose: Purpose,
    },
    /// The key has a wrong length.
    #[error("the cluster key has {actual} bytes, expected {expected}")]
    Length {
        /// The expected number of bytes.
        expected: usize,
        /// The actual number.
        actual: usize,
    },
    /// The random number generator failed.
    #[error("the system gave no randomness")]
    NoRandomness,
}

impl Explain for SealError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::SEALED_KEY, self.to_string())
            .hint("restore the whole directory manager/: its store needs the cluster.key of the same manager")
    }
}

certus_pki::into_diagnostic!(SealError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i12_a_sealed_secret_opens_only_for_its_purpose_cluster_and_key() {
        let key = SealingKey::generate().ok().unwrap();
        let (prod, dev) = ("prod".parse().unwrap(), "dev".parse().unwrap());
        let (one, two) = (Sha256::of(b"1"), Sha256::of(b"2"));
        let sealed = key.seal(Purpose::IssuerKey, &prod, &one, b"secret").unwrap();
        assert!(!sealed.windows(6).any(|window| window == b"secret"));
        let opened = key.open(Purpose::IssuerKey, &prod, &one, &sealed).unwrap();
        assert_eq!(opened.as_slice(), b"secret");

        let broken = |purpose| Err(SealError::Broken { purpose });
        assert_eq!(key.open(Purpose::RootKey, &prod, &one, &sealed), broken(Purpose::RootKey));
        assert_eq!(key.open(Purpose::IssuerKey, &dev, &one, &sealed), broken(Purpose::IssuerKey));
        assert_eq!(key.open(Purpose::IssuerKey, &prod, &two, &sealed), broken(Purpose::IssuerKey));
        let other = SealingKey::generate().ok().unwrap();
        assert_eq!(other.open(Purpose::IssuerKey, &prod, &one, &sealed), broken(Purpose::IssuerKey));
    }

    #[test]
    fn each_salt_changes_a_derived_secret_and_none_keeps_that_of_earlier_versions() {
        let key = SealingKey::from_bytes(&[7; SealingKey::BYTES]).ok().unwrap();
        let salts = [Sha256::of(b"1"), Sha256::of(b"2")];
        let derived = |count| *key.derived_secret("certus service token", b"id", &salts[..count]).unwrap();
        assert_eq!(derived(0)[..8], [220, 76, 15, 70, 192, 6, 136, 127]);
        assert!(derived(0) != derived(1) && derived(1) != derived(2));
    }

    #[test]
    fn a_flipped_bit_is_noticed() {
        let key = SealingKey::generate().ok().unwrap();
        let (prod, id) = ("prod".parse().unwrap(), Sha256::of(b"1"));
        let sealed = key.seal(Purpose::RootKey, &prod, &id, b"secret").unwrap();
        for at in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[at] ^= 1;
            assert!(key.open(Purpose::RootKey, &prod, &id, &altered).is_err(), "byte {at}");
        }
        assert!(key.open(Purpose::RootKey, &prod, &id, &[]).is_err());
    }
}
