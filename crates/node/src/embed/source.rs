//! The sources of an endpoint's key, certificate chain and trusted roots.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_pki::escape::shorten;
use certus_tls::Credentials;
use zeroize::Zeroizing;

#[cfg(feature = "cluster")]
use certus_sources::acme::AcmeSpec;
#[cfg(feature = "cluster")]
use certus_sources::vault::VaultSpec;
use certus_sources::{DEFAULT_CA, DEFAULT_CERT, DEFAULT_KEY, FilePaths, InlinePem};

/// The source of an endpoint's key, certificate chain and trusted roots. No `Debug`: it may contain a secret
/// (I7).
///
/// | source | rotation |
/// |---|---|
/// | [`files`](Self::files), [`bundle`](Self::bundle) | when the files change |
/// | [`env`](Self::env), [`inline`](Self::inline) | never; warns when a third of the lifetime is left |
/// | [`ephemeral`](Self::ephemeral), [`development`](Self::development) | at two thirds of the lifetime |
/// | `vault`, `acme` (feature `cluster`) | before the certificate expires |
/// | [`cluster`](Self::cluster) | when the node renews or the cluster's trust changes |
///
/// An incomplete or invalid set of files is ignored. While Vault or the ACME CA is down, the last certificate
/// stays in force.
#[derive(Clone)]
#[non_exhaustive]
pub enum TlsSource {
    /// A certificate, its key and the roots, in separate PEM files.
    File {
        /// The leaf certificate, followed by its issuers.
        cert: PathBuf,
        /// The private key. Rejected if others can read the file.
        key: PathBuf,
        /// The roots to verify peers with. Optional if peers present no certificate.
        ca: Option<PathBuf>,
    },
    /// Key, chain and roots in one PEM file.
    Bundle(PathBuf),
    /// PEM texts in environment variables.
    Env {
        /// The variable with the leaf certificate and its issuers.
        cert: String,
        /// The variable with the key.
        key: String,
        /// The variable with the roots.
        ca: String,
    },
    /// PEM texts in memory.
    Inline {
        /// The leaf certificate, followed by its issuers.
        cert: String,
        /// The private key.
        key: Zeroizing<String>,
        /// The roots.
        ca: Option<String>,
    },
    /// A self-signed certificate, created at the start and kept in memory only. No peer trusts it, and it
    /// trusts no peer.
    Ephemeral,
    /// A CA and a certificate, created on first use in the builder's directory. For development only.
    Development,
    /// The credentials of a node in this process.
    Cluster(Credentials),
    /// Vault or OpenBao.
    #[cfg(feature = "cluster")]
    Vault(Box<VaultSpec>),
    /// An ACME CA.
    #[cfg(feature = "cluster")]
    Acme(Box<AcmeSpec>),
}

impl TlsSource {
    /// Creates a source of three PEM files.
    pub fn files(cert: impl Into<PathBuf>, key: impl Into<PathBuf>, ca: impl Into<PathBuf>) -> TlsSource {
        TlsSource::File { cert: cert.into(), key: key.into(), ca: Some(ca.into()) }
    }

    /// Creates a source of one PEM file with key, chain and roots, such as a node's `credentials.pem` or a
    /// Kubernetes pod certificate.
    pub fn bundle(path: impl Into<PathBuf>) -> TlsSource {
        TlsSource::Bundle(path.into())
    }

    /// Creates a source of the environment variables `CERTUS_TLS_CERT`, `CERTUS_TLS_KEY` and `CERTUS_TLS_CA`.
    pub fn env() -> TlsSource {
        TlsSource::env_named(DEFAULT_CERT, DEFAULT_KEY, DEFAULT_CA)
    }

    /// Creates a source of PEM texts in the named environment variables.
    pub fn env_named(cert: impl Into<String>, key: impl Into<String>, ca: impl Into<String>) -> TlsSource {
        TlsSource::Env { cert: cert.into(), key: key.into(), ca: ca.into() }
    }

    /// Creates a source of three PEM texts in memory.
    pub fn inline(cert: impl Into<String>, key: impl Into<String>, ca: impl Into<String>) -> TlsSource {
        TlsSource::Inline { cert: cert.into(), key: Zeroizing::new(key.into()), ca: Some(ca.into()) }
    }

    /// Creates a source whose certificate is generated at the start and kept in memory only.
    pub fn ephemeral() -> TlsSource {
        TlsSource::Ephemeral
    }

    /// Creates a source whose CA and certificate are generated on first use in the directory of
    /// [`cert_dir`](super::EndpointBuilder::cert_dir).
    pub fn development() -> TlsSource {
        TlsSource::Development
    }

    /// Uses the credentials of `node`, which renews them. Keep the node running.
    #[cfg(feature = "cluster")]
    pub fn cluster(node: &crate::Node) -> TlsSource {
        TlsSource::Cluster(node.credentials())
    }

    /// Uses Vault or OpenBao. Its certificates are stored below the directory of
    /// [`cert_dir`](super::EndpointBuilder::cert_dir), so that the endpoint also starts while the server is
    /// down.
    #[cfg(feature = "cluster")]
    pub fn vault(spec: VaultSpec) -> TlsSource {
        TlsSource::Vault(Box::new(spec))
    }

    /// Uses an ACME CA such as Let's Encrypt, for endpoints with external clients. Certificate and account
    /// are stored below the directory of [`cert_dir`](super::EndpointBuilder::cert_dir).
    ///
    /// The endpoint is built before there is a certificate, because the CA may validate the names on its
    /// listeners.
    #[cfg(feature = "cluster")]
    pub fn acme(spec: AcmeSpec) -> TlsSource {
        TlsSource::Acme(Box::new(spec))
    }

    /// Returns the kind of source, for logs.
    pub fn kind(&self) -> SourceKind {
        match self {
            TlsSource::File { .. } => SourceKind::File,
            TlsSource::Bundle(_) => SourceKind::Bundle,
            TlsSource::Env { .. } => SourceKind::Env,
            TlsSource::Inline { .. } => SourceKind::Inline,
            TlsSource::Ephemeral => SourceKind::Ephemeral,
            TlsSource::Development => SourceKind::Development,
            TlsSource::Cluster(_) => SourceKind::Cluster,
            #[cfg(feature = "cluster")]
            TlsSource::Vault(_) => SourceKind::Vault,
            #[cfg(feature = "cluster")]
            TlsSource::Acme(_) => SourceKind::Acme,
        }
    }

    /// Returns the files to read; `None` if the source has none.
    pub(super) fn paths(&self) -> Option<FilePaths> {
        match self {
            TlsSource::File { cert, key, ca } => Some(FilePaths::separate(cert, key, ca.as_ref())),
            TlsSource::Bundle(path) => Some(FilePaths::bundle(path)),
            TlsSource::Inline { .. } => Some(FilePaths::default()),
            _ => None,
        }
    }

    /// Returns the inline PEM texts of the source.
    pub(super) fn texts(&self) -> InlinePem {
        match self {
            TlsSource::Inline { cert, key, ca } => {
                InlinePem { cert: Some(cert.clone()), key: Some(key.clone()), ca: ca.clone() }
            }
            _ => InlinePem::default(),
        }
    }
}

/// A kind of source, with its name in configurations.
///
/// ```
/// use certus_node::embed::SourceKind;
///
/// assert_eq!("env".parse(), Ok(SourceKind::Env));
/// let unknown = "consul".parse::<SourceKind>().unwrap_err();
/// assert_eq!(unknown.to_string(), "`consul` is not a source of certificates");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SourceKind {
    /// `file`
    File,
    /// `bundle`
    Bundle,
    /// `env`
    Env,
    /// `inline`
    Inline,
    /// `ephemeral`
    Ephemeral,
    /// `development`
    Development,
    /// `cluster`
    Cluster,
    /// `vault`
    Vault,
    /// `acme`
    Acme,
}

impl SourceKind {
    /// Every kind.
    pub const ALL: [SourceKind; 9] = [
        SourceKind::File,
        SourceKind::Bundle,
        SourceKind::Env,
        SourceKind::Inline,
        SourceKind::Ephemeral,
        SourceKind::Development,
        SourceKind::Cluster,
        SourceKind::Vault,
        SourceKind::Acme,
    ];

    /// Returns the name of the kind.
    pub const fn as_str(self) -> &'static str {
        match self {
            SourceKind::File => "file",
            SourceKind::Bundle => "bundle",
            SourceKind::Env => "env",
            SourceKind::Inline => "inline",
            SourceKind::Ephemeral => "ephemeral",
            SourceKind::Development => "development",
            SourceKind::Cluster => "cluster",
            SourceKind::Vault => "vault",
            SourceKind::Acme => "acme",
        }
    }
}

impl fmt::Display for SourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for SourceKind {
    type Err = UnknownSource;

    fn from_str(word: &str) -> Result<SourceKind, UnknownSource> {
        let known = SourceKind::ALL.into_iter().find(|kind| kind.as_str() == word);
        known.ok_or_else(|| UnknownSource { came: shorten(word, WORD_SHOWN), planned: false })
    }
}

/// Longest part of an unknown name that the error repeats.
const WORD_SHOWN: usize = 40;

/// An unknown name of a source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not a source of certificates")]
#[non_exhaustive]
pub struct UnknownSource {
    /// The beginning of the given name.
    pub came: String,
    /// True if a later version will have this source. None is planned now.
    pub planned: bool,
}

impl Explain for UnknownSource {
    fn explain(&self) -> Diagnostic {
        let all = SourceKind::ALL.map(SourceKind::as_str).join(", ");
        Diagnostic::new(error_code::CONFIGURATION, self.to_string()).compared(all, &self.came)
    }
}

certus_pki::into_diagnostic!(UnknownSource);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_names_are_parsed() {
        for kind in SourceKind::ALL {
            assert_eq!(kind.as_str().parse(), Ok(kind));
        }
        for word in ["", "File", "vaults", &"x".repeat(1_000)] {
            let diagnostic = word.parse::<SourceKind>().unwrap_err();
            assert!(!diagnostic.planned);
            assert!(diagnostic.explain().to_string().len() < 300);
        }
    }
}
