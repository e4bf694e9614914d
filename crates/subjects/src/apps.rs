//! Applications: ACME accounts, workload rules, and the certificates that are not those of nodes.

mod accounts;
mod authorization_records;
mod commands;
mod compromise;
mod dependents;
mod index;
mod issue;
mod lookup;
mod plan;
mod proofs;
mod read;
mod records;
mod requesters;
mod revoke;
mod rows;
mod series;
mod workload_records;
mod workloads;

pub use accounts::*;
pub use authorization_records::*;
pub use commands::*;
pub(crate) use compromise::*;
pub use dependents::*;
pub use index::*;
pub use issue::*;
pub use lookup::*;
pub use plan::*;
pub use proofs::*;
pub use read::*;
pub use records::*;
use requesters::*;
pub use revoke::*;
pub use rows::*;
use series::*;
pub use workload_records::*;
pub use workloads::*;
