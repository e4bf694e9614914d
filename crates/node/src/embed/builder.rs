//! The builder of an endpoint.

use std::path::PathBuf;
use std::sync::Arc;

use certus_pki::AltName;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_runtime::boxed;
use certus_runtime::clock::system_clock;
use certus_sources::publish::{Follow, empty_credentials};
use certus_sources::{Development, EnvSource, Ephemeral, FileSource, OwnKeys, Source, SourceError};
use certus_tls::{AcmeChallenges, Clock};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::audit::Audit;
use super::endpoint::Endpoint;
use super::error::EndpointError;
use super::inner::{Inner, PolicyUsers, Rules};
use super::options::TlsOptions;
use super::source::TlsSource;

#[cfg(feature = "cluster")]
use certus_node_proxy::credentials::issued::{Issuer, Succession, related_stand_in};
#[cfg(feature = "cluster")]
use certus_runtime::metrics::Metrics;
#[cfg(feature = "cluster")]
use certus_runtime::ownership::Ownership;
#[cfg(feature = "cluster")]
use certus_sources::acme::{AcmeContext, Keepers, ListenerCertificate};
#[cfg(feature = "cluster")]
use certus_sources::publish::sweep;
#[cfg(feature = "cluster")]
use certus_sources::vault::VaultSource;

/// The name in an ephemeral certificate if no id was set.
const DEFAULT_NAME: &str = "certus-endpoint";

impl crate::Node {
    /// Starts building an [`Endpoint`]: mutual TLS for the servers and clients of your own program.
    ///
    /// A [`Node`](Self) itself is a daemon that proxies other programs' services.
    /// A [`NodeBuilder`](crate::NodeBuilder) starts it. It can be the
    /// source of an endpoint's credentials ([`TlsSource::cluster`]).
    ///
    /// ```no_run
    /// use certus_node::Node;
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let endpoint = Node::builder()
    ///     .id("dev-node")
    ///     .name("Development node")
    ///     .address("localhost:8443")
    ///     .cert_dir("./certs")
    ///     .development()
    ///     .build()
    ///     .await?;
    /// let mut listener = endpoint.listen("localhost:8443").await?;
    /// let stream = listener.accept().await;
    /// println!("{} is here", stream.peer().name());
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder() -> EndpointBuilder {
        EndpointBuilder::new()
    }
}

/// Builds an [`Endpoint`]. A source of certificates is required, set by
/// [`development`](EndpointBuilder::development) or [`tls`](EndpointBuilder::tls).
#[derive(Clone)]
#[must_use]
pub struct EndpointBuilder {
    id: Option<String>,
    name: Option<String>,
    address: Option<String>,
    names: Vec<AltName>,
    cert_dir: Option<PathBuf>,
    options: Option<TlsOptions>,
    clock: Clock,
}

impl EndpointBuilder {
    pub(super) fn new() -> EndpointBuilder {
        EndpointBuilder {
            id: None,
            name: None,
            address: None,
            names: Vec::new(),
            cert_dir: None,
            options: None,
            clock: system_clock(),
        }
    }

    /// Sets the node's id. Development certificates and their file names contain it.
    pub fn id(mut self, id: impl Into<String>) -> EndpointBuilder {
        self.id = Some(id.into());
        self
    }

    /// Sets the display name in logs and audit events. Default: the id.
    pub fn name(mut self, name: impl Into<String>) -> EndpointBuilder {
        self.name = Some(name.into());
        self
    }

    /// Sets the address at which others reach the endpoint, `host:port`. Development certificates are issued
    /// for that host too. Does not open a listener.
    pub fn address(mut self, address: impl Into<String>) -> EndpointBuilder {
        self.address = Some(address.into());
        self
    }

    /// Adds SANs to the development and ephemeral certificates that the endpoint creates itself.
    pub fn names(mut self, names: impl IntoIterator<Item = AltName>) -> EndpointBuilder {
        self.names.extend(names);
        self
    }

    /// Sets the directory for certificates that the endpoint makes or receives. Nodes with the same directory
    /// share its development CA and trust each other.
    pub fn cert_dir(mut self, dir: impl Into<PathBuf>) -> EndpointBuilder {
        self.cert_dir = Some(dir.into());
        self
    }

    /// Uses development certificates. They are created in [`cert_dir`](EndpointBuilder::cert_dir) on first
    /// use and loaded from there later: `ca-cert.pem`, `ca-key.pem`, `ID-cert.pem`, `ID-key.pem`. Not for
    /// production: anyone who can read the directory can impersonate every node.
    ///
    /// The same as `tls(TlsOptions::new(TlsSource::development()))`. The last of several calls applies.
    pub fn development(self) -> EndpointBuilder {
        self.tls(TlsOptions::new(TlsSource::Development))
    }

    /// Sets the source of certificates, and the TLS rules.
    pub fn tls(mut self, options: TlsOptions) -> EndpointBuilder {
        self.options = Some(options);
        self
    }

    /// Sets the clock. Default: the machine's clock.
    pub fn clock(mut self, clock: Clock) -> EndpointBuilder {
        self.clock = clock;
        self
    }

    /// Loads or creates the first certificates, and follows their changes from then on. Must be called within
    /// a Tokio runtime.
    ///
    /// # Errors
    /// Contradictory options, or unusable certificates with the reason.
    #[boxed]
    pub async fn build(self) -> Result<Endpoint, EndpointError> {
        let options = self.options.clone().ok_or(EndpointError::NoSource)?;
        options.check()?;
        let name = self.name.clone().or_else(|| self.id.clone()).unwrap_or_else(|| DEFAULT_NAME.to_owned());
        if !options.verify_chain {
            tracing::warn!(
                endpoint = name,
                "CERTIFICATE VERIFICATION IS OFF (danger::unverified): every peer is accepted"
            );
        }
        if let Some(grace) = options.policy.allow_expired {
            tracing::warn!(endpoint = name, %grace,
                "expired certificates are accepted during the grace period");
        }
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let challenges = AcmeChallenges::default();
        let (credentials, following) = match &options.source {
            TlsSource::Cluster(credentials) => (credentials.clone(), None),
            #[cfg(feature = "cluster")]
            TlsSource::Acme(spec) => {
                let data_dir = self.required_cert_dir()?;
                let keepers = Keepers::new(AcmeContext {
                    data_dir: data_dir.clone(),
                    challenges: challenges.clone(),
                    metrics: Metrics::new(),
                    clock: self.clock.clone(),
                    ownership: Ownership::default(),
                    stop: stop.clone(),
                });
                let wanted = ListenerCertificate { spec: (**spec).clone(), address: String::new() };
                let keeper = keepers.get_or_start(&wanted).map_err(EndpointError::Material)?;
                let base = empty_credentials(self.clock.clone());
                let stand_in = related_stand_in(&keeper, &data_dir, &self.clock).await;
                let issuer = Issuer::Acme(keeper);
                let keys = options.policy.keys;
                let succession =
                    Succession { base, issuer, stand_in, ca: None, served: None, stop: stop.clone() };
                let issued = Box::pin(succession.start()).await.map_err(EndpointError::Material)?;
                sweep(issued.credentials.clone());
                (issued.credentials, Some((issued.status, Arc::default(), OwnKeys::new(keys))))
            }
            _ => {
                let source = self.source(&options)?;
                let base = empty_credentials(self.clock.clone());
                let keys = OwnKeys::new(options.policy.keys);
                let follow = Follow { base, lends_identity: true, stop: stop.clone() };
                let following =
                    follow.start(source, keys.clone()).await.map_err(EndpointError::Material)?.swept();
                (following.credentials, Some((following.status, following.reload, keys)))
            }
        };
        let audit = Audit::new(name.clone(), credentials.clock().clone());
        if let Some((status, ..)) = &following {
            audit.failures.trail().follow(options.source.kind().to_string(), status.clone());
        }
        let inner = Inner {
            id: self.id,
            address: self.address,
            rules: Rules {
                client_certificates: options.client_certificates,
                versions: options.versions,
                lifecycle: options.lifecycle,
                verify_chain: options.verify_chain,
            },
            credentials,
            challenges,
            following,
            policy_users: Mutex::new(PolicyUsers {
                policy: options.policy,
                servers: Vec::new(),
                dialers: Vec::new(),
            }),
            audit,
            stop: guard.disarm(),
            name,
        };
        tracing::info!(endpoint = inner.name, source = %options.source.kind(), "the endpoint is ready");
        Ok(Endpoint(Arc::new(inner)))
    }

    fn required_cert_dir(&self) -> Result<PathBuf, EndpointError> {
        self.cert_dir.clone().ok_or(EndpointError::Missing("a cert_dir"))
    }

    /// Creates the reader of the configured source.
    fn source(&self, options: &TlsOptions) -> Result<Source, EndpointError> {
        let to_error = |error: SourceError| EndpointError::Material(error.explain());
        let needs = options.needs();
        match &options.source {
            TlsSource::Env { cert, key, ca } => Ok(EnvSource::named(cert, key, ca, needs).into()),
            TlsSource::Ephemeral => {
                let name = self.id.as_deref().unwrap_or(DEFAULT_NAME);
                Ephemeral::new(name, self.names.clone()).map(Source::from).map_err(to_error)
            }
            TlsSource::Development => {
                let id = self.id.as_deref().ok_or(EndpointError::Missing("an id"))?;
                let created = Development::new(
                    self.required_cert_dir()?,
                    id,
                    self.address.as_deref(),
                    self.names.clone(),
                );
                created.map(Source::from).map_err(to_error)
            }
            #[cfg(feature = "cluster")]
            TlsSource::Vault(spec) => {
                Ok(Source::Vault(VaultSource::new((**spec).clone(), self.required_cert_dir()?, needs)))
            }
            source => {
                let Some(paths) = source.paths() else { return Err(EndpointError::NoSource) };
                let files = FileSource::combined(paths, source.texts(), needs).map_err(to_error)?;
                let files = options.crl.clone().into_iter().fold(files, FileSource::crl);
                Ok(files.allow_group_read(options.allow_group_read).into())
            }
        }
    }
}

/// Explains an error of a connection, or of a protocol on top of it, by the chain of its sources. Works for
/// errors of hyper, tonic and tungstenite, and for I/O errors of reads.
pub fn explain_error(error: &(dyn std::error::Error + 'static)) -> Option<Diagnostic> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(known) = error.downcast_ref::<EndpointError>() {
            return Some(known.explain());
        }
        next = error.source();
    }
    certus_tls::explain_source(error)
}
