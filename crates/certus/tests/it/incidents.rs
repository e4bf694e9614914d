//! A green status means that the cluster works. Any other status says how to get there.

mod clocks;
mod health;
mod outages;
mod steps;

use serde_json::Value;

use crate::support::harness::{World, until};
use crate::support::openssl::openssl;

/// Returns the status, also if it reports a problem. `Null` if there is none.
fn status(world: &World) -> Value {
    serde_json::from_str(&world.line("cluster status --json").stdout).unwrap_or_default()
}

/// Waits until the status has a fault of this kind, and returns it.
#[track_caller]
fn fault(world: &World, kind: &str) -> Value {
    let mut found = None;
    let has_fault = || {
        let faults = status(world)["faults"].as_array().cloned().unwrap_or_default();
        found = faults.into_iter().find(|fault| fault["kind"] == kind);
        found.is_some()
    };
    until(kind, has_fault, || format!("{:#}", status(world)));
    found.unwrap()
}

#[track_caller]
fn until_green(world: &World) {
    until("the status is green", || status(world)["healthy"] == true, || world.line("cluster status").stdout);
}

/// Returns true if OpenSSL accepts the chain in `NAME.crt` with the roots and the lists of now.
fn verifies_by_list(world: &World, name: &str) -> bool {
    let verify =
        format!("verify -CAfile roots -untrusted {name}.crt -CRLfile lists -crl_check_all {name}.crt");
    world.line("cluster bundle --output roots --force").code == 0
        && world.line("cluster crl --output lists --force").code == 0
        && openssl(world, &verify).0
}

/// Checks what a green status promises: a node joins, and another program accepts it by the lists.
#[track_caller]
fn works(world: &World, name: &str) {
    world.line(&format!("cert issue --cluster --role client {name}")).ok();
    if test_requirements::has_program("openssl") {
        until("OpenSSL accepts it", || verifies_by_list(world, name), || world.line("doctor").stdout);
    }
}
