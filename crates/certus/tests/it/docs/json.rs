//! Checks every format in `docs/reference/json.md` against real output, and that every command is documented there.

mod cluster;
mod files;
mod reference;
mod ssh;

use crate::support::harness::World;
use reference::Book;
use test_requirements::isolation;

#[test]
fn every_document_has_the_documented_format() {
    isolation::wait_for_turn();
    let book = Book::read();
    std::thread::scope(|scope| {
        scope.spawn(|| files::run(&book));
        scope.spawn(|| cluster::keys(&book));
        scope.spawn(|| cluster::backups(&book));
        scope.spawn(|| cluster::managers(&book));
        scope.spawn(|| cluster::adopted(&book));
        scope.spawn(|| cluster::operators(&book));
        scope.spawn(|| cluster::services(&book));
        scope.spawn(|| ssh::run(&book));
        cluster::nodes(&book);
    });
    let left = book.not_seen();
    assert!(
        left.is_empty(),
        "written in docs/reference/json.md, and no answer was held against it: {left:?}"
    );
}

/// Other names of documented commands, which print the same.
const ALIASES: [&str; 15] = [
    "certus-cluster-operator",
    "certus-agent-start",
    "certus-ca-check-expiry",
    "certus-ca-create-client-cert",
    "certus-ca-create-intermediate",
    "certus-ca-create-server-cert",
    "certus-ca-revoke",
    "certus-ca-sign",
    "certus-cert-agent",
    "certus-cert-ca",
    "certus-cert-needs-renewal",
    "certus-manager-start",
    "certus-node-promote",
    "certus-tls-init",
    "certus-worker-start",
];

mod static_checks {
    use super::*;

    #[test]
    fn every_command_is_documented() {
        let (world, book) = (World::new(), Book::read());
        let pages = world.run(&["man", "--output-dir", "man", "--json"]).ok().json();
        let pages: Vec<&str> =
            pages["pages"].as_array().unwrap().iter().map(|page| page.as_str().unwrap()).collect();
        let stems: Vec<&str> = pages.iter().map(|page| page.trim_end_matches(".1")).collect();
        let is_leaf = |stem: &&&str| !stems.iter().any(|other| other.starts_with(&format!("{stem}-")));
        let is_documented = |stem: &&&str| book.names(stem) || ALIASES.contains(stem);
        let missing: Vec<_> = stems.iter().filter(is_leaf).filter(|stem| !is_documented(stem)).collect();
        assert!(missing.is_empty(), "not in docs/reference/json.md: {missing:?}");
    }
}
