//! Child processes that run one end of a tunnel pair, ours or a baseline, selected by a name.
//!
//! Names: `relay`, `bare`, `bare-h2`, `bare-quic`, `tcp`, `h2`, `ws`, `quic`, `tcp+e2e`.

use std::net::SocketAddr;
use std::path::Path;

use certus_node::{
    AgentKey, Backend, ListenerSpec, Metrics, PeerId, PeerSpec, Proxy, ProxyContext, TlsSpec, Transport,
};
use certus_pki::Allow;

use super::child::{self, Child};
use super::{Failure, authority, bare, multiplexed};

/// Our own pairs.
pub(crate) const OURS: [&str; 5] = ["tcp", "h2", "ws", "quic", "tcp+e2e"];

/// The baselines: a pair without TLS, and one with the bare library of each transport.
pub(crate) const BARE: [&str; 4] = ["relay", "bare", "bare-h2", "bare-quic"];

/// A pair of child processes: the listener in front of `backend`, then the dialer, to which clients connect.
pub(crate) fn pair(kind: &str, dir: &Path, backend: SocketAddr) -> Result<Vec<Child>, Failure> {
    pair_of(&std::env::current_exe()?, kind, dir, backend)
}

/// The same with a given build of this program.
pub(crate) fn pair_of(
    program: &Path,
    kind: &str,
    dir: &Path,
    backend: SocketAddr,
) -> Result<Vec<Child>, Failure> {
    let place = dir.to_str().ok_or("the directory's name is not text")?;
    let listener = Child::start_of(program, &["listener", kind, place, &backend.to_string()])?;
    let dialer = Child::start_of(program, &["dialer", kind, place, &listener.address.to_string()])?;
    Ok(vec![listener, dialer])
}

/// Runs one end of a pair in a child process.
pub(crate) async fn run(role: &[String]) -> Result<(), Failure> {
    let [end, kind, dir, address] = role else {
        return Err("such a child process needs four arguments".into());
    };
    let (dir, listens, to) = (Path::new(dir), end == "listener", address.parse()?);
    match (kind.as_str(), listens) {
        ("relay", _) => child::serve(bare::relay(to).await?).await,
        ("bare", true) => {
            let config = bare::server_config(dir, "server")?;
            child::serve(bare::listener(config, to).await?).await
        }
        ("bare", false) => {
            let config = bare::client_config(dir, "client", true)?;
            child::serve(bare::dialer(config, to).await?).await
        }
        ("bare-h2", true) => child::serve(multiplexed::h2_listener(dir, to).await?).await,
        ("bare-h2", false) => child::serve(multiplexed::h2_dialer(dir, to).await?).await,
        ("bare-quic", true) => child::serve(multiplexed::quic_listener(dir, to)?).await,
        ("bare-quic", false) => child::serve(multiplexed::quic_dialer(dir, to).await?).await,
        _ => ours(kind, listens, dir, to).await,
    }
}

async fn ours(kind: &str, listens: bool, dir: &Path, to: SocketAddr) -> Result<(), Failure> {
    let name = if listens { "server" } else { "client" };
    let publisher = authority::read_publisher(dir, name)?;
    // As in every node. Its timer also affects how often the runtime wakes up.
    tokio::spawn(certus_tls::sweep_each_second(publisher.credentials(), drop));
    let mut means = ProxyContext::new(publisher.credentials(), Metrics::new());
    let transport = transport_of(kind)?;
    let (mut listeners, mut peers) = (Vec::new(), Vec::new());
    let mut agents = None;
    if kind.ends_with("+e2e") {
        let [server, client] = [
            AgentKey::load_or_make(&dir.join("agent-server"))?,
            AgentKey::load_or_make(&dir.join("agent-client"))?,
        ];
        agents = Some((server.id(), client.id()));
        means.key = Some(std::sync::Arc::new(if listens { server } else { client }));
    }
    if listens {
        listeners.push(listener(transport, to)?);
    } else {
        peers.push(peer(transport, to)?);
    }
    if let Some((server, client)) = agents {
        for listener in &mut listeners {
            (listener.allow, listener.tls) = (Allow::Agent(client), TlsSpec::mesh());
        }
        for peer in &mut peers {
            (peer.id, peer.tls) = (PeerId::Agent(server), TlsSpec::mesh());
        }
    }
    let carrier = Proxy::start(means, listeners, peers).await?;
    let address = carrier.bound("bench").ok_or("the proxy has no listener")?;
    let ended = child::serve(address).await;
    drop((carrier, publisher));
    ended
}

/// The transport of one of our pairs.
pub(crate) fn transport_of(kind: &str) -> Result<Transport, Failure> {
    let transport = kind.trim_end_matches("+e2e");
    let known = Transport::ALL.into_iter().find(|one| one.as_str() == transport);
    known.ok_or_else(|| format!("no transport is called {kind}").into())
}

/// A listener for every node, in front of `backend`.
pub(crate) fn listener(transport: Transport, backend: SocketAddr) -> Result<ListenerSpec, Failure> {
    let allow = Allow::Id(format!("spiffe://{}/worker/*", authority::CLUSTER).parse()?);
    let mut spec =
        ListenerSpec::new("bench", transport, "127.0.0.1:0", Backend::Tcp(backend.to_string()), allow);
    spec.limits.connections = 20_000;
    Ok(spec)
}

/// A peer that reaches the node `server` at `to`.
pub(crate) fn peer(transport: Transport, to: SocketAddr) -> Result<PeerSpec, Failure> {
    let server = format!("spiffe://{}/worker/server", authority::CLUSTER).parse()?;
    Ok(PeerSpec::new("bench", server, transport, to.to_string(), "127.0.0.1:0"))
}
