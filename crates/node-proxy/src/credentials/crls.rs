//! The revocation lists against which listeners and peers check their peers.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_sources::{CrlSpec, KnownCertificates, LastLists, MaterialSpec};
use certus_tls::Credentials;
use parking_lot::Mutex;

use crate::credentials::material::files_of;

/// How many files that left the configuration keep their lists in memory.
const FORMER_FILES_MAX: usize = 16;

/// Reads a CRL file as a start does, with the certificates of `material`. Returns the warnings. Blocks.
///
/// # Errors
/// Why a node would not start with it.
pub fn check_crl(
    crl: &CrlSpec,
    material: &MaterialSpec,
    now: UnixTime,
) -> Result<Vec<Diagnostic>, Diagnostic> {
    let certificates = files_of(material).and_then(|files| files.read(now)).ok();
    crl.check(certificates.as_ref(), now).map_err(Diagnostic::from)
}

/// The last accepted lists of each file. They outlive the sources, which a reload may replace. Clones share
/// them.
#[derive(Clone, Default)]
pub(crate) struct ListHistory(Arc<Mutex<Vec<(PathBuf, LastLists)>>>);

impl ListHistory {
    /// Returns the last accepted lists of the file, under whatever path it was read.
    pub(crate) fn of(&self, path: &Path) -> LastLists {
        let target = path.canonicalize().ok();
        let is_same = |other: &Path| other == path || target.is_some() && other.canonicalize().ok() == target;
        let mut files = self.0.lock();
        if let Some((_, lists)) = files.iter().find(|(other, _)| is_same(other)) {
            return lists.clone();
        }
        let former: Vec<usize> =
            (0..files.len()).filter(|index| Arc::strong_count(&files[*index].1) == 1).collect();
        if former.len() > FORMER_FILES_MAX {
            files.remove(former[0]);
        }
        let lists = LastLists::default();
        files.push((path.to_owned(), lists.clone()));
        lists
    }

    /// Returns a copy whose changes do not affect this one.
    pub(crate) fn detached(&self) -> ListHistory {
        let files = self.0.lock().clone();
        let copy = |(path, lists): (PathBuf, LastLists)| (path, Arc::new(Mutex::new(lists.lock().clone())));
        ListHistory(Arc::new(Mutex::new(files.into_iter().map(copy).collect())))
    }
}

/// Returns what is wrong with the lists of `credentials` now. `failure` is why their file is refused.
pub(super) fn list_warnings(credentials: &Credentials, failure: Option<Diagnostic>) -> Vec<Diagnostic> {
    let snapshot = credentials.current();
    let Some(lists) = snapshot.bundle().lists() else { return Vec::new() };
    let mut warnings = KnownCertificates::of_snapshot(&snapshot).warnings(lists, credentials.now());
    warnings.extend(failure.map(|why| {
        let message = format!("the last good CRLs stay in force: {}", why.message);
        Diagnostic { message, ..why }
    }));
    // The code marks them as warnings that do not affect readiness.
    warnings.into_iter().map(|why| Diagnostic { code: error_code::BAD_CRL, ..why }).collect()
}
