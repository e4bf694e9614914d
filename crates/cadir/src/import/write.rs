//! Writes the parts of a [`History`] that a CA directory lacks.
//!
//! A new directory is built under a hidden name, and then renamed. In an existing one the revocations come first and the
//! CAs last, so that an interrupted import has made nothing valid, and the next one completes it.

mod cas;
mod files;
mod keys;
mod report;

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use certus_pki::{Certificate, Reason, Serial, Sha256, UnixTime};

use self::files::FileNames;
use self::keys::Keys;
use super::authorities::Authority;
use super::history::{History, Id};
use super::origin::{self, Origin};
use super::{Imported, KeyState, Progress, unusable};
use crate::dir::{Access, CaDir};
use crate::disk::Disk;
use crate::error::CaDirError;
use crate::inventory::Inventory;
use crate::keys::Secrets;
use crate::layout::{IMPORTED, LEDGER, Layout, Pair};
use crate::ledger::{Issued, Record, Revoked};
use crate::other_tools::{Tool, files_in};
use crate::transaction::Transaction;

const LAYOUT: Layout = Layout::Private;
/// The number of records in a transaction without files.
const RECORDS_AT_ONCE: usize = 4096;
/// The number of files in a transaction.
const FILES_AT_ONCE: usize = 256;

/// A CA of the source that the directory has, or gets.
struct Target<'a> {
    ca: &'a Authority,
    files: Pair,
    is_new: bool,
}

/// The additions that an import makes to the directory.
struct Plan<'a> {
    targets: Vec<Target<'a>>,
    keys: Keys,
    known: Inventory,
    /// The positions of the new certificates in the history, oldest first.
    certs: Vec<usize>,
    origins: Vec<Origin>,
    /// The renewals of certificates that the source has revoked since, each with its name.
    renewals: Vec<(String, Revoked)>,
}

impl History {
    /// Returns what [`History::write`] would do.
    pub fn preview(&self, output: &Path, secrets: &Secrets, at: UnixTime) -> Result<Imported, CaDirError> {
        let dir = has_ledger(output)?
            .then(|| CaDir::at(output, Access::Read, None, Disk::default()))
            .transpose()?;
        let plan = self.plan(dir.as_ref(), secrets, at)?;
        Ok(self.report(&plan, dir.as_ref(), secrets, at))
    }

    /// Creates the CA directory `output`, or adds to it what is new. The keys get the passphrase of `secrets`.
    ///
    /// # Errors
    /// `output` has other files or another root, the revocations of a CA are unknown, or a key cannot be opened.
    pub fn write(
        &self,
        output: &Path,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
        progress: Progress<'_>,
    ) -> Result<Imported, CaDirError> {
        has_ledger(output)?;
        if output.exists() {
            return self.fill(&mut CaDir::make(output, LAYOUT)?, secrets, at, serial, progress);
        }
        let (mut dir, hidden) = open_hidden(output)?;
        let imported = self.fill(&mut dir, secrets, at, serial, progress).and_then(|imported| {
            if output.exists() {
                return Err(unusable(format!("{} was created meanwhile", output.display()))
                    .hint("import again")
                    .into());
            }
            let renamed = certus_os::files::replace::rename(&hidden, output);
            renamed.map(|()| imported).map_err(|error| CaDirError::io("make", output, error))
        });
        if imported.is_err() {
            let _ = fs::remove_dir_all(&hidden);
        }
        imported
    }

    fn fill(
        &self,
        dir: &mut CaDir,
        secrets: &Secrets,
        at: UnixTime,
        serial: &mut dyn FnMut() -> Serial,
        progress: Progress<'_>,
    ) -> Result<Imported, CaDirError> {
        let plan = self.plan(Some(dir), secrets, at)?;
        let mut imported = self.report(&plan, Some(dir), secrets, at);
        let mut revoked: Vec<_> = self.revoked.revocations().filter(|one| is_new(&plan.known, one)).collect();
        revoked.sort_by_key(|one| (one.at, one.serial));
        // The renewals come first: the next import would not see their cause as new.
        revoked.splice(..0, plan.renewals.iter().map(|(_, revoked)| revoked));
        for some in revoked.chunks(RECORDS_AT_ONCE) {
            let mut transaction = Transaction::default();
            some.iter().for_each(|one| transaction.record(Record::Revoked(**one)));
            dir.commit(transaction, at)?;
        }
        self.write_certificates(dir, &plan, at, progress)?;
        dir.commit(self.record_cas(dir, &plan, secrets, at)?, at)?;
        if plan.targets.iter().any(|target| target.is_new) && dir.has(&dir.root_files().key) {
            imported.authorities.extend(cas::replace_short_issuer(dir, secrets, at, serial)?);
        }
        Ok(imported)
    }

    fn plan(&self, dir: Option<&CaDir>, secrets: &Secrets, at: UnixTime) -> Result<Plan<'_>, CaDirError> {
        let known = dir.map(|dir| dir.records()).transpose()?.map(Inventory::of).unwrap_or_default();
        let mut keys = Keys::given(&self.cas.own, secrets)?;
        let targets = self.targets(dir, &keys)?;
        let origins = self.accepted_origins(dir, &known, at)?;
        let mut recorded: HashMap<Id, Vec<&Issued>> = HashMap::new();
        for issued in known.leaves.iter().chain(&known.authorities) {
            recorded.entry((issued.issuer, issued.serial)).or_default().push(issued);
        }
        let is_wanted = |position: &usize| {
            let cert = &self.certs[*position];
            // A certificate takes the place of a record without a file.
            let is_it = |one: &&Issued| match *position < self.items.len() {
                true => {
                    !one.file.is_empty()
                        && (one.is_same(cert) || one.role.is_ca() && one.not_after == cert.not_after)
                }
                false => one.not_after == cert.not_after,
            };
            !is_target(&targets, cert)
                && !recorded.get(&(cert.issuer, cert.serial)).is_some_and(|all| all.iter().any(is_it))
        };
        let mut certs: Vec<usize> = (0..self.certs.len()).filter(is_wanted).collect();
        certs.sort_by_key(|position| self.certs[*position].at);
        // A key that the directory lacks later was taken offline.
        let new: Vec<&Authority> = targets.iter().filter(|one| one.is_new).map(|one| one.ca).collect();
        keys.open_beside(&new, secrets)?;
        let renewals = self.revoked_renewals(&known, at);
        Ok(Plan { targets, keys, known, certs, origins, renewals })
    }

    /// Returns the revocations for what was renewed here, and revoked by the source meanwhile. A renewal has the key of its
    /// predecessor. If the key is not compromised and the source has another valid certificate for the holder, it stays.
    fn revoked_renewals(&self, known: &Inventory, at: UnixTime) -> Vec<(String, Revoked)> {
        let is_valid = |cert: &&Issued| cert.not_after >= at && self.revoked.revocation(cert).is_none();
        let holders: HashSet<&str> = self.certs.iter().filter(is_valid).map(|cert| &cert.name[..]).collect();
        let of_source: HashSet<Id> = self.certs.iter().map(|cert| (cert.issuer, cert.serial)).collect();
        let mut causes: HashMap<&str, Option<&Revoked>> = HashMap::new();
        let mut renewals = Vec::new();
        for leaf in known.leaves.iter().filter(|leaf| leaf.file.starts_with(IMPORTED)) {
            let Issued { serial, issuer, not_after, .. } = *leaf;
            if of_source.contains(&(issuer, serial)) {
                let ends_holder =
                    |one: &&Revoked| one.reason == Reason::KeyCompromise || !holders.contains(&leaf.name[..]);
                causes.insert(
                    &leaf.file,
                    self.revoked
                        .revocation(leaf)
                        .filter(|_| known.revocation(leaf).is_none())
                        .filter(ends_holder),
                );
            } else if let Some(Some(cause)) = causes.get(&leaf.file[..])
                && known.revocation(leaf).is_none()
                && not_after >= at
            {
                renewals.push((
                    leaf.name.clone(),
                    Revoked { at, serial, issuer, reason: cause.reason, not_after },
                ));
            }
        }
        renewals
    }

    /// Returns the origins of the revocations. Refuses a gap that the user has not accepted, now or at an earlier import.
    fn accepted_origins(
        &self,
        dir: Option<&CaDir>,
        known: &Inventory,
        at: UnixTime,
    ) -> Result<Vec<Origin>, CaDirError> {
        let earlier = dir.map(CaDir::origins).transpose()?.unwrap_or_default();
        // The source may have signed an issuer that was made here.
        let made_here = self.cas.own.iter().map(|ca| &ca.certificate).filter(|ca| known.has_made(ca));
        let made_here: Vec<Sha256> = made_here.map(Certificate::key_hash).collect();
        let origins = self.origins(at).into_iter().filter(|one| !made_here.contains(&one.key_hash));
        let origins: Vec<Origin> = origins.collect();
        let open: Vec<&Origin> = origins.iter().filter(|one| one.has_new_gap(&earlier)).collect();
        if !open.is_empty() && !self.source.accepts_unknown {
            return Err(origin::unknown_error(&open, self.source.tool == Tool::Vault).into());
        }
        Ok(origins)
    }

    /// Returns the root, and the CAs below it that have a key or a history. Other CAs are imported like leaves.
    fn targets<'a>(&'a self, dir: Option<&CaDir>, given: &Keys) -> Result<Vec<Target<'a>>, CaDirError> {
        let dir = dir.filter(|dir| dir.has_root());
        let file_of = |ca: &Certificate| {
            let has_it = |files: &Pair| {
                dir.and_then(|dir| dir.first_in(&files.cert))
                    .is_some_and(|known| known.public_key == ca.public_key)
            };
            dir.into_iter().flat_map(CaDir::cas).find(has_it)
        };
        if let Some(dir) = dir.filter(|_| file_of(self.root()).is_none()) {
            let described = |root: &Certificate| format!("{}, key {}", root.subject, root.key_hash().short());
            let why = unusable(format!("{} has another CA", dir.path().display()));
            let why = why.compared(described(&dir.root()?), described(self.root()));
            return Err(why.hint("name a new directory with --output-dir").into());
        }
        let signers =
            self.certs.iter().map(|cert| cert.issuer).chain(self.revoked.revocations().map(|one| one.issuer));
        let listing = self.lists.iter().map(|(ca, _)| self.cas.own[*ca].certificate.key_hash());
        let active: HashSet<Sha256> =
            signers.chain(listing).chain(self.source.issuers.iter().map(Certificate::key_hash)).collect();
        let is_used = |ca: &&Authority| {
            let key = ca.certificate.key_hash();
            !ca.keys.is_empty() || given.has(&key) || active.contains(&key)
        };
        let mut issuers: Vec<&Authority> = self.cas.own[1..].iter().filter(is_used).collect();
        // The last issuer with a key signs.
        issuers.sort_by_key(|ca| (ca.certificate.not_before, ca.above.len()));
        let numbers = dir.map_or(1, CaDir::next_issuer_number)..;
        let layout = dir.map_or(LAYOUT, CaDir::layout);
        let mut free = dir
            .is_none()
            .then(|| layout.root())
            .into_iter()
            .chain(numbers.map(|number| layout.issuer(number)));
        let target = |ca: &'a Authority| {
            let known = file_of(&ca.certificate);
            Some(Target { ca, is_new: known.is_none(), files: known.or_else(|| free.next())? })
        };
        Ok(std::iter::once(&self.cas.own[0]).chain(issuers).filter_map(target).collect())
    }

    /// Records the new certificates. The newest of each holder gets its file, like one that was renewed here.
    fn write_certificates(
        &self,
        dir: &mut CaDir,
        plan: &Plan<'_>,
        at: UnixTime,
        progress: Progress<'_>,
    ) -> Result<(), CaDirError> {
        let mut names = FileNames::new(dir, &plan.known, self.cas.own.iter().map(|ca| &ca.certificate));
        let has_file = |position: &&usize| **position < self.items.len();
        // Valid certificates get the names without a number.
        for is_revoked in [false, true] {
            for position in plan.certs.iter().filter(has_file) {
                if self.revoked.revocation(&self.certs[*position]).is_some() == is_revoked {
                    names.add(*position, &self.certs[*position], is_revoked);
                }
            }
        }
        // In the order of the source, so that a file with many certificates is read once.
        let mut newest = names.newest();
        newest.sort_unstable();
        let mut read: Option<(usize, Vec<Certificate>)> = None;
        for (done, some) in newest.chunks(FILES_AT_ONCE).enumerate() {
            progress("writing certificates", done * FILES_AT_ONCE, newest.len());
            let mut transaction = Transaction::default();
            for position in some {
                let cert = &self.certs[*position];
                let item = self.items[*position];
                read.take_if(|(known, _)| *known != item);
                let (_, all) =
                    read.get_or_insert_with(|| (item, self.source.items[item].read().certificates));
                let ca = self.cas.own.iter().find(|ca| ca.certificate.key_hash() == cert.issuer);
                let text = ca.and_then(|ca| chain_of(all, cert, ca)).ok_or_else(|| {
                    unusable("the source has changed during the import")
                        .hint("stop the other tool, and import again")
                })?;
                transaction.public(dir.file(names.file_of(*position)), &text);
                let of_holder = names.of_holder(*position).iter().map(|position| &self.certs[*position]);
                let file = names.file_of(*position);
                of_holder.for_each(|one| {
                    transaction.record(Record::Leaf(Issued { file: file.to_owned(), ..one.clone() }))
                });
            }
            dir.commit(transaction, at)?;
        }
        let without_file: Vec<&usize> = plan.certs.iter().filter(|position| !has_file(position)).collect();
        for (done, some) in without_file.chunks(RECORDS_AT_ONCE).enumerate() {
            progress("writing records", done * RECORDS_AT_ONCE, without_file.len());
            let mut transaction = Transaction::default();
            some.iter().for_each(|position| transaction.record(Record::Leaf(self.certs[**position].clone())));
            dir.commit(transaction, at)?;
        }
        Ok(())
    }
}

/// Returns true if the directory lacks a revocation, or keeps it for less time than a certificate with its serial is valid.
fn is_new(known: &Inventory, revoked: &Revoked) -> bool {
    known
        .revocation_of(revoked.issuer, revoked.serial)
        .is_none_or(|known| known.not_after < revoked.not_after)
}

/// Returns true if a certificate becomes a CA of the directory.
fn is_target(targets: &[Target<'_>], cert: &Issued) -> bool {
    targets.iter().map(|one| one.ca).any(|ca| {
        (ca.issuer, ca.certificate.serial, ca.certificate.not_after)
            == (cert.issuer, cert.serial, cert.not_after)
            && cert.role.is_ca()
    })
}

fn key_state(is_encrypted: bool) -> KeyState {
    if is_encrypted { KeyState::Encrypted } else { KeyState::Present }
}

/// Returns the text of a certificate's file: the certificate, which is one of `all`, and its issuers without the root.
fn chain_of(all: &[Certificate], cert: &Issued, ca: &Authority) -> Option<String> {
    let mut same =
        all.iter().filter(|one| one.serial == cert.serial && Issued::of(one, cert.issuer).is_same(cert));
    let (leaf, signer) = same.find_map(|one| Some((one, ca.signer_of(one)?)))?;
    let issuers = std::iter::once(signer).chain(&ca.above).filter(|_| ca.issuer != cert.issuer);
    Some(std::iter::once(leaf).chain(issuers).map(Certificate::to_pem).collect())
}

/// Returns true if `output` has a ledger, and false if it is missing or empty.
fn has_ledger(output: &Path) -> Result<bool, CaDirError> {
    if output.join(LEDGER).exists() {
        return Ok(true);
    }
    let files = match files_in(output) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        files => files.map_err(|error| CaDirError::io("read", output, error))?,
    };
    // The root of an empty volume has this directory.
    let Some(file) = files.iter().find(|file| !file.ends_with("lost+found")) else { return Ok(false) };
    let why = unusable(format!("{} is not empty, and no CA directory of Certus", output.display()));
    Err(why.fact("it has", file.display()).hint("name a new directory with --output-dir").into())
}

/// Opens the directory in which a new one is built, and clears what an interrupted import has left there.
fn open_hidden(output: &Path) -> Result<(CaDir, PathBuf), CaDirError> {
    let whole = std::path::absolute(output).map_err(|error| CaDirError::io("find", output, error))?;
    let name = whole.file_name().unwrap_or_default().to_string_lossy();
    let hidden = whole.with_file_name(format!(".{name}.importing"));
    loop {
        // This waits for another import into the same directory.
        let dir = CaDir::make(&hidden, LAYOUT)?;
        if dir.file(LEDGER).metadata().is_ok_and(|ledger| ledger.len() == 0) {
            return Ok((dir, hidden));
        }
        fs::remove_dir_all(&hidden).map_err(|error| CaDirError::io("remove", &hidden, error))?;
    }
}
