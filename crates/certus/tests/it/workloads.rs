//! Workloads: the SPIFFE Workload API and Envoy's SDS at a worker's sockets, and `certus workload`.

mod callers;
mod envoy;
pub(crate) mod fixture;
mod libraries;
mod rules;
mod sockets;
mod streams;
