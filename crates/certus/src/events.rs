//! The report of a command that withdraws trust: its effects, and their enforcement.

pub(crate) mod confirmation;
pub(crate) mod effects;
pub(crate) mod enforcement;
pub(crate) mod lists;
pub(crate) mod steps;
