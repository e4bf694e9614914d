//! The TLS options of an endpoint: the source of its certificates, and which peers it accepts.

use certus_pki::csr_policy::NamePattern;
use certus_pki::{AcceptPolicy, Allow, Diagnostic, KeyPolicy, Lifetime, error_code};
use certus_runtime::listener_options::accept_policy;
use certus_sources::{CrlSpec, Needs};
use certus_tls::{ClientCertificate, Lifecycle, Versions};

use super::error::EndpointError;
use super::source::{SourceKind, TlsSource};

/// The TLS options of an endpoint. Default: mutual TLS 1.3 with every peer that its roots verify.
///
/// ```
/// use certus_node::embed::{KeyPolicy, Lifetime, TlsOptions, TlsSource, Versions};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let source = TlsSource::files("/etc/app/node.crt", "/etc/app/node.key", "/etc/app/ca.crt");
/// let options = TlsOptions::new(source)
///     .required_sans(["*.app.internal".parse()?])
///     .key_types(KeyPolicy::from_names(["ecdsa", "rsa3072"])?)
///     .allow_expired(Lifetime::from_hours(4))
///     .versions(Versions::Tls12AndUp);
/// assert!(options.verifies_chains());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct TlsOptions {
    pub(super) source: TlsSource,
    pub(super) policy: Policy,
    pub(super) client_certificates: ClientCertificate,
    pub(super) versions: Versions,
    pub(super) lifecycle: Lifecycle,
    pub(super) allow_group_read: bool,
    pub(super) verify_chain: bool,
    pub(super) crl: Option<CrlSpec>,
}

impl TlsOptions {
    /// Creates default options with the certificates of `source`.
    pub fn new(source: TlsSource) -> TlsOptions {
        TlsOptions {
            source,
            policy: Policy::default(),
            client_certificates: ClientCertificate::Required,
            versions: Versions::Tls13,
            lifecycle: Lifecycle::default(),
            allow_group_read: false,
            verify_chain: true,
            crl: None,
        }
    }

    /// Returns true if peers' certificate chains are verified. Only [`super::danger::unverified`] disables
    /// that.
    pub fn verifies_chains(&self) -> bool {
        self.verify_chain
    }

    /// Sets which verified clients listeners accept. Default: all.
    #[must_use]
    pub fn allow(mut self, allow: Allow) -> TlsOptions {
        self.policy.allow = allow;
        self
    }

    /// Sets the names that a peer's certificate must have, all of them, for listeners and connectors:
    /// `node.internal`, `*.internal` for one label, `10.0.0.0/8`, `spiffe://prod/worker/*`.
    #[must_use]
    pub fn required_sans(mut self, names: impl IntoIterator<Item = NamePattern>) -> TlsOptions {
        self.policy.required_sans = names.into_iter().collect();
        self
    }

    /// Accepts expired peer certificates for a grace period of at most [`GRACE_MAX`](super::GRACE_MAX), only
    /// from a CA that this endpoint's own certificate comes from too. Each such peer causes a warning and an
    /// audit event, and is counted.
    ///
    /// This bridges an outage of the CA. Do not set it permanently.
    #[must_use]
    pub fn allow_expired(mut self, grace: Lifetime) -> TlsOptions {
        self.policy.allow_expired = Some(grace);
        self
    }

    /// Sets which keys certificates may have, including the endpoint's own. Default: every secure type (RSA
    /// from 2048 bits).
    #[must_use]
    pub fn key_types(mut self, keys: KeyPolicy) -> TlsOptions {
        self.policy.keys = keys;
        self
    }

    /// Checks peers against the revocation lists in a file, which is followed with the other files.
    /// Connections of revoked peers end by the [`lifecycle`](TlsOptions::lifecycle). Needs a source of files
    /// or inline texts.
    #[must_use]
    pub fn crl(mut self, crl: CrlSpec) -> TlsOptions {
        self.crl = Some(crl);
        self
    }

    /// Sets the whole policy at once.
    #[must_use]
    pub fn policy(mut self, policy: Policy) -> TlsOptions {
        self.policy = policy;
        self
    }

    /// Sets whether clients must present a certificate. Default: required.
    #[must_use]
    pub fn client_certificates(mut self, wanted: ClientCertificate) -> TlsOptions {
        self.client_certificates = wanted;
        self
    }

    /// Sets the TLS versions. Default: 1.3. QUIC supports only 1.3.
    #[must_use]
    pub fn versions(mut self, versions: Versions) -> TlsOptions {
        self.versions = versions;
        self
    }

    /// Sets what happens to open connections when trust changes. Default: lost trust cuts them.
    #[must_use]
    pub fn lifecycle(mut self, lifecycle: Lifecycle) -> TlsOptions {
        self.lifecycle = lifecycle;
        self
    }

    /// Sets whether the group may read a key file that this process owns (mode 0640). A key file of another
    /// owner, such as one of a Kubernetes Secret, may be readable by its group in any case.
    #[must_use]
    pub fn allow_group_read(mut self, allow: bool) -> TlsOptions {
        self.allow_group_read = allow;
        self
    }

    /// Returns what the source must provide.
    pub(super) fn needs(&self) -> Needs {
        let verifies_peers = self.verify_chain && self.client_certificates != ClientCertificate::NotAsked;
        Needs { identity: true, roots: verifies_peers }
    }

    /// Checks whether the options can be combined.
    pub(super) fn check(&self) -> Result<(), EndpointError> {
        self.policy.check()?;
        if !self.verify_chain && (!self.policy.is_open() || self.crl.is_some()) {
            return Err(EndpointError::NothingVerified);
        }
        if self.crl.is_some() && self.source.paths().is_none() {
            let why = Diagnostic::new(error_code::CONFIGURATION, "`crl` does not apply to this source");
            return Err(EndpointError::Material(why.compared("file, bundle or inline", self.source.kind())));
        }
        let has_roots = !matches!(self.source.kind(), SourceKind::Ephemeral | SourceKind::Acme);
        let needs_ca = self.needs().roots && !has_roots;
        if needs_ca { Err(EndpointError::NoAuthority) } else { Ok(()) }
    }
}

/// The conditions on the verified peers that an endpoint accepts.
/// [`Endpoint::set_policy`](super::Endpoint::set_policy) replaces the policy at run time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// The clients that listeners accept.
    pub allow: Allow,
    /// The names that a peer's certificate must have, all of them.
    pub required_sans: Vec<NamePattern>,
    /// The key types that peers may have.
    pub keys: KeyPolicy,
    /// How long an expired peer certificate is still accepted.
    pub allow_expired: Option<Lifetime>,
}

impl Default for Policy {
    /// Accepts every peer that the roots verify.
    fn default() -> Policy {
        Policy {
            allow: Allow::Anyone,
            required_sans: Vec::new(),
            keys: KeyPolicy::any(),
            allow_expired: None,
        }
    }
}

impl Policy {
    /// Creates a policy that accepts the clients of `allow`.
    pub fn allowing(allow: Allow) -> Policy {
        Policy { allow, ..Policy::default() }
    }

    pub(super) fn check(&self) -> Result<(), EndpointError> {
        match self.allow_expired {
            Some(asked) if asked > certus_pki::accept::GRACE_MAX => {
                Err(EndpointError::GraceTooLong { asked })
            }
            _ => Ok(()),
        }
    }

    /// Returns true if the policy has no conditions.
    pub(super) fn is_open(&self) -> bool {
        *self == Policy::default()
    }

    /// Returns the policy with `allow` instead of its own.
    pub(super) fn accept(&self, allow: Allow) -> AcceptPolicy {
        accept_policy(allow, &self.required_sans, self.keys, self.allow_expired)
    }
}
