//! All benchmarks in one program: `cargo bench -p certus-benches -- NAME [OPTIONS]`. Each module lists its options.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark prints its figures")]

mod acme;
mod admission;
mod carry;
mod common;
mod dashboard;
mod failover;
mod grpc;
mod handshakes;
mod hardware;
mod idle;
mod issuance;
mod latency;
mod links;
mod live;
mod million;
mod offline;
mod programs;
mod reconnect;
mod replicated;
mod returning;
mod revocation;
mod rotations;
mod scale;
mod services;
mod sign;
mod table;
mod watchers;
mod weight;
mod workloads;
mod year;

use common::Failure;

type Bench = fn() -> Result<(), Failure>;

const BENCHES: &[(&str, Bench)] = &[
    ("acme", acme::main),
    ("admission", admission::main),
    ("carry", carry::main),
    ("dashboard", dashboard::main),
    ("failover", failover::main),
    ("grpc", grpc::main),
    ("handshakes", handshakes::main),
    ("hardware", hardware::main),
    ("idle", idle::main),
    ("issuance", issuance::main),
    ("latency", latency::main),
    ("links", links::main),
    ("live", live::main),
    ("million", million::main),
    ("offline", offline::main),
    ("programs", programs::main),
    ("reconnect", reconnect::main),
    ("replicated", replicated::main),
    ("returning", returning::main),
    ("revocation", revocation::main),
    ("rotations", rotations::main),
    ("scale", scale::main),
    ("services", services::main),
    ("sign", sign::main),
    ("table", table::main),
    ("watchers", watchers::main),
    ("weight", weight::main),
    ("workloads", workloads::main),
    ("year", year::main),
];

fn main() -> Result<(), Failure> {
    match BENCHES.iter().find(|(name, _)| *name == common::name()) {
        Some((_, bench)) => {
            // The first line of a child is its address.
            if common::child::role().is_none() {
                let binary = std::env::var("CERTUS_BIN").map(|path| format!(", with the binary {path}"));
                println!("profile {}{}", common::profile()?, binary.unwrap_or_default());
            }
            bench()
        }
        None => {
            let names: Vec<&str> = BENCHES.iter().map(|(name, _)| *name).collect();
            Err(format!("name a benchmark after `--`: {}", names.join(", ")).into())
        }
    }
}
