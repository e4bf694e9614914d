//! Intermediate CAs, for nodes and for applications, and the content of all CRLs.

mod add;
mod change;
mod check;
mod crl;
mod crl_plan;
mod end;
mod read;
mod records;
mod rows;
mod states;

pub use add::*;
pub use change::*;
pub use check::*;
pub use crl::*;
pub use crl_plan::*;
pub use end::*;
pub use read::*;
pub use records::*;
pub use rows::*;
pub use states::*;
