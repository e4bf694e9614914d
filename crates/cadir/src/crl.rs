//! CRLs. Verifiers need a current CRL from every CA in a chain, also of a root whose key is offline.

pub(crate) mod handover;
mod update;

use certus_hsm::CaKey;
use certus_pki::crl::{Crl, CrlError, CrlPlan, RevokedCert};
use certus_pki::diagnostic::in_shell;
use certus_pki::{Certificate, Diagnostic, Issuer, Lifetime, Signer, UnixTime, Validity, error_code};

use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::Inventory;
use crate::keys::Secrets;
use crate::layout::{ALL_LISTS, Pair, Role};
use crate::ledger::Record;
use crate::read::{is_encrypted, read_bytes, read_lists};
use crate::transaction::Transaction;
use certus_pki::Explain;
use certus_pki::renewal::overdue_at;

/// A CRL of the directory.
pub struct IssuedCrl {
    /// The CRL.
    pub crl: Crl,
    /// The CRL's issuer.
    pub ca: Certificate,
    /// The CRL number, or 0 if there is none.
    pub number: u64,
    /// The CRL's file, relative to the directory.
    pub file: String,
}

/// The lifetimes of new CRLs.
#[derive(Clone, Copy)]
pub struct ListLifetimes {
    /// The CRL lifetime of a CA that signs leaves.
    pub usual: Lifetime,
    /// The lifetime of the root's CRL. If the root signs only CAs, the default lasts until they expire.
    pub root: Option<Lifetime>,
}

/// The CRLs that verifiers need.
#[derive(Default)]
pub struct Lists {
    /// The new CRLs.
    pub made: Vec<IssuedCrl>,
    /// The current CRLs of CAs whose keys are offline.
    pub kept: Vec<IssuedCrl>,
    /// The certificate files of the CAs whose keys are not here.
    pub without_key: Vec<String>,
    /// The CRLs that are missing, incomplete or about to expire.
    pub gaps: Vec<ListGap>,
}

impl Lists {
    /// Returns the new and the stored CRLs as PEM.
    pub fn to_pem(&self) -> String {
        self.made.iter().chain(&self.kept).map(|list| list.crl.to_pem()).collect()
    }
}

/// A CRL that verifiers need, but whose signing key is not available.
pub struct ListGap {
    /// The reason, and the next step.
    pub why: Diagnostic,
    /// True if the current root has no valid list, so that verifiers reject every certificate.
    pub stops_all: bool,
    /// True if the CA never had a CRL, so that no verifier relies on one.
    pub is_new: bool,
}

/// The latest revocation list of a CA that is still trusted.
pub struct LatestCrl {
    /// The CRL's issuer.
    pub ca: Certificate,
    /// The CRL's file, relative to the directory.
    pub file: String,
    /// The CRL's nextUpdate.
    pub next_update: UnixTime,
}

/// A CA with its key, and the file of its CRL.
struct ListSigner<'a> {
    ca: &'a Certificate,
    key: &'a CaKey,
    file: String,
}

impl CaDir {
    /// Returns the latest CRL of each CA that has one.
    pub fn latest_crls(&self, inventory: &Inventory) -> Vec<LatestCrl> {
        let known = |files: Pair| {
            let ca = self.first_in(&files.cert)?;
            let last =
                inventory.last_list(&ca.key_hash()).filter(|_| inventory.is_trusted(&ca.key_hash()))?;
            Some(LatestCrl { ca, file: self.layout().list(&files.cert), next_update: last.next_update })
        };
        self.cas().into_iter().filter_map(known).collect()
    }

    /// Issues the next CRL of every CA whose key is available, and checks the stored CRLs of the others.
    ///
    /// # Errors
    /// The ledger lacks revocations, no CA can sign a CRL, or a key cannot be opened.
    pub fn issue_crls(
        &mut self,
        secrets: &Secrets,
        lifetimes: ListLifetimes,
        at: UnixTime,
    ) -> Result<Lists, CaDirError> {
        let inventory = self.inventory()?;
        inventory.check_complete()?;
        let root = self.root()?;
        if root.not_after < at {
            return Err(CaDirError::Expired { subject: root.subject, not_after: root.not_after });
        }
        let given = secrets.ca_key.as_ref().map(|path| secrets.open(path)).transpose()?;
        let mut transaction = Transaction::default();
        let mut lists = Lists::default();
        let mut is_used = false;
        let mut locked = None;
        for files in self.cas() {
            let ca = self.certificates(&files.cert)?.remove(0);
            let file = self.layout().list(&files.cert);
            let given = given.as_ref().filter(|key| key.public_key().hash() == ca.key_hash());
            is_used |= given.is_some();
            let has_own = given.is_none() && self.has(&files.key);
            let own = match has_own.then(|| secrets.open(&self.file(&files.key))).transpose() {
                // A root and its issuer may have different passphrases. Each then needs a separate run of the
                // command.
                Err(error) if error.explain().code == error_code::WRONG_PASSPHRASE => {
                    locked = Some(error);
                    None
                }
                // One key that its token has lost must not hold up the lists of the others.
                Err(error) if self.key_uri(&files.key).is_some() => {
                    let why = error.explain();
                    let why = match &why.hint {
                        Some(hint) if why.code != error_code::HARDWARE_PIN => {
                            let hint = format!("{hint}. If the key is lost, move {} away", files.key);
                            why.hint(hint)
                        }
                        _ => why,
                    };
                    lists.gaps.push(ListGap { why, stops_all: false, is_new: false });
                    locked = Some(error);
                    None
                }
                own => own?,
            };

            let Some(key) = given.or(own.as_ref()) else {
                lists.without_key.push(files.cert);
                self.use_stored_crl(&mut lists, &inventory, ca, file, at.plus(lifetimes.usual), at);
                continue;
            };
            let usual = at.plus(lifetimes.usual);
            let until = match lifetimes.root {
                _ if ca.key_hash() != root.key_hash() && files != self.layout().old_root() => usual,
                Some(lifetime) => at.plus(lifetime),
                None => latest_issuer_expiry(&inventory, &ca, at).map_or(usual, |end| end.max(usual)),
            };
            match self.sign_list(
                &mut transaction,
                &inventory,
                ListSigner { ca: &ca, key, file },
                None,
                until,
                at,
            )? {
                Some(list) => lists.made.push(list),
                None => lists.gaps.push(crl_sign_gap(
                    &ca,
                    ca.key_hash() == root.key_hash(),
                    files == self.layout().old_root(),
                )),
            }
        }
        if let Some(path) = secrets.ca_key.as_ref().filter(|_| !is_used) {
            let why =
                Diagnostic::new(error_code::CA_KEY_ABSENT, "the key belongs to no CA of this directory");
            return Err(why.fact("file", path.display()).hint("certus ca status lists them").into());
        }
        if lists.made.is_empty() {
            let gap = lists.gaps.pop().filter(|_| lists.without_key.is_empty());
            return Err(locked.unwrap_or_else(|| {
                gap.map_or_else(|| no_key_error(&lists.without_key), |gap| gap.why).into()
            }));
        }
        if lists.gaps.iter().all(|gap| !gap.stops_all) {
            transaction.public(self.file(ALL_LISTS), &lists.to_pem());
        }
        self.commit(transaction, at)?;
        Ok(lists)
    }

    /// Adds a root CRL that is valid until `until`, the expiry of a new issuer, because the root's key may go
    /// offline next. Adds none if the root has signed leaves, which need short-lived CRLs.
    pub(crate) fn list_root(
        &self,
        transaction: &mut Transaction,
        inventory: &Inventory,
        root: &Certificate,
        key: &CaKey,
        until: UnixTime,
        at: UnixTime,
    ) -> Result<(), CaDirError> {
        if inventory.check_complete().is_err() || has_leaves(inventory, root, at) {
            return Ok(());
        }
        let until = latest_issuer_expiry(inventory, root, at).map_or(until, |end| end.max(until));
        let signer = ListSigner { ca: root, key, file: self.layout().list(&self.root_files().cert) };
        // The first CRL of `issue_crls` has the number 1.
        let first = inventory.list_number(&root.key_hash()).is_none();
        self.sign_list(transaction, inventory, signer, first.then_some(0), until, at).map(drop)
    }

    /// Signs a CRL, by default with the next number. Returns `None` if the CA may not sign CRLs.
    fn sign_list(
        &self,
        transaction: &mut Transaction,
        inventory: &Inventory,
        ListSigner { ca, key, file }: ListSigner<'_>,
        number: Option<u64>,
        next_update: UnixTime,
        at: UnixTime,
    ) -> Result<Option<IssuedCrl>, CaDirError> {
        let issuer = ca.key_hash();
        let previous = inventory.list_number(&issuer);
        let number = number.unwrap_or(previous.unwrap_or(0) + 1);
        // RFC 5280 3.3: an entry must appear in one CRL after the certificate has expired. Keeping it longer is
        // harmless.
        let revoked = inventory.revocations_of(&issuer).into_iter();
        let revoked = revoked.map(|one| RevokedCert { serial: one.serial, at: one.at, reason: one.reason });
        // Verifiers whose clocks are behind reject a future thisUpdate, so it is backdated like notBefore.
        let this_update = Validity::starting(at, Lifetime::from_days(1)).not_before;
        let plan = CrlPlan { number, previous, this_update, next_update, revoked: revoked.collect() };
        let der = Issuer::from_der(&ca.der).and_then(|issuer| issuer.sign_crl(&plan, key));
        let der = der.map_err(|error| CaDirError::pki_in(&self.file(&file), &error))?;
        let crl = Crl::from_der(&der).map_err(|error| CaDirError::pki(&error))?;
        match crl.check_signed_by(ca) {
            Err(CrlError::MayNotSign { .. }) => return Ok(None),
            checked => checked.map_err(|error| CaDirError::pki(&error))?,
        }
        transaction.public(self.file(&file), &crl.to_pem());
        transaction.record(Record::List { at, issuer, number, next_update });
        Ok(Some(IssuedCrl { crl, ca: ca.clone(), number, file }))
    }

    /// Uses the stored CRL of a CA whose key is offline. The CRL should have all revocations, and last until
    /// `until` or have a third of its lifetime left.
    fn use_stored_crl(
        &self,
        lists: &mut Lists,
        inventory: &Inventory,
        ca: Certificate,
        file: String,
        until: UnixTime,
        at: UnixTime,
    ) {
        let key = ca.key_hash();
        let path = self.file(&file);
        let is_root = self.root().is_ok_and(|root| root.key_hash() == key);
        let is_root_or_used =
            is_root || has_leaves(inventory, &ca, at) || latest_issuer_expiry(inventory, &ca, at).is_some();
        let stored = read_lists(&path).unwrap_or_default().into_iter();
        let stored =
            stored.filter(|list| list.check_signed_by(&ca).is_ok()).max_by_key(|list| list.this_update);
        let is_new = stored.is_none() && inventory.last_list(&key).is_none();
        let current = stored.filter(|list| list.check_current(at).is_ok());
        let lacks =
            |list: &Crl| inventory.revocations_of(&key).iter().any(|one| list.entry(&one.serial).is_none());
        let problem = match &current {
            _ if !is_root_or_used || !inventory.is_trusted(&key) || ca.not_after < at => None,
            None => Some("has no valid CRL, so applications reject all certificates below it".to_owned()),
            Some(list) if lacks(list) => Some("has revoked certificates that are not on its CRL".to_owned()),
            Some(list) => {
                let end = list
                    .next_update
                    .filter(|end| *end < until.min(ca.not_after) && overdue_at(list.this_update, *end) <= at);
                end.map(|end| format!("has a CRL that expires {}", end.relative_to(at)))
            }
        };
        if let Some(problem) = problem {
            let why = Diagnostic::new(error_code::LIST_MISSING, format!("{} {problem}", ca.subject));
            let dir = in_shell(&self.path().to_string_lossy());
            let path = in_shell(&path.to_string_lossy());
            let long = if has_leaves(inventory, &ca, at) && is_root { " --root-lifetime 365d" } else { "" };
            let hint = format!(
                "its key is not available: run certus ca crl --ca {dir} --ca-key FILE{long}, with that key's passphrase; or \
                 save a current CRL from the key's owner as {path}, for example by another import"
            );
            lists.gaps.push(ListGap { why: why.hint(hint), stops_all: is_root && current.is_none(), is_new });
        }
        lists.kept.extend(current.map(|crl| IssuedCrl {
            number: crate::other_tools::number_of(&crl).unwrap_or(0),
            crl,
            ca,
            file,
        }));
    }

    /// Returns true if the key of a CA is here and encrypted.
    pub fn needs_passphrase(&self) -> bool {
        self.cas().iter().any(|files| read_bytes(&self.file(&files.key)).is_ok_and(|key| is_encrypted(&key)))
    }

    /// Returns every CA whose certificates may still be in use.
    pub fn cas(&self) -> Vec<Pair> {
        let issuers = self.issuers().into_iter().map(|(_, files)| files);
        let mut all: Vec<Pair> = std::iter::once(self.root_files()).chain(issuers).collect();
        all.push(self.layout().old_root());
        all.retain(|files| self.has(&files.cert));
        all
    }
}

/// Returns true if the CA itself has signed a valid leaf.
fn has_leaves(inventory: &Inventory, ca: &Certificate, at: UnixTime) -> bool {
    let key = ca.key_hash();
    inventory
        .leaves
        .iter()
        .any(|leaf| leaf.issuer == key && leaf.role != Role::Issuer && leaf.not_after >= at)
}

/// Returns the latest expiry of the valid issuers that the CA has signed. `None` if it has signed leaves too.
fn latest_issuer_expiry(inventory: &Inventory, ca: &Certificate, at: UnixTime) -> Option<UnixTime> {
    let key = ca.key_hash();
    let issuers = inventory.authorities.iter().filter(|one| one.role == Role::Issuer && one.issuer == key);
    issuers.map(|one| one.not_after).max().filter(|end| *end >= at && !has_leaves(inventory, ca, at))
}

fn crl_sign_gap(ca: &Certificate, is_root: bool, is_old_root: bool) -> ListGap {
    let why = Diagnostic::new(error_code::LIST_MISSING, format!("{} may not sign CRLs", ca.subject));
    let first = match (is_root, is_old_root) {
        (true, _) => "replace it with certus ca rotate, and ",
        (_, true) => "",
        _ => "replace it with certus ca add-issuer, and ",
    };
    let hint = format!(
        "applications that check CRLs reject all its certificates: {first}renew them all before you deploy a CRL"
    );
    let why = why.compared("key usage cRLSign", "key usage without it").hint(hint);
    ListGap { why, stops_all: is_root, is_new: false }
}

fn no_key_error(cas: &[String]) -> Diagnostic {
    let why = Diagnostic::new(error_code::CA_KEY_ABSENT, "no key is available to sign a CRL");
    let why = why.fact("without a key", cas.join(", "));
    why.hint("add --ca-key FILE. If another tool keeps the keys, use its CRLs: certus ca import stores them as *.crl")
}
