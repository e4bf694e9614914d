//! The generated client and server of one service, with the server as the client's transport.

use certus_wire::rpc::{Incoming, Outgoing};
use certus_wire::v1::node_client::NodeClient;
use certus_wire::v1::node_server::{Node, NodeServer};
use certus_wire::v1::{Credentials, RenewRequest, WatchReport, WatchUpdate, bootstrap_client};
use futures_util::{StreamExt, stream};
use tonic::codegen::Service;
use tonic::{Code, Request, Response, Status};

/// Returns what it was sent.
struct Echo;

#[tonic::async_trait]
impl Node for Echo {
    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<Credentials>, Status> {
        let (metadata, _, request) = request.into_parts();
        if request.csr.is_empty() {
            return Err(Status::invalid_argument("no request"));
        }
        let mut response = Response::new(Credentials { chain: vec![request.csr], ..Credentials::default() });
        *response.metadata_mut() = metadata;
        Ok(response)
    }

    async fn metrics_targets(
        &self,
        _: Request<certus_wire::v1::MetricsTargetsRequest>,
    ) -> Result<Response<certus_wire::v1::MetricsTargetList>, Status> {
        Err(Status::unimplemented("no test calls it"))
    }

    async fn certify(
        &self,
        _: Request<certus_wire::v1::CertifyRequest>,
    ) -> Result<Response<certus_wire::v1::Certified>, Status> {
        Err(Status::unimplemented("no test calls it"))
    }

    async fn return_journal(
        &self,
        _: Request<certus_wire::v1::ReturnJournalRequest>,
    ) -> Result<Response<certus_wire::v1::ReturnJournalReply>, Status> {
        Err(Status::unimplemented("no test calls it"))
    }

    async fn watch(
        &self,
        request: Request<Incoming<WatchReport>>,
    ) -> Result<Response<Outgoing<WatchUpdate>>, Status> {
        let update =
            |report: WatchReport| WatchUpdate { understands: report.understands, ..Default::default() };
        let updates = request.into_inner().map(move |report| report.map(update));
        Ok(Response::new(Box::pin(updates.chain(stream::iter([Err(Status::aborted("the end"))])))))
    }
}

fn renewal(bytes: usize) -> RenewRequest {
    RenewRequest { csr: vec![7; bytes], ..Default::default() }
}

#[tokio::test]
async fn a_call_carries_messages_metadata_and_errors() {
    let mut client = NodeClient::new(NodeServer::new(Echo));
    let mut request = Request::new(renewal(100_000));
    request.metadata_mut().insert("note", "kept".parse().unwrap());
    let response = client.renew(request).await.unwrap();
    assert_eq!(response.metadata().get("note").unwrap(), "kept");
    assert_eq!(response.into_inner().chain, [vec![7; 100_000]]);

    let refused = client.renew(renewal(0)).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, "no request"));
}

#[tokio::test]
async fn a_stream_carries_messages_in_order_and_ends_with_its_status() {
    let report = |name: &str| WatchReport { understands: vec![name.to_owned()], ..Default::default() };
    let reports = stream::iter([report("one"), WatchReport::default(), report("two")]);
    let mut updates = NodeClient::new(NodeServer::new(Echo)).watch(reports).await.unwrap().into_inner();
    for expected in ["one", "", "two"] {
        assert_eq!(updates.message().await.unwrap().unwrap().understands.concat(), expected);
    }
    assert_eq!(updates.message().await.unwrap_err().code(), Code::Aborted);
}

#[tokio::test]
async fn each_end_limits_the_size_of_messages() {
    let server = NodeServer::new(Echo);
    let clients = [
        NodeClient::new(server.clone().max_decoding_message_size(1000)),
        NodeClient::new(server.clone()).max_decoding_message_size(1000),
        NodeClient::new(server).max_encoding_message_size(1000),
    ];
    for mut client in clients {
        client.renew(renewal(900)).await.unwrap();
        assert_eq!(client.renew(renewal(1000)).await.unwrap_err().code(), Code::OutOfRange);
    }
}

#[tokio::test]
async fn an_unknown_method_is_unimplemented() {
    let mut client = bootstrap_client::BootstrapClient::new(NodeServer::new(Echo));
    let refused = client.info(certus_wire::v1::InfoRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unimplemented);
}

#[tokio::test]
async fn a_malformed_message_does_not_reach_the_service() {
    // A frame of two bytes: field 1 with a length of 5, and then nothing.
    let frame = tonic::body::Body::new("\0\0\0\0\x02\x0a\x05".to_owned());
    let request = http::Request::post("/certus.v1.Node/Renew").body(frame).unwrap();
    let response = NodeServer::new(Echo).call(request).await.unwrap();
    assert_eq!(Status::from_header_map(response.headers()).unwrap().code(), Code::Internal);
}

#[tokio::test]
async fn the_limit_of_a_server_holds_for_each_message_of_a_stream() {
    let reports = [900, 900, 1000]
        .map(|bytes| WatchReport { understands: vec!["x".repeat(bytes)], ..Default::default() });
    let mut client = NodeClient::new(NodeServer::new(Echo).max_decoding_message_size(1000));
    let updates = client.watch(stream::iter(reports)).await.unwrap().into_inner();
    let codes: Vec<_> =
        updates.map(|update| update.err().map(|status| status.code())).take(3).collect().await;
    assert_eq!(codes, [None, None, Some(Code::OutOfRange)]);
}
