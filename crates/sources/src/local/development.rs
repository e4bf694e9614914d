//! Certificates for development: a CA in a directory, created on first use, and a certificate for each node
//! that uses it. Not for production: anyone who can read the directory can impersonate every node.
//!
//! The only part of this crate that signs with a stored key. It never signs for a cluster: a CA directory has
//! no cluster keys.

use std::path::{Path, PathBuf};
use std::time::Duration;

use certus_cadir::{
    CaDir, CaDirError, Existing, LEDGER, Layout, LeafKey, NewAuthority, NewLeaf, Output, Role, Secrets,
};
use certus_pki::renewal::renew_at;
use certus_pki::{
    AltName, Certificate, Diagnostic, Explain, KeyType, NameConstraints, Names, Subject, UnixTime, defaults,
    error_code,
};
use certus_runtime::clock::serial;

use super::ephemeral::loopback;
use super::file::{FilePaths, FileSource, POLL_DEFAULT};
use crate::error::SourceError;
use crate::material::{Material, Needs};
use crate::reader::{SourceReader, WatchSettings};

/// Part of every subject created here, so that nobody mistakes such a certificate for a real one.
const ORGANIZATION: &str = "O=Certus development only";

/// The development certificates of a node: `ca-cert.pem`, `ca-key.pem`, `ID-cert.pem`, `ID-key.pem`.
#[derive(Clone, Debug)]
pub struct Development {
    dir: PathBuf,
    id: String,
    subject: Subject,
    names: Names,
}

impl Development {
    /// Returns the source of the certificates of the node `id` in the directory `dir`. They are valid for the
    /// id, the host in `address`, `localhost`, the loopback addresses, and `more`.
    ///
    /// # Errors
    /// The id is not usable as a file name or in a certificate.
    pub fn new(
        dir: impl Into<PathBuf>,
        id: &str,
        address: Option<&str>,
        more: impl IntoIterator<Item = AltName>,
    ) -> Result<Development, SourceError> {
        let dir = dir.into();
        let not_created = |error: &dyn Explain| SourceError::NotMade(Box::new(error.explain()));
        Layout::Dev.leaf(Role::Agent, id).map_err(|error| not_created(&error))?;
        let subject = subject(id)?;
        // An id with a space is not a DNS name.
        let own = AltName::dns(id).ok();
        let host = address.and_then(host);
        let names = own.into_iter().chain(host).chain(loopback()).chain(more);
        let names = Names::new(names).map_err(|error| not_created(&error))?;
        Ok(Development { dir, id: id.to_owned(), subject, names })
    }

    /// Returns the existing certificates. Creates new ones if there are none, after two thirds of their
    /// lifetime, if a name is missing, or if the CA has changed. Blocks: processes that do this in one
    /// directory at the same time wait for each other and share one CA.
    ///
    /// A CA of another origin is used as it is and never replaced.
    ///
    /// # Errors
    /// Another CA without its key, or expired; files that cannot be read or written.
    pub fn ensure(&self, now: UnixTime) -> Result<Material, SourceError> {
        if let Some(material) = self.usable(now) {
            return Ok(material);
        }
        self.require_key()?;
        let to_error = |error: CaDirError| self.to_error(error.explain());
        let mut dir = CaDir::make(&self.dir, Layout::Dev).map_err(to_error)?;
        if dir.layout() != Layout::Dev {
            let message = "it uses other file names";
            let diagnostic =
                Diagnostic::new(error_code::ALREADY_EXISTS, message).compared(Layout::Dev, dir.layout());
            return Err(self.to_error(diagnostic.hint("use a separate directory for development")));
        }
        self.ensure_authority(&mut dir, now)?;
        // Another process may have created the certificate while this one waited for the lock.
        if let Some(material) = self.usable(now) {
            return Ok(material);
        }
        let signing = dir.signing(&Secrets::default(), now).map_err(to_error)?;
        let leaf = NewLeaf {
            role: Role::Agent,
            subject: self.subject.clone(),
            names: self.names.clone(),
            lifetime: defaults::FILES_LEAF_LIFETIME,
            key: LeafKey::New(KeyType::P256),
            place: Output::Layout(self.id.clone()),
            crl_urls: Vec::new(),
            predecessor: None,
        };
        dir.issue(&signing, vec![leaf], Existing::Replace, now, &mut serial).map_err(to_error)?;
        tracing::info!(dir = %self.dir.display(), id = self.id, "created a development certificate");
        self.read(now)
    }

    /// Returns the time of the next renewal: after two thirds of the lifetime.
    pub fn due_at(material: &Material) -> Option<UnixTime> {
        let leaf = material.pair()?.leaf();
        Some(renew_at(leaf.not_before.plus(defaults::BACKDATE), leaf.not_after, 0))
    }

    /// Warns that these certificates are for development only.
    pub(crate) fn warn(&self) {
        tracing::warn!(
            dir = %self.dir.display(),
            "certificates for DEVELOPMENT ONLY: anyone who can read this directory can impersonate every node"
        );
    }

    /// Creates the CA if there is none, or if our own expires before a new certificate would.
    fn ensure_authority(&self, dir: &mut CaDir, now: UnixTime) -> Result<(), SourceError> {
        let to_error = |error: CaDirError| self.to_error(error.explain());
        let mut force = false;
        if dir.has_root() {
            let root = dir.root().map_err(to_error)?;
            if !is_own_ca(&root) {
                return self.require_valid(&root, now);
            }
            if !expires_too_soon(root.not_before, root.not_after, now) {
                return Ok(());
            }
            tracing::warn!(
                dir = %self.dir.display(), ends = root.not_after.relative_to(now),
                "the development CA expires soon and is replaced; every node in this directory gets a new \
                 certificate, and nodes that trust a copy of the old ca-cert.pem need the new one"
            );
            force = true;
        }
        let root = NewAuthority {
            place: None,
            subject: subject("Certus development CA")?,
            key_type: Layout::Dev.key_type(),
            lifetime: Layout::Dev.root_lifetime(),
            path_len: Some(0),
            constraints: NameConstraints::none(),
        };
        let created = dir.init(&root, None, &Secrets::default(), force, now, &mut serial);
        created.map_err(to_error)?;
        tracing::info!(dir = %self.dir.display(), "created a development CA");
        Ok(())
    }

    /// Returns the existing certificates if they are still usable.
    fn usable(&self, now: UnixTime) -> Option<Material> {
        let material = self.read(now).ok()?;
        let leaf = material.pair()?.leaf();
        let issued_here = material.roots().iter().any(|root| {
            let Ok(root) = Certificate::from_der(root.der()) else { return false };
            let expires_soon = is_own_ca(&root) && expires_too_soon(root.not_before, root.not_after, now);
            !expires_soon && leaf.issuer_der == root.subject_der && leaf.verify_signed_by(&root)
        });
        let has_all_names = self.names.iter().all(|name| has_name(leaf, name));
        let is_before_renewal = Development::due_at(&material).is_some_and(|due| now < due);
        (issued_here && has_all_names && is_before_renewal).then_some(material)
    }

    /// Reads the node's three files.
    fn read(&self, now: UnixTime) -> Result<Material, SourceError> {
        let at = |name: &str| self.dir.join(name);
        let pair = Layout::Dev.leaf(Role::Agent, &self.id).map_err(|error| self.to_error(error.explain()))?;
        let ca = at(&Layout::Dev.root().cert);
        let files = FilePaths::separate(at(&pair.cert), at(&pair.key), Some(ca));
        FileSource::new(files, Needs::BOTH)?.read(now)
    }

    /// Fails before anything is written into a directory with another CA that has no key here.
    fn require_key(&self) -> Result<(), SourceError> {
        let files = Layout::Dev.root();
        let has = |name: &str| self.dir.join(name).exists();
        if !has(&files.cert) || has(&files.key) || has(LEDGER) {
            return Ok(());
        }
        let message = format!("there is {} without {}", files.cert, files.key);
        Err(self.to_error(
            Diagnostic::new(error_code::CA_KEY_ABSENT, message)
                .compared("the CA's key, or no CA", "only a CA certificate")
                .hint(
                    "add the key, use an empty directory, or use the files as they are with the source \
                     `file`",
                ),
        ))
    }

    /// Fails if a CA of another origin has expired or is not valid yet. It is never replaced.
    fn require_valid(&self, root: &Certificate, now: UnixTime) -> Result<(), SourceError> {
        if root.not_before <= now && now <= root.not_after {
            return Ok(());
        }
        let message = format!("{}, which was not created here, is outside its validity period", root.subject);
        Err(self.to_error(
            Diagnostic::new(error_code::EXPIRED, message)
                .fact("now", now)
                .fact("not before", root.not_before)
                .fact("not after", root.not_after)
                .hint("move ca-cert.pem and ca-key.pem away, and a new CA is created"),
        ))
    }

    fn to_error(&self, why: Diagnostic) -> SourceError {
        SourceError::Development { path: self.dir.clone(), why: Box::new(why) }
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

impl SourceReader for Development {
    fn read(&self, _current: Option<&Material>, now: UnixTime) -> Result<Option<Material>, SourceError> {
        self.ensure(now).map(Some)
    }

    fn settings(&self) -> WatchSettings {
        WatchSettings {
            is_static: false,
            rotates: true,
            poll: POLL_DEFAULT,
            settle: Duration::ZERO,
            files: vec![self.dir.join(Layout::Dev.root().cert)],
        }
    }
}

fn subject(common_name: &str) -> Result<Subject, SourceError> {
    // The name alone first, so that it is escaped.
    let name = Subject::common_name(common_name).map_err(|error| SourceError::not_made(&error))?;
    let whole = format!("{name},{ORGANIZATION}").parse::<Subject>();
    whole.map_err(|error| SourceError::not_made(&error))
}

/// Returns whether the CA was created here.
fn is_own_ca(root: &Certificate) -> bool {
    Subject::from_der(&root.subject_der)
        .is_ok_and(|subject| subject.to_string().split(',').any(|part| part == ORGANIZATION))
}

/// Returns whether the CA expires within the lifetime of a new certificate, or is not valid yet.
fn expires_too_soon(not_before: UnixTime, not_after: UnixTime, now: UnixTime) -> bool {
    now < not_before || now.plus(defaults::FILES_LEAF_LIFETIME) > not_after
}

fn has_name(leaf: &Certificate, name: &AltName) -> bool {
    match name {
        AltName::Uri(uri) => leaf.uris.contains(uri),
        // Parsed certificates only count these names.
        AltName::Email(_) => leaf.other_names > 0,
        name => leaf.sans.iter().any(|san| AltName::from(san.clone()) == *name),
    }
}

/// Returns the host of `host:port`, if others can use it as a name.
fn host(address: &str) -> Option<AltName> {
    let host = match address.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => address,
    };
    match AltName::ip(host).or_else(|_| AltName::dns(host)).ok()? {
        // An unspecified address names no host.
        AltName::Ip(ip) if ip.is_unspecified() => None,
        name => Some(name),
    }
}

#[cfg(test)]
mod tests;
