//! Managers: their member numbers, addresses and intermediate CAs.

mod members;
mod read;
mod records;
mod rows;

pub use members::*;
pub use read::*;
pub use records::*;
pub use rows::*;
