//! DNS and TCP for validation, behind a trait. Tests substitute an implementation that opens no socket.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use certus_pki::{HostPort, host_port};
use certus_runtime::net::resolve::resolve;
use certus_server_core::state::group::Managers;
use certus_sources::acme::{look_up_addresses, look_up_texts};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};

/// A connection.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub(crate) type BoxedIo = Box<dyn Io>;

/// The TXT records of a name.
pub(crate) struct TxtRecords {
    /// The name server that answered.
    pub(crate) server: String,
    pub(crate) values: Vec<String>,
}

/// Resolves names, and connects.
#[async_trait]
pub(crate) trait Network: Send + Sync {
    /// Resolves a name to its addresses. The error is a message for the client.
    async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, String>;

    /// Looks up the TXT records of a name. The error is a message for the client.
    async fn texts(&self, name: &str) -> Result<TxtRecords, String>;

    /// Returns true if the address belongs to a manager.
    async fn is_manager(&self, address: IpAddr) -> bool;

    /// Connects to exactly this address.
    async fn connect(&self, address: SocketAddr) -> io::Result<BoxedIo>;
}

/// The network of this machine.
pub(crate) struct SystemNetwork {
    pub(crate) managers: Arc<Managers>,
    /// The name server to query; by default the system's.
    pub(crate) resolver: Option<HostPort>,
}

#[async_trait]
impl Network for SystemNetwork {
    async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        let (server, found) = match &self.resolver {
            Some(server) => {
                let found = look_up_addresses(&server.to_string(), name).await;
                (server.to_string(), found.map_err(|why| why.to_string()))
            }
            None => {
                let found = lookup_host((name, 0)).await;
                let found = found.map(|all| all.map(|address| address.ip()).collect::<Vec<_>>());
                ("of the manager".to_owned(), found.map_err(|error| error.to_string()))
            }
        };
        match found {
            Ok(found) if !found.is_empty() => Ok(found),
            Ok(_) => Err(format!("the resolver {server} knows no address of {name}")),
            Err(why) => Err(format!("the resolver {server} knows no address of {name}: {why}")),
        }
    }

    async fn texts(&self, name: &str) -> Result<TxtRecords, String> {
        let servers = match &self.resolver {
            Some(server) => vec![server.to_string()],
            None => name_servers(Path::new("/etc/resolv.conf")),
        };
        let mut last = "the manager has no name server in /etc/resolv.conf".to_owned();
        for server in servers {
            match look_up_texts(&server, name).await {
                Ok(values) => return Ok(TxtRecords { server, values }),
                Err(why) => last = format!("the name server {server} was not asked for {name}: {why}"),
            }
        }
        Err(last)
    }

    async fn is_manager(&self, address: IpAddr) -> bool {
        if is_local_address(address) {
            return true;
        }
        for manager in self.managers.others() {
            let known = resolve(&manager.address).await.unwrap_or_default();
            if known.iter().any(|known| known.ip().to_canonical() == address.to_canonical()) {
                return true;
            }
        }
        false
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<BoxedIo> {
        Ok(Box::new(TcpStream::connect(address).await?))
    }
}

/// Returns true if the address is local, which is tested by binding a socket to it. The test says nothing on
/// a system that permits non-local binds, as hosts with a virtual IP address do.
fn is_local_address(address: IpAddr) -> bool {
    // A documentation address (RFC 5737), which is never local.
    const NEVER_LOCAL: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
    let can_bind = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    can_bind(address) && !can_bind(NEVER_LOCAL.into())
}

/// Returns the name servers in a file like `/etc/resolv.conf`.
fn name_servers(path: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let entries = text.lines().filter_map(|line| line.trim().strip_prefix("nameserver"));
    let addresses = entries.filter_map(|address| address.trim().parse::<IpAddr>().ok());
    addresses.map(|address| host_port::join(&address.to_string(), 53)).collect()
}
