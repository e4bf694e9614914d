//! Join rules, which enrol nodes by the JWTs of identity providers and of Kubernetes.

mod addresses;
mod change;
mod check;
mod choice;
mod encoding;
mod enrol;
mod matching;
mod plan;
mod reach;
mod read;
mod records;
mod rows;
mod shared_ids;
mod write;

pub use addresses::*;
pub use change::*;
pub use check::*;
pub use choice::*;
pub use enrol::*;
pub use matching::*;
pub use plan::*;
pub use reach::*;
pub use read::*;
pub use records::*;
pub use rows::*;
pub use shared_ids::*;
pub use write::*;

#[cfg(test)]
mod tests;
