//! Envoy's secret discovery service (SDS): the workload's certificate, and the roots with the cluster's CRLs.
//!
//! A stream waits while its secret does not exist. If it failed instead, Envoy would open its port without the secret.

use std::time::Duration;

use certus_pki::escape::{line, shorten};
use certus_pki::{Certificate, Crl, Diagnostic, error_code, pem};
use certus_runtime::metrics::Metrics;
use certus_wire::rpc::{Incoming, Outgoing};
use certus_wire::sds::secret::Kind;
use certus_wire::sds::secret_discovery_service_server::SecretDiscoveryService;
use certus_wire::sds::{
    DataSource, DiscoveryRequest, DiscoveryResponse, Resource, Secret, TlsCertificate, ValidationContext,
};
use futures_util::stream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Response, Status};

use super::accepted::Accepted;
use super::source::Source;
use crate::member::dependents::{Dependents, InForce, Lists, Reporter};

const SECRET_TYPE: &str = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";
/// The names of the two secrets, as in SPIRE. The workload's SPIFFE ID and `spiffe://CLUSTER` mean the same.
const CERTIFICATE: &str = "default";
const ROOTS: &str = "ROOTCA";
/// Two secrets, with two names each.
const NAMES_MAX: usize = 4;
/// The limit of a client's text in a log line or a status.
const TEXT_CHARS_MAX: usize = 300;
/// A client that has not answered after this time fails, so that no new issuer waits for it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The service for one workload.
#[derive(Clone)]
pub(super) struct Sds {
    /// The workload's name in the status.
    pub(super) name: String,
    pub(super) dependents: Dependents,
    pub(super) source: Source,
    pub(super) lists: watch::Receiver<Lists>,
    pub(super) metrics: Metrics,
    /// What any stream has accepted since this workload started.
    pub(super) accepted: watch::Sender<Accepted>,
}

#[tonic::async_trait]
impl SecretDiscoveryService for Sds {
    async fn stream_secrets(
        &self,
        request: Request<Incoming<DiscoveryRequest>>,
    ) -> Result<Response<Outgoing<DiscoveryResponse>>, Status> {
        let subscription = Subscription {
            sds: self.clone(),
            requests: request.into_inner(),
            names: Vec::new(),
            sent: Vec::new(),
            version: 0,
            unanswered: None,
            answer_by: None,
            reporter: self.dependents.reporter(self.name.clone()),
        };
        let responses = stream::try_unfold(subscription, |mut subscription| async move {
            Ok(subscription.next().await?.map(|response| (response, subscription)))
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

/// The state of one stream.
struct Subscription {
    sds: Sds,
    requests: Incoming<DiscoveryRequest>,
    names: Vec<String>,
    /// The secrets of the last response. They are not sent again, even if Envoy has rejected them.
    sent: Vec<Resource>,
    /// The number of that response, which is its version and its nonce.
    version: u64,
    /// Its content, until Envoy has accepted or rejected it.
    unanswered: Option<InForce>,
    answer_by: Option<Instant>,
    reporter: Reporter,
}

impl Subscription {
    /// Waits until the secrets differ from those that were sent. `None` if the client has ended its stream.
    async fn next(&mut self) -> Result<Option<DiscoveryResponse>, Status> {
        loop {
            let mut content = InForce::default();
            let resources = self.resources(&mut content)?;
            if !resources.is_empty() && resources != self.sent {
                self.sent.clone_from(&resources);
                self.version += 1;
                self.unanswered = Some(content);
                self.answer_by.get_or_insert_with(|| Instant::now() + ANSWER_TIMEOUT);
                return Ok(Some(DiscoveryResponse {
                    version_info: self.version.to_string(),
                    resources,
                    type_url: SECRET_TYPE.to_owned(),
                    nonce: self.version.to_string(),
                }));
            }
            tokio::select! {
                request = self.requests.message() => match request? {
                    Some(request) => self.receive(request)?,
                    None => return Ok(None),
                },
                () = self.sds.source.changed() => {}
                Ok(()) = self.sds.lists.changed() => {}
                () = sleep_until(self.answer_by.unwrap_or_else(Instant::now)), if self.answer_by.is_some() => {
                    self.answer_by = None;
                    self.reporter.set_fault(Some(fault("Envoy has not acknowledged a secret")));
                }
            }
        }
    }

    fn receive(&mut self, request: DiscoveryRequest) -> Result<(), Status> {
        if request.response_nonce == self.version.to_string()
            && let Some(content) = self.unanswered.take()
        {
            self.answer_by = None;
            if let Some(error) = request.error_detail {
                self.sds.metrics.sds_rejected();
                let why = shorten(&error.message, TEXT_CHARS_MAX);
                tracing::warn!(workload = self.sds.source.spiffe_id, why = %line(&why), "Envoy has rejected a secret");
                self.reporter
                    .set_fault(Some(fault("Envoy has rejected a secret").fact("it says", line(&why))));
            } else {
                self.reporter.set(content.clone(), None);
                self.sds.accepted.send_modify(|accepted| accepted.add(&content));
            }
        }
        if request.resource_names.len() > NAMES_MAX {
            return Err(Status::invalid_argument(format!("a stream has at most {NAMES_MAX} secrets")));
        }
        self.names = request.resource_names;
        Ok(())
    }

    /// Returns those of the requested secrets that exist now, and describes them in `content`.
    fn resources(&self, content: &mut InForce) -> Result<Vec<Resource>, Status> {
        let source = &self.sds.source;
        source.check_running()?;
        let mut resources = Vec::new();
        for name in &self.names {
            let kind = if name == CERTIFICATE || *name == source.spiffe_id {
                self.certificate(content)?
            } else if name == ROOTS || *name == source.trust_domain {
                self.validation_context(content)
            } else {
                return Err(Status::not_found(format!(
                    "there is no secret `{}`: the certificate is `{CERTIFICATE}` or `{}`, and the roots are `{ROOTS}` or `{}`",
                    shorten(name, TEXT_CHARS_MAX),
                    source.spiffe_id,
                    source.trust_domain
                )));
            };
            resources.extend(kind.map(|kind| Resource {
                type_url: SECRET_TYPE.to_owned(),
                value: Some(Secret { name: name.clone(), kind: Some(kind) }),
            }));
        }
        Ok(resources)
    }

    fn certificate(&self, content: &mut InForce) -> Result<Option<Kind>, Status> {
        let is_certificate = |secret: &Secret| matches!(secret.kind, Some(Kind::TlsCertificate(_)));
        let had_one = || self.sent.iter().filter_map(|resource| resource.value.as_ref()).any(is_certificate);
        let certified = match self.sds.source.svid() {
            Ok(Some(certified)) => certified,
            Err(status) if had_one() => return Err(status),
            _ => return Ok(None),
        };
        content.certs = vec![certified.id];
        let key = certified.key.to_pem().map_err(|error| Status::internal(error.to_string()))?;
        Ok(Some(Kind::TlsCertificate(TlsCertificate {
            certificate_chain: Some(inline(
                certified.chain.iter().flat_map(|der| certificate_pem(der)).collect::<Vec<_>>(),
            )),
            private_key: Some(inline(key.as_bytes())),
        })))
    }

    /// Returns the roots only together with the CRLs: without those, Envoy would accept revoked callers. A forbidden
    /// workload gets them too, because its Envoy goes on with the last certificate.
    fn validation_context(&self, content: &mut InForce) -> Option<Kind> {
        let crls = self.sds.lists.borrow().crls.clone();
        (!crls.is_empty()).then(|| {
            let current = self.sds.source.credentials.current();
            let roots =
                current.bundle().roots().iter().filter_map(|root| Certificate::from_der(root.der()).ok());
            content.roots = Some(roots.map(|root| root.key_hash()).collect());
            content.lists = Some(crls.iter().filter_map(|crl| crl.authority_key_id.clone()).collect());
            Kind::ValidationContext(ValidationContext {
                trusted_ca: Some(inline(self.sds.source.roots(certificate_pem))),
                crl: Some(inline(crls.iter().map(Crl::to_pem).collect::<String>())),
            })
        })
    }
}

fn fault(message: &str) -> Diagnostic {
    Diagnostic::new(error_code::DELIVERY, message).hint("see Envoy's log")
}

fn certificate_pem(der: &[u8]) -> Vec<u8> {
    pem::encode(pem::CERTIFICATE, der).into_bytes()
}

fn inline(bytes: impl Into<Vec<u8>>) -> DataSource {
    DataSource { inline_bytes: bytes.into() }
}
