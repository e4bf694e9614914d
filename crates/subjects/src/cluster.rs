//! The cluster as a whole: its name, its epoch, its time, and the features that it uses.

mod changes;
mod clock;
mod read;
mod records;
pub mod replay;
mod rows;

pub use changes::*;
pub use clock::*;
pub use read::*;
pub use records::*;
pub use rows::*;
