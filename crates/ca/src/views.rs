//! The life cycle of holders and credentials, as pure functions of the state.
//!
//! An event commits one fact. Everything else is derived here:
//!
//! - [`standing`]: whether a holder is accepted, and whether it may or must renew.
//! - [`permits`](crate::permits): what a credential gives now.
//! - [`next_steps`]: the commands that are due, which the leader proposes.
//! - [`preview`]: what commands do, to whom, and what remains to do.
//! - [`checklist`]: the steps that operators have left after an incident or a root rotation.
//!
//! A planned change requests renewals and waits for them. Only a compromise or a revocation closes
//! connections.

pub(crate) mod checklist;
pub(crate) mod effects;
pub(crate) mod finishing;
pub(crate) mod outstanding;
pub(crate) mod report;
pub(crate) mod standing;
pub(crate) mod steps;
mod wording;
