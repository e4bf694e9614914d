//! The credentials that an incident has suspended, until an admin confirms them.

mod permits;
mod read;
mod records;
mod rows;
mod write;

pub use permits::*;
pub use read::*;
pub use records::*;
pub use rows::*;
pub use write::*;
