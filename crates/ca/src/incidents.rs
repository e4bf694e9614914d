//! The response to a compromised manager or operator. This module calls `certus_subjects`, never the reverse.

mod confirm;
mod managers;
mod operators;
mod tasks;

pub(crate) use confirm::*;
pub(crate) use managers::*;
pub(crate) use operators::*;
pub(crate) use tasks::*;
