//! The certificates of the ledger with their status: current, revoked, expired, due for renewal.

mod lookup;
mod path_check;
pub(crate) mod revoke;

use std::collections::{HashMap, HashSet};

use certus_pki::renewal::overdue_at;
use certus_pki::{Certificate, Diagnostic, Serial, Sha256, UnixTime, defaults, error_code};

use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::layout::Role;
use crate::ledger::{Issued, Phase, Record, Revoked};

/// The whole ledger, parsed.
#[derive(Default)]
pub struct Inventory {
    /// All CA certificates in order.
    pub authorities: Vec<Issued>,
    /// All leaves in order.
    pub leaves: Vec<Issued>,
    revoked: HashMap<(Sha256, Serial), Revoked>,
    /// The keys that the ledger records as compromised.
    pub(crate) compromised: HashSet<Sha256>,
    /// True if the ledger records an adoption without a cross-certificate.
    has_adoption: bool,
    pub(crate) lists: HashMap<Sha256, LatestList>,
    /// The highest CRL number of each CA, also in files of other tools.
    list_numbers: HashMap<Sha256, u64>,
    /// The revocations that are in files around the CA, but not in the ledger.
    outside: HashSet<(Sha256, Serial)>,
    /// The error for revocations that are in files beside the CA, but not in the ledger.
    pub(crate) unrecorded: Option<Diagnostic>,
    /// True if such a file cannot be read, so that any certificate may be revoked.
    pub(crate) is_undecided: bool,
    phase: Option<Phase>,
    signers: Signers,
}

/// The latest revocation list of a CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatestList {
    /// The time of issue.
    pub at: UnixTime,
    /// The CRL number.
    pub number: u64,
    /// The CRL's nextUpdate.
    pub next_update: UnixTime,
}

/// The signing keys by their root.
#[derive(Default)]
struct Signers {
    /// The keys below the current root, and below other roots in the directory.
    present: HashSet<Sha256>,
    /// The keys below the root that is being replaced.
    old: HashSet<Sha256>,
    /// The first expiry on the path from each key to its root. Other tools issue certificates that outlive their CA.
    ends: HashMap<Sha256, UnixTime>,
    /// True if the ledger records a root. Certificates of unknown keys then belong to a replaced CA.
    is_known: bool,
}

/// The status of an issued certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertStatus {
    /// Valid, and the newest one of its file.
    Current,
    /// A newer certificate replaced it.
    Replaced,
    /// The certificate has expired.
    Expired,
    /// The certificate was revoked.
    Revoked,
    /// Valid only until the rotation of its root is finished.
    OldCa,
    /// The certificate's CA was replaced: peers that trust the current one reject it.
    Untrusted,
}

impl CertStatus {
    /// Returns the status as text.
    pub const fn as_str(self) -> &'static str {
        match self {
            CertStatus::Current => "ok",
            CertStatus::Replaced => "replaced",
            CertStatus::Expired => "expired",
            CertStatus::Revoked => "revoked",
            CertStatus::OldCa => "old_ca",
            CertStatus::Untrusted => "untrusted",
        }
    }

    /// Returns true for the newest certificate of its file that has not expired.
    pub const fn is_in_use(self) -> bool {
        matches!(self, CertStatus::Current | CertStatus::OldCa | CertStatus::Untrusted)
    }

    /// Returns true if its CA was replaced or is being replaced.
    pub const fn is_dependent(self) -> bool {
        matches!(self, CertStatus::OldCa | CertStatus::Untrusted)
    }
}

impl CaDir {
    /// Reads the ledger, and the revocations that other tools have left beside it.
    pub fn inventory(&self) -> Result<Inventory, CaDirError> {
        let mut inventory = Inventory::of(self.records()?);
        if self.has_root() {
            self.add_unrecorded(&mut inventory)?;
            inventory.signers = self.signers(&inventory)?;
            self.drop_rows_of_other_keys(&mut inventory);
        }
        Ok(inventory)
    }

    /// Drops the record of a database row if another key of the same CA has turned out to have signed its certificate.
    fn drop_rows_of_other_keys(&self, inventory: &mut Inventory) {
        let cas = self.cas().into_iter().filter_map(|files| self.first_in(&files.cert));
        let subjects: HashMap<Sha256, String> = cas.map(|ca| (ca.key_hash(), ca.subject)).collect();
        if subjects.values().collect::<HashSet<_>>().len() == subjects.len() {
            return;
        }
        let row_of = |one: &Issued| (subjects.get(&one.issuer), one.serial, one.not_after, one.name.clone());
        let with_file: HashSet<_> =
            inventory.leaves.iter().filter(|one| !one.file.is_empty()).map(row_of).collect();
        inventory.leaves.retain(|one| !one.file.is_empty() || !with_file.contains(&row_of(one)));
    }

    /// Returns the signing keys below the current root, and below the previous one.
    fn signers(&self, inventory: &Inventory) -> Result<Signers, CaDirError> {
        let root = self.root()?;
        // There may be other CAs in the directory, with other file names.
        let roots = inventory.authorities.iter().filter(|ca| ca.role == Role::Root && !ca.file.is_empty());
        let others = roots.filter(|ca| ca.issuer != root.key_hash());
        let in_place = |ca: &Issued| self.first_in(&ca.file).filter(|other| other.key_hash() == ca.issuer);
        let mut present: Vec<Certificate> = others.filter_map(in_place).collect();
        present.push(root);
        let old = self.layout().old_root().cert;
        let old =
            (inventory.phase() == Some(Phase::Activated) && self.has(&old)).then(|| self.first_in(&old));
        let old: Vec<Certificate> = old.flatten().into_iter().collect();
        let keys = |all: &[Certificate]| all.iter().map(Certificate::key_hash).collect();
        let ends = present.iter().map(|root| (root.key_hash(), root.not_after)).collect();
        let mut signers = Signers { present: keys(&present), old: keys(&old), ends, is_known: true };
        for (_, files) in self.numbered_issuers() {
            let Ok(chain) = self.certificates(&files.cert) else { continue };
            let issuer = &chain[0];
            let is_below = |roots: &[Certificate]| roots.iter().any(|root| inventory.leads_to(&chain, root));
            if is_below(&present) {
                signers.present.insert(issuer.key_hash());
                let roots = present.iter().filter(|root| inventory.leads_to(&chain, root));
                signers.ends.extend(
                    chain
                        .iter()
                        .chain(roots)
                        .map(|ca| ca.not_after)
                        .min()
                        .map(|end| (issuer.key_hash(), end)),
                );
            } else if is_below(&old) {
                signers.old.insert(issuer.key_hash());
            }
        }
        Ok(signers)
    }

    /// Returns the record of a certificate: that of the ledger, or a new one without a file if a CA of this directory
    /// has signed it.
    ///
    /// # Errors
    /// Another CA has signed it.
    pub fn record_of(&self, inventory: &Inventory, cert: &Certificate) -> Result<Issued, CaDirError> {
        let cas = self.cas().into_iter().map(|files| files.cert).chain([self.layout().next_root().cert]);
        let signer = cas.filter_map(|file| self.first_in(&file)).find(|ca| cert.verify_signed_by(ca));
        let signer = signer.map(|ca| ca.key_hash());
        // Serial numbers of other tools count from 1, so those of two CAs may be equal.
        let is_same = |issued: &&Issued| {
            issued.serial == cert.serial
                && signer.map_or(!inventory.is_current(&issued.issuer), |signer| signer == issued.issuer)
        };
        // They may also repeat a serial number.
        let recorded = inventory.leaves.iter().chain(&inventory.authorities).filter(is_same);
        let recorded: Vec<&Issued> = recorded.filter(|one| one.not_after == cert.not_after).collect();
        let recorded =
            recorded.iter().find(|one| one.is_same(&Issued::of(cert, one.issuer))).or(recorded.first());
        let recorded = recorded.map(|one| Issued { key: Some(cert.key_hash()), ..(*one).clone() });
        recorded.or_else(|| Some(Issued::of(cert, signer?))).ok_or_else(|| {
            let message = format!("{} was not signed by this certificate authority", cert.subject);
            let why =
                Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, message).fact("its issuer", &cert.issuer);
            why.hint("name the CA that signed it with --ca. A signature with SHA-1 is not verified: name the serial number instead").into()
        })
    }
}

impl Inventory {
    /// Collects the records of a ledger.
    pub(crate) fn of(records: Vec<Record>) -> Inventory {
        let mut inventory = Inventory::default();
        let mut without_file = HashMap::new();
        let mut superseded = HashSet::new();
        for record in records {
            match record {
                Record::Begun { .. } => {}
                Record::Authority(issued) => inventory.authorities.push(issued),
                Record::Leaf(issued) => {
                    // A later import has found the certificate that only a database named before.
                    superseded.extend(without_file.remove(&(issued.issuer, issued.serial, issued.not_after)));
                    if issued.file.is_empty() {
                        without_file
                            .insert((issued.issuer, issued.serial, issued.not_after), inventory.leaves.len());
                    }
                    inventory.leaves.push(issued);
                }
                Record::Revoked(revoked) => {
                    inventory.revoked.insert((revoked.issuer, revoked.serial), revoked);
                }
                Record::Adopted { .. } => inventory.has_adoption = true,
                Record::Compromised { key, .. } => _ = inventory.compromised.insert(key),
                Record::List { at, issuer, number, next_update } => {
                    inventory.lists.insert(issuer, LatestList { at, number, next_update });
                    inventory.add_list_number(issuer, Some(number));
                }
                Record::Rotation { phase, .. } => inventory.phase = Some(phase),
            }
        }
        let mut positions = 0..;
        inventory.leaves.retain(|_| positions.next().is_some_and(|position| !superseded.contains(&position)));
        inventory
    }

    /// Adds a revocation. Returns false if the certificate has one already.
    pub(crate) fn add_revocation(&mut self, revoked: Revoked) -> bool {
        let before = self.revoked.len();
        self.revoked.entry((revoked.issuer, revoked.serial)).or_insert(revoked);
        self.revoked.len() > before
    }

    /// Adds a revocation from a file around the CA. Returns false if the certificate has one already.
    pub(crate) fn add_unrecorded_revocation(&mut self, revoked: Revoked) -> bool {
        self.add_revocation(revoked) && self.outside.insert((revoked.issuer, revoked.serial))
    }

    /// Returns a revocation if the ledger has it.
    pub(crate) fn recorded_revocation(&self, issuer: Sha256, serial: Serial) -> Option<&Revoked> {
        self.revocation_of(issuer, serial).filter(|_| !self.outside.contains(&(issuer, serial)))
    }

    /// Makes a revocation, if there is one, last at least until `not_after`.
    pub(crate) fn extend_revocation(&mut self, issuer: Sha256, serial: Serial, not_after: UnixTime) {
        if let Some(revoked) = self.revoked.get_mut(&(issuer, serial)) {
            revoked.not_after = revoked.not_after.max(not_after);
        }
    }

    /// Returns true if Certus has made the key of this CA.
    pub(crate) fn has_made(&self, ca: &Certificate) -> bool {
        self.authorities.iter().any(|one| one.is_creation_of(ca))
    }

    pub(crate) fn add_list_number(&mut self, issuer: Sha256, number: Option<u64>) {
        if let Some(number) = number.max(self.list_number(&issuer)) {
            self.list_numbers.insert(issuer, number);
        }
    }

    /// Returns the highest CRL number that an issuer has used.
    pub(crate) fn list_number(&self, issuer: &Sha256) -> Option<u64> {
        self.list_numbers.get(issuer).copied()
    }

    /// Checks that the ledger has all revocations, before a command passes them on.
    ///
    /// # Errors
    /// A file beside the CA has others, or cannot be read.
    pub fn check_complete(&self) -> Result<(), CaDirError> {
        self.unrecorded.clone().map_or(Ok(()), |why| Err(why.into()))
    }

    /// Checks that a certificate without a known revocation is not revoked.
    ///
    /// # Errors
    /// A file with revocations beside the CA cannot be read.
    pub fn check_decided(&self) -> Result<(), CaDirError> {
        if self.is_undecided { self.check_complete() } else { Ok(()) }
    }

    /// Returns true if each certificate of a chain is signed by the next, up to `root`, and none is revoked.
    fn leads_to(&self, chain: &[Certificate], root: &Certificate) -> bool {
        for (index, below) in chain.iter().enumerate() {
            let above = [Some(root), chain.get(index + 1)]
                .into_iter()
                .flatten()
                .find(|ca| below.verify_signed_by(ca));
            match above.filter(|above| self.revocation_of(above.key_hash(), below.serial).is_none()) {
                Some(above) if above.der == root.der => return true,
                Some(_) => {}
                None => break,
            }
        }
        false
    }

    /// Returns the revocation of the certificate with this issuer and serial number.
    pub fn revocation_of(&self, issuer: Sha256, serial: Serial) -> Option<&Revoked> {
        self.revoked.get(&(issuer, serial))
    }

    /// Returns all revocations, in no order. Some may be of certificates that the ledger does not have.
    pub fn revocations(&self) -> impl Iterator<Item = &Revoked> {
        self.revoked.values()
    }

    /// Returns the revocation of a certificate.
    pub fn revocation(&self, issued: &Issued) -> Option<&Revoked> {
        self.revocation_of(issued.issuer, issued.serial)
    }

    /// Returns the other valid certificates with the issuer and the serial number of one of `certs`. One revocation ends them all.
    pub fn sharing_serial(&self, certs: &[Issued], at: UnixTime) -> Vec<&Issued> {
        let ids: HashSet<_> = certs.iter().map(|one| (one.issuer, one.serial)).collect();
        let same =
            self.leaves.iter().chain(&self.authorities).filter(|one| ids.contains(&(one.issuer, one.serial)));
        same.filter(|one| one.not_after >= at && !certs.iter().any(|cert| cert.is_same(one))).collect()
    }

    /// Returns all revocations of certificates of one issuer, ordered by serial number.
    pub fn revocations_of(&self, issuer: &Sha256) -> Vec<Revoked> {
        let mut all: Vec<Revoked> =
            self.revoked.values().filter(|revoked| revoked.issuer == *issuer).copied().collect();
        all.sort_by_key(|revoked| revoked.serial);
        all
    }

    /// Returns the latest revocation list of an issuer.
    pub fn last_list(&self, issuer: &Sha256) -> Option<LatestList> {
        self.lists.get(issuer).copied()
    }

    /// Returns true if a peer that trusts the current root, or the previous one, accepts certificates of this
    /// key.
    pub fn is_trusted(&self, signer: &Sha256) -> bool {
        self.status_by_signer(signer) != CertStatus::Untrusted
    }

    /// Returns true if this key belongs to the current root or to an issuer below it.
    pub fn is_current(&self, signer: &Sha256) -> bool {
        self.status_by_signer(signer) == CertStatus::Current
    }

    /// Returns the status of a certificate in use by its issuer's key.
    fn status_by_signer(&self, signer: &Sha256) -> CertStatus {
        match &self.signers {
            signers if signers.present.contains(signer) || !signers.is_known => CertStatus::Current,
            signers if signers.old.contains(signer) => CertStatus::OldCa,
            _ => CertStatus::Untrusted,
        }
    }

    /// Returns the leaves in use whose CA was replaced or is being replaced.
    pub fn dependents(&self, at: UnixTime) -> impl Iterator<Item = (&Issued, CertStatus)> {
        self.statuses(at).into_iter().filter(|(_, status)| status.is_dependent())
    }

    /// Returns the leaves that are renewed together: the newest of each file that are not revoked. Those that
    /// expired long ago are left out.
    pub fn renewable(&self, at: UnixTime) -> Vec<(&Issued, CertStatus)> {
        let mut named = HashSet::new();
        let mut all = self.statuses(at);
        all.reverse();
        all.retain(|(issued, status)| {
            // A certificate that was written to standard output has no file: only its name identifies it.
            // The next certificate of an intermediate CA usually has another file.
            let newest = !issued.file.is_empty() && !issued.role.is_ca()
                || named.insert((issued.role.as_str(), issued.name.as_str()));
            let ended = issued.not_after.plus(defaults::FILES_RENEWED_AFTER_END) < at;
            newest && !ended && (status.is_in_use() || *status == CertStatus::Expired)
        });
        all.reverse();
        all
    }

    /// Returns true after two thirds of the lifetime, or if the CA that signed the certificate was replaced.
    pub fn is_due(issued: &Issued, status: CertStatus, at: UnixTime) -> bool {
        status.is_dependent() || overdue_at(issued.at, issued.not_after) <= at
    }

    /// Returns true if a cluster has adopted this CA.
    pub fn is_adopted(&self) -> bool {
        self.has_adoption || self.authorities.iter().any(|ca| ca.role == Role::Bridge && ca.file.is_empty())
    }

    /// Returns the leaves that expired too long ago to be renewed with the others.
    pub fn long_expired(&self, at: UnixTime) -> impl Iterator<Item = &Issued> {
        let is_ended = move |issued: &Issued| issued.not_after.plus(defaults::FILES_RENEWED_AFTER_END) < at;
        let expired = self.statuses(at).into_iter().filter(|(_, status)| *status == CertStatus::Expired);
        expired.map(|(issued, _)| issued).filter(move |issued| !issued.file.is_empty() && is_ended(issued))
    }

    /// Returns the last completed step of a rotation, or `None` if there is no rotation.
    pub fn phase(&self) -> Option<Phase> {
        self.phase.filter(|phase| *phase != Phase::Finished)
    }

    /// Returns all leaves with their status, in order of issue.
    pub fn statuses(&self, at: UnixTime) -> Vec<(&Issued, CertStatus)> {
        let mut seen_files = HashSet::new();
        let mut all: Vec<(&Issued, CertStatus)> = Vec::with_capacity(self.leaves.len());
        for issued in self.leaves.iter().rev() {
            // A certificate that was written to standard output cannot be replaced.
            let newest = issued.file.is_empty() || seen_files.insert(issued.file.as_str());
            let status = if self.revocation(issued).is_some() {
                CertStatus::Revoked
            } else if issued.not_after < at {
                if newest { CertStatus::Expired } else { CertStatus::Replaced }
            } else if newest && self.signers.ends.get(&issued.issuer).is_some_and(|end| *end < at) {
                CertStatus::Expired
            } else if newest {
                self.status_by_signer(&issued.issuer)
            } else {
                CertStatus::Replaced
            };
            all.push((issued, status));
        }
        all.reverse();
        all
    }
}
