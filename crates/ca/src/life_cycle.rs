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

mod checklist;
mod effects;
mod finishing;
mod outstanding;
mod report;
mod standing;
mod steps;
mod wording;

pub use checklist::{Circumstances, Step, checklist};
pub use effects::preview;
pub use finishing::{Usage, finish_waits_for};
pub use outstanding::{Outstanding, outstanding};
pub use report::{Effect, Effects, Outcome, Subject};
pub use standing::{Acceptance, Notice, RenewReason, Standing, Standings, dependents_to_renew, standing};
pub use steps::{Presence, next_steps, steps_after_renewal};
