//! Changes the configuration of a running node.

use std::path::Path;

use certus_pki::diagnostic::{Diagnostic, Explain};

use crate::config_handle::{ConfigParser, NodeConfig};
use crate::proxy::{Crls, ProxyError, Reloaded};
use certus_sources::oidc::{OidcSource, TokenSource};

impl super::Node {
    /// Applies another configuration: listeners, peers, and for an agent its own certificate and roots. A
    /// live connection is closed only if the rules of its listener or peer require it. The revocation lists
    /// stay.
    ///
    /// # Errors
    /// As for [`Node::reload`](super::Node::reload). Nothing has changed then.
    #[certus_runtime::boxed]
    pub async fn reconfigure(&self, next: NodeConfig) -> Result<Reloaded, ProxyError> {
        self.apply(next, None).await
    }

    /// Applies another configuration like [`reconfigure`](Self::reconfigure), and replaces the revocation
    /// lists.
    ///
    /// # Errors
    /// As for [`Node::reload`](super::Node::reload). Nothing has changed then.
    #[certus_runtime::boxed]
    pub async fn reconfigure_with_crls(&self, next: NodeConfig, crls: Crls) -> Result<Reloaded, ProxyError> {
        self.apply(next, Some(crls)).await
    }

    async fn apply(&self, next: NodeConfig, crls: Option<Crls>) -> Result<Reloaded, ProxyError> {
        let mut proxy = self.proxy.write().await;
        let managers = next.managers.clone();
        let staleness = next.staleness;
        let done = self.config_handle.reload(&mut proxy, next, crls).await?;
        *self.bound.lock() = proxy.all_bound();
        let Some(member) = &self.member else { return Ok(done) };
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
        Ok(done)
    }

    /// Sets whether the node reports its listeners, peer entries, connections and failures to the managers, as it does
    /// by default. No effect for an agent.
    pub fn set_reporting(&self, is_on: bool) {
        if let Some(member) = &self.member {
            member.is_reporting.send_replace(Some(is_on));
        }
    }

    /// Sets the parser for configuration texts, with which the admin socket reports what a candidate
    /// configuration would do to live connections. Only the first call has an effect.
    pub fn reads_by(&self, reader: ConfigParser) {
        self.reads_with_crls_by(move |text, path| Ok((reader(text, path)?, Crls::default())));
    }

    /// Sets a parser like [`reads_by`](Self::reads_by) that also returns the revocation lists.
    pub fn reads_with_crls_by(
        &self,
        reader: impl Fn(&str, &Path) -> Result<(NodeConfig, Crls), Diagnostic> + Send + Sync + 'static,
    ) {
        let _ = self.config_handle.reader.set(Box::new(reader));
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
