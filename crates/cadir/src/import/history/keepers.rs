//! Decides which CAs write to an OpenSSL database, and which of them may have signed a row.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use certus_pki::{Certificate, UnixTime};

use super::History;
use crate::import::authorities::{Authority, keys_beside};
use crate::index::IndexRow;
use crate::other_tools::{DATABASE_DIRS, home_of};

/// A CA that writes to a database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Keeper {
    /// The CA at this position below the root.
    Own(usize),
    /// The CA at this position among those of other roots.
    Other(usize),
    /// The CA with this name, whose certificate is not in the source.
    Missing(String),
}

/// A certificate that no CA below the root has signed.
pub(super) struct Foreign {
    pub(super) not_after: UnixTime,
    pub(super) name: String,
    pub(super) keeper: Keeper,
}

/// The CAs that may write to a database.
#[derive(Default)]
pub(super) struct Keepers {
    /// Those whose certificates it names, or whose database it is by its place or by a configuration.
    pub(super) sure: BTreeSet<Keeper>,
    /// The others beside it, and those with the name of a sure one.
    pub(super) possible: BTreeSet<Keeper>,
}

impl History {
    /// Returns the CAs that have signed a certificate with the serial number, the expiry and the name of a row.
    pub(super) fn signers_of(&self, row: &IndexRow) -> BTreeSet<Keeper> {
        let own =
            self.positions.get(&row.serial).into_iter().flatten().filter(|one| **one < self.items.len());
        let own = own.map(|position| &self.certs[*position]);
        let own = own.filter(|cert| (cert.not_after, &cert.name) == (row.not_after, &row.name)).filter_map(
            |cert| {
                self.cas.own.iter().position(|ca| ca.certificate.key_hash() == cert.issuer).map(Keeper::Own)
            },
        );
        let foreign = self.foreign.get(&row.serial).into_iter().flatten();
        let foreign = foreign.filter(|cert| (cert.not_after, &cert.name) == (row.not_after, &row.name));
        own.chain(foreign.map(|cert| cert.keeper.clone())).collect()
    }

    /// Returns the certificate of a CA below the root.
    pub(super) fn certificate_of(&self, keeper: &Keeper) -> Option<&Certificate> {
        let Keeper::Own(position) = keeper else { return None };
        Some(&self.cas.own[*position].certificate)
    }

    fn authorities(&self) -> impl Iterator<Item = (Keeper, &Authority)> {
        let own = self.cas.own.iter().enumerate().map(|(position, ca)| (Keeper::Own(position), ca));
        own.chain(self.cas.others.iter().enumerate().map(|(position, ca)| (Keeper::Other(position), ca)))
    }

    pub(super) fn keepers_of(
        &self,
        path: &Path,
        configured: &[PathBuf],
        signers: &[BTreeSet<Keeper>],
    ) -> Keepers {
        let those = |is_meant: &dyn Fn(&Keeper, &Authority) -> bool| -> BTreeSet<Keeper> {
            self.authorities().filter(|(keeper, ca)| is_meant(keeper, ca)).map(|(keeper, _)| keeper).collect()
        };
        let names_of = |keepers: &BTreeSet<Keeper>| -> BTreeSet<&str> {
            let known = self.authorities().filter(|(keeper, _)| keepers.contains(keeper));
            known.map(|(_, ca)| &ca.certificate.subject[..]).collect()
        };
        let beside = those(&|_, ca| ca.files.iter().any(|file| is_beside(file, path)));
        let with_key = those(&|_, ca| {
            ca.files.iter().any(|file| is_beside(file, path) && !keys_beside(file).is_empty())
        });
        let mut sure = those(&|_, ca| ca.files.iter().any(|file| configured.contains(file)));
        sure.extend(signers.iter().filter(|signers| signers.len() == 1).flatten().cloned());
        let mut near = if with_key.is_empty() && sure.is_empty() { beside } else { with_key };
        if sure.is_empty() && names_of(&near).len() == 1 {
            sure = std::mem::take(&mut near);
        }
        if sure.is_empty() && near.is_empty() && self.items.is_empty() && self.authorities().count() == 1 {
            sure.insert(Keeper::Own(0));
        }
        // A CA that gets a new key keeps its name and its database.
        let names = names_of(&sure);
        let same_name = those(&|_, ca| {
            names.contains(&ca.certificate.subject[..])
                || sure.contains(&Keeper::Missing(ca.certificate.subject.clone()))
        });
        let is_near = |file: &PathBuf| {
            is_beside(file, path) || configured.iter().any(|ca| ca.parent() == file.parent())
        };
        sure.extend(same_name.intersection(&those(&|_, ca| ca.files.iter().any(is_near))).cloned());
        let possible = near.union(&same_name).filter(|keeper| !sure.contains(keeper)).cloned().collect();
        Keepers { sure, possible }
    }

    /// Returns the CAs that may have signed the missing certificate of a row.
    ///
    /// A CA that has given the serial number to another certificate is none of them, if another one remains. Between the keys of
    /// one CA that are sure to use the database, this decides nothing.
    pub(super) fn candidates(&self, row: &IndexRow, keepers: &Keepers) -> BTreeSet<Keeper> {
        let own = |keeper: &Keeper| self.certificate_of(keeper);
        let has_another = |keeper: &Keeper| {
            let mut used =
                own(keeper).into_iter().flat_map(|ca| self.with_id((ca.key_hash(), row.serial))).peekable();
            used.peek().is_some() && used.all(|position| self.certs[position].not_after != row.not_after)
        };
        let all = || keepers.sure.iter().chain(&keepers.possible);
        let free: Vec<&Keeper> = all().filter(|keeper| !has_another(keeper)).collect();
        let name = |keeper: &Keeper| own(keeper).map(|ca| &ca.subject);
        let stays = |keeper: &&Keeper| match keepers.sure.contains(keeper) {
            // A CA that only may use the database does not replace a sure one.
            true => {
                free.iter().filter(|free| keepers.sure.contains(free)).all(|free| name(free) == name(keeper))
                    || free.contains(keeper)
            }
            false => free.contains(keeper) || keepers.sure.is_empty() && free.is_empty(),
        };
        all().filter(stays).cloned().collect()
    }
}

/// Returns true if a database is in the home of the CA with this certificate file, or in its directory for databases.
fn is_beside(certificate: &Path, database: &Path) -> bool {
    let Some((home, dir)) = certificate.parent().map(home_of).zip(database.parent()) else { return false };
    dir == home || dir.parent() == Some(home) && DATABASE_DIRS.iter().any(|name| dir.ends_with(name))
}
