//! Names the files of imported certificates. Certificates with the same role, names and name of the issuer are those of one
//! holder, and share one.

use std::collections::HashMap;
use std::path::PathBuf;

use certus_pki::{Certificate, Sha256, UnixTime};

use crate::dir::CaDir;
use crate::inventory::Inventory;
use crate::layout::IMPORTED;
use crate::ledger::Issued;

/// The length limit of a file stem. With a number and an ending, the name fits into the 255 bytes of a file
/// name.
const STEM_CHARS_MAX: usize = 56;

/// The files below `imported`.
pub(super) struct FileNames {
    dir: PathBuf,
    /// The subject of each CA. It stays when the CA gets a new key.
    issuers: HashMap<Sha256, String>,
    files: Vec<File>,
    /// The position in `files` for each holder.
    holders: HashMap<Sha256, usize>,
    /// The position in `files` for each added certificate.
    added: HashMap<usize, usize>,
    /// The number of uses of each stem, in lower case because some file systems ignore the case.
    stems: HashMap<String, usize>,
}

struct File {
    name: String,
    /// The time at which its newest certificate was issued.
    at: UnixTime,
    /// The positions of the added certificates in the history, oldest first.
    certs: Vec<usize>,
}

impl FileNames {
    /// Begins with the files of earlier imports.
    pub(super) fn new<'a>(
        dir: &CaDir,
        known: &Inventory,
        cas: impl Iterator<Item = &'a Certificate>,
    ) -> FileNames {
        let issuers = cas.map(|ca| (ca.key_hash(), ca.subject.clone())).collect();
        let (files, holders, added, stems) = Default::default();
        let mut names = FileNames { dir: dir.path().to_owned(), issuers, files, holders, added, stems };
        let mut seen = std::collections::HashSet::new();
        for issued in
            known.leaves.iter().rev().filter(|one| one.file.starts_with(IMPORTED) && seen.insert(&one.file))
        {
            let holder = names.holder(issued, known.revocation(issued).is_some());
            names.holders.entry(holder).or_insert(names.files.len());
            names.files.push(File { name: issued.file.clone(), at: issued.at, certs: Vec::new() });
            names.stems.insert(issued.file.trim_end_matches(".crt").to_lowercase(), 1);
        }
        names
    }

    /// Adds a certificate. It takes the file of its holder, unless that has a newer one. A revoked certificate
    /// replaces no valid one.
    pub(super) fn add(&mut self, position: usize, issued: &Issued, is_revoked: bool) {
        let holder = self.holder(issued, is_revoked);
        let known = self.holders.get(&holder).copied().filter(|file| self.files[*file].at <= issued.at);
        let file = known.unwrap_or_else(|| {
            let name = self.free_name(&issued.name);
            self.files.push(File { name, at: issued.at, certs: Vec::new() });
            self.files.len() - 1
        });
        self.holders.insert(holder, file);
        self.added.insert(position, file);
        self.files[file].at = issued.at;
        self.files[file].certs.push(position);
    }

    /// Returns the newest added certificate of each file.
    pub(super) fn newest(&self) -> Vec<usize> {
        self.files.iter().filter_map(|file| file.certs.last().copied()).collect()
    }

    /// Returns the file of an added certificate.
    pub(super) fn file_of(&self, position: usize) -> &str {
        &self.files[self.added[&position]].name
    }

    /// Returns all added certificates with the file of this one, oldest first.
    pub(super) fn of_holder(&self, position: usize) -> &[usize] {
        &self.files[self.added[&position]].certs
    }

    fn free_name(&mut self, name: &str) -> String {
        let safe = |c: char| if c.is_alphanumeric() || matches!(c, '.' | '-' | '@') { c } else { '_' };
        let stem: String = name.replace('*', "_wildcard").chars().map(safe).take(STEM_CHARS_MAX).collect();
        let stem = stem.trim_start_matches(['.', '-']);
        let first = format!("{IMPORTED}{}", if stem.is_empty() { "unnamed" } else { stem });
        loop {
            let uses = self.stems.entry(first.to_lowercase()).or_default();
            *uses += 1;
            let stem = if *uses == 1 { first.clone() } else { format!("{first}-{uses}") };
            let is_free = stem == first || self.stems.insert(stem.to_lowercase(), 1).is_none();
            let name = format!("{stem}.crt");
            if is_free && self.dir.join(&name).symlink_metadata().is_err() {
                return name;
            }
        }
    }

    fn holder(&self, issued: &Issued, is_revoked: bool) -> Sha256 {
        let mut names: Vec<&String> = issued.names.iter().collect();
        names.sort();
        let issuer = self.issuers.get(&issued.issuer);
        Sha256::of(
            format!("{:?}", (issuer, issued.role.as_str(), &issued.name, names, is_revoked)).as_bytes(),
        )
    }
}
