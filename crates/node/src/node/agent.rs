//! Starts an agent: a node without a cluster.

use std::path::Path;
use std::sync::Arc;

use certus_client::files::NodeDir;
use certus_node_proxy::credentials::agent_credentials::OwnSources;
use certus_node_proxy::credentials::stale_gate::StaleGate;
use certus_os::files::FileError;
use certus_pki::diagnostic::Explain;
use certus_runtime::boxed;
use certus_runtime::net::listen::sockets::Inherited;
use tokio_util::sync::CancellationToken;

use super::{ForAgent, Node, NodeBuilder, StartError, Startup, notify_previous};
use crate::config_handle::Settings;
use crate::takeover::Succession;

impl NodeBuilder<ForAgent> {
    /// Loads or creates the agent's certificate and its end-to-end key, binds every address, and starts the proxy.
    ///
    /// An agent with a configured certificate also runs without a data directory, for example on a read-only
    /// file system. It then has no admin socket and writes no audit events.
    ///
    /// # Errors
    /// A [`StartError`]. Nothing runs then, and a previous process continues.
    #[boxed]
    pub async fn start(self) -> Result<Node, StartError> {
        let Settings { material, listeners, peers, .. } = self.settings;
        let (dir, inherited, serving, hands_over) = match self.succession {
            Some(Succession { dir, inherited, serving, hands_over }) => {
                (Some(dir), inherited, serving, hands_over)
            }
            None => {
                let dir =
                    open_agent_dir(&self.data_dir, material.cert.is_some()).map_err(StartError::File)?;
                (dir, Inherited::default(), None, false)
            }
        };
        let stop = CancellationToken::new();
        let data_dir = dir.as_ref().map(NodeDir::root);
        let own = OwnSources::start(&material, self.clock, &self.kind.name, data_dir, stop.child_token());
        let own = Arc::new(own.await.map_err(StartError::Material)?);
        let credentials = own.credentials();
        let identity = credentials.current().identity().and_then(|own| own.id().cloned());
        let start = Startup {
            identity,
            credentials,
            member: None,
            listeners,
            peers,
            own: Some(own),
            admin_ports: self.admin_ports,
            metrics_tls: None,
            parser: self.parser,
            reloads: self.reloads,
            stop,
            stale: StaleGate::default(),
            held_until: None,
            watch_ct: self.watch_ct,
            inherited,
            hands_over,
        };
        let node = start.run(dir).await?;
        tracing::info!(id = %node.agent, "the agent runs");
        notify_previous(serving);
        Ok(node)
    }
}

/// Opens the data directory of an agent. None if it cannot be written and the agent does not need it.
fn open_agent_dir(data_dir: &Path, is_optional: bool) -> Result<Option<NodeDir>, FileError> {
    let why = match NodeDir::open(data_dir) {
        _ if is_optional && data_dir.as_os_str().is_empty() => "none is configured".to_owned(),
        Err(error) if is_optional && error.is_unwritable() => error.explain().to_string(),
        opened => return opened.map(Some),
    };
    tracing::warn!(
        why,
        hint = "name a writable directory with --data-dir",
        "running without a data directory: no admin socket, no audit events, and a new id in end-to-end \
         sessions at each start"
    );
    Ok(None)
}
