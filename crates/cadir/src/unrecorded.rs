//! The guard for a CA of another tool that is used without an import: finds revocations that the ledger lacks, as an
//! import would.
//!
//! They count like the ledger's revocations. Commands that publish all revocations refuse to run, because more
//! may exist elsewhere.

use std::path::Path;

use certus_pki::diagnostic::in_shell;
use certus_pki::{Certificate, Crl, Diagnostic, Explain, Reason, Sha256, UnixTime, error_code};

use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::import::origin::{GapKind, ORIGINS, Origin};
use crate::import::{History, Source};
use crate::inventory::Inventory;
use crate::layout::{ALL_LISTS, LEDGER, Layout};
use crate::ledger::Revoked;
use crate::other_tools::{
    Found, REVOKED_FILES, Scope, Tool, files_in, has_used_openssl, home_of, is_list_of, number_of,
    revocations_in,
};
use crate::read::read_lists;

impl CaDir {
    /// Adds the revocations and CRL numbers in the files around the CA.
    pub(crate) fn add_unrecorded(&self, inventory: &mut Inventory) -> Result<(), CaDirError> {
        // The other tool knows no root that was made here.
        let root = self.first_in(&self.layout().old_root().cert).map_or_else(|| self.root(), Ok)?;
        let cas: Vec<Certificate> =
            self.cas().iter().filter_map(|files| self.first_in(&files.cert)).collect();
        let home = home_of(self.path());
        let found = self.search(inventory, &root);
        let has_records = !found.indexes.is_empty()
            || !found.lost_indexes.is_empty()
            || has_used_openssl(home)
            || !self.other_homes.is_empty()
            || !found.databases.is_empty() && matches!(found.tool(), Tool::StepCa | Tool::Cfssl);
        let lists = self.read_lists_around(inventory, &found);
        let has_other_list = lists.iter().any(|(_, list)| !cas.iter().any(|ca| list.names(ca)));
        if has_records || has_other_list && found.scope == Scope::Tree {
            // The guard has no clock. Every certificate counts as valid.
            let now = root.not_before;
            match History::gather(Source::around(root.clone(), found, lists.clone()), now, &mut |_, _, _| {})
            {
                Ok(history) => self.add_history(inventory, &history, &cas, now),
                Err(error) => self.note_undecided(inventory, home, &error),
            }
        }
        for (file, list) in &lists {
            if add_list(inventory, &cas, list) > 0 {
                inventory.unrecorded.get_or_insert(self.unrecorded_error("has").fact("file", file));
            }
        }
        let moved = home.join(REVOKED_FILES);
        if add_moved(inventory, &root, &moved) > 0 {
            inventory.unrecorded.get_or_insert(self.unrecorded_error("has").fact("file", moved.display()));
        }
        Ok(())
    }

    /// Checks that the ledger has all revocations below the root, also those of intermediates in directories of their own.
    /// Returns the CAs whose revocations are unknown without a sign that they have any.
    ///
    /// # Errors
    /// Those of [`Inventory::check_complete`], or an intermediate of another tool has other or unknown revocations.
    pub fn check_whole_tree(&self, inventory: &Inventory, now: UnixTime) -> Result<Vec<String>, CaDirError> {
        inventory.check_complete()?;
        let root = self.root()?;
        let found = self.search(inventory, &root);
        // Earlier versions have imported without a record of origins.
        let is_ours = found.scope == Scope::Near
            || self.layout() == Layout::Private && self.has(LEDGER) && found.tool() == Tool::Files;
        if is_ours {
            return self.unknown_cas(inventory, now);
        }
        let lists = found
            .lists
            .iter()
            .flat_map(|file| with_origin(file, read_lists(file).unwrap_or_default()))
            .collect();
        let history = History::gather(Source::around(root.clone(), found, lists), now, &mut |_, _, _| {})?;
        if history
            .revoked
            .revocations()
            .any(|one| inventory.recorded_revocation(one.issuer, one.serial).is_none())
        {
            return Err(self.unrecorded_error("has").fact("revoked by", "an intermediate CA").into());
        }
        if let Some(stray) = history.stray_databases.first() {
            return Err(self.unrecorded_error("may have").fact("because", &stray.message).into());
        }
        let (of_root, below): (Vec<Origin>, _) = history
            .origins(now)
            .into_iter()
            .filter(|one| one.gap.is_some())
            .partition(|one| one.key_hash == root.key_hash());
        match below.first() {
            Some(origin) => Err(self.gap_error(origin).into()),
            None => Ok(of_root.into_iter().map(|origin| origin.subject).collect()),
        }
    }

    /// Checks that new CRLs have the entries of the `lists` in `file`, which they replace.
    ///
    /// # Errors
    /// A CA of this directory has signed one with a revocation that the ledger lacks.
    pub fn check_replaces(&self, file: &Path, lists: &[Crl]) -> Result<(), CaDirError> {
        let mut inventory = self.inventory()?;
        let cas: Vec<Certificate> =
            self.cas().iter().filter_map(|files| self.first_in(&files.cert)).collect();
        if lists.iter().all(|list| add_list(&mut inventory, &cas, list) == 0) {
            return Ok(());
        }
        let file = in_shell(&file.to_string_lossy());
        let hint =
            format!("certus ca import DIR --crl {file} --output-dir NEW imports them; then use --ca NEW");
        Err(self.unrecorded_error("has").fact("file", file).hint(hint).into())
    }

    /// Returns the CAs with a gap that the user has accepted, and the intermediates that keep their records elsewhere.
    fn unknown_cas(&self, inventory: &Inventory, now: UnixTime) -> Result<Vec<String>, CaDirError> {
        let origins = self.origins()?;
        let cas: Vec<Sha256> = self
            .cas()
            .iter()
            .filter_map(|files| self.first_in(&files.cert))
            .map(|ca| ca.key_hash())
            .collect();
        let is_known = |ca: &Certificate| {
            cas.contains(&ca.key_hash()) || origins.iter().any(|one| one.key_hash == ca.key_hash())
        };
        let elsewhere = inventory.leaves.iter().filter(|one| {
            one.role.is_ca()
                && one.not_after >= now
                && inventory.revocation(one).is_none()
                && !self.first_in(&one.file).is_some_and(|ca| is_known(&ca))
        });
        let accepted = origins.iter().filter(|one| one.gap.is_some()).map(|one| one.subject.clone());
        Ok(accepted.chain(elsewhere.map(|one| one.name.clone())).collect())
    }

    fn search(&self, inventory: &Inventory, root: &Certificate) -> Found {
        let mut found = Found::default();
        if inventory.has_made(root) || self.has(ORIGINS) {
            found.scope = Scope::Near;
        }
        let home = home_of(self.path());
        found.search(home);
        // A CA that was replaced may have been put into a directory below its database.
        let above = home.parent().filter(|above| {
            found.scope == Scope::Tree && found.indexes.is_empty() && has_used_openssl(above)
        });
        above.iter().for_each(|above| found.search(above));
        found.search(self.path());
        self.other_homes.iter().for_each(|home| found.search(home));
        found
    }

    /// Reads the CRLs. One that cannot be read leaves the inventory undecided, if it is where the CA keeps its own.
    fn read_lists_around(&self, inventory: &mut Inventory, found: &Found) -> Vec<(String, Crl)> {
        let home = home_of(self.path());
        let near = [self.path(), home, &home.join("crl")].map(|dir| dir.canonicalize().ok());
        let mut lists = Vec::new();
        for file in &found.lists {
            match read_lists(file) {
                Ok(read) => lists.extend(with_origin(file, read)),
                // The next CRL replaces one that was signed here, and the ledger has its entries.
                Err(_)
                    if self.is_own_list(inventory, file)
                        || !near.contains(&file.parent().map(Path::to_owned)) => {}
                Err(error) => self.note_undecided(inventory, file, &error),
            }
        }
        lists
    }

    /// Adds what the other tool's databases say. `cas` are the CAs whose lists this directory signs.
    fn add_history(&self, inventory: &mut Inventory, history: &History, cas: &[Certificate], now: UnixTime) {
        let is_own = |key: Sha256| cas.iter().any(|ca| ca.key_hash() == key);
        let origins = history.origins(now);
        for revoked in history.revoked.revocations() {
            if inventory.add_unrecorded_revocation(*revoked)
                && is_own(revoked.issuer)
                && inventory.unrecorded.is_none()
            {
                let from =
                    origins.iter().filter(|one| one.key_hash == revoked.issuer).flat_map(|one| &one.from);
                inventory.unrecorded =
                    Some(from.fold(self.unrecorded_error("has"), |why, file| why.fact("file", file)));
            }
        }
        for ca in cas {
            inventory.add_list_number(ca.key_hash(), history.revoked.list_number(&ca.key_hash()));
        }
        let is_open = |one: &&Origin| {
            is_own(one.key_hash) && one.gap.as_ref().is_some_and(|gap| gap.kind != GapKind::NoRecord)
        };
        if let Some(origin) = origins.iter().find(is_open) {
            // The databases of other tools are never read, so only that of OpenSSL is missed.
            let is_lost = origin.gap.as_ref().is_some_and(|gap| gap.kind == GapKind::MissingDatabase);
            inventory.is_undecided |= is_lost && !matches!(history.tool(), Tool::StepCa | Tool::Cfssl);
            inventory.unrecorded.get_or_insert(self.gap_error(origin));
        }
    }

    fn note_undecided(&self, inventory: &mut Inventory, file: &Path, error: &CaDirError) {
        inventory.is_undecided = true;
        let why = self.unrecorded_error("may have").fact("file", file.display());
        inventory.unrecorded.get_or_insert(why.fact("because", error.explain().message));
    }

    fn gap_error(&self, origin: &Origin) -> Diagnostic {
        let why = self.unrecorded_error("may have").fact("CA", &origin.subject);
        origin.gap.iter().fold(why, |why, gap| why.fact("because", &gap.why))
    }

    fn unrecorded_error(&self, verb: &str) -> Diagnostic {
        let message = format!("this CA {verb} revoked certificates that its ledger does not know");
        let source = in_shell(&home_of(self.path()).to_string_lossy());
        Diagnostic::new(error_code::UNRECORDED_REVOCATIONS, message)
            .hint(format!("certus ca import {source} --output-dir DIR imports them; then use --ca DIR"))
    }

    fn is_own_list(&self, inventory: &Inventory, file: &Path) -> bool {
        let is_it = |own: &str| self.file(own).canonicalize().ok() == file.canonicalize().ok();
        self.latest_crls(inventory).iter().any(|list| is_it(&list.file) || is_it(ALL_LISTS))
    }
}

fn with_origin(file: &Path, lists: Vec<Crl>) -> impl Iterator<Item = (String, Crl)> {
    lists.into_iter().map(|list| (file.display().to_string(), list))
}

/// Returns how many of the certificates that easy-rsa has moved away were not known as revoked. Their names are their serials.
fn add_moved(inventory: &mut Inventory, ca: &Certificate, dir: &Path) -> usize {
    let files = files_in(dir).unwrap_or_default();
    let serials = files.iter().filter_map(|file| file.file_stem()?.to_str()?.parse().ok());
    let (at, issuer, reason, not_after) = (ca.not_before, ca.key_hash(), Reason::Unspecified, ca.not_after);
    serials
        .filter(|&serial| {
            inventory.add_unrecorded_revocation(Revoked { at, serial, issuer, reason, not_after })
        })
        .count()
}

/// Adds the revocations of a CRL, and returns how many were new. A list of another CA has none.
fn add_list(inventory: &mut Inventory, cas: &[Certificate], list: &Crl) -> usize {
    let Some(ca) = cas.iter().find(|ca| is_list_of(list, ca)) else { return 0 };
    inventory.add_list_number(ca.key_hash(), number_of(list));
    revocations_in(list, ca).filter(|revoked| inventory.add_unrecorded_revocation(*revoked)).count()
}
