//! The backups in a directory that several clusters and managers may share: their names, and which ones belong together.
//!
//! A name is `certus-TIME-ID-CLUSTER-MANAGER.backup`. Older managers name a backup `certus-TIME.backup`. Such a name
//! does not say whose backup it is, so the file is never removed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use aws_lc_rs::hmac;
use certus_pki::{Passphrase, SpiffeId, UnixTime};
use certus_server_core::keys::sealing::SealingKey;

use super::{Backup, BackupError, read};

const PREFIX: &str = "certus-";
const SUFFIX: &str = ".backup";
/// The hexadecimal digits of a cluster's id. It only has to differ among the clusters of one directory.
const ID_DIGITS: usize = 8;

/// Returns the id of the cluster with this key, which a restore keeps. A drill's backups are not those of its cluster.
pub(super) fn cluster_id(cluster_key: &SealingKey, is_drill: bool) -> String {
    let purpose = if is_drill { "certus backup name of a drill" } else { "certus backup name" };
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, cluster_key.reveal()), purpose.as_bytes());
    hex(tag.as_ref())
}

/// Returns the name of a backup that is made at `time`. Names sort by time.
pub(super) fn name_of(backup: &Backup, time: UnixTime) -> String {
    let manager = backup.manager.parse::<SpiffeId>().ok();
    let origin = backup.cluster_id.as_ref().zip(manager);
    let origin = origin.map(|(id, manager)| format!("{id}-{}-{}", manager.cluster, manager.id));
    Name { time, origin }.format()
}

/// Returns a name for a backup whose origin is not known yet. The timers of two managers may fire in one second.
pub(super) fn provisional_name(time: UnixTime) -> Result<String, BackupError> {
    let mut random = [0; ID_DIGITS / 2];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| BackupError::NoRandomness)?;
    Ok(Name { time, origin: Some(format!("{}-unfinished", hex(&random))) }.format())
}

/// Returns true if this module makes such a name.
pub(super) fn is_name(name: &str) -> bool {
    Name::parse(name).is_some()
}

/// Removes the oldest backups of the cluster and manager of `new` until `keep` remain, `new` among them. Returns them.
///
/// # Errors
/// The directory cannot be read, or a file cannot be removed.
pub fn remove_old(directory: &Path, new: &Path, keep: usize) -> Result<Vec<PathBuf>, BackupError> {
    let Some(new) = new.file_name().and_then(|name| Name::parse(name.to_str()?)) else {
        return Ok(Vec::new());
    };
    let remove = |name: Name| {
        let path = directory.join(name.format());
        std::fs::remove_file(&path)
            .map_err(|error| BackupError::io("remove the old backup", &path, error))?;
        Ok(path)
    };
    surplus(names(directory)?, &new, keep).into_iter().map(remove).collect()
}

/// Returns the newest backup in `directory`, if it has one.
///
/// # Errors
/// The directory cannot be read, or has backups of several clusters.
pub fn newest_in(directory: &Path, passphrase: &Passphrase) -> Result<Option<PathBuf>, BackupError> {
    let names = names(directory)?;
    let mut ids = BTreeSet::new();
    // The newest backup of each id, and each one without an id.
    let samples: Vec<&Name> =
        names.iter().rev().filter(|name| name.cluster_id().is_none_or(|id| ids.insert(id))).collect();
    let path = |name: &Name| directory.join(name.format());
    let mut distinct = samples.clone();
    if ids.len() > 1 {
        distinct.retain(|name| name.origin.is_some());
    } else if samples.len() > 1 {
        // Only the manifest names the cluster of a backup without an id.
        let mut clusters = BTreeSet::new();
        distinct.retain(|name| {
            read::cluster_of(&path(name), passphrase).is_ok_and(|cluster| clusters.insert(cluster))
        });
    }
    if distinct.len() > 1 {
        let newest = distinct.into_iter().map(Name::format).collect();
        return Err(BackupError::SeveralClusters { path: directory.to_owned(), newest });
    }
    Ok(names.last().map(path))
}

/// The parts of a backup's name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    time: UnixTime,
    /// `ID-CLUSTER-MANAGER`.
    origin: Option<String>,
}

impl Name {
    fn parse(text: &str) -> Option<Name> {
        let (time, rest) = text.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.split_once('Z')?;
        let (day, time) = time.split_once('T')?;
        let time = format!("{day}T{}Z", time.replace('-', ":")).parse().ok()?;
        let name = Name { time, origin: rest.strip_prefix('-').map(str::to_owned) };
        (name.format() == text && name.origin.is_some() == name.cluster_id().is_some()).then_some(name)
    }

    fn format(&self) -> String {
        let origin = self.origin.as_ref().map(|origin| format!("-{origin}")).unwrap_or_default();
        format!("{PREFIX}{}{origin}{SUFFIX}", self.time.to_string().replace(':', "-"))
    }

    fn cluster_id(&self) -> Option<&str> {
        let (id, _) = self.origin.as_ref()?.split_once('-')?;
        (id.len() == ID_DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(id)
    }
}

/// Returns the names of the backups in `directory`, oldest first.
fn names(directory: &Path) -> Result<Vec<Name>, BackupError> {
    let entries = std::fs::read_dir(directory).map_err(|error| BackupError::io("read", directory, error))?;
    let mut names: Vec<Name> =
        entries.flatten().filter_map(|entry| Name::parse(entry.file_name().to_str()?)).collect();
    names.sort_unstable();
    Ok(names)
}

/// Returns those of the sorted `names` that must go so that `keep` backups of the origin of `new` remain.
fn surplus(mut names: Vec<Name>, new: &Name, keep: usize) -> Vec<Name> {
    // The new backup need not have the latest name: a clock may have been ahead.
    names.retain(|name| name.origin.is_some() && name.origin == new.origin && name != new);
    names.truncate((names.len() + 1).saturating_sub(keep));
    names
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().take(ID_DIGITS / 2).map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_backups_of_the_same_cluster_and_manager_are_surplus() {
        let new = Name::parse("certus-2027-01-05T02-00-00Z-3f09ac12-prod-m1.backup").unwrap();
        for (other, is_removed) in [
            ("certus-2027-01-04T02-00-00Z-3f09ac12-prod-m1.backup", true),
            ("certus-2999-01-04T02-00-00Z-3f09ac12-prod-m1.backup", true),
            ("certus-2027-01-05T02-00-00Z-3f09ac12-prod-m1.backup", false),
            ("certus-2027-01-04T02-00-00Z-3f09ac12-prod-m2.backup", false),
            ("certus-2027-01-04T02-00-00Z-3f09ac12-prod-m1-upgrade.backup", false),
            ("certus-2027-01-04T02-00-00Z-77777777-prod-m1.backup", false),
            ("certus-2027-01-04T02-00-00Z.backup", false),
            ("certus-2027-01-04.backup", false),
        ] {
            let removed = surplus(Vec::from_iter(Name::parse(other)), &new, 1);
            assert_eq!(!removed.is_empty(), is_removed, "{other}");
        }
        let [older, newer] =
            ["4", "5"].map(|day| Name::parse(&format!("certus-2027-01-0{day}T02-00-00Z.backup")).unwrap());
        assert_eq!(surplus(vec![older], &newer, 1), []);
        assert!(!is_name("certus-2027-01-04T02-00-00Z-before-upgrade.backup"));
    }
}
