//! One module for each section of the file.

pub(crate) mod acme;
mod addresses;
pub(crate) mod allow;
pub(crate) mod bearer;
pub(crate) mod certificates;
pub(crate) mod crl;
pub(crate) mod limits;
pub(crate) mod material;
pub(crate) mod peer_url;
pub(crate) mod proxy;
pub(crate) mod publish;
mod services;
pub(crate) mod ssh;
pub(crate) mod stale;
pub(crate) mod tls;
pub(crate) mod vault;
pub(crate) mod watch_ct;
pub(crate) mod workloads;
