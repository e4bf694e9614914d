//! `certus node`: the nodes of a cluster, and the node on this machine.

pub(crate) mod audit;
pub(crate) mod connections;
pub(crate) mod deliver;
pub(crate) mod drain;
pub(crate) mod failures;
pub(crate) mod info;
pub(crate) mod list;
pub(crate) mod reload;
pub(crate) mod remove;
pub(crate) mod service;
pub(crate) mod start;
pub(crate) mod unlock;
