//! The response to a compromised manager or operator. It calls the subjects, and none calls it.

mod confirm;
mod managers;
mod operators;
mod tasks;

pub(crate) use confirm::*;
pub(crate) use managers::*;
pub(crate) use operators::*;
pub(crate) use tasks::*;
