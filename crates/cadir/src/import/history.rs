//! The issuance and revocation history of a source's CAs: the union of certificates, databases and CRLs.

mod databases;
mod keepers;
mod origins;
mod summary;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;

use certus_pki::{Certificate, Crl, Diagnostic, Reason, Serial, Sha256, UnixTime};

use self::keepers::{Foreign, Keeper};
use super::authorities::{Authorities, is_below};
use super::source::{Item, Source};
use super::{NAMED_MAX, Progress, unusable};
use crate::dir::bad_line;
use crate::error::CaDirError;
use crate::inventory::Inventory;
use crate::layout::Role;
use crate::ledger::{self, Issued, Record, Revoked};
use crate::other_tools::{REVOKED_FILES, Tool, is_list_of, number_of, revocations_in};
use crate::read::read_large;

/// The id of a certificate on a CRL: the hash of its issuer's key, and its serial number. Certificates of other tools
/// may share one.
pub(super) type Id = (Sha256, Serial);

/// The history of a CA. It holds the DER of CA certificates only, so that a large history fits into memory.
pub struct History {
    pub(super) source: Source,
    pub(super) cas: Authorities,
    /// The certificates, also those of intermediates.
    pub(super) certs: Vec<Issued>,
    /// The positions in `certs` by serial number.
    positions: HashMap<Serial, Vec<usize>>,
    /// The source item of each certificate, parallel to the beginning of `certs`. The remaining certificates
    /// are only in a database.
    pub(super) items: Vec<usize>,
    /// The revocations, and the highest CRL numbers.
    pub(crate) revoked: Inventory,
    /// The CRLs, each with the position of its CA.
    pub(super) lists: Vec<(usize, Crl)>,
    /// The certificates that no CA below the root has signed, by serial number.
    foreign: HashMap<Serial, Vec<Foreign>>,
    /// The positions of the certificates that OpenSSL has stored by their serial numbers, and that no row names.
    without_row: BTreeSet<usize>,
    /// The ids that a row names.
    with_row: HashSet<Id>,
    /// The second and further records of rows that may belong to several CAs.
    pub(super) copies: HashSet<Id>,
    /// The databases and ledgers of each CA.
    databases: HashMap<Sha256, BTreeSet<String>>,
    /// The origin of each CRL, parallel to `lists`.
    list_origins: Vec<String>,
    /// The names of CAs that have revoked valid certificates, and whose own certificates are missing.
    missing_cas: BTreeSet<String>,
    /// The valid certificates that only an earlier version of a database has as revoked, each with that file.
    only_in_copies: Vec<String>,
    /// The errors for databases that belong to no known CA.
    pub(crate) stray_databases: Vec<Diagnostic>,
    /// The same for CRLs.
    stray_lists: Vec<Diagnostic>,
    left_out: Vec<String>,
}

impl History {
    /// Reads a source, and verifies every signature.
    ///
    /// # Errors
    /// There is not exactly one root, a database is damaged, or a database or a CRL is of an unknown CA.
    pub fn read(source: Source, now: UnixTime, progress: Progress<'_>) -> Result<History, CaDirError> {
        let history = History::gather(source, now, progress)?;
        match history.stray_databases.iter().chain(&history.stray_lists).next() {
            Some(why) => Err(why.clone().into()),
            None => Ok(history),
        }
    }

    /// Reads a source that may have files of unknown CAs.
    pub(crate) fn gather(
        mut source: Source,
        now: UnixTime,
        progress: Progress<'_>,
    ) -> Result<History, CaDirError> {
        let cas = Authorities::find(&mut source, progress)?;
        let mut history = History {
            source,
            cas,
            certs: Vec::new(),
            positions: HashMap::new(),
            items: Vec::new(),
            revoked: Inventory::default(),
            lists: Vec::new(),
            foreign: HashMap::new(),
            without_row: BTreeSet::new(),
            with_row: HashSet::new(),
            copies: HashSet::new(),
            databases: HashMap::new(),
            list_origins: Vec::new(),
            missing_cas: BTreeSet::new(),
            only_in_copies: Vec::new(),
            stray_databases: Vec::new(),
            stray_lists: Vec::new(),
            left_out: Vec::new(),
        };
        let undated = history.read_certificates(now, progress);
        // Databases first: they have reasons and expiries, which CRLs may lack.
        history.read_databases(now)?;
        for ledger in history.source.found.ledgers.clone() {
            history.read_ledger(&ledger)?;
        }
        for (origin, list) in std::mem::take(&mut history.source.lists) {
            history.read_list(origin, list);
        }
        undated.into_iter().for_each(|revoked| history.add_revocation(revoked));
        history.extend_shared_revocations();
        history.note_repeated_entries();
        let revoked = &history.revoked;
        history
            .cas
            .prefer(|issuer, ca| ca.not_after >= now && revoked.revocation_of(issuer, ca.serial).is_none());
        let databases = history.source.found.databases.iter();
        history
            .left_out
            .extend(databases.map(|path| format!("{}: only databases of OpenSSL are read", path.display())));
        Ok(history)
    }

    /// Returns the root.
    pub fn root(&self) -> &Certificate {
        &self.cas.own[0].certificate
    }

    /// Returns the tool that has made the CA.
    pub(crate) fn tool(&self) -> Tool {
        self.source.tool
    }

    /// Returns the positions of the certificates with this id.
    fn with_id(&self, (issuer, serial): Id) -> impl Iterator<Item = usize> {
        let positions = self.positions.get(&serial).into_iter().flatten().copied();
        positions.filter(move |position| self.certs[*position].issuer == issuer)
    }

    fn push(&mut self, issued: Issued) -> usize {
        self.positions.entry(issued.serial).or_default().push(self.certs.len());
        self.certs.push(issued);
        self.certs.len() - 1
    }

    /// Adds a revocation. It lasts as long as the longest one with its id.
    fn add_revocation(&mut self, revoked: Revoked) {
        self.revoked.add_revocation(revoked);
        self.revoked.extend_revocation(revoked.issuer, revoked.serial, revoked.not_after);
    }

    /// Counts a revocation once if the list of another CA repeats it, as Vault does for a deleted issuer.
    fn note_repeated_entries(&mut self) {
        let has_cert = |one: &&Revoked| self.with_id((one.issuer, one.serial)).next().is_some();
        let (known, others): (Vec<&Revoked>, Vec<&Revoked>) = self.revoked.revocations().partition(has_cert);
        let known: HashSet<_> = known.iter().map(|one| (one.serial, one.at)).collect();
        let repeated = others.iter().filter(|one| known.contains(&(one.serial, one.at)));
        self.copies.extend(repeated.map(|one| (one.issuer, one.serial)).collect::<Vec<_>>());
    }

    /// Makes each revocation last until all certificates with its id have expired.
    fn extend_shared_revocations(&mut self) {
        for cert in &self.certs {
            self.revoked.extend_revocation(cert.issuer, cert.serial, cert.not_after);
        }
    }

    /// Returns the revocations that come with certificates, and have no reason.
    fn read_certificates(&mut self, now: UnixTime, progress: Progress<'_>) -> Vec<Revoked> {
        let mut revocations = Vec::new();
        let mut problems = Vec::new();
        let mut foreign = HashSet::new();
        for position in 0..self.source.items.len() {
            progress("verifying certificates", position, self.source.items.len());
            let item = &self.source.items[position];
            let objects = item.read();
            problems.extend(objects.problem);
            let revoked = match item {
                Item::Sent { revoked, .. } => *revoked,
                // easy-rsa moves the file there. Its database has the true time, unless it was restored from a copy.
                Item::File(path) => path.parent().filter(|dir| dir.ends_with(REVOKED_FILES)).map(|_| now),
            };
            let stored_as = item.path().and_then(serial_in_name);
            for certificate in objects.certificates {
                let Some(signer) = self.cas.signer_of(&certificate) else {
                    match self.add_foreign(&certificate, revoked.is_some() && certificate.not_after >= now) {
                        None => problems
                            .push(format!("{}: its signature has an old algorithm", certificate.subject)),
                        Some(()) => foreign.extend([certificate.fingerprint()]),
                    }
                    continue;
                };
                let issued = Issued::of(&certificate, self.cas.own[signer].certificate.key_hash());
                let Issued { serial, issuer, not_after, .. } = issued;
                let reason = Reason::Unspecified;
                revocations.extend(revoked.map(|at| Revoked { at, serial, issuer, reason, not_after }));
                if issued.role == Role::Root {
                    continue;
                }
                let known = self.with_id((issuer, serial)).find(|known| self.certs[*known].is_same(&issued));
                let known = known.unwrap_or_else(|| {
                    self.items.push(position);
                    self.push(issued)
                });
                self.without_row.extend((stored_as == Some(serial)).then_some(known));
            }
        }
        let skipped = self.source.found.skipped.iter();
        problems
            .extend(skipped.map(|dir| {
                format!("{}: a directory that was not searched; --certs reads it", dir.display())
            }));
        problems.sort();
        problems.dedup();
        let more = problems.len().saturating_sub(NAMED_MAX);
        self.left_out.extend(problems.into_iter().take(NAMED_MAX));
        self.left_out.extend((more > 0).then(|| format!("{more} more that cannot be read")));
        self.left_out
            .extend((!foreign.is_empty()).then(|| format!("certificates of other CAs: {}", foreign.len())));
        revocations
    }

    /// Records a certificate that no CA below the root has signed, so that its row is not taken for theirs. Returns `None`
    /// if one of them may have signed it with an algorithm that is not verified.
    fn add_foreign(&mut self, certificate: &Certificate, is_withdrawn: bool) -> Option<()> {
        let has_name = |ca: &Certificate| ca.subject_der == certificate.issuer_der;
        let algorithm = certificate.details().map(|details| details.signature_algorithm.to_lowercase());
        let is_old =
            algorithm.is_ok_and(|name| ["sha1", "sha224", "md5", "pss"].iter().any(|old| name.contains(old)));
        let other = self.cas.others.iter().position(|ca| is_below(certificate, &ca.certificate));
        let keeper = match other {
            Some(other) => Keeper::Other(other),
            None if is_old && self.cas.own.iter().any(|ca| has_name(&ca.certificate)) => return None,
            None => Keeper::Missing(certificate.issuer.clone()),
        };
        if is_withdrawn {
            self.note_missing(&keeper);
        }
        let Issued { not_after, name, .. } = Issued::of(certificate, certificate.key_hash());
        self.foreign.entry(certificate.serial).or_default().push(Foreign { not_after, name, keeper });
        Some(())
    }

    /// Records that a CA has revoked a valid certificate, if its own certificate is missing.
    fn note_missing(&mut self, keeper: &Keeper) {
        // One with the root's name is an earlier root.
        if let Keeper::Missing(ca) = keeper
            && *ca != self.root().subject
        {
            self.missing_cas.insert(ca.clone());
        }
    }

    /// Reads the ledger that Certus has kept for this CA in the other tool's directory.
    fn read_ledger(&mut self, path: &Path) -> Result<(), CaDirError> {
        let bytes = read_large(path)?;
        let keys: HashSet<Sha256> = self.cas.own.iter().map(|ca| ca.certificate.key_hash()).collect();
        for (line, record) in ledger::records(&String::from_utf8_lossy(&bytes)) {
            match record.map_err(|bad| bad_line(bad, path, line))? {
                Record::Authority(issued) => {
                    let is_made = |ca: &&Certificate| issued.is_creation_of(ca);
                    for ca in self.cas.own.iter().map(|ca| &ca.certificate).filter(is_made) {
                        self.databases.entry(ca.key_hash()).or_default().insert(path.display().to_string());
                    }
                }
                Record::Leaf(issued) if keys.contains(&issued.issuer) => {
                    let is_it = |known: &usize| self.certs[*known].not_after == issued.not_after;
                    let known = self.with_id((issued.issuer, issued.serial)).find(is_it);
                    match known {
                        // notBefore is backdated, so the certificate could seem older than its predecessor.
                        Some(position) => self.certs[position].at = issued.at,
                        None => _ = self.push(Issued { file: String::new(), ..issued }),
                    }
                }
                Record::Revoked(revoked) if keys.contains(&revoked.issuer) => self.add_revocation(revoked),
                Record::List { issuer, number, .. } => self.revoked.add_list_number(issuer, Some(number)),
                _ => {}
            }
        }
        Ok(())
    }

    fn read_list(&mut self, origin: String, list: Crl) {
        // An old algorithm is not verified, so such a list may be of any key with that name.
        let is_of = |position: &usize| self.cas.own[*position].certificates().any(|ca| is_list_of(&list, ca));
        let positions: Vec<usize> = (0..self.cas.own.len()).filter(is_of).collect();
        if positions.is_empty() {
            return self.note_stray_list(&origin, &list);
        }
        if list.number.is_some() && number_of(&list).is_none() {
            self.left_out.push(format!("{origin}: its CRL number, which is too large to be continued"));
        }
        // OpenSSL lists all rows of a database, also those that an earlier key of the CA has signed.
        let same_name = self.cas.own.iter().filter(|ca| ca.certificate.subject_der == list.issuer.der());
        let same_name: Vec<Sha256> = same_name.map(|ca| ca.certificate.key_hash()).collect();
        for position in positions {
            let ca = self.cas.own[position].certificate.clone();
            self.revoked.add_list_number(ca.key_hash(), number_of(&list));
            revocations_in(&list, &ca).for_each(|entry| self.add_entry(entry, &same_name));
            self.lists.push((position, list.clone()));
            self.list_origins.push(origin.clone());
        }
    }

    /// Adds the entry of a CRL. If the key that signed the list has no certificate with this serial number, it may be of one of
    /// the other `keys` with the same name, unless a row says what became of theirs.
    fn add_entry(&mut self, entry: Revoked, keys: &[Sha256]) {
        let serial = entry.serial;
        let end_at =
            |key: Sha256| self.with_id((key, serial)).map(|position| self.certs[position].not_after).max();
        let is_own = end_at(entry.issuer).is_some();
        let others = keys.iter().copied().filter(|key| *key != entry.issuer && !is_own);
        let is_revoked = |key: &Sha256| self.revoked.revocation_of(*key, serial).is_some();
        let others = others.filter(|key| is_revoked(key) || !self.with_row.contains(&(*key, serial)));
        let mut signers: Vec<_> = [entry.issuer]
            .into_iter()
            .chain(others)
            .map(|key| (key, end_at(key), is_revoked(&key)))
            .collect();
        // The first one counts.
        signers.sort_by_key(|(_, end, is_revoked)| (!is_revoked, end.is_none()));
        for (number, (issuer, end, is_revoked)) in signers.into_iter().enumerate() {
            if !is_revoked {
                self.copies.extend((number > 0).then_some((issuer, serial)));
                self.add_revocation(Revoked { issuer, not_after: end.unwrap_or(entry.not_after), ..entry });
            }
        }
    }

    fn note_stray_list(&mut self, origin: &str, list: &Crl) {
        // The user has chosen one of several roots.
        let is_of_other = self.cas.others.iter().any(|ca| is_list_of(list, &ca.certificate));
        if self.source.root.is_some() && is_of_other {
            return self.left_out.push(format!("{origin}: the CRL of {}, below another root", list.issuer));
        }
        let why = unusable("a CRL is not signed by this CA")
            .fact("list", origin)
            .compared(format!("a signature of {}, or of a CA below it", self.root().subject), &list.issuer);
        self.stray_lists.push(why.hint(match is_of_other {
            true => "its CA is below another root: name this one with --root FILE to leave that CRL out",
            false => "move the file away; or, if an intermediate CA has signed it, add that with --certs",
        }));
    }

    /// Returns true unless the record with this id repeats a row that is counted at another CA.
    pub(super) fn is_counted(&self, issuer: Sha256, serial: Serial) -> bool {
        !self.copies.contains(&(issuer, serial))
    }
}

/// Returns the serial number in the name of a file, as OpenSSL and easy-rsa store each certificate of their databases.
fn serial_in_name(file: &Path) -> Option<Serial> {
    file.extension().filter(|ending| *ending == "pem").and(file.file_stem())?.to_str()?.parse().ok()
}
