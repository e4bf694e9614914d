//! Identities of nodes and agents, subjects, alternative names and addresses.

pub(crate) mod account;
pub mod agent;
pub mod alt_name;
pub mod host_port;
pub mod name;
pub(crate) mod node_subject;
pub(crate) mod service;
pub mod subject;
