//! The keys that a backup does not contain: an offline root's, and those in PKCS#11 tokens.

use certus_ca::{IssuerPurpose, IssuerState};
use certus_pki::UnixTime;
use certus_raft::storage::StateView;
use certus_server_core::keys::ManagerDir;
use certus_server_core::keys::signing_root::{former_root, signing_root};
use serde::{Deserialize, Serialize};

use super::BackupError;

/// A key that the manager of a backup uses, and that the backup does not contain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbsentKey {
    /// The CA that it belongs to.
    pub of: KeyOf,
    /// SHA-256 of the public key.
    pub key_hash: String,
    /// Its PKCS#11 URI; `None` for the file of an offline root.
    pub uri: Option<String>,
}

/// The kinds of CA that a manager signs with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyOf {
    /// The root that signs issuers.
    Root,
    /// An issuer for nodes.
    NodesIssuer,
    /// An issuer for services.
    ServicesIssuer,
    /// A replaced root or a retiring issuer, which still signs its CRL.
    Former,
}

/// Returns the absent keys, beginning with the root's.
pub(super) fn list(dir: &ManagerDir, view: &StateView, now: UnixTime) -> Result<Vec<AbsentKey>, BackupError> {
    let Some((cluster, root)) = signing_root(view).map_err(BackupError::Store)? else {
        return Ok(Vec::new());
    };
    let former = former_root(view).map_err(BackupError::Store)?;
    let mut absent = Vec::new();
    for (of, root) in [(KeyOf::Root, root)].into_iter().chain(former.map(|root| (KeyOf::Former, root))) {
        let uri = dir.root_uri(view, &cluster.name, &root).map_err(BackupError::Store)?;
        if root.is_offline() || uri.is_some() {
            absent.push(AbsentKey { of, key_hash: root.key_hash.to_string(), uri });
        }
    }
    let issuers = certus_ca::all_issuers(view, now).map_err(BackupError::Store)?;
    for issuer in issuers.iter().filter(|issuer| issuer.state.is_trusted()) {
        let key = dir.issuer_key(issuer.purpose, &cluster.name, &issuer.key_hash).ok();
        let Some(uri) = key.and_then(|key| key.location()) else { continue };
        let of = match issuer.purpose {
            _ if issuer.state != IssuerState::Signing => KeyOf::Former,
            IssuerPurpose::Nodes => KeyOf::NodesIssuer,
            IssuerPurpose::Services => KeyOf::ServicesIssuer,
        };
        absent.push(AbsentKey { of, key_hash: issuer.key_hash.to_string(), uri: Some(uri.to_string()) });
    }
    Ok(absent)
}
