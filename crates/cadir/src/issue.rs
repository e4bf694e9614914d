//! Issues leaves. A transaction signs, records and writes many of them.

mod batches;
pub(crate) mod csr_names;

use std::path::{Path, PathBuf};

use certus_pki::issue::Inherited;
use certus_pki::{
    AltName, CertPlan, Certificate, KeyType, Lifetime, Names, PrivateKey, PublicKey, Serial, Signer, Subject,
    UnixTime, Usage,
};

use crate::authority::{Signing, generate};
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::layout::{Pair, Role};
use crate::ledger::{Issued, Record};
use crate::signing_path::{SigningPath, check_urls};
use crate::transaction::Transaction;

/// The maximum number of leaves in one transaction. A transaction holds its keys in memory until it is
/// committed, so that a large fleet needs several.
pub(crate) const PER_CHANGE_MAX: usize = 256;

/// The parameters of a new leaf.
pub struct NewLeaf {
    /// The leaf's role.
    pub role: Role,
    /// The leaf's subject.
    pub subject: Subject,
    /// The leaf's alternative names.
    pub names: Names,
    /// The leaf's lifetime. It never outlives its issuer.
    pub lifetime: Lifetime,
    /// The leaf's key.
    pub key: LeafKey,
    /// The destination of the leaf's files.
    pub place: Output,
    /// The CRL distribution points.
    pub crl_urls: Vec<String>,
    /// The certificate that it renews.
    pub predecessor: Option<Predecessor>,
}

impl NewLeaf {
    /// Returns the parameters of a first certificate that is written to no file. Change others with `..NewLeaf::new(…)`.
    pub fn new(role: Role, subject: Subject, names: Names, lifetime: Lifetime, key: LeafKey) -> NewLeaf {
        NewLeaf {
            role,
            subject,
            names,
            lifetime,
            key,
            place: Output::Nowhere,
            crl_urls: Vec::new(),
            predecessor: None,
        }
    }
}

/// The properties that a renewed leaf inherits from the previous certificate.
pub struct Predecessor {
    /// The certificate's extensions.
    pub inherited: Inherited,
    /// The purposes for TLS that its extended key usage states.
    pub(crate) usage: Usage,
    /// True if the certificate's file is DER.
    pub(crate) is_der: bool,
}

/// The key of a leaf.
pub enum LeafKey {
    /// A new key of this type.
    New(KeyType),
    /// The public key of another holder.
    Theirs(PublicKey),
}

/// The destination of a leaf.
pub enum Output {
    /// The files of the layout for this name.
    Layout(String),
    /// The only client of the fleet layout, `client/client.crt`.
    FirstClient,
    /// `NAME.crt` and `NAME.key` in another directory.
    Dir(PathBuf, String),
    /// This file. The key is elsewhere.
    File(PathBuf),
    /// These files, which belong to the certificate that it renews.
    Files(Pair),
    /// A container that the caller writes. The ledger records its path.
    Container(PathBuf),
    /// No file: the leaf is only returned to the caller.
    Nowhere,
}

/// An issued leaf.
pub struct MadeLeaf {
    /// The certificate.
    pub certificate: Certificate,
    /// The leaf and its issuers as PEM, as in the file.
    pub chain: String,
    /// The leaf's role.
    pub role: Role,
    /// The leaf's file.
    pub cert: Option<PathBuf>,
    /// The file of the leaf's key.
    pub key: Option<PathBuf>,
    /// True if the certificate expires earlier than requested, together with its issuer.
    pub shortened: bool,
    /// True if OpenSSL treats the common name as a DNS name that a CA excludes.
    pub has_excluded_name: bool,
}

/// An issued leaf, or the name of one whose files cannot be written, with the reason.
pub type LeafOutcome = Result<MadeLeaf, (String, CaDirError)>;

/// The action to take if a leaf's files exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Issue nothing.
    Refuse,
    /// Issue only the leaves without files.
    Skip,
    /// Replace the files.
    Replace,
}

impl CaDir {
    /// Issues leaves in order.
    ///
    /// # Errors
    /// Those of [`CaDir::issue_each`], and that of the first leaf whose files cannot be written.
    pub fn issue(
        &mut self,
        signing: &Signing,
        leaves: Vec<NewLeaf>,
        existing: Existing,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<Vec<MadeLeaf>, CaDirError> {
        self.issue_each(signing, leaves, existing, at, serial)?
            .into_iter()
            .map(|one| one.map_err(|(_, error)| error))
            .collect()
    }

    /// Issues leaves. One whose files cannot be written fails alone, with its name.
    ///
    /// # Errors
    /// With [`Existing::Refuse`], nothing is issued if any file exists. Nothing is issued if a key is compromised.
    pub fn issue_each(
        &mut self,
        signing: &Signing,
        leaves: Vec<NewLeaf>,
        existing: Existing,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
    ) -> Result<Vec<LeafOutcome>, CaDirError> {
        let mut wanted = Vec::new();
        for leaf in leaves {
            let files = self.files_of(&leaf)?;
            let there = files.as_ref().and_then(|(cert, key)| {
                [Some(cert), key.as_ref()].into_iter().flatten().find(|path| path.symlink_metadata().is_ok())
            });
            match (there, existing) {
                (Some(path), Existing::Refuse) => return Err(CaDirError::Exists { path: path.clone() }),
                (Some(_), Existing::Skip) => {}
                _ => wanted.push((leaf, files)),
            }
        }
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let given_keys = wanted.iter().filter_map(|(leaf, _)| match &leaf.key {
            LeafKey::Theirs(key) => Some(key),
            LeafKey::New(_) => None,
        });
        self.check_uncompromised(&given_keys.collect::<Vec<_>>())?;
        let issuing = self.issuing(signing, at)?;
        if wanted.len() > PER_CHANGE_MAX {
            // Errors are found before the first transaction.
            wanted.iter().try_for_each(|(leaf, _)| issuing.check(leaf, serial()))?;
        }
        let outcomes = self.commit_each(&wanted, at, |dir, transaction, some| {
            some.iter()
                .map(|(leaf, files)| dir.issue_one(transaction, &issuing, leaf, files.clone(), serial()))
                .collect()
        })?;
        Ok(outcomes
            .into_iter()
            .map(|((leaf, _), made)| made.map_err(|error| (recorded_name(leaf), error)))
            .collect())
    }

    /// Issues a leaf without a record, for a CA directory that cannot be changed. The caller has the key, and
    /// writes the certificate.
    pub fn issue_unrecorded(
        &self,
        signing: &Signing,
        leaf: &NewLeaf,
        at: UnixTime,
        serial: Serial,
    ) -> Result<MadeLeaf, CaDirError> {
        // The transaction is not committed.
        self.issue_one(&mut Transaction::default(), &self.issuing(signing, at)?, leaf, None, serial)
    }

    /// Returns the certificate whose files a leaf would replace.
    pub fn replaced_by(&self, leaf: &NewLeaf) -> Result<Option<Issued>, CaDirError> {
        let file = match (&leaf.place, self.files_of(leaf)?) {
            (Output::Container(path), _) => self.recorded_path(path),
            (_, Some((cert, _))) => self.relative_path(&cert),
            (_, None) => return Ok(None),
        };
        Ok(self.inventory()?.leaves.into_iter().rev().find(|issued| issued.file == file))
    }

    /// Checks that this CA can issue each leaf, for example that the CA's constraints permit its names.
    ///
    /// # Errors
    /// The CA cannot issue anything.
    pub fn check_leaves<'a>(
        &self,
        signing: &Signing,
        leaves: impl Iterator<Item = &'a NewLeaf>,
        at: UnixTime,
        serial: Serial,
    ) -> Result<Vec<Result<(), CaDirError>>, CaDirError> {
        let issuing = self.issuing(signing, at)?;
        Ok(leaves.map(|leaf| issuing.check(leaf, serial)).collect())
    }

    /// Prepares a batch. It reads the CAs only once, because parsing one costs as much as a signature.
    pub(crate) fn issuing<'a>(&self, signing: &'a Signing, at: UnixTime) -> Result<Issuing<'a>, CaDirError> {
        Ok(Issuing { signing, path: self.valid_path(signing, at)?, at })
    }

    pub(crate) fn issue_one(
        &self,
        transaction: &mut Transaction,
        issuing: &Issuing<'_>,
        leaf: &NewLeaf,
        files: Option<(PathBuf, Option<PathBuf>)>,
        serial: Serial,
    ) -> Result<MadeLeaf, CaDirError> {
        let Issuing { signing, at, .. } = *issuing;
        let key: Option<PrivateKey> = match &leaf.key {
            LeafKey::New(key_type) => Some(generate(*key_type)?),
            LeafKey::Theirs(_) => None,
        };
        let public = match (&key, &leaf.key) {
            (_, LeafKey::Theirs(public)) => public,
            (Some(key), _) => key.public_key(),
            (None, LeafKey::New(key_type)) => {
                return Err(CaDirError::pki(&certus_pki::key::KeyError::NotMade { key_type: *key_type }));
            }
        };
        let der = issuing.sign(leaf, public, serial)?;
        let certificate = Certificate::from_der(&der).map_err(|error| CaDirError::pki(&error))?;
        let chain: String =
            std::iter::once(&certificate).chain(&signing.chain).map(Certificate::to_pem).collect();
        let (cert, key_file) = files.map_or((None, None), |(cert, key)| (Some(cert), key));
        if let (Some(key), Some(path)) = (&key, &key_file) {
            transaction.service_key(path.clone(), &key.to_pem().map_err(|error| CaDirError::pki(&error))?);
        }
        if let Some(path) = &cert {
            let is_der = leaf.predecessor.as_ref().map_or_else(|| is_der_name(path), |old| old.is_der);
            transaction.public(path.clone(), if is_der { der.as_slice() } else { chain.as_bytes() });
        }
        let file = match &leaf.place {
            Output::Container(path) => self.recorded_path(path),
            _ => cert.as_deref().map_or_else(String::new, |path| self.relative_path(path)),
        };
        transaction.record(Record::Leaf(Issued {
            at,
            serial,
            issuer: signing.issuer.key_hash(),
            role: leaf.role,
            not_after: certificate.not_after,
            name: recorded_name(leaf),
            names: leaf.names.iter().map(ToString::to_string).collect(),
            file,
            key: Some(public.hash()),
        }));
        let shortened = certificate.not_after < at.plus(leaf.lifetime);
        let has_excluded_name = issuing.path.excludes_common_name(&leaf.subject, &leaf.names);
        Ok(MadeLeaf {
            certificate,
            chain,
            role: leaf.role,
            cert,
            key: key_file,
            shortened,
            has_excluded_name,
        })
    }

    /// Returns the paths of a leaf's certificate and key.
    pub(crate) fn files_of(&self, leaf: &NewLeaf) -> Result<Option<(PathBuf, Option<PathBuf>)>, CaDirError> {
        let in_dir = |dir: &Path, pair: Pair| {
            let key = matches!(leaf.key, LeafKey::New(_)).then(|| dir.join(pair.key));
            (dir.join(pair.cert), key)
        };
        let absolute =
            |path: &Path| std::path::absolute(path).map_err(|error| CaDirError::io("find", path, error));
        Ok(match &leaf.place {
            Output::Nowhere | Output::Container(_) => None,
            Output::File(path) => Some((absolute(path)?, None)),
            Output::Files(pair) => Some(in_dir(self.path(), pair.clone())),
            Output::Dir(dir, name) => {
                let flat = match self.layout() {
                    layout @ (crate::Layout::Mesh | crate::Layout::Dev) => layout,
                    _ => crate::Layout::Mesh,
                };
                Some(in_dir(&absolute(dir)?, flat.leaf(leaf.role, name)?))
            }
            Output::Layout(name) => Some(in_dir(self.path(), self.pair_of(leaf.role, name)?)),
            Output::FirstClient => {
                let name = leaf.subject.first_common_name().unwrap_or_default();
                let pair = match self.layout().first_client() {
                    Some(pair) => pair,
                    None => self.layout().leaf(leaf.role, &name)?,
                };
                Some(in_dir(self.path(), pair))
            }
        })
    }

    /// Returns the files of a leaf with this name. The first client of the fleet layout has its own files:
    /// issuing it again replaces it.
    fn pair_of(&self, role: Role, name: &str) -> Result<Pair, CaDirError> {
        let first = self.layout().first_client().filter(|_| role == Role::Client);
        if let Some(first) = first
            && let Ok(text) = std::fs::read_to_string(self.path().join(&first.cert))
            && let Ok(certificates) = Certificate::many_from_pem(&text)
            && certificates.first().is_some_and(|client| client.common_name() == name)
        {
            return Ok(first);
        }
        self.layout().leaf(role, name)
    }

    /// Returns a path as it is recorded: relative if it is in the directory.
    fn relative_path(&self, path: &Path) -> String {
        path.strip_prefix(self.path()).unwrap_or(path).to_string_lossy().into_owned()
    }
}

/// The issuer, the CAs above it and the time for a batch of leaf certificates.
pub(crate) struct Issuing<'a> {
    signing: &'a Signing,
    path: SigningPath,
    at: UnixTime,
}

impl Issuing<'_> {
    /// Signs a leaf and discards it.
    fn check(&self, leaf: &NewLeaf, serial: Serial) -> Result<(), CaDirError> {
        // This uses an existing key, because generating one takes longer than everything else.
        self.sign(leaf, self.signing.key.public_key(), serial).map(drop)
    }

    /// Signs a leaf, if every CA above it permits its names and purposes. Returns DER.
    fn sign(&self, leaf: &NewLeaf, public: &PublicKey, serial: Serial) -> Result<Vec<u8>, CaDirError> {
        let predecessor = leaf.predecessor.as_ref();
        check_urls(&leaf.crl_urls)?;
        self.path.check_names(&leaf.names)?;
        self.path.check_usage(predecessor.map_or(usage(leaf.role), |old| old.usage))?;
        let validity = self.path.validity(self.at, leaf.lifetime);
        let plan = CertPlan {
            crl_urls: leaf.crl_urls.clone(),
            ..CertPlan::new(leaf.subject.clone(), leaf.names.clone(), usage(leaf.role), validity)
        };
        let Signing { issuer, key, .. } = self.signing;
        let signed = issuer.sign_successor(&plan, predecessor.map(|old| &old.inherited), public, serial, key);
        signed.map_err(|error| CaDirError::pki(&error))
    }
}

/// Returns true if the file name implies DER, which holds one certificate only.
pub(crate) fn is_der_name(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("der"))
}

/// Returns the recorded name of a leaf. A host name that is too long for a common name is only an alternative
/// name.
fn recorded_name(leaf: &NewLeaf) -> String {
    let first = || leaf.names.iter().next().map(AltName::value);
    leaf.subject.first_common_name().or_else(first).unwrap_or_default()
}

const fn usage(role: Role) -> Usage {
    match role {
        Role::Server => Usage::SERVER,
        Role::Client => Usage::CLIENT,
        Role::Agent => Usage::ANY,
        Role::Root | Role::Issuer | Role::Bridge => Usage::NONE,
    }
}
