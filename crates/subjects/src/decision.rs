//! What a decision consists of: its change set, and its reply or refusal.

mod abort;
mod change_set;
mod refusal;
mod reply;
mod rule_refusal;
mod service_refusal;

pub use abort::*;
pub use change_set::*;
pub use refusal::*;
pub use reply::*;
pub use rule_refusal::*;
pub use service_refusal::*;
