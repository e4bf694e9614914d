//! The dashboard: web pages about a cluster, served on an operator's own machine with that operator's identity.
//!
//! The managers see an operator, and decide every request as they do for a command. [`Dashboard`] listens on loopback,
//! and `guard` decides which requests are the operator's. Each file in `pages` asks the managers and returns a `page`,
//! which one template renders.

mod actions;
mod address;
mod export;
mod guard;
mod map;
mod page;
mod pages;
mod retry;
mod routes;
mod sent_forms;
mod server;
mod session;
mod visit;

pub use server::Dashboard;
pub use session::Options;
