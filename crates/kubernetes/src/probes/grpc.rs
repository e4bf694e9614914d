//! A probe by the gRPC health checking protocol, in plain HTTP/2 as kubelet sends it.

use http::StatusCode;
use http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

use super::LOOPBACK;

const CHECK: &str = "/grpc.health.v1.Health/Check";
const SERVING: i32 = 1;

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

pub(super) async fn check(port: u16, service: String) -> Option<StatusCode> {
    let channel = Endpoint::from_shared(format!("http://{LOOPBACK}:{port}")).ok()?.connect().await.ok()?;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.ok()?;
    let request = tonic::Request::new(HealthCheckRequest { service });
    let response =
        client.unary(request, PathAndQuery::from_static(CHECK), ProstCodec::default()).await.ok()?;
    let HealthCheckResponse { status } = response.into_inner();
    Some(if status == SERVING { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE })
}
