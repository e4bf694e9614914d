//! The checklist: the tasks that an incident, a restore or a root rotation leaves to operators.

mod former_root;
mod read;
mod records;
mod rows;
mod write;

pub use former_root::*;
pub use read::*;
pub use records::*;
pub use rows::*;
pub use write::*;
