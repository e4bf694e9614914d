//! Real networks and other people's clients: name servers that fail, bursts, ALPN, and the host's side of the proxy.

mod bursts;
mod clients;
mod host;
mod name_servers;
