//! The signer of `podCertificate` volumes. The leader answers kubelet's `PodCertificateRequest`s, and
//! publishes the roots as a `ClusterTrustBundle`.
//!
//! A denial is final for the pod. A transient failure is therefore never written as a denial: the request is
//! retried.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use certus_pki::{Diagnostic, ErrorCode, Explain, San, pem};
use certus_runtime::log_throttle::{LineLimits, LogThrottle};
use certus_server::{AdmittedAccount, Manager, PodCertificate, PodOrder};
use tokio::time::sleep;

use crate::ControllerOptions;
use crate::api::{KubernetesClient, KubernetesError, PodAnswer, PodRequest, SignerName, retry_pause};
use crate::pod_names::pod_names;

/// How often leadership and roots are checked, and the pause before another watch.
const INTERVAL: Duration = Duration::from_secs(1);
/// The roots are written again after this time, in case the object was deleted or changed.
const REPUBLISH: Duration = Duration::from_secs(60);
/// How long a certificate is reused while the request's status cannot be written. Kubernetes refuses a
/// certificate whose `notBefore` is much older.
const ANSWER_REUSE: Duration = Duration::from_secs(120);

/// How long a request is skipped after the API server refused its answer, for example because the clocks
/// differ.
const REFUSED_PAUSE: Duration = Duration::from_secs(600);
/// The limit of skipped requests. After so many refusals, the API server is unlikely to accept any answer.
const REFUSED_MAX: usize = 1_000;

/// The signer of `podCertificate` volumes.
pub(crate) struct PodSigner<'a> {
    name: &'a SignerName,
    admitted: &'a [AdmittedAccount],
    client: &'a KubernetesClient,
    manager: &'a Manager,
    throttle: LogThrottle<(ErrorCode, &'static str)>,
}

/// Answers that the API server did not store. The cluster records each certificate, so a retry must not issue
/// another one.
#[derive(Default)]
struct FailedAnswers {
    unwritten: Option<Unwritten>,
    /// The UIDs of the requests whose answers were refused, and when.
    refused: HashMap<String, Instant>,
}

/// An answer that could not be written.
struct Unwritten {
    request_uid: String,
    answer: PodAnswer,
    since: Instant,
}

impl<'a> PodSigner<'a> {
    /// Creates the signer; `None` if the options name no signer.
    pub(crate) fn new(
        options: &'a ControllerOptions,
        client: &'a KubernetesClient,
        manager: &'a Manager,
    ) -> Option<PodSigner<'a>> {
        let throttle = LogThrottle::new(LineLimits { total: 16, ..LineLimits::default() });
        Some(PodSigner {
            name: options.pod_signer.as_ref()?,
            admitted: &options.pod_certificate,
            client,
            manager,
            throttle,
        })
    }

    /// Runs beside the manager.
    pub(crate) async fn run(&self) -> ! {
        tokio::select! {
            never = self.answer_requests() => never,
            never = self.publish_roots() => never,
        }
    }

    async fn answer_requests(&self) -> ! {
        let mut answers = FailedAnswers::default();
        let mut failures = 0;
        loop {
            if self.manager.leads() {
                let watched = tokio::select! {
                    watched = self.watch(&mut answers) => watched,
                    () = async { while self.manager.leads() { sleep(INTERVAL).await } } => Ok(()),
                };
                match watched {
                    Ok(()) => failures = 0,
                    Err(why) => {
                        self.warn(&why, "pods get no certificates");
                        failures += 1;
                        sleep(retry_pause(failures)).await;
                    }
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Answers the requests of one watch. The next watch lists the unanswered requests again.
    async fn watch(&self, answers: &mut FailedAnswers) -> Result<(), Diagnostic> {
        let FailedAnswers { unwritten, refused } = answers;
        refused.retain(|_, at| at.elapsed() < REFUSED_PAUSE);
        let mut requests = self.client.pod_requests(self.name).await?;
        self.manager.prepare_for_pods().await?;
        while let Some(request) = requests.next().await? {
            if refused.contains_key(&request.uid) || refused.len() >= REFUSED_MAX {
                continue;
            }
            let is_current =
                |one: &mut Unwritten| one.request_uid == request.uid && one.since.elapsed() < ANSWER_REUSE;
            let (answer, since) = match unwritten.take_if(is_current) {
                Some(earlier) => (earlier.answer, earlier.since),
                None => (self.answer(&request).await?, Instant::now()),
            };
            match self.client.answer_pod(&request, &answer).await {
                Ok(Ok(())) | Err(KubernetesError::Missing(_)) => {}
                // Skip this request, so that it does not block the other pods.
                Ok(Err(why)) => {
                    self.warn(&why.fact("pod", &request.pod), "a pod did not get its certificate");
                    refused.insert(request.uid, Instant::now());
                }
                Err(error) => {
                    *unwritten = Some(Unwritten { request_uid: request.uid, answer, since });
                    // After a conflict the watch sends the request again, unless another manager has answered
                    // it.
                    if !matches!(error, KubernetesError::Conflict) {
                        return Err(error.explain());
                    }
                }
            }
        }
        Ok(())
    }

    async fn answer(&self, request: &PodRequest) -> Result<PodAnswer, Diagnostic> {
        match order(self.admitted, request) {
            Ok(order) => {
                let PodCertificate { chain, validity } = self.manager.issue_to_pod(order).await?;
                Ok(PodAnswer::Issued { chain, validity })
            }
            Err((reason, message)) => {
                tracing::info!(pod = request.pod, account = %request.account, reason, "a pod is denied a certificate");
                Ok(PodAnswer::Denied { reason, message })
            }
        }
    }

    /// Keeps the `ClusterTrustBundle` equal to `certus cluster bundle`, so that pods follow a new root.
    async fn publish_roots(&self) -> ! {
        let mut published: Option<(String, Instant)> = None;
        let mut failures = 0;
        loop {
            let current = self.manager.credentials().current();
            let roots = current.bundle().roots().iter().map(|root| pem::encode(pem::CERTIFICATE, root.der()));
            let roots: String = roots.collect();
            let leads = self.manager.leads();
            published.take_if(|(text, at)| !leads || *text != roots || at.elapsed() > REPUBLISH);
            if leads && published.is_none() {
                match self.client.publish_roots(self.name, &roots).await {
                    Ok(()) => {
                        published = Some((roots, Instant::now()));
                        failures = 0;
                    }
                    Err(error) => {
                        self.warn(&error.explain(), "the roots for pods are not up to date");
                        failures += 1;
                        sleep(retry_pause(failures)).await;
                    }
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Logs a failure, at most once a minute for each kind.
    fn warn(&self, why: &Diagnostic, what: &'static str) {
        if self.throttle.allow_key((why.code, what), Instant::now()).is_some() {
            tracing::warn!(code = %why.code, %why, hint = why.hint, "{what}; it is tried again");
        }
    }
}

/// Returns the order for a pod's certificate, or the reason and message of the denial. Kubernetes defines two
/// of the reasons.
fn order(admitted: &[AdmittedAccount], request: &PodRequest) -> Result<PodOrder, (&'static str, String)> {
    let pod = &request.pod;
    let account = &request.account;
    if !admitted.iter().any(|rule| rule.account == *account) {
        let message =
            format!("add {account} to `podCertificates` of the managers' chart, then create the pod again");
        return Err(("ServiceAccountNotAdmitted", message));
    }
    if !request.annotations.is_empty() {
        return Err(("InvalidUnverifiedUserAnnotations", "this signer takes no userAnnotations".to_owned()));
    }
    let Some(public_key) = request.public_key.clone() else {
        return Err(("UnsupportedKeyType", "use keyType: ECDSAP256".to_owned()));
    };
    let names = pod_names(pod, account, admitted);
    if !(1..=San::PER_CERTIFICATE_MAX).contains(&names.len()) {
        let max = San::PER_CERTIFICATE_MAX;
        return Err((
            "InvalidNames",
            format!("the pod has {} valid DNS names, expected 1 to {max}", names.len()),
        ));
    }
    Ok(PodOrder {
        pod: pod.clone(),
        account: account.clone(),
        names,
        public_key,
        lifetime_max: request.lifetime_max,
    })
}
