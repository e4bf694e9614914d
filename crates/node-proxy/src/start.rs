//! Binds listeners and peers, and starts to accept.

use std::collections::BTreeSet;
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::sync::Arc;

use certus_runtime::boxed;
use certus_runtime::net::listen::sockets::Open;
use certus_runtime::net::listen::{ConnectionLimit, TcpListeners, Wildcard};
use futures_util::future::join_all;
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::accept::{AcceptLoop, ConnectionHandler};
use crate::context::{Current, ProxyContext, credentials_for};
use crate::credentials::credential_store::CredentialSpec;
use crate::dialer::open::new_outbound;
use crate::dialer::outbound::Outbound;
use crate::dialer::unix_socket;
use crate::error::ProxyError;
use crate::listener::inbound::Inbound;
use crate::listener::quic;
use crate::running::{Proxy, Running};
use crate::shutdown::{LiveConnections, ShutdownSignal};
use crate::spec::{ListenerSpec, PeerSpec, Transport};
use crate::stream::{idle_close, relay};
use crate::tokens::open_check;
use crate::validate;

/// Bound sockets that do not accept yet, one for each address.
enum Sockets {
    Tcp(Vec<TcpListener>),
    Quic(Vec<quic::BoundPort>),
}

/// A bound listener.
pub(crate) struct BoundListener {
    inbound: Inbound,
    sockets: Sockets,
    address: SocketAddr,
}

/// A peer, with its local port if it has one.
pub(crate) struct BoundPeer {
    outbound: Outbound,
    local: LocalPort,
}

enum LocalPort {
    Tcp(Vec<TcpListener>, SocketAddr),
    Unix(UnixListener),
    None,
}

/// The ports that a configuration binds at an IPv4 address, each with true for UDP.
pub(crate) struct Ipv4Ports(BTreeSet<(bool, u16)>);

impl Ipv4Ports {
    pub(crate) fn of(listeners: &[ListenerSpec], peers: &[PeerSpec]) -> Ipv4Ports {
        let listeners = listeners.iter().map(|spec| (spec.transport == Transport::Quic, &spec.address));
        let all = listeners.chain(peers.iter().filter_map(|spec| Some((false, spec.listen.as_ref()?))));
        let port = |address: &String| {
            address.parse().ok().as_ref().map(SocketAddrV4::port).filter(|port| *port != 0)
        };
        Ipv4Ports(all.filter_map(|(is_udp, address)| Some((is_udp, port(address)?))).collect())
    }

    /// Lets `[::]:PORT` stand beside `0.0.0.0:PORT`, as in nginx.
    fn wildcard(&self, is_udp: bool, address: &str) -> Wildcard {
        let is_shared =
            address.parse().is_ok_and(|address: SocketAddrV6| self.0.contains(&(is_udp, address.port())));
        if is_shared { Wildcard::Ipv6Only } else { Wildcard::DualStack }
    }
}

pub(crate) async fn bind_listener(
    context: &ProxyContext,
    spec: ListenerSpec,
    ports: &Ipv4Ports,
) -> Result<BoundListener, ProxyError> {
    let is_udp = spec.transport == Transport::Quic;
    let wildcard = ports.wildcard(is_udp, &spec.address);
    let inbound = new_inbound(context, spec).await?;
    let (sockets, address) = if is_udp {
        let (ports, address) = quic::bind(&inbound, wildcard).await?;
        (Sockets::Quic(ports), address)
    } else {
        let (tcp, address) = context.listen(&inbound.spec.name, &inbound.spec.address, wildcard).await?;
        (Sockets::Tcp(tcp), address)
    };
    Ok(BoundListener { inbound, sockets, address })
}

pub(crate) async fn bind_peer(
    context: &ProxyContext,
    spec: PeerSpec,
    ports: &Ipv4Ports,
) -> Result<BoundPeer, ProxyError> {
    let outbound = new_outbound(context, spec).await?;
    let spec = &outbound.spec;
    let local = if let Some(path) = spec.socket() {
        let bound = unix_socket::bind(path, &spec.socket_access, &context.inherited).await;
        let listener = bound.map_err(|why| ProxyError::Host { name: spec.name.clone(), why })?;
        tracing::info!(name = spec.name, address = spec.listen, "listening");
        LocalPort::Unix(listener)
    } else if let Some(listen) = &spec.listen {
        let (tcp, address) = context.listen(&spec.name, listen, ports.wildcard(false, listen)).await?;
        LocalPort::Tcp(tcp, address)
    } else {
        LocalPort::None
    };
    Ok(BoundPeer { outbound, local })
}

pub(crate) async fn new_inbound(context: &ProxyContext, spec: ListenerSpec) -> Result<Inbound, ProxyError> {
    validate::check_listener(&spec)?;
    if let Some(source) = spec.forward_from {
        validate::check_source_address(source, spec.forward.as_ref())
            .map_err(|why| ProxyError::Host { name: spec.name.clone(), why })?;
    }
    let credentials = credentials_for(context, &spec.name, &CredentialSpec::by_listener(&spec)).await?;
    if let Some(warning) =
        credentials.current().bundle().cluster().and_then(|own| spec.other_cluster_warning(own))
    {
        tracing::warn!("{warning}");
    }
    let check = match &spec.bearer {
        Some(bearer) => Some(open_check(bearer, context).await),
        None => None,
    };
    let check = check.transpose().map_err(|why| ProxyError::Material { name: spec.name.clone(), why })?;
    Ok(Inbound::new(spec, credentials, check, context.clone()))
}

/// Returns the specifications of the credentials that these listeners and peers use.
pub(crate) fn wanted_credentials(listeners: &[ListenerSpec], peers: &[PeerSpec]) -> Vec<CredentialSpec> {
    let listeners = listeners.iter().map(CredentialSpec::by_listener);
    listeners.chain(peers.iter().map(CredentialSpec::by_peer)).collect()
}

impl Proxy {
    /// Binds every address and starts to accept. If one cannot be bound, none accepts.
    ///
    /// # Errors
    /// An address that cannot be listened on, credentials that cannot be used, or an option that the
    /// transport does not support.
    #[boxed]
    pub async fn start(
        context: ProxyContext,
        listeners: Vec<ListenerSpec>,
        peers: Vec<PeerSpec>,
    ) -> Result<Proxy, ProxyError> {
        relay::keep_freed_memory();
        // Another proxy may have a clone of this context.
        let context = ProxyContext { h2_drivers: TaskTracker::new(), ..context };
        let shutdown = ShutdownSignal::new(idle_close::IDLE_TIME);
        let wanted_credentials = wanted_credentials(&listeners, &peers);
        let ports = Ipv4Ports::of(&listeners, &peers);
        let mut bound_listeners = Vec::new();
        let mut bound_peers = Vec::new();
        for spec in listeners {
            bound_listeners.push(bind_listener(&context, spec, &ports).await?);
        }
        for spec in peers {
            bound_peers.push(bind_peer(&context, spec, &ports).await?);
        }
        let mut proxy = Proxy { context, listeners: Vec::new(), peers: Vec::new(), shutdown };
        bound_listeners.into_iter().for_each(|bound| proxy.serve_listener(bound));
        bound_peers.into_iter().for_each(|bound| proxy.serve_peer(bound));
        proxy.context.wallet.retain(&wanted_credentials).await;
        Ok(proxy)
    }

    pub(crate) fn serve_listener(&mut self, bound: BoundListener) {
        let BoundListener { inbound, sockets, address } = bound;
        let current = Current::new(inbound);
        let shutdown = self.shutdown.child();
        let connections = LiveConnections::new(&shutdown);
        let (open, serving) = match sockets {
            Sockets::Quic(ports) => self.accept_quic(ports, &current, &shutdown, &connections),
            Sockets::Tcp(tcp) => self.accept_tcp(tcp, &current, &shutdown, &connections),
        };
        let earlier = Vec::new();
        let bound = Some(address);
        self.listeners.push(Running { current, earlier, bound, open, shutdown, connections, serving });
    }

    pub(crate) fn serve_peer(&mut self, bound: BoundPeer) {
        let BoundPeer { outbound, local } = bound;
        let current = Current::new(outbound);
        let shutdown = self.shutdown.child();
        let connections = LiveConnections::new(&shutdown);
        let bound = if let LocalPort::Tcp(_, address) = local { Some(address) } else { None };
        let (open, serving) = match local {
            LocalPort::Tcp(tcp, _) => self.accept_tcp(tcp, &current, &shutdown, &connections),
            LocalPort::Unix(unix) => {
                let unix = Arc::new(unix);
                let open = Open::Unix(Arc::downgrade(&unix));
                let accepting = self.accept_loop(&current, &shutdown, &connections).run_unix(unix);
                (open, self.spawn_accepting(accepting, &shutdown))
            }
            LocalPort::None => {
                let linked = current.get().keep_linked(shutdown.clone());
                (Open::None, self.shutdown.tasks.spawn(linked))
            }
        };
        let earlier = Vec::new();
        self.peers.push(Running { current, earlier, bound, open, shutdown, connections, serving });
    }

    fn accept_quic(
        &self,
        ports: Vec<quic::BoundPort>,
        current: &Current<Inbound>,
        shutdown: &ShutdownSignal,
        connections: &LiveConnections,
    ) -> (Open, JoinHandle<()>) {
        let limit = Arc::new(ConnectionLimit::default());
        let port = |quic::BoundPort { udp, released }| {
            let connections = connections.clone();
            let limit = limit.clone();
            quic::Port { udp: Arc::new(udp), released, connections, limit }
        };
        let ports: Vec<_> = ports.into_iter().map(port).collect();
        let open = Open::Udp(ports.iter().map(|port| Arc::downgrade(&port.udp)).collect());
        let serving = ports.into_iter().map(|port| port.serve(current.clone(), shutdown.clone()));
        let serving = join_all(serving.collect::<Vec<_>>());
        (open, self.spawn_accepting(async move { drop(serving.await) }, shutdown))
    }

    fn accept_tcp<E: ConnectionHandler>(
        &self,
        tcp: Vec<TcpListener>,
        current: &Current<E>,
        shutdown: &ShutdownSignal,
        connections: &LiveConnections,
    ) -> (Open, JoinHandle<()>) {
        let tcp = Arc::new(TcpListeners::new(tcp));
        let open = Open::Tcp(Arc::downgrade(&tcp));
        (open, self.spawn_accepting(self.accept_loop(current, shutdown, connections).run(tcp), shutdown))
    }

    fn accept_loop<E>(
        &self,
        current: &Current<E>,
        shutdown: &ShutdownSignal,
        connections: &LiveConnections,
    ) -> AcceptLoop<E> {
        AcceptLoop {
            current: current.clone(),
            metrics: self.context.metrics.clone(),
            shutdown: shutdown.clone(),
            connections: connections.clone(),
        }
    }

    /// Runs an accept loop once the proxy is no longer held.
    fn spawn_accepting(
        &self,
        accepting: impl Future<Output = ()> + Send + 'static,
        shutdown: &ShutdownSignal,
    ) -> JoinHandle<()> {
        let held_until = self.context.held_until.clone();
        let closing = shutdown.closing.clone();
        self.shutdown.tasks.spawn(async move {
            if let Some(released) = held_until
                && closing.run_until_cancelled(released.cancelled()).await.is_none()
            {
                return;
            }
            accepting.await;
        })
    }
}
