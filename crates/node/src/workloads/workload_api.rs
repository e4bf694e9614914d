//! The X.509 profile of the SPIFFE Workload API. The calls for JWT-SVIDs answer `UNIMPLEMENTED`.

use std::time::Duration;

use certus_pki::chain::suits_svids;
use certus_wire::rpc::Outgoing;
use certus_wire::spiffe::spiffe_workload_api_server::SpiffeWorkloadApi;
use certus_wire::spiffe::{
    JwtBundlesRequest, JwtBundlesResponse, X509BundlesRequest, X509BundlesResponse, X509svid,
    X509svidRequest, X509svidResponse,
};
use futures_util::stream;
use tonic::{Code, Request, Response, Status};

use super::source::Source;

/// Every call must have this header. A program that is tricked into a request cannot add it (SPIFFE Workload
/// Endpoint, 3).
const HEADER: &str = "workload.spiffe.io";
/// How long a stream waits for a certificate that the worker is requesting. A manager answers much sooner.
const REQUEST_WAIT: Duration = Duration::from_secs(5);

/// Returns the current message of a stream; `None` if there is none yet.
type Current<M> = fn(&Source) -> Result<Option<M>, Status>;

#[tonic::async_trait]
impl SpiffeWorkloadApi for Source {
    async fn fetch_x509svid(
        &self,
        request: Request<X509svidRequest>,
    ) -> Result<Response<Outgoing<X509svidResponse>>, Status> {
        answer(self, &request, svids)
    }

    async fn fetch_x509_bundles(
        &self,
        request: Request<X509BundlesRequest>,
    ) -> Result<Response<Outgoing<X509BundlesResponse>>, Status> {
        answer(self, &request, bundles)
    }

    /// No key signs JWT-SVIDs. Without this answer, go-spiffe's `NewBundleSource` would wait for ever.
    async fn fetch_jwt_bundles(
        &self,
        request: Request<JwtBundlesRequest>,
    ) -> Result<Response<Outgoing<JwtBundlesResponse>>, Status> {
        answer(self, &request, |source| {
            let none = |_| JwtBundlesResponse {
                bundles: [(source.trust_domain.clone(), br#"{"keys":[]}"#.to_vec())].into(),
            };
            Ok(bundles(source)?.map(none))
        })
    }
}

fn svids(source: &Source) -> Result<Option<X509svidResponse>, Status> {
    let Some(certified) = source.svid()? else { return Ok(None) };
    let key = certified.key.to_pkcs8_der().map_err(|error| Status::internal(error.to_string()))?;
    // The bundle has the cluster's own root, so a library needs none of an external CA's certificates.
    let (leaf, cas) = certified.chain.split_at(certified.chain.len().min(1));
    let chain = leaf.iter().chain(cas.iter().filter(|ca| suits_svids(ca)));
    let svid = X509svid {
        spiffe_id: source.spiffe_id.clone(),
        x509_svid: chain.flatten().copied().collect(),
        x509_svid_key: key.to_vec(),
        bundle: source.roots(<[u8]>::to_vec),
    };
    Ok(Some(X509svidResponse { svids: vec![svid] }))
}

/// The roots need no certificate, so they are also served while no manager answers.
fn bundles(source: &Source) -> Result<Option<X509BundlesResponse>, Status> {
    source.check_running()?;
    match source.svid() {
        Err(status) if status.code() == Code::PermissionDenied => Err(status),
        _ => Ok(Some(X509BundlesResponse {
            bundles: [(source.trust_domain.clone(), source.roots(<[u8]>::to_vec))].into(),
        })),
    }
}

/// Returns a stream with the current message, and then with each different one.
fn answer<Q, M>(
    source: &Source,
    request: &Request<Q>,
    current: Current<M>,
) -> Result<Response<Outgoing<M>>, Status>
where
    M: Clone + PartialEq + Send + Sync + 'static,
{
    if request.metadata().get(HEADER).is_none_or(|value| value != "true") {
        return Err(Status::invalid_argument(format!("the call lacks the metadata `{HEADER}: true`")));
    }
    let messages = stream::try_unfold((source.clone(), None), move |(mut source, sent)| async move {
        let message = next(&mut source, sent.as_ref(), current).await?;
        Ok(Some((message.clone(), (source, Some(message)))))
    });
    Ok(Response::new(Box::pin(messages)))
}

/// Waits for a message other than `sent`.
async fn next<M: PartialEq>(source: &mut Source, sent: Option<&M>, current: Current<M>) -> Result<M, Status> {
    let mut deadline = None;
    loop {
        match current(source)? {
            Some(message) if Some(&message) != sent => return Ok(message),
            Some(_) => source.changed().await,
            None => {
                let deadline = *deadline.get_or_insert_with(|| tokio::time::Instant::now() + REQUEST_WAIT);
                let changed = tokio::time::timeout_at(deadline, source.changed()).await;
                changed.map_err(|_| Status::unavailable("the worker waits for a manager"))?;
            }
        }
    }
}
