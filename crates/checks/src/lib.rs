//! The checks of `certus doctor`, and the probes that inspect servers.
#![expect(
    missing_docs,
    reason = "a public item is one that another crate of Certus uses; many names need no comment"
)]

pub mod doctor;
pub mod probe;
pub mod ssh;
