//! Raft's RPCs: `network` sends them, `rpc_server` answers them, and `message` encodes them.
//!
//! The other modules add to openraft: pre-votes, appends over slow links, and finding members that lost entries.

pub(crate) mod contacts;
pub(crate) mod message;
pub(crate) mod network;
pub(crate) mod pre_vote;
pub(crate) mod reversion;
pub(crate) mod rpc_server;
mod transfer;
mod window;
