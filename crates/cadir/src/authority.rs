//! Creates the CAs of a directory, and selects the one that signs.

pub(crate) mod certificate;

use std::path::{Path, PathBuf};

use certus_hsm::{CaKey, KeyPlace};
use certus_pki::{
    AuthorityPlan, Certificate, Issuer, KeyType, Lifetime, NameConstraints, PrivateKey, Serial, Signer,
    Subject, UnixTime, Validity,
};

use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::Inventory;
use crate::keys::{Secrets, key_in_use, names_key};
use crate::layout::{ALL_LISTS, Pair, Role};
use crate::ledger::Record;
use crate::read::read_certificates;
use crate::transaction::Transaction;

/// The maximum number of issuers of a directory. A new one is needed every few years.
const ISSUERS_MAX: usize = 1000;

/// The parameters of a new CA.
pub struct NewAuthority {
    /// The subject.
    pub subject: Subject,
    /// The type of its key.
    pub key_type: KeyType,
    /// The place of its key. By default that of the key that it follows, or else a file.
    pub place: Option<KeyPlace>,
    /// The lifetime. An issuer never outlives its root.
    pub lifetime: Lifetime,
    /// The path length constraint: how many CA certificates may follow below it.
    pub path_len: Option<u8>,
    /// The constraints on the names that it signs.
    pub constraints: NameConstraints,
}

impl NewAuthority {
    /// Returns the parameters of a CA without constraints. Change others with `..NewAuthority::new(…)`: that still
    /// compiles when a field is added.
    pub fn new(subject: Subject, key_type: KeyType, lifetime: Lifetime) -> NewAuthority {
        NewAuthority {
            subject,
            key_type,
            place: None,
            lifetime,
            path_len: None,
            constraints: NameConstraints::default(),
        }
    }
}

/// A new CA.
pub struct MadeAuthority {
    /// The CA's certificate.
    pub certificate: Certificate,
    /// The CA's files.
    pub files: Pair,
    /// True if the certificate expires earlier than requested, together with the CA above it.
    pub shortened: bool,
}

/// A CA with its key, ready to sign.
pub struct Signing {
    pub(crate) issuer: Issuer,
    pub(crate) key: CaKey,
    /// The certificates above a leaf that its holder must send, without the root.
    pub(crate) chain: Vec<Certificate>,
}

impl Signing {
    /// Returns the CA's certificate.
    pub fn certificate(&self) -> &Certificate {
        self.issuer.certificate()
    }

    /// Returns the type of the CA's key, the default for leaves.
    pub fn key_type(&self) -> KeyType {
        self.key.public_key().key_type()
    }

    /// Opens a CA in two files of any directory.
    pub fn of_files(cert: &Path, key: &Path, secrets: &Secrets) -> Result<Signing, CaDirError> {
        let wrong = |error: &dyn certus_pki::Explain| CaDirError::Pki {
            file: Some(cert.to_owned()),
            diagnostic: Box::new(error.explain()),
        };
        let mut chain = read_certificates(cert)?;
        let first = chain.remove(0);
        let issuer = Issuer::from_der(&first.der).map_err(|error| wrong(&error))?;
        if !names_key(key) {
            return Err(CaDirError::KeyAbsent { subject: first.subject, path: key.to_owned() });
        }
        let key = secrets.open(key)?;
        if first.issuer_der != first.subject_der {
            chain.insert(0, first);
        }
        chain.retain(|ca| ca.issuer_der != ca.subject_der);
        check_key_matches(&issuer, &key, cert)?;
        Ok(Signing { issuer, key, chain })
    }
}

impl CaDir {
    /// Creates the root, and on request the first issuer below it.
    ///
    /// # Errors
    /// There is a CA, and `force` is not set.
    pub fn init(
        &mut self,
        root: &NewAuthority,
        issuer: Option<&NewAuthority>,
        secrets: &Secrets,
        force: bool,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<Vec<MadeAuthority>, CaDirError> {
        let mut transaction = Transaction::default();
        let files = self.layout().root();
        // With `force`, the directory may have had a CA in a token.
        let former = || self.place_after(&self.file(&files.key), "add --ca-key URI, or --ca-key file");
        let key = self.create_key(&root.place.clone().map_or_else(former, Ok)?, root.key_type)?;
        let plan = plan(root, Validity::starting(at, root.lifetime));
        let made = Issuer::new_root(&plan, serial(), &key).map_err(|error| CaDirError::pki(&error))?;
        let certificate = made.certificate().clone();
        self.put(&mut transaction, &files, &certificate, &key, secrets)?;
        transaction.record(Record::authority(Role::Root, &certificate, certificate.key_hash(), &files, at));
        let mut all = vec![MadeAuthority { certificate, files, shortened: false }];
        if let Some(issuer) = issuer {
            all.push(self.sign_issuer(&mut transaction, 1, issuer, &made, &key, secrets, at, serial)?);
        }
        // The issuers of a replaced CA would continue to sign.
        let left = self.stale_files(issuer.is_some());
        if !force && let Some(path) = left.first() {
            return Err(CaDirError::Exists { path: path.clone() });
        }
        for path in left {
            if !transaction.writes(&path) {
                transaction.remove(path);
            }
        }
        if !force && let Some(path) = transaction.existing_file() {
            return Err(CaDirError::Exists { path: path.to_owned() });
        }
        self.commit(transaction, at)?;
        Ok(all)
    }

    /// Returns files of a replaced CA that the new one does not overwrite, and that would not match it.
    fn stale_files(&self, with_issuer: bool) -> Vec<PathBuf> {
        let layout = self.layout();
        let first = if with_issuer { 2 } else { 1 };
        let issuers = (first..).map(|number| layout.issuer(number)).take_while(|files| self.has(&files.cert));
        let pairs = issuers.chain([layout.next_root(), layout.old_root()]);
        let lists =
            [layout.root(), layout.issuer(1), layout.old_root()].map(|files| layout.list(&files.cert));
        let others = [layout.bundle(), layout.bridge_to_new(), layout.bridge_to_old(), ALL_LISTS.to_owned()];
        let all = pairs.flat_map(|files| [files.cert, files.key]).chain(lists).chain(others);
        all.map(|file| self.file(&file)).filter(|path| path.exists()).collect()
    }

    /// Creates the next issuer below the root, which signs from now on. This needs the root's key.
    pub fn add_issuer(
        &mut self,
        issuer: &NewAuthority,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<MadeAuthority, CaDirError> {
        let root = self.root_signing(secrets)?;
        let number = self.next_issuer_number();
        let mut transaction = Transaction::default();
        let made =
            self.sign_issuer(&mut transaction, number, issuer, &root.issuer, &root.key, secrets, at, serial)?;
        self.commit(transaction, at)?;
        Ok(made)
    }

    /// Returns the root.
    pub fn root(&self) -> Result<Certificate, CaDirError> {
        self.certificates(&self.root_files().cert).map(|mut all| all.remove(0))
    }

    /// Returns every root that peers should trust. There are two during a rotation.
    pub fn bundle(&self) -> Result<Vec<Certificate>, CaDirError> {
        let root = self.root()?;
        let bundle = self.layout().bundle();
        if self.has(&bundle) {
            let bundle = self.certificates(&bundle)?;
            // A bundle of another tool with this file name has other roots.
            if bundle.iter().any(|other| other.key_hash() == root.key_hash()) {
                return Ok(bundle);
            }
        }
        Ok(vec![root])
    }

    /// Returns the issuers' files with their numbers, oldest first.
    pub fn issuers(&self) -> Vec<(usize, Pair)> {
        let mut issuers = self.numbered_issuers();
        if self.has_foreign_root() {
            // Issuers of other CAs in the directory are left out.
            let old = self.layout().old_root().cert;
            let roots = [Some(&self.root_files().cert), self.has(&old).then_some(&old)];
            let roots: Vec<_> = roots.into_iter().flatten().filter_map(|root| self.first_in(root)).collect();
            issuers.retain(|(_, files)| {
                let issuer = self.first_in(&files.cert);
                issuer.is_some_and(|issuer| roots.iter().any(|root| issuer.verify_signed_by(root)))
            });
        }
        issuers
    }

    /// Returns the issuers' files of all CAs in the directory.
    pub(crate) fn numbered_issuers(&self) -> Vec<(usize, Pair)> {
        let numbered = (1..ISSUERS_MAX).map(|number| (number, self.layout().issuer(number)));
        numbered.take_while(|(_, files)| self.has(&files.cert)).collect()
    }

    pub(crate) fn next_issuer_number(&self) -> usize {
        self.numbered_issuers().len() + 1
    }

    /// Returns the first certificate of a file, if it can be read.
    pub(crate) fn first_in(&self, file: &str) -> Option<Certificate> {
        self.certificates(file).ok()?.into_iter().next()
    }

    /// Returns the CA that signs leaves: the newest usable issuer, or else the root.
    pub fn signing(&self, secrets: &Secrets, at: UnixTime) -> Result<Signing, CaDirError> {
        let issuers = self.issuers();
        if issuers.is_empty() || secrets.ca_key.is_some() {
            let signing = self.root_or_supplied(secrets)?;
            let subject = signing.certificate().subject.clone();
            let not_after = signing.certificate().not_after;
            return if not_after < at {
                Err(CaDirError::Expired { subject, not_after })
            } else {
                Ok(signing)
            };
        }
        let mut why = Vec::new();
        for (_, files) in issuers.iter().rev() {
            let mut chain = self.certificates(&files.cert)?;
            chain.extend(self.cross_certificate()?);
            let certificate =
                chain.first().ok_or_else(|| CaDirError::NoCa { path: self.file(&files.cert) })?;
            if certificate.not_after < at {
                why.push(format!("{}: expired {}", files.cert, certificate.not_after.relative_to(at)));
            } else if !self.has(&files.key) {
                why.push(format!("{}: its key {} is missing", files.cert, files.key));
            } else {
                let path = self.file(&files.cert);
                let issuer = Issuer::from_der(&certificate.der).map_err(|e| CaDirError::pki_in(&path, &e))?;
                let key = secrets.open(&self.file(&files.key))?;
                check_key_matches(&issuer, &key, &path)?;
                return Ok(Signing { issuer, key, chain });
            }
        }
        // An expired root cannot sign the next issuer either.
        let root = self.root()?;
        if root.not_after < at && root.issuer_der == root.subject_der {
            return Err(CaDirError::Expired { subject: root.subject, not_after: root.not_after });
        }
        Err(CaDirError::NoIssuer { path: self.path().to_owned(), why })
    }

    /// Returns the CA of the directory whose certificate is in `file`.
    pub fn signing_in(&self, file: &str, secrets: &Secrets) -> Result<Signing, CaDirError> {
        let key = self.cas().into_iter().find(|files| files.cert == file).map(|files| files.key);
        let key = key.ok_or_else(|| CaDirError::NoCa { path: self.file(file) })?;
        let mut signing = Signing::of_files(&self.file(file), &self.file(&key), secrets)?;
        signing.chain.extend(self.cross_certificate()?);
        Ok(signing)
    }

    /// Returns the root, to sign CAs.
    ///
    /// # Errors
    /// The key is missing, or cannot be opened.
    pub fn root_signing(&self, secrets: &Secrets) -> Result<Signing, CaDirError> {
        let files = self.root_files();
        let cert = self.file(&files.cert);
        let key = self.key_path(&files, secrets)?;
        let mut signing = Signing::of_files(&cert, &key, secrets)?;
        signing.chain.extend(self.cross_certificate()?);
        Ok(signing)
    }

    /// Returns the root, or the issuer to which the key of the caller belongs.
    fn root_or_supplied(&self, secrets: &Secrets) -> Result<Signing, CaDirError> {
        let Some(path) = &secrets.ca_key else { return self.root_signing(secrets) };
        let key = secrets.open(path)?;
        let own = |files: &Pair| -> Result<bool, CaDirError> {
            Ok(self.certificates(&files.cert)?[0].key_hash() == key.public_key().hash())
        };
        for (_, files) in self.issuers() {
            if own(&files)? {
                let mut signing = Signing::of_files(&self.file(&files.cert), path, secrets)?;
                signing.chain.extend(self.cross_certificate()?);
                return Ok(signing);
            }
        }
        self.root_signing(secrets)
    }

    /// Returns the path of the root's key.
    fn key_path(&self, files: &Pair, secrets: &Secrets) -> Result<PathBuf, CaDirError> {
        let path = secrets.ca_key.clone().unwrap_or_else(|| self.file(&files.key));
        if names_key(&path) {
            return Ok(path);
        }
        Err(CaDirError::KeyAbsent { subject: self.root()?.subject, path })
    }

    /// Returns the cross-certificate from the current root to the previous one, while peers still need it.
    fn cross_certificate(&self) -> Result<Option<Certificate>, CaDirError> {
        let bridge = self.layout().bridge_to_new();
        if !self.has(&bridge) {
            return Ok(None);
        }
        let bridge = self.certificates(&bridge)?.remove(0);
        Ok((bridge.key_hash() == self.root()?.key_hash()).then_some(bridge))
    }

    #[allow(
        clippy::too_many_arguments,
        reason = "the inputs are independent, and no caller has them in one value"
    )]
    pub(crate) fn sign_issuer(
        &self,
        transaction: &mut Transaction,
        number: usize,
        new: &NewAuthority,
        root: &Issuer,
        root_key: &CaKey,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<MadeAuthority, CaDirError> {
        let files = self.layout().issuer(number);
        let place = self.issuer_place(new.place.as_ref())?;
        // A root in a token asks for no passphrase, and the successor of an encrypted key must be encrypted too.
        if let Some((_, former)) =
            self.issuers().last().filter(|_| place == KeyPlace::File && root_key.in_token().is_some())
        {
            self.check_passphrase(former, secrets)?;
        }
        let key = self.create_key(&place, new.key_type)?;
        if key.public_key() == root_key.public_key() {
            return Err(key_in_use());
        }
        let requested = Validity::starting(at, new.lifetime);
        let validity = requested.capped(root);
        let made = root
            .sign_authority(&plan(new, validity), key.public_key(), serial(), root_key)
            .map_err(|error| CaDirError::pki(&error))?;
        let certificate = made.certificate().clone();
        self.put(transaction, &files, &certificate, &key, secrets)?;
        transaction.record(Record::authority(Role::Issuer, &certificate, root.key_hash(), &files, at));
        // A root that this transaction installs has revoked nothing.
        let is_known = self.root().is_ok_and(|known| known.key_hash() == root.key_hash());
        let inventory = if is_known { self.inventory()? } else { Inventory::default() };
        self.list_root(transaction, &inventory, root.certificate(), root_key, certificate.not_after, at)?;
        Ok(MadeAuthority { certificate, files, shortened: validity != requested })
    }

    /// Adds a CA's certificate and key to a transaction.
    pub(crate) fn put(
        &self,
        transaction: &mut Transaction,
        files: &Pair,
        certificate: &Certificate,
        key: &CaKey,
        secrets: &Secrets,
    ) -> Result<(), CaDirError> {
        transaction.secret(self.file(&files.key), &secrets.close(key)?);
        transaction.public(self.file(&files.cert), &certificate.to_pem());
        Ok(())
    }
}

pub(crate) fn generate(key_type: KeyType) -> Result<PrivateKey, CaDirError> {
    PrivateKey::generate(key_type).map_err(|error| CaDirError::pki(&error))
}

pub(crate) fn plan(new: &NewAuthority, validity: Validity) -> AuthorityPlan {
    AuthorityPlan {
        constraints: new.constraints.clone(),
        ..AuthorityPlan::new(new.subject.clone(), new.path_len, validity)
    }
}

fn check_key_matches(issuer: &Issuer, key: &CaKey, cert: &Path) -> Result<(), CaDirError> {
    let expected = issuer.key_hash();
    let actual = key.public_key().hash();
    if expected == actual {
        return Ok(());
    }
    Err(CaDirError::pki_in(cert, &certus_pki::issue::IssueError::WrongKey { expected, came: actual }))
}
