//! `certus kubernetes …`.

mod publish;

use std::net::SocketAddr;
use std::path::PathBuf;

use certus_kubernetes::api::{SERVICE_ACCOUNT, SignerName};
use certus_pki::{ClusterName, HostPort, NodeId};
use certus_server::{AdmittedAccount, AuditLog};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::node::HealthPort;
use super::options::public_port::PublicPort;
use super::options::service_accounts::ServiceAccounts;
pub use publish::KubernetesPublish;

/// The commands of `certus kubernetes`.
#[derive(Subcommand)]
pub enum KubernetesCommand {
    /// Run a manager in a pod of a StatefulSet; the pods find each other and form one cluster
    Manager(Box<KubernetesManager>),
    /// Add the sidecar to the workloads in a YAML file that have annotations for it
    Inject(KubernetesInject),
    /// Write files of a pod to ConfigMaps and Secrets, such as a trust bundle or a token
    Publish(KubernetesPublish),
}

/// `certus kubernetes manager`.
#[derive(Args)]
#[command(
    after_help = "If --data-dir has data, the manager starts as with `certus manager start`. Otherwise the pod reads
the Secret of --join-secret, so that there is one cluster however many pods start at once:
  - If the Secret is empty, pod 0 creates the cluster, and the other pods wait.
  - If the Secret names a cluster, the pod joins it. So does a pod that has lost its volume.

Create the Secret once, without data, and keep it as long as the volumes. Its keys:
  cluster, root, managers   name of the cluster, hash of the root's key, and addresses
  founding                  the pod that creates the cluster now
  request.POD               this pod asks for a join token
  token.POD                 the managers' answer: a join token for this pod, valid for an hour
Anyone who can read or change this Secret can become a manager. So after `certus manager remove POD
--compromised`, the managers issue no join token through it until POD has rejoined with a join token
from an operator.

The Secret of --operator-secret gets the key `token`: the first operator's join token, valid for a
day. Log in with it:
  kubectl get secret certus-operator -o jsonpath='{.data.token}' | base64 -d > operator.token
  certus login certus://HOST:PORT --token-file operator.token
To get another one, for example because the operator's identity was lost:
  kubectl patch secret certus-join -p '{\"stringData\":{\"request.operator\":\"\"}}'

The pod's service account needs the verbs `get`, `patch` and `watch` for the first Secret, and
`patch` for the second one. Without `watch` the leader polls. Before you delete a pod for good, run
`certus manager remove`; it can come back with an empty volume.

Examples:
  certus kubernetes manager --advertise $(POD).certus-peers.$(NAMESPACE).svc:7443 \\
      --data-dir /var/lib/certus/manager --join-secret certus-join \\
      --operator-secret certus-operator --health-listen [::]:7445 \\
      --metrics-listen [::]:9464 --metrics-open
      Kubernetes replaces $(POD) and $(NAMESPACE) by the variables of the container"
)]
pub struct KubernetesManager {
    /// The manager's data directory, on a volume that stays when the pod is replaced
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Secret in which the managers find each other
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub join_secret: String,
    /// Secret that gets the first operator's join token [default: none; use `certus cluster operators create`]
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub operator_secret: Option<String>,
    /// Address at which other pods reach this one: its name in a headless Service
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: HostPort,
    /// Address where the manager listens; the default means IPv6 and IPv4, whichever the pod has
    #[arg(long, value_name = "IP:PORT", default_value = "[::]:7443")]
    pub listen: SocketAddr,
    /// Name of this pod, as certus-0, which is also the manager's id [default: the host name]
    #[arg(long, visible_alias = "id", value_name = "POD")]
    pub name: Option<NodeId>,
    /// Name of the cluster, if this pod creates it [default: SET.NAMESPACE, as certus.default]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<ClusterName>,
    /// File with a passphrase that encrypts the keys on the volume; the same for all pods [env:
    /// CERTUS_PASSPHRASE; default: they are not encrypted]
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Serve metrics, health and readiness over HTTP, on a loopback address
    #[arg(long, value_name = "IP:PORT")]
    pub metrics_listen: Option<SocketAddr>,
    #[command(flatten)]
    pub health: HealthPort,
    /// Also write the cluster's audit log to this file, one JSON object a line, or to `syslog`
    #[arg(long, value_name = "FILE|syslog")]
    pub audit_log: Option<AuditLog>,
    /// Sign the `podCertificate` volumes that name this signer, as certus.certus.svc/pods, and publish the roots
    /// as its ClusterTrustBundle
    #[arg(long, value_name = "DOMAIN/NAME", requires = "pod_certificate")]
    pub pod_signer: Option<SignerName>,
    /// Service accounts whose pods get such a certificate for POD.NS.pod, and an additional SAN, as in
    /// shop/web=web.shop.svc
    #[arg(long, value_name = "NS/NAME[=DNS]", value_delimiter = ',', requires = "pod_signer")]
    pub pod_certificate: Vec<AdmittedAccount>,
    /// Keep a ConfigMap with the root fingerprint and the roots in each namespace whose pods may join
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub publish_roots: Option<String>,
    /// Folder with the pod's service account
    #[arg(long, value_name = "DIR", default_value = SERVICE_ACCOUNT)]
    pub service_account_dir: PathBuf,
    #[command(flatten)]
    pub public_port: PublicPort,
    #[command(flatten)]
    pub service_accounts: ServiceAccounts,
}

/// `certus kubernetes inject`.
#[derive(Args)]
#[command(after_help = "Annotations, of the workload or of its pod template:
  certus/serve: \"8080\"            accept mutual TLS at port 8443 for this port; or 9443=8080,…
  certus/allow: edge, shop/*      the service accounts that may call; needed with certus/serve
  certus/call: 9080=web:80        the application reaches Service web at 127.0.0.1:9080;
                                  [::]:9080=web:80 opens that port to other pods too
  certus/member-of: web           the first served port is a replica of the service web, which
                                  others call with certus/call: 9080=service:web
  certus/inject: \"true\"           only an identity; \"false\" leaves a workload alone
  certus/cpu-limit: 500m          the sidecar's resources, or none; also certus/cpu-request,
                                  certus/memory-limit and certus/memory-request

If a Service in the input targets a served port, it is changed to target the sidecar's port. A new
NetworkPolicy closes all ports of such pods except the sidecar's. If the input has NetworkPolicies
for these pods, they decide who may call, and their rules get the sidecar's port. Other documents
stay as they are.
A second run keeps the settings of the first, unless you give others.
--manager or CERTUS_MANAGER names the managers [default: certus.certus.svc:7443].

Examples:
  certus kubernetes inject web.yaml --image registry.example.com/certus:0.2.0 | kubectl apply -f -
  kubectl get deployment,service web -o yaml | certus kubernetes inject | kubectl apply -f -")]
pub struct KubernetesInject {
    /// YAML or JSON with Kubernetes objects; `-` reads standard input
    #[arg(value_name = "FILE|-", default_value = "-")]
    pub file: PathBuf,
    /// Image of Certus [env: CERTUS_IMAGE; default: localhost/certus:VERSION]
    #[arg(long, value_name = "IMAGE", env = "CERTUS_IMAGE", hide_env = true, value_parser = NonEmptyStringValueParser::new())]
    pub image: Option<String>,
    /// ConfigMap with the root fingerprint in the key `pin`, in the namespace of each workload [default: certus-root]
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub roots: Option<String>,
    /// Audience of the pods' JWTs; use spiffe://CLUSTER if pods of this Kubernetes cluster join several Certus
    /// clusters [default: certus]
    #[arg(long, value_name = "AUDIENCE", value_parser = NonEmptyStringValueParser::new())]
    pub audience: Option<String>,
}

/// Checks the name of a Secret or ConfigMap, which becomes a part of a URL (RFC 1123 §2.1).
fn object_name(text: &str) -> Result<String, String> {
    let is_outer = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_known = |c: char| is_outer(c) || matches!(c, '-' | '.');
    let is_name = text.starts_with(is_outer) && text.ends_with(is_outer) && text.chars().all(is_known);
    match is_name && text.len() <= 253 {
        true => Ok(text.to_owned()),
        false => Err("expected lower-case letters, digits, hyphens and dots".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_name_cannot_lead_to_another_url() {
        assert_eq!(object_name("certus-join").as_deref(), Ok("certus-join"));
        for wrong in ["", "a/b", "..", "a?b", "Join", "-a", "a b"] {
            assert!(object_name(wrong).is_err(), "{wrong}");
        }
    }
}
