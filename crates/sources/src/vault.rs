//! Certificates from Vault and OpenBao, for nodes, listeners, peers and endpoints.
//!
//! Each fetch logs in, requests the certificate and revokes its token, so no lease has to be renewed. The certificate
//! is stored in a file that is followed like any other, so a node also starts while the server is down.

mod client;
mod export;
mod fetcher;
mod login_lockout;
mod login_retry;
mod mount;
mod roots;
mod sign;
mod source;
mod store;
mod token_renewal;

use std::path::{Path, PathBuf};

use certus_pki::{AltName, KeyType, Lifetime};

pub use export::{Export, ExportRequest, ExportedCertificate, MountSigner};
pub use source::VaultSource;
pub use store::revocations_beside;

/// A certificate, its key and trusted roots, provided by Vault or OpenBao.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VaultSpec {
    /// The server's URL: `https://HOST:PORT`. An agent on this machine may have `http://`.
    pub address: String,
    /// A file with the roots that verify the server. `None` uses the system's roots.
    pub ca: Option<PathBuf>,
    /// The namespace of all paths.
    pub namespace: Option<String>,
    /// How to log in.
    pub auth: VaultAuth,
    /// The secret to request.
    pub secret: VaultSecret,
    /// The type of the key that the PKI engine signs. `None` is P-256, or the type that the role demands.
    pub key_type: Option<KeyType>,
}

impl VaultSpec {
    /// Returns the specification for the server at `address`, verified by the system's roots.
    pub fn new(address: impl Into<String>, auth: VaultAuth, secret: VaultSecret) -> VaultSpec {
        VaultSpec { address: address.into(), ca: None, namespace: None, auth, secret, key_type: None }
    }

    /// Returns whether `address` is that of a server on this machine that speaks plain HTTP, such as Vault Agent.
    pub fn is_local_http(address: &str) -> bool {
        let url = address.parse::<http::Uri>().ok().filter(|url| url.scheme_str() == Some("http"));
        url.is_some_and(|url| url.host().is_some_and(crate::https::proxy_variables::is_loopback))
    }
}

/// How to log in. Files are read at each login, because other programs replace them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum VaultAuth {
    /// A token that another program provides. It is renewed until its maximum TTL.
    TokenFile(PathBuf),
    /// The AppRole auth method.
    AppRole {
        /// The mount path of the auth method, usually `approle`.
        mount: String,
        /// The id of the role.
        role_id: String,
        /// A file with a secret id.
        secret_id_file: PathBuf,
    },
    /// A JSON Web Token, such as that of a Kubernetes service account.
    Jwt {
        /// The mount path of the auth method, usually `kubernetes` or `jwt`.
        mount: String,
        /// The name of the role.
        role: String,
        /// A file with the token.
        token_file: PathBuf,
    },
    /// No login: the server is an agent or a proxy that adds its own token.
    Agent,
}

impl VaultAuth {
    /// Returns the file with the secret.
    fn file(&self) -> Option<&Path> {
        match self {
            VaultAuth::TokenFile(file)
            | VaultAuth::AppRole { secret_id_file: file, .. }
            | VaultAuth::Jwt { token_file: file, .. } => Some(file),
            VaultAuth::Agent => None,
        }
    }
}

impl VaultSpec {
    /// Returns an identifier of the CA behind this source. Its roots do not depend on the role or the names.
    #[doc(hidden)]
    pub fn authority(&self) -> String {
        let place = match &self.secret {
            VaultSecret::Pki { mount, .. } => mount,
            VaultSecret::Kv { path, .. } => path,
        };
        format!("{} {} {place}", self.address, self.namespace.as_deref().unwrap_or_default())
    }
}

/// The secret to request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum VaultSecret {
    /// The PKI engine signs a certificate. The key is generated locally and never sent.
    Pki {
        /// The path of the engine, usually `pki`.
        mount: String,
        /// The name of the role.
        role: String,
        /// The names of the certificate.
        names: Vec<AltName>,
        /// The lifetime. The role may shorten it; `None` is the role's own.
        ttl: Option<Lifetime>,
    },
    /// The KV engine holds certificate, key and roots as PEM texts.
    Kv {
        /// The path below `/v1/`: `secret/data/NAME` for version 2 of the engine.
        path: String,
        /// The field with the certificate and its issuers.
        cert: String,
        /// The field with the key.
        key: String,
        /// The field with the roots. It may be absent if the certificate's issuers include the root.
        ca: String,
    },
}
