//! What the managers' replies mean to an operator. Commands, the dashboard and the webhook all say it in these words.
//!
//! Functions of replies and the time: no calls, no output. [`judgement`] decides each state, and the others show it.

pub mod access;
pub mod alarms;
pub mod audit;
pub mod blocks;
pub mod calls;
pub mod csv;
pub mod effects;
pub mod flows;
pub mod format;
pub mod gaps;
pub mod join_rule;
pub mod judgement;
pub mod manual;
pub mod node;
pub mod node_state;
pub mod reach;
pub mod records;
pub mod replicas;
pub mod restore;
pub mod selection;
pub mod steps;
pub mod workload;
