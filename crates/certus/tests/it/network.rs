//! Real networks and other people's clients: name servers that fail, bursts, ALPN, replicas, and the host's side of the proxy.

mod access;
mod access_log;
mod apply;
mod backends;
mod bursts;
mod clients;
mod connect;
mod host;
mod name_servers;
mod replicas;
mod services;
