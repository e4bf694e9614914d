//! Decides the state of each certificate, node and route.
//!
//! The status, lists, pages, `explain`, metrics and the webhook only show these results. Functions of typed values and
//! the time: no protocol, no text.

mod holder;
mod route;
#[cfg(test)]
mod tests;

pub use holder::{Certificate, Contact, Node, NodeState, State};
pub use route::{End, FAILING_FOR, Failure, FlowState, Judged, Reporter, Route, is_refusal};
