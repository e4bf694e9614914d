//! The subjects of a cluster's state, each with its records, rows, reads and decisions, on a small core.
//!
//! `certus-ca` passes each command of the log to its subject. Like that crate, this one has no clock, randomness, keys or I/O.
#![expect(missing_docs, reason = "a public item is one that `certus-ca` uses; many names need no comment")]

// The core.
pub mod audit;
pub mod cluster;
pub mod decision;
pub mod format;
pub mod limits;
pub mod store;
pub mod tables;

// The subjects.
pub mod access;
pub mod apps;
pub mod archive;
pub mod blocks;
pub mod checklist;
pub mod history;
pub mod issuers;
pub mod journal;
pub mod managers;
pub mod nodes;
pub mod roots;
pub mod rules;
pub mod settings;
pub mod suspensions;
pub mod tokens;

/// Returns every kind of row.
pub fn declared_rows() -> impl Iterator<Item = tables::Declared> {
    let subjects = [
        access::DECLARED,
        apps::DECLARED,
        archive::DECLARED,
        audit::DECLARED,
        blocks::DECLARED,
        checklist::DECLARED,
        cluster::DECLARED,
        history::DECLARED,
        issuers::DECLARED,
        journal::DECLARED,
        managers::DECLARED,
        nodes::DECLARED,
        roots::DECLARED,
        rules::DECLARED,
        settings::DECLARED,
        suspensions::DECLARED,
        tokens::DECLARED,
    ];
    subjects.into_iter().flatten().map(|declared| declared())
}
