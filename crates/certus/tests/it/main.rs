//! Tests of the binary with real processes, sockets and files: one folder for each feature.
//!
//! The long runs and their results: docs/internals/testing.md.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "measurements and skips must be visible")]

mod support;

mod acme;
mod admission;
mod agent;
mod ca;
mod cert;
mod cli;
mod cluster;
mod company;
mod delivery;
mod deploy;
mod docs;
mod faults;
mod hardware;
mod high_availability;
mod incidents;
mod interop;
mod kubernetes;
mod network;
mod node;
mod observing;
mod ssh;
mod vault;
mod workloads;
