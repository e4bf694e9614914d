//! The journal of revocations and blocks that nodes keep, and what a restore leaves until an admin approves it.

mod append;
mod hold;
mod origins;
mod read;
mod records;
mod reports;
mod rights;
mod rows;
mod write;

pub use append::*;
pub use hold::*;
pub use origins::*;
pub use read::*;
pub use records::*;
pub use reports::*;
use rights::*;
pub use rows::*;
pub use write::*;
