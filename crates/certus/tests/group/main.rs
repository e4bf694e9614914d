//! Faults in clusters of several manager processes: no acknowledged change is lost, and the others continue.
//!
//! The managers run the binary. Their clients are library clients in this process, the command line and a
//! worker. Each test uses the machine for itself, because three managers and their load fill it.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "what was measured, and a skip, must be visible"
)]

#[path = "../cli/harness.rs"]
#[allow(dead_code, reason = "shared with tests of the command line")]
mod harness;

mod load;
mod refusals;
mod skip;
mod sleepers;
mod stage;
mod traffic;
mod witness;

mod absent;
mod apart;
mod approval;
mod changes;
mod damage;
mod disk;
mod end;
mod keys;
mod life_cycle;
mod long_life;
mod put_back;
mod recovery;
mod removal;
mod reports;
mod retiring;
mod root_rotation;
mod slept;
mod undecided;
mod upgrade;
