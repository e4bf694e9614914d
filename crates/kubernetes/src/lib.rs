//! Certus in Kubernetes: a client of its API, the first start of a manager's pod, the controllers that run
//! beside a manager, the names in the certificates of pods and Services, and the files of the init container.

mod admission;
pub mod api;
pub mod bootstrap;
pub mod inject;
pub mod join_secret;
mod pod_names;
mod pod_signer;
pub mod probes;
pub mod publish;
mod root_publisher;
pub mod service_files;
pub mod service_names;

use certus_server::{AdmittedAccount, Manager};

use crate::admission::Admission;
use crate::api::{KubernetesClient, SignerName};
use crate::join_secret::Pod;
use crate::pod_signer::PodSigner;

/// The Kubernetes objects that a manager's controllers read and write.
pub struct ControllerOptions {
    /// The Secret in which the managers find each other.
    pub join_secret: String,
    /// The Secret to which the first operator's token is written.
    pub operator_secret: Option<String>,
    /// The ConfigMap that gets the pin and the roots, in each namespace whose pods are admitted.
    pub roots_config_map: Option<String>,
    /// The signer name of the `podCertificate` volumes that are signed.
    pub pod_signer: Option<SignerName>,
    /// The service accounts whose pods get a `podCertificate`.
    pub pod_certificate: Vec<AdmittedAccount>,
}

/// Runs the controllers beside `manager`. They act only while it is the leader.
pub async fn run_controllers(
    options: &ControllerOptions,
    pod: &Pod,
    client: &KubernetesClient,
    manager: &Manager,
) -> ! {
    let admission = Admission::new(options, pod, client);
    let signer = async {
        match PodSigner::new(options, client, manager) {
            Some(signer) => signer.run().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        never = admission.run(manager) => never,
        never = signer => never,
        never = root_publisher::run(options.roots_config_map.as_deref(), client, manager) => never,
    }
}
