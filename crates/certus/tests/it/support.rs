//! Fixtures: the binary, clusters, other programs and networks.

pub(crate) mod agents;
pub(crate) mod alerts;
pub(crate) mod anonymous_client;
pub(crate) mod apache;
pub(crate) mod approvals;
pub(crate) mod cluster;
pub(crate) mod go;
pub(crate) mod harness;
pub(crate) mod name_server;
pub(crate) mod namespaces;
pub(crate) mod openssl;
pub(crate) mod pages;
pub(crate) mod pebble;
pub(crate) mod process;
pub(crate) mod recording_proxy;
pub(crate) mod repository;
pub(crate) mod standalone_agent;
pub(crate) mod system_tools;
pub(crate) mod verifiers;
