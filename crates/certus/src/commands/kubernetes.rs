//! `certus kubernetes`: managers in pods, and what pods publish.

mod admission;
mod join_secret;
pub(crate) mod manager;
mod pod_signer;
pub(crate) mod publish;

use std::path::Path;

use certus_node::kubernetes::KubernetesClient;
use certus_node::system_clock;
use certus_pki::Diagnostic;

use crate::args::KubernetesCommand;

/// Returns a client with the addresses that Kubernetes sets in each container. `instead` names the commands for
/// other machines.
fn client(service_account_dir: &Path, instead: &str) -> Result<KubernetesClient, Diagnostic> {
    let server = KubernetesCommand::api_server()
        .map_err(|why| why.hint(format!("outside of Kubernetes: {instead}")))?;
    KubernetesClient::new(server, service_account_dir.to_owned(), system_clock())
}
