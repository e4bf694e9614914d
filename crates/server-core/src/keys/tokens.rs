//! The PKCS#11 tokens of a manager: the one in which it makes its issuers' keys, and those with the keys of roots.
//!
//! A URI names a library to load and a file to read. So it comes only from the manager's own options, files and admin
//! socket, and never from the log or the API.

use std::sync::OnceLock;

use certus_ca::IssuerPurpose;
use certus_ca::store::{StoreError, View};
use certus_hsm::{CaKey, KeyPlace, KeyUri, TokenKey};
use certus_pki::{ClusterName, Diagnostic, KeyType, PublicKey, Sha256, UnixTime};
use certus_raft::storage::blocking;
use certus_wire::v1;
use certus_wire::v1::root_key_request::Action;
use parking_lot::{Mutex, RwLock};

use super::issuer_files::IssuerFiles;
use super::sealing::{Purpose, SealingKey};
use super::signing_key::{AskOthers, SigningKey, is_of_token};
use super::signing_root::SigningRoot;
use super::{KeysError, ManagerDir};

/// The file with the URI of `--issuer-key`.
const ISSUER_TOKEN: &str = "issuer-key.uri";
/// The name of the file with a reference to a root's key is the key's hash, a dot, and this suffix.
const ROOT_TOKEN: &str = "root-key.uri";

/// The state that all clones of a [`ManagerDir`] share.
#[derive(Default)]
pub struct Tokens {
    for_issuers: RwLock<Option<KeyUri>>,
    /// The errors of tokens that keep an issuer from being made.
    pub issuer_failures: Mutex<Vec<(IssuerPurpose, Diagnostic)>>,
    /// The result of the last check of the tokens.
    pub fault: Mutex<Option<Diagnostic>>,
    pub others: OnceLock<AskOthers>,
}

impl Tokens {
    /// Notes the outcome of the last attempt to keep an issuer. Returns true if a token made it fail.
    pub(crate) fn note_attempt(&self, purpose: IssuerPurpose, failure: Option<Diagnostic>) -> bool {
        let failure = failure.filter(is_of_token);
        let has_failed = failure.is_some();
        let mut failures = self.issuer_failures.lock();
        failures.retain(|(other, _)| *other != purpose);
        failures.extend(failure.map(|why| (purpose, why)));
        has_failed
    }
}

/// Returns a key for an issuer. In a token, each has its own label, so that managers can share it. One that was made
/// ahead is not among the `used` keys.
pub fn new_issuer_key(
    token: Option<&KeyUri>,
    key_type: KeyType,
    used: Vec<Sha256>,
) -> Result<SigningKey, KeysError> {
    let key = blocking(|| match token {
        Some(token) => CaKey::create_or_take(token, key_type, used),
        None => CaKey::create(&KeyPlace::File, key_type),
    });
    key.map(SigningKey::from).map_err(KeysError::Explained)
}

/// Returns the keys of all roots and issuers that the cluster has ever had.
pub fn keys_on_record(view: &dyn View, now: UnixTime) -> Result<Vec<Sha256>, StoreError> {
    let issuers = certus_ca::all_issuers(view, now)?.into_iter().map(|issuer| issuer.key_hash);
    Ok(issuers.chain(certus_ca::all_roots(view)?.into_iter().map(|root| root.key_hash)).collect())
}

impl ManagerDir {
    /// Stores the place of new issuers' keys if one is given, and loads it.
    pub fn load_issuer_place(&self, given: Option<&KeyPlace>) -> Result<(), KeysError> {
        match given.map(KeyPlace::uri) {
            Some(Some(uri)) => self.put(ISSUER_TOKEN, format!("{uri}\n").as_bytes())?,
            Some(None) => self.forget(ISSUER_TOKEN)?,
            None => {}
        }
        let stored = self.path.join(ISSUER_TOKEN).exists().then(|| self.get(ISSUER_TOKEN)).transpose()?;
        let uri = stored.map(|text| String::from_utf8_lossy(&text).parse()).transpose();
        *self.tokens.for_issuers.write() = uri.map_err(KeysError::Explained)?;
        Ok(())
    }

    pub fn issuer_token(&self) -> Option<KeyUri> {
        self.tokens.for_issuers.read().clone()
    }

    /// Returns a key for an issuer in the configured place. It is none of `used`, and none that this directory names.
    pub(crate) fn new_issuer_key(
        &self,
        key_type: KeyType,
        mut used: Vec<Sha256>,
    ) -> Result<SigningKey, KeysError> {
        let token = self.issuer_token();
        let of_issuers = [IssuerPurpose::Nodes, IssuerPurpose::Services]
            .map(|purpose| IssuerFiles::of(purpose).key_suffix);
        for suffix in of_issuers.into_iter().chain([ROOT_TOKEN]).filter(|_| token.is_some()) {
            used.extend(self.key_hashes(suffix)?);
        }
        new_issuer_key(token.as_ref(), key_type, used)
    }

    /// Returns true if an issuer's key is in the configured place.
    pub fn is_in_place(&self, key: &SigningKey) -> bool {
        match (key.in_own_token(), &*self.tokens.for_issuers.read()) {
            (Some(key), Some(token)) => key.uri().is_beside(token),
            (key, token) => key.is_none() && token.is_none(),
        }
    }

    /// Remembers that this manager has the token with a root's key.
    pub fn attach_root(&self, key: &TokenKey) -> Result<v1::TokenKey, KeysError> {
        self.put(&root_file(&key.public_key().hash()), key.keep().as_bytes())?;
        Ok(v1::TokenKey {
            uri: key.uri().location().to_string(),
            public_key: key.public_key().spki_der().to_vec(),
        })
    }

    /// Returns a root's key, if this manager has its token.
    pub fn attached_root(&self, root: &Sha256) -> Result<Option<TokenKey>, KeysError> {
        let name = root_file(root);
        let text = self.path.join(&name).exists().then(|| self.get(&name)).transpose()?;
        text.map(|text| TokenKey::from_reference(&String::from_utf8_lossy(&text)))
            .transpose()
            .map_err(KeysError::Explained)
    }

    /// Forgets the tokens of all roots, and logs out. The keys stay in their tokens.
    pub(super) fn detach_roots(&self) -> Result<(), KeysError> {
        for root in self.key_hashes(ROOT_TOKEN)? {
            let key = self.attached_root(&root);
            self.forget(&root_file(&root))?;
            key.iter().flatten().for_each(TokenKey::log_out);
        }
        Ok(())
    }

    /// Generates the key of the next root in the token of `root`.
    pub fn attach_next_root(&self, root: &TokenKey, key_type: KeyType) -> Result<v1::TokenKey, Diagnostic> {
        let key = CaKey::create(&KeyPlace::Beside(root.uri().clone()), key_type)?;
        self.attach_root(key.in_token().expect("its place is a token")).map_err(Diagnostic::from)
    }

    /// Generates the key of the next root in the token of `root`, at whichever manager has that.
    pub fn next_root_beside(&self, root: &SigningKey, key_type: KeyType) -> Result<SigningKey, Diagnostic> {
        let action = Action::Generate(key_type.to_string().to_lowercase().replace('-', ""));
        let key = root.here_or_elsewhere(
            |own| self.attach_next_root(own, key_type),
            action,
            |reply| Ok(reply.generated.unwrap_or_default()),
        )?;
        self.root_named(&key)
    }

    /// Returns the key of a root that some manager has in a token.
    pub fn root_named(&self, key: &v1::TokenKey) -> Result<SigningKey, Diagnostic> {
        let public = PublicKey::from_spki_der(&key.public_key)?;
        self.root_in_token(TokenKey::new(key.uri.parse()?, public)).map_err(Diagnostic::from)
    }

    pub(super) fn root_in_token(&self, named: TokenKey) -> Result<SigningKey, KeysError> {
        let own = self.attached_root(&named.public_key().hash())?;
        Ok(SigningKey::of_root(named, own, self.tokens.others.get().cloned()))
    }

    /// Returns the URI of a root's key if that is in a token, online or offline.
    pub fn root_uri(
        &self,
        view: &dyn View,
        cluster: &ClusterName,
        root: &SigningRoot,
    ) -> Result<Option<String>, StoreError> {
        match self.cluster_key().and_then(|key| self.root_key(cluster, &key, root)) {
            Ok(key) => Ok(key.location().map(|uri| uri.to_string())),
            Err(_) => certus_ca::root_place(view, &root.key_hash),
        }
    }

    /// Seals a root's key for the log. For a key in a token, the log gets its name, and this disk the way to it.
    pub fn seal_root(
        &self,
        cluster: &ClusterName,
        key: &SigningKey,
        data_key: &SealingKey,
    ) -> Result<Vec<u8>, KeysError> {
        key.in_own_token().map(|key| self.attach_root(key)).transpose()?;
        let document = match key.location() {
            Some(uri) => TokenKey::new(uri, key.public_key().clone()).keep().into_bytes().into(),
            None => key.to_document()?,
        };
        data_key.seal(Purpose::RootKey, cluster, &key.public_key().hash(), &document).map_err(KeysError::Seal)
    }
}

fn root_file(root: &Sha256) -> String {
    format!("{root}.{ROOT_TOKEN}")
}
