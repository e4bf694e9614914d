//! Workers that missed an outage, another root or another cluster: they come back, and their logs say what happens.

use std::fs;

use certus_node::IdentityDir;
use certus_pki::{KeyType, PrivateKey, Signer};

use crate::node::readmission::{approve, expire, short_lived, state};
use crate::support::approvals::{login_url, waiting};
use crate::support::harness::{Daemon, World, until};

/// Starts web-1 as a service does: each time with the file `token`.
fn service(world: &World, options: &[&str]) -> Daemon {
    let address = world.manager_address();
    let start = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "w1"];
    world.daemon(&[&start[..], &["--token-file", "token"], options].concat())
}

/// Lets web-1 join, and waits until it watches the managers.
fn joined(world: &World, options: &[&str]) -> Daemon {
    world.token("token", &["--id", "web-1"]);
    let node = service(world, options);
    node.wait_for_log("watching the managers");
    node
}

#[test]
fn an_expired_worker_follows_a_root_that_replaced_a_compromised_one() {
    let Some(world) = World::with_clock() else { return };
    let _manager = world.manager();
    // The lifetime is the token's, because the manager gets a new certificate with each root.
    world.token("token", &["--id", "web-1", "--leaf-lifetime", "1h"]);
    let mut node = service(&world, &[]);
    node.wait_for_log("watching the managers");
    for needs_approval in [false, true] {
        assert_eq!(node.end(), 0);
        if needs_approval {
            world.run(&["cluster", "set", "--recover-within", "never"]).ok();
        }
        world.run(&["cluster", "root", "rotate", "--compromised", "--yes"]).ok();
        expire(&world);
        node = service(&world, &[]);
        if needs_approval {
            approve(&world, &node, true);
        }
        until("it is back", || state(&world) == "ok", || node.log());
        node.wait_for_log("watching the managers");
        let trusted = fs::read_to_string(world.path("w1/certs/worker-web-1/ca.crt")).unwrap();
        assert_eq!(trusted, world.run(&["cluster", "bundle"]).ok().stdout);
    }
}

#[test]
fn a_worker_joins_with_a_new_token_if_it_does_not_know_the_managers_root() {
    let world = World::new();
    let manager = world.manager();
    assert_eq!((joined(&world, &[]).end(), manager.end()), (0, 0));
    for directory in ["m1", "home"] {
        fs::remove_dir_all(world.path(directory)).unwrap();
    }
    let _manager = world.manager();
    // Its old token does not cost it the credentials that it has.
    let node = service(&world, &[]);
    node.ready(&world.path("w1"));
    assert_eq!(node.end(), 0);
    let _node = joined(&world, &[]);
    assert_eq!(state(&world), "ok");
}

#[test]
fn a_worker_that_expired_in_an_outage_renews_when_the_manager_is_back() {
    let Some(world) = World::with_clock() else { return };
    let (manager, _) = short_lived(&world);
    let node = joined(&world, &[]);
    assert_eq!(manager.end(), 0);
    world.advance_clock("61m");
    node.wait_for_log("and is not renewed yet");
    let renewals = || node.log().matches("renewed with a new key").count();
    let before = renewals();
    let _manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    until("it renews", || renewals() > before, || node.log());
    assert!(!node.log().contains("waits for approval"), "{}", node.log());
}

#[test]
fn a_renewal_is_repeated_with_the_same_key_and_a_join_has_another() {
    let world = World::new();
    let _manager = world.manager();
    assert_eq!(joined(&world, &[]).end(), 0);
    let path = world.path("w1/certs/worker-web-1");
    let after_restart = || IdentityDir::at(path.clone());
    let current = after_restart().load().unwrap().unwrap().leaf.public_key;
    let hash = |key: PrivateKey| key.public_key().hash();
    let renewal = |dir: &IdentityDir| hash(dir.renewal_key(&current).unwrap());
    let first = renewal(&after_restart());
    assert_eq!(renewal(&after_restart()), first);
    // That key may have a certificate whose answer was lost, and managers admit no key twice.
    assert_ne!(hash(after_restart().joining_key(KeyType::P256).unwrap()), first);

    // The key cannot be written.
    fs::remove_file(path.join("pending.key")).unwrap();
    fs::create_dir(path.join("pending.key")).unwrap();
    let running = after_restart();
    assert_eq!(renewal(&running), renewal(&running.clone()));
}

#[test]
fn a_machine_whose_pin_is_compromised_stops_waiting() {
    let world = World::new();
    let _manager = world.manager();
    let url = login_url(&world);
    let node = world.daemon(&["worker", "start", "--manager", &url, "--id", "web-1", "--data-dir", "w1"]);
    until("it asks", || !waiting(&world).is_empty(), || node.log());
    world.run(&["cluster", "root", "rotate", "--compromised", "--yes"]).ok();
    let log = node.log_path().to_owned();
    assert_eq!(node.ended(), 1);
    let said = fs::read_to_string(log).unwrap();
    assert!(said.contains("CT-2101") && said.contains("certus cluster status"), "{said}");
    assert!(!said.contains("no manager answers"), "{said}");
}

#[test]
fn neither_a_waiting_call_nor_a_paused_client_delays_the_stop_of_a_manager() {
    let world = World::new();
    let manager = world.manager();
    world.write("w1.yaml", "publish: {crl: lists.pem}\n");
    let node = joined(&world, &["--config", "w1.yaml"]);
    until("it has the lists", || world.path("lists.pem").exists(), || node.log());
    node.signal(rustix::process::Signal::STOP);
    let log = manager.log_path().to_owned();
    assert_eq!(manager.end(), 0);
    let said = fs::read_to_string(log).unwrap();
    assert!(!said.contains("calls were still under way"), "{said}");
}
