//! Blocks, which keep an id, a subject or an e-mail address out of the cluster.

mod by_address;
mod change;
mod consent;
mod hand_over;
mod implied;
mod inference;
mod login_records;
mod logins;
mod read;
mod records;
mod rows;
mod write;

pub use by_address::*;
pub use change::*;
pub(crate) use consent::*;
pub use hand_over::*;
pub use implied::*;
pub use inference::*;
pub use login_records::*;
pub use logins::*;
pub use read::*;
pub use records::*;
pub use rows::*;
pub use write::*;
