//! The trust of `cert verify`: roots in files, CA directories with their revocations, the system's trust
//! store.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use certus_cadir::{Access, CaDir, Inventory};
use certus_cli::args::Verify;
use certus_config::trusted_roots::{self, FILE_VARIABLE};
use certus_pki::chain::{ChainRejection, check_root, issuers_above};
use certus_pki::crl::Crl;
use certus_pki::{Certificate, Diagnostic, Explain, Sha256, error_code, pem};

use super::certificates;

/// The variable of openssl that replaces the system's directories.
const DIR_VARIABLE: &str = "SSL_CERT_DIR";
/// Limit for a directory of trusted roots, which has each root under up to two names.
const DIR_FILES_MAX: usize = 2000;

/// The trusted roots, and the known revocations below them.
pub(super) struct Trust {
    /// The roots, as DER.
    pub(super) roots: Vec<Vec<u8>>,
    /// One note for each root that is invalid.
    pub(super) unusable: Vec<String>,
    /// The source of the roots: `url`, `option`, `environment` or `system`.
    pub(super) named_by: &'static str,
    inventories: Vec<Inventory>,
    /// The CAs of the directories with these inventories.
    cas: Vec<Certificate>,
}

impl Trust {
    /// Reads the roots that the server's URL names, or else the options, the environment or the system. The
    /// system's roots are the default only for a server: a file is rarely from a public CA.
    pub(super) fn read(
        verify: &Verify,
        url_roots: Option<&Path>,
        is_server: bool,
    ) -> Result<Trust, Diagnostic> {
        let environment_roots = trusted_roots::from_environment(&variable);
        let (named_by, files) = match (url_roots, &verify.ca[..], environment_roots) {
            (Some(file), ..) => ("url", vec![file.to_owned()]),
            (None, [], _) if verify.system => ("system", Vec::new()),
            (None, [], Some(file)) => ("environment", vec![file]),
            (None, [], None) if is_server => ("system", Vec::new()),
            (None, [], None) => {
                let why = Diagnostic::new(error_code::USAGE, "no trusted roots are given");
                return Err(why.hint("--ca FILE, or --system for those of this machine"));
            }
            (None, files, _) => ("option", files.to_vec()),
        };
        let mut trust = Trust {
            roots: Vec::new(),
            unusable: Vec::new(),
            named_by,
            inventories: Vec::new(),
            cas: Vec::new(),
        };
        for ca in &files {
            if ca.is_dir() { trust.add_ca(ca)? } else { trust.add_file(ca)? }
        }
        if files.is_empty() || verify.system && url_roots.is_none() {
            trust.add_system()?;
        }
        // A directory of roots has each one under two names.
        let mut seen = HashSet::new();
        trust.roots.retain(|root| seen.insert(Sha256::of(root)));
        let is_peer = |root: &[u8]| {
            Certificate::from_der(root).is_ok_and(|root| !root.is_ca && root.is_self_signed_peer())
        };
        let unusable =
            trust.roots.iter().filter(|root| !is_peer(root)).filter_map(|root| check_root(root).err());
        trust.unusable =
            unusable.map(|error| format!("ignored an invalid root: {}", error.explain())).collect();
        Ok(trust)
    }

    fn add_ca(&mut self, path: &Path) -> Result<(), Diagnostic> {
        let diagnostic = |error: certus_cadir::CaDirError| error.explain();
        let dir = CaDir::open(path, Access::Read).map_err(diagnostic)?;
        self.roots.extend(dir.bundle().map_err(diagnostic)?.into_iter().map(|root| root.der));
        self.add_revocations(&dir)
    }

    /// Adds the roots in a file. If the file is in its CA directory, adds that directory's revocations too.
    fn add_file(&mut self, path: &Path) -> Result<(), Diagnostic> {
        self.roots.extend(certificates(path)?);
        // Users who may not read the ledger can still verify by the root.
        match certus_cadir::is_at_home(path).then(|| CaDir::open_by_file(path, Access::Read).ok()).flatten() {
            Some(mut dir) => {
                dir.search_around(path);
                self.add_revocations(&dir)
            }
            None => Ok(()),
        }
    }

    fn add_revocations(&mut self, dir: &CaDir) -> Result<(), Diagnostic> {
        let inventory = dir.inventory().and_then(|inventory| inventory.check_decided().map(|()| inventory));
        self.inventories.push(inventory?);
        self.cas.extend(dir.cas().iter().filter_map(|files| dir.certificates(&files.cert).ok()).flatten());
        Ok(())
    }

    fn add_system(&mut self) -> Result<(), Diagnostic> {
        let named = |variable: &str| std::env::var_os(variable).filter(|value| !value.is_empty());
        let file = named(FILE_VARIABLE);
        let dirs = named(DIR_VARIABLE);
        if file.is_none() && dirs.is_none() {
            self.roots.extend(certificates(&trusted_roots::of_system(&variable)?)?);
            return Ok(());
        }
        if let Some(file) = file {
            self.roots.extend(certificates(Path::new(&file))?);
        }
        for dir in dirs.iter().flat_map(std::env::split_paths) {
            self.roots.extend(roots_in(&dir)?);
        }
        Ok(())
    }

    /// Returns whether a CA directory was given, which knows its revocations.
    pub(super) fn has_revocations(&self) -> bool {
        !self.inventories.is_empty()
    }

    /// Checks a path, leaf first, against the revocations of the CA directories.
    pub(super) fn check_revocations(&self, path: &[Certificate]) -> Result<(), ChainRejection> {
        let named = |name: &[u8]| self.cas.iter().filter(|ca| ca.subject_der == name).cloned().collect();
        let above = path.last().map(|anchor| issuers_above(anchor, named)).unwrap_or_default();
        let path = [path, &above].concat();
        self.inventories.iter().try_for_each(|inventory| inventory.check_revocations(&path))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Returns the certificates in a directory in the format of openssl's `c_rehash`. Other files are skipped.
fn roots_in(dir: &Path) -> Result<Vec<Vec<u8>>, Diagnostic> {
    let cannot = |error: std::io::Error| {
        Diagnostic::new(error_code::FILE, format!("cannot read {}", dir.display()))
            .fact("the system says", error)
    };
    let entries = std::fs::read_dir(dir).map_err(cannot)?.take(DIR_FILES_MAX);
    let files = entries.map(|entry| entry.map(|entry| entry.path())).collect::<Result<Vec<PathBuf>, _>>();
    let files = files.map_err(cannot)?.into_iter().filter(|path| path.is_file());
    Ok(files.filter_map(|path| certificates(&path).ok()).flatten().collect())
}

/// Returns the revocation lists in a file, at least one.
pub(super) fn lists(path: &Path) -> Result<Vec<Crl>, Diagnostic> {
    let diagnostic = |error: certus_pki::crl::CrlError| {
        error.explain().fact("file", certus_cli::input::display_path(path))
    };
    let bytes = certus_cli::input::read_up_to(path, certus_pki::crl::CRL_BYTES_MAX as u64)?;
    let contents = certus_pki::reader::read(&bytes, None)
        .map_err(|error| error.explain().fact("file", certus_cli::input::display_path(path)))?;
    let blocks = contents.labelled(pem::X509_CRL);
    let lists =
        blocks.map(|block| Crl::from_der(&block.der)).collect::<Result<Vec<_>, _>>().map_err(diagnostic)?;
    if lists.is_empty() { Err(diagnostic(certus_pki::crl::CrlError::None)) } else { Ok(lists) }
}
