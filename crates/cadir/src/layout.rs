//! The four layouts of file names in CA directories, and the defaults of each preset.
//!
//! Only names are computed here; no file is read.

use std::fmt;
use std::path::{Component, Path};
use std::str::FromStr;

use certus_pki::escape::shorten;
use certus_pki::{KeyType, Lifetime, defaults};

use crate::error::CaDirError;

/// A layout of file names, and the preset with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// `ca.crt`, a directory with `server.crt` for each host, and `client/client.crt`.
    Fleet,
    /// `ca.crt`, with `NAME.crt` beside it.
    Mesh,
    /// `ca.crt`, which signs `intermediate.crt`, and a directory for each role.
    Private,
    /// `ca-cert.pem`, with `ID-cert.pem` beside it. Only for development.
    Dev,
}

/// The role of a certificate in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A root, which signs itself.
    Root,
    /// An intermediate, which signs leaves.
    Issuer,
    /// A cross-certificate: another root signed a root's key.
    Bridge,
    /// A TLS server.
    Server,
    /// A TLS client.
    Client,
    /// A TLS server and client.
    Agent,
}

/// The files of a certificate and its key, relative to the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The certificate. It is followed by its issuers if a server must send them.
    pub cert: String,
    /// The key.
    pub key: String,
}

/// The directory of the certificates that an import has taken.
pub(crate) const IMPORTED: &str = "imported/";
/// The ledger's file in every layout.
pub const LEDGER: &str = "ca.ledger";
/// The file with all revocation lists that a verifier needs.
pub const ALL_LISTS: &str = "all.crl";
/// The file of a committed transaction: see `docs/reference/ca-directory.md`.
pub(crate) const PENDING: &str = ".ca.pending";
/// The empty file in a directory that has had a key in a PKCS#11 token.
pub(crate) const TOKEN_MARK: &str = ".ca.pkcs11";

/// The length limit of a name. With its extension, the name must fit into the 255 bytes of a file name.
const NAME_BYTES_MAX: usize = 200;

impl Layout {
    /// Every layout.
    pub const ALL: [Layout; 4] = [Layout::Fleet, Layout::Mesh, Layout::Private, Layout::Dev];

    /// Returns the layout as text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Layout::Fleet => "fleet",
            Layout::Mesh => "mesh",
            Layout::Private => "private",
            Layout::Dev => "dev",
        }
    }

    /// Returns the files of the root.
    pub fn root(self) -> Pair {
        self.flat("ca")
    }

    /// Returns the files of the issuer with this number, from 1.
    pub fn issuer(self, number: usize) -> Pair {
        match number {
            1 => self.flat("intermediate"),
            _ => self.flat(&format!("intermediate-{number}")),
        }
    }

    /// Returns the files of the next root, until it is activated.
    pub fn next_root(self) -> Pair {
        self.flat("ca-next")
    }

    /// Returns the files of the previous root, after the next one was activated.
    pub fn old_root(self) -> Pair {
        self.flat("ca-old")
    }

    /// Returns the file of the cross-certificate for the next root's key, signed by the old root. Peers that
    /// trust only the old root need it.
    pub fn bridge_to_new(self) -> String {
        self.flat("ca-bridge-new").cert
    }

    /// Returns the file of the cross-certificate for the old root's key, signed by the next root. Peers that
    /// trust only the next root need it.
    pub fn bridge_to_old(self) -> String {
        self.flat("ca-bridge-old").cert
    }

    /// Returns the file with every root that peers should trust.
    pub fn bundle(self) -> String {
        self.flat("ca-bundle").cert
    }

    /// Returns the file of the revocation list for the CA with this certificate file.
    pub fn list(self, cert: &str) -> String {
        let endings = [".crt", "-cert.pem", ".pem", ".cer"];
        let stem = endings.iter().find_map(|ending| cert.strip_suffix(ending)).unwrap_or(cert);
        format!("{stem}.crl")
    }

    /// Returns true if a layout has this file name for the certificate of a CA.
    pub(crate) fn names_ca(file: &str) -> bool {
        let stem = file.strip_suffix(".crt").or_else(|| file.strip_suffix("-cert.pem"));
        stem.is_some_and(is_reserved)
    }

    /// Returns true for the ledger, and for the certificate and the key of a CA, in a directory with a ledger.
    pub fn is_file_of_ca(path: &Path) -> bool {
        Layout::has_name_of_ca(path) && path.exists() && path.with_file_name(LEDGER).exists()
    }

    /// Returns true if the file is named like the ledger, or like the certificate or the key of a CA.
    pub(crate) fn has_name_of_ca(path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let key_stem = name.strip_suffix(".key").or_else(|| name.strip_suffix("-key.pem"));
        name == LEDGER || Layout::names_ca(&name) || key_stem.is_some_and(is_reserved)
    }

    /// Returns the files of a leaf.
    ///
    /// # Errors
    /// The name is not valid as a file name, or belongs to another file.
    pub fn leaf(self, role: Role, name: &str) -> Result<Pair, CaDirError> {
        let stem = stem(name)?;
        let taken = |expected| Err(CaDirError::Name { came: name.to_owned(), expected });
        let in_dir = |dir: &str, stem: &str| Pair {
            cert: format!("{dir}/{stem}.crt"),
            key: format!("{dir}/{stem}.key"),
        };
        match (self, role) {
            (Layout::Mesh | Layout::Dev, _) if is_reserved(&stem) => {
                taken("a name that no file of the CA has")
            }
            (Layout::Mesh | Layout::Dev, _) => Ok(self.flat(&stem)),
            (Layout::Private, role) => Ok(in_dir(role.as_str(), &stem)),
            (Layout::Fleet, Role::Client) if stem == "server" => taken("another name than `server`"),
            (Layout::Fleet, Role::Client) => Ok(in_dir("client", &stem)),
            (Layout::Fleet, role) => {
                let file_of_ours = stem
                    .strip_suffix(".crt")
                    .or_else(|| stem.strip_suffix(".key"))
                    .or_else(|| stem.strip_suffix(".crl"));
                match file_of_ours {
                    Some(inner) if is_reserved(inner) => taken("a name that no file of the CA has"),
                    _ if stem == LEDGER => taken("a name that no file of the CA has"),
                    _ => Ok(in_dir(&stem, role.as_str())),
                }
            }
        }
    }

    /// Returns the files of the fleet layout's only client, `client/client.crt`, regardless of its common
    /// name.
    pub fn first_client(self) -> Option<Pair> {
        (self == Layout::Fleet)
            .then(|| Pair { cert: "client/client.crt".to_owned(), key: "client/client.key".to_owned() })
    }

    /// Returns the default lifetime of a root.
    pub const fn root_lifetime(self) -> Lifetime {
        match self {
            Layout::Fleet | Layout::Private => defaults::FILES_ROOT_LIFETIME,
            Layout::Mesh | Layout::Dev => defaults::FILES_ROOT_LIFETIME_SHORT,
        }
    }

    /// Returns the default lifetime of an issuer.
    pub const fn issuer_lifetime(self) -> Lifetime {
        match self {
            Layout::Fleet | Layout::Private => defaults::FILES_ISSUER_LIFETIME,
            Layout::Mesh | Layout::Dev => defaults::FILES_ISSUER_LIFETIME_SHORT,
        }
    }

    /// Returns the default lifetime of a leaf.
    pub const fn leaf_lifetime(self) -> Lifetime {
        match self {
            Layout::Fleet => defaults::FILES_LEAF_LIFETIME_FLEET,
            Layout::Mesh | Layout::Private | Layout::Dev => defaults::FILES_LEAF_LIFETIME,
        }
    }

    /// Returns the default key type.
    pub const fn key_type(self) -> KeyType {
        match self {
            Layout::Fleet => KeyType::Ed25519,
            // Browsers, Java and appliances all accept it.
            Layout::Mesh | Layout::Private | Layout::Dev => KeyType::P256,
        }
    }

    fn flat(self, stem: &str) -> Pair {
        match self {
            Layout::Dev => Pair { cert: format!("{stem}-cert.pem"), key: format!("{stem}-key.pem") },
            _ => Pair { cert: format!("{stem}.crt"), key: format!("{stem}.key") },
        }
    }
}

impl Role {
    const ALL: [Role; 6] = [Role::Root, Role::Issuer, Role::Bridge, Role::Server, Role::Client, Role::Agent];

    /// Returns true for the roles of CAs.
    pub const fn is_ca(self) -> bool {
        matches!(self, Role::Root | Role::Issuer | Role::Bridge)
    }

    /// Returns the role as text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Root => "root",
            Role::Issuer => "issuer",
            Role::Bridge => "bridge",
            Role::Server => "server",
            Role::Client => "client",
            Role::Agent => "agent",
        }
    }
}

/// Returns the file name for a name. A wildcard's star would have a meaning in shells.
fn stem(name: &str) -> Result<String, CaDirError> {
    let stem = name.replace('*', "_wildcard");
    let one_part = matches!(Path::new(&stem).components().collect::<Vec<_>>()[..], [Component::Normal(_)]);
    let plain = !stem.contains('/') && !stem.chars().any(char::is_control);
    let shown = !stem.starts_with(['.', '-']);
    if one_part && plain && shown && stem.len() <= NAME_BYTES_MAX {
        Ok(stem)
    } else {
        Err(CaDirError::Name {
            came: shorten(&name.replace(char::is_control, ""), 60),
            expected: "1 to 200 bytes without `/`, not beginning with `.` or `-`",
        })
    }
}

/// Returns true for names of the CA's own files.
fn is_reserved(stem: &str) -> bool {
    let issuer = stem.strip_prefix("intermediate");
    matches!(stem, "ca" | "ca-next" | "ca-old" | "ca-bundle" | "ca-bridge-new" | "ca-bridge-old" | LEDGER)
        || issuer.is_some_and(|rest| {
            rest.is_empty() || rest.strip_prefix('-').is_some_and(|n| n.bytes().all(|b| b.is_ascii_digit()))
        })
}

/// Text that is not one of the valid words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not one of {expected}")]
pub struct LayoutError {
    came: String,
    expected: &'static str,
}

impl FromStr for Layout {
    type Err = LayoutError;

    fn from_str(text: &str) -> Result<Layout, LayoutError> {
        let found = Layout::ALL.into_iter().find(|layout| layout.as_str() == text);
        let actual = shorten(text, 40);
        found.ok_or(LayoutError { came: actual, expected: "fleet, mesh, private, dev" })
    }
}

impl FromStr for Role {
    type Err = LayoutError;

    fn from_str(text: &str) -> Result<Role, LayoutError> {
        let found = Role::ALL.into_iter().find(|role| role.as_str() == text);
        let actual = shorten(text, 40);
        found.ok_or(LayoutError { came: actual, expected: "root, issuer, bridge, server, client, agent" })
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(layout: Layout, role: Role, name: &str) -> String {
        let pair = layout.leaf(role, name).unwrap();
        format!("{} {}", pair.cert, pair.key)
    }

    #[test]
    fn each_layout_has_its_own_file_names() {
        assert_eq!(files(Layout::Fleet, Role::Server, "host-a"), "host-a/server.crt host-a/server.key");
        assert_eq!(files(Layout::Fleet, Role::Client, "ann"), "client/ann.crt client/ann.key");
        assert_eq!(files(Layout::Mesh, Role::Agent, "agent-1"), "agent-1.crt agent-1.key");
        assert_eq!(files(Layout::Private, Role::Server, "api"), "server/api.crt server/api.key");
        assert_eq!(files(Layout::Dev, Role::Agent, "dev-node"), "dev-node-cert.pem dev-node-key.pem");
        assert_eq!(Layout::Dev.root().cert, "ca-cert.pem");
        assert_eq!(Layout::Dev.list("ca-cert.pem"), "ca.crl");
        assert_eq!(files(Layout::Mesh, Role::Server, "*.x.org"), "_wildcard.x.org.crt _wildcard.x.org.key");
    }

    #[test]
    fn no_leaf_can_overwrite_the_ca() {
        for name in
            ["ca", "intermediate", "intermediate-2", "ca-bundle", "", ".", "..", "a/b", "/", "-rf", "a\n"]
        {
            assert!(Layout::Mesh.leaf(Role::Agent, name).is_err(), "{name}");
        }
        for name in ["ca.crt", "ca.key", "ca.ledger", "intermediate.crt", "../x"] {
            assert!(Layout::Fleet.leaf(Role::Server, name).is_err(), "{name}");
        }
        assert!(Layout::Fleet.leaf(Role::Server, "ca.example.com").is_ok());
        assert!(Layout::Fleet.leaf(Role::Client, "server").is_err());
        assert!(Layout::Mesh.leaf(Role::Agent, &"x".repeat(201)).is_err());
    }
}
