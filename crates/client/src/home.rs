//! `$CERTUS_HOME`: this user's identity, and the clusters that this user manages.
//!
//! `certs/cli` has the same files as a node's directory: private key, certificate and trusted roots.
//! `clusters.json` has the clusters' names and addresses, and no secrets.

use std::fs::File;
use std::path::{Path, PathBuf};

use certus_os::files::FileError;
use certus_os::files::modes::{make_dir, restore_modes};
use certus_os::files::replace::{Replacement, SECRET_MODE};
use certus_os::system;
use certus_pki::{ClusterName, Diagnostic, Explain, NodeId, Sha256, UnixTime, error_code};
use serde::{Deserialize, Serialize};

use crate::files::{IdentityDir, NewCredentials, Stored};

/// The directory of identities.
const CERTS: &str = "certs";
/// The file with the known clusters.
const CLUSTERS: &str = "clusters.json";

/// The file that says how an admission rule has admitted this user.
const RULE_LOGIN: &str = "login.json";

/// A login by an admission rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleLogin {
    /// The identity that it gave.
    pub identity: String,
    /// The value of `--oidc`; `None` for a person.
    pub source: Option<String>,
    /// The value of `--oidc-audience`.
    pub audience: Option<String>,
    /// The value of `--rule`.
    pub rule: Option<String>,
    /// True for `--no-browser`.
    #[serde(default)]
    pub no_browser: bool,
}

/// A user's Certus directory, `$CERTUS_HOME`.
#[derive(Clone)]
pub struct Home {
    dir: PathBuf,
}

/// A cluster that this user has initialised or joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownCluster {
    /// Its name.
    pub name: String,
    /// Addresses of managers, HOST:PORT.
    pub managers: Vec<String>,
    /// SHA-256 of the root's public key, which tokens pin.
    pub root: String,
    /// Addresses that the managers reported. They are tried before `managers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learned: Vec<String>,
    /// The time of that report, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub learned_at: Option<i64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Clusters {
    clusters: Vec<KnownCluster>,
}

impl Home {
    /// Returns the given directory, else `~/.certus`. `None` if HOME is not set, as in init scripts.
    pub fn at(given: Option<&Path>) -> Option<Home> {
        if let Some(dir) = given.filter(|dir| !dir.as_os_str().is_empty()) {
            return Some(Home { dir: dir.to_owned() });
        }
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty())?;
        Some(Home { dir: Path::new(&home).join(".certus") })
    }

    /// Returns the home in `dir`.
    pub fn in_dir(dir: &Path) -> Home {
        Home { dir: dir.to_owned() }
    }

    /// Returns the path of the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Returns the default data directory of a daemon with this role.
    pub fn data_dir(&self, role: &str) -> PathBuf {
        self.dir.join(role)
    }

    /// Reads this user's identity, if there is one.
    pub fn identity(&self) -> Result<Option<Stored>, Diagnostic> {
        if self.clusters_file().exists() {
            restore_modes(&self.dir, &[CERTS, CLUSTERS]);
        }
        self.identity_dir().load().map_err(Diagnostic::from)
    }

    /// Reads this user's identity, or returns an error.
    pub fn require_identity(&self) -> Result<Stored, Diagnostic> {
        self.identity()?.ok_or_else(|| {
            Diagnostic::new(error_code::NO_IDENTITY_HERE, "this user has no identity for a cluster")
                .compared(format!("an identity in {}", self.identity_dir().path().display()), "none")
                .hint(
                    "if the identity is in another directory, add --home DIR. To get one that an operator \
                     approves: certus login. To create a new cluster with one: certus cluster init",
                )
        })
    }

    /// Returns the files of this user's identity.
    pub fn identity_dir(&self) -> IdentityDir {
        IdentityDir::shared(self.dir.join(CERTS).join("cli"))
    }

    /// Returns an error with the current identity if there is one: a new one would replace it.
    pub fn refuse_replacing(&self) -> Result<(), Diagnostic> {
        if !self.identity_dir().is_enrolled() {
            return Ok(());
        }
        let error = Diagnostic::new(
            error_code::ALREADY_EXISTS,
            "this user already has an identity, and a new one would replace it",
        )
        .fact("directory", self.identity_dir().path().display());
        let error = match self.identity() {
            Ok(Some(stored)) => {
                error.fact("identity", &stored.identity).fact("valid until", stored.leaf.not_after)
            }
            Ok(None) | Err(_) => error,
        };
        Err(error.hint("--home DIR keeps both; --force replaces it"))
    }

    /// Waits until no other command of this user obtains an identity. Dropping the file ends the lock.
    pub fn lock_identity(&self) -> Result<File, Diagnostic> {
        let dir = self.dir.join(CERTS);
        make_dir(&dir)?;
        let locked = File::open(&dir).and_then(|file| file.lock().map(|()| file));
        locked.map_err(|error| FileError::io("lock", &dir, error).explain())
    }

    /// Stores the operator's identity and the cluster.
    pub fn keep(&self, fresh: &NewCredentials<'_>, known: KnownCluster) -> Result<(), Diagnostic> {
        self.identity_dir().store(fresh)?;
        let _ = std::fs::remove_file(self.dir.join(RULE_LOGIN));
        self.remember(known)
    }

    /// Returns how a rule has admitted this user as `identity`, if one has.
    pub fn rule_login(&self, identity: &certus_pki::SpiffeId) -> Option<RuleLogin> {
        let login: RuleLogin =
            serde_json::from_slice(&std::fs::read(self.dir.join(RULE_LOGIN)).ok()?).ok()?;
        (login.identity == identity.to_string()).then_some(login)
    }

    /// Stores how a rule has admitted this user.
    pub fn keep_rule_login(&self, login: &RuleLogin) -> Result<(), Diagnostic> {
        let path = self.dir.join(RULE_LOGIN);
        let written = serde_json::to_vec(login)
            .map_err(Into::into)
            .and_then(|text| Replacement::of(&path).write(&text, SECRET_MODE));
        written.map_err(|error| FileError::io("write", &path, error).explain())
    }

    /// Stores a cluster. Replaces an entry of the same name.
    pub fn remember(&self, known: KnownCluster) -> Result<(), Diagnostic> {
        let mut all = self.clusters()?;
        all.clusters.retain(|other| other.name != known.name);
        all.clusters.push(known);
        self.write(&all).map_err(|error| self.file_error("write", &error))
    }

    /// Stores the addresses that a cluster's managers reported, if the cluster is known.
    pub(crate) fn learn(
        &self,
        cluster: &ClusterName,
        learned: Vec<String>,
        at: UnixTime,
    ) -> Result<(), Diagnostic> {
        let Some(known) = self.known(cluster)?.filter(|known| known.learned != learned) else {
            return Ok(());
        };
        self.remember(KnownCluster { learned, learned_at: Some(at.secs()), ..known })
    }

    /// Returns the cluster that was stored last.
    pub fn last_known(&self) -> Result<Option<KnownCluster>, Diagnostic> {
        Ok(self.clusters()?.clusters.pop())
    }

    /// Returns the stored cluster of this name.
    pub fn known(&self, cluster: &ClusterName) -> Result<Option<KnownCluster>, Diagnostic> {
        Ok(self.clusters()?.clusters.into_iter().find(|known| known.name == cluster.as_str()))
    }

    fn clusters(&self) -> Result<Clusters, Diagnostic> {
        let text = match std::fs::read_to_string(self.clusters_file()) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Clusters::default()),
            Err(error) => return Err(self.file_error("read", &error)),
        };
        serde_json::from_str(&text).map_err(|error| self.file_error("read", &error.into()))
    }

    /// Replaces the file atomically.
    fn write(&self, all: &Clusters) -> std::io::Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        let text = serde_json::to_string_pretty(all)? + "\n";
        Replacement::of(&self.clusters_file()).write(text.as_bytes(), SECRET_MODE)
    }

    fn clusters_file(&self) -> PathBuf {
        self.dir.join(CLUSTERS)
    }

    fn file_error(&self, verb: &str, error: &std::io::Error) -> Diagnostic {
        Diagnostic::new(error_code::FILE, format!("cannot {verb} {}", self.clusters_file().display()))
            .fact("the system says", error)
    }
}

impl KnownCluster {
    /// Creates the entry of a new cluster with its first manager.
    pub fn new(name: &ClusterName, manager: String, root: Sha256) -> KnownCluster {
        KnownCluster {
            name: name.to_string(),
            managers: vec![manager],
            root: root.to_string(),
            learned: Vec::new(),
            learned_at: None,
        }
    }
}

/// Returns this user's id in a cluster, `cli-USER-MACHINE`.
pub fn operator_id() -> NodeId {
    let user = ["USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok().filter(|u| !u.is_empty()));
    // Containers and systemd units have neither variable.
    let user = user.unwrap_or_else(system::user_name);
    as_id(&format!("cli-{user}-{}", system::host_name()))
}

/// Returns the machine's name as a node id.
pub fn host_id() -> NodeId {
    as_id(&system::host_name())
}

/// Makes a valid id: replaces invalid characters with hyphens, and truncates it.
fn as_id(text: &str) -> NodeId {
    let replace = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_') { c } else { '-' };
    let id: String = text.chars().map(replace).take(NodeId::CHARS_MAX).collect();
    let id = id.trim_matches(|c: char| !c.is_ascii_alphanumeric());
    id.parse().unwrap_or_else(|_| "node".parse().expect("`node` is a valid id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_becomes_an_id() {
        assert_eq!(as_id("cli-ann@corp-laptop.local").as_str(), "cli-ann-corp-laptop.local");
        assert_eq!(as_id("-ä-").as_str(), "node");
        assert_eq!(as_id(&"x".repeat(99)).as_str().len(), NodeId::CHARS_MAX);
        assert!(operator_id().as_str().starts_with("cli-"));
    }

    #[test]
    fn clusters_are_remembered_once_each() {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::in_dir(dir.path());
        let prod: ClusterName = "prod".parse().unwrap();
        assert_eq!(home.known(&prod).unwrap(), None);
        for manager in ["a:1", "b:2"] {
            home.remember(KnownCluster::new(&prod, manager.into(), Sha256::of(b"root"))).unwrap();
        }
        assert_eq!(home.known(&prod).unwrap().unwrap().managers, ["b:2"]);
        assert_eq!(home.clusters().unwrap().clusters.len(), 1);
        // A file of an older version has no reported addresses.
        assert!(!std::fs::read_to_string(home.clusters_file()).unwrap().contains("learned"));
        let at = UnixTime::from_secs(7);
        home.learn(&prod, vec!["c:3".into()], at).unwrap();
        let known = home.known(&prod).unwrap().unwrap();
        assert_eq!(
            (known.managers, known.learned, known.learned_at),
            (vec!["b:2".into()], vec!["c:3".into()], Some(7))
        );
        home.learn(&"lab".parse().unwrap(), vec!["x:1".into()], at).unwrap();
        assert_eq!(home.clusters().unwrap().clusters.len(), 1);
        assert_eq!(home.require_identity().err().unwrap().code, error_code::NO_IDENTITY_HERE);
    }
}
