//! The checked options of nodes, listeners and peers.

pub(crate) mod access;
mod replicas;
pub(crate) mod ssh;
mod staleness;

pub use replicas::{Balance, HealthSpec};
pub use staleness::{OnStale, Staleness};

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use certus_pki::csr_policy::NamePattern;
use certus_pki::{
    AcceptPolicy, AgentId, Allow, ClusterName, KeyPolicy, Lifetime, San, ServiceName, SpiffeId, UnixTime,
};
use certus_runtime::listener_options::{Limits, accept_policy};
use certus_sources::MaterialSpec;
use certus_sources::acme::AcmeSpec;
use certus_sources::bearer::BearerSpec;
use certus_tls::{Action, Lifecycle, Versions};
use zeroize::Zeroizing;

/// The transport between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transport {
    /// One TLS connection for each proxied connection.
    Tcp,
    /// One HTTP/2 connection for many proxied ones (RFC 9113 8.5).
    H2,
    /// One WebSocket for each proxied connection (RFC 6455); works through HTTP proxies.
    Ws,
    /// One QUIC connection for many proxied ones (RFC 9000).
    Quic,
    /// As `Tcp`, for a client or server of PostgreSQL, which negotiates before TLS.
    Postgres,
}

impl Transport {
    /// Every transport for any service.
    pub const ALL: [Transport; 4] = [Transport::Tcp, Transport::H2, Transport::Ws, Transport::Quic];

    /// The default of services, because a new connection costs it least.
    pub const OF_SERVICES: Transport = Transport::H2;

    /// Returns the value of the configuration key `transport`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Transport::Tcp => "tcp",
            Transport::H2 => "h2",
            Transport::Ws => "ws",
            Transport::Quic => "quic",
            Transport::Postgres => "postgres",
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The plain service behind a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backend {
    /// `host:port`.
    Tcp(String),
    /// A Unix socket.
    Unix(PathBuf),
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Backend::Tcp(address) => f.write_str(address),
            Backend::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// A listener's requirement of client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mtls {
    /// A client without a certificate is refused.
    Required,
    /// TLS without client certificates; never plaintext.
    Off,
    /// TLS with client certificates, and plaintext on the same port for clients that `allow: plaintext`
    /// accepts, until a given time. Not over QUIC.
    Permissive {
        /// The end of plaintext.
        until: UnixTime,
    },
}

/// The treatment of a TLS connection that ends without the alert `close_notify` (RFC 8446 6.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CloseNotify {
    /// As broken, because data may be missing. The plain side gets what was received, and then a reset.
    #[default]
    Required,
    /// As complete.
    Optional,
}

/// The use of an end-to-end session (Noise) in streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum E2e {
    /// If TLS did not authenticate both peers.
    #[default]
    Auto,
    /// Never.
    Never,
}

/// The TLS settings of one listener or peer. Each field overrides the node's setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSpec {
    /// Certificates and roots that replace the node's own.
    pub material: MaterialSpec,
    /// The CRLs against which the peer is checked. They need roots other than a cluster's.
    pub crl: Option<certus_sources::CrlSpec>,
    /// If true, the peer's certificate is verified.
    pub strict: bool,
    /// The requirement of client certificates; listeners only.
    pub mtls: Mtls,
    /// The key types that the peer may have.
    pub keys: KeyPolicy,
    /// The names that the peer's certificate must have, all of them.
    pub required_sans: Vec<NamePattern>,
    /// How long an expired certificate is still accepted.
    pub allow_expired: Option<Lifetime>,
    /// The TLS versions.
    pub versions: Versions,
    /// How a connection is treated that ends without close_notify. An attacker on the way can cause such an
    /// end, and some programs never send the alert. Over `tcp` only: the other transports mark the end of a
    /// stream themselves.
    pub close_notify: CloseNotify,
    /// The treatment of open connections when trust changes.
    pub lifecycle: Lifecycle,
}

impl TlsSpec {
    /// Returns the defaults for a node of a cluster: both peers show certificates.
    pub fn cluster() -> TlsSpec {
        TlsSpec {
            material: MaterialSpec::default(),
            crl: None,
            strict: true,
            mtls: Mtls::Required,
            keys: KeyPolicy::any(),
            required_sans: Vec::new(),
            allow_expired: None,
            versions: Versions::Tls13,
            close_notify: CloseNotify::default(),
            lifecycle: Lifecycle::default(),
        }
    }

    /// Returns the policy for peers that `allow` accepts.
    pub(crate) fn accept_policy(&self, allow: Allow) -> AcceptPolicy {
        accept_policy(allow, &self.required_sans, self.keys, self.allow_expired)
    }

    /// Returns the defaults for an agent without a cluster: TLS without authentication, and an end-to-end
    /// session inside that authenticates both peers.
    pub fn mesh() -> TlsSpec {
        // No manager reports renewals to it.
        let lifecycle = Lifecycle { on_expiry: Action::Cut, ..Lifecycle::default() };
        TlsSpec {
            strict: false,
            mtls: Mtls::Off,
            keys: KeyPolicy::elliptic(),
            lifecycle,
            ..TlsSpec::cluster()
        }
    }
}

/// How long connections of a listener or peer may be idle, and how long they may take to finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Times {
    /// An idle connection is closed after this time; `None` disables the limit.
    pub idle: Option<Lifetime>,
    /// The same after one side has ended. The client may be gone, and a service that never closes its side
    /// would keep the connection open for ever.
    pub half_closed: Option<Lifetime>,
    /// How long open connections may take to finish when the node shuts down, or when a reload removes the
    /// listener or peer.
    pub drain: Lifetime,
}

impl Default for Times {
    fn default() -> Times {
        Times {
            idle: None,
            half_closed: Some(certus_pki::defaults::HALF_CLOSED_TIMEOUT),
            drain: certus_pki::defaults::DRAIN,
        }
    }
}

/// A listener's use of the PROXY protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProxyProtocol {
    /// Requires the header from a proxy in front, which has the client's address. Not over QUIC.
    pub accept: bool,
    /// Sends the service a header (version 2) with the client's address and identity.
    pub send: bool,
}

/// A listener: its address, the clients that it accepts, and its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerSpec {
    /// Its name in logs and metrics.
    pub name: String,
    /// The transport.
    pub transport: Transport,
    /// `host:port` to listen on; port 0 is any free port.
    pub address: String,
    /// The service of the cluster of which this listener is a replica. It needs `health`.
    pub service: Option<ServiceName>,
    /// `host:port` at which the callers of `service` reach it. Default: its own address.
    pub advertise: Option<String>,
    /// How it checks its service. With this it refuses calls while that is down, or while the node is drained.
    pub health: Option<HealthSpec>,
    /// The service. Without one, clients can only keep a link.
    pub forward: Option<Backend>,
    /// The source address of the connections to the service.
    pub forward_from: Option<IpAddr>,
    /// The service's ALPN protocols, the preferred one first; `tcp` only. If empty, a client that offers `h2` but not
    /// `http/1.1` gets `h2`.
    pub alpn: Vec<String>,
    /// The clients that may connect.
    pub allow: Allow,
    /// With `service`, the cluster's access rules of that service replace `allow`.
    pub follows_rules: bool,
    /// Whether each connection gets a line in the node's `access.jsonl`. By default, only those of operators do.
    pub access_log: Option<bool>,
    /// The bearer tokens that are accepted instead of certificates; not over `tcp`, which has no place for
    /// them.
    pub bearer: Option<BearerSpec>,
    /// The TLS settings.
    pub tls: TlsSpec,
    /// An ACME CA that issues the certificate, instead of the one in `tls`. Not over QUIC.
    pub acme: Option<AcmeSpec>,
    /// No TLS here: a proxy in front ends it. Not over QUIC.
    pub plaintext: bool,
    /// The use of end-to-end sessions.
    pub e2e: E2e,
    /// The use of the PROXY protocol.
    pub proxy_protocol: ProxyProtocol,
    /// The path of a WebSocket.
    pub path: String,
    /// The limits.
    pub limits: Limits,
    /// The time limits of its connections.
    pub times: Times,
}

impl ListenerSpec {
    /// Returns a warning if `allow` names identities of another cluster than `own`, whose roots alone it
    /// trusts.
    #[doc(hidden)]
    pub fn other_cluster_warning(&self, own: &ClusterName) -> Option<String> {
        let is_other = |one: &&Allow| match one {
            Allow::Id(pattern) => pattern.cluster != *own,
            Allow::Name(pattern) => pattern.workload_cluster().is_some_and(|cluster| cluster != *own),
            _ => false,
        };
        let other =
            self.allow.conditions().into_iter().find(is_other).filter(|_| self.tls.material.ca.is_none())?;
        Some(format!(
            "listener {}: no caller can be {other}, because this node trusts only the cluster {own}",
            self.name
        ))
    }

    /// Returns this listener as a replica of `service`, with the default check.
    #[must_use]
    pub fn replica_of(self, service: ServiceName) -> ListenerSpec {
        ListenerSpec { service: Some(service), health: Some(HealthSpec::default()), ..self }
    }

    /// Creates a listener for a node of a cluster: mutual TLS over `transport`, for the clients of `allow`.
    pub fn new(
        name: impl Into<String>,
        transport: Transport,
        address: impl Into<String>,
        forward: Backend,
        allow: Allow,
    ) -> ListenerSpec {
        ListenerSpec {
            name: name.into(),
            transport,
            address: address.into(),
            service: None,
            advertise: None,
            health: None,
            forward: Some(forward),
            forward_from: None,
            alpn: Vec::new(),
            allow,
            follows_rules: false,
            access_log: None,
            bearer: None,
            tls: TlsSpec::cluster(),
            acme: None,
            plaintext: false,
            e2e: E2e::default(),
            proxy_protocol: ProxyProtocol::default(),
            path: WS_PATH.to_owned(),
            limits: Limits::default(),
            times: Times::default(),
        }
    }
}

/// The default path of a WebSocket.
pub const WS_PATH: &str = "/certus";

/// The identity that a dialed peer must prove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerId {
    /// A node of the cluster.
    Spiffe(SpiffeId),
    /// An agent, by its key.
    Agent(AgentId),
    /// Another server: its trusted certificate must be for the name that was dialed.
    ByName,
    /// Any member of a service of the cluster.
    Service(ServiceName),
}

impl PeerId {
    /// The text form of [`PeerId::ByName`].
    pub const BY_NAME: &str = "by-name";
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerId::Spiffe(id) => write!(f, "{id}"),
            PeerId::Agent(id) => write!(f, "{id}"),
            PeerId::ByName => f.write_str(PeerId::BY_NAME),
            PeerId::Service(name) => write!(f, "{}{name}", ServiceName::PREFIX),
        }
    }
}

/// The owner, group and mode of a Unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketAccess {
    /// A user's name or number; by default the node's user.
    pub owner: Option<String>,
    /// A group's name or number; by default that of a new file in the directory.
    pub group: Option<String>,
    /// The permission bits. A client needs the permission to write.
    pub mode: u32,
}

impl Default for SocketAccess {
    /// Admits only the node's user.
    fn default() -> SocketAccess {
        SocketAccess { owner: None, group: None, mode: 0o600 }
    }
}

/// A peer: the listener of another node, and the local port that is proxied to it.
#[derive(Clone, PartialEq, Eq)]
pub struct PeerSpec {
    /// Its name in logs and metrics.
    pub name: String,
    /// The identity that the peer must prove.
    pub id: PeerId,
    /// The transport.
    pub transport: Transport,
    /// True if each replica from the managers is called over the transport that it announces, whatever `transport` says.
    pub follows_transport: bool,
    /// `host:port` of the other node's listener, or of several replicas with commas between them. Empty for a
    /// [`PeerId::Service`] whose replicas come from the managers.
    pub address: String,
    /// How a replica is chosen.
    pub balance: Balance,
    /// `host:port` of the local port, or `unix:PATH`. It accepts plaintext, so a port should be on loopback. Without one,
    /// the node only keeps a link to the peer.
    pub listen: Option<String>,
    /// Who may connect, if `listen` is a Unix socket.
    pub socket_access: SocketAccess,
    /// The ALPN protocol that the local clients speak, for a server that requires one; `tcp` only.
    pub alpn: Option<String>,
    /// The most clients of the local port.
    pub connections_max: usize,
    /// The most handshakes that run at once. Further clients wait.
    pub handshakes_max: usize,
    /// The TLS settings.
    pub tls: TlsSpec,
    /// No TLS here: the listener has `plaintext` set too, or a proxy on the way adds TLS.
    pub plaintext: bool,
    /// The use of end-to-end sessions.
    pub e2e: E2e,
    /// True if a reverse proxy on the way terminates TLS. Then the end-to-end session cannot be bound to TLS,
    /// and the listener has `plaintext` set.
    pub intermediary: bool,
    /// The name that the certificate must have, also sent as SNI. Default: the host of `address`, unless `id`
    /// is a SPIFFE ID.
    pub server_name: Option<San>,
    /// An HTTP proxy on the way, `http://[USER:SECRET@]HOST:PORT`; ws only.
    pub http_proxy: Option<Zeroizing<String>>,
    /// The path of a WebSocket.
    pub path: String,
    /// The bearer token to show. Not over `tcp`.
    pub bearer: Option<Zeroizing<String>>,
    /// A file with the bearer token to show. It is read again after at most five seconds, so it can be
    /// replaced. Not over `tcp`.
    pub bearer_file: Option<PathBuf>,
    /// The time limits of its connections.
    pub times: Times,
}

impl fmt::Debug for PeerSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The proxy's URL may contain a secret. The name identifies the rest.
        let mut shown = f.debug_struct("PeerSpec");
        shown.field("name", &self.name).field("id", &self.id).field("transport", &self.transport);
        shown.field("address", &self.address).field("listen", &self.listen).finish_non_exhaustive()
    }
}

impl PeerSpec {
    /// Returns each `host:port` in `address`.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.address.split(',').map(str::trim)
    }

    /// Returns the service, if its replicas come from the managers.
    pub fn discovered(&self) -> Option<&ServiceName> {
        self.service().filter(|_| self.address.is_empty())
    }

    /// Returns the service whose members it accepts.
    pub fn service(&self) -> Option<&ServiceName> {
        match &self.id {
            PeerId::Service(name) => Some(name),
            _ => None,
        }
    }

    /// Returns the path of the local port, if that is a Unix socket.
    pub fn socket(&self) -> Option<&Path> {
        self.listen.as_ref()?.strip_prefix("unix:").map(Path::new)
    }

    /// Returns the workload that a worker expects at this address: the SPIFFE ID of a workload in `required_sans`, if
    /// `id` is [`PeerId::ByName`] and the peer has no roots of its own. It takes the place of the host name, which
    /// a workload's certificate does not have.
    pub fn workload(&self) -> Option<&NamePattern> {
        let workload = self.tls.required_sans.iter().find(|name| name.workload_cluster().is_some());
        workload.filter(|_| self.id == PeerId::ByName && self.tls.material.ca.is_none())
    }

    /// Creates a peer for a node of a cluster: mutual TLS over `transport` to `id`, from a local port.
    pub fn new(
        name: impl Into<String>,
        id: SpiffeId,
        transport: Transport,
        address: impl Into<String>,
        listen: impl Into<String>,
    ) -> PeerSpec {
        PeerSpec::to(name.into(), PeerId::Spiffe(id), transport, address.into(), listen.into())
    }

    /// Creates a peer for a worker: from a local port to the replicas of `service` that the managers name.
    pub fn of_service(service: ServiceName, listen: impl Into<String>) -> PeerSpec {
        let name = service.to_string();
        let peer = PeerSpec::to(
            name,
            PeerId::Service(service),
            Transport::OF_SERVICES,
            String::new(),
            listen.into(),
        );
        PeerSpec { follows_transport: true, balance: Balance::LeastConnections, ..peer }
    }

    #[doc(hidden)]
    pub fn to(name: String, id: PeerId, transport: Transport, address: String, listen: String) -> PeerSpec {
        PeerSpec {
            name,
            id,
            transport,
            follows_transport: false,
            address,
            balance: Balance::First,
            listen: Some(listen),
            socket_access: SocketAccess::default(),
            alpn: None,
            connections_max: certus_pki::defaults::LISTENER_CONNECTIONS_MAX,
            handshakes_max: certus_pki::defaults::DIALS_AT_ONCE,
            tls: TlsSpec::cluster(),
            plaintext: false,
            e2e: E2e::default(),
            intermediary: false,
            server_name: None,
            http_proxy: None,
            path: WS_PATH.to_owned(),
            bearer: None,
            bearer_file: None,
            times: Times::default(),
        }
    }
}
