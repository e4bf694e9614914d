//! `certus kubernetes`: runs a manager in a pod, and publishes files to ConfigMaps and Secrets.

pub(crate) mod inject;
pub(crate) mod manager;
pub(crate) mod publish;

use std::path::Path;

use certus_kubernetes::api::{KubernetesClient, api_server};
use certus_pki::Diagnostic;
use certus_runtime::clock::system_clock;

/// Returns a client with the in-cluster configuration. `instead` names the commands to use outside of Kubernetes.
fn client(service_account_dir: &Path, instead: &str) -> Result<KubernetesClient, Diagnostic> {
    let server = api_server(|name| std::env::var(name).ok())
        .map_err(|why| why.hint(format!("outside of Kubernetes: {instead}")))?;
    KubernetesClient::new(server, service_account_dir.to_owned(), system_clock())
}
