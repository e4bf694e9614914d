//! Assigns each row of an OpenSSL database to the key that signed its certificate.
//!
//! A row names no issuer, and several keys may share a database. If the certificate of a row is missing, the row
//! counts for every key that may have signed it.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;

use certus_pki::{Certificate, Serial, UnixTime};

use super::History;
use super::keepers::{Keeper, Keepers};
use crate::error::CaDirError;
use crate::import::unusable;
use crate::index::IndexRow;
use crate::layout::Role;
use crate::ledger::{Issued, Revoked};
use crate::other_tools::{index_in, last_list_number};

impl History {
    pub(super) fn read_databases(&mut self, now: UnixTime) -> Result<(), CaDirError> {
        let mut undecided = Vec::new();
        let mut revoked = HashSet::new();
        for (path, configured) in self.source.found.indexes.clone() {
            let rows = index_in(&path)?;
            let signers: Vec<BTreeSet<Keeper>> = rows.iter().map(|row| self.signers_of(row)).collect();
            let keepers = self.keepers_of(&path, &configured, &signers);
            self.note_keepers(&path, &keepers);
            self.note_foreign_keepers(&path, &keepers, &rows);
            revoked.extend(
                rows.iter()
                    .filter(|row| row.revoked.is_some())
                    .map(|row| (row.serial, row.not_after, row.name.clone())),
            );
            let mut without_file = Vec::new();
            for (row, mut signers) in rows.into_iter().zip(signers) {
                if signers.iter().any(|signer| keepers.sure.contains(signer)) {
                    signers.retain(|signer| keepers.sure.contains(signer));
                }
                match signers.is_empty() {
                    true => without_file.push(row),
                    false => self.add_row(&row, signers, now),
                }
            }
            undecided.push((keepers, without_file));
        }
        // The rows of databases with one CA come first: they show which serial numbers that CA has used.
        undecided.sort_by_key(|(keepers, _)| keepers.sure.len() + keepers.possible.len());
        for (keepers, rows) in undecided {
            rows.iter().for_each(|row| self.add_row(row, self.candidates(row, &keepers), now));
        }
        self.source.found.archives.clone().iter().for_each(|path| self.read_archive(path, &revoked, now));
        Ok(())
    }

    /// Adds the revocations of an earlier version of a database, unless they are `known`. The database may have been restored.
    fn read_archive(&mut self, path: &Path, known: &HashSet<(Serial, UnixTime, String)>, now: UnixTime) {
        let Ok(rows) = index_in(path) else {
            return self.left_out.push(format!("{}: a damaged copy of a database", path.display()));
        };
        let id = |row: &IndexRow| (row.serial, row.not_after, row.name.clone());
        let is_lost = |row: &IndexRow| row.revoked.is_some() && !known.contains(&id(row));
        if !rows.iter().any(is_lost) {
            return;
        }
        let signers: Vec<BTreeSet<Keeper>> = rows.iter().map(|row| self.signers_of(row)).collect();
        let keepers = self.keepers_of(path, &[], &signers);
        self.note_foreign_keepers(path, &keepers, &rows);
        for (row, signers) in rows.iter().zip(signers).filter(|(row, _)| is_lost(row)) {
            self.only_in_copies
                .extend((row.not_after >= now).then(|| format!("{} in {}", row.name, path.display())));
            self.add_row(row, if signers.is_empty() { self.candidates(row, &keepers) } else { signers }, now);
        }
    }

    /// Records whose database this is.
    fn note_keepers(&mut self, path: &Path, keepers: &Keepers) {
        for keeper in &keepers.sure {
            if let Keeper::Own(position) = keeper {
                let key = self.cas.own[*position].certificate.key_hash();
                self.revoked.add_list_number(key, last_list_number(path));
                self.databases.entry(key).or_default().insert(path.display().to_string());
            }
        }
    }

    /// Records that a database has rows of other roots, or that nothing shows its CA.
    fn note_foreign_keepers(&mut self, path: &Path, keepers: &Keepers, rows: &[IndexRow]) {
        let all = || keepers.sure.iter().chain(&keepers.possible);
        if all().next().is_none() && !rows.is_empty() {
            let why = unusable(format!("nothing shows which CA keeps {}", path.display()));
            self.stray_databases.push(why.hint("add --certs with a certificate that it names"));
        } else if all().any(|keeper| !matches!(keeper, Keeper::Own(_))) {
            self.left_out.push(format!("{}: the rows of CAs that do not lead to this root", path.display()));
        }
    }

    fn add_row(&mut self, row: &IndexRow, signers: BTreeSet<Keeper>, now: UnixTime) {
        let IndexRow { serial, not_after, revoked, ref name } = *row;
        if revoked.is_some() && not_after >= now {
            signers.iter().for_each(|signer| self.note_missing(signer));
        }
        let cas: Vec<&Certificate> =
            signers.iter().filter_map(|signer| self.certificate_of(signer)).collect();
        // `CA.pl` records the root itself.
        if revoked.is_none()
            && cas.iter().any(|ca| {
                (ca.serial, ca.not_after, ca.common_name()) == (serial, not_after, name) && *ca == self.root()
            })
        {
            return;
        }
        let is_it = |position: &usize| self.certs[*position].not_after == not_after;
        let mut records: Vec<_> = cas
            .iter()
            .map(|ca| {
                (
                    ca.key_hash(),
                    ca.not_before,
                    self.with_id((ca.key_hash(), serial)).filter(is_it).collect::<Vec<_>>(),
                )
            })
            .collect();
        // The first one counts.
        records.sort_by_key(|(issuer, _, known)| {
            (known.is_empty(), self.with_id((*issuer, serial)).next().is_none())
        });
        for (number, (issuer, not_before, known)) in records.into_iter().enumerate() {
            if number > 0 && self.with_id((issuer, serial)).next().is_none() {
                self.copies.insert((issuer, serial));
            }
            self.with_row.insert((issuer, serial));
            for position in &known {
                self.without_row.remove(position);
            }
            if known.is_empty() {
                let at = not_before.min(not_after);
                let (name, names, file) = (name.clone(), Vec::new(), String::new());
                self.push(Issued {
                    at,
                    serial,
                    issuer,
                    role: Role::Agent,
                    not_after,
                    name,
                    names,
                    file,
                    key: None,
                });
            }
            if let Some((at, reason)) = revoked {
                self.add_revocation(Revoked { at, serial, issuer, reason, not_after });
            }
        }
    }
}
