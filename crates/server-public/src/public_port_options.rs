//! The options of the port for external clients.

use std::net::SocketAddr;

use certus_pki::{HostPort, San};
use certus_server_core::keys::{KeysError, ManagerDir};

/// The options of the port for external clients. An option that is not given keeps its value from the last
/// start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublicPortOptions {
    /// Where the port is opened; by default where the API listens, with the port 7444.
    pub listen: Option<PublicListen>,
    /// Further names by which clients know the port, the most important one first.
    pub names: Vec<San>,
    /// The name server for ACME validation; by default the system's.
    pub resolver: Option<Resolver>,
    /// The percentage of valid nonces that are rejected, to test whether ACME clients retry. Not stored for
    /// the next start.
    pub refused_nonces: u8,
    /// The port in the place of 7444 without `listen`, for tests that run side by side. Not stored either.
    pub default_port: Option<u16>,
}

/// The name servers for ACME validation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolver {
    /// The system's name servers.
    System,
    /// The name server at this address.
    At(HostPort),
}

impl Resolver {
    pub fn address(&self) -> Option<&HostPort> {
        match self {
            Resolver::System => None,
            Resolver::At(address) => Some(address),
        }
    }
}

impl std::str::FromStr for Resolver {
    type Err = <HostPort as std::str::FromStr>::Err;

    /// Reads `HOST:PORT` or `system`.
    fn from_str(text: &str) -> Result<Resolver, Self::Err> {
        if text == "system" { Ok(Resolver::System) } else { text.parse().map(Resolver::At) }
    }
}

/// Where the port is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicListen {
    /// The port stays closed.
    Off,
    /// At this address.
    At(SocketAddr),
}

impl std::str::FromStr for PublicListen {
    type Err = std::net::AddrParseError;

    /// Reads `IP:PORT` or `off`.
    fn from_str(text: &str) -> Result<PublicListen, Self::Err> {
        if text == "off" { Ok(PublicListen::Off) } else { text.parse().map(PublicListen::At) }
    }
}

impl std::fmt::Display for PublicListen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PublicListen::Off => f.write_str("off"),
            PublicListen::At(address) => write!(f, "{address}"),
        }
    }
}

/// The address of a client.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub SocketAddr);

/// One option a line: `listen 0.0.0.0:7444`, `name acme.internal`, `resolver 10.0.0.53:53`.
const PUBLIC: &str = "public-port";

impl PublicPortOptions {
    /// Writes the options of this start, which the next one reuses.
    pub fn store(&self, dir: &ManagerDir) -> Result<(), KeysError> {
        let mut text = String::new();
        text.extend(self.listen.map(|listen| format!("listen {listen}\n")));
        text.extend(self.names.iter().map(|name| format!("name {name}\n")));
        let resolver = self.resolver.as_ref().and_then(Resolver::address);
        text.extend(resolver.map(|resolver| format!("resolver {resolver}\n")));
        dir.put(PUBLIC, text.as_bytes())
    }

    /// Reads the options of the last start.
    pub fn stored(dir: &ManagerDir) -> Result<PublicPortOptions, KeysError> {
        let mut options = PublicPortOptions::default();
        if !dir.path.join(PUBLIC).exists() {
            return Ok(options);
        }
        let text = dir.get(PUBLIC)?;
        for line in std::str::from_utf8(&text).unwrap_or_default().lines() {
            match line.split_once(' ') {
                Some(("listen", listen)) => options.listen = listen.parse().ok(),
                Some(("name", name)) => options.names.extend(name.parse::<San>().ok()),
                Some(("resolver", resolver)) => options.resolver = resolver.parse().ok(),
                _ => {}
            }
        }
        Ok(options)
    }
}
