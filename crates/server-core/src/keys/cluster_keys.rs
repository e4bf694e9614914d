//! The keys that a new manager needs to decrypt the cluster's secrets, encrypted for it alone.
//!
//! They leave a manager only sealed with HPKE (RFC 9180), to a key that the receiver generated for this
//! transfer, over a connection on which it authenticated itself.

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{ClusterName, Sha256, SpiffeId, error_code};
use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as HPKE;
use rustls::crypto::hpke::{EncapsulatedSecret, Hpke as _, HpkePrivateKey, HpkePublicKey};
use zeroize::Zeroizing;

use crate::keys::sealing::SealingKey;
use crate::keys::signing_root::active_root;
use crate::keys::{KeysError, ManagerDir};
use crate::state::replicated_state::{ReplicatedState, StateError};

/// The cluster key, and the root data key if the root is online. They decrypt everything else at rest.
/// No `Debug` (I7).
pub struct ClusterKeys {
    pub cluster_key: SealingKey,
    pub root_data_key: Option<SealingKey>,
}

impl ClusterKeys {
    /// Returns this manager's keys, and the hash of the root key to which the sealed root data key is bound.
    pub fn read(
        state: &ReplicatedState,
        dir: &ManagerDir,
        cluster: &ClusterName,
    ) -> Result<(ClusterKeys, Sha256), TransferError> {
        let root = state.read(|view| active_root(view)).map_err(TransferError::State)?;
        let root = root.ok_or(TransferError::NoRoot)?;
        let keys = dir.reveal_for_sealing(cluster, &root);
        let (cluster_key, root_data_key) = keys.map_err(TransferError::Keys)?;
        Ok((ClusterKeys { cluster_key, root_data_key }, root.data_key))
    }

    /// Encodes the keys: the version byte 1, the cluster key, then the root data key if there is one.
    fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(1 + 2 * SealingKey::BYTES));
        bytes.push(1);
        bytes.extend_from_slice(self.cluster_key.reveal());
        if let Some(key) = &self.root_data_key {
            bytes.extend_from_slice(key.reveal());
        }
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<ClusterKeys> {
        let (version, rest) = bytes.split_first()?;
        let (cluster_key, rest) = rest.split_at_checked(SealingKey::BYTES).filter(|_| *version == 1)?;
        let root_data_key = match rest.len() {
            0 => None,
            _ => Some(SealingKey::from_bytes(rest).ok()?),
        };
        Some(ClusterKeys { cluster_key: SealingKey::from_bytes(cluster_key).ok()?, root_data_key })
    }

    /// Seals the keys to the public key `to`. Returns the encapsulated key, and the sealed keys.
    pub fn seal(
        &self,
        to: &[u8],
        cluster: &ClusterName,
        node: &SpiffeId,
        member: u64,
    ) -> Result<(Vec<u8>, Vec<u8>), TransferError> {
        let key = HpkePublicKey(to.to_vec());
        let associated = associated_data(cluster, node, member);
        let sealed = HPKE.seal(INFO, &associated, &self.to_bytes(), &key);
        sealed.map(|(encapsulated, sealed)| (encapsulated.0, sealed)).map_err(|_| TransferError::ReceiverKey)
    }
}

/// The receiver's key pair. It is used for one transfer.
pub struct Receiver {
    public: HpkePublicKey,
    private: HpkePrivateKey,
}

impl Receiver {
    pub fn generate() -> Result<Receiver, TransferError> {
        let (public, private) = HPKE.generate_key_pair().map_err(|_| TransferError::ReceiverKey)?;
        Ok(Receiver { public, private })
    }

    pub fn public(&self) -> Vec<u8> {
        self.public.0.clone()
    }

    /// Opens keys that were sealed for the manager `node` with the number `member`.
    pub fn open(
        &self,
        encapsulated: &[u8],
        sealed: &[u8],
        cluster: &ClusterName,
        node: &SpiffeId,
        member: u64,
    ) -> Result<ClusterKeys, TransferError> {
        let encapsulated = EncapsulatedSecret(encapsulated.to_vec());
        let associated = associated_data(cluster, node, member);
        let opened = HPKE.open(&encapsulated, INFO, &associated, sealed, &self.private);
        let opened = Zeroizing::new(opened.map_err(|_| TransferError::NotForUs)?);
        ClusterKeys::from_bytes(&opened).ok_or(TransferError::NotForUs)
    }
}

/// HPKE's `info`. The receiver's key pair cannot open a message that was sealed with another `info`.
const INFO: &[u8] = b"certus.v1 keys of the cluster for a new manager";

/// Builds the associated data: the receiver's cluster, identity and member number. Each ends with a zero
/// byte, which none of them can contain.
fn associated_data(cluster: &ClusterName, node: &SpiffeId, member: u64) -> Vec<u8> {
    format!("{cluster}\0{node}\0{member}\0").into_bytes()
}

/// The cluster's keys could not be sent or received.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The replicated state cannot be read.
    #[error(transparent)]
    State(StateError),
    /// This manager's own secrets cannot be read or written.
    #[error(transparent)]
    Keys(KeysError),
    /// The replicated state has no active root.
    #[error("no root is trusted here: this manager has not caught up yet")]
    NoRoot,
    /// The receiver's public key is invalid.
    #[error("nothing can be sealed to the key that the new manager sent")]
    ReceiverKey,
    /// The sealed keys do not open.
    #[error("the cluster keys that the manager sent cannot be decrypted here")]
    NotForUs,
}

impl Explain for TransferError {
    fn explain(&self) -> Diagnostic {
        match self {
            TransferError::State(error) => error.explain(),
            TransferError::Keys(error) => error.explain(),
            TransferError::NoRoot => Diagnostic::new(error_code::UNAVAILABLE, self.to_string())
                .hint("use another manager, or try again in a moment"),
            TransferError::ReceiverKey => Diagnostic::new(error_code::BAD_MESSAGE, self.to_string())
                .hint("both managers should run the same version of certus"),
            TransferError::NotForUs => Diagnostic::new(error_code::SEALED_KEY, self.to_string())
                .hint("run certus manager join again"),
        }
    }
}

certus_pki::into_diagnostic!(TransferError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i12_the_clusters_keys_open_only_for_their_receiver() {
        let keys = ClusterKeys {
            cluster_key: SealingKey::generate().ok().unwrap(),
            root_data_key: Some(SealingKey::generate().ok().unwrap()),
        };
        let cluster: ClusterName = "prod".parse().unwrap();
        let node: SpiffeId = "spiffe://prod/manager/m2".parse().unwrap();
        let receiver = Receiver::generate().ok().unwrap();
        let (encapsulated, sealed) = keys.seal(&receiver.public(), &cluster, &node, 2).ok().unwrap();
        let opened = receiver.open(&encapsulated, &sealed, &cluster, &node, 2).ok().unwrap();
        assert_eq!(opened.cluster_key.reveal(), keys.cluster_key.reveal());
        let data_keys = [&opened, &keys].map(|keys| keys.root_data_key.as_ref().map(|key| *key.reveal()));
        assert_eq!(data_keys[0], data_keys[1]);

        assert!(receiver.open(&encapsulated, &sealed, &cluster, &node, 3).is_err(), "another number");
        let other: SpiffeId = "spiffe://prod/manager/m3".parse().unwrap();
        assert!(receiver.open(&encapsulated, &sealed, &cluster, &other, 2).is_err(), "another node");
        assert!(
            Receiver::generate().ok().unwrap().open(&encapsulated, &sealed, &cluster, &node, 2).is_err(),
            "another key"
        );
        for at in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[at] ^= 1;
            assert!(receiver.open(&encapsulated, &altered, &cluster, &node, 2).is_err(), "byte {at}");
        }
        let offline = ClusterKeys { root_data_key: None, ..keys };
        let (encapsulated, sealed) = offline.seal(&receiver.public(), &cluster, &node, 2).ok().unwrap();
        let opened = receiver.open(&encapsulated, &sealed, &cluster, &node, 2).ok().unwrap();
        assert!(opened.root_data_key.is_none());
        assert!(keys_of(&[7; 32]).is_err() || keys_of(&[]).is_err());
    }

    fn keys_of(to: &[u8]) -> Result<(Vec<u8>, Vec<u8>), TransferError> {
        let keys = ClusterKeys { cluster_key: SealingKey::generate().ok().unwrap(), root_data_key: None };
        keys.seal(to, &"prod".parse().unwrap(), &"spiffe://prod/manager/m2".parse().unwrap(), 2)
    }
}
