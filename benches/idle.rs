//! Memory of an idle mutual TLS connection: how much the process grows for each one, after a message of 64
//! bytes in each direction.
//!
//! Bare rustls and our `Server` hold only the connection itself. Proxies also hold the connection to the
//! service; over h2 and quic, a stream is measured on a connection that has no others. `--connections N`
//! (1000), `--only "tcp listener"` for one row.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::{AcceptPolicy, Allow};
use certus_tls::{Server, ServerOptions};
use rustls::ClientConfig;
use tokio::io::AsyncReadExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::common;
use crate::common::child::{self, Child};
use crate::common::direct::{Direct, Duplex, Held};
use crate::common::figure::Figure;
use crate::common::foreign::Program;
use crate::common::{Failure, authority, bare, carriers, number_of, service, value_of};

/// The proxies that are measured.
const KINDS: [&str; 5] = ["bare", "tcp", "h2", "ws", "quic"];
/// Connections before the first measurement, so that one-time allocations are not counted.
const WARM: usize = 50;
/// Concurrent handshakes.
const AT_ONCE: usize = 8;
/// The time until idle buffers have shrunk.
const SETTLE: Duration = Duration::from_secs(1);

pub(crate) fn main() -> Result<(), Failure> {
    child::many_files();
    match child::role() {
        Some(role) if role[0] == "server" => common::runtime()?.block_on(serve(&role)),
        Some(role) => common::runtime()?.block_on(carriers::run(&role)),
        None => common::runtime()?.block_on(drive()),
    }
}

/// A TLS server that echoes data itself.
async fn serve(role: &[String]) -> Result<(), Failure> {
    let [_, kind, dir] = role else { return Err("a child process needs three arguments".into()) };
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    if kind == "certus" {
        let publisher = authority::read_publisher(Path::new(dir), "server")?;
        let allow = Allow::Id(format!("spiffe://{}/worker/*", authority::CLUSTER).parse()?);
        let server =
            Arc::new(Server::new(publisher.credentials(), ServerOptions::new(AcceptPolicy::new(allow))));
        tokio::spawn(async move {
            let _publisher = publisher;
            while let Ok((tcp, _)) = listener.accept().await {
                let server = server.clone();
                tokio::spawn(
                    async move { echo(server.accept(tcp).await.map_err(std::io::Error::other)?).await },
                );
            }
        });
    } else {
        let acceptor = TlsAcceptor::from(bare::server_config(Path::new(dir), "server")?);
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                tokio::spawn(async move { echo(acceptor.accept(tcp).await?).await });
            }
        });
    }
    child::serve(address).await
}

async fn echo<IO: AsyncRead + AsyncWrite + Unpin>(mut io: IO) -> std::io::Result<()> {
    let mut buffer = [0; 64];
    loop {
        let count = io.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        io.write_all(&buffer[..count]).await?;
        io.flush().await?;
    }
}

/// Opens connections and keeps them.
enum Dialer {
    Bare(Arc<ClientConfig>, SocketAddr),
    Plain(SocketAddr),
    Ours(Box<Direct>),
}

impl Dialer {
    async fn dial(&self) -> Result<Box<dyn Duplex>, Failure> {
        match self {
            Dialer::Bare(config, to) => {
                let tcp = TcpStream::connect(to).await?;
                Ok(Box::new(TlsConnector::from(config.clone()).connect(bare::host()?, tcp).await?))
            }
            Dialer::Plain(to) => Ok(Box::new(TcpStream::connect(to).await?)),
            Dialer::Ours(direct) => {
                let Held { stream, .. } = direct.dial().await?;
                Ok(stream)
            }
        }
    }
}

async fn drive() -> Result<(), Failure> {
    let count = number_of("--connections", 1000)?;
    let dir = tempfile::tempdir()?;
    let place = dir.path().to_str().ok_or("the temporary directory's name is not text")?;
    let authority = authority::Authority::new()?;
    authority.write(dir.path(), "server")?;
    authority.write(dir.path(), "client")?;
    let client = authority::read_publisher(dir.path(), "client")?;
    let backend = service::start().await?;
    let config = bare::client_config(dir.path(), "client", false)?;
    println!("{count} connections; KiB of the process, and for each connection (PSS)");
    println!("{:<24} {:>8} {:>8} {:>14}", "", "before", "after", "each");
    let only = value_of("--only");
    let wanted = |name: String| only.as_deref().is_none_or(|only| only == name);
    for kind in ["bare", "certus"].into_iter().filter(|kind| wanted(format!("{kind} server"))) {
        let server = Child::start(&["server", kind, place])?;
        let dialer = Dialer::Bare(config.clone(), server.address);
        measure(&format!("{kind} server"), &server, dialer, count).await?;
    }
    let mut on_tcp = f64::NAN;
    for kind in KINDS.into_iter().filter(|kind| wanted(format!("{kind} listener"))) {
        let listener = Child::start(&["listener", kind, place, &backend.to_string()])?;
        let dialer = match kind {
            "bare" => Dialer::Bare(config.clone(), listener.address),
            _ => {
                let transport = carriers::transport_of(kind)?;
                Dialer::Ours(Box::new(Direct::new(client.credentials(), transport, listener.address)?))
            }
        };
        let each = measure(&format!("{kind} listener"), &listener, dialer, count).await?;
        if kind == "tcp" {
            on_tcp = each;
        }
        if kind != "bare" {
            Figure::new(format!("memory of an idle connection on `{kind}`"), each, "KiB")
                .at_most((kind != "ws").then_some(if kind == "tcp" { 16.0 } else { 32.0 }))
                .print();
        }
    }
    if only.is_none() && Program::Envoy.is_here() {
        let ends = Program::Envoy.pair(dir.path(), backend)?;
        let each = measure("Envoy listener", &ends[0], Dialer::Bare(config, ends[0].address), count).await?;
        Figure::ratio("memory of an idle connection, over Envoy", on_tcp / each)
            .at_most(1.0)
            .being(on_tcp, "KiB")
            .print();
    }
    // Here h2 and quic use one connection for up to 100 streams.
    for kind in KINDS.into_iter().filter(|kind| wanted(format!("{kind} dialer"))) {
        let ends = carriers::pair(kind, dir.path(), backend)?;
        let dialer = Dialer::Plain(ends[1].address);
        measure(&format!("{kind} dialer"), &ends[1], dialer, count).await?;
    }
    Ok(())
}

async fn measure(name: &str, process: &Child, dialer: Dialer, count: usize) -> Result<f64, Failure> {
    let dialer = Arc::new(dialer);
    let mut kept = hold(&dialer, WARM).await?;
    tokio::time::sleep(SETTLE).await;
    let before = process.pss()?;
    kept.extend(hold(&dialer, count).await?);
    tokio::time::sleep(SETTLE).await;
    let after = process.pss()?;
    // All connections must still work.
    for stream in &mut kept {
        service::echo(stream).await.map_err(|error| format!("{name}: {error}"))?;
    }
    let each = (after - before) / count as f64;
    println!("{name:<24} {before:>8.0} {after:>8.0} {each:>14.1}");
    Ok(each)
}

async fn hold(dialer: &Arc<Dialer>, count: usize) -> Result<Vec<Box<dyn Duplex>>, Failure> {
    let mut dialing = tokio::task::JoinSet::new();
    for one in 0..AT_ONCE {
        let dialer = dialer.clone();
        dialing.spawn(async move {
            let mut kept = Vec::new();
            for _ in (one..count).step_by(AT_ONCE) {
                let mut stream = dialer.dial().await?;
                service::echo(&mut stream).await?;
                kept.push(stream);
            }
            Ok::<_, Failure>(kept)
        });
    }
    let mut kept = Vec::new();
    while let Some(one) = dialing.join_next().await {
        kept.extend(one??);
    }
    Ok(kept)
}
