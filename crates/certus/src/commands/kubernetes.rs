//! `certus kubernetes`: managers in pods, and what pods publish.

mod admission;
mod join_secret;
pub(crate) mod manager;
mod pod_signer;
pub(crate) mod publish;

use std::path::Path;

use certus_node::kubernetes::KubernetesClient;
use certus_node::system_clock;
use certus_pki::{Diagnostic, HostPort, error_code};

/// Returns a client with the addresses that Kubernetes sets in each container. `instead` names the commands for
/// other machines.
fn client(service_account_dir: &Path, instead: &str) -> Result<KubernetesClient, Diagnostic> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST"), variable("KUBERNETES_SERVICE_PORT"));
    let server = certus_pki::host_port::join(&host, port.parse().unwrap_or(443)).parse::<HostPort>();
    let server = server.map_err(|_| {
        Diagnostic::new(error_code::USAGE, "this is not a pod of Kubernetes")
            .compared("the API server's address in KUBERNETES_SERVICE_HOST", format!("`{host}`"))
            .hint(format!("outside of Kubernetes: {instead}"))
    })?;
    KubernetesClient::new(server, service_account_dir.to_owned(), system_clock())
}
