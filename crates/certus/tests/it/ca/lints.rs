//! Checks every kind of certificate and revocation list of the offline CA with pkilint.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use test_requirements::has_python_module;

use crate::support::harness::World;
use crate::support::openssl::asked;

/// Accepted findings, one a line, with the reason.
const KNOWN: &str = include_str!("pkilint-known.txt");

/// Collects the files below a directory with this extension.
fn below(dir: &Path, ending: &str, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        if entry.file_type().unwrap().is_dir() {
            below(&entry.path(), ending, found);
        } else if entry.path().extension().is_some_and(|is| is == ending) {
            found.push(entry.path());
        }
    }
}

/// Returns the files that have findings, with the messages.
fn findings(world: &World, files: &[String]) -> BTreeMap<String, Vec<String>> {
    world.write("lint.py", include_str!("../support/lint.py"));
    let files: Vec<_> = std::iter::once("lint.py").chain(files.iter().map(String::as_str)).collect();
    let (linted, said) = asked(world, "python3", &files);
    assert!(linted, "{said}");
    serde_json::from_str(&said).unwrap_or_else(|error| panic!("{error}\n{said}"))
}

/// Creates one of each kind of certificate and list.
fn one_of_each() -> World {
    let world = World::new();
    for key_type in ["ed25519", "p256", "p384", "rsa2048"] {
        let hosts = "host-a=192.168.1.10+localhost+*.wild.example.com,[::1],xn--bcher-kva.example";
        // After 2050 times have another encoding.
        let days = ["--ca-lifetime", "10000d", "--days", "9500"];
        let init = ["tls", "init", "-o", key_type, "--key-type", key_type, "--hosts", hosts];
        world.run(&[&init[..], &days].concat()).ok();
    }
    let names = "spiffe://mesh/agent/agent-1,uri:https://example.com/agent,email:agent@example.com";
    let agent = ["cert", "issue", "--role", "agent", "agent-1", "--san", names, "--ca", "p256"];
    world.run(&[&agent[..], &["--crl-url", "http://crl.example.com/ca.crl"]].concat()).ok();
    world.run(&["cert", "revoke", "host-a", "--ca", "p256", "--reason", "key-compromise"]).ok();
    world.run(&["ca", "crl", "--ca", "p256"]).ok();
    world.run(&["ca", "crl", "--ca", "ed25519"]).ok();
    let limits = ["--permit", "example.com,ip:10.0.0.0/8", "--exclude", "secret.example.com"];
    let root = ["ca", "init", "-o", "pki", "--subject", "CN=Wurzel,O=Größe GmbH,OU=a,OU=b,C=DE"];
    world.run(&[&root[..], &limits, &["--path-length", "2"]].concat()).ok();
    world
        .run(&["cert", "issue", "--role", "server", "a.example.com", "--ip", "10.0.0.1", "--ca", "pki"])
        .ok();
    world.run(&["cert", "issue", "--role", "client", "ann", "--ca", "pki"]).ok();
    world.run(&["cert", "revoke", "a.example.com", "--ca", "pki"]).ok();
    world.run(&["ca", "add-issuer", "--ca", "pki"]).ok();
    world.run(&["ca", "crl", "--ca", "pki"]).ok();
    world.run(&["ca", "rotate", "--ca", "pki"]).ok();
    world
}

#[test]
fn pkilint_finds_no_errors() {
    if !has_python_module("pkilint") {
        return;
    }
    let world = one_of_each();
    let (mut files, mut lists, mut singles) = (Vec::new(), Vec::new(), BTreeSet::new());
    below(&world.path(""), "crt", &mut files);
    below(&world.path(""), "crl", &mut lists);
    // It repeats the others.
    lists.retain(|list| !list.ends_with("all.crl"));
    for file in files {
        for one in std::fs::read_to_string(&file).unwrap().split_inclusive("-----END CERTIFICATE-----\n") {
            singles.insert(one[one.find("-----BEGIN").unwrap()..].to_owned());
        }
    }
    assert!(singles.len() >= 25 && lists.len() == 5, "{} {}", singles.len(), lists.len());
    let mut files: Vec<_> = lists.iter().map(|list| list.to_str().unwrap().to_owned()).collect();
    for (number, text) in singles.iter().enumerate() {
        files.push(format!("{number}.pem"));
        world.write(&files[files.len() - 1], text);
    }
    let found = findings(&world, &files);
    for list in &lists {
        assert_eq!(found.get(list.to_str().unwrap()), None, "{list:?}");
    }
    let mut known: BTreeSet<&str> = KNOWN
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| line.split_once('|').expect("a reason").0.trim_end())
        .collect();
    let messages = || found.iter().flat_map(|(file, messages)| messages.iter().map(move |one| (file, one)));
    let unknown: Vec<_> = messages().filter(|(_, message)| !known.contains(message.as_str())).collect();
    assert!(unknown.is_empty(), "{unknown:#?}");
    for (_, message) in messages() {
        known.remove(message.as_str());
    }
    assert!(known.is_empty(), "listed and not found: {known:?}");
}
