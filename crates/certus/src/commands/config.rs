//! `certus config`: the configuration of a node.

pub(crate) mod check;
pub(crate) mod info;
pub(crate) mod init;
pub(crate) mod schema;
