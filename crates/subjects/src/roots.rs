//! Roots: their rotation, offline keys, an external root CA above them, and an imported CA beside them.

mod bundle;
mod external;
mod import;
mod imported;
mod names;
mod offline;
mod read;
mod records;
mod rotate;
mod rows;
mod sign;
mod signature_records;

pub use bundle::*;
pub use external::*;
pub use import::*;
pub use imported::*;
pub use names::*;
pub use offline::*;
pub use read::*;
pub use records::*;
pub use rotate::*;
pub use rows::*;
pub use sign::*;
pub use signature_records::*;
