//! The report of a command that withdraws trust: its effects, and their enforcement.

pub mod confirmation;
pub mod effects;
pub mod enforcement;
pub mod lists;
pub mod steps;
