//! openraft's log store and state machine on top of `storage`. Also tools that work without a running replica:
//! reading a snapshot, replaying the log, and making a member the single voter.

pub(crate) mod log;
pub(crate) mod log_retention;
pub(crate) mod replay;
pub(crate) mod single_voter;
pub(crate) mod snapshot_reader;
pub(crate) mod state;
