//! The audit log: a hash chain with a record of every change, and of every refused attempt.

mod event;
mod life_cycle_event;
mod read;
mod rows;
mod service_event;

pub use event::*;
pub use life_cycle_event::*;
pub use read::*;
pub use rows::*;
pub use service_event::*;
