//! Nodes and operators: their certificates, joining, renewal and revocation.

mod commands;
mod enrol;
mod holders;
mod inheritance;
mod list;
mod plan;
mod read;
mod records;
mod revoke;
mod rights;
mod rows;
mod successor;
mod write;

pub use commands::*;
pub use enrol::*;
pub use holders::*;
pub use inheritance::*;
pub use list::*;
pub use plan::*;
pub use read::*;
pub use records::*;
pub use revoke::*;
pub use rights::*;
pub use rows::*;
pub use successor::*;
