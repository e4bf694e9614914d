//! Read-only views of the life cycle of certificate owners and credentials, as pure functions of the state.
//!
//! An event commits one fact. Everything else is derived here:
//!
//! - [`standing`]: whether an owner's certificate is accepted, and whether the owner may or must renew.
//! - [`permits`](crate::permits): what a credential allows now.
//! - [`next_steps`]: the commands that are due, which the leader proposes.
//! - [`preview`]: what commands do, to whom, and what remains to do.
//! - [`checklist`]: the tasks that remain for operators after an incident or a root rotation.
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
