//! The CRLs and OCSP responder certificates of all CAs, in memory and in `manager/lists`.
//!
//! The files are durable and part of backups, because nobody can sign those of a removed manager or a former
//! root again.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use certus_pki::{Certificate, Crl, Sha256};
use certus_raft::storage::blocking;
use certus_server_core::keys::ManagerDir;
use certus_server_core::keys::list_files::{self, DIR, LONG, RESPONDER, SHORT};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The CRLs and responder certificates, by the hash of the CA's key.
pub struct ListStore {
    path: PathBuf,
    lists: Mutex<HashMap<Sha256, Arc<SignedList>>>,
    responders: Mutex<HashMap<Sha256, Arc<Certificate>>>,
    /// Held during a change, so that readers do not wait for the disk.
    writing: Mutex<()>,
    changes: watch::Sender<u64>,
}

/// The long-lived and the short-lived CRL that a CA signed together.
pub struct SignedList {
    /// SHA-256 of the public key of the CA.
    pub ca: Sha256,
    /// The CRL number of the long-lived CRL.
    pub(super) number: u64,
    pub long: Crl,
    /// The short-lived CRL. Earlier versions sign none.
    pub short: Option<Crl>,
    /// True if the CRL was loaded at the start. After a restore, clients may have seen later CRLs.
    pub(super) is_from_disk: bool,
}

impl SignedList {
    /// Returns `None` if the long-lived CRL has no usable CRL number. Ignores a short-lived CRL that was not signed with it.
    pub(super) fn new(ca: Sha256, long: Crl, short: Option<Crl>) -> Option<SignedList> {
        let number = certus_wire::lists::number(&long)?;
        let short = short.filter(|short| certus_wire::lists::number(short) == number.checked_sub(1));
        Some(SignedList { ca, number, long, short, is_from_disk: false })
    }

    fn rank(&self) -> (u64, bool) {
        (self.number, self.short.is_some())
    }
}

impl ListStore {
    /// Reads the files. Damaged ones are ignored, and signed or copied again.
    pub(super) fn open(dir: &ManagerDir, changes: watch::Sender<u64>) -> ListStore {
        let path = dir.path().join(DIR);
        let mut lists = HashMap::new();
        let mut responders = HashMap::new();
        let files =
            fs::read_dir(&path).into_iter().flatten().filter_map(Result::ok).map(|entry| entry.path());
        for file in files.filter(|file| file.extension().is_some_and(|extension| extension == LONG)) {
            let ca = file.file_stem().and_then(|stem| stem.to_str()?.parse::<Sha256>().ok());
            let Some(ca) = ca else { continue };
            let read = |extension| fs::read(file.with_extension(extension)).ok();
            let crl = |extension| Crl::from_der(&read(extension)?).ok();
            let list = crl(LONG).and_then(|long| SignedList::new(ca, long, crl(SHORT)));
            lists.extend(list.map(|list| (ca, Arc::new(SignedList { is_from_disk: true, ..list }))));
            let responder = read(RESPONDER).and_then(|der| Certificate::from_der(&der).ok());
            responders.extend(responder.map(|responder| (ca, Arc::new(responder))));
        }
        let lists = Mutex::new(lists);
        let responders = Mutex::new(responders);
        ListStore { path, lists, responders, writing: Mutex::default(), changes }
    }

    pub fn list(&self, ca: &Sha256) -> Option<Arc<SignedList>> {
        self.lists.lock().get(ca).cloned()
    }

    /// Returns all CRLs, including those of CAs that this manager does not know yet.
    pub(super) fn lists(&self) -> Vec<Arc<SignedList>> {
        self.lists.lock().values().cloned().collect()
    }

    pub(super) fn responder(&self, ca: &Sha256) -> Option<Arc<Certificate>> {
        self.responders.lock().get(ca).cloned()
    }

    /// Stores a CRL if it is newer than the stored one.
    pub(crate) fn put_list(&self, list: SignedList) {
        let _one_at_a_time = self.writing.lock();
        if self.list(&list.ca).is_some_and(|present| present.rank() >= list.rank()) {
            return;
        }
        if let Some(short) = &list.short {
            self.write(&list.ca, SHORT, &short.der);
        }
        self.write(&list.ca, LONG, &list.long.der);
        self.serve(list);
    }

    /// Like [`put_list`](Self::put_list), for a CRL that no manager can sign again: it is served only once it is on disk.
    pub fn store_list(&self, list: SignedList) -> Result<(), String> {
        let _one_at_a_time = self.writing.lock();
        if self.list(&list.ca).is_none_or(|present| present.rank() < list.rank()) {
            blocking(|| list_files::write(&self.path, &list.ca, LONG, &list.long.der))
                .map_err(|error| error.to_string())?;
            self.serve(list);
        }
        Ok(())
    }

    /// Forgets a CRL, so that an intact one with the same number can replace it.
    pub(super) fn discard(&self, damaged: &Arc<SignedList>) {
        let _one_at_a_time = self.writing.lock();
        self.lists.lock().retain(|_, list| !Arc::ptr_eq(list, damaged));
        self.changes.send_modify(|count| *count += 1);
    }

    fn serve(&self, list: SignedList) {
        self.lists.lock().insert(list.ca, Arc::new(list));
        self.changes.send_modify(|count| *count += 1);
    }

    /// Stores a responder certificate if its rank is higher than that of the present one.
    pub(super) fn put_responder<R: Ord>(
        &self,
        ca: Sha256,
        new: Certificate,
        rank: impl Fn(&Certificate) -> R,
    ) {
        let _one_at_a_time = self.writing.lock();
        if self.responder(&ca).is_some_and(|present| rank(&present) >= rank(&new)) {
            return;
        }
        self.write(&ca, RESPONDER, &new.der);
        self.responders.lock().insert(ca, Arc::new(new));
        self.changes.send_modify(|count| *count += 1);
    }

    pub(super) fn remove(&self, ca: &Sha256) {
        let _one_at_a_time = self.writing.lock();
        self.lists.lock().remove(ca);
        self.responders.lock().remove(ca);
        for extension in [RESPONDER, SHORT, LONG] {
            // Ignore errors: a leftover file is not served, because its CA is not in the catalogue.
            let _ = fs::remove_file(list_files::path_of(&self.path, ca, extension));
        }
    }

    fn write(&self, ca: &Sha256, extension: &str, der: &[u8]) {
        if let Err(error) = blocking(|| list_files::write(&self.path, ca, extension, der)) {
            // The CRL is still served from memory.
            tracing::warn!(%error, "a CRL could not be stored");
        }
    }
}
