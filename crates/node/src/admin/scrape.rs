//! Metrics over mutual TLS: the port at which a node serves them, and the worker that fetches them for Prometheus.
//!
//! Prometheus cannot verify a SPIFFE ID. So it asks the worker on its own machine, on loopback, and that worker
//! authenticates each node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::{Request, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use certus_client::api::Api;
use certus_pki::{AcceptPolicy, Diagnostic, Explain, IdPattern, NodeId, Role, SpiffeId, error_code};
use certus_runtime::net::connect::{connect, unreachable};
use certus_runtime::net::http1;
use certus_tls::{Client, ClientOptions, Credentials, Server, ServerOptions};
use certus_wire::v1;
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use serde_json::json;

use super::connections::json_response;
use super::{ANSWER_BYTES_MAX, OPENMETRICS};

/// The name of these connections in listings. No listener or peer entry can have it.
const NAME: &str = "--metrics-for";
/// Shorter than Prometheus' timeout, so that the answer has the reason.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The port at which a node of a cluster serves its metrics over mutual TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsTls {
    /// The ids of the workers that may read them.
    pub scrapers: Vec<NodeId>,
    /// Its address; `None` for the default of the node's role.
    pub listen: Option<SocketAddr>,
}

impl MetricsTls {
    pub(super) fn server(&self, own: &SpiffeId, credentials: Credentials) -> Server {
        let pattern = |id: &NodeId| IdPattern {
            id: Some(id.clone()),
            ..IdPattern::role(own.cluster.clone(), Role::Worker)
        };
        let accept = AcceptPolicy::only(self.scrapers.iter().map(pattern).collect());
        Server::new(credentials, ServerOptions { name: NAME.into(), ..ServerOptions::new(accept) })
    }
}

/// The fetcher of other nodes' metrics.
pub(crate) struct Scraper {
    own: SpiffeId,
    credentials: Credentials,
    /// Set once the worker runs.
    pub(crate) api: OnceLock<Api>,
    /// The managers' last list, by `ROLE/ID`. Scrapes go on with it while no manager answers.
    targets: Mutex<BTreeMap<String, (SpiffeId, String)>>,
}

impl Scraper {
    pub(crate) fn new(own: SpiffeId, credentials: Credentials) -> Arc<Scraper> {
        Arc::new(Scraper { own, credentials, api: OnceLock::new(), targets: Mutex::default() })
    }

    /// Returns the routes `GET /targets` and `GET /metrics/ROLE/ID`, for the loopback port at `address`.
    pub(super) fn router(self: &Arc<Self>, address: SocketAddr) -> Router {
        let (lister, fetcher) = (self.clone(), self.clone());
        Router::new()
            .route("/targets", get(move || async move { or_error(lister.discovery(address).await) }))
            .route(
                "/metrics/{role}/{id}",
                get(move |uri: Uri| async move { or_error(fetcher.metrics(uri.path()).await) }),
            )
    }

    /// Returns the targets in the format of Prometheus' HTTP service discovery.
    async fn discovery(&self, address: SocketAddr) -> Result<Response, Diagnostic> {
        self.refresh().await?;
        let targets = self.targets.lock();
        let others = targets.iter().filter(|(_, (node, _))| *node != self.own);
        let others = others.map(|(name, (node, _))| (node, format!("/metrics/{name}")));
        let group = |(node, path): (&SpiffeId, String)| json!({ "targets": [address], "labels": { "__metrics_path__": path, "instance": name_of(node) } });
        let groups = others.chain([(&self.own, "/metrics".to_owned())]).map(group);
        Ok(json_response(StatusCode::OK, &groups.collect()))
    }

    async fn refresh(&self) -> Result<(), Diagnostic> {
        let api = self
            .api
            .get()
            .ok_or_else(|| Diagnostic::new(error_code::UNAVAILABLE, "the worker is starting"))?;
        let list =
            api.node(async |mut client| client.metrics_targets(v1::MetricsTargetsRequest {}).await).await;
        let targets = list.map_err(|error| error.explain())?.targets.into_iter().filter_map(|target| {
            let node: SpiffeId = target.node.parse().ok()?;
            Some((name_of(&node), (node, target.address)))
        });
        *self.targets.lock() = targets.collect();
        Ok(())
    }

    async fn metrics(&self, path: &str) -> Result<Response, Diagnostic> {
        let name = path.trim_start_matches("/metrics/");
        let find = || self.targets.lock().get(name).cloned();
        // Prometheus keeps its list across a restart of this worker.
        if find().is_none() {
            self.refresh().await?;
        }
        let (node, address) = find().ok_or_else(|| {
            Diagnostic::new(
                error_code::UNKNOWN_NODE,
                format!("{name} is offline, or does not serve its metrics to this worker"),
            )
            .hint(format!("start it with --metrics-for {}", self.own.id))
        })?;
        let tcp = connect(&address, CONNECT_TIMEOUT).await.map_err(|error| {
            unreachable(name, &address, &error)
                .hint("open that port in the firewall, or set --metrics-tls-listen there")
        })?;
        let options =
            ClientOptions { name: NAME.into(), ..ClientOptions::new(AcceptPolicy::only(vec![node.into()])) };
        let tls = Client::new(self.credentials.clone(), options).connect(tcp).await?;
        let failed = |why: &dyn std::fmt::Display| {
            Diagnostic::new(error_code::PEER_UNREACHABLE, format!("{name} did not return its metrics"))
                .fact("because", why)
        };
        let request = Request::get("/metrics").header(header::HOST, "localhost").body(Bytes::new());
        let response = http1::send(Box::new(tls), request.map_err(|error| failed(&error))?).await;
        let (head, body) = response.map_err(|error| failed(&error))?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(|error| failed(&error))?;
        Ok((head.status, [(header::CONTENT_TYPE, OPENMETRICS)], body.to_bytes()).into_response())
    }
}

fn name_of(node: &SpiffeId) -> String {
    format!("{}/{}", node.role, node.id)
}

fn or_error(result: Result<Response, Diagnostic>) -> Response {
    result.unwrap_or_else(|why| {
        let hint = why.hint.as_ref().map(|hint| format!("hint: {hint}\n")).unwrap_or_default();
        (StatusCode::BAD_GATEWAY, format!("{why}\n{hint}")).into_response()
    })
}
