//! A manager's issuers on disk: their certificates, and their keys, sealed with the cluster key.
//!
//! Each purpose has its own file names and its own sealing purpose. A key is written before its certificate,
//! because the certificate determines which key is read.

use certus_ca::IssuerPurpose;
use certus_hsm::{CaKey, TokenKey};
use certus_pki::{ClusterName, Issuer, Sha256};

use super::sealing::{Purpose, SealingKey};
use super::signing_key::SigningKey;
use super::signing_root::SigningRoot;
use super::{IssuingKey, KeysError, ManagerDir};

/// The file names and the sealing purpose for the issuers of one purpose.
pub(super) struct IssuerFiles {
    /// The file with the current issuer's certificate.
    pub(super) certificate: &'static str,
    /// The name of a key's file is the key's hash, a dot, and this suffix.
    pub(super) key_suffix: &'static str,
    sealed_as: Purpose,
}

impl IssuerFiles {
    pub(super) const fn of(purpose: IssuerPurpose) -> IssuerFiles {
        match purpose {
            IssuerPurpose::Nodes => IssuerFiles {
                certificate: "issuer.crt",
                key_suffix: "issuer-key.sealed",
                sealed_as: Purpose::IssuerKey,
            },
            IssuerPurpose::Services => IssuerFiles {
                certificate: "services.crt",
                key_suffix: "services-key.sealed",
                sealed_as: Purpose::ServiceIssuerKey,
            },
        }
    }

    fn key(&self, key_hash: &Sha256) -> String {
        format!("{key_hash}.{}", self.key_suffix)
    }
}

/// The file with the certificate of the next issuer for nodes, which is signed in advance.
pub(super) const NEXT_ISSUER: &str = "issuer-next.crt";

impl ManagerDir {
    /// Stores `issuing` as the current issuer. Deletes the keys of all other issuers of this purpose, except
    /// those in `former`, which still sign CRLs.
    pub fn write_issuer(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        issuing: &IssuingKey,
        former: &[Sha256],
    ) -> Result<(), KeysError> {
        let files = IssuerFiles::of(purpose);
        self.write_issuer_key(&files, cluster, cluster_key, issuing)?;
        self.put(files.certificate, &issuing.issuer.certificate().der)?;
        if purpose == IssuerPurpose::Nodes && self.next_issuer()?.is_none() {
            self.forget(NEXT_ISSUER)?;
        }
        let current = issuing.issuer.key_hash();
        self.delete_issuer_keys(purpose, cluster, |issuer| *issuer != current && !former.contains(issuer))
    }

    /// Stores the next issuer for nodes.
    pub(crate) fn write_next_issuer(
        &self,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        next: &IssuingKey,
    ) -> Result<(), KeysError> {
        self.write_issuer_key(&IssuerFiles::of(IssuerPurpose::Nodes), cluster, cluster_key, next)?;
        self.put(NEXT_ISSUER, &next.issuer.certificate().der)
    }

    /// Stores the key of an issuer that does not sign yet, without its certificate.
    pub(crate) fn write_unused_key(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        next: &IssuingKey,
    ) -> Result<(), KeysError> {
        self.write_issuer_key(&IssuerFiles::of(purpose), cluster, &self.cluster_key()?, next)
    }

    /// Returns true if a current issuer is stored. The issuer for services does not exist until the
    /// cluster serves services.
    pub(crate) fn has_issuer(&self, purpose: IssuerPurpose) -> bool {
        self.path.join(IssuerFiles::of(purpose).certificate).exists()
    }

    /// Returns true if the key of a current, next or former issuer is stored.
    pub fn has_issuer_key(&self, purpose: IssuerPurpose, key_hash: &Sha256) -> bool {
        self.path.join(IssuerFiles::of(purpose).key(key_hash)).exists()
    }

    /// Loads the current issuer with its key.
    pub fn issuing_key(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
    ) -> Result<IssuingKey, KeysError> {
        self.issuing_key_of(purpose, cluster, cluster_key, self.current_issuer(purpose)?)
    }

    /// Loads the key of a current, next or former issuer.
    pub fn issuing_key_of(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        issuer: Issuer,
    ) -> Result<IssuingKey, KeysError> {
        Ok(IssuingKey {
            key: self.open_issuer_key(purpose, cluster, cluster_key, &issuer.key_hash())?,
            issuer,
        })
    }

    /// Loads the key with this hash. A token is not touched.
    pub fn issuer_key(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        key_hash: &Sha256,
    ) -> Result<SigningKey, KeysError> {
        self.open_issuer_key(purpose, cluster, &self.cluster_key()?, key_hash)
    }

    fn open_issuer_key(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        key_hash: &Sha256,
    ) -> Result<SigningKey, KeysError> {
        let files = IssuerFiles::of(purpose);
        let sealed = self.get(&files.key(key_hash))?;
        let document =
            cluster_key.open(files.sealed_as, cluster, key_hash, &sealed).map_err(KeysError::Seal)?;
        let mut key = CaKey::from_document(&document).map_err(KeysError::Explained)?;
        if let (CaKey::Token(key), Some(token)) = (&mut key, self.issuer_token()) {
            key.reach_by(&token);
        }
        Ok(key.into())
    }

    /// Seals the key of an issuer for the log. Returns `None` for a key that is not here, or is in a token.
    pub(crate) fn seal_shared_key(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        root: &SigningRoot,
        key_hash: &Sha256,
    ) -> Result<Option<Vec<u8>>, KeysError> {
        if !self.has_issuer_key(purpose, key_hash) {
            return Ok(None);
        }
        let key = self.issuer_key(purpose, cluster, key_hash)?;
        if key.in_memory().is_none() {
            return Ok(None);
        }
        let (sealed_as, document) = (IssuerFiles::of(purpose).sealed_as, key.to_document()?);
        let sealed = self.sharing_key(purpose, cluster, root)?.seal(sealed_as, cluster, key_hash, &document);
        sealed.map(Some).map_err(KeysError::Seal)
    }

    /// Opens the key of an issuer from the log.
    pub fn open_shared_key(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        root: &SigningRoot,
        key_hash: &Sha256,
        sealed: &[u8],
    ) -> Result<SigningKey, KeysError> {
        let sealed_as = IssuerFiles::of(purpose).sealed_as;
        let document = self.sharing_key(purpose, cluster, root)?.open(sealed_as, cluster, key_hash, sealed);
        Ok(CaKey::from_document(&document.map_err(KeysError::Seal)?).map_err(KeysError::Explained)?.into())
    }

    /// Returns the key that seals shared keys. For nodes that is the root data key, which managers lack while the root is
    /// offline (I12).
    fn sharing_key(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        root: &SigningRoot,
    ) -> Result<SealingKey, KeysError> {
        match purpose {
            IssuerPurpose::Services => self.cluster_key(),
            IssuerPurpose::Nodes => self.current_data_key(cluster, root),
        }
    }

    /// Reads the certificate of the next issuer for nodes, if it was signed ahead and has not taken over yet.
    pub fn next_issuer(&self) -> Result<Option<Issuer>, KeysError> {
        if !self.path.join(NEXT_ISSUER).exists() {
            return Ok(None);
        }
        let next = Issuer::from_der(&self.get(NEXT_ISSUER)?).map_err(KeysError::Issuer)?;
        // A crash during the replacement leaves the same certificate in both files.
        let current = self.current_issuer(IssuerPurpose::Nodes)?;
        Ok((next.key_hash() != current.key_hash()).then_some(next))
    }

    /// Deletes the keys of the former issuers for nodes that `has_ended` selects. The current and the next
    /// key stay.
    pub fn forget_former_issuers(
        &self,
        cluster: &ClusterName,
        has_ended: impl Fn(&Sha256) -> bool,
    ) -> Result<(), KeysError> {
        let current = self.current_issuer(IssuerPurpose::Nodes)?.key_hash();
        let next = self.next_issuer()?.map(|next| next.key_hash());
        self.delete_issuer_keys(IssuerPurpose::Nodes, cluster, |issuer| {
            *issuer != current && Some(*issuer) != next && has_ended(issuer)
        })
    }

    /// Keeps an issuer that this manager has given up from signing certificates again. It keeps its key for its CRLs.
    pub fn forget_abandoned_issuer(
        &self,
        purpose: IssuerPurpose,
        key_hash: &Sha256,
    ) -> Result<(), KeysError> {
        let files = IssuerFiles::of(purpose);
        let certificate = if purpose == IssuerPurpose::Nodes { NEXT_ISSUER } else { files.certificate };
        if self
            .get(certificate)
            .is_ok_and(|der| Issuer::from_der(&der).is_ok_and(|issuer| issuer.key_hash() == *key_hash))
        {
            self.forget(certificate)?;
        }
        Ok(())
    }

    fn current_issuer(&self, purpose: IssuerPurpose) -> Result<Issuer, KeysError> {
        Issuer::from_der(&self.get(IssuerFiles::of(purpose).certificate)?).map_err(KeysError::Issuer)
    }

    fn write_issuer_key(
        &self,
        files: &IssuerFiles,
        cluster: &ClusterName,
        cluster_key: &SealingKey,
        issuing: &IssuingKey,
    ) -> Result<(), KeysError> {
        let key_hash = issuing.issuer.key_hash();
        let key = issuing.key.to_document()?;
        let sealed = cluster_key.seal(files.sealed_as, cluster, &key_hash, &key).map_err(KeysError::Seal)?;
        self.put(&files.key(&key_hash), &sealed)
    }

    /// Returns the URIs of the keys that [`delete_issuer_keys`](Self::delete_issuer_keys) would leave in their tokens.
    pub fn keys_left_in_tokens(&self, cluster: &ClusterName) -> Vec<String> {
        let mut keys = Vec::new();
        for purpose in [IssuerPurpose::Nodes, IssuerPurpose::Services] {
            let hashes = self.key_hashes(IssuerFiles::of(purpose).key_suffix).unwrap_or_default();
            keys.extend(hashes.iter().filter_map(|hash| self.issuer_key(purpose, cluster, hash).ok()));
        }
        // One trial only: a token that hangs takes seconds for each.
        let in_place = keys.iter().filter(|key| self.is_in_place(key)).find_map(SigningKey::in_own_token);
        let is_away = in_place.is_some_and(|key| key.check().is_err());
        let left = keys.iter().filter(|key| is_away || !self.is_destroyed(key));
        left.filter_map(|key| Some(key.location()?.to_string())).collect()
    }

    /// Returns true if a key is destroyed at its end. One that was made ahead is not this manager's to destroy.
    fn is_destroyed(&self, key: &SigningKey) -> bool {
        self.is_in_place(key) && key.location().is_none_or(|uri| uri.is_numbered())
    }

    /// Deletes the keys that `is_obsolete` selects, also in the configured token.
    pub fn delete_issuer_keys(
        &self,
        purpose: IssuerPurpose,
        cluster: &ClusterName,
        is_obsolete: impl Fn(&Sha256) -> bool,
    ) -> Result<(), KeysError> {
        let files = IssuerFiles::of(purpose);
        for key_hash in self.key_hashes(files.key_suffix)?.into_iter().filter(is_obsolete) {
            let key = self.issuer_key(purpose, cluster, &key_hash).ok().filter(|key| self.is_destroyed(key));
            if let Some(Err(why)) = key.as_ref().and_then(SigningKey::in_own_token).map(TokenKey::destroy) {
                tracing::warn!(%why, "the key of a previous intermediate CA stays in its PKCS#11 token: delete it with the vendor's tool");
            }
            self.forget(&files.key(&key_hash))?;
        }
        Ok(())
    }
}
