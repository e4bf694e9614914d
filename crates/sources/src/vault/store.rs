//! The files of one Vault certificate: the key, its certificate and the roots, in one file so that they are replaced
//! together. The revocations of the mount are beside it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use certus_os::files::FileError;
use certus_os::files::data_file::{read, write_if_changed};
use certus_os::files::modes::make_own_dir;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{CertId, Certificate, Revocation, Sha256, UnixTime};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::client::{Issued, refused};
use super::sign::is_issued_by;
use super::{VaultSecret, VaultSpec};
use crate::{Material, Needs, Pair, read_bundle};

/// The directory of all stores, in the data directory.
pub(super) const DIR: &str = "vault";
const CREDENTIALS: &str = "credentials.pem";
/// One revoked certificate a line: the hash of its issuer's key, its serial, the time, the reason.
const REVOKED: &str = "revoked";

/// Listeners with the same specification may have a renewal task each, and share a directory.
static WRITING: Mutex<()> = Mutex::new(());

/// Returns the revocations that are stored beside these credentials.
pub fn revocations_beside(credentials: &Path) -> Result<Vec<Revocation>, FileError> {
    let parse = |line: &str| {
        let [issuer, serial, at, reason] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let cert = CertId { issuer: issuer.parse().ok()?, serial: serial.parse().ok()? };
        let at = UnixTime::from_secs(at.parse().ok()?);
        Some(Revocation { cert, at, reason: reason.parse().ok()?, not_after: UnixTime::NO_END })
    };
    let bytes = read(&credentials.with_file_name(REVOKED))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).lines().filter_map(parse).collect())
}
#[derive(Clone)]
pub(super) struct Store {
    dir: PathBuf,
    is_kv: bool,
}

impl Store {
    /// Returns the store for this specification, in a directory of its own below `data_dir`.
    pub(super) fn new(data_dir: &Path, spec: &VaultSpec) -> Store {
        // The auth method is left out, because it does not change the requested secret.
        let secret = match &spec.secret {
            VaultSecret::Pki { mount, role, names, .. } => format!("{mount} {role} {names:?}"),
            VaultSecret::Kv { path, .. } => path.clone(),
        };
        let text = format!("{} {:?} {secret}", spec.address, spec.namespace);
        let name = Sha256::of(text.as_bytes()).to_string()[..16].to_owned();
        Store { dir: data_dir.join(DIR).join(name), is_kv: matches!(spec.secret, VaultSecret::Kv { .. }) }
    }

    /// Returns the file with key, certificate and roots.
    pub(super) fn path(&self) -> PathBuf {
        self.dir.join(CREDENTIALS)
    }

    pub(super) fn revocations_path(&self) -> PathBuf {
        self.dir.join(REVOKED)
    }

    /// Returns the stored certificate.
    pub(super) fn certificate(&self) -> Option<Certificate> {
        self.material()?.pair().map(|pair| pair.leaf().clone())
    }

    pub(super) fn roots(&self) -> Vec<Certificate> {
        self.material().map(|material| roots_of(&material)).unwrap_or_default()
    }

    /// Returns true if a source can start with the stored certificate.
    pub(super) fn is_usable(&self, now: UnixTime, needs: Needs) -> bool {
        self.material().is_some_and(|material| material.check(now, needs).is_ok())
    }

    /// Returns true if `root` has signed the stored certificate or one of its issuers.
    pub(super) fn depends_on(&self, root: &Certificate) -> bool {
        self.material().is_some_and(|material| material.pair().is_some_and(|pair| leads_to(pair, root)))
    }

    /// Stores the issued certificate with further roots, unless it is unusable (I9).
    pub(super) fn save(
        &self,
        issued: &Issued,
        more_roots: Vec<Certificate>,
        now: UnixTime,
        needs: Needs,
    ) -> Result<(), Diagnostic> {
        let text = Zeroizing::new([issued.key.as_str(), &issued.certificates].concat());
        let material = read_bundle(&text)?;
        let text = with_roots(&material, [roots_of(&material), more_roots].concat())?;
        let material = read_bundle(&text)?;
        if needs.roots && material.roots().is_empty() {
            return Err(refused("Vault provides no trusted root").hint(match self.is_kv {
                false => "name a file with `ca` beside `vault`, or import the root: vault write MOUNT/issuers/import/cert \
                            pem_bundle=@root.pem",
                true => "add the root to the secret's field `ca`, or name a file with `ca` beside `vault`",
            }));
        }
        material.check(now, needs)?;
        let _writing = WRITING.lock();
        self.write(CREDENTIALS, text.as_bytes())
    }

    /// Replaces the roots beside the stored certificate. The roots of its own chain stay.
    pub(super) fn set_roots(&self, mut roots: Vec<Certificate>) -> Result<(), Diagnostic> {
        let _writing = WRITING.lock();
        let Some(material) = self.material() else { return Ok(()) };
        let is_own = |root: &Certificate| material.pair().is_some_and(|pair| leads_to(pair, root));
        roots.extend(roots_of(&material).into_iter().filter(is_own));
        if roots.is_empty() {
            return Ok(());
        }
        self.write(CREDENTIALS, with_roots(&material, roots)?.as_bytes())
    }

    pub(super) fn revocations(&self) -> Vec<Revocation> {
        revocations_beside(&self.path()).unwrap_or_default()
    }
    /// Replaces the revocations of these issuers. Those of other issuers stay.
    pub(super) fn set_revocations(&self, lists: BTreeMap<Sha256, Vec<Revocation>>) -> Result<(), Diagnostic> {
        let _writing = WRITING.lock();
        let of_other_issuers =
            self.revocations().into_iter().filter(|one| !lists.contains_key(&one.cert.issuer));
        let line = |Revocation { cert, at, reason, .. }| {
            format!("{} {} {} {}\n", cert.issuer, cert.serial, at.secs(), reason.as_str())
        };
        let mut lines: Vec<String> =
            of_other_issuers.chain(lists.values().flatten().copied()).map(line).collect();
        lines.sort();
        self.write(REVOKED, lines.concat().as_bytes())
    }

    fn material(&self) -> Option<Material> {
        read_bundle(std::str::from_utf8(&read(&self.path()).ok()??).ok()?).ok()
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<(), Diagnostic> {
        let written = make_own_dir(&self.dir).and_then(|()| write_if_changed(&self.dir.join(name), content));
        written.map_err(Diagnostic::from)
    }
}

fn roots_of(material: &Material) -> Vec<Certificate> {
    material.roots().iter().filter_map(|root| Certificate::from_der(root.der()).ok()).collect()
}

fn leads_to(pair: &Pair, root: &Certificate) -> bool {
    pair.certificates().iter().any(|below| is_issued_by(below, root))
}

/// Returns the key and the chain of `material` with these roots, as PEM. Equal sets of roots give equal texts.
fn with_roots(material: &Material, mut roots: Vec<Certificate>) -> Result<Zeroizing<String>, Diagnostic> {
    let pair = material.pair().ok_or_else(|| refused("Vault provides no certificate"))?;
    roots.sort_by(|one, other| one.der.cmp(&other.der));
    roots.dedup_by(|one, other| one.der == other.der);
    let certificates: String = pair.certificates().iter().chain(&roots).map(Certificate::to_pem).collect();
    let key = pair.key().to_pem()?;
    Ok(Zeroizing::new([key.as_str(), &certificates].concat()))
}
