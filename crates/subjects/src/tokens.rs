//! Join tokens and EAB credentials: their creation, their settings, and their end.

mod allowance;
mod close;
mod create;
mod holders;
mod option_records;
mod read;
mod records;
mod rows;
mod terms;

pub use allowance::*;
pub use close::*;
pub use create::*;
pub use holders::*;
pub use option_records::*;
pub use read::*;
pub use records::*;
pub use rows::*;
pub use terms::*;
