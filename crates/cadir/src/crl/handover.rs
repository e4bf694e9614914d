//! Hands the CRLs of a directory over to a cluster that adopts it.

use certus_hsm::CaKey;
use certus_pki::{Certificate, Crl, Explain, Signer, UnixTime, error_code};

use super::{ListSigner, has_leaves};
use crate::authority::certificate::may_sign_lists;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::Inventory;
use crate::keys::Secrets;
use crate::layout::Pair;
use crate::other_tools::number_of;
use crate::read::read_lists;
use crate::transaction::Transaction;

/// The key or the last CRL of a CA, for the cluster that adopts it.
pub struct Handover {
    /// The CA.
    pub ca: Certificate,
    /// The highest CRL number so far.
    pub number: u64,
    /// The CA's key, or the reason why it stays out.
    pub key: Result<CaKey, KeyStaysOut>,
    /// Without the key, the last CRL, if it has all revocations.
    pub list: Option<Crl>,
}

/// The reason why a cluster does not get the key of a CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyStaysOut {
    /// The CA lacks the key usage cRLSign.
    #[error("it may not sign CRLs")]
    MayNotSign,
    /// The key is not there.
    #[error("its key is not in the directory")]
    Absent,
    /// The passphrase is missing or of another key.
    #[error("its key has a passphrase that was not given")]
    Locked,
    /// The key is in a PKCS#11 token.
    #[error("its key stays in its HSM")]
    InToken,
    /// The key is that of a root which signs only CAs, and is kept elsewhere.
    #[error("its key stays offline")]
    Offline,
    /// The user wants it so.
    #[error("its key was not imported")]
    Wanted,
}

impl CaDir {
    /// Returns the key or the last CRL of each valid CA. A key that is at hand, and stays out, signs a CRL for the rest of its
    /// CA's life.
    ///
    /// # Errors
    /// A key cannot be read. With `may_skip_locked`, one that the passphrase does not open stays out.
    pub fn hand_over_lists(
        &mut self,
        inventory: &Inventory,
        secrets: &Secrets,
        takes_keys: bool,
        may_skip_locked: bool,
        at: UnixTime,
    ) -> Result<Vec<Handover>, CaDirError> {
        let mut given = secrets.ca_key.as_ref().map(|path| secrets.open(path)).transpose()?;
        let mut all = Vec::new();
        let mut transaction = Transaction::default();
        for files in self.cas() {
            let ca = self.certificates(&files.cert)?.remove(0);
            let key_hash = ca.key_hash();
            if ca.not_after < at || !inventory.is_current(&key_hash) {
                continue;
            }
            let signs_only_cas =
                files == self.root_files() && !self.issuers().is_empty() && !has_leaves(inventory, &ca, at);
            let opened = match given.take_if(|key| key.public_key().hash() == key_hash) {
                _ if !may_sign_lists(&ca) => Err(KeyStaysOut::MayNotSign),
                Some(key) => Ok(key),
                None => self.open_for_handover(&ca, &files, secrets, may_skip_locked)?,
            };
            let reason = match &opened {
                Err(reason) => Some(*reason),
                Ok(CaKey::Token(_)) => Some(KeyStaysOut::InToken),
                Ok(_) if !takes_keys => Some(KeyStaysOut::Wanted),
                Ok(_) => (signs_only_cas && !self.has(&files.key)).then_some(KeyStaysOut::Offline),
            };
            let file = self.layout().list(&files.cert);
            let list = match (&opened, reason) {
                (_, None) => None,
                (Ok(key), _) => {
                    let signer = ListSigner { ca: &ca, key, file };
                    self.sign_list(&mut transaction, inventory, signer, None, ca.not_after, at)?
                        .map(|list| list.crl)
                }
                _ => self.complete_list(inventory, &ca, &file),
            };
            // Without a list, an intermediate matters only if it has certificates.
            let is_unused = !has_leaves(inventory, &ca, at) && inventory.revocations_of(&key_hash).is_empty();
            if reason.is_some() && list.is_none() && is_unused && files != self.root_files() {
                continue;
            }
            let number = inventory.list_number(&key_hash).unwrap_or(0);
            all.push(Handover { ca, number, key: reason.map_or(opened, Err), list });
        }
        if all.iter().any(|one| one.list.as_ref().and_then(number_of) > Some(one.number)) {
            self.commit(transaction, at)?;
        }
        Ok(all)
    }

    fn open_for_handover(
        &self,
        ca: &Certificate,
        files: &Pair,
        secrets: &Secrets,
        may_skip_locked: bool,
    ) -> Result<Result<CaKey, KeyStaysOut>, CaDirError> {
        let is_locked = |error: &CaDirError| match error.explain().code {
            error_code::PASSPHRASE_NEEDED => may_skip_locked,
            code => code == error_code::WRONG_PASSPHRASE,
        };
        // Only the root's token is opened, which signs the cluster's root anyway.
        if self.key_uri(&files.key).is_some() && *files != self.root_files() {
            return Ok(Err(KeyStaysOut::InToken));
        }
        match self.has(&files.key).then(|| secrets.open(&self.file(&files.key))) {
            Some(Ok(key)) if *key.public_key() == ca.public_key => Ok(Ok(key)),
            None | Some(Ok(_)) => Ok(Err(KeyStaysOut::Absent)),
            Some(Err(error)) if is_locked(&error) => Ok(Err(KeyStaysOut::Locked)),
            Some(Err(error)) => Err(error),
        }
    }

    /// Returns the stored CRL of a CA, unless it lacks a revocation.
    fn complete_list(&self, inventory: &Inventory, ca: &Certificate, file: &str) -> Option<Crl> {
        let stored = read_lists(&self.file(file)).ok()?.into_iter();
        let usable = stored.filter(|list| {
            list.check_signed_by(ca).is_ok() && (list.number.is_none() || number_of(list).is_some())
        });
        let list = usable.max_by_key(|list| list.this_update)?;
        let is_listed = |one: &crate::ledger::Revoked| {
            one.not_after < list.this_update || list.entry(&one.serial).is_some()
        };
        inventory.revocations_of(&ca.key_hash()).iter().all(is_listed).then_some(list)
    }
}
