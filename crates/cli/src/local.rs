//! Requests to the daemon on this machine, at its admin socket.

pub mod manager;
pub mod node;
