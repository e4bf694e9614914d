//! What decisions need of the past, so that they need not read the audit log.

mod read;
mod records;
mod rows;

pub use read::*;
pub use records::*;
pub use rows::*;
