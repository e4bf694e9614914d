//! Memory of an idle mutual TLS connection: how much the process grows for each one, after a message of 64
//! bytes in each direction.
//!
//! Servers hold only the connection itself, so those with the bare libraries are the floor. Proxies also hold
//! the connection to the service; over h2 and quic, a stream is measured on a connection that has no others.
//! `--connections N` (1000), `--only "tcp listener"` for one row.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use certus_node::transports::h2;
use certus_pki::{AcceptPolicy, Allow};
use certus_tls::{Server, ServerOptions};
use quinn::crypto::rustls::QuicServerConfig;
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

/// The servers that are measured, each with the libraries whose floor it shows.
const SERVERS: [(&str, Option<&str>); 4] =
    [("bare", Some("rustls")), ("certus", None), ("h2", Some("rustls and h2")), ("quic", Some("quinn"))];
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
    if kind == "quic" {
        return serve_quic(Path::new(dir)).await;
    }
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
    } else if kind == "h2" {
        let acceptor = TlsAcceptor::from(Arc::new(with_alpn(Path::new(dir), b"h2")?));
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let handshake = acceptor.accept(tcp);
                let handshake = Box::pin(async move {
                    Ok::<_, Failure>(h2::accept(handshake.await?, h2::Limits::default()).await?)
                });
                tokio::spawn(async move {
                    let mut server = handshake.await?;
                    while let Some(incoming) = server.next().await {
                        tokio::spawn(echo(incoming?.accept()?));
                    }
                    Ok::<_, Failure>(())
                });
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

fn with_alpn(dir: &Path, protocol: &[u8]) -> Result<rustls::ServerConfig, Failure> {
    let mut config = Arc::unwrap_or_clone(bare::server_config(dir, "server")?);
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(config)
}

/// A quinn server that accepts one stream as our listener does, and echoes its data.
async fn serve_quic(dir: &Path) -> Result<(), Failure> {
    let crypto = QuicServerConfig::try_from(with_alpn(dir, b"certus/1")?)?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    let mut transport = quinn::TransportConfig::default();
    transport.max_concurrent_uni_streams(0_u8.into());
    config.transport_config(Arc::new(transport));
    let endpoint = quinn::Endpoint::server(config, "127.0.0.1:0".parse()?)?;
    let address = endpoint.local_addr()?;
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            tokio::spawn(async move {
                let (mut send, mut receive) = incoming.await?.accept_bi().await?;
                receive.read_u8().await?;
                send.write_u16(0).await?;
                echo(tokio::io::join(receive, send)).await
            });
        }
    });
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
    let dialer = |kind: &str, to| match carriers::transport_of(kind) {
        Ok(transport) => Direct::new(client.credentials(), transport, to).map(Box::new).map(Dialer::Ours),
        Err(_) => Ok(Dialer::Bare(config.clone(), to)),
    };
    for (kind, floor_of) in SERVERS.into_iter().filter(|(kind, _)| wanted(format!("{kind} server"))) {
        let server = Child::start(&["server", kind, place])?;
        let each = measure(&format!("{kind} server"), &server, dialer(kind, server.address)?, count).await?;
        if let Some(library) = floor_of {
            Figure::new(format!("floor: memory of an idle connection in {library} alone"), each, "KiB")
                .print();
        }
    }
    let mut on_tcp = f64::NAN;
    for kind in KINDS.into_iter().filter(|kind| wanted(format!("{kind} listener"))) {
        let listener = Child::start(&["listener", kind, place, &backend.to_string()])?;
        let each =
            measure(&format!("{kind} listener"), &listener, dialer(kind, listener.address)?, count).await?;
        if kind == "tcp" {
            on_tcp = each;
        }
        if kind != "bare" {
            Figure::new(format!("memory of an idle connection on `{kind}`"), each, "KiB")
                .at_most(match kind {
                    "tcp" => Some(16.0),
                    "h2" => Some(32.0),
                    _ => None,
                })
                .print();
        }
    }
    for program in [Program::Nginx, Program::Haproxy, Program::Envoy] {
        if only.is_some() || !program.is_here() {
            continue;
        }
        let name = program.name();
        let listener = program.listener(dir.path(), backend)?;
        let each =
            measure(&format!("{name} listener"), &listener, dialer(name, listener.address)?, count).await?;
        Figure::ratio(format!("memory of an idle connection on `tcp`, over {name}"), on_tcp / each)
            .at_most((program == Program::Envoy).then_some(1.0))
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
