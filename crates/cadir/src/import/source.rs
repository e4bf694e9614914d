//! The files of another tool's CA. All tools are read alike; their names only help to find the root.

use std::path::{Path, PathBuf};

use certus_pki::cert::CertificateError;
use certus_pki::inspect::Details;
use certus_pki::{Certificate, Crl, Sha256, UnixTime, pem, reader};

use super::unusable;
use crate::error::CaDirError;
use crate::layout::Layout;
use crate::other_tools::{Found, Tool, home_of};
use crate::read::{read_bytes, read_certificates, read_lists};

const KEY_TYPES: &str = "P-256, P-384, Ed25519, and RSA from 2048 bits";

/// A source of certificates.
pub(super) enum Item {
    File(PathBuf),
    /// A certificate that a server has sent, with the time of its revocation.
    Sent {
        der: Vec<u8>,
        revoked: Option<UnixTime>,
    },
}

/// The input of an import.
#[derive(Default)]
pub struct Source {
    pub(super) tool: Tool,
    /// The directory or the server, for messages.
    pub(super) name: String,
    pub(super) items: Vec<Item>,
    /// The CRLs, each with its origin.
    pub(super) lists: Vec<(String, Crl)>,
    /// The databases, and the other files that are no items.
    pub(super) found: Found,
    /// The root that the user has named.
    pub(super) root: Option<Certificate>,
    /// CAs from outside the source that may have signed its CA.
    pub(super) above: Vec<Certificate>,
    /// The issuers of a server.
    pub(super) issuers: Vec<Certificate>,
    /// The mounts of a server by the keys that they have, each with the reason if it could not be read.
    pub(super) mounts: Vec<(Sha256, String, Option<String>)>,
    /// The databases that the user has named.
    pub(super) named_indexes: Vec<PathBuf>,
    /// True if the user accepts CAs whose revocations are unknown.
    pub(super) accepts_unknown: bool,
}

impl Source {
    /// Finds the files of the CA in a directory. A file instead is the certificate of the CA.
    ///
    /// # Errors
    /// A directory or a revocation list cannot be read, or `output` and the source overlap.
    pub fn of_files(path: &Path, output: &Path) -> Result<Source, CaDirError> {
        let whole = path.canonicalize().map_err(|error| CaDirError::io("read", path, error))?;
        let dir = match whole.is_dir() {
            true => &whole,
            false => whole.parent().unwrap_or(&whole),
        };
        let dir = home_of(dir);
        let output = canonical_path(output);
        if output
            .as_ref()
            .is_some_and(|output| dir.starts_with(output) || whole.is_dir() && output.starts_with(dir))
        {
            let why = unusable("the import would write into its source").fact("source", dir.display());
            return Err(why.hint("name a directory outside it with --output-dir").into());
        }
        let name = path.display().to_string();
        let mut source = Source { name, ..Source::default() };
        source.found.excluded = output;
        if !whole.is_dir() {
            source.items.push(Item::File(whole.clone()));
            source.root = read_certificates(&whole)?.into_iter().next().filter(is_self_signed);
        }
        source.search(dir)?;
        source.tool = source.found.tool();
        Ok(source)
    }

    /// Creates the source for a CA that is used where it is. `ca` need not be a root.
    pub(crate) fn around(ca: Certificate, mut found: Found, lists: Vec<(String, Crl)>) -> Source {
        let items = found.certificates.drain(..).map(Item::File).collect();
        let tool = found.tool();
        Source { tool, items, lists, found, issuers: vec![ca.clone()], root: Some(ca), ..Source::default() }
    }

    /// Begins the source for a Vault server.
    pub fn of_vault(address: &str, issuers: Vec<Certificate>) -> Source {
        Source { tool: Tool::Vault, name: address.to_owned(), issuers, ..Source::default() }
    }

    /// Returns the tool that has made the CA.
    pub fn tool(&self) -> Tool {
        self.tool
    }

    /// Adds a certificate that the server has sent.
    pub fn add_sent(&mut self, der: Vec<u8>, revoked: Option<UnixTime>) {
        self.items.push(Item::Sent { der, revoked });
    }

    /// Records that a mount has the key of `ca`, and so its revocations. `failure` says why they could not be read.
    pub fn add_mount(&mut self, ca: &Certificate, mount: &str, failure: Option<String>) {
        self.mounts.push((ca.key_hash(), mount.to_owned(), failure));
    }

    /// Lets the import go on without the revocations that the source does not show.
    pub fn accept_unknown_revocations(&mut self) {
        self.accepts_unknown = true;
    }

    /// Adds a CRL that comes from `origin`.
    pub fn add_list(&mut self, origin: &str, list: Crl) {
        self.lists.push((origin.to_owned(), list));
    }

    /// Adds the certificates in a file or below a directory.
    pub fn add_certificates(&mut self, path: &Path) -> Result<(), CaDirError> {
        if path.is_dir() {
            return self.search(path);
        }
        let contents =
            reader::read(&read_bytes(path)?, None).map_err(|error| CaDirError::pki_in(path, &error))?;
        contents.certificate_blocks().map_err(|error| CaDirError::pki_in(path, &error))?;
        self.items.push(Item::File(path.to_owned()));
        Ok(())
    }

    /// Adds the CRLs in a file, at least one.
    pub fn add_lists(&mut self, path: &Path) -> Result<(), CaDirError> {
        let before = self.lists.len();
        self.read_lists(path)?;
        if self.lists.len() == before {
            return Err(CaDirError::pki_in(path, &certus_pki::crl::CrlError::None));
        }
        Ok(())
    }

    /// Adds a database of `openssl ca`.
    pub fn add_index(&mut self, path: &Path) -> Result<(), CaDirError> {
        self.named_indexes.extend(path.canonicalize());
        self.found.add_index(path).map(drop).map_err(|error| CaDirError::io("read", path, error))
    }

    /// Names the root. The file may have intermediates too. A key beside it is not taken.
    pub fn set_root(&mut self, path: &Path) -> Result<(), CaDirError> {
        let all = read_certificates(path)?;
        let root = all.iter().find(|one| is_self_signed(one)).ok_or_else(|| {
            unusable(format!("{} has no root", path.display())).compared("a CA that signed itself", "none")
        })?;
        self.root = Some(root.clone());
        self.above.extend(all);
        Ok(())
    }

    /// Adds the root of the CA directory `output`, if there is one. It serves a source that has only an intermediate.
    pub fn add_root_of(&mut self, output: &Path) {
        self.above.extend(read_certificates(&output.join(Layout::Private.root().cert)).unwrap_or_default());
    }

    fn read_lists(&mut self, path: &Path) -> Result<(), CaDirError> {
        self.lists.extend(read_lists(path)?.into_iter().map(|list| (path.display().to_string(), list)));
        Ok(())
    }

    /// Adds the files below a directory.
    fn search(&mut self, dir: &Path) -> Result<(), CaDirError> {
        self.found.search(dir);
        // A directory that is skipped may have revocations.
        if let Some((path, error)) = self.found.unreadable.pop() {
            return Err(CaDirError::io("read", &path, error));
        }
        self.items.extend(self.found.certificates.drain(..).map(Item::File));
        std::mem::take(&mut self.found.lists).iter().try_for_each(|path| self.read_lists(path))
    }
}

/// Returns the canonical path. Its last components need not exist.
fn canonical_path(path: &Path) -> Option<PathBuf> {
    let whole = std::path::absolute(path).ok()?;
    let existing = whole.ancestors().find(|above| above.exists())?;
    Some(existing.canonicalize().ok()?.join(whole.strip_prefix(existing).ok()?))
}

/// The objects of an item.
#[derive(Default)]
pub(super) struct Objects {
    pub(super) certificates: Vec<Certificate>,
    pub(super) lists: Vec<Crl>,
    /// The reason why a part of the file cannot be read.
    pub(super) problem: Option<String>,
}

impl Item {
    pub(super) fn path(&self) -> Option<&Path> {
        match self {
            Item::File(path) => Some(path),
            Item::Sent { .. } => None,
        }
    }

    /// Reads the item. Keys and other objects are skipped.
    pub(super) fn read(&self) -> Objects {
        let mut objects = Objects::default();
        let problem = match self {
            Item::Sent { der, .. } => {
                objects.add_certificate(der).err().map(|why| format!("a certificate: {why}"))
            }
            Item::File(path) => objects.add_file(path).err().map(|why| format!("{}: {why}", path.display())),
        };
        Objects { problem, ..objects }
    }
}

impl Objects {
    fn add_certificate(&mut self, der: &[u8]) -> Result<(), String> {
        let explain = |error: CertificateError| match Details::read(der) {
            Ok(Details { subject, key, .. }) if !key.is_accepted => {
                format!("the key of {subject} is {}, and the supported types are {KEY_TYPES}", key.kind)
            }
            _ => error.to_string(),
        };
        self.certificates.push(Certificate::from_der(der).map_err(explain)?);
        Ok(())
    }

    fn add_file(&mut self, path: &Path) -> Result<(), String> {
        let is_key = |label: &str| label.ends_with(pem::PRIVATE_KEY);
        let contents = match reader::read(&read_bytes(path).map_err(|error| error.to_string())?, None) {
            Err(reader::Unreadable::Unusable(block)) if is_key(&block.label) => return Ok(()),
            contents => contents.map_err(|error| error.to_string())?,
        };
        let unusable = contents.unusable.iter().find(|block| !is_key(&block.label));
        let mut outcome = unusable.map_or(Ok(()), |block| Err(block.why.message.clone()));
        for block in contents.labelled(pem::CERTIFICATE) {
            outcome = self.add_certificate(&block.der).and(outcome);
        }
        for block in contents.labelled(pem::X509_CRL) {
            let list = Crl::from_der(&block.der).map_err(|error| error.to_string());
            outcome = list.map(|list| self.lists.push(list)).and(outcome);
        }
        outcome
    }
}

/// Returns true for a root. Its signature is not verified, because old roots have SHA-1.
pub(super) fn is_self_signed(certificate: &Certificate) -> bool {
    let key_ids = certificate.authority_key_id.as_ref().zip(certificate.subject_key_id.as_ref());
    certificate.is_ca
        && certificate.issuer_der == certificate.subject_der
        && key_ids.is_none_or(|(above, own)| above == own)
}
