//! A node as a member of a cluster: joining, renewal, failover and its files.

mod api;
mod failover;
mod files;
mod first_answer;
pub(crate) mod life_cycle;
