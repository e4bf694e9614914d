//! The latency that a tunnel pair adds to a gRPC service that takes 20 ms for each response.
//!
//! 16 clients keep one connection each, and send the next request as soon as they have the response:
//! directly, and through a pair for each transport. The service and the pairs are separate processes with one
//! thread each. `--only tcp,ws` selects transports.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use certus_wire::v1::bootstrap_client::BootstrapClient;
use certus_wire::v1::bootstrap_server::{Bootstrap, BootstrapServer};
use certus_wire::v1::{
    AdmitRequest, Credentials, InfoReply, InfoRequest, JoinRequest, ListProvidersRequest, LoginReply,
    LoginRequest, ProviderList,
};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use crate::common;
use crate::common::child::{self, Child};
use crate::common::figure::Figure;
use crate::common::{Failure, authority, carriers, long, median, number_of, quantile, value_of};

/// Open connections, one for each client.
const CLIENTS: usize = 16;
/// The time that the service takes for each response.
const WORK: Duration = Duration::from_millis(20);

pub(crate) fn main() -> Result<(), Failure> {
    match child::role() {
        Some(role) if role[0] == "service" => common::runtime()?.block_on(serve()),
        Some(role) => common::runtime()?.block_on(carriers::run(&role)),
        None => common::runtime()?.block_on(drive()),
    }
}

/// A service with a small request and response, from an existing protocol.
struct Works;

#[tonic::async_trait]
impl Bootstrap for Works {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoReply>, Status> {
        tokio::time::sleep(WORK).await;
        Ok(Response::new(InfoReply { cluster: "bench".into(), ..InfoReply::default() }))
    }

    async fn give_way(
        &self,
        _: Request<certus_wire::v1::GiveWayRequest>,
    ) -> Result<Response<certus_wire::v1::GiveWayReply>, Status> {
        Err(Status::unimplemented("not part of this benchmark"))
    }

    async fn return_journal(
        &self,
        _: Request<certus_wire::v1::ReturnJournalRequest>,
    ) -> Result<Response<certus_wire::v1::ReturnJournalReply>, Status> {
        Err(Status::unimplemented("not part of this benchmark"))
    }

    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<Credentials>, Status> {
        Err(Status::unimplemented("not part of this benchmark"))
    }

    async fn admit(&self, _: Request<AdmitRequest>) -> Result<Response<Credentials>, Status> {
        Err(Status::unimplemented("not part of this benchmark"))
    }

    async fn redeem_code(
        &self,
        _: Request<certus_wire::v1::RedeemCodeRequest>,
    ) -> Result<Response<certus_wire::v1::RedeemCodeReply>, Status> {
        Err(Status::unimplemented("not part of this benchmark"))
    }

    async fn list_providers(
        &self,
        _: Request<ListProvidersRequest>,
    ) -> Result<Response<ProviderList>, Status> {
        Err(Status::unimplemented("not part of this benchmark"))
    }

    async fn login(&self, _: Request<LoginRequest>) -> Result<Response<LoginReply>, Status> {
        Err(Status::unimplemented("not part of this benchmark"))
    }
}

async fn serve() -> Result<(), Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let service = BootstrapServer::new(Works);
    let server = tonic::transport::Server::builder().tcp_nodelay(true).add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    child::serve(address).await
}

async fn drive() -> Result<(), Failure> {
    let rounds = number_of("--rounds", if long() { 15 } else { 5 })?;
    let slice = Duration::from_secs(if long() { 4 } else { 2 });
    let dir = tempfile::tempdir()?;
    let authority = authority::Authority::new()?;
    authority.write(dir.path(), "server")?;
    authority.write(dir.path(), "client")?;
    let service = Child::start(&["service"])?;
    let only = value_of("--only");
    let wanted = |name: &&str| only.as_deref().is_none_or(|only| only.split(',').any(|one| one == *name));
    let mut ways = Vec::new();
    for name in ["tcp", "h2", "ws", "quic"].into_iter().filter(wanted) {
        let ends = carriers::pair(name, dir.path(), service.address)?;
        ways.push((name, ends, Vec::new()));
    }
    println!("load {}; {rounds} rounds", common::load());
    for round in 0..rounds {
        for (name, ends, rows) in &mut ways {
            let direct = measure(service.address, slice).await?;
            let ours = measure(ends[1].address, slice).await?;
            eprintln!("{} {name:<5} {ours:.0?} direct {direct:.0?}", round + 1);
            rows.push((ours, direct));
        }
    }
    println!("microseconds until the response of a gRPC service that takes 20 ms; medians of the rounds");
    println!("{:<6}{:>9} {:>9} {:>9}   {:>9} {:>9}", "", "p50", "direct", "/direct", "p99", "direct");
    for (name, _, rows) in &ways {
        let of = |column: fn(&([f64; 2], [f64; 2])) -> f64| median(rows.iter().map(column));
        if *name == "tcp" {
            Figure::ratio(
                "response time of a gRPC service that works 20 ms, over no proxy",
                of(|row| row.0[0] / row.1[0]),
            )
            .at_most(1.05)
            .print();
        }
        println!(
            "{name:<6}{:>9.0} {:>9.0} {:>8.3}x   {:>9.0} {:>9.0}",
            of(|row| row.0[0]),
            of(|row| row.1[0]),
            of(|row| row.0[0] / row.1[0]),
            of(|row| row.0[1]),
            of(|row| row.1[1])
        );
    }
    Ok(())
}

/// The median and the 99th percentile of the latency, in microseconds.
async fn measure(port: SocketAddr, slice: Duration) -> Result<[f64; 2], Failure> {
    let mut clients = tokio::task::JoinSet::new();
    for _ in 0..CLIENTS {
        clients.spawn(async move {
            let endpoint = tonic::transport::Endpoint::new(format!("http://{port}"))?.tcp_nodelay(true);
            let mut client = BootstrapClient::new(endpoint.connect().await?);
            client.info(InfoRequest {}).await?;
            let (begin, mut waits) = (Instant::now(), Vec::new());
            while begin.elapsed() < slice {
                let sent_at = Instant::now();
                client.info(InfoRequest {}).await?;
                waits.push(sent_at.elapsed().as_secs_f64() * 1e6);
            }
            Ok::<_, Failure>(waits)
        });
    }
    let mut waits = Vec::new();
    while let Some(client) = clients.join_next().await {
        waits.extend(client??);
    }
    Ok([quantile(waits.iter().copied(), 0.5), quantile(waits, 0.99)])
}
