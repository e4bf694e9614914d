//! The archive: records that no decision needs any more leave the store in segments, which every manager keeps as files.
//!
//! One segment at a time waits in the store until all managers have its file (`docs/internals/decisions/0040-archive.md`).

mod certs;
mod cut;
mod entries;
mod read;
mod records;
mod rows;

pub use cut::*;
pub use read::*;
pub use records::*;
pub use rows::*;
