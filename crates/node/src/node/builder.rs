//! The one way to start a node. The type of the builder says which options the node has.

use std::path::{Path, PathBuf};

use certus_pki::{Diagnostic, JoinToken, NodeId};
use certus_runtime::clock::system_clock;
use certus_sources::ct_watch::CtWatchSpec;
use certus_tls::Clock;

use crate::admin::{AdminPorts, MetricsTls, ReloadRequests};
use crate::config_handle::{Parser, Settings};
use crate::crl_file::CrlFileSpec;
use crate::member::enrol::Enrolment;
use crate::programs::Probe;
use crate::takeover::Succession;

/// Starts a [`Node`](crate::Node). Its [`Settings`] can change later; the other options cannot.
///
/// ```no_run
/// use certus_node::{NodeBuilder, Settings};
///
/// # async fn run(token: certus_pki::JoinToken) -> Result<(), Box<dyn std::error::Error>> {
/// let mut settings = Settings::default();
/// settings.managers = vec!["10.0.0.7:7443".to_owned()];
/// let worker = NodeBuilder::worker("/var/lib/certus").id(Some("web-1".parse()?)).token(Some(token));
/// let node = worker.settings(settings.clone()).start().await?;
///
/// settings.report_connections = false;
/// node.apply(settings).await?;
/// # Ok(())
/// # }
/// ```
#[must_use]
pub struct NodeBuilder<Kind> {
    pub(super) kind: Kind,
    pub(super) data_dir: PathBuf,
    pub(super) settings: Settings,
    pub(super) succession: Option<Succession>,
    pub(super) admin_ports: AdminPorts,
    pub(super) watch_ct: Option<CtWatchSpec>,
    pub(super) parser: Option<Parser>,
    pub(super) reloads: Option<ReloadRequests>,
    pub(super) clock: Clock,
}

/// The kind of a [`NodeBuilder`] for a node of a cluster.
pub struct ForWorker {
    pub(super) id: Option<NodeId>,
    pub(super) token: Option<JoinToken>,
    pub(super) enrolment: Enrolment,
    pub(super) publish: Option<CrlFileSpec>,
    pub(super) delivery: Option<(Option<PathBuf>, Probe)>,
    pub(super) metrics_tls: Option<MetricsTls>,
}

/// The kind of a [`NodeBuilder`] for a node without a cluster.
pub struct ForAgent {
    pub(super) name: String,
}

impl<Kind> NodeBuilder<Kind> {
    fn new(kind: Kind, data_dir: PathBuf) -> Self {
        NodeBuilder {
            kind,
            data_dir,
            settings: Settings::default(),
            succession: None,
            admin_ports: AdminPorts::default(),
            watch_ct: None,
            parser: None,
            reloads: None,
            clock: system_clock(),
        }
    }

    /// Replaces all settings.
    pub fn settings(self, settings: Settings) -> Self {
        Self { settings, ..self }
    }

    /// Takes over the data directory and the listening sockets of the previous process, if there is one. To hand
    /// them over in turn, the caller waits for [`Node::succeeded`](crate::Node::succeeded).
    pub fn succession(self, succession: Option<Succession>) -> Self {
        Self { succession, ..self }
    }

    /// Serves metrics and health at these ports, besides the admin socket.
    pub fn admin_ports(self, admin_ports: AdminPorts) -> Self {
        Self { admin_ports, ..self }
    }

    /// Watches Certificate Transparency for public names.
    pub fn watch_ct(self, watch_ct: Option<CtWatchSpec>) -> Self {
        Self { watch_ct, ..self }
    }

    /// Sets the parser for a configuration's text and path. With it, the admin socket reports what a candidate
    /// configuration would do to live connections.
    pub fn parser(
        self,
        parser: impl Fn(&str, &Path) -> Result<Settings, Diagnostic> + Send + Sync + 'static,
    ) -> Self {
        Self { parser: Some(Box::new(parser)), ..self }
    }

    /// Passes the admin socket's requests for a reload to this queue.
    #[doc(hidden)]
    pub fn reloads(self, requests: ReloadRequests) -> Self {
        Self { reloads: Some(requests), ..self }
    }

    /// Replaces the machine's clock.
    pub fn clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }
}

impl NodeBuilder<ForWorker> {
    /// Begins a worker that keeps its credentials in `data_dir`.
    pub fn worker(data_dir: impl Into<PathBuf>) -> Self {
        let enrolment = Enrolment::default();
        NodeBuilder::new(
            ForWorker { id: None, token: None, enrolment, publish: None, delivery: None, metrics_tls: None },
            data_dir.into(),
        )
    }

    /// Sets the id. It is optional if the data directory has exactly one identity.
    pub fn id(mut self, id: Option<NodeId>) -> Self {
        self.kind.id = id;
        self
    }

    /// Sets the join token, which is used only if the data directory has no usable credentials.
    pub fn token(mut self, token: Option<JoinToken>) -> Self {
        self.kind.token = token;
        self
    }

    /// Keeps a file current with the cluster's CRLs.
    pub fn publish(mut self, publish: Option<CrlFileSpec>) -> Self {
        self.kind.publish = publish;
        self
    }

    /// Serves the metrics over mutual TLS.
    #[doc(hidden)]
    pub fn metrics_tls(mut self, port: Option<MetricsTls>) -> Self {
        self.kind.metrics_tls = port;
        self
    }

    /// Sets how the worker joins.
    #[doc(hidden)]
    pub fn enrolment(mut self, enrolment: Enrolment) -> Self {
        self.kind.enrolment = enrolment;
        self
    }

    /// Sets the directory of `certus deliver`, if that command delivers the files of programs, and the probe for
    /// their checks.
    #[doc(hidden)]
    pub fn delivery(mut self, dir: Option<PathBuf>, probe: Probe) -> Self {
        self.kind.delivery = Some((dir, probe));
        self
    }
}

impl NodeBuilder<ForAgent> {
    /// Begins an agent that keeps its end-to-end key in `data_dir`. The path may be empty if
    /// [`Settings::material`] has a certificate.
    pub fn agent(data_dir: impl Into<PathBuf>) -> Self {
        NodeBuilder::new(ForAgent { name: "certus-agent".to_owned() }, data_dir.into())
    }

    /// Sets the name in a generated certificate.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.kind.name = name.into();
        self
    }
}
