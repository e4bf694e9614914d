//! The settings of a cluster: lifetimes, the key type, the form of subjects, the CRL URL and the webhook.

mod change;
mod node_subjects;
mod patch;
mod read;
mod records;
mod rows;

pub use change::*;
pub use node_subjects::*;
pub use patch::*;
pub use read::*;
pub use records::*;
pub use rows::*;
