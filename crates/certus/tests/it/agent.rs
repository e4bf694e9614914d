//! Agents: proxies without a cluster, and how they authenticate their peers.

mod bearer;
mod crash;
mod crl;
mod external_peers;
mod mesh;
mod standalone;
mod urls;
