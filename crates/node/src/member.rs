//! A node as a member of its cluster: enrolment, renewal, the watch of the managers, and recovery after a
//! refusal.

pub(crate) mod access;
mod backlog;
pub(crate) mod credential_task;
pub(crate) mod dependents;
pub(crate) mod enrol;
pub(crate) mod events;
mod gaps;
pub(crate) mod journal;
pub(crate) mod kept_file;
pub(crate) mod readmission;
pub(crate) mod recovery;
pub(crate) mod renew;
pub(crate) mod services;
pub(crate) mod watch;
