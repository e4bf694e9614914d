//! For programs that run a manager in Kubernetes: certificates for the keys that kubelet creates for pods.
//!
//! The issuer for services signs them, so they have DNS names and no SPIFFE ID.

use certus_ca::{ServiceHolder, ServiceProfile, ServiceRequest};
use certus_pki::defaults::POD_BACKDATE;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::jwt::ServiceAccount;
use certus_pki::{Certificate, Lifetime, PublicKey, San, Validity, error_code};
use tracing::info;

use super::Manager;

/// The shortest lifetime that Kubernetes accepts.
const LIFETIME_MIN: Lifetime = Lifetime::from_hours(1);

/// A certificate that a pod may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodOrder {
    /// The name of the pod, in the namespace of its account.
    pub pod: String,
    /// Its service account.
    pub account: ServiceAccount,
    /// The names in the certificate.
    pub names: Vec<San>,
    /// The key, whose possession the API server has checked.
    pub public_key: PublicKey,
    /// The maximum time from `notBefore` to `notAfter`.
    pub lifetime_max: Lifetime,
}

/// A certificate that is on record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodCertificate {
    /// The certificate chain in DER, leaf first.
    pub chain: Vec<Vec<u8>>,
    /// Its validity, as read from the certificate.
    pub validity: Validity,
}

impl Manager {
    /// Makes sure that this manager can issue certificates to pods.
    ///
    /// # Errors
    /// There is no issuer and the root's key is offline.
    pub async fn prepare_for_pods(&self) -> Result<(), Diagnostic> {
        self.context.services.ensure().await.map_err(Diagnostic::from)
    }

    /// Issues a certificate for servers and clients, after [`prepare_for_pods`](Manager::prepare_for_pods).
    /// It is on record before it is returned (I4).
    ///
    /// # Errors
    /// The cluster's certificates live less than an hour, or the managers cannot decide now.
    pub async fn issue_to_pod(&self, order: PodOrder) -> Result<PodCertificate, Diagnostic> {
        let state = &self.context.state;
        let services = &self.context.services;
        let cluster = state.read(|view| certus_ca::cluster_state(view))?;
        let lifetime = cluster.map_or(LIFETIME_MIN, |cluster| cluster.settings.leaf_lifetime);
        if lifetime < LIFETIME_MIN {
            let message = "the certificates of this cluster expire too soon for Kubernetes";
            return Err(Diagnostic::new(error_code::CONFIGURATION, message)
                .compared(format!("at least {LIFETIME_MIN}"), lifetime)
                .hint("let the pods join with a sidecar, or use a cluster with a longer --leaf-lifetime"));
        }
        let now = state.now();
        let pod = format!("{}/{}", order.account.namespace, order.pod);
        let request = ServiceRequest {
            holder: ServiceHolder::Pod { pod: pod.clone(), service_account: order.account.to_string() },
            names: order.names,
            profile: ServiceProfile::Mutual,
            public_key: order.public_key,
            not_after: Some(now.minus(POD_BACKDATE).plus(lifetime.min(order.lifetime_max))),
            replaces: None,
        };
        let (cert, der) = services.issue_at(now, request, None).await?;
        let leaf = Certificate::from_der(&der)?;
        info!(pod, serial = %cert.serial, not_after = %leaf.not_after, "a pod gets a certificate");
        Ok(PodCertificate {
            chain: services.chain_of(&cert, der)?,
            validity: Validity { not_before: leaf.not_before, not_after: leaf.not_after },
        })
    }
}
