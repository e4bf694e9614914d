//! Changes the configuration of a running node, and reports what a candidate configuration would do.

use std::path::Path;
use std::sync::{Arc, Weak};

use certus_node_proxy::credentials::agent_credentials::OwnSources;
use certus_node_proxy::error::ProxyError;
use certus_node_proxy::reload::Reloaded;
use certus_node_proxy::running::Proxy;
use certus_node_proxy::shadow::{LiveEndpoints, Shadow};
use certus_node_proxy::spec::{ListenerSpec, PeerSpec, Staleness};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use certus_sources::MaterialSpec;
use certus_tls::Credentials;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::programs::{ProgramSpec, SshSpec};
use crate::workloads::WorkloadSpec;

/// All that a running node can change. [`NodeBuilder::settings`](crate::NodeBuilder::settings) starts a node with this
/// value, and [`Node::apply`](crate::Node::apply) replaces it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The listeners.
    pub listeners: Vec<ListenerSpec>,
    /// The peers to dial.
    pub peers: Vec<PeerSpec>,
    /// For an agent: its certificate and trusted roots. Without a certificate, it generates one in memory.
    pub material: MaterialSpec,
    /// For a worker: the addresses of the managers. Empty keeps the known ones.
    pub managers: Vec<String>,
    /// For a worker: when revocation data is stale, and the policy for that case.
    pub staleness: Staleness,
    /// For a worker: the workloads that get the SPIFFE Workload API and Envoy's SDS.
    pub workloads: Vec<WorkloadSpec>,
    /// For a worker: the entries of `certificates`. The files of a removed entry stay.
    #[doc(hidden)]
    pub certificates: Vec<ProgramSpec>,
    /// For a worker: the section `ssh`.
    #[doc(hidden)]
    pub ssh: Option<SshSpec>,
    /// For a worker: true, the default, if it reports its connections to the managers.
    pub report_connections: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            listeners: Vec::new(),
            peers: Vec::new(),
            material: MaterialSpec::default(),
            managers: Vec::new(),
            staleness: Staleness::default(),
            workloads: Vec::new(),
            certificates: Vec::new(),
            ssh: None,
            report_connections: true,
        }
    }
}

/// Parses a configuration text, given with the path it was read from. The admin socket uses it for candidate texts
/// of other processes, which must mean the same here as in the node's own file.
pub(crate) type Parser = Box<dyn Fn(&str, &Path) -> Result<Settings, Diagnostic> + Send + Sync>;

/// The handle that applies a configuration to the node. Clones share it.
#[derive(Clone)]
pub(crate) struct ConfigHandle {
    /// Weak, so that a request at the admin socket does not keep the node alive.
    pub(super) proxy: Weak<RwLock<Proxy>>,
    /// None in a cluster, which issues the node's certificate.
    pub(super) own: Option<Arc<OwnSources>>,
    pub(super) credentials: Credentials,
    pub(super) reader: Arc<Option<Parser>>,
}

impl ConfigHandle {
    /// Applies another configuration, or changes nothing if it fails.
    pub(super) async fn reload(
        &self,
        proxy: &mut Proxy,
        material: &MaterialSpec,
        listeners: Vec<ListenerSpec>,
        peers: Vec<PeerSpec>,
    ) -> Result<Reloaded, ProxyError> {
        let own = match &self.own {
            Some(own) => own.next(material).await.map_err(own_material_error)?.map(|read| (own, read)),
            None => None,
        };
        let mut changed = false;
        let switch_own = || {
            let Some((own, read)) = own else { return 0 };
            match own.switch(read) {
                Ok(cuts) => {
                    changed = true;
                    cuts.len()
                }
                // `next` has checked this certificate a moment ago.
                Err(why) => {
                    tracing::error!(code = %why.code, %why,
                        "cannot use the new certificate of this agent; the old one stays in force");
                    0
                }
            }
        };
        let done = proxy.reload_with(listeners, peers, switch_own).await?;
        Ok(Reloaded { own: changed, ..done })
    }

    async fn shadow(&self, endpoints: LiveEndpoints, candidate: &Settings) -> Result<Shadow, ProxyError> {
        let stop = CancellationToken::new();
        let _stop_on_drop = stop.clone().drop_guard();
        let own = match &self.own {
            Some(own) => own.candidate(&candidate.material, stop).await.map_err(own_material_error)?,
            None => self.credentials.clone(),
        };
        endpoints.shadow(own, &candidate.listeners, &candidate.peers).await
    }

    /// Returns which live connections the configuration in `text` would refuse.
    ///
    /// # Errors
    /// The text is invalid, or names credentials that cannot be used.
    pub(crate) async fn shadow_of_text(&self, text: &str, path: &Path) -> Result<Shadow, Diagnostic> {
        let reader = self
            .reader
            .as_deref()
            .ok_or_else(|| Diagnostic::new(error_code::CONFIGURATION, "this node reads no configuration"))?;
        let proxy = self.proxy.upgrade();
        let proxy = proxy.ok_or_else(|| Diagnostic::new(error_code::UNAVAILABLE, "the node is stopping"))?;
        let candidate = reader(text, path)?;
        // Reading the candidate's files may take long. No reload and no shutdown waits for it.
        let (endpoints, logins) = {
            let proxy = proxy.read().await;
            (proxy.live_endpoints(), proxy.ssh())
        };
        drop(proxy);
        let mut shadow = self.shadow(endpoints, &candidate).await?;
        logins.shadow(candidate.ssh.map(|spec| spec.users), &mut shadow);
        Ok(shadow)
    }
}

fn own_material_error(why: Diagnostic) -> ProxyError {
    ProxyError::Material { name: "tls".to_owned(), why }
}
