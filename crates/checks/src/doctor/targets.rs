//! What `certus doctor` examines: data directories, a configuration, identities, managers' addresses.
//!
//! Only reads; creates and locks nothing.

use std::path::{Path, PathBuf};

use certus_cli::args::{Doctor, GlobalOptions};
use certus_client::files::{self, IdentityDir, StoredInfo};
use certus_client::home::Home;
use certus_config::{Config, Overrides};
use certus_pki::{ClusterName, Diagnostic, UnixTime};
use certus_runtime::clock::system_clock;

/// What there is to examine.
pub struct Targets {
    pub(super) now: UnixTime,
    /// `None` if HOME is not set.
    pub(super) home: Option<PathBuf>,
    /// The data directories of this machine's daemons; they may not exist.
    pub(super) data_dirs: Vec<PathBuf>,
    pub(super) config: Option<Config>,
    /// The identities of this user and of the daemons, each with its directory.
    pub(super) identities: Vec<(PathBuf, Result<StoredInfo, Diagnostic>)>,
    /// The known addresses of the cluster's managers.
    pub(super) addresses: Vec<String>,
    /// Whether the command line names them.
    pub(super) are_named: bool,
}

/// The roles with a default data directory in the user's home.
const ROLES: [&str; 3] = ["manager", "worker", "agent"];

impl Targets {
    /// Collects what exists.
    ///
    /// # Errors
    /// The given configuration is invalid.
    pub fn of(home: Option<&Home>, global: &GlobalOptions, asked: &Doctor) -> Result<Targets, Diagnostic> {
        let config =
            asked.config.as_ref().map(|file| Config::read(file, Overrides::default())).transpose()?;
        let given = asked.data_dir.clone().or_else(|| config.as_ref()?.data_dir.clone());
        let data_dirs = match given {
            Some(dir) => vec![dir],
            None => {
                let of_roles = home.into_iter().flat_map(|home| ROLES.map(|role| home.data_dir(role)));
                of_roles.filter(|dir| dir.exists()).collect()
            }
        };
        let dirs = data_dirs.iter().flat_map(|dir| files::identities(dir));
        let dirs: Vec<IdentityDir> = dirs.chain(home.map(Home::identity_dir)).collect();
        let identities: Vec<_> = dirs.iter().filter_map(stored).collect();
        let mut targets = Targets {
            now: system_clock()(),
            home: home.map(|home| home.path().to_owned()),
            data_dirs,
            config,
            identities,
            addresses: global.manager.clone(),
            are_named: !global.manager.is_empty(),
        };
        if targets.addresses.is_empty() {
            targets.addresses = targets.known_addresses(home, &dirs);
        }
        Ok(targets)
    }

    /// Returns the identity for calls to managers. A daemon's identity selects the cluster; this user's
    /// identity is preferred if it belongs to the same cluster, because it may have more permissions.
    pub(super) fn caller(&self) -> Option<&StoredInfo> {
        let cluster = &self.usable().next()?.identity.cluster;
        self.usable().filter(|one| one.identity.cluster == *cluster && one.key.is_some()).last()
    }

    /// Returns the identities that could be read, also those with a locked key.
    pub(super) fn usable(&self) -> impl Iterator<Item = &StoredInfo> {
        self.identities.iter().filter_map(|(_, stored)| stored.as_ref().ok())
    }

    /// Returns all known addresses, without duplicates.
    fn known_addresses(&self, home: Option<&Home>, dirs: &[IdentityDir]) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        let cluster = self.usable().next().map(|one| one.identity.cluster.clone());
        let known = |cluster: &ClusterName| home?.known(cluster).ok().flatten();
        if let Some(known) = cluster.as_ref().and_then(known) {
            all.extend(known.managers.into_iter().chain(known.learned));
        }
        all.extend(self.config.iter().flat_map(|config| config.managers.clone()));
        all.extend(self.data_dirs.iter().flat_map(|dir| files::managers(dir)));
        all.extend(dirs.iter().flat_map(|dir| dir.managers().unwrap_or_default()));
        all.extend(self.data_dirs.iter().filter_map(|dir| own_address(dir)));
        let mut seen = std::collections::BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        all
    }
}

fn stored(dir: &IdentityDir) -> Option<(PathBuf, Result<StoredInfo, Diagnostic>)> {
    let stored = dir.look().map_err(Diagnostic::from).transpose()?;
    Some((dir.path().to_owned(), stored))
}

/// Returns the address at which this machine reaches the manager of this directory.
fn own_address(data_dir: &Path) -> Option<String> {
    let mut address = certus_server::listen_address(data_dir)?;
    if address.ip().is_unspecified() {
        address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    Some(address.to_string())
}
