//! Changes the configuration of a running node.

use certus_node_proxy::error::ProxyError;
use certus_node_proxy::reload::Reloaded;
use certus_pki::diagnostic::Explain;
use certus_sources::oidc::{OidcSource, TokenSource};

use crate::config_handle::Settings;

impl super::Node {
    /// Replaces all settings. A live connection is closed only if the rules of its listener or peer require it.
    ///
    /// # Errors
    /// A new address cannot be bound, or credentials cannot be used. Nothing has changed then.
    #[certus_runtime::boxed]
    pub async fn apply(&self, settings: Settings) -> Result<Reloaded, ProxyError> {
        let Settings {
            listeners,
            peers,
            material,
            managers,
            staleness,
            workloads,
            certificates,
            ssh,
            report_connections,
        } = settings;
        // Held to the end, so that two calls do not mix their settings.
        let mut proxy = self.proxy.write().await;
        let mut done = self.config_handle.reload(&mut proxy, &material, listeners, peers).await?;
        *self.bound.lock() = proxy.all_bound();
        let Some(member) = &self.member else { return Ok(done) };
        done.cut += self.set_ssh(&proxy, ssh);
        if !managers.is_empty()
            && let Some(dir) = &self.dir
            && let Some(Err(error)) = self.handover.ownership.write(|| dir.keep_managers(&managers))
        {
            let why = error.explain();
            tracing::warn!(code = %why.code, %why, "cannot store the managers' addresses");
        }
        // Fails only if the credential task has ended, which `Node::failed` reports.
        let _ = member
            .events
            .send(crate::member::events::CredentialEvent::Reconfigured(managers, staleness))
            .await;
        self.set_workloads(&workloads);
        self.set_certificates(certificates);
        self.set_reporting(report_connections);
        Ok(done)
    }

    /// Shows a refused reload in `/ready`, in the metrics and to the managers. `None` ends that.
    #[doc(hidden)]
    #[certus_runtime::boxed]
    pub async fn set_refused_reload(&self, why: Option<certus_pki::Diagnostic>) {
        self.metrics.task_failing(certus_runtime::metrics::SideTask::Reload, why.is_some());
        self.refused_reload.lock().clone_from(&why);
        if let Some(member) = &self.member {
            // Fails only if the credential task has ended, which `Node::failed` reports.
            let _ = member.events.send(crate::member::events::CredentialEvent::ReloadRefused(why)).await;
        }
    }

    /// Sets whether the node reports its listeners, peer entries, connections and failures to the managers, as it does
    /// by default. No effect for an agent.
    pub fn set_reporting(&self, is_on: bool) {
        if let Some(member) = &self.member {
            member.is_reporting.send_replace(is_on);
        }
    }

    /// Names the file with the token of the pod's service account. If the managers refuse the node's
    /// certificate, for example after a restore, the node joins again with that token. No effect for an
    /// agent.
    #[certus_runtime::boxed]
    pub async fn set_service_account_token(&self, file: std::path::PathBuf) {
        self.set_token_source(OidcSource::new(TokenSource::File(file))).await;
    }

    /// Names the source of the tokens by which a rule has admitted the node. Each renewal shows a fresh one.
    #[doc(hidden)]
    #[certus_runtime::boxed]
    pub async fn set_token_source(&self, source: OidcSource) {
        if let Some(member) = &self.member {
            // Fails only if the credential task has ended, which `Node::failed` reports.
            let _ = member.events.send(crate::member::events::CredentialEvent::TokenSource(source)).await;
        }
    }
}
