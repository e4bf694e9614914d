//! The certificate that each listener served last. It stands in while a new source has none yet (I9).
//!
//! A restart finds it by a record of where its files are. No key is copied.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_os::files::data_file::{read, write_if_changed};
use certus_pki::KeyPolicy;
use certus_runtime::ownership::Ownership;
use certus_sources::{FilePaths, FileSource, Material, MaterialSpec, Needs, Pem, Source, Watch, check_own};
use certus_tls::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;
use zeroize::Zeroizing;

use crate::credentials::material::files_of;
use crate::spec::{ListenerSpec, Transport};

/// The record in the data directory.
const RECORD: &str = "served.json";

/// A listener, or the node itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    name: String,
    address: String,
}

impl User {
    pub(crate) fn listener(spec: &ListenerSpec) -> User {
        let protocol = if spec.transport == Transport::Quic { "udp" } else { "tcp" };
        let address = format!("{protocol} {}", spec.address);
        User { name: spec.name.clone(), address }
    }

    /// Returns the node itself, which uses the certificate in the configuration's top-level `tls`.
    pub(crate) fn node() -> User {
        User { name: String::new(), address: "node".to_owned() }
    }

    /// Returns the entry of this user in an earlier configuration: that with its address, or else with its
    /// name.
    fn find<T>(&self, entries: Vec<(User, T)>) -> Option<T> {
        // Port 0 is a different port each time.
        let has_address = |other: &User| other.address == self.address && !self.address.ends_with(":0");
        let has_name = |other: &User| other.name == self.name && !self.name.is_empty();
        let matches = entries.into_iter().map(|(user, entry)| ((has_address(&user), has_name(&user)), entry));
        matches.filter(|(rank, _)| rank.0 || rank.1).max_by_key(|(rank, _)| *rank).map(|(_, entry)| entry)
    }
}

/// The location of a certificate and its key.
#[derive(Clone)]
pub(crate) enum Origin {
    /// The cluster issued it to the node.
    Cluster,
    /// In the configuration's text, so a restart with another configuration does not find it.
    Inline,
    /// In files, also those of an ACME keeper.
    Files { cert: PathBuf, key: PathBuf },
    /// In one file with the roots of the Vault CA that `authority` identifies.
    Vault { file: PathBuf, authority: String },
}

impl Origin {
    /// Returns the origin of the certificate that `spec` names, and `source` reads.
    pub(crate) fn of(spec: &MaterialSpec, source: &Watch) -> Origin {
        match (&spec.cert, &spec.key, source.file()) {
            (Some(Pem::File(cert)), Some(Pem::File(key)), _) => {
                Origin::Files { cert: cert.clone(), key: key.clone() }
            }
            (Some(Pem::Vault(vault)), _, Some(file)) => {
                Origin::Vault { file: file.to_owned(), authority: vault.authority() }
            }
            _ => Origin::Inline,
        }
    }

    /// Encodes the origin. Paths in the data directory are relative to it, so that the directory can be
    /// moved.
    fn to_json(&self, data_dir: &Path) -> Option<Value> {
        let path = |path: &Path| {
            let path = path.strip_prefix(data_dir).map(Path::to_owned).or_else(|_| std::path::absolute(path));
            path.ok()?.to_str().map(str::to_owned)
        };
        Some(match self {
            Origin::Cluster => json!({ "cluster": true }),
            Origin::Inline => return None,
            Origin::Files { cert, key } => json!({ "cert": path(cert)?, "key": path(key)? }),
            Origin::Vault { file, authority } => json!({ "vault": path(file)?, "authority": authority }),
        })
    }

    fn from_json(value: &Value, data_dir: &Path) -> Option<Origin> {
        let path = |field: &str| Some(data_dir.join(value[field].as_str()?));
        if let Some(authority) = value["authority"].as_str() {
            return Some(Origin::Vault { file: path("vault")?, authority: authority.to_owned() });
        }
        if value["cluster"] == true {
            return Some(Origin::Cluster);
        }
        Some(Origin::Files { cert: path("cert")?, key: path("key")? })
    }
}

/// A certificate that is served, or was served last.
#[derive(Clone)]
pub(crate) struct LastGood {
    origin: Origin,
    /// None for the cluster's certificate, which the node's own credentials have.
    material: Option<watch::Receiver<Arc<Material>>>,
}

/// The certificate in force of some credentials. It changes when a successor replaces a stand-in.
pub(crate) type InForce = Arc<Mutex<Option<LastGood>>>;

/// A certificate that serves until its successor exists.
pub struct StandIn {
    pub(crate) last_good: LastGood,
    /// None for the cluster's certificate, if no roots are configured.
    pub(crate) source: Option<Arc<Watch>>,
}

impl StandIn {
    /// Returns true if `keys` allows the stand-in's key, as it must allow the successor's.
    pub(crate) fn has_key_of(&self, keys: KeyPolicy) -> bool {
        let material = self.source.as_ref().map(|source| source.current());
        let pair = material.as_ref().and_then(|material| material.pair());
        pair.is_none_or(|pair| check_own(keys, pair.leaf()).is_ok())
    }
}

impl LastGood {
    pub(crate) fn of(origin: Origin, source: &Watch) -> LastGood {
        LastGood { origin, material: Some(source.material()) }
    }

    pub(crate) fn of_cluster() -> LastGood {
        LastGood { origin: Origin::Cluster, material: None }
    }

    pub(crate) fn is_of_cluster(&self) -> bool {
        matches!(self.origin, Origin::Cluster)
    }

    /// Returns what `user` served when the last process with this data directory ended, if it is still
    /// usable.
    pub(crate) async fn stored(data_dir: &Path, user: &User, clock: &Clock) -> Option<LastGood> {
        let last_good = LastGood::read(user.find(recorded(data_dir))?, clock).await;
        if last_good.is_none() {
            tracing::warn!(name = user.name, record = %data_dir.join(RECORD).display(),
                "the last good certificate has expired, or its files cannot be read");
        }
        last_good
    }
    /// Reads a certificate from its origin.
    pub(crate) async fn read(origin: Origin, clock: &Clock) -> Option<LastGood> {
        let paths = match &origin {
            Origin::Cluster => return Some(LastGood::of_cluster()),
            Origin::Inline => return None,
            Origin::Files { cert, key } => FilePaths::separate(cert, key, None::<PathBuf>),
            Origin::Vault { file, .. } => FilePaths::bundle(file),
        };
        let source = Source::from(FileSource::new(paths, Needs::IDENTITY).ok()?);
        Some(LastGood::of(
            origin,
            &source.start(certus_sources::OwnKeys::default(), clock.clone()).await.ok()?,
        ))
    }

    /// Combines this certificate with the roots that the new configuration names in `ca`. None if it has
    /// expired.
    ///
    /// If Vault is to provide the roots, only a certificate of the same CA can stand in, with its roots.
    /// Otherwise callers would be verified by roots that the configuration does not name. The revocations
    /// that were stored with it stay in force.
    pub(crate) async fn stand_in(self, ca: Option<&Pem>, clock: &Clock) -> Option<StandIn> {
        let material = self.material.as_ref().map(|material| material.borrow().clone());
        let mut spec = MaterialSpec::default();
        if let Some(material) = &material {
            let pair = material.pair()?;
            let chain = pair.certificates().iter().map(|certificate| certificate.to_pem()).collect();
            spec.cert = Some(Pem::Text(Zeroizing::new(chain)));
            spec.key = Some(Pem::Text(pair.key().to_pem().ok()?));
        }
        let mut revocations = Vec::new();
        spec.ca = match (ca, &self.origin) {
            (Some(Pem::Vault(vault)), Origin::Vault { authority: earlier, file })
                if *earlier == vault.authority() =>
            {
                revocations = certus_sources::vault::revocations_beside(file).ok()?;
                let roots = material.iter().flat_map(|material| material.roots());
                let roots: String =
                    roots.map(|root| certus_pki::pem::encode("CERTIFICATE", root.der())).collect();
                Some(Pem::Text(Zeroizing::new(roots)))
            }
            (Some(Pem::Vault(_)), _) => return None,
            (ca, _) => ca.cloned(),
        };
        let source = match spec.is_empty() {
            true => None,
            false => {
                let source = Source::from(files_of(&spec).ok()?.with_revocations(revocations));
                Some(Arc::new(source.start(certus_sources::OwnKeys::default(), clock.clone()).await.ok()?))
            }
        };
        Some(StandIn { last_good: self, source })
    }
}

/// Returns the entries of the record. A damaged record has none.
fn recorded(data_dir: &Path) -> Vec<(User, Origin)> {
    let bytes = read(&data_dir.join(RECORD)).ok().flatten().unwrap_or_default();
    let record: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let entry = |value: &Value| {
        let text = |field: &str| value[field].as_str().map(str::to_owned);
        let user = User { name: text("name")?, address: text("address")? };
        Some((user, Origin::from_json(value, data_dir)?))
    };
    record["served"].as_array().into_iter().flatten().filter_map(entry).collect()
}

/// The certificates that the listeners of a node serve. Clones share them.
#[derive(Clone)]
pub struct Served {
    data_dir: PathBuf,
    ownership: Ownership,
    /// None before the first configuration is in force.
    users: Arc<Mutex<Option<Users>>>,
}

type Users = Vec<(User, InForce)>;

impl Served {
    pub(crate) fn new(data_dir: &Path, ownership: Ownership) -> Served {
        Served { data_dir: data_dir.to_owned(), ownership, users: Arc::default() }
    }

    /// Returns what `user` serves under the configuration in force, or served under that of the last process.
    pub(crate) async fn last_good(&self, user: &User, clock: &Clock) -> Option<LastGood> {
        let users = self.users.lock().clone();
        match users {
            Some(users) => user.find(users)?.lock().clone(),
            None => LastGood::stored(&self.data_dir, user, clock).await,
        }
    }

    /// Records the users of a configuration that is in force.
    pub(crate) fn set(&self, users: Vec<(User, InForce)>) {
        *self.users.lock() = Some(users);
        self.store();
    }

    /// Writes the record, after a certificate in force has got another origin.
    pub(crate) fn store(&self) {
        let users = self.users.lock();
        let Some(users) = &*users else { return };
        let entry = |(user, in_force): &(User, InForce)| {
            let origin = in_force.lock().as_ref().map(|last_good| last_good.origin.clone());
            // A user without a certificate keeps its entry: the files may be back at the next start.
            let origin = origin.or_else(|| user.find(recorded(&self.data_dir)))?;
            let mut value = origin.to_json(&self.data_dir)?;
            value["name"] = json!(user.name);
            value["address"] = json!(user.address);
            Some(value)
        };
        let served = users.iter().filter_map(entry).collect::<Vec<_>>();
        let path = self.data_dir.join(RECORD);
        if served.is_empty() && !path.exists() {
            return;
        }
        let text = json!({ "served": served }).to_string();
        if let Some(Err(error)) = self.ownership.write(|| write_if_changed(&path, text.as_bytes())) {
            tracing::warn!(%error, "cannot record which certificates the listeners serve");
        }
    }
}
